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
//! [`poll_close`](Nodes::poll_close), [`poll_connect`](Nodes::poll_connect) and
//! [`write_output`](Nodes::write_output), in this order. Events come first so that a holder
//! learns of a shortened lock before the command is written. The driver then sleeps until input
//! arrives or [`poll_timeout`](Engine::poll_timeout) is reached.
//!
//! The driver reads all available input before it calls `handle_timeout`, because a reply that is
//! already in a socket's buffer is not late.
//!
//! Two rules keep a change local:
//!
//! - Changing a lease marks it (`leases.rs`). Each input runs inside `Engine::step`, which then
//!   acts on the marked leases (`settle.rs`).
//! - A stale ID is normal only from a caller (`commands.rs`) or in a reply, and is checked there.
//!   All other code indexes, so that a stale ID panics.
//!
//! # The path of one acquire
//!
//! 1. `LockRequest::try_acquire` validates the request into a `Spec`, before any I/O.
//! 2. [`Engine::acquire`] creates a `Request`. It may wait in the local queue or, if a quorum of
//!    nodes is congested, in the backlog.
//! 3. `Engine::begin_attempt` creates a `Lease`, and appends its command to each session's outbox.
//!    A connecting session parks the command, and one in backoff fails its vote.
//! 4. The driver writes once to each node, sleeps, and passes the received bytes to
//!    [`Engine::handle_input`].
//! 5. The session pairs each reply with the oldest expected one. A reply of the wrong shape closes
//!    the connection.
//! 6. `Lease::record_vote` updates the node's state, and `Engine::settle` checks `Lease::verdict`.
//!    With a quorum and validity left, `Engine::grant` emits [`Event::Acquired`].
//!
//! A fenced lock uses a script in step 3, which also increments a counter. It may need a second
//! round, as may a permit.

mod acquire;
mod commands;
mod contention;
mod defence;
mod dispatch;
mod event;
mod extend;
mod force;
mod leases;
mod nodes;
mod observe;
mod release;
mod replies;
mod reuse;
mod settle;
mod stop;
mod timers;
mod tokens;

use self::{
    contention::queue::Offers,
    event::Output,
    nodes::{backlog::Backlog, upkeep::Upkeep},
    observe::inquiry::Inquiries,
    observe::watch::{Watches, Watching},
    reuse::cache::{Cache, IdleLeases},
    reuse::groups::Groups,
    tokens::ended::EndedGuards,
    tokens::guards::Guards,
    tokens::resent::ResentReleases,
};
pub use self::{
    event::{Event, Grant},
    leases::Leases,
    nodes::flush::ReleaseWait,
    nodes::state::Nodes,
    observe::inquiry::{Inquiring, Occupancy, Question, Topic},
    stop::StopTerms,
    tokens::shorten::Stamped,
};
pub use super::{
    lease::Reporting,
    settings::{SendWindow, Settings},
};
use crate::{
    redlock::{
        request::Request,
        util::{NodeId, RequestTag, Slab, Timers, TokenSource},
        wait::{Waiters, Waiting},
        wire::handshake::HandshakeConfig,
    },
    types::{Stats, Time},
};

/// The Redlock state machine of one client: its acquire requests, its locks and the state of its
/// connection to each node. It does no I/O itself.
#[derive(Debug)]
pub struct Engine {
    settings: Settings,
    nodes: Nodes,
    requests: Slab<Request, RequestTag>,
    request_timers: Timers,
    leases: Leases,
    waiters: Waiters,
    offers: Offers,
    watches: Watches,
    inquiries: Inquiries,
    cache: Cache,
    groups: Groups,
    guards: Guards,
    ended: EndedGuards,
    resent: ResentReleases,
    backlog: Backlog,
    upkeep: Upkeep,
    /// The source of lock tokens and of all random delays.
    random: TokenSource,
    output: Output,
    stats: Stats,
    /// The buffer in which a command is encoded once for all nodes.
    scratch: Vec<u8>,
}

