//! What a lock's keys are called on each node: where keys have slots, a counter is in that of its lock.

use smallvec::SmallVec;

use crate::redlock::{
    connection::session::Session,
    engine::Engine,
    lease::{COUNTER_SUFFIX, Lease},
    util::{hash_slot::beside, names, nodes::NodeId},
    wire::{acl::Permission, kind::Kind},
};

impl Engine {
    /// Whether keys have slots there, as far as it says so.
    pub(in crate::redlock::engine) fn has_slots(&self, node: NodeId) -> bool {
        self.sessions[node.index()].identity().has_slots
    }

    /// Lists the keys of a lock that the ACL denied, and the pattern that its counter needs if that
    /// is outside the key prefix.
    pub(in crate::redlock::engine) fn denied_keys(&self, node: NodeId, lease: &Lease) -> String {
        let (keys, prefix) = (self.keys(node, lease), &self.settings.key_prefix);
        match counter_in_slot(&self.sessions[node.index()], lease) {
            Some(counter) if !lease.kind.first(&counter).starts_with(prefix) => {
                format!("{keys} (the counter needs {})", Permission::CounterKeys.rule_for(prefix))
            }
            _ => keys,
        }
    }

    /// All keys of a lock, for people.
    pub(in crate::redlock::engine) fn keys(&self, node: NodeId, lease: &Lease) -> String {
        let own = counter_in_slot(&self.sessions[node.index()], lease);
        let counter = own.as_deref().unwrap_or(&lease.counter);
        let keys = lease.kind.each(&lease.key).chain(lease.kind.each(counter));
        keys.map(|key| format!("\"{}\"", key.escape_ascii())).collect::<Vec<_>>().join(", ")
    }
}

/// What a lock's counters are called where they have to be in the slot of its keys, if they can be.
pub(super) fn counter_in_slot(session: &Session, lease: &Lease) -> Option<SmallVec<[u8; 128]>> {
    if lease.counter.is_empty() || !session.identity().has_slots {
        return None;
    }
    if lease.kind != Kind::Several {
        return beside(&lease.key, COUNTER_SUFFIX);
    }
    let mut counters = Vec::new();
    for key in names::each(&lease.key) {
        names::push(&mut counters, &[&beside(key, COUNTER_SUFFIX)?]);
    }
    Some(counters.into())
}
