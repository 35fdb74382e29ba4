//! Repeats an extension only if the nodes' votes explain its failure.

use quorlock::{Attempt, ExtendError, NodeError};

use super::eventually;

/// Calls `extend` until it succeeds. Panics on any error other than a missing quorum whose votes
/// satisfy `is_explained`.
#[track_caller]
pub fn extend_despite<T>(
    is_explained: impl Fn(&Attempt) -> bool,
    mut extend: impl FnMut() -> Result<T, ExtendError>,
) {
    let mut unexplained = None;
    eventually("the lock is extended", || match extend() {
        Err(ExtendError::NoQuorum { attempt, .. }) if is_explained(&attempt) => false,
        result => {
            unexplained = result.err();
            true
        }
    });
    if let Some(error) = unexplained {
        panic!("the extension failed for an unexpected reason: {error}");
    }
}

/// Returns `true` if a node could not vote because it had no connection.
pub fn disconnection(attempt: &Attempt) -> bool {
    errors(attempt).any(is_disconnection)
}

/// Returns `true` if a node had no connection, or rejected the login on a new one.
pub fn disconnection_or_login(attempt: &Attempt) -> bool {
    disconnection(attempt) || errors(attempt).any(|error| matches!(error, NodeError::Auth(_)))
}

/// Returns `true` if a node had no connection, or its cluster was down.
pub fn outage(attempt: &Attempt) -> bool {
    errors(attempt).any(is_outage)
}

/// Returns `true` if `error` shows that the node had no connection, or its cluster was down.
pub fn is_outage(error: &NodeError) -> bool {
    is_disconnection(error)
        || matches!(error, NodeError::Server(message) if message.contains("CLUSTERDOWN"))
}

fn is_disconnection(error: &NodeError) -> bool {
    matches!(error, NodeError::Closed | NodeError::Connecting | NodeError::Io(_))
}

fn errors(attempt: &Attempt) -> impl Iterator<Item = &NodeError> {
    attempt.votes().filter_map(|(_, vote)| vote.error())
}
