//! Subcommands for scripts that acquire, extend and release a lock in separate processes. The
//! processes identify the lock by a handle.

pub(crate) mod acquire;
pub(crate) mod extend;
mod force;
mod handle;
pub(crate) mod release;

use std::{os::unix::ffi::OsStrExt, time::Duration};

use clap::Args;
use serde::Serialize;

use self::handle::Handle;
use crate::{
    Builder, FencingToken, LockGuard, Locker, NodeStatus, RestartGuard, Token,
    cli::{
        config::{Config, Scope},
        escape::{printable, quoted},
        exit::{self, Failure},
        output::{duration, print, whole_seconds},
        resource::Target,
        run::LockArgs,
        status::{outcome::quorum, text::Renderer},
    },
};

/// The options of `acquire` and `hold`.
#[derive(Args, Debug)]
pub(crate) struct AcquireOptions {
    #[command(flatten)]
    lock_args: LockArgs,

    /// Print the handle, fencing token and validity as JSON.
    #[arg(long)]
    json: bool,
}

impl AcquireOptions {
    fn config(&self) -> Result<Config, Failure> {
        Config::load(&self.lock_args.nodes, self.lock_args.settings(), Scope::Acquire)
    }
}

/// The `--json` output for a held lock.
#[derive(Serialize)]
struct HandleJson {
    handle: String,
    fencing_token: Option<u64>,
    validity_secs: f64,
}

/// Prints the lock's handle, which a script passes to `quorlock extend` and `quorlock release`, and
/// the fencing token if there is one.
fn print_handle(
    guard: &LockGuard,
    target: Target,
    ttl: Duration,
    json: bool,
) -> Result<(), Failure> {
    let handle = Handle { token: *guard.token(), ttl, target }.to_string();
    let fencing_token = guard.fencing_token().map(FencingToken::get);
    let line = match fencing_token {
        _ if json => {
            let validity_secs = guard.validity().as_secs_f64();
            let object = HandleJson { handle, fencing_token, validity_secs };
            serde_json::to_string(&object).map_err(Failure::system)?
        }
        Some(number) => format!("{handle} {number}"),
        None => handle,
    };
    print(line + "\n")
}

/// Connects to the nodes that are responsible for `target`, without retrying.
fn connect(config: &Config, target: &Target) -> Result<Locker, Failure> {
    connect_with(config, config.builder_for_all(&target.resources)?)
}

fn connect_with(config: &Config, mut builder: Builder) -> Result<Locker, Failure> {
    // A new server extends and releases locks at once, so its start is not worth waiting for.
    if config.settings().restart_guard == Some(RestartGuard::AfterStart) {
        builder = builder.restart_guard(RestartGuard::AfterChange);
    }
    let connected = builder.connect();
    Ok(connected.inspect_err(|error| config.explain_rejected_password([error]))?)
}

/// Returns `Ok` with a failure that reports the lock of `token` as lost and shows the current state
/// of each resource. Returns `Err` if that state cannot be read because the nodes' configuration is
/// invalid.
fn lost_error(config: &Config, target: &Target, token: &Token) -> Result<Failure, Failure> {
    let mut states = Vec::new();
    let mut cause = None;
    for resource in target.resources.iter().map(|resource| resource.as_bytes()) {
        let nodes = config.status(resource)?;
        cause = cause.or_else(|| describe_restarts(&nodes, token));
        let state = Renderer::new(false).line(&nodes);
        states.push(match target.resources.len() {
            1 => state,
            _ => format!("{}: {state}", quoted(resource)),
        });
    }
    let message = format!(
        "the lock on {} {}; current state: {}",
        target.quoted(),
        cause.as_deref().unwrap_or("has expired or was released"),
        states.join("; ")
    );
    Ok(Failure::new(exit::LOST, message))
}

/// Names the nodes that have restarted since the lock of `token` was taken, if they explain its loss.
fn describe_restarts(nodes: &[NodeStatus], token: &Token) -> Option<String> {
    let describe = |node: &NodeStatus| {
        let uptime = node.restart_since(token)?;
        Some(format!("{} ({} ago)", printable(node.name()), duration(whole_seconds(uptime))))
    };
    let restarts: Vec<_> = nodes.iter().filter_map(describe).collect();
    let is_enough = restarts.len() > nodes.len() - quorum(nodes);
    is_enough.then(|| format!("is gone after a restart of {}", restarts.join(", ")))
}

/// Returns the help text that follows the options of `acquire`, `extend`, `release` and `hold`.
pub(crate) fn help() -> String {
    exit::steps_help() + "\n\n" + STEPS_HELP
}

const STEPS_HELP: &str = r#"A script whose steps are separate processes:
  lock=$(quorlock acquire -t 5m nightly-report) || exit
  trap 'quorlock release "$lock" || exit $?' EXIT  # fails if the lock was lost
  ./first-step
  quorlock extend "$lock" || exit
  ./second-step

Nothing extends the lock between these commands, so `acquire` needs a TTL above
the longest step, and within any ttl_max. `hold` extends its lock, but cannot
stop a script that has lost it. If the steps can take any time, make the script
executable, and let it run itself under `quorlock run`:
  [ "${1-}" = --locked ] || exec quorlock run nightly "$0" --locked "$@"
  shift

The handle is one word that contains the token, TTL, lock kind and resource
names. Anyone who has it can extend or release the lock. With --fencing, a space
and the fencing token follow it, which `extend` and `release` ignore:
  lock=$(quorlock acquire -t 5m --fencing report); fencing_token=${lock#* }

JSON format (--json), written on one line. `fencing_token` is null without
--fencing:
  {
    "handle": "6d1bdd7b0f8e4c6a91d2b3c4d5e6f708192a3b4c:300000ms:nightly-report",
    "fencing_token": 1767225600000001,
    "validity_secs": 296.9
  }"#;
