//! The clients' behavior. The timers are written after those of `src/redlock/wait`.
//!
//! A notice arrives at once, and the command that it causes runs at any time before the next tick.
//! That has the effect of any delay within a tick.

use quorlock::internal::queue::{self, Notice, Place};

use crate::queue_model::sharing::{
    config::{Flaw, Kind, Model, Style},
    node::{Command, Node, TICK},
    properties::Violation,
    state::{Client, Phase, Report, State, Step},
};

/// The delay of a waiter's check for each waiter ahead of it, in milliseconds.
const BACKUP_STEP: u64 = 150;

impl Model {
    /// Returns the state in which the first clients have arrived.
    pub fn initial(&self, node: &mut Node<'_>) -> State {
        let mut state = State::default();
        for c in 0..self.arrived {
            self.apply(node, &mut state, Step::Try(c));
            if state.clients[c].phase == Phase::Refused {
                self.apply(node, &mut state, Step::Join(c));
            }
        }
        state
    }

    /// Returns the steps that are possible in `state`.
    pub fn steps(&self, state: &State) -> Vec<Step> {
        let (mut steps, mut is_busy) = (Vec::new(), false);
        for (c, (client, role)) in state.clients.iter().zip(&self.clients).enumerate() {
            let due = match client.phase {
                Phase::Refused => Some(Step::Join(c)),
                Phase::Queued if client.is_called && role.style == Style::Offers => {
                    Some(Step::Join(c))
                }
                Phase::Queued if client.is_called => Some(Step::Claim(c)),
                Phase::Queued if client.must_check() => Some(Step::Join(c)),
                Phase::Queued if client.watch_in == Some(0) => Some(Step::Watch(c)),
                Phase::Claiming => Some(Step::Acquire(c)),
                Phase::Admitted => Some(Step::Leave(c)),
                Phase::Released => Some(Step::Serve(c)),
                _ => None,
            };
            is_busy |= due.is_some();
            steps.extend(due);
            let can_fail = state.faults_used < self.faults;
            match client.phase {
                Phase::Idle => steps.push(Step::Try(c)),
                Phase::Holding if can_fail => steps.extend([Step::Release(c), Step::Expire(c)]),
                Phase::Holding => steps.push(Step::Release(c)),
                Phase::Queued if can_fail => steps.extend([Step::Cancel(c), Step::Disconnect(c)]),
                Phase::Paused if can_fail => steps.push(Step::Resume(c)),
                _ => {}
            }
        }
        if !is_busy {
            steps.push(Step::Tick);
        }
        steps
    }

    pub fn apply(&self, node: &mut Node<'_>, state: &mut State, step: Step) {
        state.faults_used += u8::from(!step.is_certain() && !matches!(step, Step::Try(_)));
        match step {
            Step::Try(c) => self.try_first(node, state, c),
            Step::Join(c) => self.join(node, state, c),
            Step::Watch(c) => state.clients[c].watch(node.has_key(state.node)),
            Step::Claim(c) => {
                state.clients[c] = Client::new(Phase::Claiming);
                self.run(node, state, Command::Claim(c));
                if !self.splits_writes {
                    self.apply(node, state, Step::Acquire(c));
                }
            }
            Step::Acquire(c) if self.run(node, state, Command::Acquire(c)) => {
                self.enter(state, c, Phase::Admitted);
            }
            Step::Acquire(c) | Step::Resume(c) => {
                let is_called = state.clients[c].is_called;
                state.clients[c] =
                    Client { is_called, refresh_in: Some(0), ..Client::new(Phase::Queued) };
            }
            Step::Leave(c) | Step::Cancel(c) => {
                let phase = if step == Step::Leave(c) { Phase::Holding } else { Phase::Done };
                state.clients[c] = Client::new(phase);
                self.run(node, state, Command::Leave(c));
            }
            Step::Release(c) => {
                state.clients[c] = Client::new(Phase::Released);
                self.run(node, state, Command::Release(c));
                // One script releases an exclusive lock and serves its queue.
                if !self.splits_writes || self.clients[c].kind == Kind::Writer {
                    self.apply(node, state, Step::Serve(c));
                }
            }
            Step::Serve(c) => {
                self.finish(state, c);
                if !self.has(Flaw::ReleaseDoesNotServe) {
                    self.run(node, state, Command::Serve);
                }
            }
            Step::Expire(c) => {
                self.finish(state, c);
                self.run(node, state, Command::Release(c));
            }
            Step::Disconnect(c) => {
                self.finish(state, c);
                self.run(node, state, Command::Disconnect(c));
            }
            Step::Tick => {
                self.count_idle_tick(state);
                state.clients.iter_mut().for_each(Client::tick);
                self.run(node, state, Command::Tick);
            }
        }
    }

