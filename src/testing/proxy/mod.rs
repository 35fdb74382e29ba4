//! A loopback TCP proxy that injects faults, at exact byte offsets and separately in each
//! direction.
//!
//! Each new connection gets a `Plan`, which can be replaced while the connection is open. A chunk
//! that is read at time `t` with delay `d` is written at `t + d`, so the delays of consecutive
//! chunks do not accumulate.
#![allow(clippy::as_conversions)] // the values are small
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs)] // plans are not a public API

mod plan;
mod relay;

use std::{
    fmt, io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

pub use self::plan::{Accept, Plan};
#[cfg(feature = "internals")]
pub use self::plan::{Chaos, Cut, Flow};
use super::{NO_WAIT, lock};

/// A TCP proxy in front of one node that injects network faults.
///
/// The proxy uses four threads per connection. To put a proxy in front of each node, use a
/// [`Network`](super::Network).
pub struct Proxy {
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

/// A network fault to inject with [`Proxy::cause`] or [`Network::cause`](super::Network::cause).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Fault {
    /// Closes all existing connections. New connections work normally.
    Cut,
    /// Adds this much latency to every round trip, half in each direction.
    Delay(Duration),
    /// Closes all existing connections and refuses new ones.
    Refuse,
    /// Stops forwarding data in both directions but keeps connections open, like a network
    /// partition.
    #[doc(alias("partition", "blackhole"))]
    Silence,
}

/// A function that chooses the faults for a new connection, given the number of connections
/// accepted before it.
type Script = Box<dyn FnMut(usize) -> Plan + Send>;

/// The state shared between a [`Proxy`] and its threads.
struct Shared {
    scheme: String,
    upstream: SocketAddr,
    address: SocketAddr,
    /// The listening socket, or `None` while the proxy refuses connections.
    listener: Mutex<Option<TcpListener>>,
    script: Mutex<Script>,
    /// Each text to replace in the server's replies, with its replacement.
    #[cfg(feature = "internals")]
    rewrites: Mutex<Vec<(String, String)>>,
    /// Every connection accepted so far, including closed ones.
    connections: Mutex<Vec<Arc<Connection>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    stop: AtomicBool,
}

#[derive(Default)]
struct Connection {
    plan: Mutex<Plan>,
    dead: AtomicBool,
    /// The bytes forwarded to the server (index 0) and to the client (index 1).
    log: [Mutex<Vec<u8>>; 2],
    chunks: AtomicUsize,
}

impl Proxy {
    /// Starts a proxy for the node at `upstream`. No fault is active initially.
    ///
    /// The URL must have the form `redis://ip:port` or `rediss://ip:port`. Its parameters are
    /// ignored. TLS traffic is forwarded without being decrypted.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL is not a scheme followed by `://ip:port`, or if no local port is
    /// available.
    pub fn start(upstream: impl AsRef<str>) -> io::Result<Self> {
        let (scheme, upstream) =
            upstream.as_ref().split_once("://").ok_or(io::ErrorKind::InvalidInput)?;
        let upstream = upstream.split_once('?').map_or(upstream, |(address, _)| address);
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let shared = Arc::new(Shared {
            scheme: scheme.into(),
            upstream: upstream.parse().map_err(io::Error::other)?,
            address: listener.local_addr()?,
            listener: Mutex::new(None),
            script: Mutex::new(Box::new(|_| Plan::default())),
            #[cfg(feature = "internals")]
            rewrites: Mutex::default(),
            connections: Mutex::default(),
            threads: Mutex::default(),
            stop: AtomicBool::new(false),
        });
        shared.listen(listener)?;
        let acceptor = shared.clone();
        let acceptor = Some(thread::spawn(move || acceptor.accept()));
        Ok(Self { shared, acceptor })
    }

    /// Returns the URL that lockers should use instead of the node's own.
    ///
    /// It has the parameter `startup_quarantine=false`, which skips the
    /// [wait for a new server](crate::RestartGuard::AfterStart). Append other parameters with `&`.
    pub fn url(&self) -> String {
        format!("{}://{}?{NO_WAIT}", self.shared.scheme, self.shared.address)
    }

    /// Injects `fault` into existing and new connections, replacing any previous fault.
    ///
    /// # Errors
    ///
    /// Returns an error if the previous fault was [`Fault::Refuse`] and another socket has taken
    /// the proxy's port in the meantime.
    #[doc(alias = "inject")]
    pub fn cause(&self, fault: Fault) -> io::Result<()> {
        // Close connections before healing, so that data held back by the previous fault is never
        // delivered.
        if matches!(fault, Fault::Cut | Fault::Refuse) {
            self.shared.cut_all();
        }
        self.heal()?;
        match fault {
            Fault::Cut => self.shared.cut_all(),
            Fault::Delay(delay) => self.shared.set_live(Plan::delay(delay)),
            Fault::Refuse => {
                // Reset any connection that was accepted but is not registered yet.
                self.shared.set(Plan { accept: Accept::Reset, ..Plan::default() });
                *lock(&self.shared.listener) = None;
                self.shared.cut_all();
            }
            // Connect new clients to the server too, so that their data is delivered after `heal`.
            Fault::Silence => {
                self.shared.set_live(Plan { accept: Accept::Connect, ..Plan::silent() })
            }
        }
        Ok(())
    }

    /// Removes the current fault and delivers any data that it held back.
    ///
    /// # Errors
    ///
    /// See [`cause`](Self::cause).
    pub fn heal(&self) -> io::Result<()> {
        self.shared.set_live(Plan::default());
        if lock(&self.shared.listener).is_none() { self.shared.listen_again() } else { Ok(()) }
    }
}

// Byte-level control and inspection for this crate's own tests.
#[cfg(feature = "internals")]
#[doc(hidden)]
impl Proxy {
    pub fn port(&self) -> u16 {
        self.shared.address.port()
    }

    /// Sets the faults to apply to new connections.
    pub fn set(&self, plan: Plan) {
        self.shared.set(plan);
    }

    /// Sets a function that chooses the faults for each new connection, given the connection's
    /// zero-based index.
    pub fn script(&self, script: impl FnMut(usize) -> Plan + Send + 'static) {
        *lock(&self.shared.script) = Box::new(script);
    }

    /// Sets the faults to apply to both existing and new connections.
    pub fn set_live(&self, plan: Plan) {
        self.shared.set_live(plan);
    }

    /// Replaces `text` in the server's replies, unless it is split between two reads. A server then
    /// seems to announce another address, but only to the clients of this proxy.
    pub fn rewrite(&self, text: String, replacement: String) {
        lock(&self.shared.rewrites).push((text, replacement));
    }

    /// Closes the listening socket, so that new connections are refused.
    pub fn refuse(&self) {
        *lock(&self.shared.listener) = None;
    }

    /// Listens again on the same port after `refuse`.
    pub fn admit(&self) -> io::Result<()> {
        self.shared.listen_again()
    }

    /// Closes all existing connections.
    pub fn cut_all(&self) {
        self.shared.cut_all();
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        lock(&self.shared.connections).len()
    }

    /// Returns the number of socket reads that have returned data so far, over all connections and
    /// both directions.
    pub fn chunks(&self) -> usize {
        let connections = lock(&self.shared.connections);
        connections.iter().map(|connection| connection.chunks.load(Ordering::SeqCst)).sum()
    }

    /// Returns the number of connections that have closed.
    pub fn ended(&self) -> usize {
        let connections = lock(&self.shared.connections);
        connections.iter().filter(|connection| connection.dead.load(Ordering::SeqCst)).count()
    }

    /// Returns `true` if `bytes` were forwarded to the server on a connection that is still open.
    pub fn has_sent_on_open_connection(&self, bytes: &[u8]) -> bool {
        let connections = lock(&self.shared.connections);
        let mut open =
            connections.iter().filter(|connection| !connection.dead.load(Ordering::SeqCst));
        open.any(|connection| {
            lock(&connection.log[0]).windows(bytes.len()).any(|sent| sent == bytes)
        })
    }

    /// Returns the number of bytes forwarded to the client on the newest connection.
    pub fn replied(&self) -> usize {
        let connections = lock(&self.shared.connections);
        connections.last().map_or(0, |connection| lock(&connection.log[1]).len())
    }

    /// Returns the bytes forwarded to the server on each connection.
    pub fn sent(&self) -> Vec<Vec<u8>> {
        let connections = lock(&self.shared.connections);
        connections.iter().map(|connection| lock(&connection.log[0]).clone()).collect()
    }
}

impl Shared {
    /// Sets the faults to apply to new connections.
    fn set(&self, plan: Plan) {
        *lock(&self.script) = Box::new(move |_| plan.clone());
    }

    /// Sets the faults to apply to both existing and new connections.
    fn set_live(&self, plan: Plan) {
        for connection in lock(&self.connections).iter() {
            *lock(&connection.plan) = plan.clone();
        }
        self.set(plan);
    }

    fn listen_again(&self) -> io::Result<()> {
        self.listen(TcpListener::bind(self.address)?)
    }

    fn cut_all(&self) {
        for connection in lock(&self.connections).iter() {
            connection.dead.store(true, Ordering::SeqCst);
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        let threads = std::mem::take(&mut *lock(&self.shared.threads));
        for thread in self.acceptor.take().into_iter().chain(threads) {
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("url", &self.url()).finish_non_exhaustive()
    }
}
