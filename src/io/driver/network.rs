//! The sockets of an event loop, and the queue of I/O events from them.
//!
//! This module does not call the engine. A failure during a write is queued as an event like any
//! other, so it cannot change the engine's output while that is being written.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use mio::{Token, Waker, event::Event};

use super::{
    clock,
    link::{
        Link, LinkConfig, NODE_BITS, State,
        files::{FileContents, FileReader},
        resolve::Resolver,
    },
    rotation::{self, Rotations},
    sentinels::MasterStatus,
    socket::Target,
    system::Selector,
    tls::explained,
    transport::READS_PER_EVENT,
};
use crate::{
    config::{Address, Credentials, Host},
    error::{NodeError, ProtocolError},
    redlock::{
        connection::{Closing, Need, redial::Stage},
        util::NodeId,
    },
    types::Time,
};

/// A set of server connections (links) on one mio poll instance, with the helpers that read
/// password and certificate files and resolve host names for them. Each link is identified by a
/// `NodeId`, even if it leads to a cluster server or a sentinel instead of a Redlock node.
#[derive(Debug)]
pub(super) struct Network {
    selector: Selector,
    /// `true` if the last poll returned all the events that were ready.
    is_drained: bool,
    reader: FileReader,
    rotations: Option<Rotations>,
    resolver: Resolver,
    waker: Arc<Waker>,
    links: Vec<Link>,
    connect_timeout: Duration,
    /// Socket readiness that has been polled but not yet handled.
    ready: VecDeque<Readiness>,
    /// Readiness of sockets in a TLS handshake. Handshakes are CPU-intensive, so they are handled
    /// after all other sockets.
    handshakes: VecDeque<Readiness>,
    /// Number of TLS handshake steps that may run before the sockets are polled again.
    handshake_budget: usize,
    /// Events waiting to be returned by [`next`](Self::next), each with the ID of its connection.
    queue: VecDeque<(NodeId, IoEvent)>,
    input: Box<[u8]>,
    pub(super) counts: IoCounts,
}

/// An event on one server connection of a [`Network`].
#[derive(Debug)]
pub(super) enum IoEvent {
    /// The connection's password and certificate files were read. Carries the credentials if there
    /// is a password file.
    FilesRead(Option<Credentials>),
    /// The node's password file has changed.
    PasswordChanged(Credentials),
    /// The sentinels have reported a new master, and the connection now targets its address. The
    /// first master that they report also counts as new.
    MasterChanged(Box<str>),
    /// A connection attempt that was waiting for a host name lookup, or for the sentinels to report
    /// a master, has received the address.
    Resolved,
    Connected,
    /// This many bytes were read. [`Network::input`] returns them until the next event is taken.
    Input(usize),
    /// A node that is a Redis Cluster has replies or connection events for the engine. Such a node
    /// has no socket of its own. Its output comes from the in-process router that talks to the
    /// cluster's servers.
    RouterOutput,
    /// The connection attempt has started another TLS handshake, which needs a whole timeout.
    Restarted,
    /// The server has answered an abandoned connection after this long.
    AnsweredLate(Duration),
    /// The connection stays open but unused, because the sentinels have not confirmed the master.
    /// This repeats with each connect timeout, and the receiver must [ask](Network::ask_sentinels)
    /// them again.
    Suspended(NodeError),
    /// The connection was closed because it had received nothing, and a new one is needed at once.
    Replaced,
    /// The connection has failed or could not be established. The receiver must close it.
    Disconnected(NodeError),
}

/// Counts of an event loop's I/O operations, for tests and tuning. With TLS, reads and writes do
/// not map one to one to system calls.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct IoCounts {
    /// Polls for socket events.
    pub polls: u64,
    /// Polls with a non-zero timeout, which may have slept. The threads of a `Locker` sleep in a
    /// poll instance other than the event loop's, so their sleeps are not counted.
    pub sleeps: u64,
    /// Reads from sockets.
    pub reads: u64,
    /// Writes to sockets.
    pub writes: u64,
}

