//! Drives the connection state machine over a blocking socket, with a deadline on every wait.

use std::{
    cell::Cell,
    io::{self, Read, Write},
    mem,
    net::{SocketAddr, TcpStream},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use mio::{Events, Poll, Token};
use rustix::{
    fd::AsFd,
    io::Errno,
    net::sockopt::{Timeout, set_socket_timeout},
};

use crate::{
    config::{Address, Config, Host, NodeConfig},
    error::{NodeError, ProtocolError},
    io::driver::{
        clock,
        link::{files::credentials, race::Race, resolve::resolve_within},
        socket::{Socket, Target, local_address},
        system::{BlockingUnixStream, connect_unix},
        tls::{Client, encryption, explained},
    },
    redlock::{
        connection::{Input, Untracked},
        wire::{
            cluster::map::LIMITS,
            handshake::{Handshake, HandshakeConfig, Progress},
            notification::parse_invalidation,
            resp::decode::Reply,
        },
    },
    types::{Encryption, Time},
};

/// Returns the handshake settings for read-only access to `node`, with its current credentials.
pub(crate) fn basic_handshake(
    node: &NodeConfig,
    config: &Config,
) -> Result<HandshakeConfig, NodeError> {
    Ok(HandshakeConfig {
        credentials: credentials(node)?,
        ..HandshakeConfig::for_node(node, config)
    })
}

/// A blocking connection to one server. No read or write on its socket waits beyond the current
/// deadline.
pub(crate) struct BlockingConnection {
    connection: Untracked,
    /// The socket, possibly wrapped in TLS. An empty placeholder while disconnected.
    stream: Box<dyn Stream>,
    deadline: Deadline,
    /// The most significant push message that `wait_for_notification` has not reported yet.
    notification: Option<Notification>,
    /// The key whose invalidations are reported as [`Notification::Queue`].
    queue_key: Option<Box<[u8]>>,
}

/// The subject of a push message. Later variants are more significant.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Notification {
    /// The watched lock's wait queue has changed.
    Queue,
    /// The lock itself may have changed.
    Lock,
}

impl Notification {
    fn of(push: Reply<'_>, queue_key: Option<&[u8]>) -> Self {
        match parse_invalidation(push) {
            Some(Some(key)) if Some(&*key) == queue_key => Self::Queue,
            _ => Self::Lock,
        }
    }
}

/// The current deadline. It is shared with the raw socket, which a TLS stream may wrap.
type Deadline = Rc<Cell<Instant>>;

/// A connected socket, and its [`local_address`].
type OpenSocket = (Box<dyn Stream>, Option<Box<str>>);

trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// A socket whose reads and writes all end by one deadline. A fixed socket timeout would not be
/// enough, because one TLS operation can need several reads and writes.
struct Timed<S> {
    socket: S,
    deadline: Deadline,
}

impl BlockingConnection {
    /// Creates a connection that is not connected yet.
    pub(crate) fn new(handshake: Handshake) -> Self {
        let connection = Untracked::for_inspection(handshake, NO_TIME);
        let deadline = Deadline::new(Instant::now().into());
        let stream = Box::new(io::empty());
        Self { connection, stream, deadline, notification: None, queue_key: None }
    }

    /// Connects to `node` and completes a handshake with the given settings.
    pub(crate) fn open(
        node: &NodeConfig,
        handshake: HandshakeConfig,
        deadline: Instant,
    ) -> Result<Self, NodeError> {
        let mut connection = Self::new(Handshake::new(handshake));
        connection.connect(node, deadline)?;
        Ok(connection)
    }

    /// Connects to `node` and completes the handshake.
    ///
    /// A proxy may disconnect or break the protocol at a command that it does not know. The
    /// handshake is then retried with other commands. If no variant works, the first error is
    /// returned.
    pub(crate) fn connect(
        &mut self,
        node: &NodeConfig,
        deadline: Instant,
    ) -> Result<(), NodeError> {
        let mut retries = 1..HANDSHAKE_ATTEMPTS_MAX;
        let mut first = None;
        loop {
            match self.connect_once(node, deadline) {
                Err(error @ (NodeError::Closed | NodeError::Protocol(_))) => {
                    let is_test = self.connection.is_testing_fallbacks();
                    let error = self.connection.handshake_mut().interrupted(error);
                    let first = first.get_or_insert(error);
                    if !is_test && retries.next().is_none() {
                        return Err(first.clone());
                    }
                }
                Err(NodeError::Timeout) => return Err(first.unwrap_or(NodeError::Timeout)),
                result => return result,
            }
        }
    }

    /// Opens a new socket and runs one handshake on it.
    fn connect_once(&mut self, node: &NodeConfig, deadline: Instant) -> Result<(), NodeError> {
        self.open_socket(node, deadline)?;
        self.start_tls(node)?;
        self.connection.start_handshake(NO_TIME);
        self.flush()?;
        while !self.connection.is_ready() {
            match self.connection.next(NO_TIME)? {
                Some(Input::Handshake(Progress::Again)) => self.flush()?,
                Some(_) => {}
                None => self.read()?,
            }
        }
        Ok(())
    }