    fn try_first(&self, node: &mut Node<'_>, state: &mut State, c: usize) {
        if self.run(node, state, Command::Acquire(c)) {
            self.enter(state, c, Phase::Holding);
        } else if self.clients[c].style != Style::Loops {
            state.clients[c].phase = Phase::Refused;
        }
    }

    fn join(&self, node: &mut Node<'_>, state: &mut State, c: usize) {
        let pauses =
            self.clients[c].style == Style::Pauses && state.clients[c].phase == Phase::Refused;
        let phase = if pauses { Phase::Paused } else { Phase::Queued };
        state.clients[c] =
            Client { is_tracking: state.clients[c].is_tracking, ..Client::new(phase) };
        self.run(node, state, Command::Join(c));
    }

    fn enter(&self, state: &mut State, c: usize, phase: Phase) {
        self.check_entry(state, c);
        state.clients[c] = Client::new(phase);
        state.idle = 0;
    }

    fn finish(&self, state: &mut State, c: usize) {
        let loops = self.clients[c].style == Style::Loops;
        state.clients[c] = Client::new(if loops { Phase::Idle } else { Phase::Done });
    }

    /// Runs `command` and delivers its notifications. Returns `true` if it has acquired the lock.
    fn run(&self, node: &mut Node<'_>, state: &mut State, command: Command) -> bool {
        let effect = node.run(state.node, command);
        state.node = effect.next;
        if effect.has_split_group {
            state.violation.get_or_insert(Violation::CalledApart);
        }
        if effect.is_changed {
            state.clients.iter_mut().for_each(Client::key_changed);
        }
        for (c, notice) in &effect.pushes {
            self.read(state, *c, *notice, false);
        }
        if let (Command::Join(c), Some(notice)) = (command, effect.reply) {
            self.read(state, c, notice, true);
        }
        effect.is_acquired
    }

    fn read(&self, state: &mut State, c: usize, notice: Notice, is_reply: bool) {
        let client = &mut state.clients[c];
        match (notice, client.phase) {
            (Notice::Grant(_), Phase::Queued) => self.enter(state, c, Phase::Holding),
            (Notice::Place(place), Phase::Queued | Phase::Paused) if place.is_turn() => {
                *client = Client { is_called: true, ..Client::new(client.phase) };
            }
            (Notice::Place(place), Phase::Queued) if !client.is_called => {
                self.plan(client, place, is_reply);
            }
            // A holder ignores `yield`, and one node is a quorum.
            _ => {}
        }
    }

    /// Sets the timers of a waiter that has learned its `place`.
    fn plan(&self, client: &mut Client, place: Place, is_reply: bool) {
        if self.has(Flaw::OnlyFirstChecks) && place.position > 0 {
            return;
        }
        let ticks = |millis: u64| millis.div_ceil(TICK) as u8;
        let delay = BACKUP_STEP * u64::from(place.position);
        let end = match place.state {
            queue::State::Held => None,
            queue::State::Listed if self.has(Flaw::NoRenewal) => None,
            _ => place.ttl.map(|ttl| ttl.as_millis() as u64 + 1 + delay),
        };
        let must_renew = match self.flaw {
            Some(Flaw::NoRenewal | Flaw::PostponeRenewal) => false,
            Some(Flaw::PostponeRenewalAfterReply) if is_reply => false,
            _ => place.state == queue::State::Listed && place.position == 0,
        };
        if place.asks_to_rejoin() {
            client.refresh_in = Some(0);
        } else if must_renew {
            client.refresh_in.get_or_insert(1);
        }
        let watch = delay + BACKUP_STEP * u64::from(place.is_managed);
        let must_watch = !client.is_tracking && !self.has(Flaw::NoTracking);
        client.watch_in = must_watch.then(|| ticks(watch));
        (client.check_in, client.delay) = (end.map(ticks), ticks(delay));
        client.report = match place.state {
            queue::State::Held if must_watch => Report::Held,
            queue::State::Listed if must_watch => Report::Listed,
            _ => Report::Other,
        };
    }
}
