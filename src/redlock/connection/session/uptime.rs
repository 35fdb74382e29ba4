//! Sends the queries that show whether a new server's uptime is true.

use super::{Purpose, Session};
use crate::{
    redlock::wire::{command::Invocation, notification, uptime},
    types::Time,
};

impl Session {
    /// Reads the server's uptime again, if the node is available.
    pub fn query_uptime(&mut self, now: Time, deadline: Time) {
        if self.begin_optional_command(now) {
            self.send_args(Purpose::Uptime, deadline, uptime::QUERY);
        }
    }

    /// Finds out whether the key `record` exists, if the node is available.
    pub fn query_uptime_record(&mut self, now: Time, record: &[u8], deadline: Time) {
        if self.begin_optional_command(now) {
            self.expect(Purpose::UptimeRecord, Invocation::Digest, deadline, |out| {
                notification::encode_pttl(out, record);
            });
        }
    }
}
