//! The actions that a client starts by itself, because of a call, a timer or an earlier notice.

use quorlock::{Fencing, internal::fence::Fence};

use crate::queue_model::{
    config::{Flaw, Model, Style},
    state::{Client, Command, NODES, Notice, Phase, State, Status, View, id, quorum},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Makes the request.
    Start,
    /// Sends another `join` round.
    Refresh,
    /// Offers or claims with a new token, because it is the waiter's turn.
    Respond,
    /// Abandons the token and offers a new one, because an older waiter needs a node, a grant does
    /// not count, or a connection that carried the offer has broken.
    Yield,
    /// Abandons the token and joins without an offer, because the attempt has no quorum.
    Park,
    /// Repeats the confirmation round with the nodes that have granted since.
    Reconfirm,
    Extend,
    Repair(usize),
    /// Releases the lock or cancels the request.
    Finish,
}

impl Action {
    /// All actions. The reactions to notices come before those that a timer starts.
    pub const ALL: [Self; 11] = [
        Self::Start,
        Self::Finish,
        Self::Yield,
        Self::Respond,
        Self::Refresh,
        Self::Reconfirm,
        Self::Park,
        Self::Extend,
        Self::Repair(0),
        Self::Repair(1),
        Self::Repair(2),
    ];
}

impl Model {
    /// Returns `true` if the protocol allows client `c` to take `action`.
    pub fn is_allowed(&self, state: &State, c: usize, action: Action) -> bool {
        let (client, role) = (&state.clients[c], &self.clients[c]);
        match (action, client.phase) {
            (Action::Start, Phase::Idle)
            | (Action::Refresh, Phase::Parked | Phase::Offering)
            | (Action::Finish, Phase::Held | Phase::Extending) => true,
            (Action::Finish, _) => {
                client.is_waiting() && (role.cancels || role.style == Style::Plain)
            }
            (Action::Respond, Phase::Parked) => {
                client.is_called || quorum().is_met_by(state.select(c, |view| view.is_turn))
            }
            (Action::Yield, Phase::Offering) => client.must_yield,
            (Action::Park, Phase::Offering) => {
                let holds =
                    |view: &View| matches!(view.status, Status::Granted | Status::Uncounted);
                !state.select(c, holds).is_empty() && !self.has(Flaw::NoMinorityTimeout)
            }
            (Action::Park, Phase::Acquiring | Phase::Confirming) => role.style != Style::Plain,
            (Action::Reconfirm, Phase::Confirming) => {
                let granted = state.granted(c);
                let late = granted.without(state.select(c, |view| view.is_member));
                quorum().is_met_by(granted) && !late.is_empty()
            }
            (Action::Extend, Phase::Held | Phase::Extending) => client.validity > 0,
            (Action::Repair(n), Phase::Held) => {
                let node = &state.nodes[n];
                let status = node.links[c].view.status;
                let lacks = !matches!(status, Status::Late | Status::Joining | Status::Granted);
                let is_usable = node.links[c].is_reachable && node.server.quarantine == 0;
                lacks && is_usable && client.validity > 0
            }
            _ => false,
        }
    }

    /// Returns `true` if client `c` has not used up its allowance for `action`. Each client's role
    /// limits its tokens, refreshes, extensions and repairs, which keeps the state space finite.
    pub fn is_in_bounds(&self, client: &Client, c: usize, action: Action) -> bool {
        let role = &self.clients[c];
        match action {
            Action::Respond | Action::Yield => client.tokens_used < role.tokens,
            Action::Refresh => client.refreshes_used < role.refreshes,
            Action::Extend => client.extensions_used < role.extensions,
            Action::Repair(_) => client.repairs_used < role.repairs,
            Action::Start | Action::Park | Action::Reconfirm | Action::Finish => true,
        }
    }

