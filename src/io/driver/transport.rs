//! A connected socket with an optional TLS layer.

use std::io;

use mio::Registry;

use super::{
    socket::{Socket, Target},
    tls::{Channel, Client, explained},
};
use crate::{config::Address, error::NodeError};

/// A byte stream to one server, either plain or encrypted.
#[derive(Debug)]
pub(super) struct Transport {
    pub(super) socket: Socket,
    /// The server, whose certificate is expected. Several may share one `target`.
    pub(super) address: Address,
    pub(super) target: Target,
    pub(super) tls: Option<Channel>,
    /// `true` once any data has been read from the connection, not counting the TLS handshake.
    pub(super) has_received: bool,
    /// The error from a failed write. It is reported only after the data that the peer has already
    /// sent is read.
    pub(super) write_error: Option<NodeError>,
}

impl Transport {
    pub(super) fn new(socket: Socket, address: Address, target: Target) -> Self {
        Self { socket, address, target, tls: None, has_received: false, write_error: None }
    }

    /// Advances the TLS handshake. Returns `true` if it has finished.
    pub(super) fn handshake(&mut self, client: &Client, registry: &Registry) -> io::Result<bool> {
        self.socket.on_writable();
        let channel = match &mut self.tls {
            Some(channel) => channel,
            none => none.insert(client.channel()?),
        };
        channel.handshake(&mut self.socket, registry)
    }

    /// Reads one byte from an abandoned connection. Returns `false` if the server may still reply.
    pub(super) fn has_reply(&mut self, registry: &Registry) -> io::Result<bool> {
        // A few TLS records, such as session tickets, precede a reply.
        for _ in 0..READS_PER_EVENT {
            match self.read(&mut [0]) {
                Ok((0, _)) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return self.socket.rearm(registry).map(|()| false);
                }
                result => return result.map(|_| true),
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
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

/// Maximum number of reads for one readiness event, which limits how long one peer can occupy the
/// loop. A connection that needs more is closed.
pub(super) const READS_PER_EVENT: u32 = 256;
