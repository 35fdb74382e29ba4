//! The state of a resource on one node, and the holders and waiters across all nodes.

use std::{cmp::Reverse, time::Duration};

use crate::{
    error::NodeError,
    inspect::nodes::{KeyStatus, holds::Holds, queues::Queue, starts::Start},
    types::{Holder, KeyState, Token, Waiter, holders},
};

/// The state of a resource on one node. Returned by [`Builder::status`](crate::Builder::status).
#[derive(Clone, Debug)]
pub struct NodeStatus {
    pub(super) name: Box<str>,
    pub(super) master: Option<Box<str>>,
    pub(super) state: KeyState,
    pub(super) is_reserved: bool,
    pub(super) queue: Queue,
    pub(super) holds: Holds,
    pub(super) unfit: Option<NodeError>,
    pub(super) start: Option<Start>,
    pub(super) tells: Option<bool>,
}

impl NodeStatus {
    pub(super) fn new(name: Box<str>, status: KeyStatus, tells: Option<bool>) -> Self {
        let KeyStatus { state, is_reserved, queue, holds, unfit, start, master } = status;
        Self { name, master, state, is_reserved, queue, holds, unfit, start, tells }
    }

    /// Returns the node's [name](crate::NodeConfig::name), which is its address without
    /// credentials.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address of the master that was queried, if the node is a Sentinel service or a
    /// cluster and its master was found.
    pub fn master(&self) -> Option<&str> {
        self.master.as_deref()
    }

    /// Returns the state of the resource's key on this node.
    pub fn state(&self) -> &KeyState {
        &self.state
    }

    /// Returns the lock's [wait queue](crate::Builder::wait_queue) on this node, in the order in
    /// which it is served. See [`waiters`](Self::waiters) for the waiters on all nodes.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue could not be read, for example because the ACL user lacks
    /// `+getrange` or the queue's key holds another value. This does not affect
    /// [`state`](Self::state).
    pub fn queue(&self) -> Result<&[Waiter], &NodeError> {
        self.queue.as_ref().map(|queue| &*queue.entries)
    }

    /// Returns the error if [`queue`](Self::queue) lacks the back of a long queue, for example
    /// because the ACL user lacks `+zrangebylex`.
    pub fn queue_tail_error(&self) -> Option<&NodeError> {
        self.queue.as_ref().ok()?.tail_error.as_ref()
    }

    /// Returns `true` if the wait queue has reserved the resource on this node, which keeps clients
    /// that are not in the queue from acquiring it.
    ///
    /// The reservation is stored in a holder list, so the [`state`](Self::state) is then
    /// [`Shared`](KeyState::Shared) or [`Permits`](KeyState::Permits), possibly without holders.
    pub fn is_reserved(&self) -> bool {
        self.is_reserved
    }

    /// Returns the reason why the node cannot vote even though it replies: it does not allow Lua
    /// scripts, an ACL permission is missing, or it is [quarantined](NodeError::Restarted) because
    /// it has just started.
    ///
    /// `None` does not prove that the node can vote. The quarantine after a failover is not checked,
    /// and a [`Watch`](crate::Watch) checks none.
    pub fn unfit(&self) -> Option<&NodeError> {
        self.unfit.as_ref()
    }

    /// Returns the server's uptime if it has started after the date in `token`.
    #[cfg_attr(not(feature = "cli"), allow(dead_code))] // Only the command names a restart.
    pub(crate) fn restart_since(&self, token: &Token) -> Option<Duration> {
        let start = self.start?;
        (start.second > token.date()?.into()).then_some(start.uptime)
    }

    /// Returns whether the node notifies a [`Watch`](crate::Watch) of changes.
    ///
    /// If a node sends no notifications, the watch polls it once per second. Returns `None` if this
    /// status does not come from a watch, or if the node did not reply.
    #[doc(alias("sends_notifications", "tracking"))]
    pub fn tells(&self) -> Option<bool> {
        self.tells
    }

