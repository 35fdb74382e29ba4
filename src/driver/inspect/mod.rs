//! A look at keys on every node, over blocking connections that are closed again.
//!
//! For people who ask, not for locks: it has a thread for each node and shares nothing with the event loop but
//! the bytes.

mod blocking;
pub(crate) mod follow;
mod masters;
mod redirect;
pub(crate) mod search;
pub(crate) mod visit;

use std::{
    process,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc::channel},
    thread,
    time::{Duration, Instant},
};

use self::{
    blocking::{BlockingConnection, basic_handshake, left},
    masters::{Master, each, masters, unowned},
};
use super::{connect::nobodys_key, files::unread, sentinels::led};
use crate::{
    config::{Config, NodeConfig},
    error::NodeError,
    redlock::wire::{handshake::Greeting, key_query, server_error::ServerError},
    types::key_state::KeyState,
};

/// What one node says of a key.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// What there is in it.
    pub(crate) state: KeyState,
    /// Why the node has no vote all the same, if it has none.
    pub(crate) unfit: Option<NodeError>,
    /// Where its master is, if sentinels say that, or that of its masters which has the key.
    pub(crate) master: Option<Box<str>>,
}

/// Asks every node at once, each within the connect timeout for all of it. The answers are in the nodes' order, and in the
/// keys'.
pub(crate) fn inspect(config: &Config, keys: Vec<Box<[u8]>>) -> Vec<Vec<Answer>> {
    let (started, count) = (Instant::now(), keys.len());
    // Without randomness rights are not tried.
    let nobodys_key = nobodys_key(config).ok();
    let answers = at_once(config, config.connect_timeout() + GRACE, move |config, node| {
        let deadline = started + config.connect_timeout_of(node);
        let masters = masters(config, node, deadline)?;
        let ask = |master: &Master<'_>| {
            let own: Vec<&[u8]> =
                keys.iter().map(|key| &**key).filter(|key| master.has(key)).collect();
            let asked = || ask(config, (master, &masters), &own, nobodys_key.clone(), deadline);
            let lost = |error| vec![Answer::unknown(error, master.node.master()); own.len()];
            if own.is_empty() { Vec::new() } else { asked().unwrap_or_else(lost) }
        };
        let mut answers: Vec<_> = each(&masters, ask).into_iter().map(Vec::into_iter).collect();
        let mut next = |key: &[u8]| {
            let owner = masters.iter().position(|master| master.has(key));
            owner
                .and_then(|owner| answers[owner].next())
                .unwrap_or_else(|| Answer::unknown(unowned(), None))
        };
        Ok(keys.iter().map(|key| next(key)).collect())
    });
    let lost = |error| vec![Answer::unknown(error, None); count];
    answers.into_iter().map(|answers| answers.unwrap_or_else(lost)).collect()
}

impl Answer {
    fn unknown(error: NodeError, master: Option<Box<str>>) -> Self {
        Self { state: KeyState::Unknown(error), unfit: None, master }
    }
}

/// Asks one server for some keys that it has.
fn ask(
    config: &Config,
    (master, masters): (&Master<'_>, &[Master<'_>]),
    keys: &[&[u8]],
    nobodys_key: Option<Box<[u8]>>,
    deadline: Instant,
) -> Result<Vec<Answer>, NodeError> {
    let node = &*master.node;
    let greeting = Greeting { nobodys_key, ..basic_handshake(node, config)? };
    let mut connection = BlockingConnection::open(node, master.greeting(greeting), deadline)?;
    let states = states(&mut connection, keys)?;
    let answer = |(state, key): (Result<_, _>, &&[u8])| {
        let follow = |error| redirect::follow(config, (master, masters), key, error, deadline);
        match state.or_else(follow) {
            Ok(state) => {
                Answer { state, unfit: connection.handshake().unfit(), master: node.master() }
            }
            Err(error) => Answer::unknown(error, node.master()),
        }
    };
    Ok(states.into_iter().zip(keys).map(answer).collect())
}

