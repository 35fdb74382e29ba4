//! JSON output of `quorlock status` and `quorlock watch`.

use std::{
    slice,
    time::{Duration, SystemTime},
};

use serde::Serialize;

use super::outcome::{
    Outcome, WaiterVotes, holders, mode_name, queue, queue_error, quorum, reserved, waiting,
};
use crate::{
    KeyState, NodeStatus,
    cli::{
        escape::{JsonText, unescape},
        exit::Failure,
        output::token_prefix,
    },
};

/// One line of output: the state of a lock, overall and on each node.
#[derive(Serialize)]
struct Lock<'a> {
    time: f64,
    resource: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_hex: Option<String>,
    outcome: &'static str,
    holder: Option<Holder>,
    holders: Vec<VotedHolder>,
    waiting: Vec<Holder>,
    queue: Vec<Waiter>,
    reserved: bool,
    votes: usize,
    quorum: usize,
    nodes: Vec<Node<'a>>,
}

#[derive(Serialize)]
struct Holder {
    token: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_hex: Option<String>,
    label: Option<Box<str>>,
    remaining_secs: Option<f64>,
    age_secs: Option<f64>,
    minimum_hold: Option<bool>,
}

#[derive(Serialize)]
struct VotedHolder {
    #[serde(flatten)]
    holder: Holder,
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
    holder: Option<Holder>,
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
    let convert = |holder| convert_holder(holder, nodes, full_token);
    let holders = holders(nodes);
    let holders = holders.iter().map(|it| VotedHolder {
        holder: convert(&it.holder),
        votes: it.votes,
        permits: it.holder.permits,
    });
    let resource = JsonText::new(resource);
    let lock = Lock {
        time: secs(time.unwrap_or_default()),
        resource: resource.text,
        resource_hex: resource.hex,
        outcome,
        holder: state.and_then(|state| holder(state, nodes, full_token)),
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
        holder: holder(node.state(), slice::from_ref(node), full_token),
        error: error.or_else(|| node.unfit()).map(ToString::to_string),
        tells: node.tells(),
        reserved: node.is_reserved(),
        queued: match node.queue() {
            Ok(queue) if queue_error(node).is_none() => Some(queue.len()),
            _ => None,
        },
        queue_error: queue_error(node).map(ToString::to_string),
    }
}

fn holder(state: &KeyState, nodes: &[NodeStatus], full_token: bool) -> Option<Holder> {
    let KeyState::Held { .. } = state else { return None };
    state.holders().first().map(|holder| convert_holder(holder, nodes, full_token))
}

fn convert_holder(holder: &crate::Holder, nodes: &[NodeStatus], full_token: bool) -> Holder {
    let token = JsonText::new(token_prefix(&unescape(&holder.token), full_token));
    Holder {
        token: token.text,
        token_hex: token.hex,
        label: holder.label.clone(),
        remaining_secs: holder.remaining.map(secs),
        age_secs: NodeStatus::holder_age(nodes, &holder.token).map(secs),
        minimum_hold: holder
            .label
            .is_some()
            .then(|| NodeStatus::is_minimum_hold(nodes, &holder.token)),
    }
}

fn convert_waiter(WaiterVotes { waiter, votes }: WaiterVotes) -> Waiter {
    let crate::Waiter { ticket, mode, label, waited, .. } = waiter;
    Waiter { ticket, mode: mode_name(mode), label, waited_secs: secs(waited), votes }
}

/// Converts a duration to seconds, rounded to the millisecond precision of the nodes.
fn secs(time: Duration) -> f64 {
    (time.as_secs_f64() * 1000.0).round() / 1000.0
}

/// The help text that describes the JSON format.
pub(crate) const JSON_HELP: &str = r#"JSON format (--json), written on one line for each lock. Durations are in
seconds, `time` is a Unix time, and absent or unknown values are null:
  {
    "time": 1767225600.0,
    "resource": "nightly-report",
    "outcome": "held",
    "holder": {
      "token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1,
      "age_secs": 95.3, "minimum_hold": false
    },
    "holders": [{
      "token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1,
      "age_secs": 95.3, "minimum_hold": false, "votes": 3, "permits": null
    }],
    "waiting": [{
      "token": "0c4d9912", "label": "bob@web-1:815", "remaining_secs": 0.4,
      "age_secs": null, "minimum_hold": false
    }],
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
      "holder": {
        "token": "6d1bdd7b", "label": "ann@web-2:4711", "remaining_secs": 24.1,
        "age_secs": 95.3, "minimum_hold": false
      },
      "error": null,
      "tells": true,
      "reserved": false,
      "queued": 1,
      "queue_error": null
    }]
  }
  outcome   held, shared, permits, free, split (none of these on a quorum, which
            includes a reserved key or one of another type) or unknown (too few
            nodes replied)
  votes     the number of nodes that agree with the outcome, or that list a
            holder or waiter
  holder    the exclusive holder
  holders   every holder that any node lists; it needs a quorum of votes to hold
            the lock
  token     the first eight characters, unless --full-token is given
  age_secs  the time since the holder took the lock; up to 1s too high, or 11s
            after a wait
  minimum_hold
            whether the holder has finished, and only --at-least keeps the lock;
            clients before 0.1.12 do not record this
  permits   the number that a permit holder passed to --permits
  waiting   the waiters whose reservations block new holders
  queue     all waiters, in the order in which they are served
  mode      exclusive, shared or permit
  reserved  whether the queue keeps other clients out, on a quorum or that node
  master    the address of the server that replied, for Sentinel and Cluster
  state     held, shared, permits, free, no-lock (another data type) or unknown;
            a node that stores only a reservation reports shared or permits
  error     why the node did not reply or cannot vote
  tells     whether the node notifies `watch` of changes
  queued    the length of the node's queue, or null with a `queue_error`
If a resource or token is not UTF-8, an additional field `resource_hex` or
`token_hex` gives its exact bytes in hexadecimal."#;
