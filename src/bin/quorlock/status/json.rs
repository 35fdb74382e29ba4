//! JSON output of `quorlock status` and `quorlock watch`.

use std::time::{Duration, SystemTime};

use quorlock::{KeyState, NodeStatus};
use serde::Serialize;

use super::outcome::{
    Outcome, WaiterVotes, holders, mode_name, queue, queue_error, quorum, reserved, waiting,
};
use crate::{exit::Failure, output::token_prefix};

/// One line of output: the state of a lock, overall and on each node.
#[derive(Serialize)]
struct Lock<'a> {
    time: f64,
    resource: &'a str,
    outcome: &'static str,
    holder: Option<Holder<'a>>,
    holders: Vec<VotedHolder<'a>>,
    waiting: Vec<Holder<'a>>,
    queue: Vec<Waiter>,
    reserved: bool,
    votes: usize,
    quorum: usize,
    nodes: Vec<Node<'a>>,
}

#[derive(Serialize)]
struct Holder<'a> {
    token: &'a str,
    label: Option<&'a str>,
    remaining_secs: Option<f64>,
}

#[derive(Serialize)]
struct VotedHolder<'a> {
    #[serde(flatten)]
    holder: Holder<'a>,
    votes: usize,
    permits: Option<u32>,
}

#[derive(Serialize)]
struct Waiter {
    ticket: Box<str>,
    mode: &'static str,
    label: Option<Box<str>>,
    waited_secs: f64,
    votes: usize,
}

#[derive(Serialize)]
struct Node<'a> {
    name: &'a str,
    master: Option<&'a str>,
    state: &'static str,
    holder: Option<Holder<'a>>,
    error: Option<String>,
    tells: Option<bool>,
    reserved: bool,
    queued: Option<usize>,
    queue_error: Option<String>,
}

/// Serializes the state of one lock as a line of JSON.
pub(crate) fn line(
    resource: &[u8],
    nodes: &[NodeStatus],
    full_token: bool,
) -> Result<String, Failure> {
    let overall = Outcome::of(nodes);
    let agreeing = nodes.iter().filter(|node| overall.agrees_with(node.state())).count();
    let (outcome, state, votes) = match overall {
        Outcome::Held { state, votes } => ("held", Some(state), votes),
        Outcome::Shared(_) => ("shared", None, agreeing),
        Outcome::Permits(_) => ("permits", None, agreeing),
        Outcome::Free(votes) => ("free", None, votes),
        Outcome::Split => ("split", None, 0),
        Outcome::Unknown(_) => ("unknown", None, 0),
    };
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let convert = |holder| convert_holder(holder, full_token);
    let holders = holders(nodes);
    let holders = holders.iter().map(|it| VotedHolder {
        holder: convert(&it.holder),
        votes: it.votes,
        permits: it.holder.permits,
    });
    let lock = Lock {
        time: secs(time.unwrap_or_default()),
        resource: &String::from_utf8_lossy(resource),
        outcome,
        holder: state.and_then(|state| holder(state, full_token)),
        holders: holders.collect(),
        waiting: waiting(nodes).into_iter().map(convert).collect(),
        queue: queue(nodes).into_iter().map(convert_waiter).collect(),
        reserved: reserved(nodes) >= quorum(nodes),
        votes,
        quorum: quorum(nodes),
        nodes: nodes.iter().map(|node| convert_node(node, full_token)).collect(),
    };
    Ok(serde_json::to_string(&lock).map_err(Failure::system)? + "\n")
}

fn convert_node(node: &NodeStatus, full_token: bool) -> Node<'_> {
    let (state, error) = match node.state() {
        KeyState::Free => ("free", None),
        KeyState::Held { .. } => ("held", None),
        KeyState::Shared { .. } => ("shared", None),
        KeyState::Permits { .. } => ("permits", None),
        KeyState::Unknown(error) => ("unknown", Some(error)),
        _ => ("no-lock", None),
    };
    Node {
        name: node.name(),
        master: node.master(),
        state,
        holder: holder(node.state(), full_token),
        error: error.or_else(|| node.unfit()).map(ToString::to_string),
        tells: node.tells(),
        reserved: node.is_reserved(),
        queued: node.queue().ok().map(<[_]>::len),
        queue_error: queue_error(node).map(ToString::to_string),
    }
}

fn holder(state: &KeyState, full_token: bool) -> Option<Holder<'_>> {
    let KeyState::Held { token, label, remaining } = state else { return None };
    let remaining_secs = remaining.map(secs);
    Some(Holder { token: token_prefix(token, full_token), label: label.as_deref(), remaining_secs })
}

fn convert_holder(holder: &quorlock::Holder, full_token: bool) -> Holder<'_> {
    let quorlock::Holder { token, label, remaining, .. } = holder;
    let remaining_secs = remaining.map(secs);
    Holder { token: token_prefix(token, full_token), label: label.as_deref(), remaining_secs }
}

fn convert_waiter(WaiterVotes { waiter, votes }: WaiterVotes) -> Waiter {
    let quorlock::Waiter { ticket, mode, label, waited, .. } = waiter;
    Waiter { ticket, mode: mode_name(mode), label, waited_secs: secs(waited), votes }
}

/// Converts a duration to seconds, rounded to the millisecond precision of the nodes.
fn secs(time: Duration) -> f64 {
    (time.as_secs_f64() * 1000.0).round() / 1000.0
}

/// The help text that describes the JSON format.
pub(crate) const JSON_HELP: &str = r#"What --json says of a lock, in one line. Times are in seconds, and `time` since 1970.
What there is not, or is not known, is null:
  {
    "time": 1767225600.0,
    "resource": "nightly-report",
    "outcome": "held",
    "holder": {"token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1},
    "holders": [{
      "token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1,
      "votes": 3, "permits": null
    }],
    "waiting": [{"token": "0c4d9912", "label": "bob@web-1:815", "remaining_secs": 0.4}],
    "queue": [{
      "ticket": "1767225597500000482915003718264530000001",
      "mode": "exclusive", "label": "eve@web-3:902", "waited_secs": 2.5, "votes": 3
    }],
    "reserved": false,
    "votes": 3,
    "quorum": 2,
    "nodes": [{
      "name": "10.0.0.1:6379",
      "master": null,
      "state": "held",
      "holder": {"token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1},
      "error": null,
      "tells": true,
      "reserved": false,
      "queued": 1,
      "queue_error": null
    }]
  }
`outcome` is held, shared (for reading), permits (some are taken), free, split (no
quorum says the same) or unknown (too few nodes answer); `votes` is how many nodes say
so. `holder` has the lock alone. `holders` are all who are on any node, each with on how
many; who has a quorum there holds the lock. `waiting` lists the waiters whose
reservations block new holders. `token` is its start, if --full-token is not given.
`state` is held, shared, permits, free, no-lock or unknown. `error` is why a node does
not answer, or has no vote. `master` is where the server is that has answered, if
sentinels know that. `tells` is whether it tells `watch` of changes. `permits` is the
number that a semaphore's holder passed to --permits.
`queue` lists the waiters in the order in which they are served, each with the number
of nodes that list it. `mode` is exclusive, shared or permit. `reserved` is true while
the queue keeps other clients out, on a quorum or on that node. A node that stores only
this reservation has the `state` shared or permits, and a quorum of such nodes has the
`outcome` split. `queued` is the length of a node's queue, and `queue_error` is why the
queue could not be read although the lock could."#;
