//! Sends the command that keeps fencing counters equal.

use bytes::BytesMut;

use super::{Purpose, Session};
use crate::{
    redlock::{kind::script::Script, wire::command::Invocation},
    types::Time,
};

impl Session {
    /// Sends the call of `lua/align.lua` that `write` encodes.
    pub fn align_counters(&mut self, now: Time, deadline: Time, write: impl FnOnce(&mut BytesMut)) {
        if self.begin_optional_command(now) {
            self.provide_script(Script::Align, deadline);
            self.expect(Purpose::Alignment, Invocation::Digest, deadline, write);
        }
    }
}
