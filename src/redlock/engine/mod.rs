//! The face of the algorithm: N sessions, and the requests and leases that speak through them.
//!
//! Like quinn-proto's connection it does nothing by itself. There are four kinds of methods:
//!
//! - getters, on `&self`;
//! - `handle_*`: what the network and the clock did. Every one is told the time, which never goes back;
//! - commands: [`acquire`](Engine::acquire), [`cancel`](Engine::cancel), [`extend`](Engine::extend),
//!   [`release`](Engine::release);
//! - `poll_*`: what is to be done now. After any of the above a driver drains, in this order,
//!   [`poll_event`](Engine::poll_event) (an earlier end of a lock is told before it is written),
//!   [`poll_close`](Engine::poll_close), [`poll_connect`](Engine::poll_connect),
//!   [`outgoing`](Engine::outgoing) of every node, and then sleeps until [`poll_timeout`](Engine::poll_timeout) or
//!   input.
//!
//! Before a `handle_timeout` the driver reads what has already come: an answer that lies in a socket's
//! buffer is not late.

mod attempts;
mod backlog;
mod confirming;
mod connections;
mod event;
mod holding;
mod permissions;
mod releasing;
mod repair;
mod sending;
mod settings;
mod verdicts;
mod waiting;

use std::{collections::VecDeque, time::Duration};

pub use self::{
    event::{Event, Grant},
    settings::{Room, Settings},
};
use crate::{
    error::{self, ExtendError, LostReason},
    redlock::{
        connection::session::Session,
        lease::{Lease, Ownership, Phase},
        request::{Request, Spec, retaken::Retaken, waiting_line::Lines},
        rules::{quarantine::Prolonged, quorum::Quorum, restart::Restarts},
        util::{
            ids::{LeaseId, LeaseTag, RequestId, RequestTag},
            nodes::{NodeId, NodeSet},
            random::TokenSource,
            slab::Slab,
            timers::Timers,
        },
        wire::handshake::Greeting,
    },
    types::{stats::Stats, time::Time, ttl::Ttl},
};

#[derive(Debug)]
pub struct Engine {
    settings: Settings,
    quorum: Quorum,
    nodes: u8,
    sessions: Vec<Session>,
    restarts: Vec<Restarts>,
    prolonged: Prolonged,
    requests: Slab<Request, RequestTag>,
    leases: Slab<Lease, LeaseTag>,
    /// How many of them are given up.
    releasing: usize,
    /// The number of leases with `was_spreading` set.
    spreading: usize,
    requests_due: Timers,
    leases_due: Timers,
    lines: Lines,
    retaken: Retaken,
    /// Locks whose extension or release waits until the nodes can take it. Which ends first comes first.
    postponed_leases: Timers,
    /// Requests whose attempt does, in order. Some may have ended since.
    postponed_requests: VecDeque<RequestId>,
    tokens: TokenSource,
    events: VecDeque<Event>,
    connects: NodeSet,
    closes: NodeSet,
    /// Whose connection has changed since anybody asked.
    changes: NodeSet,
    tells_attempts: bool,
    stats: Stats,
    /// Where commands are built: once per attempt, for all nodes.
    scratch: Vec<u8>,
}

impl Engine {
    /// One greeting for each of the settings' names.
    pub fn new(
        settings: Settings,
        greetings: impl IntoIterator<Item = Greeting>,
        seed: [u8; 32],
        now: Time,
    ) -> Self {
        let timeout = settings.connect_timeout;
        let sessions: Vec<_> =
            greetings.into_iter().map(|greeting| Session::new(greeting, timeout, now)).collect();
        let nodes = u8::try_from(sessions.len()).expect("the configuration caps the nodes");
        assert_eq!(sessions.len(), settings.names.len(), "a greeting for each node");
        let stats = Stats::new(&settings.names);
        let restarts =
            sessions.iter().map(|_| Restarts::new(settings.restart_guard, now)).collect();
        Self {
            settings,
            restarts,
            prolonged: Prolonged::default(),
            quorum: Quorum::of(nodes),
            nodes,
            sessions,
            requests: Slab::new(),
            leases: Slab::new(),
            releasing: 0,
            spreading: 0,
            requests_due: Timers::default(),
            leases_due: Timers::default(),
            lines: Lines::default(),
            retaken: Retaken::default(),
            postponed_leases: Timers::default(),
            postponed_requests: VecDeque::new(),
            tokens: TokenSource::new(seed),
            events: VecDeque::new(),
            connects: NodeSet::default(),
            closes: NodeSet::default(),
            changes: NodeSet::default(),
            tells_attempts: false,
            stats,
            scratch: Vec::new(),
        }
    }
}

