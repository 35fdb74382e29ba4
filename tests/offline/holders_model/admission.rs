//! Applies the crate's permit admission rule to the replies in a model.

use quorlock::internal::{
    nodes::NodeId,
    quorum::Quorum,
    semaphore::{Admission, Limit, Listing, Rival},
    time::Time,
};

/// Returns `true` if the replies admit a quorum. Each reply is a bit set of the other clients that
/// the node has named. `is_prior` says that the client's entries precede the round. `numbers` has
/// each client's number of permits.
pub fn admits(replies: &[Option<u8>], is_prior: bool, limit: Limit, numbers: &[u32]) -> bool {
    let (now, end) = (Time::from_nanos(0), Time::from_nanos(1));
    let (nodes, quorum) = (NodeId::all(replies.len() as u8), Quorum::of(replies.len() as u8));
    let mut permits = Admission::default();
    nodes.clone().for_each(|node| permits.record_entry(now, node, end));
    if is_prior {
        permits.begin_round(end);
    }
    for (node, named) in nodes.zip(replies).filter_map(|(node, named)| Some((node, (*named)?))) {
        let other = |c: usize| Rival {
            waited: 0,
            token: format!("{c:040}").parse().unwrap(),
            limit: Some(numbers[c]),
        };
        let others = (0..8).filter(|c| named & (1 << c) != 0).map(other).collect();
        permits.record_reply(node, Listing { round: 0, others }, limit, quorum);
    }
    quorum.is_met_by(permits.admitted())
}
