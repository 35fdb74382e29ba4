//! N nodes as sockets. Does what it is told, and says what has come, one thing at a time.
//!
//! It does not know the engine, so that nothing which goes wrong while bytes are written can change what is to be
//! written: a failure is noted, and comes like everything else.

mod answers;
mod arrival;
mod members;
mod readiness;

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use mio::{Events, Poll, Token, Waker};

pub(super) use self::arrival::Arrival;
use self::readiness::Readiness;
#[cfg(feature = "tokio")]
use super::watch::Arrivals;
use super::{
    clock,
    files::Reader,
    link::{Link, Place, State},
    resolve::Resolver,
    socket::Target,
    tls::explained,
    watch::Watch,
};
use crate::{
    config::{Address, Host},
    error::{NodeError, ProtocolError},
    redlock::util::nodes::NodeId,
    types::time::Time,
};

#[derive(Debug)]
pub(super) struct Network {
    poll: Poll,
    events: Events,
    /// Whether the last wait has brought all that there was.
    is_drained: bool,
    reader: Reader,
    resolver: Resolver,
    waker: Arc<Waker>,
    links: Vec<Link>,
    connect_timeout: Duration,
    /// What the last wait has brought and nobody has acted on yet.
    ready: VecDeque<Readiness>,
    /// The same for nodes that we shake hands with, which takes computing: each waits for its turn.
    handshakes: VecDeque<Readiness>,
    /// How many of those may go on before there is another look at what has come.
    handshakes_due: usize,
    /// What has come of that, or went wrong at once.
    arrivals: VecDeque<Arrival>,
    input: Box<[u8]>,
    counts: IoCounts,
}

/// System calls made, for tests and tuning.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct IoCounts {
    /// Waits for events.
    pub polls: u64,
    /// Those of them that were ready to sleep.
    pub sleeps: u64,
    /// Reads from sockets.
    pub reads: u64,
    /// Writes to sockets.
    pub writes: u64,
}

impl Network {
    pub(super) fn new(
        nodes: impl Iterator<Item = (NodeId, Place)>,
        connect_timeout: Duration,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let link = |(node, place)| Link::new(node, place, &waker);
        Ok(Self {
            links: nodes.map(link).collect(),
            poll,
            events: Events::with_capacity(EVENTS_PER_TURN),
            is_drained: true,
            reader: Reader::new(waker.clone()),
            resolver: Resolver::new(waker.clone()),
            waker,
            connect_timeout,
            ready: VecDeque::with_capacity(EVENTS_PER_TURN),
            handshakes: VecDeque::new(),
            handshakes_due: 0,
            arrivals: VecDeque::with_capacity(EVENTS_PER_TURN),
            input: vec![0; INPUT_BYTES].into(),
            counts: IoCounts::default(),
        })
    }

    /// A place to sleep until something comes, while others use the sockets.
    pub(super) fn watch(&self) -> io::Result<Watch> {
        Watch::new(&self.poll)
    }

    #[cfg(feature = "tokio")]
    pub(super) fn arrivals(&self, runtime: &tokio::runtime::Handle) -> io::Result<Arrivals> {
        Arrivals::new(&self.poll, runtime)
    }

    /// Ends the next wait.
    pub(super) fn waker(&self) -> Arc<Waker> {
        self.waker.clone()
    }

    pub(super) fn counts(&self) -> IoCounts {
        self.counts
    }

    /// Why certificates that were renewed are not in use, if they are not.
    pub(super) fn stale_certificates(&self, node: NodeId) -> Option<Arc<str>> {
        self.links[node.index()].stale_certificates()
    }

    /// Whether there is something that [`next`](Self::next) has not looked at, or may be more than it can know of.
    pub(super) fn has_come(&self) -> bool {
        let has_read_all = self.ready.is_empty() && self.arrivals.is_empty();
        !has_read_all || !self.is_drained || !self.handshakes.is_empty()
    }

    /// When a node's next address is to be tried, by [`connect_on`](Self::connect_on).
    pub(super) fn timeout(&self) -> Option<Time> {
        self.links.iter().filter_map(Link::next_at).min()
    }

