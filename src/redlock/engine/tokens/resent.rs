//! Keeps the result of a release that is resent after `NOSCRIPT`.
//!
//! The commands that were sent in the meantime run first. One of them may release the same entry:
//! a second release of the token, or that of the entry which a reader shares. The resent release
//! then finds nothing, although the lock was never lost. If the later release has found the entry,
//! the earlier one would have found it too, so the node's grant counts for both.

use std::collections::BTreeMap;

use crate::redlock::{
    engine::Engine,
    lease::Lease,
    util::{LeaseId, NodeId},
};

/// The leases whose releases were resent, by the digits of the token that they look for. Those of
/// one node are in the order in which they were first sent.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct ResentReleases(BTreeMap<Box<[u8]>, Vec<(NodeId, LeaseId)>>);

impl ResentReleases {
    #[inline]
    pub(in crate::redlock::engine) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::redlock::engine) fn add(&mut self, node: NodeId, id: LeaseId, lease: &Lease) {
        let releases = self.0.entry(lease.entry_on(node).as_bytes().into()).or_default();
        if !releases.contains(&(node, id)) {
            releases.push((node, id));
        }
    }

    /// Forgets the releases of the lease `id`, which is about to be freed.
    #[cold]
    pub(in crate::redlock::engine) fn remove(&mut self, id: LeaseId, lease: &Lease) {
        for token in lease.entries() {
            if let Some(releases) = self.0.get_mut(token.as_bytes()) {
                releases.retain(|(_, other)| *other != id);
                if releases.is_empty() {
                    self.0.remove(token.as_bytes());
                }
            }
        }
    }
}

impl Engine {
    /// Counts the grant that `node` has given the release `id` for the releases that it has
    /// overtaken.
    pub(in crate::redlock::engine) fn grant_overtaken_releases(
        &mut self,
        node: NodeId,
        id: LeaseId,
    ) {
        let lease = &self.leases[id];
        // The grant of a linked lease does not tell which entry it has found.
        if lease.link().is_some() {
            return;
        }
        let Some(releases) = self.resent.0.get(lease.token().as_bytes()) else {
            return;
        };
        for &(resent_to, earlier) in releases.iter().take_while(|it| **it != (node, id)) {
            if resent_to == node && self.leases[earlier].would_find(&self.leases[id]) {
                self.leases[earlier].grant_release(node);
            }
        }
    }
}
