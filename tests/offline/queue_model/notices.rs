//! A client's handling of replies and pushes: counting grants, confirmations and extensions.

use quorlock::{Fencing, internal::nodes::NodeSet};

use crate::queue_model::{
    config::{Flaw, Model, Style},
    offering::validity,
    state::{Command, NODES, Notice, Phase, State, Status, id, quorum},
};

impl Model {
    /// Returns `true` if reading `notice` can still have an effect on client `c`. Other notices are
    /// removed from the state at once.
    pub fn is_relevant(&self, state: &State, c: usize, notice: &Notice) -> bool {
        let client = &state.clients[c];
        let may_wait = !client.has_won && client.phase != Phase::Done;
        match *notice {
            Notice::Grant { token, is_pushed, .. } => {
                is_pushed || client.owns(token) || self.has(Flaw::AnyToken)
            }
            Notice::NotStored { token, .. } | Notice::Yield { token } => {
                client.owns(token) && client.phase == Phase::Offering
            }
            Notice::Refused { token } => client.owns(token),
            Notice::Turn { .. } => may_wait,
            // A refresh can happen at any time, so only the progress check needs this notice.
            Notice::Changed => may_wait && self.checks_progress,
            Notice::Confirmed { token, .. } => client.owns(token),
            Notice::Extended { .. } | Notice::Repaired => client.is_holder(),
        }
    }

    /// Lets client `c` read `notice` from node `n`.
    pub fn read(&self, state: &mut State, c: usize, n: usize, notice: Notice) {
        let (client, view) = (&mut state.clients[c], &mut state.nodes[n].links[c].view);
        match notice {
            Notice::Grant { token, round, count, is_pushed } => {
                if client.owns(if self.has(Flaw::AnyToken) { client.token } else { token }) {
                    self.read_grant(state, c, n, round, count);
                } else if is_pushed && !self.has(Flaw::KeepOrphanGrant) {
                    self.send(state, c, n, Command::Release { token, serves: true }, false);
                }
            }
            Notice::NotStored { round, .. } => self.read_not_stored(state, c, n, round),
            Notice::Refused { .. } if view.status == Status::Sent(1) => {
                view.status = Status::Denied;
            }
            Notice::Turn { is_pushed } if client.phase == Phase::Parked => {
                view.is_turn = true;
                client.is_called |= is_pushed;
            }
            Notice::Turn { .. } | Notice::Changed => client.is_woken = self.checks_progress,
            Notice::Yield { .. } => client.must_yield = !self.has(Flaw::IgnoreYield),
            Notice::Confirmed { round, count, .. } => {
                self.read_confirmation(state, c, n, round, count);
            }
            Notice::Extended { has_key: false, .. } => view.status = Status::Denied,
            Notice::Extended { round, .. } => self.read_extension(state, c, n, round),
            Notice::Repaired if view.status == Status::Repairing => view.status = Status::Late,
            Notice::Refused { .. } | Notice::Repaired => {}
        }
    }

    fn read_not_stored(&self, state: &mut State, c: usize, n: usize, round: u8) {
        let mut offering = state.offering(c);
        offering.not_stored(id(n));
        let view = state.view(c, n);
        let is_latest = view.status == Status::Sent(round) || view.status == Status::Granted;
        if is_latest && offering.send(id(n)) {
            view.status = Status::New;
            state.clients[c].is_woken = self.checks_progress;
        }
    }

