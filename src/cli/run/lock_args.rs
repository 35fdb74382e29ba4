//! The arguments that describe a lock, shared by `run`, `acquire` and `hold`.

use std::{
    ffi::OsString,
    io::{IsTerminal, stderr},
    time::Duration,
};

use clap::{Args, ValueEnum};

use crate::{
    Fencing, RestartGuard, Settings,
    cli::{
        config::{NodeArgs, fencing_parser, flag_parser},
        exit::{self, Failure},
        parse,
        resource::{self, Mode, Target},
    },
};

#[derive(Args, Debug)]
pub(crate) struct LockArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,

    /// Lock this resource instead of <RESOURCE>. Repeat the option (-r a -r b) to lock all of the
    /// resources or none. Their order does not matter.
    #[arg(short, long = "resource", value_name = "RESOURCE", value_parser = resource::parser())]
    resources: Vec<OsString>,

    /// Take a shared (read) lock. Readers block writers, and a waiting writer blocks new readers.
    #[arg(short, long, overrides_with = "exclusive")]
    shared: bool,

    /// Take an exclusive (write) lock. This is the default. If both -s and -x are given, the last
    /// one applies.
    #[arg(short = 'x', visible_short_alias = 'e', long, conflicts_with = "permits")]
    exclusive: bool,

    /// Take one of N semaphore permits (1 to 100). To change N, keep the resource's name: the
    /// holders never exceed the larger N. quorlock warns if a holder uses another.
    #[arg(long, value_name = "N", value_parser = parse::number::<1, 100>, conflicts_with = "shared")]
    permits: Option<u8>,

    /// The lock's time to live, in seconds or with a unit (500ms, 30s, 5m, 1h, 1d). `run` and
    /// `hold` extend the lock at least three times per TTL. If this machine fails, other clients
    /// wait up to one TTL. `acquire` has no default. Otherwise it is 15s, or a shorter --ttl-max.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl: Option<Duration>,

    /// Fail if the lock is not acquired within this time. As with --no-wait, the first attempt gets
    /// the full connect and node timeouts; 0 makes only that attempt. That attempt can also wait
    /// for a quarantine or a flushed node (see --no-wait). The wait ends early if a finished job's
    /// minimum hold (--at-least) outlasts it. Default: wait indefinitely.
    #[arg(short, long, visible_alias = "timeout", value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    wait: Option<Duration>,

    /// Make one attempt and fail if the lock is held. Overrides --wait. If a client's arrival has
    /// just started the quarantine after a restart or failover, first wait for its end, for up to
    /// five minutes. After a flush, wait up to 2s for the holders to restore their locks.
    #[arg(short, long, visible_aliases = ["nb", "nonblock"], alias = "nonblocking")]
    pub(super) no_wait: bool,

    /// The exit code if another client holds the lock. With 0, the conflict is reported only with
    /// --verbose.
    #[arg(short = 'E', long, value_name = "N", default_value_t = exit::CONFLICT, value_parser = parse::number::<0, 255>, env = "QUORLOCK_CONFLICT_EXIT_CODE", hide_env = true)]
    pub(crate) conflict_exit_code: u8,

    /// How long to wait for a reply before a node counts as failed. Default: a twentieth of the TTL,
    /// from 5ms to 50ms, and more if the measured round trip needs it. With the default, an
    /// attempt without a quorum waits longer: 500ms to 1s (1s for the default TTL), and at most
    /// half the TTL.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    node_timeout: Option<Duration>,

    /// When to quarantine a node that may have lost its locks in a restart. Default:
    /// after-start.
    #[arg(long, value_enum, value_name = "WHEN")]
    restart_guard: Option<RestartGuardArg>,

    /// The longest --ttl that any client uses on these nodes. A restarted node is
    /// quarantined for this long. Default: the TTL.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl_max: Option<Duration>,

    /// Get a fencing token: a number higher than any earlier holder's, with which a store can
    /// reject stale writes. `run` exports it as QUORLOCK_FENCING_TOKEN; `acquire` and `hold` print
    /// it. All clients of the resource must use one. On several nodes it costs a second round trip,
    /// which QUORLOCK_FENCING=one-round-trip in place of this flag usually avoids.
    #[arg(long, env = "QUORLOCK_FENCING", hide_env = true, value_parser = fencing_parser())]
    pub(crate) fencing: bool,

    /// The holder's name in `quorlock status` and in conflict messages: up to 259 printable ASCII
    /// characters without spaces. Default: USER@HOST:PID.
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,

    /// Do not store a label with the lock. `status` then shows neither an exclusive lock's age nor
    /// that a job has finished.
    #[arg(long, conflicts_with = "label")]
    no_label: bool,

    /// Report how long it took to acquire the lock, or why that failed, with the nodes' votes.
    /// After a second of waiting, name the holder, which is the default on a terminal.
    #[arg(short, long, env = "QUORLOCK_VERBOSE", hide_env = true, value_parser = flag_parser())]
    pub(crate) verbose: bool,

    /// Print only usage errors and failures to execute the command.
    #[arg(short, long, env = "QUORLOCK_QUIET", hide_env = true, value_parser = flag_parser())]
    pub(super) quiet: bool,

    /// The name to lock. Clients that use the same name, nodes and key prefix exclude each other.
    /// Put -- before a name that starts with a dash: quorlock run -- -x true.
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
    /// Never quarantine a node.
    Off,
    /// Quarantine a node after this process has seen it restart.
    AfterChange,
    /// Also wait for a new server: for the TTL, but at most 30s, or 2s if no other machine can use it.
    AfterStart,
    /// Quarantine every node whose uptime is below --ttl-max.
    Always,
    /// Like always, but exempt nodes that have an append-only file.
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
        let too_many =
            |option| format!("{option} takes one resource, but {} were given", resources.len());
        let message = match (mode, resources.len()) {
            (Mode::Permits(_), _) if self.fencing => String::from(FENCED_PERMIT),
            (Mode::Permits(_), 2..) => too_many("--permits"),
            (Mode::Shared, 2..) => too_many("--shared"),
            _ => return Ok(Target { resources, mode }),
        };
        Err(Failure::usage(message))
    }

    /// Returns `true` if the reason for a wait should be printed. Output from a scheduled job that
    /// succeeds would make cron send mail.
    pub(super) fn shows_progress(&self) -> bool {
        !self.quiet && (self.verbose || stderr().is_terminal())
    }

    /// Returns the settings that these arguments override.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            fencing: self.fencing.then_some(Fencing::Confirmed),
            label: if self.no_label { Some(String::new()) } else { self.label.clone() },
            node_timeout: self.node_timeout,
            restart_guard: self.restart_guard.map(RestartGuardArg::to_setting),
            timeout: if self.no_wait { Some(Duration::ZERO) } else { self.wait },
            ttl: self.ttl,
            ttl_max: self.ttl_max,
            ..Settings::default()
        }
    }
}

impl RestartGuardArg {
    fn to_setting(self) -> RestartGuard {
        match self {
            Self::Off => RestartGuard::Off,
            Self::AfterChange => RestartGuard::AfterChange,
            Self::AfterStart => RestartGuard::AfterStart,
            Self::Always => RestartGuard::Always,
            Self::TrustPersisted => RestartGuard::TrustPersisted,
        }
    }
}

const FENCED_PERMIT: &str = "--permits cannot be used with --fencing (or QUORLOCK_FENCING), because semaphore permits have no fencing tokens";
