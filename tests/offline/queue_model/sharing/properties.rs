//! The properties that every step must have. They are stated in terms of what the clients know.

use crate::queue_model::sharing::{
    config::{Kind, Model, Passing, Style},
    state::{Phase, State},
};

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Violation {
    /// A writer is not alone, or readers and permit holders have the lock together.
    Conflict,
    TooManyHolders,
    /// A later request has taken room that a queued waiter needs.
    Overtaken,
    /// The node has called a reader or permit request, but not the next one, which also fits.
    CalledApart,
    /// The oldest live waiter has had room for too long without getting the lock.
    Idle,
    /// A live waiter cannot get the lock, unless a client arrives or a fault happens.
    Deadlock,
    /// A waiter can claim its turn in vain again and again.
    Starved,
}

impl Model {
    /// Checks that client `c` may become a holder.
    pub fn check_entry(&self, state: &mut State, c: usize) {
        let violation = self.misfit(state, &[c]);
        let violation =
            violation.or_else(|| self.overtakes(state, c).then_some(Violation::Overtaken));
        state.violation = state.violation.or(violation);
    }

    /// Counts the tick that is about to pass, if the oldest live waiter spends it needlessly.
    pub fn count_idle_tick(&self, state: &mut State) {
        let Some(idle_max) = self.idle_max else {
            return;
        };
        let oldest = state.clients.iter().position(|client| client.is_live_waiter());
        let is_idle = oldest.is_some_and(|c| self.misfit(state, &[c]).is_none());
        state.idle = if is_idle { state.idle + 1 } else { 0 };
        if state.idle > idle_max {
            state.violation = Some(Violation::Idle);
        }
    }

    /// Returns the reason why the clients in `added` cannot hold the lock beside its holders.
    fn misfit(&self, state: &State, added: &[usize]) -> Option<Violation> {
        let holders = (0..self.clients.len()).filter(|c| state.clients[*c].is_holder());
        let (kind, mut count) = (self.clients[added[0]].kind, 0);
        for c in holders.chain(added.iter().copied()) {
            count += 1;
            if self.clients[c].kind != kind || kind == Kind::Writer && count > 1 {
                return Some(Violation::Conflict);
            }
        }
        (count > self.limit).then_some(Violation::TooManyHolders)
    }

    /// Returns `true` if client `c` does not fit beside the holders and all older live waiters.
    fn overtakes(&self, state: &State, c: usize) -> bool {
        let is_in_claim = state.clients.iter().any(|client| client.phase == Phase::Admitted);
        let is_excused = match self.passing {
            Passing::Harmless => false,
            Passing::DuringClaims => is_in_claim && self.clients[c].kind != Kind::Writer,
            Passing::Any => true,
        };
        let older = if self.clients[c].style == Style::Loops { self.clients.len() } else { c };
        let waiters = (0..older).filter(|other| state.clients[*other].is_live_waiter());
        !is_excused && self.misfit(state, &waiters.chain([c]).collect::<Vec<_>>()).is_some()
    }
}
