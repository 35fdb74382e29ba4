//! `quorlock status`: what each node says of a lock, or of all locks, and what it comes to.

mod json;
pub(crate) mod outcome;
pub(crate) mod text;
pub(crate) mod watch;

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use quorlock::{NodeStatus, Settings};

use self::{outcome::Outcome, text::Text};
use crate::{
    config::{Config, Nodes},
    exit::{self, Failure},
    resource,
    say::{answer, quoted, say},
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: Nodes,

    /// All locks whose names begin so, or all that there are, in a line each. It names the nodes that say something else.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
    all: Option<OsString>,

    #[command(flatten)]
    form: Form,

    /// The lock to look at.
    #[arg(
        value_name = "RESOURCE",
        required_unless_present = "all",
        conflicts_with = "all",
        value_parser = OsStringValueParser::new().try_map(resource::parse)
    )]
    resource: Option<OsString>,
}

/// How it is told.
#[derive(Args, Clone, Copy, Debug)]
struct Form {
    /// For programs: JSON, in a line for each lock.
    #[arg(long)]
    json: bool,

    /// Show tokens in full. Whoever has the token can release the lock.
    #[arg(long)]
    full_token: bool,
}

/// What is told behind the options.
pub(crate) fn help() -> String {
    format!("{}\n\n{}", exit::status_help(), json::JSON)
}

pub(crate) fn main(options: &Options) -> Result<u8, Failure> {
    let config = Config::gather(&options.nodes, Settings::default())?;
    match &options.resource {
        Some(resource) => one(&config, resource.as_bytes(), options.form),
        None => all(&config, options.all.as_deref().unwrap_or_default(), options.form),
    }
}

fn one(config: &Config, resource: &[u8], form: Form) -> Result<u8, Failure> {
    let nodes = config.builder(resource)?.status(resource).map_err(Failure::usage)?;
    let text = match form.json {
        true => json::line(resource, &nodes, form.full_token)?,
        false => node_by_node(resource, &nodes, Text::new(form.full_token)),
    };
    answer(text)?;
    Ok(Outcome::of(&nodes).code())
}

fn node_by_node(resource: &[u8], nodes: &[NodeStatus], text: Text) -> String {
    let names: Vec<_> = nodes.iter().map(called).collect();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    let lines = names.iter().zip(nodes);
    let lines = lines.map(|(name, node)| format!("{name:width$}  {}\n", text.node(node)));
    let each = text.each(nodes).into_iter().map(|who| format!("  {who}\n"));
    let outcome = format!("{}: {}\n", quoted(resource), text.outcome(nodes));
    lines.chain([outcome]).chain(each).collect()
}

/// With the server that has answered for it, if that may be another one the next time.
fn called(node: &NodeStatus) -> String {
    let master = node.master().map(|master| format!(" (master {master})"));
    node.name().to_owned() + &master.unwrap_or_default()
}

fn all(config: &Config, prefix: &OsStr, form: Form) -> Result<u8, Failure> {
    let groups = config.ask_each(|group| group.status_all(prefix.as_bytes()))?;
    let groups: Vec<_> = groups.into_iter().map(|(_, locks)| locks).collect();
    let found = groups.iter().flat_map(|locks| &locks.found);
    let lines = found.map(|(resource, nodes)| line(resource, nodes, form));
    let mut text = lines.collect::<Result<String, _>>()?;
    if text.is_empty() && !form.json {
        text = "no locks found\n".into();
    }
    answer(text)?;
    for (node, error) in groups.iter().flat_map(|locks| &locks.unsearched) {
        say(format_args!("{node}: {error}"));
    }
    if groups.iter().all(|locks| locks.is_complete) {
        return Ok(0);
    }
    say("there may be other locks: too few nodes were searched to the end");
    Ok(exit::NO_QUORUM)
}

fn line(resource: &[u8], nodes: &[NodeStatus], form: Form) -> Result<String, Failure> {
    match form.json {
        true => json::line(resource, nodes, form.full_token),
        false => {
            let text = Text::new(form.full_token).line(nodes);
            Ok(format!("{}: {text}\n", quoted(resource)))
        }
    }
}
