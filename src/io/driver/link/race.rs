//! Makes several connection attempts to a node and keeps the first socket that connects.
//!
//! The attempts are staggered as in Happy Eyeballs (RFC 8305): the next address is tried when an
//! earlier one fails or after a short delay. Unanswered addresses are then tried a few more times,
//! because the kernel resends a lost SYN only after a second, which is the default connect timeout.
//! Earlier attempts stay open, so a distant server accepts only the first.

use std::{io, net::SocketAddr, time::Duration};

use mio::{Registry, Token};

use crate::{
    config::{Address, Host},
    io::driver::socket::{Socket, Target},
    redlock::connection::URGENT_MAX,
    types::Time,
};

/// The concurrent connection attempts to the addresses of one node.
#[derive(Debug)]
pub(crate) struct Race {
    /// The addresses not yet tried, in reverse order.
    waiting: Vec<Target>,
    /// The attempts in progress, oldest first.
    in_progress: Vec<(Target, Socket)>,
    /// When to try the next address even if earlier attempts are still in progress.
    next_at: Time,
    /// The delay between the starts of two attempts. A failed attempt cuts it short.
    delay: Duration,
    /// The number of rounds in which the unanswered addresses have been tried again.
    repeats: u32,
    /// When the next such round is due.
    repeat_at: Time,
    repeat_delay: Duration,
    /// Whether the addresses were resolved from a host name. Only then does an error need to name
    /// the address that failed.
    by_name: bool,
    error: Option<io::Error>,
}

impl Race {
    /// Prepares connection attempts to `targets`, staggered so that all of them start within
    /// `timeout`.
    pub(crate) fn new(
        node: &Address,
        mut targets: Vec<Target>,
        now: Time,
        timeout: Duration,
    ) -> Self {
        targets.reverse();
        let shares = u32::try_from(targets.len() + 1).unwrap_or(u32::MAX);
        // A longer timeout indicates a more distant server.
        let repeat_delay = (timeout / (REPEATS_MAX + 1)).max(URGENT_MAX);
        Self {
            waiting: targets,
            in_progress: Vec::new(),
            next_at: now,
            delay: (timeout / shares).min(URGENT_MAX),
            repeats: 0,
            repeat_at: now.after(repeat_delay),
            repeat_delay,
            by_name: matches!(node, Address::Tcp { host: Host::Name(_), .. }),
            error: None,
        }
    }

    /// Postpones a race that has not begun to `now`.
    pub(crate) fn starting_at(self, now: Time) -> Self {
        Self { next_at: now, repeat_at: now.after(self.repeat_delay), ..self }
    }

    /// Returns when to start another attempt, or `None` if there will be none. Unanswered
    /// addresses are tried again only if the caller `repeats` them.
    pub(crate) fn next_at(&self, repeats: bool) -> Option<Time> {
        let next_address = (!self.waiting.is_empty()).then_some(self.next_at);
        Time::earliest(next_address, self.next_repeat(repeats))
    }

    /// Starts the connection attempts that are due. Fails if every address has been tried and has
    /// failed.
    pub(crate) fn connect(
        &mut self,
        now: Time,
        repeats: bool,
        mut socket: impl FnMut(&Target) -> io::Result<Socket>,
    ) -> io::Result<()> {
        if self.next_repeat(repeats).is_some_and(|at| at <= now) {
            self.repeat(now, &mut socket);
        }
        while self.in_progress.is_empty() || self.next_at <= now {
            let Some(target) = self.waiting.pop() else {
                break;
            };
            match socket(&target) {
                Ok(socket) => {
                    self.in_progress.push((target, socket));
                    self.next_at = now.after(self.delay);
                }
                Err(error) => self.failed(&target, error),
            }
        }
        if self.in_progress.is_empty() {
            return Err(self.error.take().unwrap_or_else(no_address));
        }
        Ok(())
    }

    /// Handles a readiness event for the mio `token`. Returns the socket with that token, and its
    /// address, if it is one of the connection attempts in progress and has now connected.
    pub(crate) fn finish(&mut self, token: Token, registry: &Registry) -> Option<(Target, Socket)> {
        // An event may outlive its socket (RUSTSEC-2024-0019).
        let index = self.in_progress.iter().position(|(_, socket)| socket.token() == token)?;
        match self.in_progress[index].1.finish_connect(registry) {
            Ok(true) => return Some(self.in_progress.remove(index)),
            Ok(false) => {}
            Err(error) => {
                // The answer applies to every attempt to this address.
                let target = self.in_progress[index].0.clone();
                while let Some(index) = self.first_attempt_to(&target) {
                    self.in_progress.remove(index).1.close(registry);
                }
                self.failed(&target, error);
            }
        }
        None
    }

    /// Closes the sockets of all attempts in progress.
    pub(crate) fn close(self, registry: &Registry) {
        self.in_progress.into_iter().for_each(|(_, socket)| socket.close(registry));
    }

    fn next_repeat(&self, repeats: bool) -> Option<Time> {
        (repeats && self.repeats < REPEATS_MAX).then_some(self.repeat_at)
    }

    /// Starts one more attempt to each address that has not answered.
    fn repeat(&mut self, now: Time, mut socket: impl FnMut(&Target) -> io::Result<Socket>) {
        self.repeats += 1;
        self.repeat_at = now.after(self.repeat_delay);
        for index in 0..self.in_progress.len() {
            let target = self.in_progress[index].0.clone();
            if self.first_attempt_to(&target) == Some(index) {
                // After an error, such as a lack of ports, the first attempt may still succeed.
                if let Ok(socket) = socket(&target) {
                    self.in_progress.push((target, socket));
                }
            }
        }
    }

    fn first_attempt_to(&self, target: &Target) -> Option<usize> {
        self.in_progress.iter().position(|(other, _)| other == target)
    }

    fn failed(&mut self, target: &Target, error: io::Error) {
        self.error = Some(match target {
            Target::Tcp(address) if self.by_name => by_address(self.error.take(), *address, &error),
            _ => error,
        });
        // Try the next address immediately.
        self.next_at = Time::from_nanos(0);
    }
}

/// Returns an error that lists the `earlier` failures followed by the `error` for `address`.
fn by_address(earlier: Option<io::Error>, address: SocketAddr, error: &io::Error) -> io::Error {
    let earlier = earlier.map_or_else(String::new, |earlier| format!("{earlier}, "));
    io::Error::new(error.kind(), format!("{earlier}{address}: {error}"))
}

/// Returns the error for a host name that resolves to no address.
fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address")
}

/// The most extra attempts to one address. They divide the default connect timeout into intervals
/// of [`URGENT_MAX`].
const REPEATS_MAX: u32 = 3;
