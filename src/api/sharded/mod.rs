//! The [`ShardedLocker`], which spreads resources over several groups of nodes.
//!
//! This module only routes. It picks a group by the resource name and passes the request to that
//! group's [`Locker`].

mod builder;
mod connect;
mod rendezvous;

use std::{fmt, future::Future, sync::Arc, time::Duration};

pub use self::builder::ShardedBuilder;
use crate::{
    api::{locker::Locker, request::LockRequest},
    error::{AcquireError, CloseError, ConfigError, InvalidRequest},
    types::{Holder, Resource, Stats},
};

/// A client that spreads locks over several groups of nodes for higher throughput.
///
/// Each resource belongs to one group of N independent masters, which is served by an ordinary
/// [`Locker`]. Requests, guards, errors and blocking behaviour are the same as for a `Locker`, and
/// a lock needs a quorum of its own group only. If a group loses its quorum, only its resources
/// become unavailable.
///
/// A resource's group depends only on the resource name and the group names. It does not depend on
/// the order of groups or nodes, the addresses, the key prefix, the platform or the version of this
/// crate.
///
/// Clones refer to the same locker. When the last clone is dropped, the groups [shut
/// down](Locker#shutdown) one after another. A group that still has guards or requests stays open
/// until they are dropped too.
///
/// # All processes must use the same groups
///
/// **If two processes use different sets of group names, both can hold the same lock.** This
/// affects every resource that they assign to different groups. The nodes cannot detect it, because
/// the keys are on different servers. The same happens if a group name refers to different nodes in
/// different processes.
///
/// A new group takes over a share of every other group's resources. The resources of a removed
/// group are distributed over the remaining groups. No other resource moves. A lock held in a
/// resource's old group does not prevent a client from acquiring it in the new group, so a rolling
/// restart is unsafe. Change the set of groups as follows:
///
/// 1. In every process, stop acquiring and extending locks (including by keep-alive), release all
///    locks and close the old locker.
/// 2. If any process did not shut down this way, wait for the longest TTL in use, measured from its
///    last acquisition or extension. A killed process leaves its keys behind for that long.
/// 3. Connect with the new set of groups.
///
/// Replacing a node does not move any resource. As with a single [`Locker`], all processes must
/// still agree on the change, because majorities of different node sets need not overlap.
///
/// # Choosing the number of groups
///
/// Capacity grows linearly with the number of groups if there are many resources with similar load.
/// A single resource is never split. If the groups have n resources on average, each has about
/// n ± √n. The limits, in the order in which you will reach them, are:
///
/// - **Server CPU.** Each acquire and release pair costs every server in the group one `SET` and
///   one release command, and a server runs commands on one core. A group therefore handles at most
///   1 / (server CPU time per pair) pairs per second, which `make bench` measures.
///   Adding nodes to a group improves fault tolerance but not throughput.
/// - **Client CPU.** Each process runs one thread per group and spends about 20 ns per lock on
///   choosing the group. A group's thread uses about as much CPU per pair as one server, in
///   addition to the callers' own work. A process with fewer cores than groups cannot saturate the
///   groups, so add processes instead of groups.
/// - **Connections.** Every process connects to every node of every group. Servers accept 10,000
///   clients by default, which limits the number of processes regardless of the number of groups.
///
/// To find the number of groups, divide your peak rate of acquire and release pairs by half the
/// capacity of one group. The other half is headroom for resources that are busier than others.
/// Figures for more than four groups are extrapolated. Eight groups of three nodes should handle
/// twice the load of four groups. They need 24 servers, and each process needs eight threads and 24
/// connections.
///
/// Because changing the groups requires downtime, start with as many as you will need. More groups
/// never help with contention on a single resource. In that case, hold the lock for less time or
/// use finer-grained resources.
///
/// The hash is not secret, so a client that can choose resource names can direct all its load to
/// one group.
///
/// # Examples
///
/// ```
/// # use quorlock::testing::Servers;
/// # let first = Servers::start(3)?;
/// # let second = Servers::start(3)?;
/// # let first = first.patient_urls();
/// # let second = second.patient_urls();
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
/// // Every process and every version of this crate chooses the same groups.
/// assert_eq!(locker.group_of("orders/42"), "b");
/// assert_eq!(locker.group_of("orders/1"), "a");
///
/// guard.release()?;
/// locker.close(Duration::from_secs(1))?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "partition")]
#[derive(Clone)]
pub struct ShardedLocker {
    /// Invariant: not empty, sorted by name, and without duplicate names.
    groups: Arc<[NodeGroup]>,
}

