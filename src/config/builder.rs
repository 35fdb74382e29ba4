//! The settings as a caller gives them, and their defaults. Nothing is checked here but that URLs can be read.

use std::{path::PathBuf, time::Duration};

use super::{
    credentials::{Credentials, Secret},
    naming::Naming,
    node::NodeConfig,
    restart_guard::RestartGuard,
    retry::RetryPolicy,
    tls::Tls,
};
use crate::{error::ConfigError, types::drift::Drift};

/// What a locker is built from: its nodes, and the settings that its requests fall back to.
///
/// Only nodes must be given. Mistakes are not reported by the setters but all in one place, when the locker
/// is connected; of several mistakes, the first node URL that cannot be read comes first.
///
/// Clients that share resources must be given the same nodes, the same key prefix and the same database: two
/// majorities meet only within one set of nodes.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// let builder = quorlock::Builder::new()
///     .nodes(["redis://:hunter2@10.0.0.1", "redis://:hunter2@10.0.0.2", "unix:/run/redis.sock"])
///     .ttl(Duration::from_secs(30))
///     .key_prefix("billing/");
///
/// // Passwords stay out of logs.
/// assert!(!format!("{builder:?}").contains("hunter2"));
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until a locker is connected from it"]
pub struct Builder {
    /// The first URL that cannot be read takes the place of the nodes, and later ones are not looked at.
    pub(super) nodes: Result<Vec<NodeConfig>, ConfigError>,
    /// For nodes that have none of their own.
    pub(super) credentials: Credentials,
    pub(super) password_file: Option<PathBuf>,
    pub(super) ttl: Duration,
    pub(super) timeout: Duration,
    pub(super) node_timeout: Option<Duration>,
    pub(super) connect_timeout: Duration,
    pub(super) drift: Drift,
    pub(super) retry: RetryPolicy,
    pub(super) recheck: Duration,
    pub(super) counter_ttl: Duration,
    pub(super) hand_overs: u32,
    pub(super) key_prefix: Vec<u8>,
    pub(super) client_name: String,
    pub(super) label: String,
    pub(super) linger: Duration,
    pub(super) spin: Duration,
    pub(super) tracking: bool,
    pub(super) restart_guard: RestartGuard,
    pub(super) repair: bool,
    pub(super) ttl_max: Option<Duration>,
    pub(super) tls: Option<Tls>,
    pub(crate) naming: Naming,
    #[cfg(feature = "tokio")]
    pub(super) runtime: Option<Runtime>,
}

/// A runtime handle that is unwind safe with every supported tokio, as `Handle` is from 1.45 on.
#[cfg(feature = "tokio")]
#[derive(Clone, Debug)]
pub(crate) struct Runtime(pub(crate) tokio::runtime::Handle);

#[cfg(feature = "tokio")]
impl std::panic::RefUnwindSafe for Runtime {}
#[cfg(feature = "tokio")]
impl std::panic::UnwindSafe for Runtime {}

impl Builder {
    /// A builder without nodes, and with the default for everything else.
    pub fn new() -> Self {
        Self {
            nodes: Ok(Vec::new()),
            credentials: Credentials::default(),
            password_file: None,
            ttl: Duration::from_secs(10),
            timeout: Duration::from_secs(10),
            node_timeout: None,
            connect_timeout: Duration::from_secs(1),
            drift: Drift::default(),
            retry: RetryPolicy::default(),
            recheck: Duration::from_secs(5),
            counter_ttl: Duration::from_secs(7 * 24 * 60 * 60),
            hand_overs: 7,
            key_prefix: Vec::new(),
            client_name: String::from("quorlock"),
            label: String::new(),
            linger: Duration::from_millis(100),
            spin: Duration::ZERO,
            tracking: true,
            restart_guard: RestartGuard::default(),
            repair: true,
            ttl_max: None,
            tls: None,
            naming: Naming::default(),
            #[cfg(feature = "tokio")]
            runtime: None,
        }
    }

    /// Adds a node by its URL; [`NodeConfig`] says how one is written.
    ///
    /// Nodes are independent masters: a replica of another node, or a second address of it, is not one more.
    /// To change the set, add or remove one at a time, and the next when the longest ttl is over since the last client
    /// had the list before; or stop all clients, wait for the longest ttl, and start them with the new one.
    ///
    /// There may be 1 to 15 of them. One node is a plain lock that is as available as its server. An even
    /// number is safe but buys nothing: four nodes outlive one failure, as three do.
    pub fn node(mut self, url: impl AsRef<str>) -> Self {
        if let Ok(nodes) = &mut self.nodes {
            match url.as_ref().parse() {
                Ok(node) => nodes.push(node),
                Err(error) => self.nodes = Err(error),
            }
        }
        self
    }

    /// Adds every node of a list, as [`node`](Self::node) does.
    pub fn nodes(self, urls: impl IntoIterator<Item: AsRef<str>>) -> Self {
        urls.into_iter().fold(self, Self::node)
    }

