//! Human-readable output of a lock's state.

use std::{collections::BTreeSet, slice, time::Duration};

use super::outcome::{
    HolderVotes, Outcome, WaiterVotes, has_holder_list, holders, mode_name, quarantine, queue,
    queue_error, quorum, reserved, waiting,
};
use crate::{
    Holder, KeyState, NodeError, NodeStatus, Waiter,
    cli::{
        escape::{printable, unescape},
        output::{duration, token_prefix, whole_seconds},
    },
};

/// Formats node states as text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renderer {
    full_token: bool,
    /// The time since the nodes reported their states. It is subtracted from the remaining TTLs
    /// that are displayed, and added to the ages and wait times.
    age: Duration,
}

impl Renderer {
    pub(crate) fn new(full_token: bool) -> Self {
        Self { full_token, age: Duration::ZERO }
    }

    pub(crate) fn with_age(self, age: Duration) -> Self {
        Self { age, ..self }
    }

    /// Returns a one-line summary of a lock: its overall state, the holders and waiters if it is a
    /// shared lock or semaphore, the front of its queue, and the nodes that report a different
    /// state.
    pub(crate) fn line(self, nodes: &[NodeStatus]) -> String {
        let outcome = Outcome::of(nodes);
        let participants = self.participants(nodes).join("; ");
        let participants =
            if participants.is_empty() { participants } else { format!(": {participants}") };
        let others = nodes.iter().filter(|node| !outcome.agrees_with(node.state()));
        let others = others.map(|node| match node.state() {
            KeyState::Unknown(error) => format!("; {}: {}", printable(node.name()), failure(error)),
            _ => format!("; {}: {}", printable(node.name()), self.node(node)),
        });
        let queue = self.queue_summary(nodes);
        self.outcome(nodes) + &participants + &queue + &others.collect::<String>()
    }

    /// Describes what keeps a new client from acquiring the lock, naming the first few holders.
    /// Returns `None` if a quorum of nodes does not agree on a cause.
    pub(crate) fn obstacle(self, nodes: &[NodeStatus]) -> Option<String> {
        let holders = match Outcome::of(nodes) {
            Outcome::Held { .. } => String::new(),
            Outcome::Shared(_) | Outcome::Permits(_) => {
                let holders = NodeStatus::holders(nodes);
                let names = holders.iter().map(|holder| {
                    let name = self.name(&holder.token, holder.label.as_deref());
                    let hold = self.hold(nodes, &holder.token);
                    hold.map_or_else(|| name.clone(), |hold| format!("{name} {hold}"))
                });
                format!(": {}", front(names))
            }
            Outcome::Split if blocked(nodes).is_some() => String::new(),
            Outcome::Free(_) | Outcome::Split | Outcome::Unknown(_) => return None,
        };
        Some(self.outcome(nodes) + &holders)
    }

    /// Describes the first waiters in the queue, for appending to a line.
    pub(crate) fn queue_summary(self, nodes: &[NodeStatus]) -> String {
        let waiters = NodeStatus::waiters(nodes);
        if waiters.is_empty() {
            return String::new();
        }
        let is_partial = nodes.iter().any(|node| node.queue_tail_error().is_some());
        let bound = if is_partial { "at least " } else { "" };
        let front = front(waiters.iter().map(|it| self.waiter(it)));
        format!("; {bound}{} queued: {front}", waiters.len())
    }

    /// Describes each waiter in the queue, in the order in which they are served.
    pub(crate) fn queue(self, nodes: &[NodeStatus]) -> Vec<String> {
        let describe = |(place, WaiterVotes { waiter, votes })| {
            format!("waiter {place}: {} on {votes} of {} nodes", self.waiter(&waiter), nodes.len())
        };
        (1_usize..).zip(queue(nodes)).map(describe).collect()
    }

    fn waiter(self, waiter: &Waiter) -> String {
        let label = label_suffix(waiter.label.as_deref());
        let waited = duration(waiter.waited.saturating_add(self.age));
        format!("{}{label} for {waited}", mode_name(waiter.mode))
    }

    /// Describes each holder and waiter of a shared lock or semaphore. Returns nothing for other
    /// locks. Shows each holder's number of permits if the holders disagree on it.
    pub(crate) fn participants(self, nodes: &[NodeStatus]) -> Vec<String> {
        if !nodes.iter().any(has_holder_list) {
            return Vec::new();
        }
        let name = |holder: &Holder| self.name(&holder.token, holder.label.as_deref());
        let holders = holders(nodes);
        let limits: BTreeSet<_> = holders.iter().filter_map(|it| it.holder.permits).collect();
        let holders = holders.into_iter().map(|HolderVotes { holder, votes }| {
            let limit = match holder.permits {
                Some(limit) if limits.len() > 1 => format!(", uses --permits {limit}"),
                _ => String::new(),
            };
            let times = self.times(nodes, &holder.token, holder.remaining);
            format!("{} on {votes} of {} nodes, {times}{limit}", name(&holder), nodes.len())
        });
        let waiters = waiting(nodes).into_iter().map(|waiter| format!("{} waits", name(waiter)));
        holders.chain(waiters).collect()
    }

