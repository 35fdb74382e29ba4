//! Counts the nodes that list each holder of a resource.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::{Holder, KeyState};

/// The entries of one token on all nodes.
struct Listing {
    /// The position of the token's first entry, counted through the nodes in order.
    position: usize,
    /// One entry per node, with the longest remaining time first.
    entries: Vec<Holder>,
}

/// Returns the holders that a quorum of `states` lists, each with the time for which it stays on a
/// quorum. `states` must have one entry for every configured node.
pub(crate) fn confirmed<'a>(states: impl ExactSizeIterator<Item = &'a KeyState>) -> Vec<Holder> {
    let quorum = states.len() / 2 + 1;
    let mut listings = listings(states);
    listings.sort_by_key(|listing| listing.position);
    listings.into_iter().filter_map(|listing| listing.entries.into_iter().nth(quorum - 1)).collect()
}

/// Returns `true` if a holder in `states` lacks a quorum, but could get one from `pending` more
/// replies.
pub(crate) fn is_undecided(states: &[KeyState], pending: usize) -> bool {
    let quorum = states.len() / 2 + 1;
    let open_counts = quorum.saturating_sub(pending)..quorum;
    listings(states.iter()).iter().any(|listing| open_counts.contains(&listing.entries.len()))
}

/// Returns the holder's remaining time, or `Duration::MAX` if its key never expires.
pub(crate) fn remaining_time(holder: &Holder) -> Duration {
    holder.remaining.unwrap_or(Duration::MAX)
}

fn listings<'a>(states: impl Iterator<Item = &'a KeyState>) -> Vec<Listing> {
    let mut by_token = BTreeMap::new();
    for (position, holder) in states.flat_map(KeyState::holders).enumerate() {
        let empty = Listing { position, entries: Vec::new() };
        let listing = by_token.entry(holder.token.clone()).or_insert(empty);
        listing.entries.push(holder);
        listing.entries.sort_by_key(|holder| Reverse(remaining_time(holder)));
    }
    by_token.into_values().collect()
}