    /// Adds a node with settings of its own.
    ///
    /// ```
    /// use quorlock::{Builder, NodeConfig};
    ///
    /// let node: NodeConfig = "redis://lock-1.example".parse()?;
    /// let builder = Builder::new().node_config(node.user("locks").password("hunter2").db(2));
    /// # let _ = builder;
    /// # Ok::<(), quorlock::ConfigError>(())
    /// ```
    pub fn node_config(mut self, node: NodeConfig) -> Self {
        if let Ok(nodes) = &mut self.nodes {
            nodes.push(node);
        }
        self
    }

    /// The user to log in as on nodes that have neither user nor password of their own, with a
    /// [`password`](Self::password) or a [`password_file`](Self::password_file).
    pub fn user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.credentials.user = Credentials::user(user.into());
        self
    }

    /// The password for nodes that have none of their own.
    pub fn password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// A file with that password, read at each login. See [`NodeConfig::password_file`].
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password_file = Some(path.into());
        self
    }

    /// For how long a lock is taken where the request says nothing: the expiry of its keys.
    ///
    /// 10 ms to 24 h, by default 10 s. A holder that dies blocks the resource for this long, and a holder
    /// that lives must be done, or have extended the lock, before it is over.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// For how long an acquire waits for a lock that is taken, where the request says nothing.
    ///
    /// By default 10 s; any duration is accepted.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How long one node may take to answer before it counts as failed in the attempt.
    ///
    /// 1 ms to 60 s. By default a twentieth of the request's ttl, but at least 5 ms and at most 50 ms: what
    /// is spent on waiting for a dead node is lost from the lock's validity. Where round trips between client
    /// and nodes take longer than that, set it.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.node_timeout = Some(timeout);
        self
    }

    /// How long connecting to a node may take: reading files with its password or certificates, resolving its name, the
    /// connection and the handshake.
    ///
    /// 1 ms to 60 s, by default 1 s. It is longer than the [`node_timeout`](Self::node_timeout) because a
    /// connection under way is worth keeping when the attempt that wanted it is over. All addresses of a name are
    /// tried within it. A lookup that takes longer is of use to the next connect.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// How far the clocks of client and nodes may differ over one ttl. By default 1 % of it and 2 ms.
    pub fn drift(mut self, drift: Drift) -> Self {
        self.drift = drift;
        self
    }

    /// How long to wait before asking again for a lock that is taken, where the nodes do not
    /// [tell](Self::tracking) when it is free. By default a random time from 50 ms to 250 ms.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// What every key on the nodes starts with, so that locks keep clear of other data there.
    ///
    /// Any bytes, at most 1 KiB; by default none. Clients with different prefixes do not exclude each other.
    pub fn key_prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.key_prefix = prefix.into();
        self
    }

    /// The name of this client's connections in the server's `CLIENT LIST`. By default `quorlock`.
    ///
    /// 1 to 64 bytes of printable ASCII without spaces: servers refuse others.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = name.into();
        self
    }

    /// What stands behind the token in the keys of this locker's locks, for people who ask who holds them
    /// ([`status`](Self::status), or `GET` on a server): a host and a process, say. By default nothing.
    ///
    /// At most 64 bytes of printable ASCII without spaces. It is for reading alone: clients with other labels, or none,
    /// exclude one another all the same.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// How long the last handle of a locker to be dropped may wait until the nodes that are connected have answered the
    /// releases. By default 100 ms; there is no waiting where nothing is to be released.
    ///
    /// With zero they are written as far as that goes at once. What a server has not read when the connection ends may
    /// be lost to it, and the key then stays for its ttl.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// How long to look for replies, again and again, before going to sleep until they come. By default not at
    /// all; at most 1 ms.
    ///
    /// A thread that is awake when the replies come need not be woken, which is most of what a lock costs
    /// beside the network. The cost is a core that is busy while replies are under way, for up to this long in
    /// each wait; where there is no core to spare it makes locks slower, as it takes the core from whoever
    /// would answer. A little more than the round trip to the nodes is a good value. BENCHMARKS.md has figures.
    pub fn spin(mut self, spin: Duration) -> Self {
        self.spin = spin;
        self
    }

    /// How long to rely on nodes that have promised to tell when a lock is free, before asking them how long it is still
    /// taken. By default 5 s; longer, up to six times this, while that is what they say.
    ///
    /// 10 ms to 1 h. It bounds the wait for a lock where a word is lost: by a server that does not keep its promise, or
    /// by `SWAPDB`. What is lost with a connection needs no such bound.
    pub fn recheck(mut self, time: Duration) -> Self {
        self.recheck = time;
        self
    }

    /// How often a lock may go from one guard of a [`Locker`](crate::Locker) to the next in line before the nodes have it back
    /// for a moment, so that others have their chance. By default 7 times; never for more than one ttl.
    ///
    /// A hand-over costs no round trip: the keys stay as they are. The next guard has the same
    /// [token](crate::LockGuard::token), and at least seven eighths of the validity that it asked for, or half if its lock is
    /// [kept alive](crate::KeepAlive). Where less is left, it acquires the lock from the nodes. Where nobody else took the lock
    /// in the last such moment, the next one may be 50 ms away, however many hand-overs that is.
    ///
    /// With 0 each guard's lock is acquired from the nodes. Each guard has a [fencing token](crate::LockRequest::fencing) of its own
    /// if it asks for one: an acquisition reserves one for each holder, but at most 8. The ninth guard
    /// in a row acquires a fenced lock from the nodes.
    pub fn hand_overs(mut self, count: u32) -> Self {
        self.hand_overs = count;
        self
    }

    /// Whether whoever waits for a lock asks the nodes to tell when it is free, by RESP3's `CLIENT TRACKING`. By default
    /// it is so, where a server can: a waiter then sends nothing until it is told, the holder's ttl is over, or
    /// [`recheck`](Self::recheck) is. Elsewhere it asks again after the pause of [`retry`](Self::retry).
    pub fn tracking(mut self, tracking: bool) -> Self {
        self.tracking = tracking;
        self
    }

    /// What to do about nodes that were restarted and may have forgotten what they granted. By default they are held
    /// back once this locker has seen them restart.
    pub fn restart_guard(mut self, guard: RestartGuard) -> Self {
        self.restart_guard = guard;
        self
    }

    /// The longest ttl that any client of these nodes asks for, which is how long a restarted node stays away.
    /// Requests for more are refused. Set it to the same for all clients.
    ///
    /// The default is the longest TTL that this locker has requested so far, which is right if all
    /// clients use the same. A request for a longer TTL can put a recently restarted node back into
    /// quarantine. A longer extension or [`at_least`](crate::LockGuard::at_least) affects only later
    /// restarts.
    pub fn ttl_max(mut self, ttl: Duration) -> Self {
        self.ttl_max = Some(ttl);
        self
    }

    /// How long the count behind a lock's [fencing tokens](crate::LockRequest::fencing) stays on the nodes after the lock was
    /// taken. By default a week; at most a year.
    ///
    /// It is what such locks cost: 150 to 250 bytes of a node's memory for each resource, and its name. A count that has ended
    /// goes on from its node's clock, as a restarted node's does, so that nodes' clocks must not differ by as much as this. It is
    /// a minute at least, and no less than a restarted node stays away for: the [longest ttl](Self::ttl_max), else the
    /// [`ttl`](Self::ttl), and the drift.
    pub fn counter_ttl(mut self, ttl: Duration) -> Self {
        self.counter_ttl = ttl;
        self
    }

    /// Sets whether a held lock is restored on nodes that lack it. The default is `true`.
    ///
    /// A node lacks a lock if a contender got there first, or if it was unreachable or restarted.
    /// Without repair, such a lock can be lost to the failure of a minority of nodes.
    ///
    /// Repair covers every kind of lock and never displaces another holder. A
    /// [kept-alive](crate::KeepAlive) lock is repaired at once, and any other lock when it is
    /// extended. A repaired node counts only after the other nodes have granted a later extension,
    /// and after its [restart quarantine](Self::restart_guard).
    pub fn repair(mut self, repair: bool) -> Self {
        self.repair = repair;
        self
    }

    /// How nodes at `rediss://` URLs are known to be the right ones, and we to them, where their URLs do not say it.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Has a task in this tokio runtime serve a [`Locker`](crate::Locker), for the tasks there: their locks then wake no
    /// thread but the runtime's.
    ///
    /// The locker's own thread takes over within a few milliseconds where the runtime is held up, and when it has ended.
    /// Calls that block gain nothing: what comes for them wakes the runtime too.
    ///
    /// # Panics
    ///
    /// Connecting does, if the runtime was built without I/O (`enable_io`).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    /// # runtime.block_on(async {
    /// use quorlock::Locker;
    /// use tokio::runtime::Handle;
    ///
    /// let builder = Locker::builder().nodes(urls).runtime(Handle::current());
    /// let locker = builder.connect_async().await?;
    /// let guard = locker.lock("orders/42").acquire_async().await?;
    /// assert!(guard.is_valid());
    /// guard.release_async().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg(feature = "tokio")]
    pub fn runtime(mut self, runtime: tokio::runtime::Handle) -> Self {
        self.runtime = Some(Runtime(runtime));
        self
    }

    /// These nodes with the settings of another builder.
    pub(crate) fn with_settings_of(self, settings: &Self) -> Self {
        Self { nodes: self.nodes, ..settings.clone() }
    }

    /// The nodes as far as they can be read, unchecked.
    pub(crate) fn given_nodes(&self) -> Result<&[NodeConfig], ConfigError> {
        self.nodes.as_deref().map_err(Clone::clone)
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self::new()
    }
}
