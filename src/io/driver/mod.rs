//! All of the crate's network I/O: moves bytes between the sockets and the engine, and supplies the
//! time.
//!
//! An iteration of the event loop closes, connects and writes as the engine requests, sleeps until
//! an event arrives or a deadline passes, reads, and only then handles timeouts. A reply that has
//! arrived is therefore never counted as late.
//!
//! Input reaches the engine only through [`Driver::handle_io_events`] and
//! [`Driver::handle_timeouts`]; [`Driver::flush`] never feeds it. The engine's events can thus be
//! handled before the thread sleeps or writes the commands that follow from them.

mod alarm;
pub(crate) mod blocking;
#[doc(hidden)]
pub mod clock;
pub(crate) mod clusters;
pub(crate) mod connect;
pub(crate) mod link;
mod network;
mod rotation;
pub(crate) mod sentinels;
mod socket;
mod system;
mod tls;
mod transport;

use std::{io, time::Duration};

#[cfg(feature = "internals")]
pub use self::network::IoCounts;
#[cfg(feature = "testing")]
pub(crate) use self::socket::in_process;
#[cfg(feature = "tokio")]
pub(crate) use self::system::{RuntimePoller, SelectorHandle};
#[cfg(all(feature = "internals", feature = "tls"))]
pub use self::tls::CertificateReading;
pub(crate) use self::{
    alarm::{Alarm, WakeOn},
    system::{CAN_WAIT_AT_THREAD_EXIT, Poller, PollerWaker},
};
use self::{
    clusters::Clusters,
    link::LinkConfig,
    network::{IoEvent, Network},
};
use crate::{
    config::Credentials,
    error::{AcquireError, NodeError},
    redlock::{
        connection::{Closing, LateHandshake},
        engine::{Engine, Event},
        kind::LockKind,
        util::{NodeId, NodeSet},
    },
    telemetry::{self, CacheTelemetry, Nodes},
    types::{Stats, Time},
};

/// The Redlock engine, which does no I/O, together with the connections to its nodes. The driver
/// reads from and writes to the nodes only when called. Helper threads read files, resolve host
/// names and query sentinels.
#[derive(Debug)]
pub(crate) struct Driver {
    engine: Engine,
    network: Network,
    /// One in-process router for each node that is a Redis Cluster. A router sends each command to
    /// the right server, so that the engine can treat the cluster as a single server.
    clusters: Clusters,
    /// Per-node tracing and metrics.
    nodes: Nodes,
    cache: CacheTelemetry,
    /// How long to busy-poll for replies before sleeping.
    spin: Duration,
    /// Time at which timeouts were last checked.
    checked_at: Time,
    /// ID of the process that created the driver, used to detect `fork`.
    process: u32,
}

impl Driver {
    /// Creates a driver. `links` has one entry for each of the engine's nodes, in the same
    /// order.
    fn new(
        mut engine: Engine,
        links: Vec<LinkConfig>,
        clusters: Clusters,
        connect_timeout: Duration,
        spin: Duration,
    ) -> io::Result<Self> {
        let mut network = Network::new(engine.node_ids().zip(links), connect_timeout)?;
        network.watch_password_files()?;
        if telemetry::IS_ENABLED {
            engine.report_attempts();
        }
        let nodes = Nodes::default();
        let checked_at = clock::now();
        let process = std::process::id();
        let cache = CacheTelemetry::default();
        Ok(Self { engine, network, clusters, nodes, cache, spin, checked_at, process })
    }

    /// Sets the credentials of the node at the given index, or of all nodes if `node` is `None`.
    /// They replace any password file.
    pub(crate) fn set_credentials(&mut self, node: Option<usize>, credentials: &Credentials) {
        let is_selected = |id: &NodeId| node.is_none_or(|node| node == id.index());
        for id in self.engine.node_ids().filter(is_selected) {
            if let Some(cluster) = self.clusters.get_mut(id) {
                cluster.set_credentials(credentials, &mut self.network);
            }
            self.network.forget_password_file(id);
            self.engine.nodes_mut().set_credentials(clock::now(), id, credentials.clone());
        }
    }

