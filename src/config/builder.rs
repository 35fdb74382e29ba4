//! The [`Builder`] and its defaults. Setters parse URLs and leave all other validation to
//! `Builder::parse`.

use std::{env, path::PathBuf, time::Duration};

#[cfg(any(feature = "metrics", feature = "tracing"))]
use super::naming::Namer;
use super::{
    credentials::{Credentials, Secret},
    keep_alive::{KeepAlive, Upkeep},
    naming::Naming,
    node::NodeConfig,
    restart_guard::RestartGuard,
    retry::RetryPolicy,
    tls::Tls,
};
use crate::{
    error::ConfigError,
    types::{DEFAULT_TTL, Drift, Fencing},
};

/// A builder that configures a locker's nodes and the defaults for its lock requests.
///
/// Only the nodes are required. Setters never fail: an invalid setting is reported as a
/// [`ConfigError`] when the locker connects. If there are several errors, the first invalid node
/// URL takes precedence. [`manual::defaults`](crate::manual::defaults) lists all defaults and their
/// trade-offs.
///
/// Clients that lock the same resources must use the same nodes, key prefix and database. Otherwise
/// their quorums need not overlap, and two clients can hold the same lock.
///
/// # Examples
///
/// The [recommended settings](crate::manual::guarantees) for a payment service:
///
/// ```
/// use quorlock::{Builder, Fencing};
///
/// let builder = Builder::new()
///     .nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
///     .password("hunter2")
///     .key_prefix("billing/")
///     .fencing(Fencing::OneRoundTrip);
/// builder.validate()?; // `builder.connect()` returns the locker.
///
/// // Passwords stay out of logs.
/// assert!(!format!("{builder:?}").contains("hunter2"));
/// # Ok::<(), quorlock::ConnectError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until a locker is connected from it"]
pub struct Builder {
    /// The nodes added so far, or the error for the first invalid URL. Later URLs are then ignored.
    pub(super) nodes: Result<Vec<NodeConfig>, ConfigError>,
    /// Default credentials for nodes that have none of their own.
    pub(super) credentials: Credentials,
    pub(super) password_file: Option<PathBuf>,
    pub(super) tls: Option<Tls>,
    /// The configured TTL. If `None`, it is [`DEFAULT_TTL`] or `ttl_max`, whichever is shorter.
    pub(super) ttl: Option<Duration>,
    pub(super) ttl_max: Option<Duration>,
    /// The configured label. If `None`, it names the process that connects.
    pub(super) label: Option<Box<str>>,
    pub(super) options: Options,
}

/// The settings that are copied unchanged from a [`Builder`] to the validated `Config`. The
/// builder's setters document the fields.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) timeout: Duration,
    /// The configured reply timeout. If `None`, it is derived from each request's TTL.
    pub(super) node_timeout: Option<Duration>,
    pub(super) connect_timeout: Duration,
    pub(crate) drift: Drift,
    pub(crate) retry: RetryPolicy,
    pub(crate) recheck: Duration,
    pub(crate) counter_ttl: Duration,
    pub(crate) hand_overs: u32,
    pub(crate) lease_cache: Duration,
    pub(crate) keep_alive: Upkeep,
    pub(crate) fencing: Fencing,
    pub(crate) key_prefix: Box<[u8]>,
    pub(super) client_name: Box<str>,
    pub(crate) linger: Duration,
    pub(crate) spin: Duration,
    pub(crate) tracking: bool,
    pub(crate) wait_queue: bool,
    pub(crate) restart_guard: RestartGuard,
    pub(crate) repair: bool,
    pub(crate) naming: Naming,
    #[cfg(feature = "tokio")]
    pub(crate) runtime: Option<Runtime>,
}

/// The default timeout. It outlasts a failover of up to two TTLs, and the quarantine that follows.
const DEFAULT_TIMEOUT: Duration = DEFAULT_TTL.saturating_mul(3);

pub(super) const DEFAULT_COUNTER_TTL: Duration = Duration::from_secs(600);

