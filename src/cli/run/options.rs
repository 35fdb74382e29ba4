//! The command-line options of `quorlock run`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Args;

use super::{
    flock::DescriptorArgs,
    lock_args::LockArgs,
    policy::{ForwardSignals, HoldPolicy, OnLost, after, keep_alive},
    report,
};
use crate::{
    KeepAlive,
    cli::{
        config::{Config, Scope, flag_parser},
        exit,
        exit::Failure,
        parse,
    },
    redlock::rules::stop::STOP_TIME_MAX,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) lock_args: LockArgs,

    /// Keep the lock for at least this long after acquiring it, even if the command exits sooner.
    /// Use it to run a job once on machines whose clocks differ. quorlock sets it as it exits,
    /// and waits only if the nodes are down. If the command cannot be executed (126, 127), the lock is
    /// released at once. Keep it above --wait, and at most 31d.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration, env = "QUORLOCK_AT_LEAST", hide_env = true)]
    pub(crate) at_least: Option<Duration>,

    /// Apply --at-least only if quorlock exits with 0, so that a retry of a failed job can run. A
    /// host that is still waiting for the lock then runs the job too.
    #[arg(long, env = "QUORLOCK_RELEASE_ON_FAILURE", hide_env = true, value_parser = flag_parser())]
    pub(crate) release_on_failure: bool,

    /// Treat the lock as lost after holding it for this long (see --on-lost).
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::nonzero_duration, env = "QUORLOCK_MAX_HOLD", hide_env = true)]
    max_hold: Option<Duration>,

    /// What to do with the command if the lock is lost.
    #[arg(long, value_enum, default_value_t = OnLost::Kill, env = "QUORLOCK_ON_LOST", hide_env = true)]
    pub(crate) on_lost: OnLost,

    /// With --on-lost kill, the time between TERM and KILL: 5s by default, and at most a quarter of
    /// the TTL. If the lock cannot be extended, TERM is sent early enough for KILL to arrive before
    /// the lock expires. If it has expired already, as after a freeze, KILL is sent at once. After
    /// `release --force`, the job has less than the default.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration, env = "QUORLOCK_KILL_AFTER", hide_env = true)]
    kill_after: Option<Duration>,

    /// Which processes receive the signals that are sent to quorlock. Use `command` for a daemon
    /// that reloads on HUP or stops its own workers. Workers that outlive such a daemon by a second are
    /// terminated. A lost lock and Ctrl-Z affect all processes in either case.
    #[arg(long, value_enum, value_name = "WHOM", default_value_t = ForwardSignals::All, env = "QUORLOCK_FORWARD_SIGNALS", hide_env = true)]
    forward_signals: ForwardSignals,

    /// Restore the lock on nodes that lack it, so that it survives a rolling restart. This is the default;
    /// QUORLOCK_REPAIR=false turns it off.
    #[arg(long)]
    repair: bool,

    /// Pass QUORLOCK_PASSWORD and the passwords in QUORLOCK_NODES on to the command, as a nested
    /// quorlock needs. By default they are removed from its environment.
    #[arg(long)]
    pub(crate) inherit_passwords: bool,

    /// Remove QUORLOCK_NODES and QUORLOCK_PASSWORD from the command's environment, even with
    /// --inherit-passwords. A nested quorlock then needs another source for its nodes.
    #[arg(long, env = "QUORLOCK_CLEAR_ENV", hide_env = true, value_parser = flag_parser())]
    pub(crate) clear_env: bool,

    /// Write the outcome to FILE as JSON before exiting. FILE may be a pipe, as in
    /// `--report /dev/stdout | jq`. The format is described below.
    #[arg(long, value_name = "FILE", env = "QUORLOCK_REPORT", hide_env = true)]
    pub(crate) report: Option<PathBuf>,

    /// Run STRING with `/bin/sh -c` instead of a command. Unlike flock(1), quorlock ignores $SHELL.
    #[arg(short = 'c', visible_alias = "command", value_name = "STRING")]
    shell: Option<OsString>,

    #[command(flatten)]
    descriptor_args: DescriptorArgs,

    /// The command to run. All later arguments are passed to it.
    #[arg(
        trailing_var_arg = true,
        value_name = "COMMAND",
        required_unless_present = "shell",
        conflicts_with = "shell"
    )]
    command: Vec<OsString>,
}

impl Options {
    /// Returns the program to execute, followed by its arguments.
    pub(crate) fn command(&self) -> Vec<OsString> {
        match &self.shell {
            Some(line) => vec!["/bin/sh".into(), "-c".into(), line.clone()],
            // If a `--` precedes the resource, clap treats a second `--` as the command's name.
            None => match &self.command[..] {
                [dashes, command @ ..] if dashes == "--" && !command.is_empty() => command.to_vec(),
                command => command.to_vec(),
            },
        }
    }

