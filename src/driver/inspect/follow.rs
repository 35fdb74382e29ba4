//! One key, followed on every node: a thread for each looks at it, and again when the node tells that it has changed.
//!
//! What is seen is passed on as it is: whoever listens knows what is new. A thread ends with the first that nobody hears.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::{Duration, Instant},
};

use super::{
    GRACE,
    blocking::{BlockingConnection, left},
    masters::{masters, unowned},
    redirect, state,
};
use crate::{
    config::Config,
    driver::{
        connect::{greeting, nobodys_key},
        files::{credentials, unread},
        sentinels::led,
    },
    error::NodeError,
    redlock::wire::{
        cluster::endpoint::Redirection, handshake::Greeting, key_query, notification,
        resp::encode::command, server_error::ServerError,
    },
    types::key_state::KeyState,
};

/// What a node says, after one look.
#[derive(Debug)]
pub(crate) struct Seen {
    /// Its place among the nodes.
    pub(crate) node: usize,
    /// Where its master is, if sentinels say that.
    pub(crate) master: Option<Box<str>>,
    pub(crate) state: KeyState,
    /// Why it has no vote though it answers.
    pub(crate) unfit: Option<NodeError>,
    /// Whether it tells when that changes, if it answers. If not, it is asked again and again.
    pub(crate) tells: Option<bool>,
    /// Whether it has told of a change before this look.
    pub(crate) has_told: bool,
}

/// With the sender, as there may be no thread that has another, and nothing to hear is no end.
pub(crate) type Sight = (Sender<Seen>, Receiver<Seen>);

/// Begins, and waits for the first that every node says, as long as for a connect.
pub(crate) fn follow(config: &Config, key: &[u8]) -> (Vec<Seen>, Sight) {
    let deadline = Instant::now() + config.connect_timeout() + GRACE;
    let (seen, sight) = channel();
    for node in 0..config.nodes.len() {
        let (config, key, seen) = (config.clone(), key.into(), seen.clone());
        let follower = Follower { config, node, key, seen: seen.clone() };
        let thread = thread::Builder::new().name("quorlock-watch".into());
        if let Err(error) = thread.spawn(move || follower.run()) {
            let _ = seen.send(Seen::unknown(node, error.into()));
        }
    }
    let mut first: Vec<_> = config.nodes.iter().map(|_| None).collect();
    while first.iter().any(Option::is_none) {
        let Ok(seen) = sight.recv_timeout(left(deadline)) else { break };
        let node = seen.node;
        first[node] = Some(seen);
    }
    let first = first.into_iter().enumerate();
    let first = first.map(|(node, seen)| seen.unwrap_or_else(|| Seen::unknown(node, unread())));
    (first.collect(), (seen, sight))
}

impl Seen {
    fn unknown(node: usize, error: NodeError) -> Self {
        let state = KeyState::Unknown(error);
        Self { node, master: None, state, unfit: None, tells: None, has_told: false }
    }
}

struct Follower {
    config: Config,
    node: usize,
    key: Box<[u8]>,
    seen: Sender<Seen>,
}

impl Follower {
    fn run(self) {
        let mut was_moved = false;
        while let Err(error) = self.follow() {
            let is_moved = ServerError::told(&error) == Some(ServerError::Moved);
            // Whoever has it now is asked at once, if that is known.
            if !std::mem::replace(&mut was_moved, is_moved) && is_moved {
                thread::sleep(PAUSE_MIN);
                continue;
            }
            if self.seen.send(Seen::unknown(self.node, error)).is_err() {
                return;
            }
            thread::sleep(PAUSE);
        }
    }

    /// Over one connection, for as long as that lasts and somebody listens.
    fn follow(&self) -> Result<(), NodeError> {
        let Self { config, key, .. } = self;
        let node = &config.nodes[self.node];
        let timeout = config.connect_timeout_of(node);
        let (node, deadline) = (&*led(node, timeout)?, Instant::now() + timeout);
        let masters = masters(config, node, deadline)?;
        let master = masters.iter().find(|master| master.has(key)).ok_or_else(unowned)?;
        let node = &*master.node;
        let credentials = credentials(node)?;
        let greeting = greeting(node, config, nobodys_key(config)?);
        // It votes for nothing, and nothing is noted for it.
        let greeting = Greeting { credentials, marker: None, ..greeting };
        let mut connection = BlockingConnection::open(node, master.greeting(greeting), deadline)?;
        let tells = connection.handshake().tells() && is_to_tell(&mut connection)?;
        let mut has_told = false;
        loop {
            let looked_at = Instant::now();
            connection.set_deadline(looked_at + timeout);
            let state = look(&mut connection, key)?;
            // A key in a migrating slot is polled on the importing server.
            let tells = tells && state.is_ok();
            let state = state.or_else(|error| match redirect::read(master, &error) {
                Some((_, Redirection::Ask(_))) => {
                    redirect::follow(config, (master, &masters), key, error, looked_at + timeout)
                }
                _ => Err(error),
            })?;
            let pause = if tells { self.until_it_ends(&state) } else { PAUSE };
            let (master, unfit) = (node.master(), connection.handshake().unfit());
            let (place, tells) = (self.node, Some(tells));
            let seen = Seen { node: place, master, state, unfit, tells, has_told };
            if self.seen.send(seen).is_err() {
                return Ok(());
            }
            connection.set_deadline(looked_at + pause);
            has_told = connection.wait_for_notification()?;
            // A lock that changes hands all the time is not looked at each time.
            thread::sleep(PAUSE_MIN.saturating_sub(looked_at.elapsed()));
        }
    }

    /// A server tells of an expired key when it comes across it, and never of its own end, nor of one of several who leaves by
    /// his own.
    fn until_it_ends(&self, state: &KeyState) -> Duration {
        let holders = state.holders();
        let ends = holders.iter().chain(state.waiting()).filter_map(|holder| holder.remaining);
        ends.min().map_or(self.config.recheck, |left| self.config.recheck.min(left))
    }
}

/// Has the node tell of all that is read from now on. It may refuse.
fn is_to_tell(connection: &mut BlockingConnection) -> Result<bool, NodeError> {
    connection.send(|out| command(out, notification::TRACK_READS))?;
    Ok(connection.reply(notification::tells)??)
}

fn look(
    connection: &mut BlockingConnection,
    key: &[u8],
) -> Result<Result<KeyState, NodeError>, NodeError> {
    connection.send(|out| key_query::ask(out, key))?;
    state(connection)
}

/// Between looks at a node that does not tell, and between connections to one that is away.
const PAUSE: Duration = Duration::from_secs(1);

const PAUSE_MIN: Duration = Duration::from_millis(50);