/// A wrapper that makes a tokio `Handle` unwind safe. Before tokio 1.45, `Handle` does not
/// implement `UnwindSafe` or `RefUnwindSafe` itself.
#[cfg(feature = "tokio")]
#[derive(Clone, Debug)]
pub(crate) struct Runtime(pub(crate) tokio::runtime::Handle);

#[cfg(feature = "tokio")]
impl std::panic::RefUnwindSafe for Runtime {}
#[cfg(feature = "tokio")]
impl std::panic::UnwindSafe for Runtime {}

/// # Nodes
impl Builder {
    /// Creates a builder with no nodes and default settings.
    pub fn new() -> Self {
        let options = Options {
            timeout: DEFAULT_TIMEOUT,
            node_timeout: None,
            connect_timeout: Duration::from_secs(1),
            drift: Drift::default(),
            retry: RetryPolicy::default(),
            recheck: Duration::from_secs(5),
            counter_ttl: DEFAULT_COUNTER_TTL,
            hand_overs: 7,
            lease_cache: Duration::ZERO,
            keep_alive: Upkeep::Default,
            fencing: Fencing::Off,
            key_prefix: Box::default(),
            client_name: "quorlock".into(),
            linger: Duration::from_millis(100),
            spin: Duration::ZERO,
            tracking: true,
            wait_queue: true,
            restart_guard: RestartGuard::default(),
            repair: true,
            naming: Naming::default(),
            #[cfg(feature = "tokio")]
            runtime: None,
        };
        Self {
            nodes: Ok(Vec::new()),
            credentials: Credentials::default(),
            password_file: None,
            tls: None,
            ttl: None,
            ttl_max: None,
            label: None,
            options,
        }
    }

    /// Adds a node by URL. See [`NodeConfig`] for the URL format.
    ///
    /// A locker needs 1 to 15 nodes, and they must be independent masters. Do not add a replica of
    /// another node, or a second address of the same server. With one node, the lock is only as
    /// available as that server. An even number is safe but adds no fault tolerance: four nodes
    /// tolerate one failure, as three do.
    ///
    /// To change the nodes while clients run, add or remove one node at a time. Before the next
    /// change, wait until all clients use the new list and the longest TTL has elapsed since then.
    /// Alternatively, stop all clients, wait for the longest TTL, and restart them with the new
    /// list.
    pub fn node(mut self, url: impl AsRef<str>) -> Self {
        if let Ok(nodes) = &mut self.nodes {
            match url.as_ref().parse() {
                Ok(node) => nodes.push(node),
                Err(error) => self.nodes = Err(error),
            }
        }
        self
    }

    /// Adds several nodes by URL. This is equivalent to calling [`node`](Self::node) for each URL.
    pub fn nodes(self, urls: impl IntoIterator<Item: AsRef<str>>) -> Self {
        urls.into_iter().fold(self, Self::node)
    }

    /// Adds the nodes in `list`, whose URLs are separated by commas or whitespace. See
    /// [`NodeConfig::parse_list`] for the format.
    pub fn node_list(self, list: impl AsRef<str>) -> Self {
        self.add_nodes(NodeConfig::parse_list(list.as_ref()))
    }

    /// Adds the nodes that the environment `variable` lists, as for [`node_list`](Self::node_list).
    ///
    /// The variable is read by this call. Connecting fails if it was unset or listed no nodes.
    ///
    /// # Examples
    ///
    /// ```
    /// let error = quorlock::Locker::builder().nodes_from_env("NO_SUCH_LIST").connect().unwrap_err();
    /// assert_eq!(error.to_string(), "nodes: the variable NO_SUCH_LIST is not set");
    /// ```
    pub fn nodes_from_env(self, variable: &str) -> Self {
        let problem = match env::var(variable).map(|list| NodeConfig::parse_list(&list)) {
            Ok(Ok(nodes)) if nodes.is_empty() => "lists no nodes",
            Ok(nodes) => return self.add_nodes(nodes),
            Err(env::VarError::NotPresent) => "is not set",
            Err(env::VarError::NotUnicode(_)) => "is not valid UTF-8",
        };
        // A URL that was passed by mistake may contain a password.
        let name = if variable.contains(':') { "***" } else { variable }.escape_debug();
        self.add_nodes(Err(ConfigError::setting("nodes", format!("the variable {name} {problem}"))))
    }

