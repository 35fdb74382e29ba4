//! Spans for those who wait, and events for those who read logs, by `tracing`.
//!
//! A span is part of what its caller does. What becomes of it is known to whoever drives, who tells it [`later`].

use std::{
    fmt::{self, Display},
    mem,
};

use tracing::{Level, Span, debug, dispatcher, enabled, field, info, info_span, warn};

use super::kinds::Kind;
use crate::{
    callbacks::later,
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    types::stats::NodeStats,
};

/// A span within the one that the thread is in, or within its `parent`.
macro_rules! wait {
    ($resource:ident $(, parent: $parent:expr)?) => {
        info_span!(
            target: "quorlock",
            $(parent: $parent,)?
            "quorlock.acquire",
            "otel.kind" = "client",
            "quorlock.resource" = $resource,
            "quorlock.attempts" = field::Empty,
            "otel.status_code" = field::Empty,
            "error.type" = field::Empty,
            "error.message" = field::Empty,
        )
    };
}

#[derive(Debug)]
pub(super) struct Trail {
    /// Of the wait. None once that is over.
    span: Span,
    attempts: u32,
    /// What the lock is called if it is lost. None also where nobody would be told.
    resource: Option<String>,
}

impl Trail {
    pub(super) fn begin(naming: &Naming, resource: &[u8], is_part: bool) -> Self {
        let resource = named(naming, resource);
        let span = if is_part { wait!(resource) } else { wait!(resource, parent: None) };
        Self { span, attempts: 0, resource }
    }

    pub(super) fn attempted(&mut self, attempt: &Attempt) {
        self.attempts = attempt.number();
        if enabled!(target: "quorlock", Level::DEBUG) {
            let (span, attempt) = (self.span.clone(), attempt.clone());
            later(move || within(&span, || tell_attempt(&span, &attempt)));
        }
    }

    pub(super) fn acquired(&mut self) {
        self.settled(|_| {});
    }

    pub(super) fn not_acquired(mut self, error: &AcquireError) {
        if !self.span.is_disabled() {
            let error = error.clone();
            // That somebody else has it is an answer, and no failure.
            let failed = !error.is_contended();
            self.settled(move |span| fail(span, &error, failed));
        }
    }

    pub(super) fn cancelled(mut self) {
        self.settled(|span| {
            span.record("error.type", "cancelled");
        });
    }

    pub(super) fn ended(mut self, reason: &impl Fn() -> LostReason) {
        if !enabled!(target: "quorlock", Level::WARN) {
            return;
        }
        let (resource, reason) = (self.resource.take(), reason());
        if reason != LostReason::Released {
            later(move || {
                warn!(
                    name: "quorlock.lost",
                    target: "quorlock",
                    parent: None,
                    {
                        "quorlock.resource" = resource,
                        "error.type" = reason.kind(),
                    },
                    "a lock is lost: {reason}"
                );
            });
        }
    }

    /// The wait is over. The span ends when that is told.
    fn settled(&mut self, tell: impl Fn(&Span) + Send + Sync + 'static) {
        let (span, attempts) = (mem::replace(&mut self.span, Span::none()), self.attempts);
        if !span.is_disabled() {
            later(move || {
                span.record("quorlock.attempts", attempts);
                tell(&span);
            });
        }
    }
}

impl Drop for Trail {
    /// The locker is closed.
    fn drop(&mut self) {
        self.settled(|span| fail(span, &AcquireError::Closed, true));
    }
}

/// Something that is done about a lock, or before there is one, while somebody waits for it.
#[derive(Debug)]
pub(crate) struct Step(Span);

// `Span` lacks these traits because it refers to the subscriber. Enabling tracing must not remove
// them from the public futures, and no lock depends on the state of a span.
impl std::panic::RefUnwindSafe for Step {}
impl std::panic::UnwindSafe for Step {}

