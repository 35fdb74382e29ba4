//! The exit codes, documented in one place: `--help` shows this table.

use std::fmt;

use rustix::process::getpid;
#[cfg(target_os = "linux")]
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use signal_hook::low_level::emulate_default_handler;

/// Somebody else holds the resource, or did until the wait was over. `-E` sets another.
pub(crate) const CONFLICT: u8 = 1;
/// Locks work, and something is to be seen to.
pub(crate) const FINDINGS: u8 = 1;
/// The arguments, or the environment variable that stands for some.
pub(crate) const USAGE: u8 = 64;
/// Too few nodes answered.
pub(crate) const NO_QUORUM: u8 = 69;
/// The system could not do something that has nothing to do with the lock, such as start a process.
pub(crate) const SYSTEM: u8 = 71;
/// The lock was lost while the command ran.
pub(crate) const LOST: u8 = 75;
/// The command is there and cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// There is no such command.
pub(crate) const NOT_FOUND: u8 = 127;

/// How we end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum End {
    Code(u8),
    /// By this signal, as if it had not been handled: a shell that runs us in a loop leaves the loop after Ctrl-C only
    /// if it sees that.
    Signal(i32),
}

impl End {
    /// Whether there was a command that could be executed, as far as its status tells.
    pub(crate) fn has_run(self) -> bool {
        !matches!(self, Self::Code(NOT_EXECUTABLE | NOT_FOUND))
    }

    /// Ends us by the signal, if that is how. Nothing may be left to clean up.
    ///
    /// Returns the code to end with where there is none, or where we cannot end so: the first process of a container
    /// does not, and some signals have no name.
    pub(crate) fn reach(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => {
                if !getpid().is_init() {
                    // A core of ours would tell nothing of why the command died.
                    #[cfg(target_os = "linux")]
                    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
                    let _ = emulate_default_handler(signal);
                }
                u8::try_from(signal).map_or(u8::MAX, |signal| signal.saturating_add(128))
            }
        }
    }
}

/// Why there is nothing more to do: what to say, and how to end.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) end: End,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl fmt::Display) -> Self {
        Self { end: End::Code(code), message: message.to_string() }
    }

    pub(crate) fn signalled(signal: i32, message: impl fmt::Display) -> Self {
        Self { end: End::Signal(signal), message: message.to_string() }
    }

    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(USAGE, message)
    }

    /// Whether what was typed has to be typed otherwise.
    pub(crate) fn is_mistake(&self) -> bool {
        matches!(self.end, End::Code(USAGE | NOT_EXECUTABLE | NOT_FOUND))
    }

    pub(crate) fn system(message: impl fmt::Display) -> Self {
        Self::new(SYSTEM, message)
    }
}

/// What can be read nowhere else, and is too long for an option.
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

/// The codes of `quorlock acquire`, `extend`, `release` and `hold`.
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

/// The codes of `quorlock status`.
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

/// The codes of `quorlock check`.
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
