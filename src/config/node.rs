//! The configuration of one node: its address, credentials, database and timeouts.

use std::{path::PathBuf, time::Duration};

use super::{
    address::{Address, Service},
    credentials::{Credentials, Secret},
    tls::Tls,
};

/// The address, credentials and settings of one node.
///
/// Parse a `NodeConfig` from a URL, adjust it with its methods, and pass it to
/// [`Builder::node_config`](crate::Builder::node_config).
///
/// # URL format
///
/// | URL | Meaning |
/// |---|---|
/// | `redis://10.0.0.1` | Port 6379, database 0, no password |
/// | `redis://[::1]:6380/2` | IPv6 address, port and database |
/// | `redis://[fe80::1%25eth0]` | Link-local address, with its zone after `%25` |
/// | `redis://user:pass@lock-1.example` | User and password |
/// | `redis://:pass@lock-1.example` | Password only |
/// | `redis://:@lock-1.example` | An empty password counts as none |
/// | `valkey://10.0.0.1` | Same as `redis://` |
/// | `rediss://10.0.0.1?ca=/etc/ca.pem` | TLS, also `valkeys://` (feature `tls-ring`) |
/// | `unix:/run/redis.sock` | Unix socket, also `unix:///run/redis.sock` |
/// | `unix:/run/redis.sock?db=2&user=user&pass=pass` | Unix socket with database and credentials |
/// | `redis://lock-1.example?connect_timeout=3s` | Query parameter |
/// | `redis+sentinel://s1,s2,s3:26380/cache-a/2` | Sentinel service `cache-a`, database 2 |
/// | `redis+cluster://10.0.0.1,10.0.0.2:6380` | Redis Cluster with two seed servers |
///
/// An IPv4 address must have four decimal parts. Short forms such as `127.1` are rejected, because
/// they could hide that two nodes are the same server.
///
/// # Parameters
///
/// Every URL accepts the query parameters `client_name`, `connect_timeout`, `db`, `node_timeout`,
/// `pass`, `password_file` and `user`. Each corresponds to the method of the same name, and `pass`
/// to [`password`](Self::password). TLS URLs also accept `ca`, `pin`, `cert`, `key` and
/// `server_name`. [Durations](crate::parse_duration) need a unit, as in `200ms` or `3s`.
///
/// `startup_quarantine=false` skips the wait for a new server in tests. It makes the default restart
/// guard act like [`AfterChange`](crate::RestartGuard::AfterChange) for this node, so an earlier
/// restart or flush can allow two holders. It does not weaken the other guards.
///
/// Unambiguous spellings of other Redis clients also work: surrounding quotes, `redis+unix://`,
/// `password=`, `username=`, `ssl=true`, `ssl_ca_certs=`, `ssl_cert_reqs=required` and
/// `protocol=3`. Parameters that only tune such a client, like `family` or `pool_size`, are
/// ignored. Options that disable certificate verification are errors. So is a bare `host:port`,
/// because it does not state whether the server expects TLS.
///
/// # Sentinel and Cluster
///
/// A master and its replicas under Redis Sentinel count as one node with one vote. List all of the
/// sentinels, and use the same list on all clients. Their default port is 26379. If the sentinels
/// require authentication, add `sentinel_user`, and `sentinel_pass` or `sentinel_password_file`.
/// See [`RestartGuard`](crate::RestartGuard) for the effect of a failover on locks.
///
/// A Redis Cluster also counts as one node with one vote, regardless of which master stores the
/// lock. The locker discovers the cluster from the seed servers in the URL, so list several that
/// are unlikely to be down at the same time.
///
/// For TLS, use `rediss+sentinel://` or `rediss+cluster://`.
///
/// # Escaping
///
/// Any byte of a user, password, file or socket path, client name or server name can be
/// percent-encoded. Always encode `%`, `#`, `?`, `&`, `@` and whitespace in them. In a user or
/// password, encode `/` and `:` too.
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
///     r#"invalid node URL "redis://***@lock-1:***": the port must be a number from 1 to 65535"#
/// );
/// # Ok::<(), ConfigError>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a `NodeConfig` has no effect until it is passed to `Builder::node_config`"]
#[doc(alias("url", "sentinel"))]
pub struct NodeConfig {
    name: Box<str>,
    address: Address,
    pub(crate) credentials: Credentials,
    /// File to read the password from, as an alternative to the password in `credentials`.
    pub(crate) password_file: Option<PathBuf>,
    /// Credentials for the node's sentinels, if it has any.
    pub(super) sentinel_credentials: Credentials,
    pub(super) sentinel_password_file: Option<PathBuf>,
    /// How long the sentinels have been reporting the server at `address` as the master. Zero if
    /// unknown.
    pub(crate) tenure: Duration,
    pub(crate) db: u32,
    /// TLS settings, or `None` for plain text.
    pub(crate) tls: Option<Tls>,
    /// Whether [`RestartGuard::AfterStart`](crate::RestartGuard::AfterStart) waits for a new server.
    pub(crate) has_startup_quarantine: bool,
    // Per-node overrides. If one is `None`, the builder's setting applies.
    pub(crate) client_name: Option<String>,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) node_timeout: Option<Duration>,
}

