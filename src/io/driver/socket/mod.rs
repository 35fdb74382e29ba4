//! A non-blocking TCP or Unix stream to one server.

#[cfg(feature = "testing")]
pub(crate) mod in_process;
pub(super) mod local_address;

use std::{
    io::{self, Read, Write},
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

use mio::{Interest, Registry, Token, event::Source, net::TcpStream};
use rustix::net::{RecvFlags, recv, send, sockopt};

#[cfg(feature = "testing")]
use self::in_process::{UnixStream, connect_unix};
use super::system::{SEND_FLAGS, Selector, enable_keepalive, limit_retransmissions};
#[cfg(not(feature = "testing"))]
use super::system::{UnixStream, connect_unix};
use crate::redlock::connection::Closing;

/// The address of a TCP or Unix socket.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Target {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// A non-blocking TCP or Unix stream. It updates its own mio registration as it connects and as its
/// send buffer fills and drains.
///
/// TCP reads and writes go through rustix, which on Linux calls the kernel directly. The standard
/// library's path through libc costs about three times as many instructions.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: Stream,
    token: Token,
    state: State,
    closing: Closing,
}

#[derive(Debug)]
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// Waiting for a writable event, which signals that the connection has succeeded or failed.
    Connecting,
    /// The last write was accepted in full. Only readability is polled, because writability would
    /// wake the loop whenever the peer reads.
    Open,
    /// The send buffer is full. Writes must wait for a writable event.
    Full,
    /// Writable again after being full, and still registered for writable events.
    Drained,
}

impl Socket {
    /// Starts a non-blocking connect and registers the socket under `token`.
    pub(crate) fn connect(target: &Target, registry: &Registry, token: Token) -> io::Result<Self> {
        let mut stream = match target {
            Target::Tcp(address) => Stream::Tcp(TcpStream::connect(*address)?),
            // This fails immediately if the listen backlog is full, because no event would signal
            // when there is room.
            Target::Unix(path) => Stream::Unix(connect_unix(path)?),
        };
        registry.register(stream.source(), token, Interest::WRITABLE)?;
        Ok(Self { stream, token, state: State::Connecting, closing: Closing::Graceful })
    }

    pub(crate) fn token(&self) -> Token {
        self.token
    }

    /// Returns the client's [address](local_address), if the peer is on this machine.
    pub(crate) fn local_address(&self) -> Option<Box<str>> {
        match &self.stream {
            Stream::Tcp(tcp) => local_address::of_tcp(tcp.local_addr(), tcp.peer_addr()),
            #[cfg(feature = "testing")]
            Stream::Unix(uds) => local_address::of_unix(&uds.stream),
            #[cfg(not(feature = "testing"))]
            Stream::Unix(uds) => local_address::of_unix(uds),
        }
    }

    /// Checks a connecting socket after an event, and configures it if it has connected. Returns
    /// `false` if it is still connecting.
    pub(crate) fn finish_connect(&mut self, registry: &Registry) -> io::Result<bool> {
        let connected = match &self.stream {
            Stream::Tcp(tcp) => tcp.take_error()?.map_or_else(|| tcp.peer_addr().map(drop), Err),
            Stream::Unix(uds) => uds.take_error()?.map_or_else(|| uds.peer_addr().map(drop), Err),
        };
        match connected {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return Ok(false),
            Err(error) => return Err(error),
        }
        if let Stream::Tcp(stream) = &self.stream {
            // Commands are written whole, so Nagle's algorithm would only delay them. Errors are
            // ignored: macOS rejects options after a reset, and a read then reports the real cause.
            // `TCP_QUICKACK` stays unset, because it makes a lock slower.
            let _ = stream.set_nodelay(true);
            let _ = enable_keepalive(stream);
        }
        self.set_state(State::Open, registry)?;
        Ok(true)
    }

    /// Returns `true` if the socket is connected and its send buffer is not known to be full.
    pub(crate) fn is_writable(&self) -> bool {
        matches!(self.state, State::Open | State::Drained)
    }

    /// Records a writable event.
    pub(crate) fn on_writable(&mut self) {
        if self.state == State::Full {
            self.state = State::Drained;
        }
    }

