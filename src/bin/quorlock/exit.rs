//! Exit codes, the command's error type, and the help text that documents the codes.

use std::fmt;

use quorlock::ConnectError;
use rustix::process::getpid;
#[cfg(target_os = "linux")]
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use signal_hook::low_level::emulate_default_handler;

/// Exit code if another client holds the resource and the wait, if any, timed out. `-E` overrides
/// it. `status` also uses this code if no client holds the lock, and `release --force` if it
/// released nothing.
pub(crate) const CONFLICT: u8 = 1;
/// Exit code of `quorlock check` if locking works but there are warnings or faults.
pub(crate) const FINDINGS: u8 = 1;
/// Exit code for an invalid argument, environment variable or configuration file.
pub(crate) const USAGE: u8 = 64;
/// Exit code if too few nodes could vote in time to form a quorum, for example because they are
/// unreachable or quarantined after a restart.
pub(crate) const NO_QUORUM: u8 = 69;
/// Exit code for an operating system error unrelated to the lock, such as a failure to spawn a
/// process.
pub(crate) const SYSTEM: u8 = 71;
/// Exit code if the lock was lost while it should have been held. `run` also uses it after
/// terminating the command because of `--max-hold` or failing extensions.
pub(crate) const LOST: u8 = 75;
/// Exit code if the command to run exists but cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// Exit code if the command to run was not found.
pub(crate) const NOT_FOUND: u8 = 127;

/// The way a process terminates: with an exit code or by a signal.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Exit {
    Code(u8),
    /// Termination by this signal's default action. Exiting with a code would not have the same
    /// effect: after Ctrl-C, a shell breaks out of a loop only if its child died of the signal.
    Signal(i32),
}

impl Exit {
    /// Returns `true` unless the exit code is 126 (not executable) or 127 (not found). A command
    /// that ran and returned one of these codes itself also counts as not executed.
    pub(crate) fn was_executed(self) -> bool {
        !matches!(self, Self::Code(NOT_EXECUTABLE | NOT_FOUND))
    }

    /// Returns the exit code or, for [`Exit::Signal`], terminates the process with that signal. All
    /// cleanup must be complete before this is called.
    ///
    /// Returns 128 plus the signal number if the signal cannot terminate the process. That is the
    /// case for PID 1 in a container, and for signals whose default action is not known.
    pub(crate) fn finish(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => {
                if !getpid().is_init() {
                    // A core dump of quorlock would not explain why the command died.
                    #[cfg(target_os = "linux")]
                    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
                    let _ = emulate_default_handler(signal);
                }
                u8::try_from(signal).map_or(u8::MAX, |signal| signal.saturating_add(128))
            }
        }
    }
}

/// An error that ends the subcommand: a message to print and the way to exit.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) end: Exit,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl fmt::Display) -> Self {
        Self { end: Exit::Code(code), message: message.to_string() }
    }

    pub(crate) fn signalled(signal: i32, message: impl fmt::Display) -> Self {
        Self { end: Exit::Signal(signal), message: message.to_string() }
    }

    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(USAGE, message)
    }

    /// Returns `true` for a usage or configuration error, and for a command that cannot be found or
    /// executed. Such errors are printed even with `--quiet`.
    pub(crate) fn is_invocation_error(&self) -> bool {
        matches!(self.end, Exit::Code(USAGE | NOT_EXECUTABLE | NOT_FOUND))
    }

    pub(crate) fn system(message: impl fmt::Display) -> Self {
        Self::new(SYSTEM, message)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Config(error) => Self::usage(error),
            ConnectError::Io(_) => Self::system(error),
            error => Self::new(NO_QUORUM, format_args!("no quorum: {error}")),
        }
    }
}

