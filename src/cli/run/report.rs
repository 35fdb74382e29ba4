//! `--report FILE`: the outcome of a run as one JSON object.

use std::{
    ffi::OsString,
    io,
    os::unix::ffi::OsStrExt,
    time::{Duration, Instant},
};

use serde::Serialize;

use super::destination::Destination;
use crate::{
    Attempt, LostReason, Vote,
    cli::{
        escape::{JsonText, hex},
        exit::{self, Exit, Failure},
    },
};

/// The times, node votes and outcome that `quorlock run` collects for its `--report` file.
#[derive(Debug)]
pub(crate) struct RunRecord {
    started: Instant,
    acquired: Option<Instant>,
    released: Option<Instant>,
    /// Whether acquiring failed because another client held the lock.
    pub(crate) is_taken: bool,
    loss: Option<Loss>,
    /// Each node's vote in the attempt that acquired the lock, or in the last failed attempt.
    votes: Vec<NodeVote>,
}

#[derive(Debug, Serialize)]
struct NodeVote {
    node: String,
    vote: &'static str,
    error: Option<String>,
}

/// The JSON object that is written to the file. [`HELP`] documents its fields.
#[derive(Serialize)]
struct Report<'a> {
    resource: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_hex: Option<String>,
    resources: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resources_hex: Option<Vec<String>>,
    outcome: Outcome,
    exit_code: Option<u8>,
    signal: Option<i32>,
    waited_secs: f64,
    held_secs: Option<f64>,
    lost: Option<Loss>,
    votes: &'a [NodeVote],
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    Ended,
    Failed,
    Interrupted,
    Lost,
    NoQuorum,
    Taken,
}

/// The reason why the lock was lost, or was treated as lost, while the command ran.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Loss {
    /// The lock's validity ran out.
    Expired,
    /// The lock ended for a reason that no other variant covers, such as a failure of the locker's
    /// event loop.
    Failed,
    /// An operator ran `quorlock release --force`.
    Forced,
    /// The `--max-hold` limit was reached.
    MaxHold,
    /// Extensions kept failing, so quorlock began to terminate the command before the lock expired.
    NotExtended,
    /// The nodes' replies showed that the lock was no longer held on a quorum.
    Refused,
}

impl From<LostReason> for Loss {
    fn from(reason: LostReason) -> Self {
        match reason {
            LostReason::Expired => Self::Expired,
            LostReason::Forced => Self::Forced,
            LostReason::Refused => Self::Refused,
            _ => Self::Failed,
        }
    }
}

impl RunRecord {
    pub(crate) fn start() -> Self {
        let started = Instant::now();
        let acquired = None;
        let released = None;
        let loss = None;
        Self { started, acquired, released, is_taken: false, loss, votes: Vec::new() }
    }

    /// Records that the lock was acquired, and returns the time spent waiting for it.
    pub(crate) fn acquired(&mut self) -> Duration {
        self.acquired.insert(Instant::now()).duration_since(self.started)
    }

    pub(crate) fn released(&mut self, loss: Option<Loss>) {
        self.released = Some(Instant::now());
        self.loss = loss;
    }

    /// Records each node's vote in `attempt`, replacing earlier votes.
    pub(crate) fn record_votes(&mut self, attempt: &Attempt) {
        let vote = |(node, vote): (&str, &Vote)| NodeVote {
            node: node.into(),
            vote: name(vote),
            error: vote.error().map(ToString::to_string),
        };
        self.votes = attempt.votes().map(vote).collect();
    }

    /// Records a failure to connect to a quorum of nodes. No acquire was sent, so no node has
    /// voted. The report shows `not-sent` for each node that had an error, and `pending` for the
    /// rest.
    pub(crate) fn record_connect_failure(&mut self, attempt: &Attempt) {
        self.record_votes(attempt);
        self.votes.iter_mut().for_each(|vote| {
            vote.vote = if vote.error.is_some() { NOT_SENT } else { PENDING };
        });
    }

    /// Writes the report for a run that ended with `result`.
    pub(crate) fn write(
        &self,
        destination: Destination,
        resources: &[OsString],
        result: &Result<Exit, Failure>,
    ) -> io::Result<()> {
        let now = Instant::now();
        let secs = |from: Instant, to: Option<Instant>| (to.unwrap_or(now) - from).as_secs_f64();
        let (exit_code, signal) =
            match result.as_ref().map_or_else(|failure| failure.end, |end| *end) {
                Exit::Code(code) => (Some(code), None),
                Exit::Signal(signal) => (None, Some(signal)),
            };
        let names = resources.iter().map(|resource| resource.as_bytes());
        let first = JsonText::new(names.clone().next().unwrap_or_default());
        let needs_hex = resources.iter().any(|resource| resource.to_str().is_none());
        let report = Report {
            resource: first.text,
            resource_hex: first.hex,
            resources: names.clone().map(|name| JsonText::new(name).text).collect(),
            resources_hex: needs_hex.then(|| names.map(hex).collect()),
            outcome: self.outcome(result),
            exit_code,
            signal,
            waited_secs: secs(self.started, self.acquired),
            held_secs: self.acquired.map(|acquired| secs(acquired, self.released)),
            lost: self.loss,
            votes: &self.votes,
        };
        destination.write(&(serde_json::to_string(&report)? + "\n"))
    }

    fn outcome(&self, result: &Result<Exit, Failure>) -> Outcome {
        match result {
            Ok(_) if self.loss.is_some() => Outcome::Lost,
            Ok(_) => Outcome::Ended,
            Err(_) if self.is_taken => Outcome::Taken,
            Err(Failure { end: Exit::Signal(_), .. }) => Outcome::Interrupted,
            Err(Failure { end: Exit::Code(exit::NO_QUORUM), .. }) => Outcome::NoQuorum,
            Err(_) => Outcome::Failed,
        }
    }
}

fn name(vote: &Vote) -> &'static str {
    match vote {
        Vote::Failed(_) => "failed",
        Vote::Granted => "granted",
        Vote::NotSent(_) => NOT_SENT,
        Vote::Pending => PENDING,
        Vote::Refused => "refused",
        _ => "unknown",
    }
}

const NOT_SENT: &str = "not-sent";
const PENDING: &str = "pending";

/// The help text that describes the report's format.
pub(crate) const HELP: &str = r#"Report format (--report), written on one line, with times in seconds:
  {
    "resource": "nightly-report",
    "resources": ["nightly-report"],
    "outcome": "lost",
    "exit_code": 75,
    "signal": null,
    "waited_secs": 0.0021,
    "held_secs": 3600.2,
    "lost": "expired",
    "votes": [{
      "node": "10.0.0.1:6379",
      "vote": "not-sent",
      "error": "Connection refused (os error 111)"
    }]
  }
  outcome    ended (the command exited), lost, taken (by another client),
             no-quorum, interrupted (by a signal while waiting) or failed
  exit_code  quorlock's exit code, or null if `signal` terminated it
  held_secs  null if the lock was not acquired
  lost       expired, refused (by a quorum), forced (by release --force),
             not-extended, max-hold or failed
  votes      each node's vote in the last attempt: granted, refused, failed,
             not-sent, unknown (no reply) or pending (not waited for)
If a name is not UTF-8, `resource_hex` and `resources_hex` give the exact bytes."#;