/// Asks every node in a thread of its own, at the server that is its master now. Only files can keep one for longer than there
/// is time, and perhaps for good: a node that has kept several is asked no more until they are through.
fn at_once<T: Send + 'static>(
    config: &Config,
    patience: Duration,
    ask: impl Fn(&Config, &NodeConfig) -> Result<T, NodeError> + Send + Sync + 'static,
) -> Vec<Result<T, NodeError>> {
    let deadline = Instant::now() + patience;
    let mut results: Vec<_> = config.nodes.iter().map(|_| Err(unread())).collect();
    let (answers, answered) = channel();
    let asked = Arc::new((config.clone(), ask));
    let mut begun = Vec::new();
    for (index, (node, result)) in config.nodes.iter().zip(&mut results).enumerate() {
        if stuck().iter().filter(|stuck| *stuck.node == *node.name()).count() >= STUCK_MAX {
            continue;
        }
        let (asked, answers, asking) = (asked.clone(), answers.clone(), Arc::new(()));
        let (process, node) = (process::id(), node.name().into());
        begun.push(Stuck { process, node, asking: Arc::downgrade(&asking) });
        let ask = move || {
            let (config, ask) = &*asked;
            let node = &config.nodes[index];
            let node = led(node, config.connect_timeout_of(node));
            let answer = node.and_then(|node| ask(config, &node));
            drop(asking);
            // Fails only if it is too late.
            let _ = answers.send((index, answer));
        };
        let thread = thread::Builder::new().name("quorlock-inspect".into()).spawn(ask);
        if let Err(error) = thread {
            *result = Err(error.into());
        }
    }
    drop(answers);
    while let Ok((index, answer)) = answered.recv_timeout(left(deadline)) {
        results[index] = answer;
    }
    stuck().append(&mut begun);
    results
}

/// A thread that nobody waits for any more.
struct Stuck {
    process: u32,
    node: Box<str>,
    /// Gone when it is through.
    asking: Weak<()>,
}

/// Those that there are. A fork has none of its parent's.
fn stuck() -> MutexGuard<'static, Vec<Stuck>> {
    static STUCK: Mutex<Vec<Stuck>> = Mutex::new(Vec::new());
    let mut stuck = STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    stuck.retain(|stuck| stuck.process == process::id() && stuck.asking.strong_count() > 0);
    stuck
}

/// More than one, as the node may have been given other files since.
const STUCK_MAX: usize = 8;

/// What there is in each key.
fn states(
    connection: &mut BlockingConnection,
    keys: &[&[u8]],
) -> Result<Vec<Result<KeyState, NodeError>>, NodeError> {
    let mut states = Vec::new();
    for keys in keys.chunks(KEYS_AT_ONCE) {
        connection.send(|out| keys.iter().for_each(|key| key_query::ask(out, key)))?;
        for _ in keys {
            states.push(state(connection)?);
        }
    }
    Ok(states)
}

/// Reads the replies for one key. The inner error is a redirection, which affects no other key.
fn state(connection: &mut BlockingConnection) -> Result<Result<KeyState, NodeError>, NodeError> {
    fn split<T>(reply: Result<T, NodeError>) -> Result<Result<T, NodeError>, NodeError> {
        match reply {
            Err(error) if ServerError::told(&error) != Some(ServerError::Moved) => Err(error),
            reply => Ok(reply),
        }
    }
    let value = split(connection.reply(key_query::value)?)?;
    let pttl = split(connection.reply(key_query::pttl)?)?;
    Ok(value.and_then(|value| Ok(key_query::state(value, pttl?))))
}

/// Few enough for a node to answer while more are being sent.
const KEYS_AT_ONCE: usize = 400;

/// Who waits until the deadline says afterwards what for. Only a file that blocks takes longer.
const GRACE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Builder;

    #[test]
    fn a_node_that_keeps_threads_is_left_alone_until_they_are_through() {
        static FILE: Mutex<()> = Mutex::new(());
        let config = |nodes: &[&str]| Builder::new().nodes(nodes).parse().unwrap();
        let (late, both) = (config(&["redis://late"]), config(&["redis://late", "redis://well"]));
        let ask = || {
            let answers = at_once(&both, Duration::from_secs(600), |_, _| Ok(()));
            answers.iter().map(Result::is_ok).collect::<Vec<_>>()
        };
        let blocked = FILE.lock().unwrap();
        for _ in 0..STUCK_MAX {
            assert_eq!(ask(), [true, true]);
            at_once(&late, Duration::ZERO, |_, _| Ok(FILE.lock().is_ok()));
        }
        assert_eq!(ask(), [false, true]);
        drop(blocked);
        while ask() != [true, true] {
            thread::yield_now();
        }
    }
}
