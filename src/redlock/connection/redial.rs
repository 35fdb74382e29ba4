//! Decides when a silent server gets another connection, and which earlier ones stay open.
//!
//! A client cannot tell a slow server from a hung one, or from a proxy that will never serve the
//! connection. It therefore keeps the oldest silent connection, which a slow server answers first,
//! and replaces the newest as soon as the [need](Need) for the node demands. Without a need, the
//! interval grows to `SILENCE_MAX` connect timeouts. A connection can be silent at two stages:
//!
//! - **The TLS handshake.** A server pays for it even if the client has left, so it outlives its
//!   attempt, and a later attempt can finish it.
//! - **The first reply.** The connection's owner gives the first its whole `Patience`, and then
//!   abandons it. It stays open as a *canary*: a reply on it shows that the server answers, and how
//!   late. The current connection is then left alone.

use std::time::Duration;

use super::{
    Need,
    patience::{SILENCE_MAX, SLOWNESS_MAX},
};
use crate::types::Time;

/// The outage of one server, with its silent sockets `S`. The caller closes each socket that a
/// method returns.
#[derive(Debug)]
pub struct Redial<S> {
    connect_timeout: Duration,
    uses_tls: bool,
    /// How soon the client needs the connection of the current attempt.
    pub(crate) need: Need,
    /// When the first attempt since the last reply started, unless the server works.
    down_since: Option<Time>,
    /// When the first canary since the last reply was opened.
    silent_since: Option<Time>,
    attempted_at: Time,
    /// `true` if the last attempt to open a socket has failed or timed out.
    pub(crate) is_unreachable: bool,
    /// When the latest connection was opened.
    opened_at: Time,
    /// How long the TLS handshake of the latest connection took, if it outlived its attempt.
    pub tls_delay: Option<Duration>,
    /// When to replace the latest connection, if it is still open and has received nothing.
    pub replace_at: Option<Time>,
    /// At most two TLS handshakes and one canary, oldest first.
    kept: Vec<Kept<S>>,
}

/// A silent socket that stays open.
#[derive(Debug)]
pub struct Kept<S> {
    pub stream: S,
    pub stage: Stage,
    pub opened_at: Time,
}

/// The stage at which a connection is silent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stage {
    TlsHandshake,
    Canary,
}

// When to connect.
impl<S> Redial<S> {
    pub fn new(connect_timeout: Duration, uses_tls: bool) -> Self {
        Self {
            connect_timeout,
            uses_tls,
            need: Need::NONE,
            down_since: None,
            silent_since: None,
            attempted_at: Time::default(),
            is_unreachable: false,
            opened_at: Time::default(),
            tls_delay: None,
            replace_at: None,
            kept: Vec::new(),
        }
    }

    /// Records the start of a connection attempt. `need` takes the start of the outage, or `None`
    /// if no deadline can matter: finding them takes time, and a refusing port depends on none.
    pub fn begin_attempt(
        &mut self,
        now: Time,
        has_sentinels: bool,
        need: impl FnOnce(Option<Time>) -> Need,
    ) {
        let may_be_silent = self.silent_since.is_some() || self.uses_tls || has_sentinels;
        self.need = need(self.down_since.filter(|_| may_be_silent));
        self.down_since.get_or_insert(now);
        self.attempted_at = now;
    }

    /// Adds the need of the `latest` calls. Returns `true` if the server is now needed sooner.
    pub fn hasten(&mut self, now: Time, latest: Need) -> bool {
        let before = self.need.by;
        self.need = Need { is_urgent: latest.is_urgent, ..self.need.with_deadline(now, latest.by) };
        if self.need.by < before {
            self.replace_at = self.replacement_time(now);
        }
        self.need.by < before
    }

    /// Returns `true` if the server has replied since the last attempt began.
    #[inline]
    pub fn works(&self) -> bool {
        self.down_since.is_none()
    }

    /// Returns `true` if the attempt repeats an unanswered connect. The first after a working
    /// connection always does, because a single lost packet must not fail it.
    pub(crate) fn repeats_connects(&self) -> bool {
        self.need.is_urgent || !self.is_unreachable
    }

    /// Returns `true` if the attempt opens a socket, instead of waiting for earlier handshakes.
    pub fn is_socket_due(&self, now: Time) -> bool {
        let mut starts = self.kept(Stage::TlsHandshake).map(|it| it.opened_at);
        let (Some(oldest), Some(newest)) = (starts.next(), starts.next()) else {
            return true;
        };
        let grown = newest.since(oldest).saturating_mul(INTERVAL_GROWTH);
        let idle_interval = grown.min(self.connect_timeout.saturating_mul(SILENCE_MAX));
        let age = now.since(newest);
        // The next attempt starts a connect timeout later.
        let age_at_next = age.saturating_add(self.connect_timeout);
        age >= idle_interval || age_at_next > self.need.interval(now, oldest)
    }