// What callers want.
impl Engine {
    /// Begins the first attempt at once, or when it is to. Ends in an `Acquired` or a `NotAcquired`.
    pub fn acquire(&mut self, now: Time, spec: Spec<'_>) -> RequestId {
        // Other clients probably use this TTL too, and did so before any recent restart.
        self.settings.ttl_longest = self.settings.ttl_longest.max(spec.ttl);
        let (id, request) = self.requests.claim();
        request.begin(&self.settings.key_prefix, spec, now);
        self.queue(now, id, spec.rest);
        id
    }

    /// Forgets a request. What its attempt took is released, behind the `SET`s; there is no event, but of a request
    /// that was settled before: a grant that nobody polled for yet is to be released by whoever does.
    pub fn cancel(&mut self, now: Time, id: RequestId) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let lease = request.lease;
        self.stats.cancelled += 1;
        self.leave_line(now, id, Duration::ZERO);
        self.forget(id);
        if let Some(lease) = lease {
            self.give_back(now, lease);
        }
    }

    /// Asks the nodes that hold the lock to let it live for `ttl` from now. Ends in an `Extended`, unless it
    /// is refused here and now. One that is asked for while another is under way comes after it.
    pub fn extend(
        &mut self,
        now: Time,
        id: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        self.prolonged.record(now, ttl);
        let Some(lease) = self.leases.get_mut(id) else {
            return Err(ExtendError::Expired);
        };
        match lease.phase {
            Phase::Held if now < lease.valid_until => {
                lease.extensions.push_back((ttl, node_timeout));
                self.next_extension(now, id);
                self.settle(now, id);
            }
            Phase::Extending { .. } => lease.extensions.push_back((ttl, node_timeout)),
            _ => return Err(ExtendError::Expired),
        }
        Ok(())
    }

    /// Releases a lock that may have been lost meanwhile, and with that forgotten: keys may be left of it all the same.
    /// Gives the lease that a `Released` will name.
    pub fn let_go(
        &mut self,
        now: Time,
        id: LeaseId,
        own: Ownership<'_>,
        reported: bool,
    ) -> LeaseId {
        self.prolonged.record(now, own.at_least);
        if let Some(lease) = self.leases.get_mut(id) {
            lease.outlive(now, own.at_least);
        }
        // One that was handed over is its next holder's.
        let is_known = self.leases.latest(id).is_some();
        let id = if is_known { id } else { self.take_up(now, own) };
        self.release(now, id, reported);
        id
    }

    /// Gives a lock an identity that has none here, to be released: it was forgotten, or another process took it.
    pub fn take_up(&mut self, now: Time, own: Ownership<'_>) -> LeaseId {
        let nodes = self.nodes().collect();
        let (id, lease) = self.leases.claim();
        lease.resume(&self.settings.key_prefix, own, nodes, now);
        id
    }

    /// Hands a lock over to whoever waits for it here, or deletes its keys. Ends in a `Released` if that is to be
    /// `reported`; either way it goes on until every node has answered.
    pub fn release(&mut self, now: Time, id: LeaseId, reported: bool) {
        if !self.hand_over(now, id, reported) {
            self.begin_release(now, id, reported);
            self.settle(now, id);
        }
    }

    /// From now on each attempt is told of, not only the last.
    pub fn tell_attempts(&mut self) {
        self.tells_attempts = true;
    }

    /// The locker is being closed: nothing is held or waited for any more. Ends in a `Released` for each lock that was
    /// held, as its holder may ask.
    pub fn close(&mut self, now: Time) {
        let requests: Vec<_> = self.requests.ids().collect();
        for id in requests {
            self.cancel(now, id);
            let error = error::AcquireError::Closed;
            self.events.push_back(Event::NotAcquired { request: id, error });
        }
        let is_held = |id: &LeaseId| {
            let lease = self.leases.get(*id);
            lease.is_some_and(|lease| !lease.phase.is_given_up())
        };
        let held: Vec<_> = self.leases.ids().filter(is_held).collect();
        for id in held {
            self.lose(now, id, LostReason::Closed);
            self.release(now, id, true);
        }
        while self.change_postponed(now) {}
    }
}

