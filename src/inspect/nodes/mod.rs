//! Inspects keys and servers over short-lived blocking connections.
//!
//! This code serves status queries and reports, not locking. It uses one thread per node and is
//! independent of any locker's event loop.

mod counters;
pub(crate) mod follow;
pub(crate) mod holds;
mod masters;
pub(crate) mod queues;
pub(crate) mod search;
pub(crate) mod starts;
mod trial;
pub(crate) mod visit;

use std::{
    mem, process,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc::channel},
    thread,
    time::{Duration, Instant},
};

use self::{
    holds::Holds,
    masters::{Master, follow_redirect, is_redirect, masters, on_each_master, unowned},
    queues::Queue,
    starts::Start,
};
use crate::{
    config::{Config, NodeConfig, RestartGuard},
    error::NodeError,
    io::driver::{
        blocking::{BlockingConnection, basic_handshake, time_left},
        connect::{exposure_prefix, probe_key},
        link::files::read_timeout_error,
        sentinels::resolve_master,
    },
    redlock::wire::{
        handshake::HandshakeConfig,
        key_query::{self, Reading},
    },
    types::KeyState,
};

/// The result of reading one key on one node: the key's content, and details about the node.
#[derive(Clone, Debug)]
pub(crate) struct KeyStatus {
    /// The content of the key, or the error that prevented reading it.
    pub(crate) state: KeyState,
    /// Whether the wait queue has reserved the key for its waiters.
    pub(crate) is_reserved: bool,
    pub(crate) queue: Queue,
    pub(crate) holds: Holds,
    /// The error if the node replied but cannot vote because commands or ACL permissions are
    /// missing, or because it has just started.
    pub(crate) unfit: Option<NodeError>,
    pub(crate) start: Option<Start>,
    /// The address of the master that was queried, for a sentinel or cluster node.
    pub(crate) master: Option<Box<str>>,
}

/// Reads `keys` on all nodes concurrently, allowing each node its connect timeout in total.
///
/// The result is indexed by node and then by key.
pub(crate) fn inspect(config: &Config, keys: Vec<Box<[u8]>>) -> Vec<Vec<KeyStatus>> {
    let started = Instant::now();
    let count = keys.len();
    // If no random key can be generated, the permission probes are skipped.
    let probe_key = probe_key(config).ok();
    let answers = on_each_node(config, config.connect_timeout() + GRACE, move |config, node| {
        let deadline = started + config.connect_timeout_of(node);
        let masters = masters(config, node, deadline)?;
        let read_owned = |master: &Master<'_>| {
            let own: Vec<&[u8]> =
                keys.iter().map(|key| &**key).filter(|key| master.owns(key)).collect();
            let read = || read_keys(config, master, &masters, &own, probe_key.clone(), deadline);
            let failed = |error| vec![KeyStatus::unknown(error, master.node.master()); own.len()];
            if own.is_empty() { Vec::new() } else { read().unwrap_or_else(failed) }
        };
        let mut answers: Vec<_> =
            on_each_master(&masters, read_owned).into_iter().map(Vec::into_iter).collect();
        let mut next = |key: &[u8]| {
            let owner = masters.iter().position(|master| master.owns(key));
            owner
                .and_then(|owner| answers[owner].next())
                .unwrap_or_else(|| KeyStatus::unknown(unowned(), None))
        };
        Ok(keys.iter().map(|key| next(key)).collect())
    });
    let failed = |error| vec![KeyStatus::unknown(error, None); count];
    answers.into_iter().map(|answers| answers.unwrap_or_else(failed)).collect()
}

impl KeyStatus {
    /// Creates the status for a key and its queue that were read from `node` over `connection`.
    fn new(
        mut key: Reading,
        queue: Queue,
        node: &NodeConfig,
        connection: &BlockingConnection,
    ) -> Self {
        let is_reserved = key.reservation.is_some();
        let holds = Holds::from_ages(mem::take(&mut key.ages));
        let state = key.into_state(queue.as_ref().ok().and_then(|queue| queue.entries.first()));
        let unfit = connection.handshake().unusable_reason();
        Self { state, is_reserved, queue, holds, unfit, start: None, master: node.master() }
    }