    /// Returns `true` if the connection stays open while its master is unconfirmed. The crowd that
    /// has delayed its TLS handshake also delays the sentinels, and would repeat all handshakes.
    pub(crate) fn may_suspend(&self) -> bool {
        self.tls_delay.is_some() && !self.works()
    }

    /// Returns when to replace the latest connection, if an earlier one has received nothing. A
    /// late TLS handshake shows a slow server, whose connection must not be replaced early.
    fn replacement_time(&self, now: Time) -> Option<Time> {
        let since = self.silent_since.filter(|_| self.tls_delay.is_none())?;
        // Without TLS, a connection is cheap enough to repeat for as long as a caller waits for it.
        let is_cheap = self.need.is_awaited && !self.uses_tls;
        let interval = if is_cheap { Duration::ZERO } else { self.need.interval(now, since) };
        Some(self.opened_at.after(interval.max(self.connect_timeout)))
    }
}

// Which sockets to keep.
impl<S> Redial<S> {
    /// Keeps a `stream` that has just connected, for its TLS handshake.
    pub fn start_handshake(&mut self, now: Time, stream: S) -> Option<Kept<S>> {
        let is_handshake = |index: &usize| self.kept[*index].stage == Stage::TlsHandshake;
        let newest = (0..self.kept.len()).filter(is_handshake).nth(1);
        let replaced = newest.map(|index| self.kept.remove(index));
        self.kept.push(Kept { stream, stage: Stage::TlsHandshake, opened_at: now });
        replaced
    }

    /// Records that a connection is open, after the TLS handshake that began at `started_at`.
    pub fn record_open(&mut self, now: Time, started_at: Time) -> Vec<Kept<S>> {
        self.tls_delay = (started_at < self.attempted_at).then(|| now.since(started_at));
        self.opened_at = now;
        self.replace_at = self.replacement_time(now);
        self.take(|it| it.stage == Stage::TlsHandshake)
    }

    /// Keeps the latest connection as the canary, unless the present one is as good. An old canary
    /// may be one that will never be served, although the server is now only slow.
    pub fn abandon(&mut self, stream: S, is_same_peer: impl Fn(&S, &S) -> bool) -> Vec<Kept<S>> {
        self.silent_since.get_or_insert(self.opened_at);
        let new = Kept { stream, stage: Stage::Canary, opened_at: self.opened_at };
        let age_max = self.connect_timeout.saturating_mul(SILENCE_MAX);
        let is_as_good = |it: &Kept<S>| {
            is_same_peer(&it.stream, &new.stream) && new.opened_at.since(it.opened_at) < age_max
        };
        if self.kept(Stage::Canary).any(is_as_good) {
            return vec![new];
        }
        let replaced = self.take(|it| it.stage == Stage::Canary);
        self.kept.push(new);
        replaced
    }

    /// Records a reply on the canary.
    pub fn end_silence(&mut self) -> Vec<Kept<S>> {
        self.silent_since = None;
        self.replace_at = None;
        self.take(|it| it.stage == Stage::Canary)
    }

    /// Records the first reply on the open connection.
    pub fn end_outage(&mut self) -> Vec<Kept<S>> {
        self.down_since = None;
        self.end_silence()
    }

    /// Returns when to call [`take_expired`](Self::take_expired).
    pub fn expires_at(&self) -> Option<Time> {
        let oldest = self.kept(Stage::TlsHandshake).next()?;
        Some(oldest.opened_at.after(self.connect_timeout.saturating_mul(SLOWNESS_MAX)))
    }

    /// Takes the TLS handshakes that even a slow server would have answered.
    pub fn take_expired(&mut self, now: Time) -> Vec<Kept<S>> {
        let age_max = self.connect_timeout.saturating_mul(SLOWNESS_MAX);
        self.take(|it| it.stage == Stage::TlsHandshake && now.since(it.opened_at) >= age_max)
    }

    /// Takes the sockets that `is_selected` accepts.
    pub fn take(&mut self, is_selected: impl FnMut(&Kept<S>) -> bool) -> Vec<Kept<S>> {
        let (taken, others) = self.kept.drain(..).partition(is_selected);
        self.kept = others;
        taken
    }

    /// Iterates over the sockets at `stage`, oldest first.
    pub fn kept(&self, stage: Stage) -> impl Iterator<Item = &Kept<S>> {
        self.kept.iter().filter(move |it| it.stage == stage)
    }

    pub(crate) fn find(&mut self, is_selected: impl Fn(&S) -> bool) -> Option<&mut Kept<S>> {
        self.kept.iter_mut().find(|it| is_selected(&it.stream))
    }
}

/// The interval after a TLS handshake, as a multiple of the time since the oldest. With the default
/// timeout, an idle client starts handshakes after 0, 1, 5 and 13 s. Doubling would make a server
/// that is ten seconds behind pay for each client three times.
const INTERVAL_GROWTH: u32 = 4;
