//! Sends the queries to a quarantined server.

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

    /// Sends a harmless query if the connection is idle. Unlike `PING`, it needs no permission that
    /// the quarantine does not need.
    pub fn keep_contact(&mut self, now: Time, deadline: Time) {
        if !self.has_pending_replies() && self.begin_optional_command(now) {
            self.send_args(Purpose::Contact, deadline, uptime::QUERY);
        }
    }

    /// Finds out whether the key `record` exists, if the node is available.
    pub fn query_uptime_record(&mut self, now: Time, record: &[u8], deadline: Time) {
        self.query_record(now, Purpose::UptimeRecord, record, deadline);
    }

    /// Reads the age of the `record` of the server's first write, if the node is available.
    pub fn query_first_write(&mut self, now: Time, record: &[u8], deadline: Time) {
        self.query_record(now, Purpose::FirstWrite, record, deadline);
    }

    fn query_record(&mut self, now: Time, purpose: Purpose, record: &[u8], deadline: Time) {
        if self.begin_optional_command(now) {
            self.expect(purpose, Invocation::Digest, deadline, |out| {
                notification::encode_pttl(out, record);
            });
        }
    }
}