impl Network {
    pub(super) fn new(
        nodes: impl Iterator<Item = (NodeId, LinkConfig)>,
        connect_timeout: Duration,
    ) -> io::Result<Self> {
        let (selector, waker) = Selector::new(EVENTS_PER_POLL, WAKE)?;
        let link = |(node, link_config)| Link::new(node, link_config, &waker);
        Ok(Self {
            links: nodes.map(link).collect(),
            selector,
            is_drained: true,
            reader: FileReader::new(waker.clone()),
            rotations: None,
            resolver: Resolver::new(waker.clone()),
            waker,
            connect_timeout,
            ready: VecDeque::with_capacity(EVENTS_PER_POLL),
            handshakes: VecDeque::new(),
            handshake_budget: 0,
            queue: VecDeque::with_capacity(EVENTS_PER_POLL),
            input: vec![0; INPUT_BYTES].into(),
            counts: IoCounts::default(),
        })
    }

    /// Starts to report changes of the current links' password files.
    pub(super) fn watch_password_files(&mut self) -> io::Result<()> {
        let file = |link: &Link| Some((link.node, link.password_file.clone()?.file));
        self.rotations = Some(rotation::watch(self.links.iter().filter_map(file), &self.waker)?);
        Ok(())
    }

    pub(super) fn selector(&self) -> &Selector {
        &self.selector
    }

    /// Returns a waker that interrupts the current or next [`wait`](Self::wait).
    pub(super) fn waker(&self) -> Arc<Waker> {
        self.waker.clone()
    }

    /// Returns the reason why the connection to `node` does not use the latest TLS certificate
    /// files, if there is one.
    pub(super) fn stale_certificates(&self, node: NodeId) -> Option<Arc<str>> {
        self.links[node.index()].stale_certificates()
    }

    /// Returns the error for a timeout now, if the connection to `node` waits for a DNS lookup.
    pub(super) fn pending_lookup(&self, node: NodeId) -> Option<NodeError> {
        self.links[node.index()].pending_lookup()
    }

    /// Returns the error of the failed lookup, if `node` has connected to its last known address.
    /// The caller must then verify that the same server process answers.
    pub(super) fn lookup_error(&self, node: NodeId) -> Option<NodeError> {
        self.links[node.index()].lookup_error.clone()
    }

    /// Returns the [local address](super::socket::Socket::local_address) of the connection to `node`.
    pub(super) fn local_address(&self, node: NodeId) -> Option<Box<str>> {
        self.links[node.index()].local_address()
    }

    /// Returns how long the TLS handshake with `node` took, if it outlived its connection attempt.
    pub(super) fn tls_delay(&self, node: NodeId) -> Option<Duration> {
        self.links[node.index()].redial.tls_delay
    }

    /// Returns `true` if events are waiting to be handled, or if the last poll may have left some
    /// in the kernel.
    pub(super) fn has_pending(&self) -> bool {
        let has_read_all = self.ready.is_empty() && self.queue.is_empty();
        !has_read_all || !self.is_drained || !self.handshakes.is_empty()
    }

    /// Returns the time at which [`connect_due`](Self::connect_due) should next be called, to open
    /// or close a socket.
    pub(super) fn timeout(&self) -> Option<Time> {
        self.links.iter().filter_map(Link::next_at).min()
    }

    /// Polls the sockets, blocking for at most `timeout`. [`next`](Self::next) returns the
    /// resulting events.
    pub(super) fn wait(&mut self, timeout: Option<Duration>) {
        // No further event will report the TLS handshakes that are already queued.
        let timeout = if self.handshakes.is_empty() { timeout } else { Some(Duration::ZERO) };
        self.handshake_budget = 1;
        self.counts.polls += 1;
        self.counts.sleeps += u64::from(timeout != Some(Duration::ZERO));
        let queue = |event: &Event| self.ready.push_back(Readiness::from_event(event));
        self.is_drained = self.selector.poll(timeout, queue);
    }

    /// Makes [`next`](Self::next) return every reply that has arrived, even if its event has not.
    pub(super) fn catch_up(&mut self) {
        if !Selector::MAY_LAG {
            return;
        }
        for link in &self.links {
            if let State::Open(transport) = &link.state {
                self.ready.push_back(Readiness::readable(transport.socket.token()));
            }
        }
    }

