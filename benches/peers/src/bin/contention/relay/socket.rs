//! One side of a relayed connection.

use std::{
    io::{ErrorKind, Read, Write},
    time::Instant,
};

use mio::net::TcpStream;

use super::commands::CommandCounter;

pub struct Socket {
    stream: TcpStream,
    pub route: usize,
    /// The counter for incoming commands, if the socket is connected to a Redis client.
    pub counter: Option<CommandCounter>,
    /// The time at which the last chunk from this socket is due. Later chunks must not overtake it.
    pub last_due: Instant,
    /// Bytes that are due, but that the socket has not accepted yet.
    unsent: Vec<u8>,
    has_ended: bool,
}

impl Socket {
    pub fn new(stream: TcpStream, route: usize, counter: Option<CommandCounter>) -> Self {
        Self {
            stream,
            route,
            counter,
            last_due: Instant::now(),
            unsent: Vec::new(),
            has_ended: false,
        }
    }

    /// Returns the next chunk, or `None` if there is none now. Returns one empty chunk when the
    /// stream ends or fails.
    pub fn read(&mut self, buffer: &mut [u8]) -> Option<Vec<u8>> {
        if self.has_ended {
            return None;
        }
        let length = match self.stream.read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
            result => result.unwrap_or(0),
        };
        self.has_ended = length == 0;
        Some(buffer[..length].to_vec())
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.unsent.extend_from_slice(bytes);
        self.flush();
    }

    /// Writes as many unsent bytes as the socket accepts. A failed connection is detected by
    /// [`Self::read`].
    pub fn flush(&mut self) {
        while !self.unsent.is_empty()
            && let Ok(length @ 1..) = self.stream.write(&self.unsent)
        {
            self.unsent.drain(..length);
        }
    }
}
