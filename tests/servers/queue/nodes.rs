//! The deployments that the tests run on.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Builder, Token,
    testing::{self, Server, Servers},
};
use test_support::{
    cluster::Cluster,
    fake::{Act, Fake},
    features::{ACL, TRACKING, can, lacks},
    keys, ms, on_all, secs, unhurried,
};

use crate::queue::monitor::Monitor;

/// The limit for any single wait. Only a failing test reaches it.
pub(crate) const LIMIT: Duration = secs(30);
pub(crate) const TTL: Duration = secs(600);

pub(crate) const PREFIX: &str = "locks/";
/// The slots whose first is [`RESOURCE`], so that all kinds of lock compete for one key.
pub(crate) const SLOTS: &str = "{q}job";
pub(crate) const RESOURCE: &str = "{q}job:0";
/// The second resource of a multi-resource lock.
pub(crate) const OTHER: &str = "{q}other";
pub(crate) const KEY: &str = "locks/{q}job:0";
pub(crate) const QUEUE_KEY: &str = "locks/{q}job:0:wait-queue";

/// The ACL rules that the last release without a wait queue documented.
const OLD_RULES: &str = "~locks/* resetchannels -@all +set +get +del +pexpire +eval +evalsha \
    +script|load +info +hello +auth +client|setname +client|tracking +client|caching +scan \
    +getrange +pttl +select +mget +client|getredir +exists +hget +hmget +hset +time \
    +zadd +zlexcount +zrangebylex +zremrangebylex";

pub(crate) struct Nodes {
    /// One monitor per server. They are dropped first, while the servers still run.
    monitors: Vec<Monitor>,
    backend: Backend,
    /// The URLs that the clients under test connect to.
    pub(crate) urls: Vec<String>,
    /// The URLs from which the tests read the queues, without restrictions or faults.
    pub(crate) observed: Vec<String>,
    pub(crate) tracking: bool,
}

#[allow(dead_code)] // some fields only keep a process or thread running
enum Backend {
    Plain(Servers),
    Sentinel(Servers, Server),
    Cluster(Cluster),
    InProcess(testing::Cluster),
    Proxied(Servers, Vec<Fake>),
}

impl Nodes {
    fn new(backend: Backend, urls: Vec<String>) -> Self {
        let observed = urls.clone();
        let mut nodes = Self { monitors: Vec::new(), backend, urls, observed, tracking: true };
        nodes.monitors = nodes.servers().iter().map(Monitor::start).collect();
        nodes
    }

    pub(crate) fn plain() -> Self {
        Self::independent(3)
    }

    pub(crate) fn single() -> Self {
        Self::independent(1)
    }

    pub(crate) fn five() -> Self {
        Self::independent(5)
    }

    pub(crate) fn independent(count: usize) -> Self {
        let servers = Servers::start(count).unwrap();
        let urls = servers.tcp_urls();
        Self::new(Backend::Plain(servers), urls)
    }

    /// Starts three masters, each of which is a service of one sentinel.
    pub(crate) fn sentinel() -> Self {
        let masters = Servers::start(3).unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/sentinel.sh");
        let sentinel = Server::builder().binary(script).start().unwrap();
        let register = |master: &Server| {
            let port = master.port().to_string();
            sentinel.command(&["SENTINEL", "MONITOR", &port, "127.0.0.1", &port, "1"]).unwrap();
            format!("redis+sentinel://127.0.0.1:{}/{port}", sentinel.port())
        };
        let urls = masters.iter().map(register).collect();
        Self::new(Backend::Sentinel(masters, sentinel), urls)
    }

    /// Starts one node that is a Redis Cluster of two masters.
    pub(crate) fn cluster() -> Self {
        let cluster = Cluster::start(2, &[]);
        // A busy machine must not look like a failed master.
        cluster.configure("cluster-node-timeout", "60000");
        let urls = vec![cluster.url()];
        Self::new(Backend::Cluster(cluster), urls)
    }

    pub(crate) fn in_process() -> Self {
        let cluster = testing::Cluster::new(3);
        let urls = cluster.urls();
        Self::new(Backend::InProcess(cluster), urls)
    }

    /// Starts nodes whose ACL denies pub/sub. Returns `None` if the server has no ACLs.
    pub(crate) fn old_acl() -> Option<Self> {
        Self::plain().restricted("")
    }

    pub(crate) fn old_acl_cluster() -> Option<Self> {
        Self::cluster().restricted("+cluster|slots")
    }

    /// Starts a node whose ACL denies only the commands for a queue's tail.
    pub(crate) fn no_sorted_sets() -> Option<Self> {
        Self::single().restricted("+hincrby +publish +subscribe &quorlock:wake:* -@sortedset")
    }

    pub(crate) fn without_tracking() -> Self {
        Self { tracking: false, ..Self::plain() }
    }

    /// Starts nodes behind proxies that support neither RESP3 nor pub/sub.
    pub(crate) fn limited_proxy() -> Self {
        let servers = Servers::start(3).unwrap();
        let start = |url: &String| {
            let proxy = Fake::start(url.clone(), |command| match &*command[0] {
                b"HELLO" | b"CLIENT" | b"SUBSCRIBE" => {
                    Act::Reply(b"-ERR unknown command\r\n".to_vec())
                }
                _ => Act::Forward,
            });
            proxy.unwrap()
        };
        let observed = servers.tcp_urls();
        let proxies: Vec<_> = observed.iter().map(start).collect();
        let urls = proxies.iter().map(Fake::url).collect();
        Self { observed, ..Self::new(Backend::Proxied(servers, proxies), urls) }
    }

