//! In-process nodes for unit tests. They need no server, thread or port, and the test controls the
//! outcome of lock requests.

use std::{
    fmt, mem,
    ops::Deref,
    path::PathBuf,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use super::{
    lock,
    memory::{
        Server,
        resp::{RawCommand, invalidation},
        tracking::{Track, Tracking},
    },
    outcome::{Outcome, Rigging},
};
use crate::{
    io::driver::{
        clock,
        in_process::{self, InputHandler, ReplyBuffer},
    },
    redlock::wire::flush_marker,
    types::Time,
};

/// A set of simulated nodes that run inside the test process.
///
/// Lockers in the same process connect to the [`urls`](Self::urls) and use the same protocol and
/// scripts as with real servers. Each command is executed immediately on the thread that sends it, so even an
/// unoptimized build handles thousands of locks per second. The nodes are independent masters,
/// unrelated to Redis Cluster.
///
/// A `Cluster` dereferences to a slice of [`Node`]. After it is dropped, existing connections keep
/// working but new ones fail.
///
/// Operations that open their own connections, such as [`Builder::status`](crate::Builder::status),
/// cannot reach these nodes.
///
/// # Examples
///
/// ```
/// use quorlock::{AcquireError, Locker, testing::{Cluster, Outcome}};
///
/// let cluster = Cluster::new(3);
/// let locker = Locker::connect(cluster.urls())?;
/// let guard = locker.lock("r").try_acquire()?;
/// assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::Contended(_))));
/// guard.release()?;
///
/// cluster.set(Outcome::NoQuorum);
/// assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::NoQuorum(_))));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias("mock", "fake"))]
pub struct Cluster {
    nodes: Vec<Node>,
}

/// One simulated node of a [`Cluster`].
pub struct Node {
    /// The Unix socket path that identifies the node to lockers in this process. No such file
    /// exists.
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

impl Cluster {
    /// Creates `count` healthy nodes that hold no locks.
    pub fn new(count: usize) -> Self {
        Self { nodes: (0..count).map(|_| Node::new()).collect() }
    }

    /// Returns the URLs of all nodes, in order. They work only in this process.
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(Node::url).collect()
    }

    /// Sets the outcome of subsequent lock operations on all nodes.
    ///
    /// The default is [`Outcome::Exclusive`].
    pub fn set(&self, outcome: Outcome) {
        self.iter().for_each(|node| node.set(outcome));
    }

    /// Deletes a key on all nodes.
    ///
    /// A lock's key is the locker's [key prefix](crate::Builder::key_prefix) followed by the
    /// resource name. Waiters that track the key are notified immediately. The holder notices the
    /// loss the next time it extends the lock, or at once if it watches it.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorlock::{ExtendError, Locker, testing::Cluster};
    ///
    /// let cluster = Cluster::new(3);
    /// let locker = Locker::connect(cluster.urls())?;
    /// let guard = locker.lock("orders/42").try_acquire()?;
    /// cluster.take_away("orders/42");
    /// assert!(matches!(guard.extend(Duration::from_secs(9)), Err(ExtendError::Lost(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn take_away(&self, key: impl AsRef<[u8]>) {
        self.iter().for_each(|node| node.take_away(key.as_ref()));
    }
}

impl Node {
    fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = PathBuf::from(format!("/quorlock-testing/{number}"));
        let state = State {
            server: Server::new(&number.to_string(), epoch()),
            rigging: Rigging::default(),
            trackers: Vec::new(),
            subscribers: Vec::new(),
        };
        let state = Arc::new(Mutex::new(state));
        let shared = state.clone();
        in_process::register(
            path.clone(),
            Box::new(move |replies| open_connection(shared.clone(), replies)),
        );
        Self { path, state }
    }

    /// Returns the node's URL. It has the form `unix:/path`, but works only in this process.
    pub fn url(&self) -> String {
        format!("unix:{}", self.path.display())
    }

    /// Sets the outcome of subsequent lock operations on this node.
    pub fn set(&self, outcome: Outcome) {
        lock(&self.state).set(outcome);
    }

    /// Deletes a key on this node. See [`Cluster::take_away`].
    pub fn take_away(&self, key: impl AsRef<[u8]>) {
        lock(&self.state).delete(key.as_ref());
    }
}