    /// Adds a node from a [`NodeConfig`], which can override settings for that node.
    ///
    /// # Examples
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

    /// Sets a prefix for all keys, to keep locks separate from other data on the nodes.
    ///
    /// Clients with different prefixes do not exclude each other. The prefix can contain any bytes
    /// and be up to 1 KiB long. The default is no prefix.
    pub fn key_prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.options.key_prefix = prefix.into().into_boxed_slice();
        self
    }

    /// Returns a builder with the nodes of `self` and all other settings from `settings`.
    pub(crate) fn with_settings_of(self, settings: &Self) -> Self {
        Self { nodes: self.nodes, ..settings.clone() }
    }

    /// Returns the nodes without validating them, or the error for the first invalid URL.
    pub(crate) fn given_nodes(&self) -> Result<&[NodeConfig], ConfigError> {
        self.nodes.as_deref().map_err(Clone::clone)
    }

    fn add_nodes(mut self, added: Result<Vec<NodeConfig>, ConfigError>) -> Self {
        self.nodes = self.nodes.and_then(|nodes| Ok([nodes, added?].concat()));
        self
    }
}

/// # Credentials and TLS
impl Builder {
    /// Sets the ACL user for nodes that have no user, password or password file of their own.
    ///
    /// A user requires a [`password`](Self::password) or a [`password_file`](Self::password_file).
    /// The default is the server's `default` user.
    pub fn user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.credentials.user = Credentials::user(user.into());
        self
    }

    /// Sets the password for nodes that have no user, password or password file of their own.
    ///
    /// By default, the locker does not authenticate.
    pub fn password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// Sets a file to read the password from, as an alternative to [`password`](Self::password).
    ///
    /// It applies to nodes that have no credentials of their own, and may change while the locker
    /// runs. See [`NodeConfig::password_file`] for details. By default, no file is used.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password_file = Some(path.into());
        self
    }

    /// Sets the TLS configuration for nodes with a `rediss://` URL.
    ///
    /// TLS parameters in a node's URL take precedence, and nodes with other URL schemes still use
    /// plain text. The default is [`Tls::new`], which trusts the system's root certificates and
    /// presents no client certificate.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }
}

/// # Defaults for requests
impl Builder {
    /// Sets the default time to live (TTL) of a lock, after which its keys expire on the nodes.
    ///
    /// A guard [keeps its lock alive](KeepAlive), so the TTL is the longest time for which a crashed
    /// holder blocks others. Each request can override this value.
    ///
    /// The default is 15 s, or [`ttl_max`](Self::ttl_max) if that is shorter. A
    /// [`LocalLocker`](crate::LocalLocker) has no default. The valid range is 10 ms to 24 h.
    #[doc(alias("lease", "expiry"))]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets the interval and the limit with which every lock is extended while its guard exists.
    ///
    /// A request can [override](crate::LockRequest::keep_alive) this or [opt
    /// out](crate::LockRequest::without_keep_alive). [`connect_local`](Self::connect_local) rejects
    /// the setting, because a `LocalLocker` has no thread to extend from.
    pub fn keep_alive(mut self, keep_alive: KeepAlive) -> Self {
        self.options.keep_alive = Upkeep::Requested(keep_alive);
        self
    }

    /// Lets every lock expire with its TTL, even if its guard still exists.
    ///
    /// A request can [override](crate::LockRequest::keep_alive) this.
    pub fn without_keep_alive(mut self) -> Self {
        self.options.keep_alive = Upkeep::Off;
        self
    }

    /// Sets whether locks get a [fencing token](crate::FencingToken), unless their request
    /// [overrides](crate::LockRequest::fencing) it.
    ///
    /// Each fenced resource leaves a [counter](Self::counter_ttl) on the nodes. Semaphore permits and
    /// adopted locks never have a token. The default is [`Fencing::Off`].
    pub fn fencing(mut self, fencing: Fencing) -> Self {
        self.options.fencing = fencing;
        self
    }