impl NodeConfig {
    /// Creates a node at `address` with default settings.
    pub(super) fn new(address: Address) -> Self {
        let name = match &address {
            // One sentinel is enough to identify the service, because service names are unique
            // within a sentinel.
            Address::Service(Service { name, sentinels }) => format!("{}/{name}", sentinels[0]),
            Address::Cluster(seeds) => format!("{CLUSTER_PREFIX}{}", seeds[0]),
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
            has_startup_quarantine: true,
            client_name: None,
            connect_timeout: None,
            node_timeout: None,
        }
    }

    /// Returns the name that identifies this node in errors.
    ///
    /// The name is the address without credentials or database, such as `10.0.0.1:6379`,
    /// `[::1]:6379` or `unix:/run/redis.sock`. Special bytes in a socket path are percent-encoded.
    /// A Sentinel service is named after its first sentinel (`10.0.0.5:26379/cache-a`), and a
    /// cluster after its first seed (`cluster 10.0.0.1:6379`).
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets the ACL user for this node.
    ///
    /// A user requires a [`password`](Self::password) or a [`password_file`](Self::password_file).
    /// The default is the server's `default` user.
    pub fn user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.credentials.user = Credentials::user(user.into());
        self
    }

    /// Sets the password for this node.
    ///
    /// By default, a node without credentials uses those of the [`Builder`](crate::Builder).
    pub fn password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// Sets a file to read the password from, as an alternative to [`password`](Self::password).
    ///
    /// The file is read for each new connection. A thread also reads it once a second, unless it is a
    /// pipe. If the password has changed, open connections log in again, as after
    /// [`set_credentials`](crate::Locker::set_credentials). A `LocalLocker` does so in its next call.
    ///
    /// A byte order mark and trailing line endings are ignored: see [`FileKind`](crate::FileKind). If
    /// reading the file blocks, later connection attempts use the password that was last read.
    ///
    /// By default, no file is used.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password_file = Some(path.into());
        self
    }

    /// Sets the ACL user for this node's sentinels.
    ///
    /// A user requires a [`sentinel_password`](Self::sentinel_password) or a
    /// [`sentinel_password_file`](Self::sentinel_password_file). The default is the `default` user.
    pub fn sentinel_user(mut self, user: impl Into<Vec<u8>>) -> Self {
        self.sentinel_credentials.user = Credentials::user(user.into());
        self
    }

    /// Sets the password for this node's sentinels.
    ///
    /// By default, the locker does not authenticate to sentinels.
    pub fn sentinel_password(mut self, password: impl Into<Vec<u8>>) -> Self {
        self.sentinel_credentials.password = Some(Secret::new(password.into()));
        self
    }

    /// Sets a file to read the sentinels' password from.
    ///
    /// The file is read in the same way as a [`password_file`](Self::password_file). By default, no
    /// file is used.
    pub fn sentinel_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.sentinel_password_file = Some(path.into());
        self
    }

    /// Sets the number of the database that stores the locks.
    ///
    /// All clients must use the same database. The default is 0.
    pub fn db(mut self, db: u32) -> Self {
        self.db = db;
        self
    }

    /// Overrides [`Builder::client_name`](crate::Builder::client_name) for this node.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// Overrides [`Builder::connect_timeout`](crate::Builder::connect_timeout) for this node.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Overrides [`Builder::node_timeout`](crate::Builder::node_timeout) for this node.
    ///
    /// When acquiring a lock, the locker gives all nodes the same time to reply: the longest
    /// timeout of any node. This setting therefore has no effect if another node has a longer
    /// timeout.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.node_timeout = Some(timeout);
        self
    }

    /// Returns `true` if the node has a password for itself or its sentinels. It is for the
    /// environment of `quorlock run`.
    #[cfg(feature = "cli")]
    pub(crate) fn has_password(&self) -> bool {
        self.credentials.password.is_some() || self.sentinel_credentials.password.is_some()
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Returns `true` if the node has a user, password or password file of its own.
    pub(super) fn has_login(&self) -> bool {
        let Credentials { user, password } = &self.credentials;
        user.is_some() || password.is_some() || self.password_file.is_some()
    }

    /// Returns a configuration for connecting to each of this node's sentinels. The list is empty
    /// unless the node is a Sentinel service.
    pub(crate) fn sentinels(&self) -> Vec<Self> {
        let Address::Service(service) = &self.address else {
            return Vec::new();
        };
        let sentinel = |address: &Address| Self {
            credentials: self.sentinel_credentials.clone(),
            password_file: self.sentinel_password_file.clone(),
            tls: self.tls.clone(),
            ..Self::new(address.clone())
        };
        service.sentinels.iter().map(sentinel).collect()
    }

    /// Returns a copy of this node that keeps its name but connects directly to `master`.
    pub(crate) fn with_master(&self, master: Address) -> Self {
        Self { address: master, ..self.clone() }
    }

    /// Returns the address of the master that was discovered for this Sentinel or cluster node and
    /// stored by `with_master`. Returns `None` before that, and for other kinds of node.
    pub(crate) fn master(&self) -> Option<Box<str>> {
        let address = self.address.to_string();
        let is_resolved = !self.needs_discovery() && *address != *self.name;
        is_resolved.then(|| address.into())
    }

    /// Returns `true` for a Sentinel or cluster node, whether or not its master is known yet.
    pub(crate) fn fails_over(&self) -> bool {
        self.needs_discovery() || self.master().is_some()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        matches!(self.address, Address::Cluster(_))
    }

    /// Returns `true` if the address lists sentinels or cluster seeds instead of a master.
    pub(super) fn needs_discovery(&self) -> bool {
        matches!(self.address, Address::Cluster(_) | Address::Service(_))
    }
}