    /// Helps pending lock releases to complete by `deadline`, because a caller is about to wait for
    /// them.
    ///
    /// An idle connection may have been dropped silently. If such a connection does not reply, it
    /// is replaced, provided that there is time to resend its releases before `deadline`. A
    /// connection with an unanswered acquire is kept, because a resent release could overtake that
    /// acquire.
    pub(crate) fn expedite_releases(&mut self, now: Time, deadline: Time) {
        if self.engine.leases().releasing() == 0 {
            return;
        }
        self.engine.expedite_releases(now, deadline);
        for node in self.engine.node_ids().filter(|node| !self.engine.nodes().may_take_lock(*node))
        {
            if let Some(cluster) = self.clusters.get_mut(node) {
                cluster.router.replace_if_idle(now, deadline);
            }
        }
    }

    /// Lets unanswered releases run after an outage, and keeps other commands from doing so, in case
    /// the process exits or drops the driver now. No connection is reset, because nothing would be
    /// sent again.
    pub(crate) fn prepare_exit(&mut self) {
        self.copy_releases(clock::now(), self.engine.node_ids().collect());
        for node in self.engine.node_ids() {
            let closing = self.engine.closing(node).min(Closing::BestEffort);
            match self.clusters.get(node) {
                None => self.network.set_closing(node, closing),
                // Only the engine knows which locks are meant to stay.
                Some(cluster) if self.engine.leases().leaves_lock_on(node) => {
                    cluster.set_closings(&mut self.network, closing);
                }
                Some(cluster) => cluster.set_closings(&mut self.network, Closing::BestEffort),
            }
        }
    }

    /// Lets the unanswered releases on `nodes` run without their cached scripts, before those
    /// connections close.
    fn copy_releases(&mut self, now: Time, nodes: NodeSet) {
        if !nodes.is_empty() && self.engine.leases().releasing() > 0 {
            self.engine.copy_unanswered_releases(now, nodes);
            self.write();
        }
    }

    /// Returns the error with which the first waiter for `resource` would time out now.
    pub(crate) fn explain_wait(
        &mut self,
        now: Time,
        kind: LockKind,
        resource: &[u8],
    ) -> Option<AcquireError> {
        self.report_lookups();
        self.engine.explain_wait(now, kind, resource)
    }

    /// Returns `true` if this driver was inherited across `fork`. Such a copy shares its parent's
    /// sockets and would generate the same lock tokens.
    pub(crate) fn is_inherited(&self) -> bool {
        // This costs a system call, but the cheaper ways to detect a fork need `unsafe`.
        std::process::id() != self.process
    }

    /// Closes a forked child's copies of the sockets, so that the parent can end its connections.
    pub(crate) fn close_inherited_sockets(&mut self) {
        self.network.drop_sockets();
    }

    /// Creates a poller on which a thread can wait for socket events without holding the driver.
    pub(crate) fn poller(&self) -> io::Result<Poller> {
        Poller::new(self.network.selector())
    }

    /// Creates a handle through which a runtime's task can wait for socket events.
    #[cfg(feature = "tokio")]
    pub(crate) fn selector_handle(&self) -> io::Result<SelectorHandle> {
        SelectorHandle::new(self.network.selector())
    }

    pub(crate) fn engine(&mut self) -> &mut Engine {
        &mut self.engine
    }

    /// Returns `true` if a repair has a step that is due as soon as the event loop runs or a reply
    /// arrives.
    pub(crate) fn has_repair_step(&self) -> bool {
        self.engine.leases().is_spreading()
    }

    #[cfg(feature = "internals")]
    pub(crate) fn counts(&self) -> IoCounts {
        self.network.counts
    }

    pub(crate) fn stats(&self) -> Stats {
        let mut stats = self.engine.stats();
        let now = clock::now();
        let nodes = self.engine.node_ids();
        for (node, id) in stats.nodes.iter_mut().zip(nodes) {
            if let Some(cluster) = self.clusters.get(id) {
                let policy = self.engine.nodes().quarantine_rule();
                node.stays_away = cluster.router.quarantine_remaining(now, policy);
                node.is_dated_on_arrival = cluster.router.is_dated_on_arrival(now);
                node.restarts = cluster.router.restarts();
                node.stale_certificates = cluster.stale_certificates(&self.network);
            } else {
                node.stays_away = self.engine.nodes().quarantine_remaining(now, id);
                node.is_newly_promoted = self.engine.nodes().is_newly_promoted(now, id);
                node.stale_certificates = self.network.stale_certificates(id);
                node.sentinel_warning = self.network.sentinel_warning(id);
            }
        }
        stats
    }