struct NodeGroup {
    name: Box<str>,
    /// The rendezvous hash of `name`.
    hash: u64,
    locker: Locker,
}

impl ShardedLocker {
    /// Returns a builder for configuring the groups and their settings.
    pub fn builder() -> ShardedBuilder {
        ShardedBuilder::new()
    }

    /// Creates a request for an exclusive lock on `resource`, in the resource's group.
    ///
    /// The resource name can be any sequence of 1 to 4096 bytes that does not end in a [reserved
    /// suffix](crate::InvalidRequest::ResourceReserved).
    pub fn lock<'a>(&self, resource: impl Into<Resource<'a>>) -> LockRequest<'a, Locker> {
        let resource = resource.into();
        self.group(resource.as_ref()).locker.lock(resource)
    }

    /// Creates a request that locks several resources together. See [`Locker::lock_all`].
    ///
    /// # Errors
    ///
    /// - [`InvalidRequest::SeveralGroups`] if the resources belong to different groups. A lock
    ///   cannot span groups.
    /// - [`InvalidRequest::EmptyResource`] if `resources` is empty.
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

    /// Creates a request for one permit of the semaphore `name`. See [`Locker::semaphore`].
    pub fn semaphore<'a>(
        &self,
        name: impl Into<Resource<'a>>,
        permits: u32,
    ) -> LockRequest<'a, Locker> {
        let name = name.into();
        self.group(name.as_ref()).locker.semaphore(name, permits)
    }

    /// Creates a request for any one of `slots` numbered locks. See [`Locker::slots`].
    ///
    /// All of these locks are stored in the group that `name` belongs to. Do not lock a slot by its
    /// own name, such as `name:0`, through a `ShardedLocker`: that name can belong to another
    /// group, and the two locks then do not exclude each other.
    pub fn slots<'n>(
        &self,
        name: impl Into<Resource<'n>>,
        slots: u32,
    ) -> LockRequest<'static, Locker> {
        let name = name.into();
        self.group(name.as_ref()).locker.slots(name, slots)
    }

    /// Returns `true` unless `resource` is free. The answer is advisory.
    /// See [`Locker::is_locked`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn is_locked(&self, resource: impl AsRef<[u8]>) -> Result<bool, AcquireError> {
        self.group(resource.as_ref()).locker.is_locked(resource)
    }

    /// Starts to ask whether `resource` is locked. See [`Locker::is_locked_async`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn is_locked_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
    ) -> impl Future<Output = Result<bool, AcquireError>> + Send + 'static + use<R> {
        self.group(resource.as_ref()).locker.is_locked_async(resource)
    }

    /// Returns the holders of `resource` that a quorum of its group lists. The answer is advisory.
    /// See [`Locker::confirmed_holders`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn confirmed_holders(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<Holder>, AcquireError> {
        self.group(resource.as_ref()).locker.confirmed_holders(resource)
    }

    /// Starts to read the holders of `resource`. See [`Locker::confirmed_holders_async`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn confirmed_holders_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
    ) -> impl Future<Output = Result<Vec<Holder>, AcquireError>> + Send + 'static + use<R> {
        self.group(resource.as_ref()).locker.confirmed_holders_async(resource)
    }

    /// Waits until `resource` is free, without taking the lock.
    /// See [`Locker::wait_until_free`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn wait_until_free(
        &self,
        resource: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<(), AcquireError> {
        self.group(resource.as_ref()).locker.wait_until_free(resource, timeout)
    }

    /// Starts to wait until `resource` is free. See [`Locker::wait_until_free_async`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn wait_until_free_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), AcquireError>> + Send + 'static + use<R> {
        self.group(resource.as_ref()).locker.wait_until_free_async(resource, timeout)
    }

    /// Returns the name of the group that `resource` belongs to.
    pub fn group_of(&self, resource: impl AsRef<[u8]>) -> &str {
        &self.group(resource.as_ref()).name
    }

    /// Returns the names of all groups in sorted order.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = &str> {
        self.groups.iter().map(|group| &*group.name)
    }

    /// Returns the combined statistics of all groups, or `None` if any group is closed.
    ///
    /// Counters are summed. Nodes are listed group by group, in the order of
    /// [`groups`](Self::groups).
    ///
    /// # Blocking
    ///
    /// Blocks until each group's event loop has handled the request, which typically takes
    /// microseconds.
    pub fn stats(&self) -> Option<Stats> {
        let mut sum = Stats::default();
        for group in &*self.groups {
            sum.add(group.locker.stats()?);
        }
        Some(sum)
    }

    /// Returns the statistics of one group, or `None` if the group does not exist or is closed.
    ///
    /// # Blocking
    ///
    /// Blocks until the group's event loop handles the request, which typically takes microseconds.
    pub fn group_stats(&self, group: &str) -> Option<Stats> {
        self.groups.iter().find(|known| *known.name == *group)?.locker.stats()
    }

    /// Closes all groups concurrently. See [`Locker::close`].
    ///
    /// # Errors
    ///
    /// - [`CloseError::InUse`] or [`CloseError::Unconfirmed`], with the total over all groups, if
    ///   guards or unconfirmed releases remain after `timeout`.
    /// - [`CloseError::Closed`] if any group was already closed or its event loop has failed. The
    ///   other groups are still closed.
    ///
    /// # Blocking
    ///
    /// Blocks until the guards are dropped and their releases are acknowledged, for at most
    /// `timeout`. A failed minority of the nodes does not use up the timeout.
    pub fn close(self, timeout: Duration) -> Result<(), CloseError> {
        let closing: Vec<_> =
            self.groups.iter().map(|group| group.locker.begin_close(timeout)).collect();
        let ends = self.groups.iter().zip(&closing);
        merge_close_results(ends.map(|(group, closing)| group.locker.end_close(closing)).collect())
    }

    /// Closes all groups, and returns a future that waits for the releases to be confirmed.
    ///
    /// This is the async version of [`close`](Self::close). Closing starts immediately, before the
    /// future is polled.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future only stops the wait. The groups still close.
    pub fn close_async(
        self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CloseError>> + Send + 'static {
        let lockers = self.groups.iter().map(|group| group.locker.clone());
        let closing = lockers.map(|locker| locker.close_async(timeout)).collect();
        async move { merge_close_results(join_all(closing).await) }
    }

    /// Waits for the nodes of all groups, concurrently, to acknowledge pending releases. Returns
    /// the total number of releases that remain unacknowledged. See [`Locker::flush`].
    ///
    /// # Blocking
    ///
    /// Blocks until a quorum and every other working node have acknowledged each release, for at
    /// most `timeout`. A failed minority of the nodes does not use up the timeout.
    pub fn flush(&self, timeout: Duration) -> usize {
        let flushing: Vec<_> =
            self.groups.iter().map(|group| group.locker.begin_flush(timeout)).collect();
        let ends = self.groups.iter().zip(&flushing);
        ends.map(|(group, flushing)| group.locker.end_flush(flushing)).sum()
    }

    /// Returns a future that waits for the nodes to acknowledge pending releases, and yields the
    /// number of releases that remain unacknowledged.
    ///
    /// This is the async version of [`flush`](Self::flush). It covers the releases that were
    /// started before this call.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the releases.
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = usize> + Send + use<> {
        let flushing = self.groups.iter().map(|group| group.locker.flush_async(timeout)).collect();
        async move { join_all(flushing).await.into_iter().sum() }
    }

    /// Replaces the user name and password for the nodes of all groups. See
    /// [`Locker::set_credentials`].
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Setting`] if the password is empty.
    pub fn set_credentials(
        &self,
        user: impl Into<Vec<u8>>,
        password: impl Into<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let user = user.into();
        let password = password.into();
        let mut groups = self.groups.iter();
        groups.try_for_each(|group| group.locker.set_credentials(&*user, &*password))
    }

    fn group(&self, resource: &[u8]) -> &NodeGroup {
        let groups = self.groups.iter().map(|group| (group.hash, &*group.name));
        &self.groups[rendezvous::choose(groups, resource)]
    }
}

/// Awaits the futures in order and collects their outputs. Their operations must already be
/// running, so that they proceed concurrently.
async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    for future in futures {
        outputs.push(future.await);
    }
    outputs
}

/// Combines the results of closing each group into one result. The counts in `Unconfirmed` errors
/// are summed, and any other error takes precedence over that sum.
fn merge_close_results(results: Vec<Result<(), CloseError>>) -> Result<(), CloseError> {
    let mut unconfirmed = 0;
    let mut in_use = 0;
    for result in results {
        match result {
            Ok(()) => {}
            Err(CloseError::Unconfirmed { releases }) => unconfirmed += releases,
            Err(CloseError::InUse { guards }) => in_use += guards,
            Err(error) => return Err(error),
        }
    }
    match (in_use, unconfirmed) {
        (0, 0) => Ok(()),
        (0, releases) => Err(CloseError::Unconfirmed { releases }),
        (guards, _) => Err(CloseError::InUse { guards }),
    }
}

impl fmt::Debug for ShardedLocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self.groups.iter().map(|group| (&group.name, &group.locker));
        f.write_str("ShardedLocker ")?;
        f.debug_map().entries(groups).finish()
    }
}
