//! Name resolution off the loop: `getaddrinfo` blocks for as long as it likes, and cannot be ended.
//!
//! Invariant: in a process at most one thread looks up a name. Whoever has given up and asks again is answered by the
//! lookup that there is, and so is another locker.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::Duration,
};

use mio::Waker;

use super::clock;
use crate::{error::NodeError, types::time::Time};

/// A host and its addresses, without ports.
pub(super) type Resolved = (Arc<str>, Result<Vec<SocketAddr>, NodeError>);

/// An event loop's way to the lookups.
#[derive(Debug)]
pub(super) struct Resolver {
    waker: Arc<Waker>,
    answers: (Sender<Resolved>, Receiver<Resolved>),
}

impl Resolver {
    /// `waker` is woken for each answer.
    pub(super) fn new(waker: Arc<Waker>) -> Self {
        Self { waker, answers: channel() }
    }

    /// Looks a host up. Where the answer is not known yet it comes by [`poll`](Self::poll).
    pub(super) fn resolve(&self, host: &str) -> io::Result<Option<Vec<SocketAddr>>> {
        ask(host, &self.answers.0, Some(&self.waker))
    }

    pub(super) fn poll(&self) -> Option<Resolved> {
        self.answers.1.try_recv().ok()
    }
}

/// The same for a thread that may wait for it, at most so long.
pub(super) fn resolve_within(timeout: Duration, host: &str) -> Result<Vec<SocketAddr>, NodeError> {
    let (sender, answers) = channel();
    match ask(host, &sender, None)? {
        Some(addresses) => Ok(addresses),
        None => answers.recv_timeout(timeout).map_err(|_| NodeError::Timeout)?.1,
    }
}

struct Lookup {
    host: Arc<str>,
    state: State,
}

enum State {
    UnderWay(Vec<Asker>),
    Answered { addresses: Vec<SocketAddr>, good_until: Time },
}

struct Asker {
    answers: Sender<Resolved>,
    waker: Option<Arc<Waker>>,
}

/// Gives the addresses if they are known, and else has them sent.
fn ask(
    host: &str,
    answers: &Sender<Resolved>,
    waker: Option<&Arc<Waker>>,
) -> io::Result<Option<Vec<SocketAddr>>> {
    let asker = || Asker { answers: answers.clone(), waker: waker.cloned() };
    let (_, lookups) = &mut *lookups();
    match lookups.iter_mut().find(|lookup| *lookup.host == *host).map(|lookup| &mut lookup.state) {
        Some(State::Answered { addresses, .. }) => return Ok(Some(addresses.clone())),
        Some(State::UnderWay(askers)) => {
            // A loop that has given up and asks again is in it already.
            let is_known = |of: &Asker| {
                of.waker.as_ref().zip(waker).is_some_and(|(of, waker)| Arc::ptr_eq(of, waker))
            };
            if !askers.iter().any(is_known) {
                askers.push(asker());
            }
        }
        None => {
            let host: Arc<str> = host.into();
            let asked = host.clone();
            let thread = thread::Builder::new().name("quorlock-resolve".into());
            thread.spawn(move || look_up(&asked))?;
            lookups.push(Lookup { host, state: State::UnderWay(vec![asker()]) });
        }
    }
    Ok(None)
}

fn look_up(host: &Arc<str>) {
    let started = clock::now();
    let addresses = (&**host, 0).to_socket_addrs().map(Iterator::collect::<Vec<_>>);
    let addresses = addresses.map_err(NodeError::from);
    let now = clock::now();
    let mut shared = lookups();
    let lookups = &mut shared.1;
    let place = lookups.iter().position(|lookup| lookup.host == *host);
    let lookup = place.map(|place| lookups.swap_remove(place));
    if let Ok(addresses) = addresses.clone() {
        let good_until = now.after(now.since(started).saturating_mul(KEPT));
        lookups
            .push(Lookup { host: host.clone(), state: State::Answered { addresses, good_until } });
    }
    drop(shared);
    if let Some(Lookup { state: State::UnderWay(askers), .. }) = lookup {
        for Asker { answers, waker } in askers {
            // Neither fails but for a locker that is gone.
            let _ = answers.send((host.clone(), addresses.clone()));
            let _ = waker.map(|waker| waker.wake());
        }
    }
}

/// The lookups of this process, which comes with them: a fork has none of its parent's threads.
fn lookups() -> MutexGuard<'static, (u32, Vec<Lookup>)> {
    static LOOKUPS: Mutex<(u32, Vec<Lookup>)> = Mutex::new((0, Vec::new()));
    let mut lookups = LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
    if lookups.0 != std::process::id() {
        *lookups = (std::process::id(), Vec::new());
    }
    let now = clock::now();
    lookups.1.retain(|lookup| match lookup.state {
        State::Answered { good_until, .. } => now < good_until,
        State::UnderWay(_) => true,
    });
    lookups
}

/// For how many times as long as it took an answer is good. One that took seconds is still there for whoever gave up
/// and pauses, as pauses are no longer than the time that was spent before; one that took a millisecond is old by the
/// next connect, so that a name that has moved is followed.
const KEPT: u32 = 4;
