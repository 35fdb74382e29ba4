//! The entry point of the protocol: requests and leases over one session per node.
//!
//! Like a quinn-proto connection, the engine does nothing by itself. It has four kinds of methods:
//!
//! - Getters, on `&self`.
//! - `handle_*` methods report what the network and the clock did. Each takes the current time,
//!   which must never decrease.
//! - Commands, such as [`acquire`](Engine::acquire), [`cancel`](Engine::cancel),
//!   [`extend`](Engine::extend) and [`release`](Engine::release).
//! - `poll_*` methods return work for the driver.
//!
//! After a command or `handle_*` call, the driver drains [`poll_event`](Engine::poll_event),
//! [`poll_close`](Engine::poll_close), [`poll_connect`](Engine::poll_connect) and
//! [`write_output`](Engine::write_output), in this order. Events come first so that a holder
//! learns of a shortened lock before the command is written. The driver then sleeps until input
//! arrives or [`poll_timeout`](Engine::poll_timeout) is reached.
//!
//! The driver reads all available input before it calls `handle_timeout`, because a reply that is
//! already in a socket's buffer is not late.

mod acquire;
mod backlog;
mod cache;
mod connections;
mod counters;
mod departures;
mod dispatch;
mod event;
mod extend;
mod flush;
mod groups;
mod inquiry;
mod queue;
mod release;
mod reuse;
mod settle;
mod sharing;
mod shorten;
mod slots;
mod tie;
mod timeout;
mod watch;

use std::collections::VecDeque;

use self::{
    backlog::Backlog,
    cache::{Cache, IdleLeases},
    groups::Groups,
    inquiry::Inquiries,
    queue::Offers,
    watch::{Watches, Watching},
};
pub use self::{
    event::{Event, Grant},
    flush::ReleaseWait,
    inquiry::{Inquiring, Question},
    shorten::Stamped,
};
pub use super::settings::{SendWindow, Settings};
use crate::{
    error::{AcquireError, LostReason, NodeError},
    redlock::{
        connection::session::Session,
        lease::{Lease, Phase},
        quarantines::Quarantines,
        quorum::Quorum,
        request::Request,
        rules::KeyTtls,
        util::{LeaseId, LeaseTag, NodeId, NodeSet, RequestTag, Slab, Timers, TokenSource},
        wait::{Waiters, Waiting},
        wire::handshake::HandshakeConfig,
    },
    types::{Stats, Time, Ttl},
};

/// The Redlock state machine of one client: its acquire requests, its locks and the state of its
/// connection to each node. It does no I/O itself.
#[derive(Debug)]
pub struct Engine {
    settings: Settings,
    quorum: Quorum,
    sessions: Vec<Session>,
    /// The nodes without a configured node timeout. Their distance can raise the default, and they
    /// are awaited through a short stall.
    adaptive_nodes: NodeSet,
    /// For each node whose connection attempt waits for a DNS lookup, the error that says so.
    lookups: Vec<Option<NodeError>>,
    quarantines: Quarantines,
    requests: Slab<Request, RequestTag>,
    request_timers: Timers,
    leases: Slab<Lease, LeaseTag>,
    lease_timers: Timers,
    /// The number of given-up leases that still await replies from nodes.
    releasing: usize,
    /// The number of held locks that need an extension ahead of schedule, or may need one once a
    /// reply in flight arrives. A repaired or late node can vote only after an extension.
    spreading: usize,
    /// The longest TTL of any lost lock. It bounds the life of the keys that the guard of such a
    /// lock releases after its lease was freed.
    longest_lost_ttl: Ttl,
    waiters: Waiters,
    offers: Offers,
    watches: Watches,
    inquiries: Inquiries,
    cache: Cache,
    groups: Groups,
    backlog: Backlog,
    /// The source of lock tokens and of all random delays.
    random: TokenSource,
    output: Output,
    stats: Stats,
    /// The buffer in which a command is encoded once for all nodes.
    scratch: Vec<u8>,
}