    /// Runs one iteration of the event loop if the loop has not run recently. Does not sleep.
    ///
    /// While the loop was not running, a server restart or an idle timeout may have closed
    /// connections. The iteration can detect that before a command is written to them.
    pub(crate) fn resume(&mut self) {
        let now = clock::now();
        if now.since(self.checked_at) > MAX_POLL_AGE {
            let polled_at = self.checked_at;
            self.engine.nodes_mut().interrupt_measurements(polled_at);
            self.clusters.interrupt_measurements(polled_at);
            self.run_once(Some(now));
            // Input that has waited unread does not show that its connection still works.
            self.engine.nodes_mut().backdate_input(polled_at);
            self.clusters.backdate_input(polled_at);
        }
    }

    /// Runs the event loop until the engine produces an event that `wanted` accepts, then writes
    /// any pending commands and returns that event. Earlier engine events are discarded.
    ///
    /// Some replies may still be unread on return. The next call reads them while it waits for its
    /// event.
    pub(crate) fn run(&mut self, mut wanted: impl FnMut(&Event) -> bool) -> Event {
        loop {
            while let Some(event) = self.engine.poll_event() {
                if wanted(&event) {
                    self.flush();
                    return event;
                }
            }
            self.flush();
            self.spin(None, || false);
            if self.network.has_pending() {
                self.advance();
            } else {
                self.wait_or_handle_timeouts();
            }
            if !self.engine.has_events() {
                self.handle_io_events(Until::EngineEvent);
            }
        }
    }

    /// Handles the timeouts if one is due. Otherwise blocks until a socket event or the next one.
    fn wait_or_handle_timeouts(&mut self) {
        self.checked_at = clock::now();
        let left = self.due().map(|due| due.since(self.checked_at));
        if !(left == Some(Duration::ZERO) && self.handle_timeouts()) {
            self.network.wait(left.map(clock::nap));
        }
    }

    /// Does one step of pending work without blocking: handles I/O events until the engine has an
    /// event, polls for more, or handles timeouts. Returns `false` if there was nothing to do.
    pub(crate) fn advance(&mut self) -> bool {
        if self.handle_io_events(Until::EngineEvent) {
            return true;
        }
        if self.network.has_pending() {
            self.poll_now();
            return true;
        }
        self.handle_timeouts()
    }

    /// Collects socket events without blocking, typically after a [`Poller`] has woken up.
    pub(crate) fn poll_now(&mut self) {
        self.network.wait(Some(Duration::ZERO));
    }

    /// Returns the time by which the loop must run again. It is in the past if I/O events are
    /// pending.
    fn due(&self) -> Option<Time> {
        if self.has_io_events() { Some(Time::from_nanos(0)) } else { self.next_timer() }
    }

    /// Returns `true` if I/O events are pending that would not wake a [`Poller`].
    pub(crate) fn has_io_events(&self) -> bool {
        self.network.has_pending()
    }

    /// Returns `true` if a node has yet to reply to a command.
    pub(crate) fn expects_replies(&self) -> bool {
        self.engine.nodes().is_awaiting()
    }

    /// Returns `true` if a node may report a waiter for a watched or cached lock.
    pub(crate) fn expects_notifications(&self) -> bool {
        self.engine.watches_for_waiters()
    }

    /// Returns the time of the earliest timer.
    pub(crate) fn next_timer(&self) -> Option<Time> {
        debug_assert!(!self.engine.has_events(), "engine events must be handled before sleeping");
        let others = Time::earliest(self.network.timeout(), self.clusters.timeout());
        Time::earliest(self.engine.poll_timeout(), others)
    }

    /// Runs one iteration of the event loop, sleeping until `until` at the latest. The caller must
    /// handle the engine's events before the next iteration.
    ///
    /// The sockets are not read before the first sleep, because that does not lower the latency.
    pub(crate) fn run_once(&mut self, until: Option<Time>) {
        self.flush();
        self.wait(until);
        self.handle_io_events(Until::Drained);
        self.handle_timeouts();
    }

    /// Closes connections, opens connections and writes commands as the engine requests, without
    /// blocking. Failures are queued as I/O events.
    pub(crate) fn flush(&mut self) {
        self.close_abandoned();
        if telemetry::IS_ENABLED {
            self.cache.update(self.engine.counts());
            while let Some(node) = self.engine.nodes_mut().poll_change() {
                self.nodes.changed(node.index(), &self.stats().nodes[node.index()]);
            }
            while let Some((node, error)) = self.engine.nodes_mut().poll_queue_error() {
                let stats = &self.engine.counts().nodes[node.index()];
                self.nodes.queue_failed(clock::now(), node.index(), stats, error);
            }
        }
        while let Some(node) = self.engine.nodes_mut().poll_connect() {
            match self.clusters.get_mut(node) {
                Some(cluster) => cluster.router.open(clock::now()),
                None => {
                    self.network.open(node, |since| self.engine.need(clock::now(), node, since))
                }
            }
        }
        self.network.hasten(self.engine.take_latest_need());
        self.write();
    }