    fn read_grant(&self, state: &mut State, c: usize, n: usize, round: u8, count: u8) {
        let (mut offering, is_first) = (state.offering(c), state.granted(c).is_empty());
        let may_vote = state.nodes[n].server.quarantine == 0 || self.has(Flaw::CountQuarantined);
        let (client, view) = (&mut state.clients[c], &mut state.nodes[n].links[c].view);
        match view.status {
            Status::Sent(_) => {}
            // A lease that has its quorum is not withdrawn when a connection breaks.
            Status::Disconnected if client.phase != Phase::Offering => {}
            Status::Disconnected if self.has(Flaw::CountOnNewConnection) => {}
            Status::Repairing if self.has(Flaw::CountGrantDuringRepair) => {}
            _ => return,
        }
        if may_vote && client.is_holder() {
            let is_fenced = self.fencing != Fencing::Off;
            view.status = if is_fenced { Status::Late } else { Status::Granted };
            return;
        }
        let round = if self.has(Flaw::ValidityFromLatestRound) { client.round } else { round };
        if !may_vote || !offering.grant(id(n), round.into()) {
            let is_ignored = self.has(Flaw::IgnoreOldGrant);
            view.status = if is_ignored { Status::Denied } else { Status::Uncounted };
            client.must_yield |= client.phase == Phase::Offering && !is_ignored;
            return;
        }
        (view.status, view.count) = (Status::Granted, count);
        let is_confirming = client.phase == Phase::Confirming;
        client.validity = match client.phase {
            Phase::Confirming => client.validity,
            _ if self.has(Flaw::ValidityFromArrival) && is_first => self.ttl,
            _ if self.has(Flaw::ValidityFromLastGrant) => {
                client.round_validity[usize::from(client.round - round)]
            }
            _ => validity(&offering),
        };
        if !is_confirming && client.validity > 0 && quorum().is_met_by(offering.granted()) {
            self.complete_or_confirm(state, c);
        }
    }

    fn complete_or_confirm(&self, state: &mut State, c: usize) {
        let granted = state.granted(c);
        if self.fencing == Fencing::Off {
            return self.win(state, c, 0, granted);
        }
        let mut fence = self.fence(state, c);
        if self.has(Flaw::SkipConfirmation) {
            fence.propose(granted);
            return self.win(state, c, fence.proposed() as u8, granted);
        }
        match fence.one_round_token(granted, quorum()) {
            Some((token, witnesses)) => self.win(state, c, token.get() as u8, witnesses),
            None => self.propose(state, c),
        }
    }

    fn read_confirmation(&self, state: &mut State, c: usize, n: usize, round: u8, count: u8) {
        let client = state.clients[c];
        let is_current = client.phase == Phase::Confirming && round == client.vote_round;
        let fence = self.fence(state, c);
        let view = state.view(c, n);
        if count == 0 || is_current && !fence.is_confirmed_by(id(n), count.into(), true) {
            view.status = Status::Denied;
        } else if is_current && view.status == Status::Granted {
            view.has_voted = true;
            let witnesses = state.select(c, |view| view.has_voted);
            if let (Some(token), 1..) = (fence.confirmed(witnesses, quorum()), client.validity) {
                self.win(state, c, token.get() as u8, witnesses);
            }
        }
    }

    /// Makes client `c` the holder, with the fencing token `number` that `witnesses` vouch for.
    fn win(&self, state: &mut State, c: usize, number: u8, witnesses: NodeSet) {
        self.check_fencing_token(state, c, number);
        let client = &mut state.clients[c];
        (client.phase, client.number, client.has_won) = (Phase::Held, number, true);
        // A holder does not use these fields, so resetting them merges equivalent states.
        (client.round, client.round_validity, client.history.floor) = (0, [0; 2], 0);
        (client.must_yield, client.is_woken) = (false, false);
        (client.tokens_used, client.refreshes_used) = (0, 0);
        for n in 0..NODES {
            let view = state.view(c, n);
            (view.count, view.is_member, view.has_voted) = (0, false, false);
            view.status = match view.status {
                Status::Granted if !witnesses.contains(id(n)) => Status::Late,
                Status::Sent(_) => Status::Sent(1),
                status => status,
            };
        }
        if self.clients[c].style == Style::Claims {
            self.broadcast(state, c, Command::Leave, false);
        }
    }

    fn read_extension(&self, state: &mut State, c: usize, n: usize, round: u8) {
        let client = state.clients[c];
        let view = state.view(c, n);
        let is_current = client.phase == Phase::Extending && round == client.vote_round;
        view.has_voted |= is_current && view.status == Status::Granted;
        let has_quorum = quorum().is_met_by(state.select(c, |view| view.has_voted));
        if !is_current || !has_quorum || client.validity == 0 {
            return;
        }
        self.check_extension(state, c);
        let client = &mut state.clients[c];
        (client.phase, client.validity) = (Phase::Held, client.extended_validity);
        client.extended_validity = 0;
        for n in 0..NODES {
            let view = state.view(c, n);
            view.has_voted = false;
            if view.status == Status::Joining {
                view.status = Status::Granted;
            }
        }
    }
}