    /// Finds the holder of an exclusive lock, and returns the key's state on a node that stores the
    /// holder's lock token. Returns `None` if no lock token is stored on a quorum of `nodes`.
    ///
    /// `nodes` must contain the status of every configured node. The `remaining` time in the result
    /// is how long the token will stay on a quorum.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, KeyState, NodeStatus};
    ///
    /// let builder = Builder::new().nodes(&urls).label("web-2");
    /// let guard = builder.clone().connect()?.lock("leader").try_acquire()?;
    ///
    /// let nodes = builder.status("leader")?;
    /// let Some(KeyState::Held { label, .. }) = NodeStatus::holder(&nodes) else {
    ///     panic!("the lock is not held");
    /// };
    /// assert_eq!(label.as_deref(), Some("web-2"));
    /// # drop(guard);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "owner")]
    pub fn holder(nodes: &[Self]) -> Option<&KeyState> {
        let quorum = nodes.len() / 2 + 1;
        nodes.iter().filter_map(|node| exclusive_holder(&node.state)).find_map(|(token, _)| {
            let has_token = |state: &&KeyState| {
                exclusive_holder(state).is_some_and(|(other, _)| other == token)
            };
            let mut matching: Vec<_> =
                nodes.iter().map(|node| &node.state).filter(has_token).collect();
            matching.sort_by_key(|state| Reverse(exclusive_holder(state)));
            matching.get(quorum - 1).copied()
        })
    }

    /// Returns all holders whose lock tokens are stored on a quorum of `nodes`.
    ///
    /// The result is one exclusive holder, or any number of [readers](crate::LockRequest::shared)
    /// or [permit](crate::Locker::semaphore) holders. `nodes` must contain the status of every
    /// configured node. Each holder's `remaining` time is how long its token will stay on a quorum.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, NodeStatus};
    ///
    /// let builder = Builder::new().nodes(&urls);
    /// let ann = builder.clone().label("ann").connect()?;
    /// let ann = ann.lock("config").shared().try_acquire()?;
    /// let bob = builder.clone().label("bob").connect()?;
    /// let bob = bob.lock("config").shared().try_acquire()?;
    ///
    /// let readers = NodeStatus::holders(&builder.status("config")?);
    /// assert_eq!(readers.len(), 2);
    /// assert!(readers.iter().any(|reader| reader.label.as_deref() == Some("bob")));
    /// # drop((ann, bob));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn holders(nodes: &[Self]) -> Vec<Holder> {
        holders::confirmed(nodes.iter().map(Self::state))
    }

    /// Returns how long ago the holder with `token` took the lock, as the median over `nodes`.
    ///
    /// Permits have an age. So do readers, except most of those that
    /// [share an entry](crate::manual::lock_types#many-readers). An exclusive lock has one if its
    /// client has a [label](crate::Builder::label), is version 0.1.12 or later, and has read a
    /// node's clock.
    ///
    /// The age can be a second too high, and can include the last ten seconds of a wait. For a
    /// permit without a label, it includes the whole wait. An adoption, a handoff within a locker
    /// and a hit in the lease cache do not reset it.
    pub fn holder_age(nodes: &[Self], token: &str) -> Option<Duration> {
        let mut ages: Vec<_> = nodes.iter().filter_map(|node| node.holds.of(token).age).collect();
        ages.sort_unstable();
        ages.get(ages.len() / 2).copied()
    }

    /// Returns `true` if a quorum of `nodes` shows that the holder with `token` has released the lock,
    /// which stays only for its [minimum hold](crate::LockGuard::at_least).
    ///
    /// Only clients of version 0.1.12 or later that have a [label](crate::Builder::label) record
    /// this.
    pub fn is_minimum_hold(nodes: &[Self], token: &str) -> bool {
        nodes.iter().filter(|node| node.holds.of(token).is_released).count() > nodes.len() / 2
    }

    /// Returns the requests that are in the [wait queue](crate::Builder::wait_queue) on any of
    /// `nodes`, in the order in which they are served. Each [`waited`](Waiter::waited) time is the
    /// median over the nodes that list the request.
    ///
    /// If several callers of one locker wait for a resource, only the first is in the queue.
    /// Clients that do not use the queue are missing. A waiter whose process has died is listed
    /// until the queue reaches it or expires.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, NodeStatus};
    ///
    /// let nodes = Builder::new().nodes(&urls).status("nightly-report")?;
    /// for waiter in NodeStatus::waiters(&nodes) {
    ///     println!("{:?} has waited for {:?}", waiter.label, waiter.waited);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn waiters(nodes: &[Self]) -> Vec<Waiter> {
        let mut entries: Vec<_> = nodes.iter().flat_map(Self::queue).flatten().collect();
        entries.sort_by_key(|waiter| (&waiter.ticket, waiter.waited));
        let matching = entries.chunk_by(|one, other| one.ticket == other.ticket);
        matching.map(|matching| matching[matching.len() / 2].clone()).collect()
    }
}