    #[inline]
    pub(crate) fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.closing != Closing::Graceful {
            self.set_closing(Closing::Graceful);
        }
        match &mut self.stream {
            Stream::Tcp(stream) => stream.try_io(|| Ok(recv(&*stream, buf, RecvFlags::empty())?.0)),
            Stream::Unix(stream) => stream.read(buf),
        }
    }

    /// Writes as much of `bytes` as the socket accepts, which may be nothing. After a partial
    /// write, a writable event signals that there is room again.
    ///
    /// Returns the number of bytes written even if there is also an error, because the peer will
    /// still receive those bytes.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8], registry: &Registry) -> (usize, io::Result<()>) {
        let written = match &mut self.stream {
            Stream::Tcp(stream) => stream.try_io(|| Ok(send(&*stream, bytes, SEND_FLAGS)?)),
            Stream::Unix(stream) => stream.write(bytes),
        };
        let written = match written {
            Ok(written) => written,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return (0, Err(error)),
        };
        let state = if written < bytes.len() { State::Full } else { State::Open };
        let is_armed = state == self.state && !(Selector::NEEDS_REARM && state == State::Full);
        let result = if is_armed { Ok(()) } else { self.set_state(state, registry) };
        (written, result)
    }

    /// Asks for an event when more input arrives, after a read that did not fill its buffer.
    #[inline]
    pub(crate) fn rearm(&mut self, registry: &Registry) -> io::Result<()> {
        if Selector::NEEDS_REARM { self.set_state(self.state, registry) } else { Ok(()) }
    }

    /// Returns `true` if the peer is an in-process test node that has replies to read. Such replies
    /// produce no socket event.
    #[cfg(feature = "testing")]
    pub(crate) fn has_replies(&self) -> bool {
        matches!(&self.stream, Stream::Unix(stream) if stream.has_replies())
    }

    /// Sets what the kernel does with undelivered bytes when the socket is closed or the process
    /// exits. The next read restores the default, because the connection is then still in use.
    #[cold]
    pub(crate) fn set_closing(&mut self, closing: Closing) {
        // A write to a Unix socket is delivered at once.
        let Stream::Tcp(stream) = &self.stream else {
            return;
        };
        if closing == self.closing {
            return;
        }
        self.closing = closing;
        // A reset needs the limit too, because a forked child may keep the socket open.
        let is_limited = limit_retransmissions(stream, closing).is_ok();
        let linger = match closing {
            Closing::Graceful => None,
            Closing::BestEffort if is_limited => None,
            Closing::BestEffort | Closing::Reset => Some(Duration::ZERO),
        };
        // Some systems reject options on a connection that has already ended.
        let _ = sockopt::set_socket_linger(stream, linger);
    }

    /// Converts a connected TCP socket into a blocking one.
    pub(crate) fn into_blocking(self, registry: &Registry) -> io::Result<std::net::TcpStream> {
        let Stream::Tcp(mut stream) = self.stream else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        registry.deregister(&mut stream)?;
        let stream = std::net::TcpStream::from(stream);
        stream.set_nonblocking(false)?;
        Ok(stream)
    }

    pub(crate) fn close(mut self, registry: &Registry) {
        // Closing a socket usually deregisters it, but not on every system.
        let _ = registry.deregister(self.stream.source());
    }

    fn set_state(&mut self, state: State, registry: &Registry) -> io::Result<()> {
        let interest = match state {
            State::Connecting => Interest::WRITABLE,
            State::Open => Interest::READABLE,
            State::Full | State::Drained => Interest::READABLE | Interest::WRITABLE,
        };
        registry.reregister(self.stream.source(), self.token, interest)?;
        self.state = state;
        Ok(())
    }
}

impl Stream {
    fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(stream) => stream,
            Self::Unix(stream) => stream,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use mio::Poll;

    use super::*;

    #[test]
    fn write_reports_its_length_even_if_reregistering_fails() {
        let poll = Poll::new().unwrap();
        let other_poll = Poll::new().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Target::Tcp(listener.local_addr().unwrap());
        let mut socket = Socket::connect(&target, poll.registry(), Token(0)).unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        while !socket.finish_connect(poll.registry()).unwrap() {}
        // Make the next write re-register the socket, which fails with a registry that does not
        // know it.
        socket.state = State::Drained;
        let written = socket.write(b"abc", other_poll.registry());
        let mut read = [0; 3];
        peer.read_exact(&mut read).unwrap();
        assert_eq!(&read, b"abc");
        assert!(matches!(written, (3, Err(_))), "{written:?}");
    }
}