    /// Lets all ready TLS handshakes advance before the next poll. Called before timeouts are
    /// handled, so that no handshake times out only because it was queued behind others.
    pub(super) fn unthrottle_handshakes(&mut self) {
        self.handshake_budget = self.handshakes.len() + 1;
    }

    /// Returns the next I/O event and the ID of its connection, reading from ready sockets as
    /// needed. Never blocks.
    #[inline]
    pub(super) fn next(&mut self) -> Option<(NodeId, IoEvent)> {
        while self.queue.is_empty() {
            match self.ready.pop_front() {
                Some(readiness) if readiness.token == WAKE => {
                    self.handle_file_reads();
                    self.handle_rotations();
                    self.handle_lookups();
                    self.handle_master_changes();
                }
                Some(readiness) => {
                    if let Some((node, len)) = self.handle_readiness(readiness) {
                        return Some((node, IoEvent::Input(len)));
                    }
                }
                // TLS handshakes come last, so that they do not delay replies.
                None if self.handshakes.is_empty() => return None,
                None => self.advance_tls_handshake()?,
            }
        }
        self.queue.pop_front()
    }

    /// Returns the bytes of the latest [`IoEvent::Input`].
    pub(super) fn input(&self, len: usize) -> &[u8] {
        &self.input[..len]
    }
}

// Connecting, writing and closing.
impl Network {
    /// Closes the connection to `node` and discards its queued events, except for `MasterChanged`.
    /// If the connection was stuck in a known step, such as reading its password file, returns an
    /// error that is more specific than a timeout.
    pub(super) fn close(&mut self, node: NodeId, closing: Closing) -> Option<NodeError> {
        self.queue.retain(|(id, event)| *id != node || matches!(event, IoEvent::MasterChanged(_)));
        self.set_closing(node, closing);
        self.links[node.index()].close(self.selector.registry())
    }

    /// Closes the connection to `node` after [`IoEvent::Disconnected`], and keeps its later events.
    pub(super) fn close_failed(&mut self, node: NodeId, closing: Closing) {
        let link = &mut self.links[node.index()];
        if let State::Failed(_) = link.state {
            link.set_closing(closing);
            link.close(self.selector.registry());
        }
    }

    /// Closes all sockets without changing their options or registrations, which a forked child
    /// shares with its parent.
    pub(super) fn drop_sockets(&mut self) {
        self.links.iter_mut().for_each(Link::drop_sockets);
    }

    /// Sets how the connection to `node` is closed if that happens before its next input.
    pub(super) fn set_closing(&mut self, node: NodeId, closing: Closing) {
        self.links[node.index()].set_closing(closing);
    }

    /// Stops using the password file of `node`, and discards any credentials that were read from
    /// that file and are still queued.
    pub(super) fn forget_password_file(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        link.password_file = None;
        link.was_read = true;
        self.queue
            .retain(|(id, event)| *id != node || !matches!(event, IoEvent::PasswordChanged(_)));
        for event in &mut self.queue {
            match event {
                (id, IoEvent::FilesRead(credentials)) if *id == node => *credentials = None,
                _ => {}
            }
        }
    }

    /// Continues the attempt to connect to `node` after [`IoEvent::FilesRead`] has reported that
    /// its password and certificate files were read.
    ///
    /// Returns `false` if the attempt has already ended. The next attempt then uses what was read.
    pub(super) fn resume_after_files(&mut self, node: NodeId) -> bool {
        let is_waiting = self.links[node.index()].is_reading();
        if is_waiting {
            self.continue_connect(node);
        }
        is_waiting
    }

    /// Starts to connect to `node`, whose connection must be closed. First reads its password and
    /// certificate files if [`Link::wants_files`] requires that.
    ///
    /// `need` takes the time since which the link has been down, if deadlines matter.
    pub(super) fn open(&mut self, node: NodeId, need: impl FnOnce(Option<Time>) -> Need) {
        let link = &mut self.links[node.index()];
        link.redial.begin_attempt(clock::now(), link.master_state.is_some(), need);
        if !link.wants_files() {
            return self.continue_connect(node);
        }
        link.state = State::ReadingFiles;
        if !std::mem::replace(&mut link.is_being_read, true)
            && let Err(error) = self.reader.read(node, link.password_file.clone(), link.tls.clone())
        {
            link.is_being_read = false;
            self.disconnected(node, error.into());
        }
    }