/// Prefix of a cluster node's name.
const CLUSTER_PREFIX: &str = "cluster ";

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::config::Host;

    /// Converts a node name back to a URL.
    fn url_of(name: &str) -> String {
        match name {
            _ if name.starts_with("unix:/") => name.into(),
            _ if name.contains('/') => format!("redis+sentinel://{name}"),
            _ if name.starts_with(CLUSTER_PREFIX) => {
                name.replace(CLUSTER_PREFIX, "redis+cluster://")
            }
            _ => format!("redis://{name}"),
        }
    }

    fn assert_name_round_trips(url: &str) {
        if let Ok(node) = url.parse::<NodeConfig>() {
            let reparsed: NodeConfig =
                url_of(node.name()).parse().expect("a node name should parse as a URL");
            assert!(reparsed.address().is_same(node.address()));
            assert_eq!(reparsed.name(), node.name());
            let canonical = node.address().canonical();
            assert_eq!(canonical.canonical(), canonical);
        }
    }

    #[test]
    fn debug_redacts_credentials() {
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
        fn parsing_never_panics(url in ".*") {
            assert_name_round_trips(&url);
        }

        #[test]
        fn tcp_node_names_round_trip(
            host in r"[a-zA-Z0-9.-]{1,12}|(0x)?[0-9.]{1,9}|\[[0-9a-f:.]{2,20}(%25[a-z0-9]{1,4})?\]",
            port in "(:[0-9]{1,5})?",
        ) {
            assert_name_round_trips(&format!("redis://{host}{port}"));
        }

        #[test]
        fn ip_node_names_round_trip(ip: IpAddr, port in 1_u16..) {
            let host = if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
            let url = format!("redis://{host}:{port}");
            let node: NodeConfig = url.parse().unwrap();
            prop_assert_eq!(node.address(), &Address::Tcp { host: Host::Ip(ip.to_canonical()), port });
            assert_name_round_trips(&url);
        }

        #[test]
        fn sentinel_node_names_round_trip(
            sentinels in r"[a-zA-Z0-9.-]{1,9}(:[0-9]{1,5})?(,[a-z0-9]{1,3}){0,3}",
            service in "[a-zA-Z0-9._-]{1,9}(/[0-9])?",
        ) {
            assert_name_round_trips(&format!("redis+sentinel://{sentinels}/{service}"));
        }

        #[test]
        fn unix_node_names_round_trip(path in "/([a./&@é]|%[0-9A-F]{2}){1,30}") {
            assert_name_round_trips(&format!("unix:{path}"));
        }
    }
}
