//! Spans for lock operations and events for logs, using the `tracing` crate.
//!
//! A span is created on the caller's thread, so that it nests in the caller's current span. The
//! thread that runs the event loop learns the outcome, and records it through [`call_deferred`] so
//! that no subscriber runs while the engine is locked.

use std::{
    fmt::{self, Display},
    mem,
};

use tracing::{Level, Span, debug, dispatcher, enabled, field, info, info_span, warn};

use super::labels::ErrorLabel;
use crate::{
    callbacks::call_deferred,
    config::Naming,
    error::{AcquireError, Attempt, LostReason},
    text::printable,
    types::NodeStats,
};

/// Creates an acquire span as a child of `parent`, or of the current span if none is given.
macro_rules! acquire_span {
    ($resource:ident $(, parent: $parent:expr)?) => {
        info_span!(
            target: "quorlock",
            $(parent: $parent,)?
            "quorlock.acquire",
            "otel.kind" = "client",
            "quorlock.resource" = $resource,
            "quorlock.attempts" = field::Empty,
            "quorlock.queued" = field::Empty,
            "quorlock.queue_grant" = field::Empty,
            "otel.status_code" = field::Empty,
            "error.type" = field::Empty,
            "error.message" = field::Empty,
        )
    };
}

/// The acquire span, attempt count and resource name that are used to trace one lock. They are kept
/// from the lock request until the lock ends.
#[derive(Debug)]
pub(super) struct LockTrace {
    /// The acquire span, or `Span::none()` after the request has finished.
    span: Span,
    attempts: u32,
    /// Whether this request has logged that another client uses a different number of permits.
    has_logged_mismatch: bool,
    /// The resource name to log in warnings. `None` if the application hides the name from traces,
    /// or if the `WARN` level is disabled.
    resource: Option<String>,
}

impl LockTrace {
    pub(super) fn begin(naming: &Naming, resource: &[u8], in_current_span: bool) -> Self {
        let resource = resource_name(naming, resource);
        let span = if in_current_span {
            acquire_span!(resource)
        } else {
            acquire_span!(resource, parent: None)
        };
        Self { span, attempts: 0, has_logged_mismatch: false, resource }
    }

    pub(super) fn attempted(&mut self, attempt: &Attempt) {
        self.attempts = attempt.number();
        if !self.has_logged_mismatch
            && let Some(permits) = attempt.permit_mismatch()
        {
            self.has_logged_mismatch = true;
            let span = self.span.clone();
            let resource = self.resource.clone();
            call_deferred(move || {
                with_span_subscriber(&span, || log_mismatch(&span, resource.as_deref(), permits));
            });
        }
        if enabled!(target: "quorlock", Level::DEBUG) {
            let span = self.span.clone();
            let attempt = attempt.clone();
            call_deferred(move || with_span_subscriber(&span, || log_attempt(&span, &attempt)));
        }
    }

    pub(super) fn queued(&self) {
        if !self.span.is_disabled() || enabled!(target: "quorlock", Level::DEBUG) {
            let span = self.span.clone();
            call_deferred(move || with_span_subscriber(&span, || log_queued(&span)));
        }
    }

    pub(super) fn acquired(&mut self, is_queue_grant: bool) {
        self.finish_span(move |span| {
            if is_queue_grant {
                span.record("quorlock.queue_grant", true);
            }
        });
    }

    pub(super) fn not_acquired(mut self, error: &AcquireError) {
        if !self.span.is_disabled() {
            let error = error.clone();
            // Contention is a normal result, so it does not set the span's status to error.
            let failed = !error.is_contended();
            self.finish_span(move |span| record_error(span, &error, failed));
        }
    }

    pub(super) fn cancelled(mut self) {
        self.finish_span(|span| {
            span.record("error.type", "cancelled");
        });
    }

    pub(super) fn ended(mut self, reason: &impl Fn() -> LostReason) {
        if !enabled!(target: "quorlock", Level::WARN) {
            return;
        }
        let resource = self.resource.take();
        let reason = reason();
        if reason != LostReason::Released {
            call_deferred(move || {
                warn!(
                    name: "quorlock.lost",
                    target: "quorlock",
                    parent: None,
                    {
                        "quorlock.resource" = resource,
                        "error.type" = reason.label(),
                    },
                    "lock lost: {reason}"
                );
            });
        }
    }

    /// Ends the acquire span: records the attempt count, runs `record`, and closes the span. These
    /// steps call the tracing subscriber, so they are postponed until quorlock holds no mutex.
    fn finish_span(&mut self, record: impl Fn(&Span) + Send + Sync + 'static) {
        let span = mem::replace(&mut self.span, Span::none());
        let attempts = self.attempts;
        if !span.is_disabled() {
            call_deferred(move || {
                span.record("quorlock.attempts", attempts);
                record(&span);
            });
        }
    }
}

impl Drop for LockTrace {
    /// If the lock request is still pending, records in its span that it failed because the locker
    /// was closed.
    fn drop(&mut self) {
        self.finish_span(|span| record_error(span, &AcquireError::Closed, true));
    }
}

/// The span of a connect, extend or release operation.
#[derive(Debug)]
pub(crate) struct OperationSpan(Span);

