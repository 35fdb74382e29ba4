//! The arguments that describe a lock, shared by `run`, `acquire` and `hold`.

use std::{ffi::OsString, time::Duration};

use clap::{Args, ValueEnum, builder::FalseyValueParser};
use quorlock::{RestartGuard, Settings};

use crate::{
    config::NodeArgs,
    exit::{self, Failure},
    parse,
    resource::{self, Mode, Target},
};

#[derive(Args, Debug)]
pub(crate) struct LockArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,

    /// A resource, in place of <RESOURCE>. Of several (-r a -r b) all are locked or none, and in which order they are given makes no
    /// difference.
    #[arg(short, long = "resource", value_name = "RESOURCE", value_parser = resource::parser())]
    resources: Vec<OsString>,

    /// Take the lock for reading, as flock -s: together with all others who do. Nobody has it alone meanwhile; who waits for that
    /// keeps new readers out until he had it.
    #[arg(short, long)]
    shared: bool,

    /// Take one of N semaphore permits (1 to 100). All clients of the resource must use the same N;
    /// quorlock warns if a holder uses another.
    #[arg(long, value_name = "N", value_parser = parse::number::<1, 100>, conflicts_with = "shared")]
    permits: Option<u8>,

    /// For how long the lock is taken: in seconds, or with a unit, as all durations (500ms, 30s, 5m, 1h, 1d). It is
    /// extended every third of this while a command runs, or `hold` does; if this machine dies, the others wait for so
    /// long. Default: 30s.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl: Option<Duration>,

    /// Wait no longer than this for the lock; 0 is --no-wait. Default: wait for ever.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    wait: Option<Duration>,

    /// Do not wait: one attempt.
    #[arg(short, long, conflicts_with = "wait")]
    pub(super) no_wait: bool,

    /// The exit code for a lock that is taken. With 0 nothing is said of it either.
    #[arg(short = 'E', long, value_name = "N", default_value_t = exit::CONFLICT, value_parser = parse::number::<0, 255>, env = "QUORLOCK_CONFLICT_EXIT_CODE", hide_env = true)]
    pub(crate) conflict_exit_code: u8,

    /// How long a node may take to answer before it counts as failed. Default: a twentieth of the ttl, within
    /// 5 to 50 ms.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    node_timeout: Option<Duration>,

    /// What to do about nodes that were restarted and may have forgotten who holds what. As this command does not live
    /// long enough to see much of them, `always` is what protects: a node that is up for less than --ttl-max has no
    /// vote.
    #[arg(long, value_enum, value_name = "WHEN")]
    restart_guard: Option<RestartGuardArg>,

    /// The longest ttl, or --at-least, that anybody uses with these nodes: how long a restarted node has no vote. Default: the ttl.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl_max: Option<Duration>,

    /// Take the lock with a number that is higher than any earlier holder's, for a store that refuses what is stale. `run`
    /// gives it to the command in QUORLOCK_FENCING_TOKEN, others write it. Costs a second round trip; all who use the lock
    /// must ask for it.
    #[arg(long, env = "QUORLOCK_FENCING", hide_env = true, value_parser = FalseyValueParser::new())]
    pub(crate) fencing: bool,

    /// What others see of who holds the lock (quorlock status), without spaces. Default: USER@HOST:PID.
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,

    /// Do not say who holds the lock.
    #[arg(long, conflicts_with = "label")]
    no_label: bool,

    /// Say how long it took to get the lock and what each node voted.
    #[arg(short, long, env = "QUORLOCK_VERBOSE", hide_env = true, value_parser = FalseyValueParser::new())]
    pub(crate) verbose: bool,

    /// Say nothing but what is wrong with the command line: a mistake in it, or a command that is not there.
    #[arg(short, long, env = "QUORLOCK_QUIET", hide_env = true, value_parser = FalseyValueParser::new())]
    pub(super) quiet: bool,

    /// What to lock: any name. All who use it with the same nodes and key prefix exclude one another. One that begins
    /// with a dash goes behind two of their own: quorlock run -- -x true.
    #[arg(
        value_name = "RESOURCE",
        required_unless_present = "resources",
        conflicts_with = "resources",
        value_parser = resource::parser()
    )]
    resource: Option<OsString>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum RestartGuardArg {
    /// Let every node vote.
    Off,
    /// Hold a node back once it was seen to be restarted.
    AfterChange,
    /// Hold back every node that is young.
    Always,
    /// As always, but trust nodes with an append-only file.
    TrustPersisted,
}

impl LockArgs {
    /// Returns the resources and lock mode. Fails if the options cannot be combined.
    pub(crate) fn target(&self) -> Result<Target, Failure> {
        let mode = match self.permits {
            Some(permits) => Mode::Permits(permits.into()),
            None if self.shared => Mode::Shared,
            None => Mode::Exclusive,
        };
        let resources: Vec<_> = self.resource.iter().chain(&self.resources).cloned().collect();
        let message = match (mode, resources.len()) {
            (Mode::Permits(_), _) if self.fencing => String::from(FENCED_PERMIT),
            (Mode::Permits(_), 2..) => format!("--permits {SINGLE_RESOURCE} {}", resources.len()),
            (Mode::Shared, 2..) => format!("--shared {SINGLE_RESOURCE} {}", resources.len()),
            _ => return Ok(Target { resources, mode }),
        };
        Err(Failure::usage(message))
    }

    /// Returns the settings that these arguments override.
    pub(crate) fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        settings.label = if self.no_label { Some(String::new()) } else { self.label.clone() };
        settings.node_timeout = self.node_timeout;
        settings.restart_guard = self.restart_guard.map(RestartGuardArg::to_setting);
        settings.timeout = if self.no_wait { Some(Duration::ZERO) } else { self.wait };
        settings.ttl = self.ttl;
        settings.ttl_max = self.ttl_max;
        settings
    }
}

impl RestartGuardArg {
    fn to_setting(self) -> RestartGuard {
        match self {
            Self::Off => RestartGuard::Off,
            Self::AfterChange => RestartGuard::AfterChange,
            Self::Always => RestartGuard::Always,
            Self::TrustPersisted => RestartGuard::TrustPersisted,
        }
    }
}

const FENCED_PERMIT: &str = "--permits comes without a fencing token (--fencing, QUORLOCK_FENCING): several have a permit at a time, and none is the latest";

const SINGLE_RESOURCE: &str = "takes one resource, and here are";