/// The events and connection actions that the engine has queued for the I/O driver to collect.
#[derive(Debug, Default)]
struct Output {
    events: VecDeque<Event>,
    connects: NodeSet,
    closes: NodeSet,
    /// The nodes whose connection state has changed.
    changes: NodeSet,
    /// `true` if the engine emits [`Event::Attempted`] when an attempt fails and its request waits
    /// to retry, and [`Event::Queued`] when a request joins the wait queues.
    includes_attempts: bool,
    /// The stamps that await their commits, or `None` if the engine commits at once.
    stamped: Option<Vec<Stamped>>,
}

impl Engine {
    /// Creates an engine, given one handshake configuration for each of `settings.names`.
    pub fn new(
        settings: Settings,
        handshakes: impl IntoIterator<Item = HandshakeConfig>,
        seed: [u8; 32],
        now: Time,
    ) -> Self {
        let timeout = settings.connect_timeout;
        let sessions: Vec<_> =
            handshakes.into_iter().map(|config| Session::new(config, timeout, now)).collect();
        let nodes = u8::try_from(sessions.len()).expect("the configuration caps the nodes");
        assert_eq!(sessions.len(), settings.names.len(), "each node needs one handshake");
        let mut random = TokenSource::new(seed);
        let waiters = Waiters::new(&mut random);
        Self {
            quorum: Quorum::of(nodes),
            lookups: vec![None; sessions.len()],
            sessions,
            adaptive_nodes: NodeSet::default(),
            quarantines: Quarantines::new(&settings, now),
            requests: Slab::new(),
            request_timers: Timers::default(),
            leases: Slab::new(),
            lease_timers: Timers::default(),
            releasing: 0,
            spreading: 0,
            longest_lost_ttl: Ttl::NONE,
            groups: Groups::new(waiters.locker()),
            waiters,
            offers: Offers::default(),
            watches: Watches::default(),
            inquiries: Inquiries::default(),
            cache: Cache::default(),
            backlog: Backlog::default(),
            random,
            output: Output::default(),
            stats: Stats::new(&settings.names),
            scratch: Vec::new(),
            settings,
        }
    }

    /// From now on, emits an [`Event::Attempted`] whenever an attempt fails and its request waits
    /// to retry, and an [`Event::Queued`] when a request joins the wait queues.
    pub fn report_attempts(&mut self) {
        self.output.includes_attempts = true;
    }

    /// Fails all requests and releases all locks, because the locker is closing.
    ///
    /// Each held lock produces an [`Event::Released`], in case its holder asks for the outcome.
    pub fn close(&mut self, now: Time) {
        for id in self.requests.ids().collect::<Vec<_>>() {
            self.cancel(now, id);
            self.emit(Event::NotAcquired { request: id, error: AcquireError::Closed });
        }
        self.inquiring().close();
        self.clear_cache(now);
        for id in self.select_leases(Lease::awaits_detach).collect::<Vec<_>>() {
            self.detach(now, id);
        }
        // A host is released with its last member.
        let has_guard = |lease: &Lease| !lease.phase().is_given_up() && !lease.is_host();
        for id in self.select_leases(has_guard).collect::<Vec<_>>() {
            self.lose(now, id, LostReason::Closed);
            self.release(now, id, true);
        }
        while self.resume_deferred_lease(now) {}
    }

    /// Watches the lock `id` for its current holder. [`Event::Wanted`] reports the first waiter, and
    /// [`Event::Lost`] the deletion of the lock.
    pub fn watch(&mut self, now: Time, id: LeaseId) {
        if self.leases.get(id).is_some_and(Lease::is_member) {
            self.watch_through_host(now, id);
        } else if self.watching().arm(id) {
            self.settle(now, id);
        }
    }

    /// Watches the lock `id` so that [`Event::Lost`] reports its deletion.
    pub fn watch_deletion(&mut self, now: Time, id: LeaseId) {
        // The watch of a group or of the cache detects deletion too, while a holder listens to it.
        if self.leases.get(id).is_some_and(Lease::is_member) || self.watches.get(id).is_some() {
            self.watch(now, id);
        } else if self.watching().open(id).is_some() {
            self.settle(now, id);
        }
    }

