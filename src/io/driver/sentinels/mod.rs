//! Tracks the master of a node that is managed by Redis Sentinel.
//!
//! Each such node has a monitor thread, because the locker's own event loop may not run for a long
//! time. The thread queries the sentinels on each connection attempt, every two seconds, and when
//! one announces a failover. It queries all of them in parallel over persistent connections, so an
//! unresponsive minority causes no delay. It exits when the last [`MasterState`] is dropped.

mod census;
mod master_state;

use std::{borrow::Cow, io, thread, time::Duration};

pub(crate) use self::census::Census;
use self::master_state::MasterPublisher;
pub(super) use self::master_state::{Master, MasterState, MasterStatus};
use super::{
    clock,
    link::{LinkConfig, files::PasswordFile, resolve::pending_lookup},
    network::{IoEvent, Network},
    tls::Client,
};
use crate::{
    config::{Address, NodeConfig},
    error::{NodeError, ProtocolError},
    redlock::{
        connection::{Closing, LateHandshake, Need, Patience},
        rules::{MasterReports, STALE_MASTER_WINDOW},
        util::NodeId,
        wire::failover::sentinel::{Details, HostPort, Sentinel, SentinelMessage},
    },
    types::Time,
};

/// Starts a thread that keeps querying the sentinels of `node` for its current master, or returns
/// `None` if the node has no sentinels. Each sentinel has `timeout` to reply.
pub(super) fn start_monitor(
    node: &NodeConfig,
    timeout: Duration,
) -> io::Result<Option<MasterState>> {
    let sentinels = node.sentinels();
    if sentinels.is_empty() {
        return Ok(None);
    }
    let master_state = MasterState::new();
    let publisher = master_state.publisher();
    let node = node.clone();
    let run = move || {
        while publisher.has_readers() {
            match SentinelMonitor::new(&node, &sentinels, timeout) {
                Ok(monitor) => return monitor.run(&publisher),
                Err(error) => publisher.publish(Err(error)),
            }
            thread::sleep(QUERY_INTERVAL);
        }
    };
    thread::Builder::new().name("quorlock-sentinel".into()).spawn(run)?;
    Ok(Some(master_state))
}

/// Returns the configuration of `node` with its current master's address, blocking for at most
/// `timeout` to query the sentinels. A node without sentinels is returned unchanged.
pub(crate) fn resolve_master(
    node: &NodeConfig,
    timeout: Duration,
) -> Result<Cow<'_, NodeConfig>, NodeError> {
    let until = clock::now().after(timeout);
    let Some(master_state) = start_monitor(node, timeout)? else {
        return Ok(Cow::Borrowed(node));
    };
    let master = master_state.wait(until).map_err(|error| match error {
        NodeError::Timeout => pending_lookup(node.address()).unwrap_or(error),
        error => error,
    })?;
    let mut node = node.with_master(master.address);
    node.tenure = master.tenure;
    Ok(Cow::Owned(node))
}

/// Starts to find out which sentinels are behind the sentinel addresses of `node`. Returns a
/// function that waits for the replies.
///
/// Each address is queried over several connections, because it may be a load balancer in front of
/// several sentinels.
pub(crate) fn start_census(node: &NodeConfig, timeout: Duration) -> impl FnOnce() -> Census {
    let deadline = clock::now().after(timeout);
    let monitors: Vec<_> =
        (0..CENSUS_CONNECTIONS).filter_map(|_| start_monitor(node, timeout).ok()?).collect();
    move || {
        let parts = monitors.iter().map(|monitor| monitor.wait_for_census(deadline));
        parts.fold(Census::default(), Census::merge)
    }
}

/// Number of connections opened to each sentinel address, to detect an address that leads to
/// several sentinels. If an address balances randomly over three sentinels, the chance that all
/// four connections reach the same one is 1 in 27.
const CENSUS_CONNECTIONS: usize = 4;