    pub fn act(&self, state: &mut State, c: usize, action: Action) {
        let style = self.clients[c].style;
        match action {
            Action::Start if style == Style::Claims => self.park(state, c),
            Action::Start | Action::Respond => self.begin_attempt(state, c),
            Action::Refresh => {
                state.clients[c].refreshes_used += 1;
                self.send_joins(state, c);
            }
            Action::Yield | Action::Park => {
                // A grant has removed the waiter's entry, so only its `join` may serve the queue.
                let serves = style == Style::Claims || self.has(Flaw::ServeOnYield);
                self.release(state, c, serves, true);
                self.forget_attempt(state, c);
                match action {
                    Action::Yield => self.begin_attempt(state, c),
                    _ => self.park(state, c),
                }
            }
            Action::Reconfirm => self.propose(state, c),
            Action::Extend => self.begin_extension(state, c),
            Action::Repair(n) => {
                let Client { token, number, .. } = state.clients[c];
                state.clients[c].repairs_used += 1;
                state.view(c, n).status = Status::Repairing;
                self.send(state, c, n, Command::Repair { token, number }, false);
            }
            Action::Finish => self.finish(state, c),
        }
    }

    fn park(&self, state: &mut State, c: usize) {
        state.clients[c].phase = Phase::Parked;
        self.send_joins(state, c);
    }

    /// Creates a token, and sends it in an offer or an acquire.
    fn begin_attempt(&self, state: &mut State, c: usize) {
        state.clients[c].history.floor = state.highest_fencing_token();
        let client = &mut state.clients[c];
        client.tokens_used += 1;
        client.token = if self.has(Flaw::KeepToken) { 1 } else { client.tokens_used };
        let (token, style) = (client.token, self.clients[c].style);
        if style == Style::Offers {
            client.phase = Phase::Offering;
            return self.send_joins(state, c);
        }
        (client.phase, client.round, client.round_validity) = (Phase::Acquiring, 1, [self.ttl, 0]);
        (client.is_woken, client.is_called) = (false, false);
        for n in 0..NODES {
            *state.view(c, n) = View { status: Status::Sent(1), ..View::default() };
        }
        if style == Style::Claims {
            self.broadcast(state, c, Command::Claim { token }, true);
        }
        self.broadcast(state, c, Command::Acquire { token }, false);
    }

    /// Sends a `join` round to the nodes that have not granted the token.
    fn send_joins(&self, state: &mut State, c: usize) {
        let client = &mut state.clients[c];
        (client.is_woken, client.is_called) = (false, false);
        let is_offering = client.phase == Phase::Offering;
        if is_offering {
            client.round += 1;
            client.round_validity = [self.ttl, client.round_validity[0]];
            if self.has(Flaw::RefreshMovesStart) {
                client.validity = self.ttl;
            }
        }
        let Client { token, round, .. } = *client;
        let mut offering = state.offering(c);
        for n in 0..NODES {
            let view = state.view(c, n);
            view.is_turn = false;
            let command = match view.status {
                Status::Granted | Status::Uncounted => continue,
                Status::New | Status::Sent(_) if is_offering => {
                    let is_new = offering.send(id(n)) || self.has(Flaw::AlwaysNew);
                    view.status = Status::Sent(round);
                    Command::Offer { token, round, is_new }
                }
                _ => Command::Join,
            };
            self.send(state, c, n, command, false);
        }
    }

    /// Releases the current token, if there is one, on every node.
    fn release(&self, state: &mut State, c: usize, serves: bool, has_next: bool) {
        let token = state.clients[c].token;
        if state.clients[c].owns(token) {
            self.broadcast(state, c, Command::Release { token, serves }, has_next);
        }
    }

