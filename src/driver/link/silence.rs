//! The connections to one server that have opened and received nothing.
//!
//! The engine gives each such connection twice the time of the last, because the server may be
//! slow. A hung server or a proxy may instead never serve it. From the second one on, the link
//! therefore replaces a connection as soon as the [need](Need) for the node demands.
//!
//! That alone would shut out a slow server. One abandoned connection stays open as a *canary*: a
//! reply on it shows that the server answers, and how late. The current connection is then left
//! alone.

use std::{io, time::Duration};

use mio::{Registry, Token};

use crate::{
    driver::{socket::Target, transport::Transport},
    redlock::connection::{Need, SILENCE_MAX},
    types::Time,
};

#[derive(Debug)]
pub(super) struct Silence {
    /// When the first of the connections was opened.
    since: Time,
    /// `None` if the peer has closed it.
    canary: Option<Canary>,
}

#[derive(Debug)]
pub(super) struct Canary {
    pub(super) transport: Transport,
    pub(super) target: Option<Target>,
    pub(super) opened_at: Time,
}

impl Silence {
    pub(super) fn new(since: Time) -> Self {
        Self { since, canary: None }
    }

    /// Keeps an abandoned connection as the canary, or closes it if the present one is as good.
    ///
    /// An old canary may be one that will never be served, although the server is now only slow.
    pub(super) fn offer(&mut self, abandoned: Canary, timeout: Duration, registry: &Registry) {
        let is_as_good = self.canary.as_ref().is_some_and(|present| {
            let age = abandoned.opened_at.since(present.opened_at);
            present.target == abandoned.target && age < timeout.saturating_mul(SILENCE_MAX)
        });
        if is_as_good {
            abandoned.transport.socket.close(registry);
        } else {
            self.close(registry);
            self.canary = Some(abandoned);
        }
    }

    /// Returns how long a new connection may stay silent.
    pub(super) fn interval(&self, now: Time, need: Need, uses_tls: bool) -> Duration {
        // Without TLS, a connection is cheap enough to repeat for as long as a caller waits for it.
        if need.is_awaited && !uses_tls { Duration::ZERO } else { need.interval(now, self.since) }
    }

    /// Returns `true` if the mio `token` belongs to the canary.
    pub(super) fn is_canary(&self, token: Token) -> bool {
        self.canary.as_ref().is_some_and(|it| it.transport.socket.token() == token)
    }

    /// Reads from the canary. Returns the server's delay if it has answered.
    pub(super) fn read(&mut self, now: Time, registry: &Registry) -> Option<Duration> {
        let Canary { transport, opened_at, .. } = self.canary.as_mut()?;
        for _ in 0..READS_MAX {
            match transport.read(&mut [0]) {
                Ok((0, _)) => break,
                Ok(_) => return Some(now.since(*opened_at)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if transport.socket.rearm(registry).is_ok() {
                        return None;
                    }
                }
                Err(_) => break,
            }
        }
        self.close(registry);
        None
    }

    /// Closes the canary.
    pub(super) fn close(&mut self, registry: &Registry) {
        if let Some(canary) = self.canary.take() {
            canary.transport.socket.close(registry);
        }
    }
}

/// The most reads for one event. Only a few TLS records, such as session tickets, precede a reply.
const READS_MAX: usize = 16;
