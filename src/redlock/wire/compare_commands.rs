//! Native compare-and-delete commands, which release a lock in about half the server time that the
//! release script takes. They cannot serve the wait queue, so a locker prefers a script that can.
//!
//! Support is detected by trying the commands once per connection, because version numbers are
//! unreliable for managed servers and proxies.
//!
//! The equivalent for extensions, `SET … IFEQ`, is deliberately not used. Unlike `PEXPIRE`, it is
//! refused when the server's memory is full. Redis 8.6.2 and 8.8.0 also lost keys, and crashed,
//! under that command.

use super::command::Invocation;
use crate::redlock::kind::{LockKind, Verb};

/// A server's support for releasing a lock without a script.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CompareDeleteSupport {
    /// The compare-and-delete command that the server has, if any: `DELIFEQ` (Valkey 9) or `DELEX`
    /// (Redis 8.4).
    pub delete_command: Option<Invocation>,
}

impl CompareDeleteSupport {
    /// Returns the fastest command form that the server supports for the operation `verb` on a lock
    /// of this `kind`.
    ///
    /// Only the release of a `LockKind::Exclusive` lock can use `DELEX` or `DELIFEQ`. Other kinds
    /// may store a list or use several keys, which those commands cannot handle. The caller must
    /// check that it knows the key's exact value and that no minimum hold time remains.
    pub fn method_for(self, kind: LockKind, verb: Verb) -> Invocation {
        match (kind, verb) {
            (LockKind::Exclusive, Verb::Release) => {
                self.delete_command.unwrap_or(Invocation::Digest)
            }
            _ => Invocation::Digest,
        }
    }
}