    /// Closes the current socket, if any, and opens a TCP or Unix socket to `node`.
    pub(crate) fn open_socket(
        &mut self,
        node: &NodeConfig,
        deadline: Instant,
    ) -> Result<(), NodeError> {
        self.connection.close(NO_TIME);
        self.stream = Box::new(io::empty());
        self.notification = None;
        self.set_deadline(deadline);
        self.connection.start_connecting(NO_TIME);
        let (stream, local_address) = socket(node, self.deadline.clone())?;
        self.stream = stream;
        self.connection.handshake_mut().set_local_address(local_address);
        Ok(())
    }

    /// If `node` uses TLS, runs the TLS handshake on the open socket and returns its parameters.
    pub(crate) fn start_tls(&mut self, node: &NodeConfig) -> Result<Option<Encryption>, NodeError> {
        let Some(tls) = &node.tls else {
            return Ok(None);
        };
        let client = Client::new(tls, node.address());
        let client = client.map_err(|error| NodeError::Config(error.to_string().into()))?;
        let stream = client.stream(mem::replace(&mut self.stream, Box::new(io::empty())))?;
        let encryption = encryption(&stream);
        self.stream = Box::new(stream);
        Ok(encryption)
    }

    /// Allows commands on the open socket without a Redis handshake.
    pub(crate) fn skip_handshake(&mut self) {
        self.connection.skip_handshake(NO_TIME);
    }

    /// Returns the state of the Redis handshake, with what it has learned about the server so far,
    /// even if the handshake failed.
    pub(crate) fn handshake(&self) -> &Handshake {
        self.connection.handshake()
    }

    /// Returns `true` if the handshake has shown that the server runs in cluster mode.
    pub(crate) fn is_cluster_mode(&self) -> bool {
        self.handshake().capabilities().identity.is_cluster_mode
    }

    /// Raises the reply size limits, so that a cluster's slot map or a page of keys fits. Call this
    /// only after all earlier replies have been read.
    pub(crate) fn expect_large_replies(&mut self) {
        self.connection.set_limits(LIMITS);
    }

    /// Sets the deadline for all later reads and writes.
    pub(crate) fn set_deadline(&self, deadline: Instant) {
        self.deadline.set(deadline);
    }

    /// Sends the commands that `encode` writes, and returns the result of `encode`.
    pub(crate) fn send<T>(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> T,
    ) -> Result<T, NodeError> {
        let result = encode(self.connection.buffer());
        self.flush().map(|()| result)
    }