impl Engine {
    /// Creates an engine, given one handshake configuration for each of `settings.names`.
    pub fn new(
        settings: Settings,
        handshakes: impl IntoIterator<Item = HandshakeConfig>,
        seed: [u8; 32],
        now: Time,
    ) -> Self {
        let nodes = Nodes::new(&settings, handshakes.into_iter().collect(), now);
        let mut random = TokenSource::new(seed);
        let waiters = Waiters::new(&mut random);
        Self {
            upkeep: Upkeep::new(nodes.sessions().len()),
            nodes,
            requests: Slab::new(),
            request_timers: Timers::default(),
            leases: Leases::default(),
            groups: Groups::new(waiters.locker()),
            waiters,
            offers: Offers::default(),
            watches: Watches::default(),
            inquiries: Inquiries::default(),
            cache: Cache::default(),
            guards: Guards::default(),
            ended: EndedGuards::default(),
            resent: ResentReleases::default(),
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

    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub fn nodes_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }

    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// Returns the interface for asking whether a key is locked.
    pub fn inquiring(&mut self) -> Inquiring<'_> {
        let distance = self.nodes.distance();
        let quorum = self.nodes.quorum();
        let Self { inquiries, leases, watches, waiters, nodes, settings, .. } = self;
        let idle_leases = IdleLeases { leases, watches, waiters };
        let events = &mut self.output.events;
        let (sessions, quarantines, demand) = nodes.parts();
        Inquiring {
            inquiries,
            demand,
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
        debug_assert!(self.leases.are_settled(), "a lease has changed outside a step");
        self.output.events.pop_front()
    }

    pub fn node_ids(&self) -> impl ExactSizeIterator<Item = NodeId> + Clone + use<> {
        self.nodes.ids()
    }

    /// Returns the engine's statistics, including the current state of each connection.
    pub fn stats(&self) -> Stats {
        let mut stats = self.stats.clone();
        for id in self.nodes.ids() {
            let session = &self.nodes[id];
            let node = &mut stats.nodes[id.index()];
            node.ready = session.is_ready();
            node.tells = session.sends_notifications();
            node.identified = session.identity().can_detect_restart();
            node.is_dated_on_arrival = session.is_dated_on_arrival();
            node.evicts = session.identity().evicts;
            node.restarts = self.nodes.quarantines().restarts_seen(id);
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

    /// Returns `true` if [`poll_event`](Self::poll_event) would return an event.
    pub fn has_events(&self) -> bool {
        !self.output.events.is_empty()
    }

    /// Returns `true` if a command is postponed by flow control, or is still in a node's write
    /// buffer.
    #[cfg(feature = "internals")]
    pub fn is_sending(&self) -> bool {
        !self.backlog.is_empty() || self.nodes.sessions().iter().any(|it| !it.outgoing().is_empty())
    }

    /// Returns the number of guards that have ended, and of which the engine keeps a record.
    #[cfg(feature = "internals")]
    pub fn ended_guards(&self) -> usize {
        self.ended.len()
    }

    /// Returns `true` if a lock is watched for waiters, as every cached lock is.
    pub fn watches_for_waiters(&self) -> bool {
        self.watches.detect_waiters()
    }

    fn watching(&mut self) -> Watching<'_> {
        let Self { watches, inquiries, leases, waiters, nodes, output, settings, .. } = self;
        let sessions = nodes.sessions_mut();
        let events = &mut output.events;
        let upkeep = &mut self.upkeep;
        Watching { watches, inquiries, leases, waiters, sessions, upkeep, events, settings }
    }

    fn waiting(&mut self) -> Waiting<'_> {
        let Self { waiters, requests, leases, nodes, random, stats, settings, .. } = self;
        let timers = &mut self.request_timers;
        let quorum = nodes.quorum();
        let (sessions, quarantines, _) = nodes.parts();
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