    /// Sets how long an acquire waits for a lock that is held by another client.
    ///
    /// Each request can override this value. The default is 45 s, and any duration is valid.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }
}

/// # Restarts and clocks
impl Builder {
    /// Sets the policy for nodes that have restarted and may have lost their locks.
    ///
    /// The default is [`RestartGuard::AfterStart`], which quarantines a node that has just started,
    /// or whose restart this locker observes. A quarantined node does not vote on new locks until
    /// the locks that it may have lost have expired.
    #[doc(alias = "quarantine")]
    pub fn restart_guard(mut self, guard: RestartGuard) -> Self {
        self.options.restart_guard = guard;
        self
    }

    /// Sets the longest TTL that any client of these nodes uses.
    ///
    /// A restarted node is [quarantined](Self::restart_guard), which means that it does not vote on
    /// new locks, until this TTL has elapsed. Set the same value on all clients. Requests for a
    /// longer TTL are rejected. The valid range is 10 ms to 24 h, and the value must not be below
    /// an explicit [`ttl`](Self::ttl).
    ///
    /// The default is the longest TTL that this locker has requested so far, which is correct if
    /// all clients use the same TTL for each resource. This default can grow in two ways:
    ///
    /// - An acquire or adoption uses a longer TTL than before. This can put a recently restarted
    ///   node back into quarantine. A TTL above both one minute and [`ttl`](Self::ttl) counts only
    ///   for the request's own resources. The locker remembers such TTLs for up to 16,384 unused
    ///   resources.
    /// - An extension exceeds the TTL of its request. This lengthens the quarantine for all
    ///   resources, but only on nodes that restart later. After one extension to an hour, a restart
    ///   can therefore stop all of this locker's new locks for an hour. [Keep-alive](KeepAlive)
    ///   with a short TTL avoids that.
    ///
    /// This setting does not limit a [minimum hold time](crate::LockGuard::at_least).
    pub fn ttl_max(mut self, ttl: Duration) -> Self {
        self.ttl_max = Some(ttl);
        self
    }

    /// Sets whether a held lock is restored on nodes that lack it. The default is `true`.
    ///
    /// A node lacks the lock if another client locked that node first, or if the node was
    /// unreachable or restarted. Without repair, the failure of a minority of nodes can then be
    /// enough to lose the lock.
    ///
    /// Repair covers every kind of lock and never displaces another holder. A
    /// [kept-alive](crate::KeepAlive) lock is repaired at once, and any other lock when it is
    /// extended.
    ///
    /// A repaired node does not count towards the lock's quorum immediately. First, a later
    /// extension must succeed without that node's vote. Any
    /// [restart quarantine](Self::restart_guard) of the node must also have ended.
    pub fn repair(mut self, repair: bool) -> Self {
        self.options.repair = repair;
        self
    }

    /// Sets the allowance for clock drift between the client and the nodes.
    ///
    /// The allowance is subtracted from each lock's validity. The default is 1% of the TTL plus
    /// 2 ms.
    pub fn drift(mut self, drift: Drift) -> Self {
        self.options.drift = drift;
        self
    }

    /// Sets how long the nodes keep a resource's [fencing token](crate::LockRequest::fencing)
    /// counter after the lock was last acquired.
    ///
    /// Each counter uses 170 to 250 bytes of memory on every node, plus the resource name. After a
    /// counter expires, the node starts a new one from its wall clock. A counter that is ahead of
    /// that clock is therefore kept for longer, by up to seven days. A node's clock must not step
    /// back by more than this duration.
    ///
    /// The default is 10 minutes, or the restart quarantine if that is longer. Any other value must
    /// be 1 minute to 365 days, and at least as long as the quarantine. That time is
    /// [`ttl_max`](Self::ttl_max) plus the drift allowance. If `ttl_max` is not set,
    /// [`ttl`](Self::ttl) takes its place.
    pub fn counter_ttl(mut self, ttl: Duration) -> Self {
        self.options.counter_ttl = ttl;
        self
    }
}

