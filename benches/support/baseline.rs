//! The baseline: it writes pre-encoded commands to N sockets and reads until a quorum has replied.
//! It does nothing else, so it is a lower bound for a client that uses the same system calls.

use std::{
    error::Error,
    io::{self, Read, Write},
    net::TcpStream,
    os::unix::net::UnixStream,
};

use mio::{Events, Interest, Poll, Token, event::Source};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub struct Baseline {
    poll: Poll,
    events: Events,
    nodes: Vec<Node>,
    acquire: Vec<u8>,
    release: Vec<u8>,
}

struct Node {
    stream: Box<dyn Stream>,
    /// The number of reply bytes that have not arrived yet.
    outstanding_bytes: usize,
    /// Whether the reply to the latest command is still outstanding.
    awaits_reply: bool,
}

trait Stream: Read + Write + Source {}

impl<S: Read + Write + Source> Stream for S {}

/// The reply to a successful acquire.
pub const GRANTED: &[u8] = b"+OK\r\n";
/// The reply to a successful release.
pub const DELETED: &[u8] = b":1\r\n";

impl Baseline {
    /// Connects to `urls`, each of the form `redis://host:port` or `unix:/path`.
    pub fn connect(urls: &[String], resource: &str) -> Result<Self> {
        let poll = Poll::new()?;
        let mut nodes = Vec::new();
        for (i, url) in urls.iter().enumerate() {
            let mut stream = connect(url)?;
            poll.registry().register(&mut *stream, Token(i), Interest::READABLE)?;
            nodes.push(Node { stream, outstanding_bytes: 0, awaits_reply: false });
        }
        let [acquire, release] = Self::commands(resource);
        Ok(Self { poll, events: Events::with_capacity(16), nodes, acquire, release })
    }

    /// Returns the encoded acquire and release commands for `resource`.
    pub fn commands(resource: &str) -> [Vec<u8>; 2] {
        let token = [b'f'; 40];
        let (mut acquire, mut release) = (Vec::new(), Vec::new());
        command(&mut acquire, &[b"SET", resource.as_bytes(), &token, b"NX", b"PX", b"30000"]);
        // This script serves no wait queue.
        let digest = quorlock::internal::script::Script::Release.digest();
        command(&mut release, &[b"EVALSHA", digest, b"1", resource.as_bytes(), &token]);
        [acquire, release]
    }

    /// Sends the acquire and waits until a majority has granted it.
    pub fn acquire(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            node.send(&self.acquire, GRANTED)?;
        }
        self.majority(GRANTED)
    }

    /// Sends the release and waits until a majority has deleted the key.
    pub fn release(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            node.send(&self.release, DELETED)?;
        }
        self.majority(DELETED)
    }

    /// Reads until a majority has replied `wanted`. Late replies are consumed by the next call.
    fn majority(&mut self, wanted: &[u8]) -> io::Result<()> {
        let mut missing = self.nodes.len() / 2 + 1;
        loop {
            self.poll.poll(&mut self.events, None)?;
            for event in &self.events {
                if self.nodes[event.token().0].receive(wanted)? {
                    missing -= 1;
                    if missing == 0 {
                        return Ok(());
                    }
                }
            }
        }
    }
}

impl Node {
    fn send(&mut self, bytes: &[u8], reply: &[u8]) -> io::Result<()> {
        let written = self.stream.write(bytes)?;
        assert_eq!(written, bytes.len(), "the system takes a small command whole");
        self.outstanding_bytes += reply.len();
        self.awaits_reply = true;
        Ok(())
    }

    /// Reads the available bytes, and returns `true` if they complete the reply to the latest
    /// command. Panics if that reply is not `wanted`.
    fn receive(&mut self, wanted: &[u8]) -> io::Result<bool> {
        let mut buffer = [0; 4096];
        let len = match self.stream.read(&mut buffer) {
            Ok(len) => len,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return Err(error),
        };
        assert!(len <= self.outstanding_bytes, "a reply that nothing was asked for");
        self.outstanding_bytes -= len;
        let answered = self.awaits_reply && self.outstanding_bytes == 0;
        if answered {
            self.awaits_reply = false;
            assert!(buffer[..len].ends_with(wanted), "not the reply that was wanted");
        }
        Ok(answered)
    }
}

fn connect(url: &str) -> io::Result<Box<dyn Stream>> {
    let address = test_support::address_in(url);
    if url.starts_with("unix:") {
        let mut stream = UnixStream::connect(address)?;
        load_release_script(&mut stream)?;
        stream.set_nonblocking(true)?;
        return Ok(Box::new(mio::net::UnixStream::from_std(stream)));
    }
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    load_release_script(&mut stream)?;
    stream.set_nonblocking(true)?;
    Ok(Box::new(mio::net::TcpStream::from_std(stream)))
}

/// Loads the release script over a blocking `stream`.
pub fn load_release_script(stream: &mut (impl Read + Write)) -> io::Result<()> {
    let source = quorlock::internal::script::Script::Release.source();
    let mut load = Vec::new();
    command(&mut load, &[b"SCRIPT", b"LOAD", source.as_bytes()]);
    stream.write_all(&load)?;
    let mut header = [0; 5];
    stream.read_exact(&mut header)?;
    if header != *b"$40\r\n" {
        return Err(io::Error::other("the server refused SCRIPT LOAD"));
    }
    stream.read_exact(&mut [0; 42])
}

fn command(out: &mut Vec<u8>, args: &[&[u8]]) {
    quorlock::internal::resp::encode::command(out, args);
}