    /// Waits for what comes.
    pub(super) fn wait(&mut self, timeout: Option<Duration>) {
        self.handshakes_due = 1;
        self.counts.polls += 1;
        self.counts.sleeps += u64::from(timeout != Some(Duration::ZERO));
        // An interrupted wait is one in which nothing came. No other error can come of a valid poll, and
        // if it does, the deadlines still hold.
        self.is_drained = self.poll.poll(&mut self.events, timeout).is_ok();
        if self.is_drained {
            let before = self.ready.len();
            self.ready.extend(self.events.iter().map(Readiness::of));
            self.is_drained = self.ready.len() - before < EVENTS_PER_TURN;
        }
    }

    /// Something is due: no handshake that can go on is to be late for the others.
    pub(super) fn hurry(&mut self) {
        self.handshakes_due = self.handshakes.len() + 1;
    }

    pub(super) fn next(&mut self) -> Option<Arrival> {
        while self.arrivals.is_empty() {
            match self.ready.pop_front() {
                Some(readiness) if readiness.token == WAKE => {
                    self.take_contents();
                    self.take_addresses();
                    self.take_masters();
                }
                Some(readiness) => self.act_on(readiness),
                // After all that others wait for.
                None => self.shake_hands()?,
            }
        }
        self.arrivals.pop_front()
    }

    /// The bytes of an [`Arrival::Input`].
    pub(super) fn input(&self, len: usize) -> &[u8] {
        &self.input[..len]
    }
}

// What is to be done.
impl Network {
    /// Drops what there is of a connection, and what has come of it. Says why nothing has, if that can be told.
    pub(super) fn close(&mut self, node: NodeId) -> Option<NodeError> {
        let stays = |it: &Arrival| it.node() != node || matches!(it, Arrival::Led(..));
        self.arrivals.retain(stays);
        self.links[node.index()].close(self.poll.registry())
    }

    /// From now on nothing is read of who we are to a node, and what was read counts no more.
    pub(super) fn forget_login(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        (link.login, link.was_read) = (None, true);
        for arrival in &mut self.arrivals {
            match arrival {
                Arrival::Read(of, credentials) if *of == node => *credentials = None,
                _ => {}
            }
        }
    }

    /// Whether connecting to a node waits for what is in its files.
    pub(super) fn is_reading(&self, node: NodeId) -> bool {
        self.links[node.index()].is_reading()
    }

    /// Begins to connect to a node that is closed: reads what that takes first, if it is in files.
    pub(super) fn open(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        if !link.wants_files() {
            return self.go_on(node);
        }
        link.state = State::Reading;
        if !std::mem::replace(&mut link.is_being_read, true) {
            if let Err(error) = self.reader.read(node, link.login.clone(), link.tls.clone()) {
                link.is_being_read = false;
                self.disconnected(node, error.into());
            }
        }
    }

    /// Goes on with that, as far as it is known which server to connect to.
    pub(super) fn go_on(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        match link.follow() {
            Ok(Some(false)) => {}
            Ok(Some(true)) => {
                let master = link.address.to_string().into();
                self.arrivals.push_back(Arrival::Led(node, master));
            }
            Ok(None) => return link.state = State::Asking,
            Err(error) => return self.disconnected(node, error),
        }
        let target = match &link.address {
            // A cluster has no connection of its own.
            Address::Cluster(_) | Address::Service(_) => return link.state = State::Asking,
            Address::Unix(path) => Target::Unix(path.clone()),
            Address::Tcp { host: Host::Ip(ip), port } => Target::Tcp((*ip, *port).into()),
            Address::Tcp { host: Host::Name(name), .. } => {
                match self.resolver.resolve(name) {
                    Ok(None) => link.state = State::Resolving,
                    Ok(Some(addresses)) => {
                        link.resolved(addresses, clock::now(), self.connect_timeout);
                        self.connect(node);
                    }
                    Err(error) => self.disconnected(node, error.into()),
                }
                return;
            }
        };
        link.race(vec![target], clock::now(), self.connect_timeout);
        self.connect(node);
    }

    /// Tries further addresses of nodes where the earlier ones are silent.
    pub(super) fn connect_on(&mut self) {
        for index in 0..self.links.len() {
            let link = &self.links[index];
            if link.next_at().is_some_and(|at| at <= clock::now()) {
                self.connect(link.node());
            }
        }
    }