/// # Waiting
impl Builder {
    /// Sets whether waiters join the lock's wait queue on the nodes.
    ///
    /// The queue serves the waiters of all processes in order of arrival. A writer in the queue
    /// therefore blocks the readers that arrive after it. Other Redlock libraries do not join the
    /// queue, so they rarely find the lock free while it has waiters.
    ///
    /// A release grants the lock to the next waiters in one round trip. The handoff takes one more
    /// round trip in each of these cases:
    ///
    /// - The waiter has not contacted the nodes in the last 0.5 s, or it waits for `lock_all` or
    ///   for any of several slots.
    /// - On several nodes, the lock is a permit beside other holders or has a
    ///   [`Confirmed`](Fencing::Confirmed) fencing token.
    ///
    /// If the queue is disabled, this locker's waiters race for the lock after each release. There
    /// is no order between processes and no writer priority, and libraries that poll get a fair
    /// chance. Disable the queue on every locker that uses the resource, because waiters in the
    /// queue are served before those that race. Mutual exclusion does not depend on this setting.
    ///
    /// The default is `true`.
    #[doc(alias("fifo", "fair"))]
    pub fn wait_queue(mut self, enabled: bool) -> Self {
        self.options.wait_queue = enabled;
        self
    }

    /// Sets how many times in a row a lock may be handed directly to the next waiter on the same
    /// [`Locker`](crate::Locker).
    ///
    /// A handoff needs no round trip, but passes over the waiters in other processes. Permits and
    /// slots are handed over too, each with its own count. Readers
    /// [share an entry](crate::manual::lock_types#many-readers) instead.
    ///
    /// The next guard gets at least seven eighths of the validity that it requested, or half with
    /// [keep-alive](crate::KeepAlive). The lock goes back to the nodes instead if:
    ///
    /// - less validity remains, an extension has failed, or a node failure has put it in doubt;
    /// - it was adopted, its [token](crate::LockGuard::token) was read, or a minimum hold remains;
    /// - the next request has another fencing mode or number of permits;
    /// - it has been held for one TTL, or for 50 round trips and at least 0.1 s;
    /// - its 8 reserved [fencing tokens](crate::LockRequest::fencing) are used up.
    ///
    /// While the nodes [report](Self::tracking) that no other process waits, handoffs of an exclusive
    /// lock continue beyond the limit, for up to 50 ms.
    ///
    /// Each guard gets a distinct fencing token. If the nodes lose the lock early, that token can be
    /// lower than one that another client has got since.
    ///
    /// The default is 7. With 0, every guard acquires its lock from the nodes, including each reader.
    #[doc(alias("handoff", "fairness"))]
    pub fn hand_overs(mut self, count: u32) -> Self {
        self.options.hand_overs = count;
        self
    }

    /// Sets how long a [`Locker`](crate::Locker) may keep a released lock, so that its next request
    /// for that lock needs no round trip.
    ///
    /// The lock goes back to the nodes as soon as another client waits for it. Until then, tries and
    /// other libraries find it taken. Read [`manual::lease_cache`](crate::manual::lease_cache) before
    /// you enable this.
    ///
    /// The cache covers exclusive locks on one resource, and a
    /// [`LocalLocker`](crate::LocalLocker) has none. Each request can override the value. The default
    /// is zero, which disables the cache.
    #[doc(alias("sticky", "lazy_release"))]
    pub fn lease_cache(mut self, idle: Duration) -> Self {
        self.options.lease_cache = idle;
        self
    }

    /// Sets whether the nodes notify waiters, using RESP3 `CLIENT TRACKING` and pub/sub.
    ///
    /// With notifications, a waiter is normally idle until it is notified, the holder's TTL elapses,
    /// or the [`recheck`](Self::recheck) interval elapses. If they are disabled or the servers do
    /// not support them, the waiter keeps its place in the [queue](Self::wait_queue) but polls
    /// according to the [`retry`](Self::retry) policy, and faster while the queue moves. The first
    /// waiter behind readers or permit holders always checks about three times a second.
    ///
    /// The default is `true`.
    #[doc(alias = "notifications")]
    pub fn tracking(mut self, tracking: bool) -> Self {
        self.options.tracking = tracking;
        self
    }