/// The event loop of a monitor thread, which queries the sentinels of one node.
struct SentinelMonitor {
    service: Box<str>,
    network: Network,
    peers: Vec<Peer>,
    reports: MasterReports<Address>,
    /// Time that each sentinel has to accept a connection and reply.
    timeout: Duration,
    /// Time at which all sentinels are next queried.
    next_at: Time,
    /// The latest request for the master, and when it lapses. A client renews its request with
    /// each connection attempt.
    request: Option<(Need, Time)>,
}

/// The monitor's connection to one sentinel.
struct Peer {
    name: Box<str>,
    node: NodeId,
    sentinel: Sentinel,
    is_connected: bool,
    /// Extra information that the sentinel last reported on this connection, such as its own run
    /// ID. `None` unless the sentinel's last reply named a master.
    details: Option<Details>,
    /// The run ID of the sentinel that last replied at this address.
    run_id: Option<Box<str>>,
    /// Deadline for the reply to the outstanding query, if there is one.
    deadline: Option<Time>,
    /// The extra time for replies after a slow TLS handshake. Other delays earn none, because a
    /// lost query must be repeated while the last reply is still trusted.
    patience: Patience,
    /// The reason why the last query failed, if it did.
    error: Option<NodeError>,
}

impl SentinelMonitor {
    fn new(
        node: &NodeConfig,
        sentinels: &[NodeConfig],
        timeout: Duration,
    ) -> Result<Self, NodeError> {
        let service = node.name().rsplit('/').next().unwrap_or_default();
        let ids = NodeId::all(u8::try_from(sentinels.len()).unwrap_or(u8::MAX));
        let mut links = Vec::new();
        for sentinel in sentinels {
            let client = |tls| Client::new(tls, sentinel.address());
            let client = sentinel.tls.as_ref().map(client).transpose();
            links.push(LinkConfig {
                address: sentinel.address().clone(),
                connect_timeout: timeout,
                tls: client.map_err(|error| NodeError::Config(error.to_string().into()))?,
                password_file: PasswordFile::of(sentinel),
                master_state: None,
            });
        }
        let peer = |(sentinel, node): (&NodeConfig, NodeId)| Peer {
            name: sentinel.name().into(),
            node,
            sentinel: Sentinel::new(service, sentinel.credentials.clone()),
            is_connected: false,
            details: None,
            run_id: None,
            deadline: None,
            patience: Patience::default(),
            error: None,
        };
        Ok(Self {
            service: service.into(),
            network: Network::new(ids.clone().zip(links), timeout)?,
            peers: sentinels.iter().zip(ids).map(peer).collect(),
            reports: MasterReports::new(sentinels.len()),
            timeout,
            next_at: clock::now(),
            request: None,
        })
    }

    fn run(mut self, publisher: &MasterPublisher) {
        publisher.set_monitor_waker(self.network.waker());
        while publisher.has_readers() {
            let now = clock::now();
            let request = publisher.take_refresh_request();
            if let Some(request) = request {
                // The request must outlast a query that is outstanding.
                self.request = Some((request, now.after(self.timeout.saturating_mul(2))));
            }
            self.request.take_if(|(_, until)| *until <= now);
            let need = self.request.map_or(Need::NONE, |(need, _)| need);
            self.network.hasten(Need { by: request.map_or(Time::NEVER, |new| new.by), ..need });
            if request.is_some() || now >= self.next_at {
                self.query_all(now, need);
            }
            let has_timed_out = self.expire_queries(now);
            if now >= self.next_at {
                self.query_all(now, need);
            }
            self.network.connect_due();
            for Peer { node, sentinel, .. } in &mut self.peers {
                sentinel.wrote(self.network.write(*node, sentinel.outgoing()));
            }
            publisher.set_census(self.census());
            if let Some(verdict) = self.verdict(now) {
                publisher.publish(verdict);
            }
            // The next query follows the verdict, which would otherwise never report a timeout.
            if has_timed_out && need.is_urgent {
                self.next_at = now;
            }
            let deadlines = self.peers.iter().filter_map(|peer| peer.deadline);
            let due = deadlines.chain(self.network.timeout()).fold(self.next_at, Time::min);
            self.network.wait(Some(clock::nap_until(due)));
            while let Some((node, event)) = self.network.next() {
                self.handle_io_event(node, event);
            }
        }
    }

