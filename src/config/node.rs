//! One node as it is configured: where it is, who we are to it, which database, and how patient we are with it. Its name
//! is what errors call it, and shows no password.

use std::{path::PathBuf, time::Duration};

use super::{
    address::{Address, Service},
    credentials::{Credentials, Secret},
    tls::Tls,
};
use crate::error::ConfigError;

/// A node: an address, and the credentials and the database to use there. Parsed from a URL, and changed by methods.
///
/// | URL | |
/// |---|---|
/// | `redis://10.0.0.1` | port 6379, database 0, no password |
/// | `redis://[::1]:6380/2` | an IPv6 address in brackets, a port, a database |
/// | `redis://[fe80::1%25eth0]` | a link-local address with its zone, after `%25` |
/// | `redis://user:pass@lock-1.example` | a user and a password |
/// | `redis://:pass@lock-1.example` | a password alone |
/// | `valkey://10.0.0.1` | the same as `redis://` |
/// | `rediss://10.0.0.1?ca=/etc/ca.pem&server_name=lock-1` | by TLS, also `valkeys://` (feature `tls-ring`) |
/// | `unix:/run/redis.sock` | a Unix socket, also `unix:///run/redis.sock` |
/// | `unix:/run/redis.sock?db=2&user=user&pass=pass` | with database and credentials, each as needed |
/// | `redis://lock-1.example?connect_timeout=3s` | with a parameter |
/// | `redis+sentinel://s1,s2,s3:26380/cache-a/2` | the master of a service, as its sentinels name it, by TLS `rediss+sentinel://` |
/// | `redis+cluster://10.0.0.1,10.0.0.2:6380` | a whole cluster, some of whose servers these are, by TLS `rediss+cluster://` |
///
/// The parameters behind the `?` are `client_name`, `connect_timeout`, `db`, `node_timeout`, `pass`, `password_file` and
/// `user`, and the same in all URLs: each is a method here too. `rediss://` also takes `ca`, `cert`, `key` and `server_name`.
/// Durations have their unit: `200ms`, `3s`.
///
/// A master with replicas, one of which takes its place when it fails, is one node: one vote, whichever of them has it. Name all
/// of its sentinels, the same for all clients (port 26379 if none is given). Where those want a login of their own, that is
/// `sentinel_user`, `sentinel_pass` and `sentinel_password_file`. [`manual::guarantees`](crate::manual::guarantees#failover) says
/// what becomes of locks when it fails over.
///
/// A cluster is one node too, with one vote, whichever of its masters has the lock. Those of its servers that are named say which
/// others there are: name some that are not likely to be away at the same time.
///
/// In user, password, path and parameters, a byte may be written as `%` and two hexadecimal digits. `%`, `#`, `?`, `&`
/// and white space must be, and in a user or password `/`, `:` and `@` as well. IPv4 addresses are four
/// decimal numbers: the shorter forms that some resolvers read (`127.1`) are refused, because they would hide
/// that two nodes are one.
///
/// # Examples
///
/// ```
/// use quorlock::{ConfigError, NodeConfig};
///
/// let node: NodeConfig = "redis://user:hunter2@Lock-1.example/2".parse()?;
/// assert_eq!(node.name(), "lock-1.example:6379");
/// assert!(!format!("{node:?}").contains("hunter2"));
///
/// let error = NodeConfig::try_from("redis://user:hunter2@lock-1:port").unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     r#"bad node URL "redis://***@lock-1:***": the port is not a number from 1 to 65535"#
/// );
/// # Ok::<(), ConfigError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a node does nothing until a locker is connected to it"]
pub struct NodeConfig {
    name: Box<str>,
    address: Address,
    pub(crate) credentials: Credentials,
    /// Where the password is, if it is not among the credentials.
    pub(crate) password_file: Option<PathBuf>,
    /// The same for its sentinels, if it has any.
    pub(super) sentinel_credentials: Credentials,
    pub(super) sentinel_password_file: Option<PathBuf>,
    /// Time for which sentinels have named `address` as the master. Zero if unknown.
    pub(crate) tenure: Duration,
    pub(crate) db: u32,
    /// `None` is clear text.
    pub(crate) tls: Option<Tls>,
    // Where these are not given, the builder's count.
    pub(crate) client_name: Option<String>,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) node_timeout: Option<Duration>,
}

impl NodeConfig {
    /// A node of which nothing but the address is known.
    pub(super) fn at(address: Address) -> Self {
        let name = match &address {
            // The others add nothing: a sentinel knows one service of a name.
            Address::Service(Service { name, sentinels }) => format!("{}/{name}", sentinels[0]),
            Address::Cluster(seeds) => format!("{CLUSTER}{}", seeds[0]),
            address => address.to_string(),
        };
        Self {
            name: name.into(),
            address,
            credentials: Credentials::default(),
            password_file: None,
            sentinel_credentials: Credentials::default(),
            sentinel_password_file: None,
            tenure: Duration::ZERO,
            db: 0,
            tls: None,
            client_name: None,
            connect_timeout: None,
            node_timeout: None,
        }
    }