    fn forget_attempt(&self, state: &mut State, c: usize) {
        let old = state.clients[c];
        let Client { token, tokens_used, refreshes_used, has_won, .. } = old;
        let mut client = Client { token, tokens_used, refreshes_used, ..Client::default() };
        if has_won {
            (client.has_won, client.number) = (true, old.number);
            client.history.proposed_after = old.history.proposed_after;
        }
        // A client that keeps its token still distinguishes the rounds of its attempts.
        client.round = if self.has(Flaw::KeepToken) { old.round } else { 0 };
        state.clients[c] = client;
        for node in &mut state.nodes {
            node.links[c].view = View::default();
            node.links[c].notices.retain(|notice| match notice {
                Notice::Grant { is_pushed, .. } => *is_pushed || self.has(Flaw::AnyToken),
                Notice::Turn { .. } | Notice::Changed => true,
                _ => false,
            });
        }
    }

    /// Leaves the queues that may still have the client's entry, and then releases its token.
    fn finish(&self, state: &mut State, c: usize) {
        let (old, role) = (state.clients[c], &self.clients[c]);
        for n in 0..NODES {
            let has_entry = match role.style {
                Style::Offers => !old.is_holder() || state.view(c, n).status != Status::Granted,
                Style::Claims => !old.is_holder(),
                Style::Plain => false,
            };
            if has_entry {
                self.send(state, c, n, Command::Leave, old.owns(old.token));
            }
        }
        self.release(state, c, role.serves(), false);
        self.forget_attempt(state, c);
        let client = &mut state.clients[c];
        (client.phase, client.token) = (Phase::Done, 0);
        (client.tokens_used, client.refreshes_used) = (0, 0);
    }

    /// Rebuilds the `Fence` of client `c` from the grants that it has read.
    pub fn fence(&self, state: &State, c: usize) -> Fence {
        let mut fence = Fence::default();
        fence.begin(self.fencing, NODES);
        let members = state.select(c, |view| view.is_member);
        for member in members {
            fence.record_grant(member, state.clients[c].number.into());
        }
        fence.propose(members);
        for (n, node) in state.nodes.iter().enumerate() {
            fence.record_grant(id(n), node.links[c].view.count.into());
        }
        fence
    }

    /// Starts or repeats the confirmation round.
    pub fn propose(&self, state: &mut State, c: usize) {
        let mut fence = self.fence(state, c);
        fence.propose(state.granted(c));
        let client = &mut state.clients[c];
        (client.phase, client.number) = (Phase::Confirming, fence.proposed() as u8);
        client.vote_round += 1;
        let Client { token, vote_round: round, number, .. } = *client;
        if self.fencing == Fencing::Confirmed {
            self.record_proposal(state, c);
        }
        for n in 0..NODES {
            let is_member = fence.members().contains(id(n));
            let view = state.view(c, n);
            (view.is_member, view.has_voted) = (is_member, false);
            if is_member {
                self.send(state, c, n, Command::Confirm { token, round, number }, false);
            }
        }
    }

    /// Starts an extension. An earlier one that is still open has timed out.
    fn begin_extension(&self, state: &mut State, c: usize) {
        let highest = state.highest_fencing_token();
        let client = &mut state.clients[c];
        (client.phase, client.extended_validity) = (Phase::Extending, self.ttl);
        client.extensions_used += 1;
        client.vote_round += 1;
        client.history.is_superseded = highest > client.number;
        let Client { token, vote_round: round, .. } = *client;
        for n in 0..NODES {
            let view = state.view(c, n);
            view.has_voted = false;
            if view.status == Status::Late {
                view.status = Status::Joining;
            }
            if matches!(view.status, Status::Sent(_) | Status::Joining | Status::Granted) {
                self.send(state, c, n, Command::Extend { token, round }, false);
            }
        }
    }

    pub fn broadcast(&self, state: &mut State, c: usize, command: Command, has_next: bool) {
        for n in 0..NODES {
            self.send(state, c, n, command, has_next);
        }
    }

    /// Sends `command`. `has_next` is `true` if another command follows in the same write.
    pub fn send(&self, state: &mut State, c: usize, n: usize, command: Command, has_next: bool) {
        let link = &mut state.nodes[n].links[c];
        if link.is_reachable {
            link.commands.push((command, has_next && !self.splits_writes));
        }
    }
}