    /// Returns the interface for asking whether a key is locked.
    pub fn inquiring(&mut self) -> Inquiring<'_> {
        let (distance, quorum) = (self.distance(), self.quorum);
        let Self { inquiries, leases, watches, waiters, sessions, quarantines, settings, .. } =
            self;
        let idle_leases = IdleLeases { leases, watches, waiters };
        let events = &mut self.output.events;
        Inquiring {
            inquiries,
            idle_leases,
            sessions,
            quarantines,
            events,
            settings,
            quorum,
            distance,
        }
    }

    /// Returns the next event to deliver to a caller.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.output.events.pop_front()
    }

    /// Returns a node whose connection, if it has one, the driver must close.
    pub fn poll_close(&mut self) -> Option<NodeId> {
        self.output.closes.pop()
    }

    /// Returns a node that the driver must connect to.
    pub fn poll_connect(&mut self) -> Option<NodeId> {
        self.output.connects.pop()
    }

    /// Returns a node that has connected, failed or answered a login, for telemetry.
    pub fn poll_change(&mut self) -> Option<NodeId> {
        self.output.changes.pop()
    }

    /// Calls `write` with the outgoing bytes of each node that has some, after merging its releases
    /// and extensions into batches. `write` returns the number of bytes that it has written. It
    /// also gets the TTLs of single keys, which a cluster router needs for its quarantines.
    #[inline]
    pub fn write_output(
        &mut self,
        now: Time,
        mut write: impl FnMut(NodeId, &[u8], &KeyTtls) -> usize,
    ) {
        for (node, session) in self.nodes().zip(&mut self.sessions) {
            if !session.outgoing().is_empty() {
                session.form_batches(now);
                let written = write(node, session.outgoing(), self.quarantines.key_ttls());
                session.wrote(written);
            }
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) if no input arrives.
    pub fn poll_timeout(&self) -> Option<Time> {
        let mut earliest = self.lease_timers.next().unwrap_or(Time::NEVER);
        earliest = earliest.min(self.request_timers.next().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.watches.next_due().unwrap_or(Time::NEVER));
        earliest = earliest.min(self.inquiries.next_due().unwrap_or(Time::NEVER));
        for session in &self.sessions {
            earliest = earliest.min(session.timeout());
        }
        (earliest != Time::NEVER).then_some(earliest)
    }

    /// Runs every timer that is due. Afterwards the next timeout is later than `now`.
    pub fn handle_timeout(&mut self, now: Time) {
        for node in self.nodes() {
            self.session_timeout(now, node);
        }
        let mut has_extended = false;
        // One timer can make another due, for example by starting an attempt at its deadline.
        loop {
            if let Some(slot) = self.lease_timers.pop_due(now) {
                if let Some(id) = self.leases.id_at(slot) {
                    self.lease_timeout(now, id);
                    let phase = self.leases.get(id).map(Lease::phase);
                    has_extended |= matches!(phase, Some(Phase::Extending { .. }));
                }
            } else if std::mem::take(&mut has_extended) {
                self.start_nearly_due_extensions(now);
            } else if let Some(slot) = self.watches.pop_due(now) {
                if let Some(id) = self.leases.id_at(slot) {
                    self.settle(now, id);
                }
            } else if let Some(slot) = self.request_timers.pop_due(now) {
                if let Some(id) = self.requests.id_at(slot) {
                    self.request_timeout(now, id);
                }
            } else if let Some(id) = self.inquiries.pop_due(now) {
                self.inquiring().settle(now, id);
            } else if !self.drain_backlog(now) {
                return;
            }
        }
    }

    pub fn nodes(&self) -> impl ExactSizeIterator<Item = NodeId> + Clone + use<> {
        NodeId::all(u8::try_from(self.sessions.len()).unwrap_or(u8::MAX))
    }

    /// Returns the engine's statistics, including the current state of each connection.
    pub fn stats(&self) -> Stats {
        let mut stats = self.stats.clone();
        for ((id, session), node) in self.nodes().zip(&self.sessions).zip(&mut stats.nodes) {
            node.ready = session.is_ready();
            node.tells = session.sends_notifications();
            node.identified = session.identity().can_detect_restart();
            node.is_dated_on_arrival = session.is_dated_on_arrival();
            node.evicts = session.identity().evicts;
            node.restarts = self.quarantines.restarts_seen(id);
            node.missing_rights = session.denied_permissions().map(|it| it.rule().into()).collect();
            node.queue_errors = session.queue_errors.count;
            node.login_error = session.login_error().cloned();
            node.last_error = session.disconnect_reason().cloned();
        }
        stats
    }

    /// Returns the engine's statistics counters, without the state of the connections.
    pub fn counts(&self) -> &Stats {
        &self.stats
    }

    /// Returns the end of a lock's validity, or a time in the past if the engine does not know
    /// `id`.
    pub fn valid_until(&self, id: LeaseId) -> Time {
        self.leases.get(id).map(Lease::valid_until).unwrap_or_default()
    }

    /// Returns the votes received so far on a lock's acquire. If other commands followed, such as
    /// extensions, also returns the votes on the latest one.
    #[cfg(feature = "internals")]
    pub fn votes(&self, now: Time, id: LeaseId) -> Option<super::lease::Votes> {
        Some(self.leases.get(id)?.votes(now, &self.settings))
    }

    /// Returns `true` if [`poll_event`](Self::poll_event) would return an event.
    pub fn has_events(&self) -> bool {
        !self.output.events.is_empty()
    }

    /// Returns `true` if a command is postponed by flow control, or is still in a node's write
    /// buffer.
    #[cfg(feature = "internals")]
    pub fn is_sending(&self) -> bool {
        !self.backlog.is_empty() || self.sessions.iter().any(|it| !it.outgoing().is_empty())
    }

    /// Returns `true` if a reply from any node is outstanding, not counting handshakes.
    pub fn is_awaiting(&self) -> bool {
        self.sessions.iter().any(Session::has_pending_replies)
    }

    /// Returns `true` if a lock is watched, as every cached lock is.
    pub fn has_watches(&self) -> bool {
        !self.watches.is_empty()
    }

    fn session(&mut self, node: NodeId) -> &mut Session {
        &mut self.sessions[node.index()]
    }

    fn emit(&mut self, event: Event) {
        self.output.events.push_back(event);
    }

    /// Iterates over the keys of lease `id`. There are none if the lease has been freed.
    fn keys_of(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> {
        self.leases.get(id).into_iter().flat_map(Lease::keys)
    }

    fn select_leases(&self, is_wanted: impl Fn(&Lease) -> bool) -> impl Iterator<Item = LeaseId> {
        self.leases.ids().filter(move |id| self.leases.get(*id).is_some_and(&is_wanted))
    }

    fn watching(&mut self) -> Watching<'_> {
        let Self { watches, inquiries, leases, waiters, sessions, output, settings, .. } = self;
        let events = &mut output.events;
        Watching { watches, inquiries, leases, waiters, sessions, events, settings }
    }

    fn waiting(&mut self) -> Waiting<'_> {
        let Self { waiters, requests, leases, sessions, random, stats, settings, .. } = self;
        let (timers, quarantines, quorum) =
            (&mut self.request_timers, &self.quarantines, self.quorum);
        Waiting {
            waiters,
            requests,
            leases,
            sessions,
            quarantines,
            timers,
            random,
            stats,
            settings,
            quorum,
        }
    }
}

/// The three steps of [`write_output`](Engine::write_output) for one node, between which a
/// simulated network can act.
#[cfg(feature = "internals")]
impl Engine {
    /// Merges the releases and extensions that are queued for `node` into batches.
    pub fn form_batches(&mut self, now: Time, node: NodeId) {
        self.session(node).form_batches(now);
    }

    /// Returns the bytes to write to `node`.
    pub fn outgoing(&self, node: NodeId) -> &[u8] {
        self.sessions[node.index()].outgoing()
    }

    /// Records that the first `bytes` of [`outgoing`](Self::outgoing) were written.
    pub fn wrote(&mut self, node: NodeId, bytes: usize) {
        self.session(node).wrote(bytes);
    }
}
