//! Reads a key that a caller waits for, and asks the server to report the key's next change.
//!
//! `CLIENT TRACKING` is off until the first query, because it costs the server work.

use super::{InquiryRead, Purpose, ReadScope, Session, WaitQuery};
use crate::{
    redlock::wire::{
        command::Invocation,
        notification::{self, TRACK_CHOSEN, TRACK_NEXT},
        occupants,
    },
    types::Time,
};

/// The `CLIENT TRACKING` state of one connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Tracking {
    #[default]
    Off,
    On,
    /// The server has rejected the latest tracking command. The next query tries again.
    Refused,
}

impl Session {
    /// Returns `true` if the handshake has found that the server supports tracking.
    pub fn supports_tracking(&self) -> bool {
        self.connection.capabilities().supports_tracking
    }

    /// Sends `PTTL` for `key`. If `tracks` and the server supports that, also subscribes to the key's
    /// next change. Returns `false` if the query could not be sent.
    pub fn query_ttl(
        &mut self,
        now: Time,
        key: &[u8],
        tracks: bool,
        query: WaitQuery,
        deadline: Time,
    ) -> bool {
        if !self.begin_optional_command(now) {
            return false;
        }
        if tracks && self.supports_tracking() {
            self.track_next(deadline);
        }
        self.expect(Purpose::Ttl(query), Invocation::Digest, deadline, |out| {
            notification::encode_pttl(out, key);
        });
        self.time_latest(now);
        true
    }

    /// Reads the holders of `key`. Returns `false` if the query could not be sent.
    pub fn query_state(
        &mut self,
        now: Time,
        key: &[u8],
        read: InquiryRead,
        deadline: Time,
    ) -> bool {
        if !self.begin_optional_command(now) {
            return false;
        }
        match read.scope {
            ReadScope::Value => {}
            ReadScope::ValueAndTtl => {
                self.expect(Purpose::InquiryTtl(read), Invocation::Digest, deadline, |out| {
                    notification::encode_pttl(out, key);
                });
            }
            ReadScope::Tracking => self.track_next(deadline),
        }
        self.expect(Purpose::Inquiry(read), Invocation::Digest, deadline, |out| {
            occupants::encode(out, key);
        });
        true
    }

    /// Asks the server to track the keys that the next command reads.
    pub(super) fn track_next(&mut self, deadline: Time) {
        if self.current.tracking != Tracking::On {
            self.send_args(Purpose::Tracking, deadline, TRACK_CHOSEN);
        }
        if self.current.tracking == Tracking::Off {
            self.current.tracking = Tracking::On;
        }
        self.send_args(Purpose::Tracking, deadline, TRACK_NEXT);
    }
}