    /// The address without credentials and database: `10.0.0.1:6379`, `[::1]:6379` or `unix:/run/redis.sock`; of a service
    /// its first sentinel and its name, `10.0.0.5:26379/cache-a`, and of a cluster the first server named, `cluster 10.0.0.1:6379`.
    ///
    /// This is what errors call the node. In a path, bytes that a URL cannot have as they are stay escaped.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The user to log in as, with a [`password`](Self::password). By default the server's `default` user.
    pub fn user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.credentials.user = Credentials::user(user.into());
        self
    }

    /// The password to log in with.
    pub fn password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// A file with the password in it, in place of that. It is read at each login, so that a password that was changed
    /// there, as in a mounted secret, needs no restart. A newline at its end is no part of it. Where reading it blocks, the
    /// password that was in it before is used from the next connect on.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password_file = Some(path.into());
        self
    }

    /// The user to log in to its sentinels as, if it has any, with a [`sentinel_password`](Self::sentinel_password).
    pub fn sentinel_user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.sentinel_credentials.user = Credentials::user(user.into());
        self
    }

    /// The password to log in to its sentinels with. By default they are not logged in to.
    pub fn sentinel_password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.sentinel_credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// A file with that password, read at each login. See [`password_file`](Self::password_file).
    pub fn sentinel_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.sentinel_password_file = Some(path.into());
        self
    }

    /// The database that the keys are in, the same for all clients. By default 0.
    pub fn db(mut self, db: u32) -> Self {
        self.db = db;
        self
    }

    /// As [`Builder::client_name`](crate::Builder::client_name), for this node.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// As [`Builder::connect_timeout`](crate::Builder::connect_timeout), for this node.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// How long this node may need to answer. An attempt gives all nodes as long as the one that is given the longest, so
    /// that a shorter time than the others' has no effect. See [`Builder::node_timeout`](crate::Builder::node_timeout).
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.node_timeout = Some(timeout);
        self
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// The sentinels that know its master, as nodes of their own. None if it is where its address says.
    pub(crate) fn sentinels(&self) -> Vec<Self> {
        let Address::Service(service) = &self.address else {
            return Vec::new();
        };
        let sentinel = |address: &Address| Self {
            credentials: self.sentinel_credentials.clone(),
            password_file: self.sentinel_password_file.clone(),
            tls: self.tls.clone(),
            ..Self::at(address.clone())
        };
        service.sentinels.iter().map(sentinel).collect()
    }

    /// The same node, with the server that is its master.
    pub(crate) fn led_by(&self, master: Address) -> Self {
        Self { address: master, ..self.clone() }
    }

    /// Where that is, if it was found out.
    pub(crate) fn master(&self) -> Option<Box<str>> {
        let place = self.address.to_string();
        let is_led = !self.is_to_be_led() && *place != *self.name;
        is_led.then(|| place.into())
    }

    /// Whether one server or another is its master.
    pub(crate) fn fails_over(&self) -> bool {
        self.is_to_be_led() || self.master().is_some()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.address, Address::Cluster(_))
    }

    /// Whether others know where its master is, or its masters are.
    fn is_to_be_led(&self) -> bool {
        matches!(self.address, Address::Cluster(_) | Address::Service(_))
    }

    /// With what is said of all nodes, where its URL says nothing else.
    pub(super) fn with_tls(self, tls: Option<&Tls>) -> Result<Self, ConfigError> {
        Ok(Self { tls: self.tls.map(|own| own.parse(tls)).transpose()?, ..self })
    }
}

/// How the name of one that is a cluster begins.
const CLUSTER: &str = "cluster ";

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::config::Host;

    /// The URL that a name stands for.
    fn url_of(name: &str) -> String {
        match name {
            _ if name.starts_with("unix:/") => name.into(),
            _ if name.contains('/') => format!("redis+sentinel://{name}"),
            _ if name.starts_with(CLUSTER) => name.replace(CLUSTER, "redis+cluster://"),
            _ => format!("redis://{name}"),
        }
    }

    fn assert_name_reads_back(url: &str) {
        if let Ok(node) = url.parse::<NodeConfig>() {
            let again: NodeConfig = url_of(node.name()).parse().expect("a name is a URL");
            assert!(again.address().is_same(node.address()));
            assert_eq!(again.name(), node.name());
            let canonical = node.address().canonical();
            assert_eq!(canonical.canonical(), canonical);
        }
    }

    #[test]
    fn debug_shows_no_secret() {
        for url in ["redis://alice:hunter2@a/3", "unix:/a?user=alice&pass=hunter2"] {
            let node: NodeConfig = url.parse().unwrap();
            for text in [format!("{node:?}"), format!("{node:#?}")] {
                assert!(!text.contains("hunter2") && !text.contains("alice"), "{text}");
                assert!(text.contains("***"), "{text}");
            }
        }
    }

    proptest! {
        #[test]
        fn any_string_is_read_or_refused(url in ".*") {
            assert_name_reads_back(&url);
        }

        #[test]
        fn names_of_tcp_nodes_read_back(
            host in r"[a-zA-Z0-9.-]{1,12}|(0x)?[0-9.]{1,9}|\[[0-9a-f:.]{2,20}(%25[a-z0-9]{1,4})?\]",
            port in "(:[0-9]{1,5})?",
        ) {
            assert_name_reads_back(&format!("redis://{host}{port}"));
        }

        #[test]
        fn names_of_ip_nodes_read_back(ip: IpAddr, port in 1_u16..) {
            let host = if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
            let url = format!("redis://{host}:{port}");
            let node: NodeConfig = url.parse().unwrap();
            prop_assert_eq!(node.address(), &Address::Tcp { host: Host::Ip(ip.to_canonical()), port });
            assert_name_reads_back(&url);
        }

        #[test]
        fn names_of_services_read_back(
            sentinels in r"[a-zA-Z0-9.-]{1,9}(:[0-9]{1,5})?(,[a-z0-9]{1,3}){0,3}",
            service in "[a-zA-Z0-9._-]{1,9}(/[0-9])?",
        ) {
            assert_name_reads_back(&format!("redis+sentinel://{sentinels}/{service}"));
        }

        #[test]
        fn names_of_unix_nodes_read_back(path in "/([a./&@é]|%[0-9A-F]{2}){1,30}") {
            assert_name_reads_back(&format!("unix:{path}"));
        }
    }
}
