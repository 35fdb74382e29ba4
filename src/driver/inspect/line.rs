//! A blocking connection to one node, on which every wait has an end.

use std::{
    cell::Cell,
    io::{self, Read, Write},
    mem,
    net::{SocketAddr, TcpStream},
    os::{fd::AsFd, unix::net::UnixStream},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use rustix::net::sockopt::{Timeout, set_socket_timeout};

use crate::{
    config::{Address, Host, NodeConfig},
    driver::{
        race::{by_address, no_address},
        resolve::resolve_within,
        tls::{Client, encryption, explained},
    },
    error::{NodeError, ProtocolError},
    redlock::wire::{
        cluster::map::LIMITS,
        handshake::{Handshake, Progress},
        resp::decode::{Decoder, Kind, Limits, Reply},
    },
    types::node_report::Encryption,
};

/// A connection that has greeted the node. One that hangs up on one kind of greeting may take another.
pub(super) fn greeted(
    node: &NodeConfig,
    handshake: &mut Handshake,
    deadline: Instant,
) -> Result<Line, NodeError> {
    let (mut tries, mut first) = (1..GREETINGS_MAX, None);
    loop {
        match greet(node, handshake, deadline) {
            Err(error @ (NodeError::Closed | NodeError::Protocol(_))) => {
                let error = handshake.broke_off(error);
                let first = first.get_or_insert(error);
                if tries.next().is_none() {
                    return Err(first.clone());
                }
            }
            Err(NodeError::Timeout) => return Err(first.unwrap_or(NodeError::Timeout)),
            result => return result,
        }
    }
}

fn greet(
    node: &NodeConfig,
    handshake: &mut Handshake,
    deadline: Instant,
) -> Result<Line, NodeError> {
    let mut line = Line::open(node, deadline)?;
    loop {
        let mut greeting = BytesMut::new();
        handshake.greet(&mut greeting);
        line.send(&greeting)?;
        loop {
            match line.reply(|reply| handshake.reply(reply, 0))?? {
                Progress::Waiting => {}
                Progress::Again => break,
                Progress::Done => return Ok(line),
            }
        }
    }
}

/// A connection on which every wait ends at the deadline.
pub(super) struct Line {
    stream: Box<dyn Stream>,
    deadline: Deadline,
    /// How it is encrypted, if it is.
    pub(super) tls: Option<Encryption>,
    decoder: Decoder,
    /// Whether the node has told of a change since it was last asked whether it has.
    was_told: bool,
}

/// Shared with the socket, which may be below TLS.
type Deadline = Rc<Cell<Instant>>;

/// A connection on which nothing was said.
pub(super) struct Socket {
    stream: Box<dyn Stream>,
    deadline: Deadline,
}

impl Socket {
    fn new(socket: impl AsFd + Read + Write + 'static, deadline: Instant) -> Self {
        let deadline = Deadline::new(deadline.into());
        Self { stream: Box::new(Timed { socket, deadline: deadline.clone() }), deadline }
    }
}

trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// A socket that waits for nothing after the deadline, however many reads and writes there are: TLS makes several of one.
struct Timed<S> {
    socket: S,
    deadline: Deadline,
}

impl Line {
    fn open(node: &NodeConfig, deadline: Instant) -> Result<Self, NodeError> {
        Self::over(socket(node, deadline)?, node)
    }

    /// Shakes hands first where there is TLS.
    pub(super) fn over(socket: Socket, node: &NodeConfig) -> Result<Self, NodeError> {
        let Socket { stream, deadline } = socket;
        let decoder = Decoder::new(Limits::default());
        let plain = Self { stream, deadline, tls: None, decoder, was_told: false };
        let Some(tls) = &node.tls else {
            return Ok(plain);
        };
        let client = Client::new(tls, node.address());
        let client = client.map_err(|error| NodeError::Config(error.to_string().into()))?;
        let stream = client.stream(plain.stream)?;
        Ok(Self { tls: encryption(&stream), stream: Box::new(stream), ..plain })
    }

    /// Raises the size limits to fit a slot map. No reply may be outstanding.
    pub(super) fn expect_slot_map(&mut self) {
        self.decoder = Decoder::new(LIMITS);
    }

    /// From now on every wait ends then.
    pub(super) fn set_deadline(&self, deadline: Instant) {
        self.deadline.set(deadline);
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        self.stream.write_all(bytes).and_then(|()| self.stream.flush()).map_err(late)
    }

    /// Waits for one reply and reads it.
    pub(super) fn reply<T>(&mut self, read: impl FnOnce(Reply<'_>) -> T) -> Result<T, NodeError> {
        loop {
            match self.decoder.decode()? {
                // Out of band: it answers no command.
                Some(reply) if is_push(reply) => self.was_told = true,
                Some(reply) => return Ok(read(reply)),
                None => self.read()?,
            }
        }
    }

    /// Whether the node tells of a change before the deadline, or has done so since this was last asked.
    pub(super) fn is_told(&mut self) -> Result<bool, NodeError> {
        while !mem::take(&mut self.was_told) {
            match self.decoder.decode()? {
                Some(reply) if is_push(reply) => self.was_told = true,
                Some(_) => return Err(ProtocolError::Unasked.into()),
                None => match self.read() {
                    Err(NodeError::Timeout) => return Ok(false),
                    read => read?,
                },
            }
        }
        Ok(true)
    }

    fn read(&mut self) -> Result<(), NodeError> {
        let mut input = [0; INPUT_BYTES];
        match self.stream.read(&mut input) {
            Ok(0) => Err(NodeError::Closed),
            Ok(len) => Ok(self.decoder.feed(&input[..len])?),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(late(error)),
        }
    }
}

fn is_push(reply: Reply<'_>) -> bool {
    matches!(reply.kind(), Kind::Push(_))
}

impl<S: AsFd> Timed<S> {
    fn wait_for(&self, what: Timeout) -> io::Result<()> {
        let left = left(self.deadline.get());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(set_socket_timeout(&self.socket, what, Some(left))?)
    }
}

impl<S: AsFd + Read> Read for Timed<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.wait_for(Timeout::Recv)?;
        self.socket.read(buf)
    }
}

