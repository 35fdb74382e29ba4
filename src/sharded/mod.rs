//! A locker over several groups of nodes: each resource belongs to one group, by its name.
//!
//! Knows no node and no lock: a request goes to its group's own [`Locker`], and everything else is the same.

mod builder;
mod connect;
mod rendezvous;

use std::{fmt, future::Future, sync::Arc, time::Duration};

pub use self::builder::ShardedBuilder;
use crate::{
    error::{CloseError, ConfigError, InvalidRequest},
    lock_request::LockRequest,
    locker::Locker,
    types::{resource::Resource, stats::Stats},
};

/// Locks over several groups of N independent masters, for more of them per second than one group can give.
///
/// Each resource belongs to one group, and its lock is an ordinary one of a [`Locker`] there: with the same
/// requests, guards, errors and blocking behaviour, and a majority of that group's nodes. So each group carries
/// its share of the locks, and a group without a quorum takes away its own resources only.
///
/// Which group it is follows from the groups' names and the resource, and from nothing else: not from the order
/// in which groups or nodes are given, the addresses, the key prefix, the platform or the version of this crate.
///
/// Clones are the same locker. When the last of them and of its guards is dropped, every group is closed, one
/// after the other as [`Locker`] says.
///
/// # All processes must be given the same groups
///
/// **Two processes that share resources and have different sets of group names are two holders of one lock**,
/// for every resource on whose group they disagree. No node can notice: the keys are on different servers.
/// The same goes for a name that stands for different nodes.
///
/// A group that is added takes its share of resources from each of the others; one that is removed leaves its
/// own to the rest. All other resources stay where they are. For those that move, a lock that is held in the
/// old group does not keep anybody from taking it in the new one. So change the set like this, and not by a
/// rolling restart:
///
/// 1. In every process, stop acquiring and extending (end what is kept alive), release what is held, and close
///    the old locker.
/// 2. Wait for the longest ttl in use, from the last acquire or extension of any process that did not end so:
///    one that was killed leaves its keys behind for so long.
/// 3. Connect with the new set.
///
/// A node that is replaced moves nothing between groups. It is still a change that all processes must agree on,
/// as with a single [`Locker`]: two majorities meet only within one set of nodes.
///
/// # How many groups
///
/// The capacity is that of one group times the number of groups, as long as resources are many and equally
/// busy: one resource is never spread, and a group's share of n resources is off by about the square root of it.
/// The limits, in the order in which they come:
///
/// - **The servers.** Each pair of acquire and release costs each server of its group a `SET` and a script, and a
///   server runs its commands on one core. That core is full at 1 / (server CPU per pair) pairs a second;
///   `cargo bench --bench scale` measures it. More nodes in a group outlive more failures and carry no more
///   load; more groups carry more load.
/// - **The clients.** A process has a thread for each group, a connection to each node of each group, and some
///   20 ns to choose at each lock. That thread spends about as much CPU on a pair as one server does, and the
///   callers come on top: a process with fewer cores than groups cannot load them, and it takes more processes,
///   not more groups, to do so.
/// - **Connections.** Every process has one to every node, whatever it locks there. Servers take 10 000 clients by
///   default: that bounds the processes, and no number of groups changes it.
///
/// So take as many groups as (pairs a second at the peak) / (half of what one group can do): the other half is
/// for the resources that are busier than others. Beyond four it is arithmetic: eight groups of three do twice
/// what four do, on 24 servers, with eight threads and 24 connections in each process. As changing the set means
/// stopping, begin with as many as will be needed. Stop adding when it is one resource that waits and not the sum
/// of them, which more groups never help: hold it for a shorter time, or lock something finer.
///
/// Whoever may choose resources freely can choose them all from one group: the hash is no secret.
///
/// # Examples
///
/// ```
/// # let (first, second) = (quorlock::testing::Servers::start(3)?, quorlock::testing::Servers::start(3)?);
/// # let (first, second) = (first.patient_urls(), second.patient_urls());
/// use std::time::Duration;
/// use quorlock::ShardedLocker;
///
/// let locker = ShardedLocker::builder()
///     .group("a", first)  // "redis://10.0.0.1", "redis://10.0.0.2", …
///     .group("b", second) // "redis://10.0.1.1", "redis://10.0.1.2", …
///     .connect()?;
/// let guard = locker.lock("orders/42").ttl(Duration::from_secs(10)).acquire()?;
/// assert!(guard.validity() > Duration::from_secs(9));
///
/// // For good: this is where every process looks for it.
/// assert_eq!(locker.group_of("orders/42"), "b");
/// assert_eq!(locker.group_of("orders/1"), "a");
///
/// guard.release()?;
/// locker.close(Duration::from_secs(1))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct ShardedLocker {
    /// Invariant: at least one, in the order of their names, which are different.
    groups: Arc<[Group]>,
}