    fn query_all(&mut self, now: Time, need: Need) {
        self.next_at = now.after(QUERY_INTERVAL);
        for peer in self.peers.iter_mut().filter(|peer| peer.deadline.is_none()) {
            let deadline = now.after(self.timeout);
            if peer.is_connected {
                peer.deadline = Some(peer.patience.extend(deadline));
                peer.query(now);
            } else {
                peer.deadline = Some(deadline);
                self.network.open(peer.node, |_| need);
            }
        }
    }

    /// Fails the queries that are overdue. Returns `true` if there were any.
    fn expire_queries(&mut self, now: Time) -> bool {
        let mut has_timed_out = false;
        for index in 0..self.peers.len() {
            let Peer { node, deadline, .. } = self.peers[index];
            if deadline.is_some_and(|deadline| deadline <= now) {
                let why = self.network.close(node, Closing::Graceful);
                self.record_failure(now, node, why.unwrap_or(NodeError::Timeout));
                has_timed_out = true;
            }
        }
        has_timed_out
    }

    /// Records that the connection to the sentinel `node` was closed because of `error`.
    ///
    /// A query that fails on a connection that has worked is repeated at once. The connection may
    /// have been dropped while it was idle, or this process may have been frozen.
    fn record_failure(&mut self, now: Time, node: NodeId, error: NodeError) {
        let peer = &mut self.peers[node.index()];
        if peer.details.is_some() && peer.deadline.is_some() {
            self.next_at = now;
        }
        peer.details = None;
        peer.is_connected = false;
        peer.deadline = None;
        peer.error = Some(error);
    }

    fn handle_io_event(&mut self, node: NodeId, event: IoEvent) {
        let now = clock::now();
        let peer = &mut self.peers[node.index()];
        match event {
            IoEvent::FilesRead(credentials) => {
                credentials.into_iter().for_each(|it| peer.sentinel.set_credentials(it));
                self.network.resume_after_files(node);
            }
            IoEvent::Restarted => peer.deadline = Some(now.after(self.timeout)),
            IoEvent::Replaced => self.record_failure(now, node, NodeError::Timeout),
            IoEvent::AnsweredLate(_)
            | IoEvent::MasterChanged(_)
            | IoEvent::PasswordChanged(_)
            | IoEvent::Resolved
            | IoEvent::RouterOutput
            | IoEvent::Suspended(_) => {}
            IoEvent::Connected => {
                if let Some(delay) = self.network.tls_delay(node) {
                    peer.patience.record_late(now, LateHandshake::Tls(delay), self.timeout);
                    peer.deadline = Some(peer.patience.extend(now.after(self.timeout)));
                }
                peer.is_connected = true;
                peer.sentinel.start_handshake();
                peer.query(now);
            }
            IoEvent::Input(len) => {
                if let Err(error) = self.handle_input(now, node, len) {
                    self.network.close(node, Closing::Graceful);
                    self.record_failure(now, node, error);
                }
            }
            IoEvent::Disconnected(error) => {
                self.network.close_failed(node, Closing::Graceful);
                self.record_failure(now, node, error);
            }
        }
    }