    /// Writes the queued commands, without blocking.
    #[inline]
    fn write(&mut self) {
        if self.clusters.is_empty() {
            self.engine
                .nodes_mut()
                .write_output(clock::now(), |node, bytes, _| self.network.write(node, bytes));
        } else {
            self.write_with_clusters();
        }
    }

    #[inline(never)] // Keeps `flush` small.
    fn write_with_clusters(&mut self) {
        self.clusters.set_notified(&self.engine);
        let rule = self.engine.nodes().quarantine_rule();
        self.engine.nodes_mut().write_output(clock::now(), |node, bytes, key_ttls| {
            match self.clusters.get_mut(node) {
                Some(cluster) => cluster.router.write(clock::now(), bytes, rule, key_ttls),
                None => self.network.write(node, bytes),
            }
        });
        self.clusters.flush(&mut self.network, &self.engine);
    }

    /// Closes the connections that the engine has abandoned.
    #[inline]
    fn close_abandoned(&mut self) {
        while let Some(node) = self.engine.nodes_mut().poll_close() {
            self.close(node);
        }
    }

    #[cold]
    fn close(&mut self, node: NodeId) {
        let why = match self.clusters.get_mut(node) {
            Some(cluster) => cluster.close(clock::now(), &mut self.network, &self.engine),
            None => self.network.close(node, self.engine.nodes().last_closing(node)),
        };
        if let Some(why) = why {
            self.engine.nodes_mut().explain_silence(node, why);
        }
    }

    /// Passes the pending I/O events to the engine, which may produce engine events. All input from
    /// the nodes takes this path. Returns `false` if there was no I/O event.
    fn handle_io_events(&mut self, until: Until) -> bool {
        let mut has_handled = false;
        while let Some((node, event)) = self.network.next() {
            let now = clock::now();
            match event {
                IoEvent::Input(len) if self.clusters.is_empty() => {
                    self.handle_input(now, node, len)
                }
                event => self.handle_any_io_event(now, node, event),
            }
            // Nothing more may be read from a connection that the engine has abandoned.
            self.close_abandoned();
            has_handled = true;
            if until == Until::EngineEvent && self.engine.has_events() {
                break;
            }
        }
        has_handled
    }

    #[inline]
    fn handle_input(&mut self, now: Time, node: NodeId, len: usize) {
        self.engine.handle_input(now, node, self.network.input(len));
        self.record_round_trip(node);
    }

    #[inline(never)] // Keeps the path for input small.
    fn handle_any_io_event(&mut self, now: Time, node: NodeId, event: IoEvent) {
        if let Some(cluster) = self.clusters.owner_of(node) {
            cluster.handle_io_event(now, node, event, &mut self.network, &mut self.engine);
            let node = cluster.node;
            return self.record_round_trip(node);
        }
        match event {
            IoEvent::FilesRead(credentials) => {
                if let Some(credentials) = credentials {
                    self.engine.nodes_mut().set_credentials(now, node, credentials);
                }
                if self.network.resume_after_files(node) {
                    self.engine.nodes_mut().handle_resolved(now, node);
                }
            }
            IoEvent::PasswordChanged(credentials) => {
                self.engine.nodes_mut().set_credentials(now, node, credentials)
            }
            IoEvent::MasterChanged(master) => self.engine.set_master(node, &master),
            IoEvent::Resolved => self.engine.nodes_mut().handle_resolved(now, node),
            IoEvent::Connected => {
                self.engine.nodes_mut().set_tenure(node, self.network.tenure(node));
                self.engine.nodes_mut().set_lookup_error(node, self.network.lookup_error(node));
                if let Some(delay) = self.network.tls_delay(node) {
                    self.engine.nodes_mut().record_late(now, node, LateHandshake::Tls(delay));
                }
                self.engine.nodes_mut().set_local_address(node, self.network.local_address(node));
                self.engine.nodes_mut().handle_connected(now, node);
            }
            IoEvent::Input(len) => self.handle_input(now, node, len),
            IoEvent::AnsweredLate(delay) => {
                self.engine.nodes_mut().record_late(now, node, LateHandshake::Resp(delay))
            }
            IoEvent::Restarted => self.engine.nodes_mut().handle_restarted(now, node),
            IoEvent::Suspended(why) => {
                self.engine.nodes_mut().explain_delay(node, why);
                self.network.ask_sentinels(node, |since| self.engine.need(now, node, since));
            }
            IoEvent::Replaced => self.engine.handle_replaced(now, node),
            IoEvent::Disconnected(error) => {
                self.network.close_failed(node, self.engine.closing(node));
                self.engine.handle_disconnected(now, node, error);
            }
            IoEvent::RouterOutput => {}
        }
    }

