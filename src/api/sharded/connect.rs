//! Creating a [`ShardedLocker`] and waiting for its groups to connect.

use std::{future::Future, time::Duration};

use super::{NodeGroup, ShardedLocker, builder::ShardedBuilder, join_all, rendezvous};
use crate::{
    api::locker::{Connecting, Locker},
    config::Config,
    error::ConnectError,
};

impl ShardedBuilder {
    /// Connects to all groups concurrently and returns a [`ShardedLocker`].
    ///
    /// This starts one background thread per group.
    ///
    /// # Errors
    ///
    /// - [`ConnectError::Config`] if the configuration is invalid. No connection is made.
    /// - [`ConnectError::Group`], with each node's error, if a group has no quorum. The same
    ///   variant reports a group that cannot be set up. If several groups fail, the error is for
    ///   the first one by name.
    ///
    /// # Blocking
    ///
    /// Blocks like [`Builder::connect`](crate::Builder::connect) until the slowest group is ready.
    /// The groups read their TLS certificate files one after another, and then wait for their nodes
    /// concurrently, for at most the connect timeout.
    pub fn connect(self) -> Result<ShardedLocker, ConnectError> {
        let (locker, connecting) = self.begin_connect()?;
        locker.first_error(connecting.into_iter().map(Connecting::wait))?;
        Ok(locker)
    }

    /// Starts connecting to all groups, and returns a future that yields the [`ShardedLocker`].
    ///
    /// This is the async version of [`connect`](Self::connect) and works on any executor.
    /// Connecting starts immediately, before the future is polled.
    ///
    /// # Blocking
    ///
    /// The call itself blocks while it reads each group's TLS certificate files, like
    /// [`Builder::connect_async`](crate::Builder::connect_async).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes all connections.
    pub fn connect_async(
        self,
    ) -> impl Future<Output = Result<ShardedLocker, ConnectError>> + Send + 'static {
        let started = self.begin_connect();
        async {
            let (locker, connecting) = started?;
            locker.first_error(join_all(connecting).await)?;
            Ok(locker)
        }
    }

    /// Returns a [`ShardedLocker`] that connects to the nodes in the background.
    ///
    /// See [`Builder::connect_lazily`](crate::Builder::connect_lazily) for details.
    ///
    /// # Errors
    ///
    /// - [`ConnectError::Config`] if the configuration is invalid.
    /// - [`ConnectError::Group`] if a group's TLS certificates cannot be loaded, or its event loop
    ///   or thread cannot be created.
    ///
    /// # Blocking
    ///
    /// Blocks while it reads each group's TLS certificate files. It never waits for a node.
    pub fn connect_lazily(self) -> Result<ShardedLocker, ConnectError> {
        self.open(Locker::open)
    }

    fn begin_connect(self) -> Result<(ShardedLocker, Vec<Connecting>), ConnectError> {
        let mut started = Vec::new();
        let locker = self.open(|config| {
            let (locker, connecting) = Locker::begin_connect(config)?;
            started.push(connecting);
            Ok(locker)
        })?;
        Ok((locker, started))
    }

    fn open(
        self,
        mut open: impl FnMut(Config) -> Result<Locker, ConnectError>,
    ) -> Result<ShardedLocker, ConnectError> {
        let groups = self.parse()?.into_iter().map(|group| match open(group.config) {
            Ok(locker) => Ok(NodeGroup {
                hash: rendezvous::hash(group.name.as_bytes()),
                name: group.name,
                locker,
            }),
            Err(error) => Err(ConnectError::Group { group: group.name, error: error.into() }),
        });
        Ok(ShardedLocker { groups: groups.collect::<Result<_, _>>()? })
    }
}

impl ShardedLocker {
    /// Waits until every group has a quorum of connected nodes.
    ///
    /// # Errors
    ///
    /// Returns [`ConnectError::Group`], which wraps the error from [`Locker::ready`], for the first
    /// group that is not ready.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout`.
    pub fn ready(&self, timeout: Duration) -> Result<(), ConnectError> {
        self.first_error(self.begin_ready(timeout).into_iter().map(Connecting::wait))
    }

    /// Returns a future that waits until every group has a quorum of connected nodes.
    ///
    /// This is the async version of [`ready`](Self::ready).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the locker.
    pub fn ready_async(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ConnectError>> + Send + use<> {
        let locker = self.clone();
        let connecting = self.begin_ready(timeout);
        async move { locker.first_error(join_all(connecting).await) }
    }

    /// Starts waiting for a quorum of connected nodes in every group, so that the timeouts run
    /// concurrently.
    fn begin_ready(&self, timeout: Duration) -> Vec<Connecting> {
        self.groups.iter().map(|group| group.locker.begin_ready(timeout)).collect()
    }

    /// Returns the first error in `results`, labelled with its group's name. `results` must be in
    /// the order of the groups.
    fn first_error(
        &self,
        results: impl IntoIterator<Item = Result<(), ConnectError>>,
    ) -> Result<(), ConnectError> {
        self.groups.iter().zip(results).try_for_each(|(group, result)| {
            let name = || group.name.clone();
            result.map_err(|error| ConnectError::Group { group: name(), error: error.into() })
        })
    }
}