// `Span` lacks these traits because it refers to the subscriber. Enabling tracing must not remove
// them from the public futures, and no lock depends on the state of a span.
impl std::panic::RefUnwindSafe for OperationSpan {}
impl std::panic::UnwindSafe for OperationSpan {}

/// Creates an `OperationSpan` whose error fields are left empty, to be filled in if the operation
/// fails.
macro_rules! operation_span {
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

impl OperationSpan {
    pub(crate) fn connect() -> Self {
        operation_span!("quorlock.connect")
    }

    pub(crate) fn extend(naming: &Naming, resource: &[u8]) -> Self {
        operation_span!("quorlock.extend", "quorlock.resource" = resource_name(naming, resource))
    }

    pub(crate) fn release(naming: &Naming, resource: &[u8]) -> Self {
        operation_span!("quorlock.release", "quorlock.resource" = resource_name(naming, resource))
    }

    /// Ends the span, and records the error if `result` is one.
    pub(crate) fn end<T, E: ErrorLabel + Display>(&mut self, result: &Result<T, E>) {
        let span = mem::replace(&mut self.0, Span::none());
        if let Err(error) = result {
            record_error(&span, error, true);
        }
    }
}

/// Logs that a node is unreachable. Called once per outage.
pub(super) fn node_down(node: &NodeStats) {
    let name = node.name.clone();
    let error = node.last_error.clone();
    call_deferred(move || {
        let (address, port) = host_and_port(&name);
        warn!(
            name: "quorlock.node.away",
            target: "quorlock",
            parent: None,
            {
                "server.address" = address,
                "server.port" = port,
                "error.type" = error.as_ref().map(ErrorLabel::label),
                "error.message" = error.as_ref().map(field::display),
            },
            "node is down"
        );
    });
}

pub(super) fn await_startup(remaining: std::time::Duration, is_promotion: bool) {
    let event = if is_promotion { "was promoted" } else { "has just started" };
    call_deferred(move || {
        info!(
            name: "quorlock.startup",
            target: "quorlock",
            parent: None,
            { "quorlock.no_vote_seconds" = remaining.as_secs_f64() },
            "waiting because a server {event} and may have lost locks; \
             set restart_guard to after-change to skip this"
        );
    });
}

/// Logs that a node is reachable again after an outage.
pub(super) fn node_up(node: &NodeStats) {
    let name = node.name.clone();
    let quarantine = node.stays_away;
    call_deferred(move || {
        let (address, port) = host_and_port(&name);
        info!(
            name: "quorlock.node.back",
            target: "quorlock",
            parent: None,
            {
                "server.address" = address,
                "server.port" = port,
                "quorlock.no_vote_seconds" = quarantine.map(|time| time.as_secs_f64()),
            },
            "node is up again"
        );
    });
}

/// Logs that the wait queue's script has failed on a node.
pub(super) fn queue_failed(node: &NodeStats, error: crate::error::NodeError) {
    let name = node.name.clone();
    call_deferred(move || {
        let (address, port) = host_and_port(&name);
        warn!(
            name: "quorlock.node.queue_failed",
            target: "quorlock",
            parent: None,
            {
                "server.address" = address,
                "server.port" = port,
                "error.type" = error.label(),
                "error.message" = %error,
            },
            "the wait queue failed"
        );
    });
}

/// Returns the name to show for `resource` in traces. Returns `None` if the application hides the
/// name, or if the `WARN` level is disabled.
fn resource_name(naming: &Naming, resource: &[u8]) -> Option<String> {
    if !enabled!(target: "quorlock", Level::WARN) {
        return None;
    }
    match &naming.in_traces {
        Some(namer) => namer.name(resource),
        None => Some(printable(resource)),
    }
}

/// Runs `emit` with the subscriber that owns `span`, which may differ from this thread's default.
fn with_span_subscriber(span: &Span, emit: impl Fn()) {
    let emitted =
        span.with_subscriber(|(_, subscriber)| dispatcher::with_default(subscriber, &emit));
    emitted.unwrap_or_else(emit);
}

fn log_attempt(span: &Span, attempt: &Attempt) {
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
        "acquire attempt finished"
    );
}

fn log_queued(span: &Span) {
    span.record("quorlock.queued", true);
    debug!(name: "quorlock.queued", target: "quorlock", parent: span, "joined the wait queue");
}

fn log_mismatch(span: &Span, resource: Option<&str>, permits: u32) {
    warn!(
        name: "quorlock.permits.mismatch",
        target: "quorlock",
        parent: span,
        {
            "quorlock.resource" = resource,
            "quorlock.other_permits" = permits,
        },
        "another client uses this semaphore with a different number of permits"
    );
}

/// Records `error` on `span`, and sets the span's status to error if `failed` is `true`.
fn record_error(span: &Span, error: &(impl ErrorLabel + Display), failed: bool) {
    span.record("error.type", error.label());
    span.record("error.message", field::display(error));
    if failed {
        span.record("otel.status_code", "ERROR");
    }
}

/// Splits a node name into host and port. A name without a port, such as a socket path, is returned
/// whole.
fn host_and_port(name: &str) -> (&str, Option<u16>) {
    let parts = name.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.map_or((name, None), |(host, port)| (host, Some(port)))
}

/// Formats the vote of each node in an attempt.
struct Votes<'a>(&'a Attempt);

impl Display for Votes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, vote)) in self.0.votes().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{name}: {vote}")?;
        }
        Ok(())
    }
}
