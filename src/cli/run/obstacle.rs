//! Obstacles that waiting does not remove: other data in a key, and a long minimum hold.
//!
//! A refusal does not show its cause. The locker's own connections show the holders cheaply, so
//! the full status, which needs new connections, is read only if those holders are suspect. A host
//! that would repeat a finished job cannot wait for such a poll, and watches the lock as well.

use std::{
    collections::BTreeSet,
    future::{pending, poll_fn},
    mem,
    os::unix::ffi::OsStrExt,
    sync::mpsc::{Receiver, TryRecvError, channel},
    task::Poll,
    thread,
    time::{Duration, Instant},
};

use super::wait::{CHECK_INTERVAL, Wait};
use crate::{
    Attempt, Builder, Holder, Locker, NodeStatus,
    cli::{
        config::Config,
        escape::quoted,
        exit::Failure,
        output::log,
        resource::{Mode, Target},
        status::outcome::{OtherData, Outcome, other_data},
    },
};

/// A reason to stop waiting for a lock.
pub(super) enum Obstacle {
    /// A key holds other data. The failure names it.
    OtherData(Failure),
    /// The holder has finished, and its minimum hold outlasts the wait. A waiter would get the lock
    /// only if the nodes lost it, and would then repeat the job.
    MinimumHold,
}

/// A search for the obstacles to one target.
pub(super) struct Search<'a> {
    pub(super) locker: &'a Locker,
    pub(super) builder: &'a Builder,
    pub(super) config: &'a Config,
    pub(super) target: &'a Target,
    pub(super) wait: &'a Wait,
    /// Whether the job sets a minimum hold, so that it must not run after another host's.
    pub(super) runs_once: bool,
}

/// A state of a key that may be an obstacle.
#[derive(Clone, Copy)]
enum Suspicion {
    /// At this time, the key had no holder that expires, or could not be read.
    NoHolder(Instant),
    /// A holder stays until this time, which is after the end of the wait.
    HeldUntil(Instant),
}

impl Suspicion {
    /// Returns `true` if an examination of `self` makes one of the later `other` unnecessary.
    fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::NoHolder(one), Self::NoHolder(other)) => other - one < NO_HOLDER_PAUSE,
            (Self::HeldUntil(one), Self::HeldUntil(other)) => {
                one.max(other) - one.min(other) < EXPIRY_TOLERANCE
            }
            _ => false,
        }
    }
}