// What is to be done, and when.
impl Engine {
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// A node whose connection, if there is one, is to be closed.
    pub fn poll_close(&mut self) -> Option<NodeId> {
        self.closes.pop()
    }

    /// A node to connect to.
    pub fn poll_connect(&mut self) -> Option<NodeId> {
        self.connects.pop()
    }

    /// A node whose connection was made or has ended, or could not be made, or has answered a login: for who tells people.
    pub fn poll_change(&mut self) -> Option<NodeId> {
        self.changes.pop()
    }

    /// Bytes to write to a node. [`wrote`](Self::wrote) says how many were.
    pub fn outgoing(&self, node: NodeId) -> &[u8] {
        self.sessions[node.index()].outgoing()
    }

    pub fn wrote(&mut self, node: NodeId, bytes: usize) {
        self.session(node).wrote(bytes);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) if nothing comes.
    pub fn poll_timeout(&self) -> Option<Time> {
        let sessions = self.sessions.iter().filter_map(Session::timeout);
        sessions.chain(self.leases_due.next()).chain(self.requests_due.next()).min()
    }

    /// Sees to all that is due, each thing once. What is due next is later than `now`.
    pub fn handle_timeout(&mut self, now: Time) {
        for node in self.nodes() {
            self.session_timeout(now, node);
        }
        // Each may make the others due: an attempt that begins when its deadline is over, say.
        while self.lease_timeout(now) || self.request_timeout(now) || self.catch_up(now) {}
    }

    /// Sees to one lease that is due. Says whether there was one.
    fn lease_timeout(&mut self, now: Time) -> bool {
        let slot = self.leases_due.pop_due(now);
        if let Some(id) = slot.and_then(|slot| self.leases.id_at(slot)) {
            self.lease_due(now, id);
        }
        slot.is_some()
    }

    fn request_timeout(&mut self, now: Time) -> bool {
        let slot = self.requests_due.pop_due(now);
        if let Some(id) = slot.and_then(|slot| self.requests.id_at(slot)) {
            self.request_due(now, id);
        }
        slot.is_some()
    }
}

// Getters.
impl Engine {
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = NodeId> + Clone + use<> {
        NodeId::all(self.nodes)
    }

    pub fn stats(&self) -> Stats {
        let mut stats = self.stats.clone();
        let nodes = self.sessions.iter().zip(&self.restarts);
        for (node, (session, restarts)) in stats.nodes.iter_mut().zip(nodes) {
            node.ready = session.is_ready();
            node.tells = session.is_telling();
            node.identified = session.identity().is_told();
            node.evicts = session.identity().evicts;
            node.restarts = restarts.seen();
            node.missing_rights = session.denied_permissions().map(|it| it.rule().into()).collect();
            node.login_error = session.login_error().cloned();
            node.last_error = session.ended_by().cloned();
        }
        stats
    }

    /// The counters, without the state of the connections.
    pub fn counts(&self) -> &Stats {
        &self.stats
    }

    /// Until when a lock may be relied on, as of now.
    pub fn valid_until(&self, id: LeaseId) -> Time {
        self.leases.get(id).map_or(Time::from_nanos(0), |lease| lease.valid_until)
    }

    /// What the nodes have said by now to a lock's `SET`, and to the latest extension if there was one.
    pub fn votes(
        &self,
        now: Time,
        id: LeaseId,
    ) -> Option<(error::Attempt, Option<error::Attempt>)> {
        let lease = self.leases.get(id)?;
        let names = &self.settings.names;
        let change = (lease.round > 0).then(|| lease.change.record(now, 1, names));
        Some((lease.claim.record(now, 1, names), change))
    }

    /// Whether there are events that nobody has polled for.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether anything waits to be written: for tests.
    pub fn is_sending(&self) -> bool {
        self.is_behind() || self.sessions.iter().any(|session| !session.outgoing().is_empty())
    }

    /// Whether a node is still to answer something.
    pub fn is_awaiting(&self) -> bool {
        self.sessions.iter().any(Session::is_awaiting)
    }

    fn session(&mut self, node: NodeId) -> &mut Session {
        &mut self.sessions[node.index()]
    }
}