    fn record_start(&mut self, start: Start) {
        self.start = Some(start);
        if let Some(stays_away) = start.quarantine {
            self.unfit.get_or_insert(NodeError::Restarted { stays_away });
        }
    }

    fn unknown(error: NodeError, master: Option<Box<str>>) -> Self {
        let state = KeyState::Unknown(error.clone());
        let queue = Err(error);
        let holds = Holds::default();
        Self { state, is_reserved: false, queue, holds, unfit: None, start: None, master }
    }
}

/// Reads `keys` from `master`, the server that stores them, following cluster redirections.
fn read_keys(
    config: &Config,
    master: &Master<'_>,
    masters: &[Master<'_>],
    keys: &[&[u8]],
    probe_key: Option<Box<[u8]>>,
    deadline: Instant,
) -> Result<Vec<KeyStatus>, NodeError> {
    let node = &*master.node;
    let persistence = config.restart_guard == RestartGuard::TrustPersisted;
    let exposure_prefix = exposure_prefix(node, config);
    let handshake = HandshakeConfig {
        probe_key,
        persistence,
        exposure_prefix,
        ..basic_handshake(node, config)?
    };
    let mut connection =
        BlockingConnection::open(node, master.adapt_handshake(handshake), deadline)?;
    let read_at = Instant::now();
    let states = states(&mut connection, node, keys, deadline)?;
    let follow = |(state, key): (Result<_, _>, &&[u8])| {
        state.or_else(|error| follow_redirect(config, master, masters, key, error, deadline))
    };
    let states: Vec<_> = states.into_iter().zip(keys).map(follow).collect();
    let queues = queues::read(&mut connection, keys);
    let is_usable = queues.is_ok();
    let queues = queues.unwrap_or_else(|error| vec![Err(error); keys.len()]);
    let status = |(state, queue)| match state {
        Ok(state) => KeyStatus::new(state, queue, node, &connection),
        Err(error) => KeyStatus::unknown(error, node.master()),
    };
    let mut statuses: Vec<_> = states.into_iter().zip(queues).map(status).collect();
    // After a failure, the holders are shown without their ages.
    if is_usable
        && holds::read(&mut connection, keys, &mut statuses, read_at).is_ok()
        && let Some(start) = starts::read(&mut connection, node, config)
    {
        statuses.iter_mut().for_each(|status| status.record_start(start));
    }
    Ok(statuses)
}

/// Runs `query` for each node on its own thread, with sentinel nodes resolved to their current
/// master, and waits up to `timeout`. The results are in node order.
///
/// A thread can outlive the timeout, even forever if it is blocked reading a password or
/// certificate file. A node with [`STUCK_MAX`] such late threads is skipped until one of them ends.
/// The result for a late or skipped node is [`read_timeout_error`], whatever the cause.
fn on_each_node<T: Send + 'static>(
    config: &Config,
    timeout: Duration,
    query: impl Fn(&Config, &NodeConfig) -> Result<T, NodeError> + Send + Sync + 'static,
) -> Vec<Result<T, NodeError>> {
    let deadline = Instant::now() + timeout;
    let mut results: Vec<_> = config.nodes.iter().map(|_| Err(read_timeout_error())).collect();
    let (answers, receiver) = channel();
    let shared = Arc::new((config.clone(), query));
    let mut started = Vec::new();
    for (index, (node, result)) in config.nodes.iter().zip(&mut results).enumerate() {
        if stuck().iter().filter(|stuck| *stuck.node == *node.name()).count() >= STUCK_MAX {
            continue;
        }
        let shared = shared.clone();
        let answers = answers.clone();
        let running = Arc::new(());
        let process = process::id();
        let node = node.name().into();
        started.push(Stuck { process, node, running: Arc::downgrade(&running) });
        let run = move || {
            let (config, query) = &*shared;
            let node = &config.nodes[index];
            let node = resolve_master(node, config.connect_timeout_of(node));
            let answer = node.and_then(|node| query(config, &node));
            drop(running);
            // Sending fails only if the caller has stopped waiting.
            let _ = answers.send((index, answer));
        };
        let thread = thread::Builder::new().name("quorlock-inspect".into()).spawn(run);
        if let Err(error) = thread {
            *result = Err(error.into());
        }
    }
    drop(answers);
    while let Ok((index, answer)) = receiver.recv_timeout(time_left(deadline)) {
        results[index] = answer;
    }
    stuck().append(&mut started);
    results
}

