//! `quorlock watch`: prints a lock's state whenever it changes.

use std::{
    ffi::OsString,
    io::{IsTerminal, stdout},
    os::{fd::AsFd, unix::ffi::OsStrExt},
    time::{Duration, Instant, SystemTime},
};

use clap::Args;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{
    Format,
    json::{self, JSON_HELP},
    text::Renderer,
};
use crate::{
    NodeStatus, Settings, Watch,
    cli::{
        config::{Config, NodeArgs, Scope},
        exit::Failure,
        output::{log, print},
        resource,
    },
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    #[command(flatten)]
    format: Format,

    /// The name of the lock.
    #[arg(value_name = "RESOURCE", value_parser = resource::parser())]
    resource: OsString,
}

/// Returns the help text that follows the options.
pub(crate) fn help() -> String {
    format!(
        "\
`watch` runs until it is interrupted or its output is closed, and changes nothing
on the nodes. It cannot show a handoff between callers in one process, because
that does not involve the nodes.

{JSON_HELP}"
    )
}

pub(crate) fn main(options: &Options) -> Result<u8, Failure> {
    let resource = options.resource.as_bytes();
    let config = Config::load(&options.nodes, Settings::default(), Scope::Observe)?;
    let watch = config.builder(resource)?.watch(resource).map_err(Failure::usage)?;
    for node in watch.nodes().iter().filter(|node| node.tells() == Some(false)) {
        log(format_args!(
            "{} does not send change notifications; polling it once a second",
            node.name()
        ));
    }
    show(watch, resource, options.format)
}

/// Prints state changes until stdout is closed.
fn show(mut watch: Watch, resource: &[u8], format: Format) -> Result<u8, Failure> {
    let is_interactive = stdout().is_terminal() && !format.json;
    let mut log = Log { is_interactive, holders: None, since: String::new() };
    let mut seen_at = Instant::now();
    let mut has_changed = true;
    while !is_closed(stdout()) {
        let nodes = watch.nodes();
        let text = Renderer::new(format.full_token).with_age(seen_at.elapsed());
        let line = match format.json {
            true => json::line(resource, nodes, format.full_token)?,
            false => log.entry(nodes, &text.line(nodes)),
        };
        let written = if has_changed || is_interactive { print(line) } else { Ok(()) };
        if written.is_err() && is_closed(stdout()) {
            break;
        }
        written?;
        has_changed = watch.changed(TICK);
        if has_changed {
            seen_at = Instant::now();
        }
    }
    Ok(0)
}

/// Formats timestamped output lines. On a terminal, the last line is redrawn while the holders stay
/// the same, so that its remaining time counts down.
struct Log {
    is_interactive: bool,
    /// The lock tokens of the current holders, or `None` before the first line is printed.
    holders: Option<Vec<Box<str>>>,
    since: String,
}

impl Log {
    fn entry(&mut self, nodes: &[NodeStatus], line: &str) -> String {
        let holders = NodeStatus::holders(nodes).into_iter().map(|holder| holder.token);
        let holders = Some(holders.collect());
        let redraw = self.is_interactive && self.holders == holders;
        if !redraw {
            self.holders = holders;
            self.since = time_of_day();
        }
        let entry = format!("{}  {line}\n", self.since);
        let erase = if redraw { ERASE_PREVIOUS_LINE } else { "" };
        if self.is_interactive { format!("{erase}{WRAP_OFF}{entry}{WRAP_ON}") } else { entry }
    }
}

/// Returns the time of day in UTC, so that output from different machines can be compared.
fn time_of_day() -> String {
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let hours = time.as_secs() / 3600 % 24;
    let minutes = time.as_secs() / 60 % 60;
    let seconds = time.as_secs() % 60;
    format!("{hours:02}:{minutes:02}:{seconds:02}Z")
}

/// Returns `true` if the reader of `output` has gone away.
fn is_closed(output: impl AsFd) -> bool {
    const NOW: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };
    // `poll` reports hang-ups and errors even if no events are requested.
    poll(&mut [PollFd::new(&output, PollFlags::empty())], Some(&NOW)).is_ok_and(|ends| ends > 0)
}

/// The interval for redrawing the line and checking whether stdout was closed.
const TICK: Duration = Duration::from_secs(1);

/// Escape sequence that moves the cursor to the previous line and erases it.
const ERASE_PREVIOUS_LINE: &str = "\x1b[A\x1b[2K";

/// Escape sequence that disables line wrapping, because a wrapped line cannot be redrawn.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";
