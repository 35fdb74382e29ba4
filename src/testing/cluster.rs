//! In-process nodes for unit tests. They need no server, thread or port, and the test controls the
//! outcome of lock requests.

use std::{
    collections::HashSet,
    fmt,
    ops::Deref,
    path::PathBuf,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use super::lock;
use super::model::{
    command::{Command, RawCommand},
    invalidation,
    queue::{QueueCall, Waiter},
    server::Server,
    tracking::Tracking,
};
use crate::{
    driver::{
        clock,
        in_process::{self, InputHandler, ReplyBuffer},
    },
    redlock::wire::queue::QUEUE_SUFFIX,
    types::{Time, Token},
};

/// A set of simulated nodes that run inside the test process.
///
/// Lockers in the same process connect to the [`urls`](Self::urls) and use the same protocol as
/// with real servers. Each command is executed immediately on the thread that sends it, so even an
/// unoptimized build handles thousands of locks per second. The nodes are independent masters,
/// unrelated to Redis Cluster.
///
/// A `Cluster` dereferences to a slice of [`Node`]. After it is dropped, existing connections keep
/// working but new ones fail.
///
/// Operations that open their own connections, such as [`Builder::status`](crate::Builder::status),
/// cannot reach these nodes. They store no label with an exclusive lock, so test the labels from
/// [`confirmed_holders`](crate::Locker::confirmed_holders) on real servers.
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

/// The simulated result of lock operations on a [`Cluster`] or on one of its [`Node`]s.
///
/// [`Granted`](Self::Granted) and [`NoQuorum`](Self::NoQuorum) affect only exclusive locks on a
/// single resource. With either outcome, shared, semaphore and multi-resource locks work normally,
/// as they do with [`Exclusive`](Self::Exclusive).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::{Locker, LostReason, testing::{Cluster, Outcome}};
///
/// let cluster = Cluster::new(1);
/// let locker = Locker::connect(cluster.urls())?;
/// cluster.set(Outcome::Granted);
/// let both = [locker.lock("r").try_acquire()?, locker.lock("r").try_acquire()?];
/// assert!(both.iter().all(|guard| guard.is_valid()));
///
/// cluster.set(Outcome::LostAfter(Duration::from_millis(10)));
/// let request = locker.lock("other").ttl(Duration::from_millis(300));
/// let guard = request.try_acquire()?;
/// assert_eq!(guard.lost_signal().wait(), LostReason::Refused);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Outcome {
    /// Every free lock appears to be held by another client. Locks that are already held are not
    /// affected.
    Contended,
    /// The first client to request a lock gets it, as on healthy servers. This is the default.
    #[default]
    Exclusive,
    /// Every request and extension succeeds, even if another client holds the lock.
    Granted,
    /// Like [`Exclusive`](Self::Exclusive), but a lock's key disappears this long after it was
    /// created, or when its initial TTL ends if that is earlier. Extensions succeed until then, but
    /// do not postpone the expiry.
    ///
    /// The holder notices the loss at its next read or extension of the lock, which comes within a
    /// third of the TTL.
    LostAfter(Duration),
    /// The nodes reject acquires and extensions with an out-of-memory error.
    NoQuorum,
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
            server: Server::new(number),
            outcome: Outcome::default(),
            shared_keys: HashSet::new(),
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

/// Opens a connection to a node. Returns the callback that receives the client's bytes, executes
/// the complete commands in them, and appends the replies to `replies`.
fn open_connection(state: Arc<Mutex<State>>, replies: Arc<ReplyBuffer>) -> InputHandler {
    let mut inbox = Vec::new();
    let mut tracking = Tracking::default();
    Box::new(move |bytes| {
        let mut state = lock(&state);
        inbox.extend_from_slice(bytes);
        let mut rest = inbox.as_slice();
        while let Some(args) = RawCommand::next(&mut rest) {
            let is_tracked = tracking.tracks_next_command();
            match Command::try_parse(&args) {
                None => replies.add(b"-ERR unknown command\r\n"),
                Some(Command::Track(command)) => replies.add(tracking.apply(command)),
                Some(Command::Subscribe { channel }) => {
                    replies.add(&state.subscribe(&channel, &replies));
                }
                Some(Command::Read { key }) if is_tracked && state.shared_keys.contains(&key) => {
                    replies.add(b"-ERR the key has several holders\r\n");
                }
                Some(command) => {
                    if is_tracked && let Some(key) = command.key() {
                        state.track(key, &replies);
                    }
                    if let (Command::Watch { queue, .. }, true) = (&command, is_tracked) {
                        state.track(queue, &replies);
                    }
                    replies.add(&state.execute(clock::now(), &command));
                }
            }
        }
        let consumed = inbox.len() - rest.len();
        inbox.drain(..consumed);
    })
}

/// The state of one simulated node: an in-memory server, and the [`Outcome`] that the test has
/// chosen for its lock operations.
#[derive(Debug)]
struct State {
    server: Server,
    outcome: Outcome,
    /// The keys that [`Outcome::Granted`] has given to a second holder. Their watches get no answer,
    /// because the first holder would find the other's token.
    shared_keys: HashSet<Vec<u8>>,
    /// The keys that clients watch through `CLIENT TRACKING`. Each is paired with the connection
    /// that gets one invalidation when the key changes.
    trackers: Vec<(Vec<u8>, Weak<ReplyBuffer>)>,
    /// The connections that have subscribed to a channel, each with its number in `server.pubsub`.
    subscribers: Vec<(usize, Weak<ReplyBuffer>)>,
}

impl State {
    /// Sets the outcome of subsequent lock operations. Also deletes the keys that
    /// `Outcome::Contended` created to make locks appear held.
    fn set(&mut self, outcome: Outcome) {
        self.outcome = outcome;
        self.shared_keys.clear();
        let others = self.server.keys.iter().filter(|(_, (token, _))| *token == OTHER_TOKEN);
        let others: Vec<_> = others.map(|(key, _)| key.clone()).collect();
        others.iter().for_each(|key| self.delete(key));
    }

    fn delete(&mut self, key: &[u8]) {
        self.server.keys.remove(key);
        self.shared_keys.remove(key);
        self.notify(key);
    }

    fn track(&mut self, key: &[u8], connection: &Arc<ReplyBuffer>) {
        let connection = Arc::downgrade(connection);
        if !self.trackers.iter().any(|(tracked, other)| tracked == key && other.ptr_eq(&connection))
        {
            self.trackers.push((key.into(), connection));
        }
    }

    /// Subscribes `connection` to `channel`, and returns the confirmation.
    fn subscribe(&mut self, channel: &str, connection: &Arc<ReplyBuffer>) -> Vec<u8> {
        let number = self.subscribers.last().map_or(0, |(number, _)| number + 1);
        self.subscribers.push((number, Arc::downgrade(connection)));
        self.server.pubsub.subscribe(number, channel)
    }

    /// Ends the subscriptions of closed connections, so that `PUBLISH` does not count them.
    fn drop_closed_subscribers(&mut self) {
        self.subscribers.retain(|(number, connection)| {
            let is_open = connection.strong_count() > 0;
            if !is_open {
                self.server.pubsub.disconnect(*number);
            }
            is_open
        });
    }

    /// Sends the messages that the last command has published.
    fn deliver_messages(&mut self) {
        for (receiver, push) in self.server.pubsub.take_pushes() {
            let subscriber = self.subscribers.iter().find(|(number, _)| *number == receiver);
            if let Some(connection) = subscriber.and_then(|(_, connection)| connection.upgrade()) {
                connection.add_push(&push);
            }
        }
    }

    /// Executes a command and returns the reply.
    fn execute(&mut self, now: Time, command: &Command) -> Vec<u8> {
        if let Command::Batch(members) = command {
            return super::model::batch::reply(members.iter().map(|it| self.execute(now, it)));
        }
        let Some(key) = command.key() else {
            return self.server.execute(now, command);
        };
        if self.outcome == Outcome::NoQuorum && needs_memory(command) {
            return NO_MEMORY.into();
        }
        let before = self.server.live(now, key).cloned();
        let queue = [key, QUEUE_SUFFIX].concat();
        let waiters = self.server.read(now, &queue);
        let was_vacant = self.server.is_vacant(now, key);
        self.drop_closed_subscribers();
        self.apply_outcome(now, key, command);
        if !was_vacant && self.server.is_vacant(now, key) {
            self.shared_keys.insert(key.into());
        }
        let reply = self.server.execute(now, command);
        if let Outcome::LostAfter(time) = self.outcome {
            let end = match &before {
                Some((_, end)) if !was_vacant => *end,
                _ => now.after(time),
            };
            self.cap_expiry(key, end);
        }
        if self.server.live(now, key) != before.as_ref() {
            self.notify(key);
        }
        if self.server.read(now, &queue) != waiters {
            self.notify(&queue);
        }
        self.deliver_messages();
        reply
    }

    /// Modifies `key` before `command` runs, so that the command has the configured outcome.
    fn apply_outcome(&mut self, now: Time, key: &[u8], command: &Command) {
        let keys = &mut self.server.keys;
        match (self.outcome, command) {
            (Outcome::Granted, Command::Set { .. } | Command::SetFenced { .. }) => {
                keys.remove(key);
            }
            (Outcome::Granted, Command::Queue(call))
                if exclusive_waiter(call).is_some_and(|waiter| waiter.offer.is_some()) =>
            {
                keys.remove(key);
                self.server.queues.remove(&call.queue);
            }
            (Outcome::Granted, Command::Extend { claim, .. }) => {
                keys.insert(key.into(), (claim.token.clone(), now));
            }
            (Outcome::Granted, _) => {
                let token = command.claim().map(|claim| claim.token.clone());
                keys.extend(token.map(|token| (key.to_vec(), (token, now.after(LONG_TTL)))));
            }
            (Outcome::Contended, _) if self.server.is_vacant(now, key) => {
                self.server.keys.insert(key.into(), (OTHER_TOKEN.into(), now.after(LONG_TTL)));
            }
            _ => {}
        }
    }

    /// Makes `key` expire no later than `end`.
    fn cap_expiry(&mut self, key: &[u8], end: Time) {
        if let Some((_, until)) = self.server.keys.get_mut(key) {
            *until = end.min(*until);
        }
    }

    /// Sends an invalidation to each connection that tracks `key`, and stops tracking the key.
    fn notify(&mut self, key: &[u8]) {
        self.trackers.retain(|(tracked, connection)| {
            if tracked != key {
                return true;
            }
            if let Some(listener) = connection.upgrade() {
                listener.add_push(&invalidation(key));
            }
            false
        });
    }
}

/// Returns `true` for the commands that fail under `Outcome::NoQuorum`.
fn needs_memory(command: &Command) -> bool {
    matches!(command, Command::Queue(call) if exclusive_waiter(call).is_some())
        || command.claim().is_some() && !matches!(command, Command::Release { .. })
}

/// Returns the waiter that makes `call`, unless it wants a read lock or a permit.
fn exclusive_waiter(call: &QueueCall) -> Option<&Waiter> {
    call.waiter().filter(|waiter| waiter.mode.kind == 'x')
}

const NO_MEMORY: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// The lock token of the imaginary client that holds every free lock under `Outcome::Contended`. It
/// is well-formed, but no locker generates it in practice.
const OTHER_TOKEN: [u8; Token::LEN] = [b'0'; Token::LEN];

/// The TTL of the keys that a node creates to simulate `Outcome::Granted` or `Outcome::Contended`.
/// It is meant to outlast the test.
const LONG_TTL: Duration = Duration::from_hours(1);
