//! Decides which late replies deserve a nudge. `connection/nudge.rs` has the schedule.
//!
//! A command is *routine* if a client that only holds its locks sends it too. Nobody waits for its
//! reply, so it gets no nudge. A nudge could do harm there: a stalled TLS server misses a release
//! that follows one if the client exits.

use crate::{
    redlock::{
        connection::session::Purpose,
        engine::Engine,
        kind::Verb,
        util::{LeaseId, NodeId},
    },
    types::Time,
};

impl Engine {
    /// Queues the nudges that are due.
    pub(in crate::redlock::engine) fn nudge(&mut self, now: Time) {
        for node in self.nodes.ids() {
            if self.nodes[node].nudge_at() <= now {
                let is_routine = self.is_routine(node);
                self.nodes[node].nudge(now, is_routine);
            }
        }
    }

    /// Returns `true` if `node` is ready, and all of its unanswered commands are routine.
    pub(crate) fn is_routine(&self, node: NodeId) -> bool {
        let is_routine = |purpose| match purpose {
            Purpose::Command(command) if matches!(command.verb, Verb::Extend | Verb::Repair) => {
                self.is_only_kept_alive(command.lease)
            }
            Purpose::Inquiry(read) | Purpose::InquiryTtl(read) => {
                !self.inquiries.is_awaited(read.inquiry)
            }
            Purpose::Role | Purpose::Watch | Purpose::EmptyQueue => true,
            // These only prepare the command that follows them.
            Purpose::ScriptLoad | Purpose::Tracking => true,
            _ => false,
        };
        self.nodes[node].is_ready() && self.nodes[node].unanswered().all(is_routine)
    }

    /// Returns `true` if the lease `id` is extended automatically, and no caller waits for that.
    fn is_only_kept_alive(&self, id: LeaseId) -> bool {
        match self.leases.get(id) {
            Some(lease) if lease.is_host() => {
                self.groups.shares_of(id).all(|share| share.awaited_extensions() == 0)
            }
            Some(lease) => lease.has_keep_alive() && !lease.has_requested_extension(),
            None => false,
        }
    }
}