    /// Asks the sentinels of `node` for its master. See [`open`](Self::open) for `need`.
    pub(super) fn ask_sentinels(&mut self, node: NodeId, need: impl FnOnce(Option<Time>) -> Need) {
        self.links[node.index()].ask_sentinels(need);
    }

    /// Brings the next connections forward as far as the `latest` calls need them.
    #[inline]
    pub(super) fn hasten(&mut self, latest: Need) {
        for index in 0..self.links.len() {
            let link = &mut self.links[index];
            if !link.redial.works() && link.hasten(latest) {
                let node = link.node;
                self.queue.push_back((node, IoEvent::Restarted));
                self.connect(node);
            }
        }
    }

    /// Continues a connection attempt after any password and certificate files have been read.
    /// Connects if the server's address is known. Otherwise the attempt waits for a host name
    /// lookup, or for the sentinels to report a master.
    fn continue_connect(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        link.lookup_error = None;
        match link.follow_master() {
            Ok(Some(false)) => {}
            Ok(Some(true)) => {
                let master = link.address.to_string().into();
                self.queue.push_back((node, IoEvent::MasterChanged(master)));
            }
            Ok(None) => return link.state = State::AwaitingMaster,
            Err(error) => return self.disconnected(node, error),
        }
        let target = match &link.address {
            // A cluster has no connection of its own.
            Address::Cluster(_) | Address::Service(_) => return link.state = State::AwaitingMaster,
            Address::Unix(path) => Target::Unix(path.clone()),
            Address::Tcp { host: Host::Ip(ip), port } => Target::Tcp((*ip, *port).into()),
            Address::Tcp { host: Host::Name(name), .. } => {
                match self.resolver.resolve(name) {
                    Ok(None) => {
                        let fallback_at = clock::now().after(self.connect_timeout / 4);
                        link.state = State::Resolving { fallback_at };
                    }
                    Ok(Some(addresses)) => {
                        let registry = self.selector.registry();
                        link.resolved(addresses, clock::now(), self.connect_timeout, registry);
                        self.connect(node);
                    }
                    Err(error) => self.disconnected(node, error.into()),
                }
                return;
            }
        };
        link.race(vec![target], clock::now(), self.connect_timeout, self.selector.registry());
        self.connect(node);
    }

    /// Opens another socket to each host that has not accepted a connection in time, closes the
    /// silent connections that must be replaced, and reports the suspended ones.
    pub(super) fn connect_due(&mut self) {
        for index in 0..self.links.len() {
            let link = &mut self.links[index];
            let node = link.node;
            if link.next_at().is_none_or(|at| clock::now() < at) {
                continue;
            }
            if let State::Open(_) = link.state {
                self.close(node, Closing::Graceful);
                self.queue.push_back((node, IoEvent::Replaced));
            } else if let Some(why) = link.report_suspension(clock::now()) {
                self.queue.push_back((node, IoEvent::Suspended(why)));
            } else {
                self.connect(node);
            }
        }
    }

    /// Writes as much as the connection to `node` accepts, and returns the number of bytes written.
    /// Writes nothing to a Sentinel master that the sentinels have replaced or have not confirmed
    /// recently.
    #[inline(always)] // Saves a call for each node.
    pub(super) fn write(&mut self, node: NodeId, bytes: &[u8]) -> usize {
        self.check_master(node);
        let State::Open(transport) = &mut self.links[node.index()].state else {
            return 0;
        };
        if transport.write_error.is_some() || !transport.socket.is_writable() {
            return 0;
        }
        self.counts.writes += 1;
        let (written, is_broken) = transport.write(bytes, self.selector.registry());
        if is_broken {
            // Read what the peer has already sent before reporting the failure.
            self.ready.push_back(Readiness::closed(transport.socket.token()));
        }
        #[cfg(feature = "testing")]
        if transport.socket.has_replies() {
            self.ready.push_back(Readiness::readable(transport.socket.token()));
        }
        written
    }
}