    /// Writes what a node takes. Says how much that was.
    pub(super) fn write(&mut self, node: NodeId, bytes: &[u8]) -> usize {
        if let Some(why) = self.links[node.index()].is_left() {
            self.disconnected(node, why);
        }
        let State::Open(line) = &mut self.links[node.index()].state else {
            return 0;
        };
        if line.broken.is_some() || !line.socket.takes_more() {
            return 0;
        }
        self.counts.writes += 1;
        let (written, is_broken) = line.write(bytes, self.poll.registry());
        if is_broken {
            // The peer's last words come before its silence.
            self.ready.push_back(Readiness::end_of(line.socket.token()));
        }
        #[cfg(feature = "testing")]
        self.ready
            .extend(line.socket.has_answered().then(|| Readiness::answer(line.socket.token())));
        written
    }
}

// What has come.
impl Network {
    fn act_on(&mut self, readiness: Readiness) {
        let Some(link) = self.links.get_mut(readiness.node()) else {
            return;
        };
        let node = link.node();
        if let Some(line) = link.line(readiness.token) {
            if readiness.writable && line.drained(self.poll.registry()) {
                self.ready.push_back(Readiness::end_of(readiness.token));
            }
            if readiness.readable {
                self.read(node, readiness);
            }
        } else if link.is_securing(readiness.token) {
            self.handshakes.push_back(readiness);
        } else if !link.finish_connect(readiness.token, self.poll.registry()) {
            self.connect(node);
        } else if link.is_securing(readiness.token) {
            self.handshakes.push_back(readiness);
        } else {
            self.arrivals.push_back(Arrival::Connected(node));
        }
    }

    /// Goes on with one handshake, as far as what has come takes it. `None` if there is none that may.
    fn shake_hands(&mut self) -> Option<()> {
        self.handshakes_due = self.handshakes_due.checked_sub(1)?;
        let readiness = self.handshakes.pop_front()?;
        let link = &mut self.links[readiness.node()];
        let node = link.node();
        if !link.is_securing(readiness.token) {
            return Some(());
        }
        match link.secure(self.poll.registry()) {
            Ok(false) => {}
            Ok(true) => {
                self.arrivals.push_back(Arrival::Connected(node));
                // Something may have come behind the peer's last words of it.
                self.ready.push_back(Readiness { readable: true, ..readiness });
            }
            Err(error) => self.disconnected(node, explained(error)),
        }
        Some(())
    }

    /// Reads once, as a short read means that there is no more; and again where the peer has closed, to the end.
    fn read(&mut self, node: NodeId, readiness: Readiness) {
        let State::Open(line) = &mut self.links[node.index()].state else {
            return;
        };
        if readiness.reads >= READS_PER_EVENT {
            // Megabytes that no command of ours can have asked for.
            return self.disconnected(node, ProtocolError::ReplyTooLarge.into());
        }
        let again = Readiness { reads: readiness.reads + 1, ..readiness };
        self.counts.reads += 1;
        match line.read(&mut self.input) {
            Ok((0, _)) => self.disconnected(node, NodeError::Closed),
            Ok((len, may_be_more)) => {
                line.heard = true;
                if may_be_more || readiness.closed {
                    self.ready.push_front(again);
                }
                self.arrivals.push_back(Arrival::Input(node, len));
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.ready.push_front(again)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if let Some(error) = line.broken.take() {
                    self.disconnected(node, error);
                }
            }
            Err(error) => self.disconnected(node, explained(error)),
        }
    }

    /// Goes on with connecting, if that is under way.
    fn connect(&mut self, node: NodeId) {
        let link = &mut self.links[node.index()];
        if let Err(error) = link.connect(clock::now(), self.poll.registry()) {
            self.disconnected(node, error.into());
        }
    }

    /// There is no connection, for this reason.
    pub(super) fn disconnected(&mut self, node: NodeId, error: NodeError) {
        self.links[node.index()].close(self.poll.registry());
        self.arrivals.push_back(Arrival::Disconnected(node, error));
    }
}

const WAKE: Token = Token(usize::MAX);

/// One for each of 15 nodes, and the waker.
const EVENTS_PER_TURN: usize = 16;
/// Replies are a few bytes each; what a handshake brings fits too.
const INPUT_BYTES: usize = 16 * 1024;
/// Bounds what one peer can keep us busy with.
const READS_PER_EVENT: u32 = 256;
