//! The TLS layer of one non-blocking connection.
//!
//! Invariant: plaintext is accepted only after all earlier records have been written to the socket.
//! Accepted bytes have therefore started to leave, or will as soon as the socket is writable, so a
//! command counts as sent once it is encrypted.

use std::io::{self, Read, Write};

use mio::Registry;
use rustls::ClientConnection;

use super::failure::{closed_in_handshake, failed, is_reset, timeout_error};
use crate::{error::NodeError, io::driver::socket::Socket};

/// A rustls session that reads and writes its records on a non-blocking [`Socket`].
#[derive(Debug)]
pub(crate) struct Channel {
    /// Boxed because it is large and most connections do not use TLS.
    session: Box<ClientConnection>,
}

impl Channel {
    pub(super) fn new(session: ClientConnection) -> Self {
        Self { session: session.into() }
    }

    /// Advances the handshake without blocking. Returns `true` once it has finished; the client's
    /// final handshake message is then sent with the first write.
    pub(crate) fn handshake(
        &mut self,
        socket: &mut Socket,
        registry: &Registry,
    ) -> io::Result<bool> {
        match self.exchange_records(socket, registry) {
            // A server that closes the connection with the `ClientHello` unread causes a reset.
            Err(error) if is_reset(&error) => Err(closed_in_handshake()),
            result => result,
        }
    }

    /// Writes and reads handshake records until the socket would block. Returns `true` once the
    /// handshake has finished.
    fn exchange_records(&mut self, socket: &mut Socket, registry: &Registry) -> io::Result<bool> {
        self.flush(socket, registry)?;
        while self.session.is_handshaking() {
            match self.read_records(socket) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    // Send the alert, so that the server can log the reason too.
                    let _ = self.flush(socket, registry);
                    return Err(error);
                }
            }
        }
        if self.session.is_handshaking() {
            self.flush(socket, registry)?;
        }
        Ok(!self.session.is_handshaking())
    }

    /// Returns a TLS-specific timeout error if the server has not replied to the `ClientHello`.
    /// After a timeout, report this error instead of the generic one.
    pub(crate) fn timeout_error(&self) -> Option<NodeError> {
        self.session.protocol_version().is_none().then(|| timeout_error().into())
    }

    /// Reads once. Returns the number of plaintext bytes and whether more may be available. Fails
    /// with `Interrupted` if the input was an incomplete record or contained no application data.
    pub(crate) fn read(
        &mut self,
        socket: &mut Socket,
        buf: &mut [u8],
    ) -> io::Result<(usize, bool)> {
        // Return buffered plaintext first, because rustls decrypts no more until that is consumed.
        match self.session.reader().read(buf) {
            Ok(len) => return Ok((len, true)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return Err(truncated()),
        }
        let was_filled = self.read_records(socket)?;
        match self.session.reader().read(buf) {
            Ok(len) => Ok((len, was_filled || len == buf.len())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                Err(io::ErrorKind::Interrupted.into())
            }
            Err(_) => Err(truncated()),
        }
    }

    /// Encrypts and writes as much as the socket accepts. Returns the number of plaintext bytes
    /// consumed, even with an error.
    pub(crate) fn write(
        &mut self,
        socket: &mut Socket,
        bytes: &[u8],
        registry: &Registry,
    ) -> (usize, io::Result<()>) {
        let mut taken = 0;
        loop {
            let flushed = self.flush(socket, registry);
            if flushed.is_err() || self.session.wants_write() || taken == bytes.len() {
                return (taken, flushed);
            }
            match self.session.writer().write(&bytes[taken..]) {
                Ok(len) => taken += len,
                Err(error) => return (taken, Err(error)),
            }
        }
    }

    /// Writes buffered TLS records until none are left or the socket is full.
    pub(crate) fn flush(&mut self, socket: &mut Socket, registry: &Registry) -> io::Result<()> {
        while self.session.wants_write() && socket.is_writable() {
            self.session.write_tls(&mut Outgoing { socket, registry })?;
        }
        Ok(())
    }

    /// Reads from the socket once and processes the records. Returns `true` if the read filled the
    /// buffer, so more may be available.
    fn read_records(&mut self, socket: &mut Socket) -> io::Result<bool> {
        let mut incoming = Incoming { socket, was_filled: false };
        let len = self.session.read_tls(&mut incoming)?;
        let was_filled = incoming.was_filled;
        self.session.process_new_packets().map_err(failed)?;
        if len == 0 && self.session.is_handshaking() {
            return Err(closed_in_handshake());
        }
        Ok(was_filled)
    }
}

/// Returns the error for a connection that ended without `close_notify`. An attacker can cause
/// this, but it is treated as an ordinary disconnect, because a truncated RESP reply is always
/// detected.
fn truncated() -> io::Error {
    let text = "the connection closed without a TLS close_notify";
    io::Error::new(io::ErrorKind::UnexpectedEof, text)
}

struct Incoming<'a> {
    socket: &'a mut Socket,
    was_filled: bool,
}

impl Read for Incoming<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.socket.read(buf)?;
        self.was_filled = len == buf.len();
        Ok(len)
    }
}

struct Outgoing<'a> {
    socket: &'a mut Socket,
    registry: &'a Registry,
}

impl Write for Outgoing<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let (written, result) = self.socket.write(buf, self.registry);
        result.map(|()| written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