    fn record_round_trip(&mut self, node: NodeId) {
        if let Some(time) =
            telemetry::IS_ENABLED.then(|| self.engine.nodes_mut().round_trip(node)).flatten()
        {
            self.nodes.record_round_trip(node.index(), time);
        }
    }

    /// Starts the connection attempts that are due and handles the expired timers. Returns
    /// `true` if the engine may have new events.
    ///
    /// Call this only after all pending input has been handled, so that a buffered reply is not
    /// counted as late.
    fn handle_timeouts(&mut self) -> bool {
        self.network.connect_due();
        if !self.is_timer_due() {
            return false;
        }
        // More replies may have arrived while the previous ones were being handled.
        self.handle_arrived_input();
        if self.is_timer_due() {
            self.report_lookups();
            let now = self.checked_at;
            self.copy_releases(now, self.engine.nodes().overdue(now) | self.clusters.overdue(now));
            self.engine.handle_timeout(now);
            self.close_abandoned();
            self.clusters.handle_timeouts(now, &self.network, &self.engine);
        }
        true
    }

    /// Handles all I/O events that the kernel has. Returns `false` if there was none.
    fn handle_arrived_input(&mut self) -> bool {
        self.poll_now();
        self.network.catch_up();
        self.network.unthrottle_handshakes();
        self.handle_io_events(Until::Drained)
    }

    /// Informs the engine of the nodes that wait for a DNS lookup, so that no timeout blames them.
    fn report_lookups(&mut self) {
        for node in self.engine.node_ids() {
            let error = self.pending_lookup(node);
            self.engine.nodes_mut().set_pending_lookup(node, error);
        }
    }

    /// Returns the error for a timeout now, if `node` is not ready and waits for a DNS lookup.
    fn pending_lookup(&self, node: NodeId) -> Option<NodeError> {
        match self.clusters.get(node) {
            _ if self.engine.nodes().is_ready(node) => None,
            Some(cluster) => cluster.pending_lookup(&self.network),
            None => self.network.pending_lookup(node),
        }
    }

    fn is_timer_due(&mut self) -> bool {
        self.checked_at = clock::now();
        let due = Time::earliest(self.engine.poll_timeout(), self.clusters.timeout());
        due.is_some_and(|due| due <= self.checked_at)
    }

    /// Blocks until a socket event arrives, the next deadline passes or `until` is reached. May
    /// return earlier.
    fn wait(&mut self, until: Option<Time>) {
        self.spin(until, || false);
        let due = self.due().into_iter().chain(until).min();
        self.network.wait(due.map(clock::nap_until));
    }

    /// Busy-polls the sockets for the configured spin time if a reply is outstanding, so that the
    /// thread need not sleep and be woken for that reply. Stops early at a socket event, a
    /// deadline, `until`, or when `should_stop` returns `true`.
    pub(crate) fn spin(&mut self, until: Option<Time>, should_stop: impl Fn() -> bool) {
        if self.spin.is_zero() || !self.engine.nodes().is_awaiting() {
            return;
        }
        let spin_end = clock::now().after(self.spin);
        let end = self.due().into_iter().chain(until).fold(spin_end, Time::min);
        while !self.network.has_pending() && !should_stop() && clock::now() < end {
            self.poll_now();
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // A forked child shares the options of its parent's sockets.
        if !self.is_inherited() {
            self.prepare_exit();
        }
    }
}

/// The point at which [`Driver::handle_io_events`] stops.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Until {
    /// No I/O event is left.
    Drained,
    /// The engine has an event for a caller, or no I/O event is left.
    EngineEvent,
}