    /// Checks `--at-least` against the library's limit, so that an invalid value is reported before
    /// waiting for the lock.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.at_least {
            Some(hold) if hold > MIN_HOLD_MAX => {
                Err(Failure::usage(format!("--at-least {hold:?} exceeds the limit of 31 days")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the settings that determine when and how the child command is terminated. Call this
    /// right after acquiring the lock, because the `--max-hold` time counts from this call.
    pub(crate) fn policy(&self, ttl: Duration) -> HoldPolicy {
        let &Self { on_lost, kill_after, forward_signals, max_hold, .. } = self;
        HoldPolicy {
            ttl,
            on_lost,
            kill_after: kill_after.unwrap_or(STOP_TIME_MAX),
            forward_signals,
            waits_for_descendants: !self.descriptor_args.close,
            hold_until: max_hold.map(after),
        }
    }

    /// Returns the configuration for extending the lock automatically. If `--max-hold` is set, the
    /// lock is kept for at most that time plus one TTL, so it expires even if the child command
    /// cannot be terminated.
    pub(crate) fn keep_alive(&self, ttl: Duration) -> KeepAlive {
        let forever = keep_alive(self.policy(ttl).term_threshold());
        self.max_hold.map_or(forever, |hold| forever.at_most(hold.saturating_add(ttl)))
    }

    /// Loads the configuration. These options override the environment and the configuration file.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let mut settings = self.lock_args.settings();
        settings.repair = self.repair.then_some(true);
        Config::load(&self.lock_args.nodes, settings, Scope::Acquire)
    }
}

/// The library's upper limit for a minimum hold time.
const MIN_HOLD_MAX: Duration = Duration::from_hours(31 * 24);

/// Returns the help text that follows the options.
pub(crate) fn help() -> String {
    exit::run_help() + "\n\n" + report::HELP
}

/// The usage lines for the three forms of `quorlock run`.
pub(crate) const USAGE: &str = "quorlock run [OPTIONS] [--] <RESOURCE> [--] <COMMAND> [ARG]...
       quorlock run [OPTIONS] <RESOURCE> -c <STRING>
       quorlock run [OPTIONS] -r <RESOURCE>... [--] <COMMAND> [ARG]...";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Cli, Command, Parsed};

    fn run(args: &[&str]) -> Options {
        let args = ["quorlock"].iter().chain(args).map(OsString::from).collect::<Vec<_>>();
        match Cli::parse_args(&args) {
            Ok(Parsed::Command(Command::Run(run))) => run,
            other => panic!("{args:?} is {other:?}"),
        }
    }

    #[test]
    fn every_command_form_is_parsed() {
        for (args, resources, command) in [
            (&["r", "--", "echo", "-n", "--", "x"][..], "r", &["echo", "-n", "--", "x"][..]),
            (&["r", "echo", "-n", "--", "x"], "r", &["echo", "-n", "--", "x"]),
            (&["r", "sh", "-c", "x"], "r", &["sh", "-c", "x"]),
            (&["r", "-c", "a && b"], "r", &["/bin/sh", "-c", "a && b"]),
            (&["r", "rsync", "-r", "x"], "r", &["rsync", "-r", "x"]),
            (&["-c", "a && b", "--", "-x"], "-x", &["/bin/sh", "-c", "a && b"]),
            (&["--", "-x", "echo", "-n"], "-x", &["echo", "-n"]),
            (&["--", "-x", "--", "echo", "--", "y"], "-x", &["echo", "--", "y"]),
            (&["-r", "r", "-rs", "--", "echo", "-n", "--", "x"], "r s", &["echo", "-n", "--", "x"]),
            (&["-r", "r", "echo", "-n", "-r", "--", "x"], "r", &["echo", "-n", "-r", "--", "x"]),
            (&["-r", "r", "sort", "-u", "-F"], "r", &["sort", "-u", "-F"]),
            (&["-r", "r", "sort", "-V"], "r", &["sort", "-V"]),
            (&["-r", "r", "df", "-h"], "r", &["df", "-h"]),
            (&["-r", "r", "9"], "r", &["9"]),
            (&["--resource=r", "-c", "a && b", "-r", "s"], "r s", &["/bin/sh", "-c", "a && b"]),
        ] {
            let given = run(&[&["run", "-N", "redis://a"], args].concat());
            let target = given.lock_args.target().unwrap();
            assert!(target.resources.iter().eq(resources.split(' ')), "{args:?}: {target:?}");
            assert_eq!(given.command(), command, "{args:?}");
            assert!(!given.lock_args.no_wait, "{args:?}");
        }
    }
}