/// A span with what can be said of its end.
macro_rules! step {
    ($name:literal $(, $field:literal = $value:expr)?) => {
        Self(info_span!(
            target: "quorlock",
            $name,
            "otel.kind" = "client",
            $($field = $value,)?
            "otel.status_code" = field::Empty,
            "error.type" = field::Empty,
            "error.message" = field::Empty,
        ))
    };
}

impl Step {
    pub(crate) fn connect() -> Self {
        step!("quorlock.connect")
    }

    pub(crate) fn extend(naming: &Naming, resource: &[u8]) -> Self {
        step!("quorlock.extend", "quorlock.resource" = named(naming, resource))
    }

    pub(crate) fn release(naming: &Naming, resource: &[u8]) -> Self {
        step!("quorlock.release", "quorlock.resource" = named(naming, resource))
    }

    pub(crate) fn end<T, E: Kind + Display>(&mut self, result: &Result<T, E>) {
        let span = mem::replace(&mut self.0, Span::none());
        if let Err(error) = result {
            fail(&span, error, true);
        }
    }
}

/// A node that cannot be connected to. Once, until it is [`back`].
pub(super) fn away(node: &NodeStats) {
    let (name, error) = (node.name.clone(), node.last_error.clone());
    later(move || {
        let (address, port) = place(&name);
        warn!(
            name: "quorlock.node.away",
            target: "quorlock",
            parent: None,
            {
                "server.address" = address,
                "server.port" = port,
                "error.type" = error.as_ref().map(Kind::kind),
                "error.message" = error.as_ref().map(field::display),
            },
            "a node is away"
        );
    });
}

pub(super) fn back(node: &NodeStats) {
    let (name, stays_away) = (node.name.clone(), node.stays_away);
    later(move || {
        let (address, port) = place(&name);
        info!(
            name: "quorlock.node.back",
            target: "quorlock",
            parent: None,
            {
                "server.address" = address,
                "server.port" = port,
                "quorlock.no_vote_seconds" = stays_away.map(|time| time.as_secs_f64()),
            },
            "a node is back"
        );
    });
}

/// What a lock is called, where anybody is told.
fn named(naming: &Naming, resource: &[u8]) -> Option<String> {
    if !enabled!(target: "quorlock", Level::WARN) {
        return None;
    }
    match &naming.in_traces {
        Some(names) => names.of(resource),
        None => Some(resource.escape_ascii().to_string()),
    }
}

/// To whoever was told of the span, and not to whoever listens to this thread.
fn within(span: &Span, tell: impl Fn()) {
    let told = span.with_subscriber(|(_, subscriber)| dispatcher::with_default(subscriber, &tell));
    told.unwrap_or_else(tell);
}

fn tell_attempt(span: &Span, attempt: &Attempt) {
    debug!(
        name: "quorlock.attempt",
        target: "quorlock",
        parent: span,
        {
            "quorlock.attempt" = attempt.number(),
            "quorlock.granted" = attempt.granted(),
            "quorlock.quorum" = attempt.quorum(),
            "quorlock.votes" = %Votes(attempt),
            "quorlock.elapsed_seconds" = attempt.elapsed().as_secs_f64(),
        },
        "asked for a lock"
    );
}

fn fail(span: &Span, error: &(impl Kind + Display), failed: bool) {
    span.record("error.type", error.kind());
    span.record("error.message", field::display(error));
    if failed {
        span.record("otel.status_code", "ERROR");
    }
}

/// Where a node is, as its name has it: a host and a port, or all of a socket's path.
fn place(name: &str) -> (&str, Option<u16>) {
    let parts = name.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.map_or((name, None), |(host, port)| (host, Some(port)))
}

/// What each node said.
struct Votes<'a>(&'a Attempt);

impl Display for Votes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (name, vote)) in self.0.votes().enumerate() {
            let space = if place == 0 { "" } else { "; " };
            write!(f, "{space}{name}: {vote}")?;
        }
        Ok(())
    }
}
