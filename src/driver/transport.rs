//! A connected socket with an optional TLS layer.

use std::io;

use mio::Registry;

use super::{
    socket::Socket,
    tls::{Channel, explained},
};
use crate::error::NodeError;

/// A byte stream to one server, either plain or encrypted.
#[derive(Debug)]
pub(super) struct Transport {
    pub(super) socket: Socket,
    pub(super) tls: Option<Channel>,
    /// `true` once any data has been read from the connection, not counting the TLS handshake.
    pub(super) has_received: bool,
    /// The error from a failed write. It is reported only after the data that the peer has already
    /// sent is read.
    pub(super) write_error: Option<NodeError>,
}

impl Transport {
    pub(super) fn new(socket: Socket) -> Self {
        Self { socket, tls: None, has_received: false, write_error: None }
    }

    /// Reads once. Returns the number of bytes read and whether more may be available.
    #[inline]
    pub(super) fn read(&mut self, buf: &mut [u8]) -> io::Result<(usize, bool)> {
        match &mut self.tls {
            None => self.socket.read(buf).map(|len| (len, len == buf.len())),
            Some(tls) => tls.read(&mut self.socket, buf),
        }
    }

    /// Writes as much as the socket accepts. Returns how many of `bytes` were consumed and whether
    /// the write failed. With TLS, some consumed bytes may still be buffered.
    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8], registry: &Registry) -> (usize, bool) {
        let (written, result) = match &mut self.tls {
            None => self.socket.write(bytes, registry),
            Some(tls) => tls.write(&mut self.socket, bytes, registry),
        };
        (written, self.record_error(result))
    }

    /// Handles a writable event by sending any buffered TLS records. Returns `true` if the
    /// connection has failed.
    pub(super) fn on_writable(&mut self, registry: &Registry) -> bool {
        self.socket.on_writable();
        let result = match &mut self.tls {
            Some(tls) if self.write_error.is_none() => tls.flush(&mut self.socket, registry),
            _ => Ok(()),
        };
        self.record_error(result)
    }

    /// Stores the error of a failed write. Returns `true` if there was one.
    #[inline]
    fn record_error(&mut self, result: io::Result<()>) -> bool {
        if let Err(error) = result {
            self.write_error = Some(explained(error));
            return true;
        }
        false
    }
}