/// Idle time after which [`Driver::resume`] polls the sockets. A poll costs a fraction of a
/// microsecond.
const MAX_POLL_AGE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::*;
    use crate::{
        config::Builder,
        redlock::{request::Spec, rules::Supervision},
        testing::{Server, Servers},
        types::Ttl,
    };

    const TTL: Duration = Duration::from_secs(60);

    fn driver(urls: impl IntoIterator<Item: AsRef<str>>) -> Driver {
        let config = Builder::new().nodes(urls).parse().unwrap();
        connect::driver(&config, clock::now()).unwrap()
    }

    fn ttl(ttl: Duration) -> Ttl {
        Builder::new().node("redis://a").parse().unwrap().parse_ttl(ttl).unwrap()
    }

    /// Starts an acquire attempt, as the event loop of a `Locker` does.
    fn acquire(driver: &mut Driver) {
        let spec = Spec {
            resource: b"r",
            ttl: ttl(TTL),
            node_timeout: TTL,
            supervision: Supervision::Engine { keep_alive: None },
            ..Spec::default()
        };
        driver.engine().acquire(clock::now(), spec);
    }

    fn run_until_connect_fails(driver: &mut Driver) {
        while driver.engine().stats().nodes[0].last_error.is_none() {
            driver.run_once(None);
        }
    }

    /// The password file is a FIFO that is written once, so any second read blocks.
    #[test]
    fn password_read_late_is_used_for_the_next_connect() {
        let server = Server::start().unwrap();
        server.command(&["CONFIG", "SET", "requirepass", "secret"]).unwrap();
        let pipe = server.socket_path().with_file_name("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let builder = Builder::new().node(server.tcp_url()).password_file(&pipe);
        let config = builder.connect_timeout(Duration::from_millis(200)).parse().unwrap();
        let mut driver = connect::driver(&config, clock::now()).unwrap();
        run_until_connect_fails(&mut driver);
        fs::write(&pipe, "secret").unwrap();
        while !driver.network.has_pending() {
            driver.poll_now();
        }
        // Handle the file contents before the next connection attempt starts.
        driver.handle_io_events(Until::Drained);
        driver.await_quorum(clock::now(), TTL).unwrap();
    }

    fn next_event(driver: &mut Driver) -> Event {
        loop {
            match driver.engine().poll_event() {
                Some(event) => return event,
                None => driver.run_once(None),
            }
        }
    }

    #[test]
    fn immediate_connect_failure_is_reported_without_sleeping() {
        let mut driver = driver(["unix:/no/such/socket"]);
        // Fail once, so that the node is in backoff.
        run_until_connect_fails(&mut driver);
        acquire(&mut driver);
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::NotAcquired { .. }), "{event:?}");
        assert_eq!(driver.counts().sleeps, 0);
    }

    #[test]
    fn immediate_write_failure_is_reported_without_sleeping() {
        let mut servers = Servers::start(1).unwrap();
        let link = std::env::temp_dir().join(format!("quorlock-driver-{}", std::process::id()));
        let mut driver = driver([format!("unix:{}", link.display())]);
        // Fail once first, so that the node backs off instead of reconnecting immediately after the
        // kill.
        run_until_connect_fails(&mut driver);
        symlink(servers[0].socket_path(), &link).unwrap();
        driver.await_quorum(clock::now(), TTL).unwrap();
        fs::remove_file(link).unwrap();
        servers[0].kill().unwrap();
        acquire(&mut driver);
        let before = driver.counts().sleeps;
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::NotAcquired { .. }), "{event:?}");
        assert_eq!(driver.counts().sleeps, before);
    }

    /// Requests two extensions of one lock. The first fails, because two of the three servers were
    /// killed. The second has a shorter TTL, so the driver must report the reduced validity before
    /// it writes that extension.
    #[test]
    fn shortened_validity_is_reported_before_the_extension_is_written() {
        let mut servers = Servers::start(3).unwrap();
        let mut driver = driver(servers.unix_urls());
        driver.await_quorum(clock::now(), TTL).unwrap();
        while !driver.engine().stats().nodes.iter().all(|node| node.ready) {
            driver.run_once(None);
        }
        acquire(&mut driver);
        let Event::Acquired { grant, .. } = next_event(&mut driver) else { panic!() };
        while driver.engine().nodes().is_awaiting() {
            driver.run_once(None);
        }
        servers[..2].iter_mut().for_each(|server| server.kill().unwrap());
        for ttl in [ttl(TTL), ttl(TTL / 2)] {
            driver.engine().extend(clock::now(), grant.lease, ttl, TTL).unwrap();
        }
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::Extended { result: Err(_), .. }), "{event:?}");
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::Shortened { .. }), "{event:?}");
        assert!(driver.engine().is_sending(), "the shorter extension must not be written yet");
    }
}
