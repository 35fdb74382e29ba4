//! The unfinished TLS handshakes with one server, which outlive their connection attempts.
//!
//! A server pays for a handshake even if the client has left. If each client of a slow server
//! replaced its handshake after a timeout, the server would work only for closed connections. A
//! handshake therefore stays open when its attempt times out, and a later attempt can finish it.
//!
//! The client cannot tell a slow server from a proxy that will never serve the connection, so it
//! also starts new handshakes: at growing intervals, or sooner if the node is [needed](Need). It
//! keeps two: the oldest, which a slow server answers first, and the newest, which a recovered
//! proxy forwards.

use std::{io, time::Duration};

use mio::{Registry, Token};

use crate::{
    config::Address,
    driver::{socket::Target, tls::Client, transport::Transport},
    error::NodeError,
    redlock::connection::{Need, SILENCE_MAX, SLOWNESS_MAX},
    types::Time,
};

#[derive(Debug)]
pub(crate) struct TlsHandshakes {
    /// At most two handshakes, oldest first.
    all: Vec<TlsHandshake>,
    connect_timeout: Duration,
}

#[derive(Debug)]
pub(super) struct TlsHandshake {
    /// The server whose certificate is expected. Several may share one `target`.
    address: Address,
    pub(super) target: Target,
    pub(super) transport: Transport,
    started_at: Time,
    /// `true` if the attempt that started the handshake has ended.
    is_late: bool,
}

impl TlsHandshakes {
    pub(super) fn new(connect_timeout: Duration) -> Self {
        Self { all: Vec::new(), connect_timeout }
    }

    /// Adds a handshake on a `transport` that has just connected.
    pub(super) fn start(
        &mut self,
        now: Time,
        address: Address,
        target: Target,
        transport: Transport,
        registry: &Registry,
    ) {
        if self.all.len() > 1 {
            self.all.remove(1).close(registry);
        }
        self.all.push(TlsHandshake { address, target, transport, started_at: now, is_late: false });
    }

    /// Iterates over the mio tokens of the handshakes, oldest first.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.all.iter().map(|handshake| handshake.transport.socket.token())
    }

    /// Returns `true` if an attempt at `now` should start another handshake.
    pub(super) fn is_another_due(&self, now: Time, need: Need) -> bool {
        let [oldest, newest] = &self.all[..] else {
            return true;
        };
        let grown = newest.started_at.since(oldest.started_at).saturating_mul(INTERVAL_GROWTH);
        let idle_interval = grown.min(self.connect_timeout.saturating_mul(SILENCE_MAX));
        let age = now.since(newest.started_at);
        // The next attempt starts a connect timeout later.
        let age_at_next = age.saturating_add(self.connect_timeout);
        age >= idle_interval || age_at_next > need.interval(now, oldest.started_at)
    }

    /// Advances the handshake with the mio `token`. Removes it if it fails, and returns it if it
    /// has finished.
    pub(super) fn advance(
        &mut self,
        token: Token,
        client: &Client,
        registry: &Registry,
    ) -> io::Result<Option<TlsHandshake>> {
        let index = self.tokens().position(|it| it == token).expect("the handshake is open");
        match self.all[index].advance(client, registry) {
            Ok(true) => Ok(Some(self.all.remove(index))),
            Ok(false) => Ok(None),
            Err(error) => {
                self.all.remove(index).close(registry);
                Err(error)
            }
        }
    }

    /// Records that the connection attempt has ended. Returns a specific error for its timeout if
    /// the server has not answered the newest handshake.
    pub(super) fn end_attempt(&mut self) -> Option<NodeError> {
        for handshake in &mut self.all {
            handshake.is_late = true;
        }
        self.all.last()?.transport.tls.as_ref()?.timeout_error()
    }

    /// Closes the handshakes that do not lead to `address` through one of its current `targets`.
    pub(super) fn keep_only(&mut self, address: &Address, targets: &[Target], registry: &Registry) {
        while let Some(index) =
            self.all.iter().position(|it| it.address != *address || !targets.contains(&it.target))
        {
            self.all.remove(index).close(registry);
        }
    }

    /// Returns when to call [`close_expired`](Self::close_expired).
    pub(super) fn expires_at(&self) -> Option<Time> {
        let oldest = self.all.first()?;
        Some(oldest.started_at.after(self.connect_timeout.saturating_mul(SLOWNESS_MAX)))
    }

    pub(super) fn close_expired(&mut self, now: Time, registry: &Registry) {
        while self.expires_at().is_some_and(|at| at <= now) {
            self.all.remove(0).close(registry);
        }
    }

    pub(super) fn close_all(&mut self, registry: &Registry) {
        for handshake in self.all.drain(..) {
            handshake.close(registry);
        }
    }

    /// Closes all sockets without changing their registrations.
    pub(super) fn drop_sockets(&mut self) {
        self.all.clear();
    }
}

impl TlsHandshake {
    /// Returns how long the handshake has taken, if it has outlived its connection attempt.
    pub(super) fn delay(&self, now: Time) -> Option<Duration> {
        self.is_late.then(|| now.since(self.started_at))
    }

    /// Returns `true` if the handshake has finished.
    fn advance(&mut self, client: &Client, registry: &Registry) -> io::Result<bool> {
        self.transport.socket.on_writable();
        let channel = match &mut self.transport.tls {
            Some(channel) => channel,
            none => none.insert(client.channel()?),
        };
        channel.handshake(&mut self.transport.socket, registry)
    }

    fn close(self, registry: &Registry) {
        self.transport.socket.close(registry);
    }
}

/// The interval after a handshake, as a multiple of the time since the oldest. With the default
/// timeout, an idle client starts handshakes after 0, 1, 5 and 13 s. Doubling would make a server
/// that is ten seconds behind pay for each client three times.
const INTERVAL_GROWTH: u32 = 4;