    /// Describes the overall state of the lock.
    pub(crate) fn outcome(self, nodes: &[NodeStatus]) -> String {
        let total = nodes.len();
        let quorum = quorum(nodes);
        match Outcome::of(nodes) {
            Outcome::Held { state, votes } => {
                self.state(state, nodes, &format!(" on {votes} of {total} nodes"))
            }
            Outcome::Shared(holders) => shared(holders),
            // A request is listed like a holder until it withdraws.
            Outcome::Permits(listed) => {
                match NodeStatus::holders(nodes)
                    .iter()
                    .map(|it| it.permits.unwrap_or(u32::MAX))
                    .max()
                {
                    Some(limit) if u32::try_from(listed).is_ok_and(|it| it > limit) => {
                        format!("{listed} clients hold or request its {limit} permits")
                    }
                    _ => permits(listed),
                }
            }
            Outcome::Free(free) => match quarantine(nodes) {
                Some(left) => format!(
                    "free on {free} of {total} nodes, but quarantined for another {} after a restart",
                    duration(left)
                ),
                None => format!("free on {free} of {total} nodes"),
            },
            Outcome::Split => blocked(nodes).unwrap_or_else(|| {
                format!("split: no client holds it on a quorum ({quorum} of {total} nodes)")
            }),
            Outcome::Unknown(answered) => {
                format!("unknown: {answered} of {total} nodes could be read (need {quorum})")
            }
        }
    }

    /// Describes the lock's state on one node.
    pub(crate) fn node(self, node: &NodeStatus) -> String {
        let unfit = node.unfit().map(|error| format!("; has no vote: {error:#}"));
        let which = if node.queue().is_ok() { "further " } else { "" };
        let queue = queue_error(node).map(|error| format!("; {which}waiters unknown: {error:#}"));
        let nodes = slice::from_ref(node);
        let state = match node.state() {
            state if !node.is_reserved() => self.state(state, nodes, ""),
            state if state.holders().is_empty() => RESERVED.into(),
            state => format!("{}, then {RESERVED}", self.state(state, nodes, "")),
        };
        state + &queue.unwrap_or_default() + &unfit.unwrap_or_default()
    }

    fn state(self, state: &KeyState, nodes: &[NodeStatus], votes: &str) -> String {
        match state {
            KeyState::Free => "free".into(),
            KeyState::Held { token, label, remaining } => {
                let name = self.name(token, label.as_deref());
                format!("held by {name}{votes}, {}", self.times(nodes, token, *remaining))
            }
            KeyState::Shared { holders, .. } | KeyState::Permits { holders, .. }
                if holders.is_empty() =>
            {
                "blocked by an empty holder list".into()
            }
            KeyState::Shared { holders, .. } => shared(holders.len()),
            KeyState::Permits { holders, .. } => permits(holders.len()),
            KeyState::NotALock => NOT_A_LOCK.into(),
            KeyState::Unknown(error) => format!("{}: {error:#}", failure(error)),
        }
    }

    /// Formats a holder as its lock token, shortened unless `--full-token` is set, and its label.
    fn name(self, token: &str, label: Option<&str>) -> String {
        let token = unescape(token);
        let start = token_prefix(&token, self.full_token);
        let dots = if start.len() < token.len() { "…" } else { "" };
        format!("{}{dots}{}", printable(start), label_suffix(label))
    }

    /// Describes when the lock of the holder with `token` ends, and when it began.
    fn times(self, nodes: &[NodeStatus], token: &str, remaining: Option<Duration>) -> String {
        let expiry = match remaining {
            Some(left) => format!("expires in {}", duration(left.saturating_sub(self.age))),
            None => "never expires (the key has no TTL)".into(),
        };
        match self.hold(nodes, token) {
            Some(hold) => format!("{expiry}, {hold}"),
            None => expiry,
        }
    }

    /// Describes the age of the holder with `token` and whether it has finished, if either is known.
    fn hold(self, nodes: &[NodeStatus], token: &str) -> Option<String> {
        let age = NodeStatus::holder_age(nodes, token);
        let age = age.map(|age| duration(whole_seconds(age.saturating_add(self.age))));
        match (age, NodeStatus::is_minimum_hold(nodes, token)) {
            (Some(age), true) => Some(format!("taken {age} ago and {FINISHED}")),
            (Some(age), false) => Some(format!("taken {age} ago")),
            (None, true) => Some(FINISHED.into()),
            (None, false) => None,
        }
    }
}

const FINISHED: &str = "finished (minimum hold)";

/// The number of holders or waiters that a one-line summary names.
const FRONT_LEN: usize = 3;

const RESERVED: &str = "reserved for the wait queue";

const NOT_A_LOCK: &str = "not a lock: the key holds other data";

/// Describes in short why a node could not be read. A node that reports an error has answered.
fn failure(error: &NodeError) -> &'static str {
    match error {
        NodeError::Auth(_)
        | NodeError::Config(_)
        | NodeError::Protocol(_)
        | NodeError::Server(_) => "error",
        _ => "no answer",
    }
}

/// Describes why a lock without a holder cannot be acquired. Returns `None` unless the wait queue
/// has reserved it or its key holds other data.
fn blocked(nodes: &[NodeStatus]) -> Option<String> {
    let total = nodes.len();
    let quorum = quorum(nodes);
    let others = nodes.iter().filter(|node| matches!(node.state(), KeyState::NotALock)).count();
    match reserved(nodes) {
        reserved if reserved >= quorum => {
            Some(format!("{RESERVED} on {reserved} of {total} nodes"))
        }
        _ if others > total - quorum => Some(format!(
            "{NOT_A_LOCK} on {others} of {total} nodes; use another name or a --key-prefix"
        )),
        _ => None,
    }
}

/// Joins the first [`FRONT_LEN`] items, and appends an ellipsis if there are more.
fn front(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = if items.len() > FRONT_LEN { ", …" } else { "" };
    items.take(FRONT_LEN).collect::<Vec<_>>().join(", ") + more
}

/// Formats a label for appending to a holder or waiter.
fn label_suffix(label: Option<&str>) -> String {
    label.map_or_default(|label| format!(" ({})", printable(label)))
}

fn shared(holders: usize) -> String {
    format!("shared by {holders}")
}

fn permits(holders: usize) -> String {
    format!("{holders} {} taken", if holders == 1 { "permit is" } else { "permits are" })
}