/// A thread that was started to query one node, and may still be running although its caller has
/// stopped waiting.
struct Stuck {
    process: u32,
    node: Box<str>,
    /// Shows whether the query is still running. The query's thread holds the only strong
    /// reference, and drops it when the query ends.
    running: Weak<()>,
}

/// Locks the list of node query threads that have outlived their timeout. First removes those that
/// have finished or that belong to the parent of a forked process.
fn stuck() -> MutexGuard<'static, Vec<Stuck>> {
    static STUCK: Mutex<Vec<Stuck>> = Mutex::new(Vec::new());
    let mut stuck = STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    stuck.retain(|stuck| stuck.process == process::id() && stuck.running.strong_count() > 0);
    stuck
}

/// A node is skipped while this many of its query threads are running past their timeout. Such
/// threads are typically blocked on a password or certificate file. One blocked thread is not
/// enough to skip the node, because a later query may be configured with other files.
const STUCK_MAX: usize = 8;

/// Reads the state of each key in pipelined batches. If a cluster redirects a key, that key's entry
/// is an error. Any other failure fails the whole call.
fn states(
    connection: &mut BlockingConnection,
    node: &NodeConfig,
    keys: &[&[u8]],
    deadline: Instant,
) -> Result<Vec<Result<Reading, NodeError>>, NodeError> {
    let mut states = Vec::new();
    while let Some(keys) = keys[states.len()..].chunks(KEYS_PER_BATCH).next() {
        connection.send(|out| keys.iter().for_each(|key| key_query::encode(out, key)))?;
        for _ in keys {
            match state(connection) {
                Err(error) if key_query::is_oversized(&error) => {
                    states.push(Ok(Reading::OVERSIZED));
                    connection.connect(node, deadline)?;
                    break;
                }
                state => states.push(state?),
            }
        }
    }
    Ok(states)
}

/// Reads the replies to the queries for one key's value and TTL. Returns `Ok(Err(_))` for a cluster
/// redirection, which affects no other key, and `Err(_)` for any other failure.
fn state(connection: &mut BlockingConnection) -> Result<Result<Reading, NodeError>, NodeError> {
    fn split<T>(reply: Result<T, NodeError>) -> Result<Result<T, NodeError>, NodeError> {
        match reply {
            Err(error) if !is_redirect(&error) => Err(error),
            reply => Ok(reply),
        }
    }
    let value = split(connection.reply(key_query::parse_value)?)?;
    let pttl = split(connection.reply(key_query::parse_pttl)?)?;
    Ok(value.and_then(|value| Ok(key_query::reading(value, pttl?))))
}

/// The number of keys per pipeline. It is small enough that the server can reply while the client
/// is still writing.
const KEYS_PER_BATCH: usize = 400;

/// Extra time for a thread that queries a node to report its own error after its deadline has
/// passed. A thread that takes longer is assumed to be blocked reading a password or certificate
/// file.
const GRACE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Builder;

    #[test]
    fn node_with_stuck_threads_is_skipped_until_they_finish() {
        static FILE: Mutex<()> = Mutex::new(());
        let config = |nodes: &[&str]| Builder::new().nodes(nodes).parse().unwrap();
        let late = config(&["redis://late"]);
        let both = config(&["redis://late", "redis://well"]);
        let query = || {
            let answers = on_each_node(&both, Duration::from_secs(600), |_, _| Ok(()));
            answers.iter().map(Result::is_ok).collect::<Vec<_>>()
        };
        let blocked = FILE.lock().unwrap();
        for _ in 0..STUCK_MAX {
            assert_eq!(query(), [true, true]);
            on_each_node(&late, Duration::ZERO, |_, _| Ok(FILE.lock().is_ok()));
        }
        assert_eq!(query(), [false, true]);
        drop(blocked);
        while query() != [true, true] {
            thread::yield_now();
        }
    }
}