    fn restricted(mut self, extra_rules: &str) -> Option<Self> {
        if lacks(&self.servers()[0], ACL) {
            return None;
        }
        let line = format!("ACL SETUSER quorlock on >secret {OLD_RULES} {extra_rules}");
        on_all(self.servers(), &line.split_whitespace().collect::<Vec<_>>());
        self.urls.iter_mut().for_each(|url| *url = url.replace("//", "//quorlock:secret@"));
        Some(self)
    }

    /// Returns the real servers that store locks.
    pub(crate) fn servers(&self) -> &[Server] {
        match &self.backend {
            Backend::Plain(it) | Backend::Sentinel(it, _) | Backend::Proxied(it, _) => it,
            Backend::Cluster(cluster) => &cluster.servers,
            Backend::InProcess(_) => &[],
        }
    }

    /// Migrates the hash slot of [`KEY`] to the cluster's other master.
    pub(crate) fn move_slot(&self) {
        let Backend::Cluster(cluster) = &self.backend else { panic!("not a cluster node") };
        let slot = quorlock::internal::hash_slot::slot_of(KEY.as_bytes());
        cluster.move_slots(&[slot], 1 - cluster.owner(slot));
    }

    pub(crate) fn server_mut(&mut self, index: usize) -> &mut Server {
        let Backend::Plain(servers) = &mut self.backend else { panic!("not a plain node") };
        &mut servers[index]
    }

    pub(crate) fn builder(&self) -> Builder {
        let builder = unhurried().nodes(&self.urls).key_prefix(PREFIX).tracking(self.tracking);
        builder.linger(secs(2)).ttl(TTL).timeout(LIMIT * 2).recheck(secs(3600))
    }

    /// Returns `true` if the server supports `CLIENT TRACKING`. Otherwise reports the test as skipped.
    pub(crate) fn can_track(&self) -> bool {
        !self.servers().first().is_some_and(|server| lacks(server, TRACKING))
    }

    /// Stops recording commands. For a monitor, a server escapes the whole queue each time that a
    /// script stores it, which dominates the cost of a long queue.
    pub(crate) fn stop_monitors(&mut self) {
        self.monitors.clear();
    }

    /// Returns the commands that lockers have sent to a server since the previous call.
    pub(crate) fn take_commands(&self, server: usize) -> Vec<String> {
        self.monitors[server].take(&self.servers()[server])
    }

    /// Returns the labels of the waiters for `resource` on each observed node.
    pub(crate) fn queues(&self, resource: &str) -> Vec<Vec<String>> {
        let nodes = unhurried().nodes(&self.observed).key_prefix(PREFIX).status(resource).unwrap();
        let label = |waiter: &quorlock::Waiter| waiter.label.as_deref().unwrap_or("").to_owned();
        nodes.iter().map(|node| node.queue().unwrap_or(&[]).iter().map(label).collect()).collect()
    }

    /// Returns `true` if every observed node lists each of `tokens` as a holder of [`RESOURCE`].
    pub(crate) fn all_list(&self, tokens: &[Token]) -> bool {
        let nodes = unhurried().nodes(&self.observed).key_prefix(PREFIX).status(RESOURCE).unwrap();
        nodes.iter().all(|node| {
            let holders = node.state().holders();
            tokens.iter().all(|token| holders.iter().any(|it| &*it.token == token.as_str()))
        })
    }

    /// Waits until a quorum of all nodes has a queue for `resource` that satisfies `is_expected`.
    ///
    /// A node that the holder lacks keeps calling the waiters, so its queue does not settle.
    #[track_caller]
    fn wait_for_queue(&self, what: &str, resource: &str, is_expected: impl Fn(&[String]) -> bool) {
        wait_until(what, || {
            self.queues(resource).iter().filter(|it| is_expected(it)).count() > self.urls.len() / 2
        });
    }

    #[track_caller]
    pub(crate) fn wait_until_queued(&self, resource: &str, label: &str) {
        let what = format!("{label} is queued");
        self.wait_for_queue(&what, resource, |queue| queue.iter().any(|it| it == label));
    }

    #[track_caller]
    pub(crate) fn wait_for_queue_len(&self, len: usize) {
        self.wait_for_queue(&format!("{len} are queued"), RESOURCE, |queue| queue.len() == len);
    }

    /// Asserts that no keys remain of waiters that could not leave the queue.
    ///
    /// Without pub/sub, a node finds out that such a waiter is gone only when it is served after the
    /// waiter's call has lapsed. The last holder may not have needed that node, so use the lock again.
    #[track_caller]
    #[cfg(feature = "cli")]
    pub(crate) fn assert_abandoned_entries_go(&self) {
        if !self.servers().iter().all(|server| can(server, TRACKING)) {
            let locker = self.builder().connect().unwrap();
            wait_until("the queues are empty", || {
                drop(locker.lock(RESOURCE).try_acquire());
                self.queues(RESOURCE).iter().all(Vec::is_empty)
            });
        }
        self.assert_keys(&[]);
    }

    /// Waits until the servers have only `expected`, apart from fencing counters and failover
    /// markers, which outlive locks.
    #[track_caller]
    pub(crate) fn assert_keys(&self, expected: &[&str]) {
        let is_unexpected = |key: &String| {
            !expected.contains(&&**key) && !key.contains(":fencing-") && !key.contains("quorlock:")
        };
        let start = Instant::now();
        loop {
            let left: Vec<_> = self.servers().iter().flat_map(keys).filter(is_unexpected).collect();
            if left.is_empty() {
                return;
            }
            assert!(start.elapsed() < secs(8), "keys remain: {left:?}");
            thread::sleep(ms(5));
        }
    }
}

/// Polls `done` until it returns `true`. Panics after [`LIMIT`].
#[track_caller]
pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < LIMIT, "timed out waiting until {what}");
        thread::sleep(ms(200).min(ms(2) + start.elapsed() / 8));
    }
}
