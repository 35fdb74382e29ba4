//! Connects to the addresses of one node: the first that answers is the node.
//!
//! A node that is given by name may have several. All are tried within one connect: each next one begins when those
//! before have failed, or have been silent for a moment, as browsers do it (RFC 8305).

use std::{io, net::SocketAddr, time::Duration};

use mio::{Registry, Token};

use super::socket::{Socket, Target};
use crate::{
    config::{Address, Host},
    types::time::Time,
};

#[derive(Debug)]
pub(super) struct Race {
    /// Those that are still to be tried, the next one at the end.
    waiting: Vec<Target>,
    under_way: Vec<(Target, Socket)>,
    /// When the next one is tried though the others may still answer.
    next_at: Time,
    pause: Duration,
    /// Whether the addresses are a name's. If not, the node's own, or its master's, says where an error was.
    by_name: bool,
    error: Option<io::Error>,
}

impl Race {
    /// Among a node's addresses, all of them within `timeout`.
    pub(super) fn new(
        node: &Address,
        mut targets: Vec<Target>,
        now: Time,
        timeout: Duration,
    ) -> Self {
        targets.reverse();
        let shares = u32::try_from(targets.len() + 1).unwrap_or(u32::MAX);
        Self {
            waiting: targets,
            under_way: Vec::new(),
            next_at: now,
            pause: (timeout / shares).min(PAUSE_MAX),
            by_name: matches!(node, Address::Tcp { host: Host::Name(_), .. }),
            error: None,
        }
    }

    /// When the next address is to be tried, if there is one.
    pub(super) fn next_at(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then_some(self.next_at)
    }

    /// Tries the addresses that are due. Fails if that was the last of them.
    pub(super) fn connect(
        &mut self,
        now: Time,
        mut socket: impl FnMut(&Target) -> io::Result<Socket>,
    ) -> io::Result<()> {
        while self.under_way.is_empty() || self.next_at <= now {
            let Some(target) = self.waiting.pop() else {
                break;
            };
            match socket(&target) {
                Ok(socket) => {
                    self.under_way.push((target, socket));
                    self.next_at = now.after(self.pause);
                }
                Err(error) => self.failed(&target, error),
            }
        }
        if self.under_way.is_empty() {
            return Err(self.error.take().unwrap_or_else(no_address));
        }
        Ok(())
    }

    /// After an event for a socket: the socket, if it is one of these and is connected now.
    pub(super) fn finish(&mut self, token: Token, registry: &Registry) -> Option<Socket> {
        // An event may outlive its socket (RUSTSEC-2024-0019).
        let place = self.under_way.iter().position(|(_, socket)| socket.token() == token)?;
        let (target, mut socket) = self.under_way.swap_remove(place);
        match socket.finish_connect(registry) {
            Ok(true) => return Some(socket),
            Ok(false) => self.under_way.push((target, socket)),
            Err(error) => {
                socket.close(registry);
                self.failed(&target, error);
            }
        }
        None
    }

    pub(super) fn close(self, registry: &Registry) {
        self.under_way.into_iter().for_each(|(_, socket)| socket.close(registry));
    }

    fn failed(&mut self, target: &Target, error: io::Error) {
        self.error = Some(match target {
            Target::Tcp(address) if self.by_name => by_address(self.error.take(), *address, &error),
            _ => error,
        });
        // At once.
        self.next_at = Time::from_nanos(0);
    }
}

/// Adds why one of a name's addresses was not connected to: each says so for itself.
pub(super) fn by_address(
    earlier: Option<io::Error>,
    address: SocketAddr,
    error: &io::Error,
) -> io::Error {
    let earlier = earlier.map_or_else(String::new, |earlier| format!("{earlier}, "));
    io::Error::new(error.kind(), format!("{earlier}{address}: {error}"))
}

pub(super) fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// What RFC 8305 recommends.
const PAUSE_MAX: Duration = Duration::from_millis(250);