struct Group {
    name: Box<str>,
    /// Of the name.
    hash: u64,
    locker: Locker,
}

impl ShardedLocker {
    /// A builder, for the groups and for other than default settings.
    pub fn builder() -> ShardedBuilder {
        ShardedBuilder::new()
    }

    /// A request for the lock on `resource`: any bytes, 1 to 4096 of them. It goes to the resource's group.
    pub fn lock<'a>(&self, resource: impl Into<Resource<'a>>) -> LockRequest<'a, Locker> {
        let resource = resource.into();
        self.group(resource.as_ref()).locker.lock(resource)
    }

    /// A request for the locks on all of these resources, as [`Locker::lock_all`] makes it.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest::SeveralGroups`] if they do not all belong to one group: no two groups take a lock together.
    pub fn lock_all<'n>(
        &self,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> Result<LockRequest<'static, Locker>, InvalidRequest> {
        let resources: Vec<Resource<'n>> = resources.into_iter().map(Into::into).collect();
        let mut groups = resources.iter().map(|resource| self.group(resource.as_ref()));
        let group = groups.next().ok_or(InvalidRequest::EmptyResource)?;
        if let Some(other) = groups.find(|other| other.name != group.name) {
            let groups = [&group.name, &other.name].map(Clone::clone);
            return Err(InvalidRequest::SeveralGroups(groups.into()));
        }
        Ok(group.locker.lock_all(resources))
    }

    /// A request for one of so many permits, as [`Locker::semaphore`] makes it.
    pub fn semaphore<'a>(
        &self,
        name: impl Into<Resource<'a>>,
        permits: u32,
    ) -> LockRequest<'a, Locker> {
        let name = name.into();
        self.group(name.as_ref()).locker.semaphore(name, permits)
    }

    /// A request for one of so many slots, as [`Locker::slots`] makes it. They all belong to the group of `name`.
    pub fn slots<'n>(
        &self,
        name: impl Into<Resource<'n>>,
        slots: u32,
    ) -> LockRequest<'static, Locker> {
        let name = name.into();
        self.group(name.as_ref()).locker.slots(name, slots)
    }

    /// The name of the group that `resource` belongs to.
    pub fn group_of(&self, resource: impl AsRef<[u8]>) -> &str {
        &self.group(resource.as_ref()).name
    }

    /// The names of all groups, sorted.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = &str> {
        self.groups.iter().map(|group| &*group.name)
    }

    /// What all groups have done so far: the sums of their counters, and the nodes of all of them, group by
    /// group in the order of [`groups`](Self::groups). `None` once any of them is closed.
    ///
    /// # Blocking
    ///
    /// Until whoever drives each group has had a moment: microseconds.
    pub fn stats(&self) -> Option<Stats> {
        let mut sum = Stats::default();
        for group in &*self.groups {
            sum.add(group.locker.stats()?);
        }
        Some(sum)
    }

    /// What one group has done so far. `None` if there is no group of this name, and once it is closed.
    ///
    /// # Blocking
    ///
    /// Until whoever drives it has a moment: microseconds.
    pub fn group_stats(&self, group: &str) -> Option<Stats> {
        self.groups.iter().find(|known| *known.name == *group)?.locker.stats()
    }

    /// Closes all groups at a time, as [`Locker::close`] does one.
    ///
    /// # Errors
    ///
    /// [`CloseError::Unconfirmed`] has the sum over all groups. [`CloseError::Closed`] if any of them was closed
    /// before, or its driver had failed; the others are closed all the same.
    ///
    /// # Blocking
    ///
    /// Until every release was answered by every node it went to, at most for `timeout`.
    pub fn close(self, timeout: Duration) -> Result<(), CloseError> {
        let closing: Vec<_> =
            self.groups.iter().map(|group| group.locker.begin_close(timeout)).collect();
        let ends = self.groups.iter().zip(&closing);
        closed(ends.map(|(group, closing)| group.locker.end_close(closing)).collect())
    }

    /// As [`close`](Self::close), for a task of any executor. It is under way from the moment it was made.
    ///
    /// # Cancel safety
    ///
    /// Dropping it stops the waiting alone: the groups are closed all the same.
    pub fn close_async(
        self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CloseError>> + Send + 'static {
        let lockers = self.groups.iter().map(|group| group.locker.clone());
        let closing = lockers.map(|locker| locker.close_async(timeout)).collect();
        async move { closed(all(closing).await) }
    }

    /// Waits for all groups at a time, as [`Locker::flush`] does for one, and returns the sum.
    ///
    /// # Blocking
    ///
    /// Until every release so far was answered by every node it went to, at most for `timeout`.
    pub fn flush(&self, timeout: Duration) -> usize {
        let flushing: Vec<_> =
            self.groups.iter().map(|group| group.locker.begin_flush(timeout)).collect();
        let ends = self.groups.iter().zip(&flushing);
        ends.map(|(group, flushing)| group.locker.end_flush(flushing)).sum()
    }

    /// As [`flush`](Self::flush), for a task of any executor. It counts what was released before it was made.
    ///
    /// # Cancel safety
    ///
    /// Dropping it changes nothing.
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = usize> + Send + use<> {
        let flushing = self.groups.iter().map(|group| group.locker.flush_async(timeout)).collect();
        async move { all(flushing).await.into_iter().sum() }
    }

    /// Logs in to all nodes of all groups anew, as [`Locker::set_credentials`] does to those of one.
    ///
    /// # Errors
    ///
    /// As there.
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let (user, password) = (user.into(), password.into());
        let mut groups = self.groups.iter();
        groups.try_for_each(|group| group.locker.set_credentials(&*user, &*password))
    }

    fn group(&self, resource: &[u8]) -> &Group {
        let groups = self.groups.iter().map(|group| (group.hash, &*group.name));
        &self.groups[rendezvous::choose(groups, resource)]
    }
}

/// Waits for all of what is under way.
async fn all<F: Future>(under_way: Vec<F>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    for future in under_way {
        outputs.push(future.await);
    }
    outputs
}

/// What closing all groups comes to. Any other error than releases that are not confirmed comes first.
fn closed(results: Vec<Result<(), CloseError>>) -> Result<(), CloseError> {
    let mut unconfirmed = 0;
    for result in results {
        match result {
            Ok(()) => {}
            Err(CloseError::Unconfirmed { releases }) => unconfirmed += releases,
            Err(error) => return Err(error),
        }
    }
    match unconfirmed {
        0 => Ok(()),
        releases => Err(CloseError::Unconfirmed { releases }),
    }
}

impl fmt::Debug for ShardedLocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self.groups.iter().map(|group| (&group.name, &group.locker));
        f.write_str("ShardedLocker ")?;
        f.debug_map().entries(groups).finish()
    }
}
