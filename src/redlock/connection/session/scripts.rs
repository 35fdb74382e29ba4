//! Sends the scripts that a server lacks after the handshake.
//!
//! A call normally names only a digest. A script is *missing* if the handshake did not find it, and
//! after a `NOSCRIPT`. Its source then accompanies the next call in the same write, and the misses
//! of the calls that were already in flight are ignored.

use bytes::BytesMut;

use super::{Command, Purpose, Session};
use crate::{
    redlock::{
        kind::{Verb, script::Script},
        wire::{acl::Permission, command::Invocation, handshake::NodeCapabilities},
    },
    types::Time,
};

/// What one connection knows about the server's script cache.
#[derive(Debug, Default)]
pub(super) struct ScriptCache {
    /// The scripts to send with their next calls, as a bit set.
    missing: u32,
    /// For each script, the stream offset at which its latest copy ends.
    source_ends: [u64; Script::ALL.len()],
}

impl ScriptCache {
    pub(super) fn new(found: &NodeCapabilities) -> Self {
        Self { missing: !found.cached_scripts, ..Self::default() }
    }

    #[inline]
    pub(super) fn is_missing(&self, script: Script) -> bool {
        self.missing & script.bit() != 0
    }

    pub(super) fn forget(&mut self, script: Script) {
        self.missing |= script.bit();
    }
}

impl Session {
    /// Returns the form in which the user may send a call that is meant to be sent `by`. Without
    /// `EVAL`, the source goes into a `SCRIPT LOAD` ahead of the call.
    pub(crate) fn permitted_form(&self, by: Invocation) -> Invocation {
        if by == Invocation::Source && self.is_denied(Permission::Eval) {
            return Invocation::Digest;
        }
        by
    }

    /// Returns `true` if `script` is missing and only `EVAL` can supply it.
    #[inline]
    pub(crate) fn needs_eval(&self, script: Script) -> bool {
        self.current.scripts.is_missing(script)
            && (!self.connection.handshake().can_load_scripts()
                || self.is_denied(Permission::Evalsha))
    }

    /// Sends `SCRIPT LOAD` if the server lacks `script`, and returns how to call the script next.
    ///
    /// Unlike `EVAL`, a load reaches all masters of a cluster, and the server never evicts it.
    #[inline]
    pub(super) fn provide_script(&mut self, script: Script, deadline: Time) -> Invocation {
        match self.current.scripts.is_missing(script) {
            true => self.load_script(script, deadline),
            false => Invocation::Digest,
        }
    }

    /// Loads the script of a release that serves the wait queue, if the server lacks it.
    ///
    /// That script takes a server several reads. If the client exits meanwhile, the server stops at
    /// its next reply, and would miss a release that follows the script.
    #[inline]
    pub(crate) fn prepare_release(&mut self, now: Time, deadline: Time) {
        if self.current.scripts.is_missing(Script::Batch)
            && self.may_queue()
            && self.can_serve_in_release(now)
        {
            self.load_script(Script::Batch, deadline);
        }
    }

    /// Returns the unanswered releases that would fail if the server had lost its scripts, and that
    /// have no copy from [`send_copy`](Self::send_copy) behind them.
    pub(crate) fn releases_by_digest(&self) -> Vec<Command> {
        let mut releases = Vec::new();
        for expected in self.connection.pending() {
            match (expected.purpose, expected.by) {
                (Purpose::ReleaseCopy, _) => releases.clear(),
                (Purpose::Command(command), Invocation::Digest | Invocation::Serving)
                    if command.verb == Verb::Release =>
                {
                    releases.push(command);
                }
                _ => {}
            }
        }
        releases
    }

    /// Sends the `EVAL` form of an unanswered release, if the node is available.
    pub(crate) fn send_copy(&mut self, now: Time, release: &[u8], deadline: Time) {
        if !self.is_denied(Permission::Eval) && self.begin_optional_command(now) {
            let write = |out: &mut BytesMut| out.extend_from_slice(release);
            self.expect(Purpose::ReleaseCopy, Invocation::Source, deadline, write);
        }
    }

    #[cold]
    fn load_script(&mut self, script: Script, deadline: Time) -> Invocation {
        if self.needs_eval(script) {
            return Invocation::Source;
        }
        let args: &[&[u8]] = &[b"SCRIPT", b"LOAD", script.source().as_bytes()];
        self.send_args(Purpose::ScriptLoad, deadline, args);
        self.record_source(script);
        Invocation::Digest
    }

    /// Records that the command just queued contains the source of `script`.
    pub(super) fn record_source(&mut self, script: Script) {
        self.current.scripts.missing &= !script.bit();
        self.current.scripts.source_ends[script.index()] = self.connection.position();
    }

    /// Records that the server lacks the bit set `scripts`.
    pub(crate) fn add_missing_scripts(&mut self, scripts: u32) {
        self.current.scripts.missing |= scripts;
    }

    /// Records that the command just answered did not find `script`.
    pub(super) fn record_miss(&mut self, script: Script) {
        // The batch script is never sent with `EVAL`, so only a flush removes it.
        for lost in Script::ALL.into_iter().filter(|it| *it == script || script == Script::Batch) {
            if !self.is_loading(lost) {
                self.current.scripts.forget(lost);
            }
        }
    }

    /// Returns `true` if an unanswered command contains the source of `script`.
    pub(super) fn is_loading(&self, script: Script) -> bool {
        let end = self.current.scripts.source_ends[script.index()];
        self.oldest().is_some_and(|oldest| oldest.start < end)
    }

    /// Returns the size of one copy of each script that is being loaded.
    #[cold]
    pub(super) fn source_bytes(&self) -> u64 {
        let scripts = Script::ALL.into_iter().filter(|script| self.is_loading(*script));
        scripts.map(|script| u64::try_from(script.source().len()).unwrap_or(0)).sum()
    }

    pub(super) fn is_denied(&self, permission: Permission) -> bool {
        self.connection.capabilities().denied.contains(permission)
    }
}