impl<S: AsFd + Write> Write for Timed<S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.wait_for(Timeout::Send)?;
        self.socket.write(buf)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

pub(super) fn socket(node: &NodeConfig, deadline: Instant) -> Result<Socket, NodeError> {
    let socket = match node.address() {
        // Whoever asks has found out before which of its servers is meant.
        Address::Unix(path) => {
            // Else it waits for as long as the server's queue is full.
            let socket = UnixStream::from(mio::net::UnixStream::connect(path)?);
            socket.set_nonblocking(false)?;
            return Ok(Socket::new(socket, deadline));
        }
        Address::Tcp { host: Host::Ip(ip), port } => {
            let address = (*ip, *port).into();
            TcpStream::connect_timeout(&address, time(deadline)?).map_err(late)?
        }
        Address::Tcp { host: Host::Name(name), port } => {
            let mut addresses = resolve_within(time(deadline)?, name)?;
            addresses.iter_mut().for_each(|address| address.set_port(*port));
            connect(&addresses, deadline)?
        }
        // Whoever asks has found out before where its master is.
        Address::Cluster(_) | Address::Service(_) => return Err(NodeError::Connecting),
    };
    Ok(Socket::new(socket, deadline))
}

/// Tries the addresses in turn. Each has its share of the time, as the first may be the one that is silent.
fn connect(addresses: &[SocketAddr], deadline: Instant) -> Result<TcpStream, NodeError> {
    let mut error = None;
    for (address, others) in addresses.iter().zip((1..=addresses.len()).rev()) {
        let share = time(deadline)? / u32::try_from(others).unwrap_or(u32::MAX);
        match TcpStream::connect_timeout(address, share.max(SHARE_MIN)) {
            Ok(stream) => return Ok(stream),
            Err(failed) => error = Some(by_address(error, *address, &failed)),
        }
    }
    Err(late(error.unwrap_or_else(no_address)))
}

/// What is left, which must be some time.
pub(super) fn time(deadline: Instant) -> Result<Duration, NodeError> {
    Some(left(deadline)).filter(|left| !left.is_zero()).ok_or(NodeError::Timeout)
}

pub(super) fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

fn late(error: io::Error) -> NodeError {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => NodeError::Timeout,
        io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::UnexpectedEof => NodeError::Closed,
        _ => explained(error),
    }
}

/// The system wants a timeout to be some time.
const SHARE_MIN: Duration = Duration::from_millis(1);

/// The whole of it, in RESP2, and without the three kinds of courtesies, of which `INFO` is asked for twice.
const GREETINGS_MAX: usize = 6;

/// All the replies to a greeting fit.
const INPUT_BYTES: usize = 16 * 1024;