    fn handle_input(&mut self, now: Time, node: NodeId, len: usize) -> Result<(), NodeError> {
        let peer = &mut self.peers[node.index()];
        peer.sentinel.feed(self.network.input(len))?;
        while let Some(message) = peer.sentinel.next_message()? {
            match message {
                SentinelMessage::Master { master, requested_at } => {
                    let address = |(host, port): HostPort| {
                        Address::from_reported(&host, port).ok_or(ProtocolError::UnexpectedReply)
                    };
                    let details = peer.sentinel.details();
                    if details.run_id.is_none() || details.run_id != peer.run_id {
                        self.network.lookup_error(node).map_or(Ok(()), Err)?;
                        peer.run_id.clone_from(&details.run_id);
                    }
                    let tenure = master.as_ref().map_or(Duration::ZERO, |it| details.tenure_of(it));
                    let master = master.map(address).transpose()?;
                    peer.details = master.is_some().then(|| details.clone());
                    self.reports.record(node.index(), master, requested_at, tenure);
                    peer.patience.record_reply(now, || Some(now.since(requested_at)), self.timeout);
                    peer.deadline = None;
                    peer.error = None;
                    // A sentinel gets no query while one is outstanding, so the next may be overdue.
                    self.next_at = self.next_at.min(requested_at.after(QUERY_INTERVAL));
                }
                SentinelMessage::Switched => self.next_at = now,
            }
        }
        Ok(())
    }

    fn census(&self) -> Census {
        let reply = |peer: &Peer| Some((peer.name.clone(), peer.details.clone()?));
        Census {
            listed: self.peers.len(),
            replies: self.peers.iter().filter_map(reply).collect(),
            is_complete: self.peers.iter().all(|peer| peer.deadline.is_none()),
        }
    }

    /// Decides which server is the master, from the sentinels' replies so far. Returns:
    ///
    /// - `Some(Ok(..))` if a majority of the sentinels reports the same master. The values are its
    ///   address, the time until which it may be used, and how long the majority has reported it.
    /// - `None` if it is too early to tell: replies are outstanding, and a majority of the
    ///   sentinels has replied or may still reply.
    /// - `Some(Err(..))` otherwise.
    fn verdict(&self, now: Time) -> Option<Result<(&Address, Time, Duration), NodeError>> {
        let master = self.reports.master(STALE_MASTER_WINDOW).filter(|(_, until)| now < *until);
        if let Some((master, until)) = master {
            let tenure = self.reports.tenure(master, now, STALE_MASTER_WINDOW);
            return Some(Ok((master, until, tenure)));
        }
        let open = self.peers.iter().filter(|peer| peer.deadline.is_some()).count();
        let replied = self.peers.iter().filter(|peer| peer.has_replied()).count();
        (open == 0 || open + replied <= self.peers.len() / 2).then(|| Err(self.no_master_error()))
    }

    /// Returns an error that explains why no master has a majority.
    fn no_master_error(&self) -> NodeError {
        let Self { service, peers, reports, .. } = self;
        if reports.is_unknown() {
            return NodeError::Config(
                format!("the sentinels do not monitor a service named {service}").into(),
            );
        }
        let errors = || peers.iter().filter_map(|peer| Some((&peer.name, peer.error.as_ref()?)));
        let permanent: Vec<_> = errors().filter(|(_, error)| error.is_permanent()).collect();
        if permanent.len() > peers.len() / 2 {
            let (name, error) = &permanent[0];
            let hint = match error {
                NodeError::Auth(_) => {
                    "; sentinels have their own login: set sentinel_pass in the URL"
                }
                _ => "",
            };
            return NodeError::Config(format!("sentinel {name}: {error}{hint}").into());
        }
        let errors: String = errors().map(|(name, error)| format!("; {name}: {error:#}")).collect();
        io::Error::other(format!("no majority of the sentinels reports a master{errors}")).into()
    }
}

impl Peer {
    /// Queries the sentinel for its [`Details`] and for the master's address. The details are
    /// requested first, so that they are current when the address arrives.
    fn query(&mut self, now: Time) {
        self.sentinel.request_details();
        self.sentinel.request_master(now);
    }

    fn has_replied(&self) -> bool {
        self.deadline.is_none() && self.error.is_none()
    }
}

/// Interval at which the sentinels are queried for the master. A reply is trusted until five
/// seconds after the query was sent ([`STALE_MASTER_WINDOW`]). With the default connect timeout,
/// that leaves time for another query if one goes unanswered.
const QUERY_INTERVAL: Duration = Duration::from_secs(2);
