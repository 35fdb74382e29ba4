//! Runs the crate's own [`Offering`] on the model's state.
//!
//! The state stores remaining validities instead of times, so the `Offering` is rebuilt for each
//! use. A sending with `n` ticks of validity left happened at time `n`. The model's rounds start at
//! 1, and round 0 restores the grants that already count.

use quorlock::internal::{offer::Offering, time::Time};

use crate::queue_model::state::{State, Status, id};

impl State {
    pub fn offering(&self, c: usize) -> Offering {
        let client = &self.clients[c];
        let sent_at = |validity: u8| Time::from_nanos(validity.into());
        let mut offering = Offering::new(sent_at(client.validity));
        for (n, node) in self.nodes.iter().enumerate() {
            let status = node.links[c].view.status;
            if !matches!(status, Status::New) {
                offering.send(id(n));
            }
            if matches!(status, Status::Granted) {
                assert!(offering.grant(id(n), 0));
            }
        }
        for round in 1..=client.round {
            offering.refresh(sent_at(client.round_validity[usize::from(round < client.round)]));
        }
        offering
    }
}

/// Returns the ticks of validity that remain from the grants that `offering` counts.
pub fn validity(offering: &Offering) -> u8 {
    offering.started().map_or(0, |started| started.as_nanos() as u8)
}
