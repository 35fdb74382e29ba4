//! The properties that every reachable state and step must have.

use quorlock::Fencing;

use crate::queue_model::{
    client::Action,
    config::{Model, Style},
    faults::Event,
    state::{Key, NODES, Node, Phase, State, quorum},
};

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Violation {
    TwoHolders,
    /// A valid holder does not have its key on a quorum.
    KeyNotOnQuorum,
    DuplicateFencingToken,
    /// A fencing token is below one that was taken before its attempt began, or confirmed tokens
    /// are not in the order of their confirmation rounds.
    FencingOrder,
    /// An extension succeeded although a higher fencing token had been taken before it began.
    ExtendedAfterSuperseded,
    /// A node gave the key to a younger waiter after the oldest waiter had joined its queue.
    Overtaken,
    /// A waiter cannot get the lock unless a key expires.
    Deadlock,
}

/// The number of actions after which the progress check assumes a livelock.
const PROGRESS_ACTIONS_MAX: usize = 60;

impl State {
    pub fn highest_fencing_token(&self) -> u8 {
        let winners = self.clients.iter().filter(|client| client.has_won);
        winners.map(|client| client.number).max().unwrap_or(0)
    }

    fn is_quiescent(&self) -> bool {
        let mut links = self.nodes.iter().flat_map(|node| &node.links);
        links.all(|link| link.commands.len + link.notices.len == 0)
    }
}

impl Model {
    pub fn check(&self, state: &State) -> Option<Violation> {
        state.violation.or_else(|| self.check_holders(state)).or_else(|| self.check_progress(state))
    }

    fn check_holders(&self, state: &State) -> Option<Violation> {
        if self.key_losses > 0 {
            return None;
        }
        let clients = state.clients.iter().enumerate();
        let mut holders = clients.filter(|(_, client)| client.is_holder() && client.validity > 0);
        let (c, holder) = holders.next()?;
        if holders.next().is_some() {
            return Some(Violation::TwoHolders);
        }
        // A quarantined node stands in for the key that it forgot, because it grants to nobody.
        let servers = state.nodes.iter().map(|node| &node.server);
        let keys = servers.filter(|server| server.holds(c, holder.token) || server.quarantine > 0);
        (keys.count() < quorum().needed().into()).then_some(Violation::KeyNotOnQuorum)
    }

    /// Checks the fencing token `number`, which client `c` is about to take.
    pub fn check_fencing_token(&self, state: &mut State, c: usize, number: u8) {
        let history = state.clients[c].history;
        for (o, other) in state.clients.iter().enumerate() {
            if !other.has_won || self.fencing == Fencing::Off {
                continue;
            }
            let is_later = history.proposed_after & 1 << o != 0;
            let is_earlier = other.history.proposed_after & 1 << c != 0;
            if number == other.number {
                state.violation = Some(Violation::DuplicateFencingToken);
            } else if number < history.floor
                || if number < other.number { is_later } else { is_earlier }
            {
                state.violation = Some(Violation::FencingOrder);
            }
        }
    }

    /// Records that client `c` has begun a confirmation round, after those of all other clients.
    pub fn record_proposal(&self, state: &mut State, c: usize) {
        for o in (0..self.clients.len()).filter(|o| *o != c) {
            state.clients[o].history.proposed_after &= !(1 << c);
            if state.clients[o].number > 0 {
                state.clients[c].history.proposed_after |= 1 << o;
            }
        }
    }

    /// Checks the extension of client `c`, which has just succeeded.
    pub fn check_extension(&self, state: &mut State, c: usize) {
        if state.clients[c].history.is_superseded {
            state.violation = Some(Violation::ExtendedAfterSuperseded);
        }
    }

    /// Checks that node `n` may give the key to client `c`.
    pub fn check_order(&self, state: &mut State, c: usize, n: usize) {
        let is_younger = c > 0 && self.clients[c].style != Style::Plain;
        let is_passed = state.nodes[n].server.has_seen_oldest && state.clients[0].is_waiting();
        if is_younger && is_passed {
            state.violation = Some(Violation::Overtaken);
        }
    }

    /// Checks that every waiter of a quiescent state gets the lock if no further fault happens.
    ///
    /// Messages are delivered at once and holders release. A waiter acts only for a reason that the
    /// protocol gives it, but without the bounds of its role. No key expires.
    fn check_progress(&self, state: &State) -> Option<Violation> {
        if !self.checks_progress || !state.is_quiescent() {
            return None;
        }
        let mut state = *state;
        for node in 0..NODES {
            if state.nodes[node].server.key == Key::Foreign {
                self.happen(&mut state, Event::OtherReleases { node });
            }
        }
        for i in 0..PROGRESS_ACTIONS_MAX {
            self.settle(&mut state, 0, &mut |_| {});
            // Timers fire in the end, even if a waiter keeps refreshing.
            let is_late = i >= PROGRESS_ACTIONS_MAX / 2 && i % 8 == 0;
            let reaction = self.next_reaction(&state, is_late);
            if let Some((c, action)) = reaction.or_else(|| self.next_reaction(&state, false)) {
                self.act(&mut state, c, action);
            } else if let Some(event) = self.lapse_after_lost_leave(&state) {
                state.faults.lapses = 1;
                self.happen(&mut state, event);
            } else {
                break;
            }
        }
        let is_stuck = state.clients.iter().any(|client| client.is_waiting());
        state.violation.or_else(|| is_stuck.then_some(Violation::Deadlock))
    }

    /// Returns the lapse of a call to a client whose `leave` was lost with its connection.
    fn lapse_after_lost_leave(&self, state: &State) -> Option<Event> {
        state.nodes.iter().enumerate().find_map(|(node, Node { server, .. })| {
            let client = server.front().filter(|_| server.key == Key::Reserved)?;
            let has_left = state.clients[client].phase == Phase::Done && self.disconnects > 0;
            has_left.then_some(Event::Drop { client, node })
        })
    }

    /// Returns the next action of the progress check. Younger clients act first.
    fn next_reaction(&self, state: &State, skips_refresh: bool) -> Option<(usize, Action)> {
        let has_reason = |c: usize, action| match action {
            Action::Start | Action::Extend | Action::Repair(_) => false,
            Action::Finish => state.clients[c].is_holder() || self.clients[c].style == Style::Plain,
            Action::Refresh => state.clients[c].is_woken && !skips_refresh,
            Action::Yield | Action::Respond | Action::Reconfirm | Action::Park => true,
        };
        Action::ALL.into_iter().find_map(|action| {
            let acts = |c: &usize| has_reason(*c, action) && self.is_allowed(state, *c, action);
            (0..self.clients.len()).rfind(acts).map(|c| (c, action))
        })
    }
}