// Links to the servers of a cluster.
impl Network {
    /// Adds a closed connection for one server of a cluster and returns its ID, or `None` if there
    /// are no IDs left.
    pub(super) fn add(&mut self, link_config: LinkConfig) -> Option<NodeId> {
        let node = NodeId::at(self.links.len()).filter(|node| node.index() >> NODE_BITS == 0)?;
        self.links.push(Link::new(node, link_config, &self.waker));
        Some(node)
    }

    /// Sets the address to use for future connections to `node`.
    pub(super) fn set_address(&mut self, node: NodeId, address: Address) -> Result<(), NodeError> {
        self.links[node.index()].set_address(address)
    }

    /// Queues a `RouterOutput` event for `node`, which is a Redis Cluster. The driver responds by
    /// passing the cluster's pending replies and connection events to the engine.
    pub(super) fn notify_router_output(&mut self, node: NodeId) {
        self.queue.push_back((node, IoEvent::RouterOutput));
    }
}

// Results from the file, resolver and sentinel threads.
impl Network {
    /// Returns how long the server that `node` connects to has been the master, according to a
    /// majority of the sentinels. Returns zero if that is unknown or the node has no sentinels.
    pub(super) fn tenure(&self, node: NodeId) -> Duration {
        let link = &self.links[node.index()];
        match link.master_status() {
            Some(MasterStatus::Master(master))
                if master.address == link.address && master.is_trusted() =>
            {
                master.tenure
            }
            _ => Duration::ZERO,
        }
    }

    /// Returns a warning if the sentinel addresses in the URL of `node` do not match the sentinels
    /// that reply, for example if two addresses lead to the same sentinel.
    pub(super) fn sentinel_warning(&self, node: NodeId) -> Option<Box<str>> {
        self.links[node.index()].master_state.as_ref()?.warning()
    }

    /// Handles finished reads of password and certificate files. Contents that arrive too late for
    /// their connection attempt are kept for the next attempt.
    #[cold]
    fn handle_file_reads(&mut self) {
        while let Some(FileContents { node, credentials, tls }) = self.reader.poll() {
            let link = &mut self.links[node.index()];
            link.is_being_read = false;
            link.tls = tls;
            let credentials = if link.password_file.is_some() { credentials } else { None };
            match credentials.transpose() {
                Ok(credentials) => {
                    link.was_read = true;
                    if let Some((file, read)) =
                        link.password_file.as_mut().zip(credentials.as_ref())
                    {
                        file.current.clone_from(&read.password);
                    }
                    self.queue.push_back((node, IoEvent::FilesRead(credentials)));
                }
                Err(error) if link.is_reading() => self.disconnected(node, error),
                Err(_) => {}
            }
        }
    }

    #[cold]
    fn handle_rotations(&mut self) {
        for (node, password) in self.rotations.iter().flat_map(Rotations::try_iter) {
            let file = self.links[node.index()].password_file.as_mut();
            let changed = file.and_then(|file| file.rotate(password));
            self.queue.extend(changed.map(|it| (node, IoEvent::PasswordChanged(it))));
        }
    }

    /// Handles finished host name lookups, by continuing or failing the connection attempts that
    /// are still waiting for them.
    #[cold]
    fn handle_lookups(&mut self) {
        while let Some((host, addresses)) = self.resolver.poll() {
            for index in 0..self.links.len() {
                let link = &mut self.links[index];
                let node = link.node;
                if !link.is_resolving(&host) {
                    continue;
                }
                let registry = self.selector.registry();
                match addresses.clone() {
                    Ok(addresses) => {
                        self.queue.push_back((node, IoEvent::Resolved));
                        link.close(registry);
                        link.resolved(addresses, clock::now(), self.connect_timeout, registry);
                        self.connect(node);
                    }
                    Err(error) => match link.fall_back(error, clock::now(), registry) {
                        Ok(()) => self.connect(node),
                        Err(error) => self.disconnected(node, error),
                    },
                }
            }
        }
    }

