//! Exit codes, the command's error type, and the help text that documents the codes.

use std::fmt;

use rustix::process::getpid;
#[cfg(target_os = "linux")]
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use signal_hook::low_level::emulate_default_handler;

use crate::ConnectError;

/// Exit code if another client holds the resource and the wait, if any, timed out. `-E` overrides
/// it. `status` also uses this code if no client holds the lock, and `release --force` if it
/// did not free the lock.
pub(crate) const CONFLICT: u8 = 1;
/// Exit code of `quorlock check` if locking works but there are warnings or faults.
pub(crate) const FINDINGS: u8 = 1;
/// Exit code for an invalid argument, environment variable or configuration file. That includes a
/// resource whose key holds other data.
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
  N    the command's exit code
  {CONFLICT:<3}  another client holds the lock, and --no-wait or --wait applied (see -E)
  {USAGE:<3}  invalid argument, variable or configuration file, or other data in the key
  {NO_QUORUM:<3}  no quorum: too few nodes could vote
  {SYSTEM:<3}  operating system error, such as a failure to start a process
  {LOST:<3}  the lock was lost or --max-hold was reached (see --on-lost)
  {NOT_EXECUTABLE:<3}  the command cannot be executed
  {NOT_FOUND:<3}  the command was not found
If signal N terminates the command or interrupts the wait, quorlock cleans up
and terminates with the same signal, which shells report as 128 + N. As PID 1 in
a container, it exits with 128 + N instead.

Environment of the command:
  QUORLOCK_RESOURCE       the resource name; with several -r, one per line
  QUORLOCK_TOKEN          the lock's token
  QUORLOCK_OUTER_TOKENS   the tokens of enclosing `quorlock run` commands
  QUORLOCK_FENCING_TOKEN  with --fencing, the fencing token
  QUORLOCK_DEADLINE       with --max-hold, the Unix time at which it is reached
  QUORLOCK_NODES          inherited without passwords, unless --clear-env is given
  QUORLOCK_PASSWORD       inherited only with --inherit-passwords

{RUN_NOTES}"
    )
}

const RUN_NOTES: &str = "\
Compatibility with flock(1):
  The spellings -e (for -x), --nb and --nonblock (-n), --command (-c) and --timeout
  (-w) are accepted. If a single-valued option is repeated, the last one applies.
  The resource is a name, not a file. -F, -u and file descriptors are not
  supported; use `quorlock acquire` and `quorlock release`.

The job:
  The lock is kept until the command and its descendants have exited, including
  those under su -c. A daemon that has started its own session (setsid) is not
  part of the job, and neither are its descendants. With -o, the lock is
  released when the command exits. If the command succeeds but a signal then ends
  the rest of the job, quorlock terminates with that signal.

Nested locks:
  A nested quorlock that requests the same resource needs --no-wait, --wait or
  QUORLOCK_TIMEOUT. Otherwise it fails at once, because it could deadlock. With
  a time limit, a nested reader or permit holder is admitted as usual, and a
  daemon can queue behind the job that has started it.

Signals:
  The command stays in quorlock's process group and receives terminal signals
  directly. quorlock forwards other signals as --forward-signals specifies. One
  that was sent to the whole group normally reaches the job once. Ctrl-Z
  suspends the whole job. The lock is not extended while quorlock is suspended
  or stopped. With --on-lost kill, the job is killed just before it expires.

  If quorlock is killed with KILL, so are the command and the descendants that
  would receive a signal. The lock then expires.

  Without /proc (macOS, BSD), a job that has no terminal gets its own process
  group, and quorlock finds other descendants with ps.

Losing the lock:
  With --on-lost kill, quorlock terminates the command and its descendants,
  including those under su -c. It spares and names those that started their own
  session (setsid). If extensions fail, the job is killed before the lock
  expires. If it has expired already, as after a freeze, the job is sent KILL at
  once. If its keys were deleted, the job gets the --kill-after time, and
  quorlock keeps others out until it has ended. After `release --force`, they
  stay out for at most 5s. quorlock warns if it may not signal the command, for
  example because the command uses sudo.";

/// Returns the help text on the exit codes of `quorlock acquire`, `extend`, `release` and `hold`.
pub(crate) fn steps_help() -> String {
    format!(
        "\
Exit codes:
  0    success
  {CONFLICT:<3}  another client holds the lock (see -E), or --force did not free it
  {USAGE:<3}  invalid argument, variable or configuration file, or other data in the key
  {NO_QUORUM:<3}  no quorum: too few nodes could vote
  {SYSTEM:<3}  operating system error, such as a failure to write the output
  {LOST:<3}  the lock is no longer held: it expired, was released or a node lost it
If a signal interrupts `hold` or the wait for a lock, quorlock releases the lock
and terminates with that signal. `hold` watches standard input only if it is a
pipe, socket or terminal. With a file or /dev/null, it waits for a signal."
    )
}

/// Returns the help text on the exit codes of `quorlock status`.
pub(crate) fn status_help() -> String {
    format!(
        "\
Exit codes:
  0    the lock is held on a quorum; with --all, the list is complete
  {CONFLICT:<3}  no client holds the lock on a quorum
  {USAGE:<3}  invalid argument, environment variable or configuration file
  {NO_QUORUM:<3}  too few nodes could be read; with --all, the list may be incomplete
  {SYSTEM:<3}  operating system error, such as a failure to write the output

--all scans each node for up to 30 seconds or 10000 locks, and lists only
quorlock's locks. `status` changes nothing on the nodes."
    )
}

/// Returns the help text on the exit codes of `quorlock check`.
pub(crate) fn check_help() -> String {
    format!(
        "\
Exit codes:
  0    no warnings or faults; there may be remarks
  {FINDINGS:<3}  locking works, but there are warnings or faults
  {USAGE:<3}  invalid argument, environment variable or configuration file
  {NO_QUORUM:<3}  no quorum: too few nodes can vote, so locking does not work
  {SYSTEM:<3}  operating system error, such as a failure to write the output

`check` tries a lock of each kind under a random name, and then deletes its keys.
Like any client, it may also update the keys that record a failover."
    )
}