impl Deref for Cluster {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        in_process::remove(&self.path);
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Returns the wall-clock time at which the crate's clock started, in whole seconds.
fn epoch() -> Duration {
    let date = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Duration::from_secs(date.saturating_sub(clock::now().since(Time::default())).as_secs())
}

/// Opens a connection to a node. Returns the callback that receives the client's bytes, executes
/// the complete commands in them, and appends the replies to `replies`.
fn open_connection(state: Arc<Mutex<State>>, replies: Arc<ReplyBuffer>) -> InputHandler {
    let mut inbox = Vec::new();
    let mut tracking = Tracking::default();
    Box::new(move |bytes| {
        let mut state = lock(&state);
        inbox.extend_from_slice(bytes);
        let mut rest = inbox.as_slice();
        while let Some(words) = RawCommand::next(&mut rest) {
            let is_tracked = tracking.tracks_next_command();
            let reply = match *words {
                _ if let Some(command) = Track::try_parse(&words) => tracking.apply(command).into(),
                [b"SUBSCRIBE", channel] => {
                    state.subscribe(&String::from_utf8_lossy(channel), &replies)
                }
                [b"GET" | b"GETRANGE", key, ..] if is_tracked && state.rigging.is_shared(key) => {
                    b"-ERR the key has several holders\r\n".into()
                }
                [b"MGET", ref keys @ ..] if is_tracked => state.read(&words, keys, &replies),
                [b"GET" | b"GETRANGE" | b"PTTL", key, ..] if is_tracked => {
                    state.read(&words, &[key], &replies)
                }
                _ => state.execute(&words),
            };
            replies.add(&reply);
        }
        let consumed = inbox.len() - rest.len();
        inbox.drain(..consumed);
    })
}

/// The state of one simulated node: an in-memory server, and its clients' interests.
#[derive(Debug)]
struct State {
    server: Server,
    rigging: Rigging,
    /// The keys that clients watch through `CLIENT TRACKING`. Each is paired with the connection
    /// that gets one invalidation when the key changes.
    trackers: Vec<(Vec<u8>, Weak<ReplyBuffer>)>,
    /// The connections that have subscribed to a channel, each with its number in `server.pubsub`.
    subscribers: Vec<(usize, Weak<ReplyBuffer>)>,
}

impl State {
    fn set(&mut self, outcome: Outcome) {
        self.rigging = Rigging::new(outcome);
        for key in Rigging::imaginary_locks(&self.server) {
            self.delete(&key);
        }
    }

    fn delete(&mut self, key: &[u8]) {
        self.server.remove(key);
        self.rigging.forget(key);
        self.notify(key);
    }

    /// Executes a command that reads `keys`, and tracks them for `connection`.
    fn read(&mut self, words: &[&[u8]], keys: &[&[u8]], connection: &Arc<ReplyBuffer>) -> Vec<u8> {
        let reply = self.execute(words);
        for key in keys {
            let tracker = (key.to_vec(), Arc::downgrade(connection));
            if !self
                .trackers
                .iter()
                .any(|(key, other)| *key == tracker.0 && other.ptr_eq(&tracker.1))
            {
                self.trackers.push(tracker);
            }
        }
        reply
    }

    /// Subscribes `connection` to `channel`, and returns the confirmation.
    fn subscribe(&mut self, channel: &str, connection: &Arc<ReplyBuffer>) -> Vec<u8> {
        let number = self.subscribers.last().map_or(0, |(number, _)| number + 1);
        self.subscribers.push((number, Arc::downgrade(connection)));
        self.server.pubsub.subscribe(number, channel)
    }

    /// Executes a command, sends the pushes that it causes, and returns the reply.
    fn execute(&mut self, words: &[&[u8]]) -> Vec<u8> {
        let now = clock::now();
        self.drop_closed_subscribers();
        // A new client would take the absence of the marker for a flush.
        if let [_, key, ..] = *words
            && key.ends_with(flush_marker::NAME)
        {
            let marker = || (b"0".into(), now.after(flush_marker::LIFETIME));
            self.server.keys.entry(key.into()).or_insert_with(marker);
        }
        let reply = self.rigging.execute(&mut self.server, now, words);
        for key in mem::take(&mut self.server.written) {
            self.notify(&key);
        }
        for (receiver, push) in self.server.pubsub.take_pushes() {
            let subscriber = self.subscribers.iter().find(|(number, _)| *number == receiver);
            if let Some(connection) = subscriber.and_then(|(_, connection)| connection.upgrade()) {
                connection.add_push(&push);
            }
        }
        reply
    }

    /// Ends the subscriptions of closed connections, so that `PUBLISH` does not count them.
    fn drop_closed_subscribers(&mut self) {
        let is_closed = |(_, connection): &mut (usize, Weak<_>)| connection.strong_count() == 0;
        for (number, _) in self.subscribers.extract_if(.., is_closed) {
            self.server.pubsub.disconnect(number);
        }
    }

    /// Sends an invalidation to each connection that tracks `key`, and stops tracking the key.
    fn notify(&mut self, key: &[u8]) {
        for (_, connection) in self.trackers.extract_if(.., |(tracked, _)| tracked == key) {
            if let Some(connection) = connection.upgrade() {
                connection.add_push(&invalidation(key));
            }
        }
    }
}