    /// Applies the sentinels' latest reports on which server is the master. Resumes the connection
    /// attempts that were waiting for such a report. Disconnects from a master if the sentinels
    /// have replaced it or have not confirmed it recently.
    #[cold]
    fn handle_master_changes(&mut self) {
        for index in 0..self.links.len() {
            let link = &self.links[index];
            let node = link.node;
            match (&link.state, link.master_status()) {
                (_, None) | (State::Closed | State::Failed(_) | State::ReadingFiles, _) => {}
                (State::AwaitingMaster, Some(MasterStatus::Pending(_))) => {}
                (State::AwaitingMaster, Some(MasterStatus::Unavailable(error))) => {
                    self.disconnected(node, error)
                }
                (State::AwaitingMaster, Some(MasterStatus::Master(_))) => {
                    self.queue.push_back((node, IoEvent::Resolved));
                    self.continue_connect(node);
                }
                (State::Suspended { .. }, Some(MasterStatus::Unavailable(error)))
                    if error.is_permanent() =>
                {
                    self.disconnected(node, error)
                }
                (State::Suspended { .. }, Some(MasterStatus::Master(master))) => {
                    match self.links[index].resume(master) {
                        // The socket's events were ignored in the meantime.
                        Ok(token) => {
                            self.ready.push_back(Readiness {
                                writable: true,
                                ..Readiness::closed(token)
                            });
                        }
                        Err(why) => self.disconnected(node, why),
                    }
                }
                _ => self.check_master(node),
            }
        }
    }

    /// Stops using the connection to `node` if it leads to a master that is no longer trusted.
    #[inline]
    fn check_master(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        if let Some(why) = link.untrusted_master_error()
            && !link.suspend()
        {
            self.disconnected(node, why);
        }
    }
}

// Handling socket readiness.
impl Network {
    /// Handles an event for a socket. If that reads input, returns the connection's ID and the
    /// number of bytes.
    #[inline]
    fn handle_readiness(&mut self, readiness: Readiness) -> Option<(NodeId, usize)> {
        let link = self.links.get_mut(readiness.node())?;
        let node = link.node;
        let Some(transport) = link.transport(readiness.token) else {
            self.handle_connecting(node, readiness);
            return None;
        };
        if readiness.writable && transport.on_writable(self.selector.registry()) {
            self.ready.push_back(Readiness::closed(readiness.token));
        }
        Some((node, readiness.readable.then(|| self.read(node, readiness))??))
    }

    /// Handles an event for a socket that is not an open transport.
    #[cold]
    fn handle_connecting(&mut self, node: NodeId, readiness: Readiness) {
        let link = &mut self.links[node.index()];
        if link.tokens(Stage::Canary).any(|it| it == readiness.token) {
            let delay = link.read_canary(readiness.token, self.selector.registry());
            self.queue.extend(delay.map(|delay| (node, IoEvent::AnsweredLate(delay))));
        } else if link.is_in_tls_handshake(readiness.token) {
            self.handshakes.push_back(readiness);
        } else if !link.finish_connect(readiness.token, self.selector.registry()) {
            self.connect(node);
        } else if link.is_in_tls_handshake(readiness.token) {
            self.handshakes.push_back(readiness);
        } else {
            self.queue.push_back((node, IoEvent::Connected));
        }
    }

    /// Advances one queued TLS handshake. Returns `None` if none is queued, or if no more handshake
    /// steps are allowed until the sockets have been polled again.
    #[inline(never)] // Keeps `next` small.
    fn advance_tls_handshake(&mut self) -> Option<()> {
        self.handshake_budget = self.handshake_budget.checked_sub(1)?;
        let readiness = self.handshakes.pop_front()?;
        let link = &mut self.links[readiness.node()];
        let node = link.node;
        if !link.is_in_tls_handshake(readiness.token) {
            return Some(());
        }
        match link.advance_tls(readiness.token, self.selector.registry()) {
            Ok(false) => {}
            Ok(true) => {
                self.queue.push_back((node, IoEvent::Connected));
                // Application data may have arrived together with the end of the handshake.
                self.ready.push_back(Readiness { readable: true, ..readiness });
            }
            Err(error) => {
                // Another server may have taken over the last known address.
                let error = link.lookup_error.clone().unwrap_or(error);
                self.disconnected(node, error);
            }
        }
        Some(())
    }

