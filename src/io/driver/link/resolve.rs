//! Resolves host names on helper threads, because `getaddrinfo` can block indefinitely and cannot
//! be cancelled.
//!
//! Invariant: at most one thread in the process looks up a given name. Retries and other lockers
//! share the lookup in progress.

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

use crate::{
    config::{Address, Host},
    error::NodeError,
    io::driver::clock,
    types::Time,
};

/// A host name and the result of looking it up. The addresses have no port yet.
pub(crate) type Resolved = (Arc<str>, Result<Vec<SocketAddr>, NodeError>);

/// A non-blocking host name resolver for one event loop.
#[derive(Debug)]
pub(crate) struct Resolver {
    waker: Arc<Waker>,
    results: (Sender<Resolved>, Receiver<Resolved>),
}

impl Resolver {
    /// Creates a resolver that wakes `waker` whenever a lookup finishes.
    pub(crate) fn new(waker: Arc<Waker>) -> Self {
        Self { waker, results: channel() }
    }

    /// Returns the addresses of `host` if they are cached. Otherwise returns `None`, and
    /// [`poll`](Self::poll) delivers the result of the lookup later.
    pub(crate) fn resolve(&self, host: &str) -> io::Result<Option<Vec<SocketAddr>>> {
        subscribe(host, &self.results.0, Some(&self.waker))
    }

    pub(crate) fn poll(&self) -> Option<Resolved> {
        self.results.1.try_recv().ok()
    }
}

/// Resolves `host`, blocking for at most `timeout`.
pub(crate) fn resolve_within(timeout: Duration, host: &str) -> Result<Vec<SocketAddr>, NodeError> {
    let (sender, results) = channel();
    match subscribe(host, &sender, None)? {
        Some(addresses) => Ok(addresses),
        None => results.recv_timeout(timeout).map_err(|_| timeout_error(host))?.1,
    }
}

/// Returns the error for a connection attempt to `address` that times out now, if the lookup of one
/// of its host names is still in progress.
pub(crate) fn pending_lookup(address: &Address) -> Option<NodeError> {
    let servers = match address {
        Address::Service(service) => &service.sentinels[..],
        Address::Cluster(seeds) => seeds,
        Address::Tcp { .. } | Address::Unix(_) => std::slice::from_ref(address),
    };
    let is_pending = |name: &str| {
        let is_running =
            |it: &Lookup| *it.host == *name && matches!(it.state, State::InProgress(_));
        lookups().1.iter().any(is_running)
    };
    servers.iter().find_map(|server| match server {
        Address::Tcp { host: Host::Name(name), .. } if is_pending(name) => {
            Some(timeout_error(name))
        }
        _ => None,
    })
}

/// Returns the error for a lookup of `host` that takes too long. Its kind is not `TimedOut`, which
/// reports take to mean a file that cannot be read.
pub(crate) fn timeout_error(host: &str) -> NodeError {
    io::Error::other(format!("timed out waiting for the DNS lookup of {host}")).into()
}

struct Lookup {
    host: Arc<str>,
    state: State,
}

enum State {
    InProgress(Vec<Subscriber>),
    Cached { addresses: Vec<SocketAddr>, expires_at: Time },
}

struct Subscriber {
    results: Sender<Resolved>,
    waker: Option<Arc<Waker>>,
}

/// Returns the addresses of `host` if they are cached. Otherwise starts a lookup, unless one is in
/// progress, and arranges for its result to be sent to `results`.
fn subscribe(
    host: &str,
    results: &Sender<Resolved>,
    waker: Option<&Arc<Waker>>,
) -> io::Result<Option<Vec<SocketAddr>>> {
    let subscriber = || Subscriber { results: results.clone(), waker: waker.cloned() };
    let (_, lookups) = &mut *lookups();
    match lookups.iter_mut().find(|lookup| *lookup.host == *host).map(|lookup| &mut lookup.state) {
        Some(State::Cached { addresses, .. }) => return Ok(Some(addresses.clone())),
        Some(State::InProgress(subscribers)) => {
            // An event loop that timed out and retries is already subscribed.
            let is_known = |it: &Subscriber| {
                it.waker.as_ref().zip(waker).is_some_and(|(it, waker)| Arc::ptr_eq(it, waker))
            };
            if !subscribers.iter().any(is_known) {
                subscribers.push(subscriber());
            }
        }
        None => {
            let host: Arc<str> = host.into();
            let name = host.clone();
            let thread = thread::Builder::new().name("quorlock-resolve".into());
            thread.spawn(move || look_up(&name))?;
            lookups.push(Lookup { host, state: State::InProgress(vec![subscriber()]) });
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
    let index = lookups.iter().position(|lookup| lookup.host == *host);
    let lookup = index.map(|index| lookups.swap_remove(index));
    if let Ok(addresses) = addresses.clone() {
        let expires_at = now.after(now.since(started).saturating_mul(CACHE_FACTOR));
        lookups.push(Lookup { host: host.clone(), state: State::Cached { addresses, expires_at } });
    }
    drop(shared);
    if let Some(Lookup { state: State::InProgress(subscribers), .. }) = lookup {
        for Subscriber { results, waker } in subscribers {
            // These fail only if the subscriber no longer exists.
            let _ = results.send((host.clone(), addresses.clone()));
            let _ = waker.map(|waker| waker.wake());
        }
    }
}

/// Locks the process-wide lookup table and removes expired entries. The table stores the process ID
/// and is cleared after `fork`, because a child has none of its parent's lookup threads.
fn lookups() -> MutexGuard<'static, (u32, Vec<Lookup>)> {
    static LOOKUPS: Mutex<(u32, Vec<Lookup>)> = Mutex::new((0, Vec::new()));
    let mut lookups = LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
    if lookups.0 != std::process::id() {
        *lookups = (std::process::id(), Vec::new());
    }
    let now = clock::now();
    lookups.1.retain(|lookup| match lookup.state {
        State::Cached { expires_at, .. } => now < expires_at,
        State::InProgress(_) => true,
    });
    lookups
}

/// The cache time of a successful host name lookup, as a multiple of the lookup's duration. For
/// example, the result of a 2 s lookup is cached for 8 s.
///
/// A client may time out on a slow lookup and retry. It then usually finds the result cached,
/// because its backoff is rarely longer than the time already spent. The result of a fast lookup
/// expires soon, so DNS changes are followed.
const CACHE_FACTOR: u32 = 4;
