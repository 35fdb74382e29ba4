//! The unfinished handshakes with one server, which outlive their connection attempts.
//!
//! A handshake here is what precedes a connection's first command: TLS, and a `PING` if the last
//! connection has fallen silent. Its answer shows that the port is served.
//!
//! The client cannot tell a slow server from a port that will never serve the connection. It
//! therefore keeps two handshakes open: the oldest, which a slow server answers first, and the
//! newest, which a recovered proxy forwards. A server pays for a handshake even if the client has
//! left, so new ones start at growing intervals, or sooner if the node is [needed](Need).

use std::{io, time::Duration};

use mio::{Registry, Token};

use super::{socket::Target, tls::Client, transport::Transport};
use crate::{
    config::Address,
    error::NodeError,
    redlock::connection::{LateHandshake, Need, SILENCE_MAX, SLOWNESS_MAX},
    types::Time,
};

#[derive(Debug)]
pub(super) struct Handshakes {
    /// At most two handshakes, oldest first.
    all: Vec<Handshake>,
    /// `true` if a connection was abandoned with a command unanswered, and the port has neither
    /// answered nor rejected a handshake since.
    pub(super) is_silent: bool,
    connect_timeout: Duration,
}

#[derive(Debug)]
pub(super) struct Handshake {
    /// The server whose certificate is expected. Several may share one `target`.
    address: Address,
    pub(super) target: Target,
    pub(super) transport: Transport,
    ping: Ping,
    started_at: Time,
    /// `true` if the attempt that started the handshake has ended.
    is_late: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ping {
    Needless,
    Unsent,
    Sent,
}

impl Handshakes {
    pub(super) fn new(connect_timeout: Duration) -> Self {
        Self { all: Vec::new(), is_silent: false, connect_timeout }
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
        let ping = if self.is_silent { Ping::Unsent } else { Ping::Needless };
        let is_late = false;
        self.all.push(Handshake { address, target, transport, ping, started_at: now, is_late });
    }

    /// Iterates over the mio tokens of the handshakes, oldest first.
    pub(super) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.all.iter().map(|handshake| handshake.transport.socket.token())
    }

    /// Returns `true` if an attempt at `now` should start another handshake.
    pub(super) fn is_another_due(&self, now: Time, need: Need) -> bool {
        let [oldest, newest] = &self.all[..] else {
            return true;
        };
        // Without TLS, a handshake costs the server less than most commands.
        if need.is_awaited && newest.transport.tls.is_none() {
            return true;
        }
        let grown = newest.started_at.since(oldest.started_at).saturating_mul(INTERVAL_GROWTH);
        let idle_interval = grown.min(self.connect_timeout.saturating_mul(SILENCE_MAX));
        let age = now.since(newest.started_at);
        // The next attempt starts a connect timeout later.
        let age_at_next = age.saturating_add(self.connect_timeout);
        age >= idle_interval || age_at_next > need.interval(now, oldest.started_at)
    }

    /// Advances the handshake with the mio `token`, which uses TLS if there is a `client`. Removes
    /// it if it fails, and returns it if it has finished.
    pub(super) fn advance(
        &mut self,
        token: Token,
        client: Option<&Client>,
        registry: &Registry,
    ) -> io::Result<Option<Handshake>> {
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

impl Handshake {
    /// Returns how long the handshake has taken, if it has outlived its connection attempt.
    pub(super) fn lateness(&self, now: Time) -> Option<LateHandshake> {
        let delay = now.since(self.started_at);
        self.is_late.then_some(match self.transport.tls {
            Some(_) => LateHandshake::Tls(delay),
            None => LateHandshake::Plain(delay),
        })
    }

    /// Returns `true` if the handshake has finished.
    fn advance(&mut self, client: Option<&Client>, registry: &Registry) -> io::Result<bool> {
        self.transport.socket.on_writable();
        if let Some(client) = client {
            let channel = match &mut self.transport.tls {
                Some(channel) => channel,
                none => none.insert(client.channel()?),
            };
            if !channel.handshake(&mut self.transport.socket, registry)? {
                return Ok(false);
            }
            // A late answer shows a slow server. A prompt one may come from a proxy that ends TLS.
            if self.is_late && self.ping == Ping::Unsent {
                self.ping = Ping::Needless;
            }
        }
        if self.ping == Ping::Unsent {
            self.transport.write_all(PING, registry)?;
            self.ping = Ping::Sent;
        }
        Ok(self.ping == Ping::Needless || self.skip_reply(registry)?)
    }

    /// Discards what has arrived of the reply to `PING`. Returns `true` at the end of its line. An
    /// error, such as `NOAUTH`, is as good as `PONG`.
    fn skip_reply(&mut self, registry: &Registry) -> io::Result<bool> {
        let mut buffer = [0; REPLY_BYTES];
        for _ in 0..READS_MAX {
            match self.transport.read(&mut buffer) {
                Ok((0, _)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok((len, _)) if buffer[..len].contains(&b'\n') => return Ok(true),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return self.transport.socket.rearm(registry).map(|()| false);
                }
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, "the reply to PING does not end"))
    }

    fn close(self, registry: &Registry) {
        self.transport.socket.close(registry);
    }
}

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The size of one read of the reply to `PING`, and the most reads for one event. Together they
/// exceed the longest error of a server many times.
const REPLY_BYTES: usize = 512;
const READS_MAX: usize = 64;

/// The interval after a handshake, as a multiple of the time since the oldest. With the default
/// timeout, an idle client starts handshakes after 0, 1, 5 and 13 s. Doubling would make a server
/// that is ten seconds behind pay for each client three times.
const INTERVAL_GROWTH: u32 = 4;
