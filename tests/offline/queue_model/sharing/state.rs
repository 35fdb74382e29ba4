//! The state of the clients, and the steps that lead from one state to the next.

use crate::queue_model::sharing::properties::Violation;

pub const CLIENTS_MAX: usize = 7;

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Phase {
    #[default]
    Idle,
    /// The first attempt has failed, and the client has yet to join the queue.
    Refused,
    Queued,
    Paused,
    /// The node has run the claim, but not yet the acquire.
    Claiming,
    /// The client holds the lock after a claim, and has yet to leave the queue.
    Admitted,
    Holding,
    /// The node has run the release, but not yet the call that serves the queue.
    Released,
    Done,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Client {
    pub phase: Phase,
    /// Whether the node has called the waiter. No later notice takes that back, because the
    /// response may be on its way.
    pub is_called: bool,
    /// The ticks until the waiter checks, or `None` if it waits for a notification.
    pub check_in: Option<u8>,
    /// The ticks until a check that no later notice postpones.
    pub refresh_in: Option<u8>,
    /// The ticks until the waiter starts to track the key.
    pub watch_in: Option<u8>,
    pub is_tracking: bool,
    /// The ticks from the notification of a change to a check.
    pub delay: u8,
    pub report: Report,
}

/// The node's latest report to a waiter, which it compares with the key when tracking starts.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Report {
    #[default]
    Other,
    Listed,
    Held,
    /// The key was held, and has changed since.
    Outdated,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    /// The number of the node's state.
    pub node: u32,
    pub clients: [Client; CLIENTS_MAX],
    pub faults_used: u8,
    /// The ticks in a row for which the oldest live waiter has waited although it fits.
    pub idle: u8,
    /// The property that the step into this state has violated.
    pub violation: Option<Violation>,
}

/// The cause of a transition, with the client that acts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// Makes a first attempt, without regard to the queue.
    Try(usize),
    Join(usize),
    /// Starts to track the key.
    Watch(usize),
    Claim(usize),
    /// Sends the acquire that follows a claim.
    Acquire(usize),
    Leave(usize),
    Release(usize),
    Serve(usize),
    Tick,
    Cancel(usize),
    Disconnect(usize),
    Resume(usize),
    /// Ends a hold without serving the queue.
    Expire(usize),
}

impl Client {
    pub fn new(phase: Phase) -> Self {
        Self { phase, ..Self::default() }
    }

    pub fn must_check(self) -> bool {
        self.check_in == Some(0) || self.refresh_in == Some(0)
    }

    pub fn tick(&mut self) {
        for ticks in [&mut self.check_in, &mut self.refresh_in, &mut self.watch_in] {
            *ticks = ticks.map(|ticks| ticks - 1);
        }
    }

    /// Starts to track the key, and checks at once if its TTL contradicts the latest report.
    pub fn watch(&mut self, has_key: bool) {
        if self.report == Report::Outdated || self.report == Report::Listed && !has_key {
            self.check_in = Some(0);
        }
        (self.is_tracking, self.watch_in, self.report) = (true, None, Report::Other);
    }

    pub fn key_changed(&mut self) {
        if std::mem::take(&mut self.is_tracking) {
            self.check_in = Some(self.delay);
        } else if self.report == Report::Held {
            self.report = Report::Outdated;
        }
    }

    pub fn is_holder(self) -> bool {
        matches!(self.phase, Phase::Admitted | Phase::Holding)
    }

    /// Returns `true` if the client has joined the queue, still wants the lock and is not paused.
    pub fn is_live_waiter(self) -> bool {
        matches!(self.phase, Phase::Queued | Phase::Claiming)
    }
}

impl Step {
    /// Returns `true` if the step will happen in the end, unlike an arrival or a fault.
    pub fn is_certain(self) -> bool {
        use Step::{Cancel, Disconnect, Expire, Resume, Try};
        !matches!(self, Try(_) | Cancel(_) | Disconnect(_) | Resume(_) | Expire(_))
    }
}
