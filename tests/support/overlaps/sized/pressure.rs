//! Keeps a server evicting, by lowering its memory limit step by step.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
};

use quorlock::testing::Server;

use super::census::number;

/// A connection that stays open, because the buffers of a new one would evict many locks.
pub(super) struct Pressure(BufReader<UnixStream>);

impl Pressure {
    pub(super) fn connect(server: &Server) -> Self {
        Self(BufReader::new(UnixStream::connect(server.socket_path()).expect("the server runs")))
    }

    /// Returns the memory that counts against the limit, in bytes.
    pub(super) fn used(&mut self) -> u64 {
        let header = self.ask("INFO memory");
        let mut text = vec![0; number(&header, "$") as usize + "\r\n".len()];
        self.0.read_exact(&mut text).expect("the server answers");
        number(&String::from_utf8_lossy(&text), "used_memory:")
    }

    /// Sets the memory limit. Zero lifts it.
    pub(super) fn limit(&mut self, bytes: u64) {
        assert_eq!(self.ask(&format!("CONFIG SET maxmemory {bytes}")), "+OK\r\n");
    }

    /// Sends an inline command, and returns the first line of the reply.
    fn ask(&mut self, command: &str) -> String {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).expect("the server runs");
        let mut line = String::new();
        self.0.read_line(&mut line).expect("the server answers");
        line
    }
}
