//! What a waiter knows of the holders of its keys, from which it recognizes an extension.
//!
//! A node reports that a key has changed, but not how. A waiter usually joins again to find out. Once
//! it has seen a holder outlast a change, it only reads the key, and joins if the holder is gone.

use crate::redlock::{
    kind::Sharing,
    util::NodeId,
    wire::occupants::{Occupants, RivalId},
};

/// The holder of each of a request's keys on each node. It is empty until one of the keys changes.
#[derive(Debug, Default)]
pub(super) struct KnownHolders {
    nodes: usize,
    by_key_and_node: Vec<Holder>,
    /// Set once a key has vanished. Each rejoin then reads the holder.
    pub(super) has_seen_vanishing: bool,
    /// Set once a later read has found another holder, so that a key which vanishes was probably
    /// released. A denied read counts too, because a holder with that user cannot watch its key.
    pub(super) has_changed_hands: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Holder {
    /// The key is unread, or had no exclusive holder at the latest read.
    Unknown,
    /// The latest read was the first to find this holder.
    New(RivalId),
    /// The two latest reads have found this holder.
    Staying(RivalId),
    /// The node has denied a read, because the user lacks `+getrange`.
    Unreadable,
}

impl KnownHolders {
    /// Records that one of the request's `keys` has changed on one of the `nodes`.
    pub(super) fn record_change(&mut self, keys: usize, nodes: usize) {
        self.nodes = nodes;
        self.by_key_and_node.resize(keys * nodes, Holder::Unknown);
    }

    /// Returns `true` if the key with the index `key` is worth reading on `node`. Most waits end
    /// with the first change.
    pub(super) fn is_wanted(&self, key: usize, node: NodeId) -> bool {
        self.get(key, node).is_some_and(|holder| holder != Holder::Unreadable)
    }

    /// Records the `occupants` that `node` has reported for the request's key with the index `key`,
    /// or `None` if it has denied the read.
    pub(super) fn record(&mut self, key: usize, node: NodeId, occupants: Option<&Occupants>) {
        let Some(known) = self.by_key_and_node.get_mut(key * self.nodes + node.index()) else {
            return;
        };
        let Some(occupants) = occupants else {
            *known = Holder::Unreadable;
            self.has_changed_hands = true;
            return;
        };
        let previous = match *known {
            Holder::New(id) | Holder::Staying(id) => Some(id),
            Holder::Unknown | Holder::Unreadable => None,
        };
        *known = match (occupants.sharing, &occupants.ids[..], previous) {
            (Sharing::None, &[id], Some(old)) if id == old => Holder::Staying(id),
            (Sharing::None, &[id], _) => {
                self.has_changed_hands |= self.has_seen_vanishing && previous.is_some();
                Holder::New(id)
            }
            // The next holder is compared with the one before the gap.
            (_, &[], Some(old)) => Holder::New(old),
            _ => Holder::Unknown,
        };
    }

    /// Returns `true` if the two latest reads of the key with the index `key` on `node` have found
    /// the same exclusive holder.
    pub(super) fn is_staying(&self, key: usize, node: NodeId) -> bool {
        matches!(self.get(key, node), Some(Holder::Staying(_)))
    }

    fn get(&self, key: usize, node: NodeId) -> Option<Holder> {
        self.by_key_and_node.get(key * self.nodes + node.index()).copied()
    }
}
