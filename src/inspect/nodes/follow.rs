//! Watches one key on every node.
//!
//! One thread per node reads the key and its wait queue, and reads them again after an invalidation
//! or a timeout. Every observation is forwarded, and the receiver decides whether it is a change. A
//! thread exits when it finds that the receiver has been dropped.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::{Duration, Instant},
};

use super::{
    GRACE, KeyStatus, holds,
    masters::{Master, follow_redirect, is_redirect, masters, parse_redirect, unowned},
    queues, state,
};
use crate::{
    config::Config,
    error::NodeError,
    io::driver::{
        blocking::{BlockingConnection, Notification, time_left},
        connect::{handshake_config, probe_key},
        link::files::{credentials, read_timeout_error},
        sentinels::resolve_master,
    },
    redlock::wire::{
        cluster::endpoint::Redirection,
        handshake::HandshakeConfig,
        key_query::{self, Reading},
        notification,
        resp::encode::command,
    },
};

/// The result of reading the watched key once on one node.
#[derive(Debug)]
pub(crate) struct Observation {
    /// The node's index in the configuration.
    pub(crate) node: usize,
    pub(crate) status: KeyStatus,
    /// Whether the node sends a client-tracking invalidation when the key changes. If not, the key
    /// is polled. `None` if the key could not be read.
    pub(crate) sends_notifications: Option<bool>,
    /// Whether this read was triggered by the node's notification that the key had changed.
    pub(crate) was_notified: bool,
}

/// The channel on which the threads that watch a key send what they have read. It includes a
/// sender, so that receiving times out instead of failing if none of those threads is running.
pub(crate) type ObservationChannel = (Sender<Observation>, Receiver<Observation>);

/// Starts watching `key` on every node. Returns an initial result of reading the key on each node,
/// and the channel for later results.
///
/// Blocks until every node has reported, or for slightly longer than the connect timeout.
pub(crate) fn follow(config: &Config, key: &[u8]) -> (Vec<Observation>, ObservationChannel) {
    let deadline = Instant::now() + config.connect_timeout() + GRACE;
    let (sender, receiver) = channel();
    for node in 0..config.nodes.len() {
        let config = config.clone();
        let key = key.into();
        let sender = sender.clone();
        let follower = Follower { config, node, key, sender: sender.clone(), queue_failure: None };
        let thread = thread::Builder::new().name("quorlock-watch".into());
        if let Err(error) = thread.spawn(move || follower.run()) {
            let _ = sender.send(Observation::unknown(node, error.into()));
        }
    }
    let mut first: Vec<_> = config.nodes.iter().map(|_| None).collect();
    while first.iter().any(Option::is_none) {
        let Ok(observation) = receiver.recv_timeout(time_left(deadline)) else { break };
        let node = observation.node;
        first[node] = Some(observation);
    }
    let first = first.into_iter().enumerate();
    let first = first.map(|(node, observation)| {
        observation.unwrap_or_else(|| Observation::unknown(node, read_timeout_error()))
    });
    (first.collect(), (sender, receiver))
}

impl Observation {
    fn unknown(node: usize, error: NodeError) -> Self {
        let status = KeyStatus::unknown(error, None);
        Self { node, status, sends_notifications: None, was_notified: false }
    }
}

/// The state of the thread that watches the key on one node.
struct Follower {
    config: Config,
    node: usize,
    key: Box<[u8]>,
    sender: Sender<Observation>,
    /// When a read of the wait queue last broke the connection, and the error. A proxy may do that
    /// at every read, so the lock is watched without its queue for [`QUEUE_RETRY_INTERVAL`].
    queue_failure: Option<(Instant, NodeError)>,
}

/// The reason for leaving a connection on which the lock's key could be read.
enum Stop {
    /// The receiver of the observations has been dropped.
    Dropped,
    /// Reading the wait queue or the holders' ages broke the connection.
    QueueFailed(NodeError),
}