/// Returns the help text on the exit codes, environment and signal handling of `quorlock run`.
pub(crate) fn run_help() -> String {
    format!(
        "\
Exit codes:
  N    the command's own
  {CONFLICT:<3}  the lock is taken: at once, or when the wait was over (see -E)
  {USAGE:<3}  usage: a mistake in the arguments, the environment or the file
  {NO_QUORUM:<3}  no quorum: too few nodes answered
  {SYSTEM:<3}  the system refused something, such as a process or a socket
  {LOST:<3}  the lock was lost while the command ran (see --on-lost), or --max-hold
       was over
  {NOT_EXECUTABLE:<3}  the command cannot be executed
  {NOT_FOUND:<3}  the command is not found
If signal N has ended the command, or the wait for the lock, it ends quorlock
too, when all is cleaned up: shells show 128 + N. (The first process of a
container cannot end so, and returns 128 + N.)

Environment of the command:
  QUORLOCK_RESOURCE       the resource; of several (-r) each in a line
  QUORLOCK_TOKEN          the lock's token; its keys hold that, and a label
  QUORLOCK_OUTER_TOKENS   those of the locks that quorlock itself runs under
  QUORLOCK_FENCING_TOKEN  with --fencing: a number above any earlier holder's
  QUORLOCK_DEADLINE       with --max-hold: its end, in seconds since 1970
  QUORLOCK_NODES          as it was, unless --clear-env takes it out

The lock is held until the command has ended. What the command leaves behind
in the background runs on without it. A nested quorlock that requests the same
lock fails at once, because it could wait for itself. With a time limit (--wait
or QUORLOCK_TIMEOUT) it waits, so a background job can queue behind its parent.

The command is in the same process group, as with flock(1). What a terminal
sends reaches it without quorlock; what is sent to quorlock is passed on to it
and all that it has started, also where the whole group has got it. Both are
suspended together (Ctrl-Z). Nothing extends the lock then: after its ttl
others can have it, and the command is ended when it is continued.

--on-lost kill ends the command and all that it has started, but for what has
made a session of its own (setsid). Where extending fails, it is dead before the
lock runs out. Where the lock is gone at once (its keys were deleted, the machine
was suspended), it has the time of --kill-after, at most a quarter of the ttl, and
others may have the lock meanwhile. A command that runs as another user (sudo)
cannot be ended without permission to signal it; quorlock warns if that happens.

If quorlock is killed (kill -9), the system kills the command too (Linux), but
not the command's own children, nor a command with the set-user-ID bit. While
quorlock alone is stopped (kill -STOP), nothing extends the lock."
    )
}

/// Returns the help text on the exit codes of `quorlock acquire`, `extend`, `release` and `hold`.
pub(crate) fn steps_help() -> String {
    format!(
        "\
Exit codes:
  0    done
  {CONFLICT:<3}  the lock is taken: at once, or when the wait was over (see -E); or --force
       has released nothing
  {USAGE:<3}  usage: a mistake in the arguments, the environment or the file
  {NO_QUORUM:<3}  no quorum: too few nodes answered
  {SYSTEM:<3}  the system refused something, such as a socket or the output
  {LOST:<3}  the lock is lost: it has expired, was released, or is somebody else's
A signal that ends `hold`, or the wait for a lock, ends quorlock by that signal
when the lock is released. The input that ends `hold` is a pipe or a terminal: of a
file, or of /dev/null, it does not wait for the end."
    )
}

/// Returns the help text on the exit codes of `quorlock status`.
pub(crate) fn status_help() -> String {
    format!(
        "\
Exit codes:
  0    somebody has a quorum of the nodes, alone or with others; with --all: these
       are all locks
  {CONFLICT:<3}  nobody has: the lock is free, or the nodes are split
  {USAGE:<3}  usage: a mistake in the arguments, the environment or the file
  {NO_QUORUM:<3}  too few nodes answered to say; with --all: there may be others
  {SYSTEM:<3}  the system refused something, such as the output

--all looks through the keys of each node, for five seconds or 10000 locks, and
finds locks of quorlock only. Nothing is changed."
    )
}

/// Returns the help text on the exit codes of `quorlock check`.
pub(crate) fn check_help() -> String {
    format!(
        "\
Exit codes:
  0    all is well, but for remarks
  {FINDINGS:<3}  locks work, and there is something to see to
  {USAGE:<3}  usage: a mistake in the arguments, the environment or the file
  {NO_QUORUM:<3}  too few nodes have a vote: no lock can be had
  {SYSTEM:<3}  the system refused something, such as the output

Nothing is changed on the nodes. What the user may do is tried on a key with a
random name, which is deleted again."
    )
}