    /// Waits for the next reply and passes it to `parse`.
    pub(crate) fn reply<T>(&mut self, parse: impl FnOnce(Reply<'_>) -> T) -> Result<T, NodeError> {
        loop {
            match self.connection.next(NO_TIME)? {
                Some(Input::Reply { reply, .. }) => return Ok(parse(reply)),
                Some(Input::Push(push)) => {
                    let notification = Notification::of(push, self.queue_key.as_deref());
                    self.notification = self.notification.max(Some(notification));
                }
                Some(Input::Handshake(_) | Input::Nudge) => {}
                None => self.read()?,
            }
        }
    }

    /// Waits for the result of `SUBSCRIBE` in RESP3. Returns `None` if a push message confirms the
    /// subscription, and otherwise passes the reply to `parse`.
    pub(crate) fn reply_unless_pushed<T>(
        &mut self,
        parse: impl FnOnce(Reply<'_>) -> T,
    ) -> Result<Option<T>, NodeError> {
        loop {
            match self.connection.next(NO_TIME)? {
                Some(Input::Reply { reply, .. }) => return Ok(Some(parse(reply))),
                Some(Input::Push(_)) => return Ok(None),
                Some(Input::Handshake(_) | Input::Nudge) => {}
                None => self.read()?,
            }
        }
    }

    /// Sets the key whose invalidations are reported as [`Notification::Queue`].
    pub(crate) fn set_queue_key(&mut self, key: Option<Box<[u8]>>) {
        self.queue_key = key;
    }

    /// Waits for a push message. Returns `None` if the deadline passes first.
    pub(crate) fn wait_for_notification(&mut self) -> Result<Option<Notification>, NodeError> {
        loop {
            match self.connection.next(NO_TIME)? {
                Some(Input::Push(push)) => {
                    let notification = Notification::of(push, self.queue_key.as_deref());
                    self.notification = self.notification.max(Some(notification));
                }
                Some(_) => return Err(ProtocolError::Unasked.into()),
                None if self.notification.is_some() => return Ok(self.notification.take()),
                None => match self.read() {
                    Err(NodeError::Timeout) => return Ok(None),
                    read => read?,
                },
            }
        }
    }

    /// Writes all outgoing bytes. They are discarded if the write fails.
    fn flush(&mut self) -> Result<(), NodeError> {
        let stream = &mut self.stream;
        let bytes = self.connection.outgoing();
        let result = stream.write_all(bytes).and_then(|()| stream.flush());
        self.connection.wrote(NO_TIME, bytes.len());
        result.map_err(node_error)
    }

    /// Blocks for one read from the socket, and passes the bytes to `self.connection` for decoding.
    fn read(&mut self) -> Result<(), NodeError> {
        let mut input = [0; INPUT_BYTES];
        match self.stream.read(&mut input) {
            Ok(0) => Err(NodeError::Closed),
            Ok(len) => self.connection.feed(&input[..len]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(node_error(error)),
        }
    }
}

impl<S: AsFd> Timed<S> {
    /// Sets the socket's read or write timeout to the time left. Fails if the deadline has passed.
    fn set_timeout(&self, direction: Timeout) -> io::Result<()> {
        let left = time_left(self.deadline.get());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match set_socket_timeout(self.socket.as_fd(), direction, Some(left)) {
            // macOS rejects options on a connection that has ended. Such a socket does not block, and
            // may still have the server's reason.
            Ok(()) | Err(Errno::INVAL) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl<S: AsFd + Read> Read for Timed<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.set_timeout(Timeout::Recv)?;
        self.socket.read(buf)
    }
}

impl<S: AsFd + Write> Write for Timed<S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.set_timeout(Timeout::Send)?;
        self.socket.write(buf)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

/// Opens a TCP or Unix socket to `node` before `deadline`.
fn socket(node: &NodeConfig, deadline: Deadline) -> Result<OpenSocket, NodeError> {
    let until = deadline.get();
    let socket = match node.address() {
        Address::Unix(path) => {
            // A blocking connect would wait for as long as the server's backlog is full.
            let socket = connect_unix(path)?;
            let address = local_address::of_unix(&socket);
            let socket = BlockingUnixStream::from(socket);
            socket.set_nonblocking(false)?;
            return Ok((Box::new(Timed { socket, deadline }), address));
        }
        Address::Tcp { host: Host::Ip(ip), port } => {
            connect(node.address(), &[(*ip, *port).into()], until)?
        }
        Address::Tcp { host: Host::Name(name), port } => {
            let mut addresses = resolve_within(time_left_or_timeout(until)?, name)?;
            addresses.iter_mut().for_each(|address| address.set_port(*port));
            connect(node.address(), &addresses, until)?
        }
        // The caller must resolve a cluster or sentinel service to one server first.
        Address::Cluster(_) | Address::Service(_) => return Err(NodeError::Connecting),
    };
    let address = local_address::of_tcp(socket.local_addr(), socket.peer_addr());
    Ok((Box::new(Timed { socket, deadline }), address))
}

/// Blocks until one of the `addresses` of `node` has accepted a connection.
fn connect(
    node: &Address,
    addresses: &[SocketAddr],
    deadline: Instant,
) -> Result<TcpStream, NodeError> {
    let targets = addresses.iter().copied().map(Target::Tcp).collect();
    let mut race = Race::new(node, targets, clock::now(), time_left_or_timeout(deadline)?);
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(addresses.len());
    let mut sockets = 0;
    let repeats = true; // The caller waits for the connection.
    loop {
        let open = |target: &Target| {
            sockets += 1;
            Socket::connect(target, poll.registry(), Token(sockets))
        };
        race.connect(clock::now(), repeats, open).map_err(node_error)?;
        let mut timeout = time_left_or_timeout(deadline)?;
        if let Some(next_at) = race.next_at(repeats) {
            timeout = timeout.min(next_at.since(clock::now()));
        }
        match poll.poll(&mut events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            result => result?,
        }
        for event in &events {
            if let Some((_, socket)) = race.finish(event.token(), poll.registry()) {
                return Ok(socket.into_blocking(poll.registry())?);
            }
        }
    }
}

/// Returns the time until `deadline`, or a timeout error if none is left.
pub(crate) fn time_left_or_timeout(deadline: Instant) -> Result<Duration, NodeError> {
    Some(time_left(deadline)).filter(|left| !left.is_zero()).ok_or(NodeError::Timeout)
}

/// Returns the time until `deadline`, or zero if it has passed.
pub(crate) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Converts a socket error, recognizing timeouts and closed connections.
fn node_error(error: io::Error) -> NodeError {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => NodeError::Timeout,
        io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::UnexpectedEof => NodeError::Closed,
        _ => explained(error),
    }
}

/// A placeholder for the current time, passed to the connection state machine. The time affects
/// only the reconnect backoff, which blocking connections do not use.
const NO_TIME: Time = Time::from_nanos(0);

/// The maximum number of Redis handshakes to try if the peer keeps disconnecting. A proxy may do
/// that when it rejects a command.
///
/// The attempts cover the full handshake, a fallback to RESP2, and one retry for each of four kinds
/// of optional commands to omit. A handshake that ends while it tests those fallbacks is not
/// counted, because their number is bounded already.
const HANDSHAKE_ATTEMPTS_MAX: usize = 6;

/// The size of the read buffer, which usually holds all replies to a handshake.
const INPUT_BYTES: usize = 16 * 1024;