    /// Reads once from the connection to `node`, and returns the number of bytes if there were any.
    ///
    /// Queues another read if this one filled the buffer, or if the peer has closed the connection.
    /// A read that does not fill the buffer has emptied the socket.
    #[inline]
    fn read(&mut self, node: NodeId, readiness: Readiness) -> Option<usize> {
        // A connection can be suspended only before its first reply.
        if !self.links[node.index()].redial.works() {
            self.check_master(node);
        }
        let State::Open(transport) = &mut self.links[node.index()].state else {
            return None;
        };
        if readiness.reads >= READS_PER_EVENT {
            // No command of this client has a reply of several megabytes.
            self.disconnected(node, ProtocolError::ReplyTooLarge.into());
            return None;
        }
        let again = Readiness { reads: readiness.reads + 1, ..readiness };
        self.counts.reads += 1;
        match transport.read(&mut self.input) {
            Ok((0, _)) => self.disconnected(node, NodeError::Closed),
            Ok((len, may_be_more)) => {
                let is_first = !std::mem::replace(&mut transport.has_received, true);
                // If rearming fails, the next read reports that.
                if may_be_more
                    || readiness.closed
                    || transport.socket.rearm(self.selector.registry()).is_err()
                {
                    self.ready.push_front(again);
                }
                if is_first {
                    self.links[node.index()].record_reply(self.selector.registry());
                }
                return Some(len);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.ready.push_front(again)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if let Some(error) = transport.write_error.take() {
                    self.disconnected(node, error);
                }
            }
            Err(error) => self.disconnected(node, explained(error)),
        }
        None
    }

    /// Opens sockets to those addresses of `node` that are due to be tried, if a connection attempt
    /// is in progress.
    fn connect(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        if let Err(error) = link.connect(clock::now(), self.selector.registry()) {
            return self.disconnected(node, error);
        }
        // The events of a TLS handshake are ignored between two attempts.
        self.handshakes.extend(link.tokens(Stage::TlsHandshake).map(Readiness::readable));
    }

    /// Stops using the connection to `node` and queues a `Disconnected` event with `error`.
    #[cold]
    pub(super) fn disconnected(&mut self, node: NodeId, error: NodeError) {
        self.links[node.index()].fail(self.selector.registry());
        self.queue.push_back((node, IoEvent::Disconnected(error)));
    }
}

/// An owned copy of a mio event, which can be queued.
#[derive(Clone, Copy, Debug)]
struct Readiness {
    token: Token,
    readable: bool,
    writable: bool,
    closed: bool,
    /// Number of reads already made for this event.
    reads: u32,
}

impl Readiness {
    fn from_event(event: &Event) -> Self {
        let closed = event.is_read_closed() || event.is_error();
        Self {
            token: event.token(),
            readable: event.is_readable() || closed,
            writable: event.is_writable(),
            closed,
            reads: 0,
        }
    }

    /// Returns the index, in `Network::links`, of the connection that the event is for.
    fn node(&self) -> usize {
        self.token.0 & ((1 << NODE_BITS) - 1)
    }

    /// Returns a synthetic event for a socket that has data to read.
    fn readable(token: Token) -> Self {
        Self { closed: false, ..Self::closed(token) }
    }

    /// Returns a synthetic event for a socket that the peer has closed.
    fn closed(token: Token) -> Self {
        Self { token, readable: true, writable: false, closed: true, reads: 0 }
    }
}

const WAKE: Token = Token(usize::MAX);

/// Maximum number of events that one poll returns: one for each of 15 nodes, and one for the waker.
/// If a poll returns this many, the sockets are polled again.
const EVENTS_PER_POLL: usize = 16;
/// Size of the read buffer. Most replies are a few bytes, and the replies to the connection
/// handshake usually fit too.
const INPUT_BYTES: usize = 16 * 1024;