impl Follower {
    /// Watches the key and reconnects after each error, until the receiver of `self.sender` is
    /// dropped.
    fn run(mut self) {
        let mut was_moved = false;
        loop {
            let error = match self.follow() {
                Ok(Stop::Dropped) => return,
                Ok(Stop::QueueFailed(error)) => {
                    self.queue_failure = Some((Instant::now(), error));
                    continue;
                }
                Err(error) => error,
            };
            // The node is failing as a whole, so an earlier failure was not due to the queue.
            self.queue_failure = None;
            let is_moved = is_redirect(&error);
            // After a first redirection, look up the key's new owner without reporting an error.
            if !std::mem::replace(&mut was_moved, is_moved) && is_moved {
                thread::sleep(READ_INTERVAL_MIN);
                continue;
            }
            if self.sender.send(Observation::unknown(self.node, error)).is_err() {
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Watches the key over one connection.
    fn follow(&self) -> Result<Stop, NodeError> {
        let Self { config, key, .. } = self;
        let node = &config.nodes[self.node];
        let timeout = config.connect_timeout_of(node);
        let node = &*resolve_master(node, timeout)?;
        let deadline = Instant::now() + timeout;
        let masters = masters(config, node, deadline)?;
        let master = masters.iter().find(|master| master.owns(key)).ok_or_else(unowned)?;
        let node = &*master.node;
        let mut connection = connect(config, master, deadline)?;
        let is_tracking = connection.handshake().capabilities().supports_tracking
            && enable_tracking(&mut connection)?;
        connection.set_queue_key(queues::key_on(&connection, key));
        let mut was_notified = false;
        loop {
            let read_at = Instant::now();
            connection.set_deadline(read_at + timeout);
            let state = match read_key(&mut connection, key) {
                Err(error) if key_query::is_oversized(&error) => {
                    connection.connect(node, read_at + timeout)?;
                    if is_tracking {
                        track_unread(&mut connection, key)?;
                    }
                    Ok(Reading::OVERSIZED)
                }
                state => state?,
            };
            // A key in a migrating slot is polled on the importing server.
            let is_tracked = is_tracking && state.is_ok();
            let state = state.or_else(|error| match parse_redirect(master, &error) {
                Some((_, Redirection::Ask(_))) => {
                    follow_redirect(config, master, &masters, key, error, read_at + timeout)
                }
                _ => Err(error),
            })?;
            let failure = self.recent_queue_failure();
            let queue = match failure {
                Some(error) => Err(error.clone()),
                None => match queues::read(&mut connection, &[key]) {
                    Ok(mut queues) => queues.remove(0),
                    Err(error) => return Ok(Stop::QueueFailed(error)),
                },
            };
            let waiters =
                queue.as_ref().map_or(0, |it| it.entries.len().try_into().unwrap_or(u32::MAX));
            let interval = READ_INTERVAL_MIN.max(READ_INTERVAL_PER_WAITER * waiters);
            let mut status = KeyStatus::new(state, queue, node, &connection);
            if failure.is_none() {
                let statuses = std::slice::from_mut(&mut status);
                if let Err(error) = holds::read(&mut connection, &[key], statuses, read_at) {
                    return Ok(Stop::QueueFailed(error));
                }
            }
            let delay = if is_tracked { self.recheck_delay(&status) } else { POLL_INTERVAL };
            let sends_notifications = Some(is_tracked);
            let observation =
                Observation { node: self.node, status, sends_notifications, was_notified };
            if self.sender.send(observation).is_err() {
                return Ok(Stop::Dropped);
            }
            connection.set_deadline(read_at + delay);
            was_notified = connection.wait_for_notification()? == Some(Notification::Lock);
            // Limit the read rate for a lock that changes owners constantly.
            thread::sleep(interval.saturating_sub(read_at.elapsed()));
        }
    }

    fn recent_queue_failure(&self) -> Option<&NodeError> {
        let (at, error) = self.queue_failure.as_ref()?;
        (at.elapsed() < QUEUE_RETRY_INTERVAL).then_some(error)
    }

    /// Returns how long to wait for a change notification before reading the key again anyway. This
    /// is the recheck interval, or less if a holder or waiter in `status` expires sooner.
    ///
    /// Notifications alone are not enough. The server reports an expired key only when it notices
    /// the expiry. It never reports the expiry of one holder of a shared lock, or its own failure.
    fn recheck_delay(&self, status: &KeyStatus) -> Duration {
        let state = &status.state;
        let holders = state.holders();
        let ends = holders.iter().chain(state.waiting()).filter_map(|holder| holder.remaining);
        // The queue's reservation can expire inside a holder list too.
        let ends = ends.chain(status.is_reserved.then_some(POLL_INTERVAL));
        ends.fold(self.config.recheck, Duration::min)
    }
}

/// Connects to `master` with a locker's handshake.
fn connect(
    config: &Config,
    master: &Master<'_>,
    deadline: Instant,
) -> Result<BlockingConnection, NodeError> {
    let node = &*master.node;
    let credentials = credentials(node)?;
    let handshake = handshake_config(node, config, probe_key(config)?);
    // A watcher casts no votes, so it does not update the failover marker.
    let handshake = HandshakeConfig { credentials, marker: None, ..handshake };

    BlockingConnection::open(node, master.adapt_handshake(handshake), deadline)
}

/// Turns on client tracking, so that the server sends a notification when a key that was read on
/// this connection changes. Returns `false` if the server refuses.
fn enable_tracking(connection: &mut BlockingConnection) -> Result<bool, NodeError> {
    connection.send(|out| command(out, notification::TRACK_READS))?;
    Ok(connection.reply(notification::parse_tracking)??)
}

/// Makes a new connection track `key` without reading its value.
fn track_unread(connection: &mut BlockingConnection, key: &[u8]) -> Result<(), NodeError> {
    enable_tracking(connection)?;
    connection.send(|out| command(out, &[b"PTTL", key]))?;
    connection.reply(key_query::parse_pttl)?.map(drop)
}

/// Reads the state of `key`. The inner error is a cluster redirection (`MOVED` or `ASK`), and the
/// outer error is any other failure.
fn read_key(
    connection: &mut BlockingConnection,
    key: &[u8],
) -> Result<Result<Reading, NodeError>, NodeError> {
    connection.send(|out| key_query::encode(out, key))?;
    state(connection)
}

/// The interval for polling the watched key on a node that sends no change notifications, and for
/// reconnecting after an error.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the wait queue is not read after a read has broken the connection.
const QUEUE_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest interval between two reads of the key.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The shortest interval for each waiter, so that watching a long queue costs a node no more than a
/// short one.
const READ_INTERVAL_PER_WAITER: Duration = Duration::from_micros(200);
