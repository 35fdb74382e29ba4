//! `quorlock status`: shows the state of one lock or of all locks, on each node and overall.

mod json;
pub(crate) mod outcome;
pub(crate) mod text;
pub(crate) mod watch;

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
};

use clap::Args;

use self::{outcome::Outcome, text::Renderer};
use crate::{
    NodeStatus, Settings,
    cli::{
        config::{Config, NodeArgs, Scope},
        escape::{printable, quoted},
        exit::{self, Failure},
        output::{log, print},
        resource,
    },
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// List all locks, or those whose names start with PREFIX, one per line. Nodes that report a
    /// different state are named.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "")]
    all: Option<OsString>,

    #[command(flatten)]
    format: Format,

    /// The name of the lock.
    #[arg(
        value_name = "RESOURCE",
        required_unless_present = "all",
        conflicts_with = "all",
        value_parser = resource::parser()
    )]
    resource: Option<OsString>,
}

/// The output options shared by `status` and `watch`.
#[derive(Args, Clone, Copy, Debug)]
struct Format {
    /// Print one line of JSON for each lock.
    #[arg(long)]
    json: bool,

    /// Show whole tokens. Anyone who has a token can release its lock.
    #[arg(long)]
    full_token: bool,
}

/// Returns the help text that follows the options.
pub(crate) fn help() -> String {
    format!("{}\n\n{}", exit::status_help(), json::JSON_HELP)
}

pub(crate) fn main(options: &Options) -> Result<u8, Failure> {
    let config = Config::load(&options.nodes, Settings::default(), Scope::Observe)?;
    match &options.resource {
        Some(resource) => show_one(&config, resource.as_bytes(), options.format),
        None => show_all(&config, options.all.as_deref().unwrap_or_default(), options.format),
    }
}

fn show_one(config: &Config, resource: &[u8], format: Format) -> Result<u8, Failure> {
    let nodes = config.status(resource)?;
    let text = match format.json {
        true => json::line(resource, &nodes, format.full_token)?,
        false => render_nodes(resource, &nodes, Renderer::new(format.full_token)),
    };
    print(text)?;
    Ok(Outcome::of(&nodes).exit_code())
}

fn render_nodes(resource: &[u8], nodes: &[NodeStatus], text: Renderer) -> String {
    let names: Vec<_> = nodes.iter().map(node_label).collect();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    let lines = names.iter().zip(nodes);
    let lines = lines.map(|(name, node)| format!("{name:width$}  {}\n", text.node(node)));
    let participants = text.participants(nodes).into_iter().chain(text.queue(nodes));
    let participants = participants.map(|participant| format!("  {participant}\n"));
    let outcome = format!("{}: {}\n", quoted(resource), text.outcome(nodes));
    lines.chain([outcome]).chain(participants).collect()
}

/// Returns the node's name. For a Sentinel or cluster node, appends the address of the master that
/// replied.
fn node_label(node: &NodeStatus) -> String {
    let master = node.master().map(|master| format!(" (master {master})"));
    printable(node.name().to_owned() + &master.unwrap_or_default())
}

fn show_all(config: &Config, prefix: &OsStr, format: Format) -> Result<u8, Failure> {
    let groups = config.query_groups(|group| group.status_all(prefix.as_bytes()))?;
    let groups: Vec<_> = groups.into_iter().map(|(_, locks)| locks).collect();
    let found = groups.iter().flat_map(|locks| &locks.found);
    let lines = found.map(|(resource, nodes)| line(resource, nodes, format));
    let mut text = lines.collect::<Result<String, _>>()?;
    let is_complete = groups.iter().all(|locks| locks.is_complete);
    if text.is_empty() && is_complete && !format.json {
        text = "no locks found\n".into();
    }
    print(text)?;
    for (node, error) in groups.iter().flat_map(|locks| &locks.unsearched) {
        log(format_args!("cannot scan {node}: {error}"));
    }
    if is_complete {
        return Ok(0);
    }
    let unsearched = groups.iter().flat_map(|locks| &locks.unsearched);
    config.explain_rejected_password(unsearched.map(|(_, error)| error));
    log("the list may be incomplete, because too few nodes were scanned completely");
    Ok(exit::NO_QUORUM)
}

fn line(resource: &[u8], nodes: &[NodeStatus], format: Format) -> Result<String, Failure> {
    match format.json {
        true => json::line(resource, nodes, format.full_token),
        false => {
            let text = Renderer::new(format.full_token).line(nodes);
            Ok(format!("{}: {text}\n", quoted(resource)))
        }
    }
}