impl Search<'_> {
    /// Returns the failure for other data in a key, if there is any. Reads only the keys that have
    /// refused the `attempt`, if it names them.
    pub(super) async fn other_data(&self, attempt: Option<&Attempt>) -> Option<Failure> {
        let taken = attempt.into_iter().flat_map(Attempt::taken);
        let mut resources: BTreeSet<_> = taken.map(|(_, resource)| resource).collect();
        if resources.is_empty() {
            resources.extend(self.target.resources.iter().map(|resource| resource.as_bytes()));
        }
        for resource in resources {
            if let Some(Suspicion::NoHolder(_)) = self.suspicion(resource).await
                && let Some(nodes) = read_status(self.builder.clone(), resource, self.wait).await
                && let Some(data) = other_data(&nodes)
            {
                return Some(self.failure(resource, data, nodes.len()));
            }
        }
        None
    }

    /// Completes once there is an obstacle. It has no timer, so it must be polled every
    /// [`CHECK_INTERVAL`]. It reads nothing until the locker has found the lock taken.
    pub(super) async fn watch(&self) -> Obstacle {
        let resources = &self.target.resources;
        let pause = if self.wait.limit.is_some() { PAUSE_PER_KEY } else { STANDBY_PAUSE_PER_KEY };
        let pause = pause.saturating_mul(resources.len().try_into().unwrap_or(u32::MAX));
        let mut examined: Vec<Option<Suspicion>> = vec![None; resources.len()];
        let mut next_at = Instant::now();
        let mut has_warned = false;
        loop {
            let is_due = || next_at <= Instant::now() && self.is_blocked();
            poll_fn(|_| if is_due() { Poll::Ready(()) } else { Poll::Pending }).await;
            for (resource, examined) in resources.iter().zip(&mut examined) {
                let Some(suspicion) = self.suspicion(resource.as_bytes()).await else {
                    *examined = None;
                    continue;
                };
                if examined.is_some_and(|examined| examined.covers(suspicion)) {
                    continue;
                }
                if let Some(obstacle) = self.examine(resource.as_bytes(), &mut has_warned).await {
                    return obstacle;
                }
                *examined = Some(suspicion);
            }
            next_at = Instant::now() + pause;
        }
    }

    /// Completes as soon as the nodes report a minimum hold that outlasts the wait, if the job
    /// [`runs_once`](Self::runs_once).
    pub(super) async fn await_minimum_hold(&self) {
        if self.runs_once
            && self.wait.limit.is_some()
            && let Some(resource) = self.find_held().await
            && let Some(states) = watch_status(self.builder.clone(), resource, self.wait)
        {
            while let Some(nodes) = receive(&states).await {
                if self.is_blocked_by_minimum_hold(&nodes) {
                    return;
                }
            }
        }
        pending().await
    }

    /// Returns the first resource that has a holder, or else the last one.
    async fn find_held(&self) -> Option<&[u8]> {
        let (last, others) = self.target.resources.split_last()?;
        for resource in others.iter().map(|resource| resource.as_bytes()) {
            if matches!(self.locker.is_locked_async(resource).await, Ok(true)) {
                return Some(resource);
            }
        }
        Some(last.as_bytes())
    }

    fn is_blocked(&self) -> bool {
        self.locker.stats().is_some_and(|stats| stats.contended > 0 || stats.queued > 0)
    }

    /// Reads the holders of `resource` over the locker's connections. A key that seems free is
    /// suspect too, because an empty string looks the same.
    async fn suspicion(&self, resource: &[u8]) -> Option<Suspicion> {
        let holders = self.locker.confirmed_holders_async(resource).await.unwrap_or_default();
        match holders.iter().filter_map(|holder| holder.remaining).max() {
            Some(remaining) if self.outlasts_wait(remaining) => {
                Instant::now().checked_add(remaining).map(Suspicion::HeldUntil)
            }
            Some(_) => None,
            None => Some(Suspicion::NoHolder(Instant::now())),
        }
    }

    /// Reads the status of `resource`, and returns the obstacle that it shows. A key without an
    /// expiry is none, but causes a warning unless the wait `has_warned`.
    async fn examine(&self, resource: &[u8], has_warned: &mut bool) -> Option<Obstacle> {
        let nodes = read_status(self.builder.clone(), resource, self.wait).await?;
        match other_data(&nodes) {
            Some(data @ OtherData::OtherType(_)) => {
                return Some(Obstacle::OtherData(self.failure(resource, data, nodes.len())));
            }
            Some(data) if !mem::replace(has_warned, true) => {
                let cause = self.describe(resource, data, nodes.len());
                log(format_args!("{cause}; waiting until it is deleted"));
            }
            _ => {}
        }
        self.is_blocked_by_minimum_hold(&nodes).then_some(Obstacle::MinimumHold)
    }

    fn failure(&self, resource: &[u8], data: OtherData, nodes: usize) -> Failure {
        let cause = self.describe(resource, data, nodes);
        Failure::usage(format_args!("cannot lock {}: {cause}", self.target.quoted()))
    }

    fn describe(&self, resource: &[u8], data: OtherData, nodes: usize) -> String {
        let key = quoted(&self.config.key(resource));
        match data {
            OtherData::OtherType(count) => format!(
                "the key {key} is not a lock on {count} of {nodes} nodes, because it holds other \
                 data; use another name or a --key-prefix"
            ),
            OtherData::NoExpiry(count) => format!(
                "the key {key} never expires on {count} of {nodes} nodes, so it may be another \
                 library's lock or other data"
            ),
        }
    }

    fn is_blocked_by_minimum_hold(&self, nodes: &[NodeStatus]) -> bool {
        let stays = |holder: &&Holder| {
            NodeStatus::is_minimum_hold(nodes, &holder.token)
                && holder.remaining.is_some_and(|remaining| self.outlasts_wait(remaining))
        };
        let holders = NodeStatus::holders(nodes);
        let staying = holders.iter().filter(stays).count();
        match (self.target.mode, Outcome::of(nodes)) {
            (Mode::Shared, Outcome::Shared(_)) => false,
            (Mode::Permits(own), Outcome::Permits(_)) => {
                let limit = holders.iter().filter_map(|holder| holder.permits).fold(own, u32::max);
                usize::try_from(limit).is_ok_and(|limit| staying >= limit)
            }
            _ => staying > 0,
        }
    }

    fn outlasts_wait(&self, time: Duration) -> bool {
        self.wait.remaining().is_some_and(|left| time > left)
    }
}

/// Reads the status of `resource` on its own thread, which wakes `wait` when it is done.
pub(super) async fn read_status(
    builder: Builder,
    resource: &[u8],
    wait: &Wait,
) -> Option<Vec<NodeStatus>> {
    let resource = resource.to_vec();
    let waker = wait.waker.clone();
    let (sender, receiver) = channel();
    let query = move || {
        let _ = sender.send(builder.status(resource));
        waker.wake();
    };
    thread::Builder::new().name("quorlock-status".into()).spawn(query).ok()?;
    receive(&receiver).await?.ok()
}

/// Watches `resource` on its own thread, which sends each status and wakes `wait`. The thread ends
/// at the first change after the receiver is dropped.
fn watch_status(
    builder: Builder,
    resource: &[u8],
    wait: &Wait,
) -> Option<Receiver<Vec<NodeStatus>>> {
    let resource = resource.to_vec();
    let waker = wait.waker.clone();
    let (sender, receiver) = channel();
    let follow = move || {
        let Ok(mut watch) = builder.watch(resource) else { return };
        while sender.send(watch.nodes().to_vec()).is_ok() {
            waker.wake_by_ref();
            watch.receive(Duration::MAX, true);
        }
    };
    thread::Builder::new().name("quorlock-status".into()).spawn(follow).ok()?;
    Some(receiver)
}

/// Returns the next value from a thread that wakes the wait, or `None` if that has ended.
async fn receive<T>(receiver: &Receiver<T>) -> Option<T> {
    let value = poll_fn(|_| match receiver.try_recv() {
        Err(TryRecvError::Empty) => Poll::Pending,
        value => Poll::Ready(value),
    });
    value.await.ok()
}

/// The pause between two reads in a limited wait, for each key. One key is read at every poll.
const PAUSE_PER_KEY: Duration = CHECK_INTERVAL.checked_div(2).expect("the divisor is not zero");

/// The same pause in a wait without a limit, which can last for months. Only other data ends it.
const STANDBY_PAUSE_PER_KEY: Duration = Duration::from_secs(600);

/// The shortest time between two examinations of a key that stays without a holder. The first may
/// have missed a node, and a free key of a multi-resource lock can stay so for the whole wait.
const NO_HOLDER_PAUSE: Duration = Duration::from_secs(60);

/// The most by which two reads of one expiry differ, because of the replies' delays.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(250);