    /// Sets the delay between attempts to acquire a lock that is held by another client.
    ///
    /// The delay applies if the waiter cannot rely on [notifications](Self::tracking) from the
    /// nodes. The default is a random delay between 50 ms and 250 ms.
    #[doc(alias = "backoff")]
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.options.retry = retry;
        self
    }

    /// Sets how often a caller that waits for a lock checks the lock again, as a fallback for
    /// missed [notifications](Self::tracking).
    ///
    /// The check limits the delay if a notification never arrives, for example after `SWAPDB` or
    /// because of a server bug. A lost connection is detected without this check. While the lock
    /// stays held, the interval grows to at most six times this value.
    ///
    /// A waiter also checks the lock when the holder extends it and when its TTL ends. A wait queue
    /// lives for up to 15 times this value, but at least 5 s, and a waiter renews its entry within
    /// half of that time.
    ///
    /// The default is 5 s. The valid range is 10 ms to 1 h.
    pub fn recheck(mut self, time: Duration) -> Self {
        self.options.recheck = time;
        self
    }
}

/// # Connections and I/O
impl Builder {
    /// Sets how long a node has to reply before it counts as failed for the current attempt.
    ///
    /// The default is one twentieth of the request's TTL, clamped to between 5 ms and 50 ms. It is
    /// short because time spent waiting for a dead node reduces the lock's validity. For distant
    /// nodes, the default rises to three times the measured round trip of the farthest connected
    /// node, but at most to a fifth of the TTL.
    ///
    /// An operation that would end without a quorum waits longer by default, so that a short stall
    /// of the servers is only a delay. It waits for a twentieth of the TTL, clamped to between
    /// 500 ms and 1 s. Half the TTL, the connect timeout, the caller's deadline and the validity
    /// each limit that wait. A timeout that you set is never adjusted.
    ///
    /// The valid range is 1 ms to 60 s.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.options.node_timeout = Some(timeout);
        self
    }

    /// Sets the time limit for connecting to a node.
    ///
    /// The limit covers reading password and certificate files, resolving the host name, trying all
    /// of its addresses, and the handshake. If a DNS lookup finishes too late, the next connection
    /// attempt uses its result. If it fails or takes a quarter of this time, a reconnect tries the
    /// last known address, and accepts only the same server process there.
    ///
    /// A connection that stays silent for this long is replaced. Further ones get up to eight times
    /// as long, unless a lock or a call needs the node sooner. A server that has answered late gets
    /// that time in any case, or 64 times the limit after a late TLS handshake, so that reconnects
    /// do not add to its load. A TLS handshake stays open after this time, and a later attempt can
    /// finish it.
    ///
    /// The default is 1 s, and the valid range is 1 ms to 60 s. The default is longer than that of
    /// [`node_timeout`](Self::node_timeout) because a connection is still useful after the lock
    /// attempt that started it has ended.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.options.connect_timeout = timeout;
        self
    }

    /// Sets how long a dropped locker waits for the connected nodes to acknowledge pending
    /// releases.
    ///
    /// The wait blocks the thread that drops the locker's last clone or guard, and is skipped if no
    /// release is pending. With a zero duration, the locker writes as much as it can without
    /// blocking and disconnects. A server may discard commands that it has not read by then, which
    /// leaves those keys in place until their TTL elapses.
    ///
    /// The default is 100 ms.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.options.linger = linger;
        self
    }

    /// Sets how long a thread busy-polls for replies before it sleeps.
    ///
    /// Spinning avoids a thread wake-up, which is most of a lock's latency apart from the network.
    /// The cost is that a core stays busy for up to `spin` in each wait. If no core is idle,
    /// spinning makes locks slower, because it takes CPU time from the process that has to reply. A
    /// good value is slightly more than the round-trip time to the nodes. See `BENCHMARKS.md` for
    /// measurements.
    ///
    /// The default is zero, which disables spinning. The maximum is 1 ms.
    pub fn spin(mut self, spin: Duration) -> Self {
        self.options.spin = spin;
        self
    }

    /// Runs the event loop of a [`Locker`](crate::Locker) as a task on the given tokio runtime.
    ///
    /// Async lock operations on that runtime then wake no thread outside it. This setting does not
    /// help blocking calls: each reply to one wakes both the runtime and the blocked thread. If the
    /// runtime stalls or shuts down, the locker's background thread takes over, normally within a
    /// few milliseconds.
    ///
    /// By default, a locker uses the runtime on which [`connect_async`](Self::connect_async) or
    /// [`Locker::ready_async`](crate::Locker::ready_async) is first awaited. Without one, or if the
    /// runtime has no I/O (`enable_io`), the background thread serves all async operations.
    ///
    /// Tokio reports the lack of I/O only by a panic. The locker catches it, but the program's panic
    /// hook still runs. A program that is built with `panic = "abort"` must call this method to use
    /// a runtime.
    ///
    /// # Panics
    ///
    /// In such a program, connecting panics if the runtime has no I/O.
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
    /// let locker = Locker::builder().nodes(urls).runtime(Handle::current()).connect_lazily()?;
    /// let guard = locker.lock("orders/42").acquire_async().await?;
    /// assert!(guard.is_valid());
    /// guard.release_async().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg(feature = "tokio")]
    pub fn runtime(mut self, runtime: tokio::runtime::Handle) -> Self {
        self.options.runtime = Some(Runtime(runtime));
        self
    }
}