/// Returns the lock token and remaining time of an exclusively held key. The time is
/// `Duration::MAX` if the key never expires.
fn exclusive_holder(state: &KeyState) -> Option<(&str, Duration)> {
    match state {
        KeyState::Held { token, remaining, .. } => {
            Some((token, remaining.unwrap_or(Duration::MAX)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_in(state: KeyState) -> NodeStatus {
        let queue = Ok(Vec::new().into());
        let status = KeyStatus {
            state,
            is_reserved: false,
            queue,
            holds: Holds::default(),
            unfit: None,
            start: None,
            master: None,
        };
        NodeStatus::new("".into(), status, None)
    }

    #[test]
    fn waiters_are_merged_by_ticket_with_the_median_time() {
        let waiter = |(ticket, secs): &(&str, u64)| Waiter {
            ticket: (*ticket).into(),
            mode: crate::WaitMode::Exclusive,
            label: None,
            waited: Duration::from_secs(*secs),
        };
        let with = |queue| NodeStatus { queue, ..node_in(KeyState::Free) };
        let node =
            |queue: &[(&str, u64)]| with(Ok(queue.iter().map(waiter).collect::<Vec<_>>().into()));
        let nodes = [
            node(&[("2", 90), ("3", 1)]),
            with(Err(NodeError::Timeout)),
            node(&[("2", 4)]),
            node(&[("1", 7), ("2", 5)]),
        ];
        assert_eq!(
            NodeStatus::waiters(&nodes),
            [("1", 7), ("2", 5), ("3", 1)].map(|it| waiter(&it))
        );
    }

    #[test]
    fn remaining_time_is_how_long_a_quorum_holds_the_token() {
        let remaining_secs = |nodes: &[(&str, u64)]| {
            let node = |(token, secs): &(&str, u64)| {
                let remaining = (*secs > 0).then(|| Duration::from_secs(*secs));
                node_in(KeyState::Held { token: (*token).into(), label: None, remaining })
            };
            let nodes: Vec<_> = nodes.iter().map(node).collect();
            NodeStatus::holder(&nodes).and_then(exclusive_holder).map(|(_, time)| time.as_secs())
        };
        assert_eq!(remaining_secs(&[("b", 9), ("a", 3), ("a", 1), ("a", 2), ("b", 9)]), Some(1));
        assert_eq!(remaining_secs(&[("a", 3), ("a", 1), ("a", 2)]), Some(2));
        assert_eq!(remaining_secs(&[("a", 0), ("a", 1), ("b", 2)]), Some(1));
        assert_eq!(remaining_secs(&[("a", 3), ("b", 1), ("c", 2)]), None);
        assert_eq!(remaining_secs(&[("a", 3), ("a", 1), ("b", 2), ("b", 2)]), None);
    }

    #[test]
    fn holders_are_the_tokens_on_a_quorum() {
        let holder = |(token, secs): &(&str, u64)| Holder {
            token: (*token).into(),
            label: None,
            remaining: Some(Duration::from_secs(*secs)),
            permits: None,
        };
        let node = |holders: &[(&str, u64)]| {
            let holders = holders.iter().map(holder).collect();
            node_in(KeyState::Shared { holders, waiting: vec![holder(&("w", 1))] })
        };
        let nodes = [node(&[("b", 9), ("a", 3)]), node(&[("c", 5), ("a", 1)]), node(&[("b", 2)])];
        assert!(NodeStatus::holder(&nodes).is_none());
        let holders = NodeStatus::holders(&nodes);
        assert_eq!(holders, [("b", 2), ("a", 1)].map(|it| holder(&it)));
    }
}