/// # Names in monitoring
impl Builder {
    /// Sets a label that identifies this locker as the holder of its locks.
    ///
    /// The label follows the lock token in the value of each lock's key, so
    /// [`status`](Self::status) and a `GET` on the server show the label. It is only informational:
    /// clients exclude each other regardless of their labels.
    ///
    /// A lock with a label also records its [age](crate::NodeStatus::holder_age), and whether only a
    /// [minimum hold](crate::NodeStatus::is_minimum_hold) keeps it.
    ///
    /// The label must be at most 259 bytes of printable ASCII without spaces, which fits any DNS
    /// name and port. The default is `HOST:PID`, and an empty string stores no label.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into().into_boxed_str());
        self
    }

    /// Sets the connection name that the server shows in `CLIENT LIST`.
    ///
    /// The name must be 1 to 64 bytes of printable ASCII without spaces, because servers reject
    /// other characters. The default is `quorlock`.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.options.client_name = name.into().into_boxed_str();
        self
    }

    /// Sets a callback that chooses how a resource is named in traces and logs.
    ///
    /// If the callback returns `None`, the name is omitted. By default, traces contain the full
    /// resource name.
    ///
    /// # Examples
    ///
    /// ```
    /// // Keep customer IDs out of traces: "customers/42" becomes "customers".
    /// let builder = quorlock::Builder::new().resource_in_traces(|resource| {
    ///     let kind = resource.split(|byte| *byte == b'/').next()?;
    ///     Some(String::from_utf8_lossy(kind).into_owned())
    /// });
    /// # let _ = builder;
    /// ```
    #[cfg(feature = "tracing")]
    pub fn resource_in_traces(
        mut self,
        name: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.options.naming.in_traces = Some(Namer::new(name));
        self
    }

    /// Sets a callback that chooses the value of the `resource` label in a lock's metrics.
    ///
    /// If the callback returns `None`, the label is omitted, which is the default for all locks.
    /// Each distinct value adds a time series to every lock metric for the lifetime of the process.
    /// Return one of a few fixed categories, never the resource name itself.
    ///
    /// # Examples
    ///
    /// ```
    /// let builder = quorlock::Builder::new().resource_in_metrics(|resource| {
    ///     Some(if resource.starts_with(b"orders/") { "orders" } else { "others" }.into())
    /// });
    /// # let _ = builder;
    /// ```
    #[cfg(feature = "metrics")]
    pub fn resource_in_metrics(
        mut self,
        label: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.options.naming.in_metrics = Some(Namer::new(label));
        self
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self::new()
    }
}
