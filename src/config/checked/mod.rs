//! The validated configuration and the validation rules.
//!
//! [`Builder::parse`] is the only way to create a [`Config`]. Other code can therefore assume that
//! it has 1 to [`NODES_MAX`] distinct nodes and that every setting is within its range.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    address::Address,
    builder::Builder,
    credentials::{Credentials, Secret},
    naming::Naming,
    node::NodeConfig,
    restart_guard::RestartGuard,
    retry::RetryPolicy,
    tls::Tls,
};
use crate::{
    error::{ConfigError, InvalidRequest, NODES_MAX, truncated},
    types::{Drift, Ttl, max_lifetime, ttl::exceeds_drift},
};

/// A validated configuration. The setters of [`Builder`] document the fields.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Between 1 and [`NODES_MAX`] valid nodes with distinct canonical addresses.
    pub(crate) nodes: Vec<NodeConfig>,
    pub(crate) ttl: Duration,
    pub(crate) timeout: Duration,
    /// The configured reply timeout. If `None`, [`default_node_timeout`] derives it from each
    /// request's TTL.
    node_timeout: Option<Duration>,
    connect_timeout: Duration,
    pub(crate) drift: Drift,
    pub(crate) retry: RetryPolicy,
    pub(crate) recheck: Duration,
    pub(crate) counter_ttl: Duration,
    pub(crate) hand_overs: u32,
    pub(crate) key_prefix: Box<[u8]>,
    client_name: Box<str>,
    /// The holder label, or an empty string if there is none.
    pub(crate) label: Box<str>,
    pub(crate) linger: Duration,
    pub(crate) spin: Duration,
    pub(crate) tracking: bool,
    pub(crate) restart_guard: RestartGuard,
    pub(crate) repair: bool,
    /// The longest TTL that any client uses, if configured. Never less than `ttl`.
    pub(crate) ttl_max: Option<Ttl>,
    pub(crate) naming: Naming,
    #[cfg(feature = "tokio")]
    pub(crate) runtime: Option<super::builder::Runtime>,
}

impl Config {
    /// Validates a requested TTL against the allowed range, the drift allowance and `ttl_max`.
    pub(crate) fn parse_ttl(&self, ttl: Duration) -> Result<Ttl, InvalidRequest> {
        let parsed = Ttl::parse(ttl, self.drift)?;
        match self.ttl_max {
            Some(max) if parsed.millis() > max.millis() => {
                Err(InvalidRequest::TtlAboveMax { ttl, max: max.duration() })
            }
            _ => Ok(parsed),
        }
    }

    /// Validates the minimum hold time passed to a guard's `at_least` and converts it to a TTL.
    pub(crate) fn parse_at_least(&self, hold: Duration) -> Result<Ttl, InvalidRequest> {
        let max = self.ttl_max.map_or(*Ttl::RANGE.end(), Ttl::duration);
        if hold > max {
            return Err(InvalidRequest::AtLeast(hold));
        }
        Ok(Ttl::round_up(hold))
    }

    /// Returns the reply timeout for a lock with this TTL, which is the longest timeout of any
    /// node.
    pub(crate) fn node_timeout_for(&self, ttl: Duration) -> Duration {
        let shared = self.node_timeout.unwrap_or_else(|| default_node_timeout(ttl));
        let timeouts = self.nodes.iter().map(|node| node.node_timeout.unwrap_or(shared));
        timeouts.max().unwrap_or(shared)
    }

    /// Returns the connect timeout of `node`.
    pub(crate) fn connect_timeout_of(&self, node: &NodeConfig) -> Duration {
        node.connect_timeout.unwrap_or(self.connect_timeout)
    }

    /// Returns the longest connect timeout of any node.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let timeouts = self.nodes.iter().map(|node| self.connect_timeout_of(node));
        timeouts.max().unwrap_or(self.connect_timeout)
    }

    /// Returns the index of the node with this name, or an error that lists the known names.
    pub(crate) fn node_index(&self, name: &str) -> Result<usize, ConfigError> {
        let names: Vec<_> = self.nodes.iter().map(NodeConfig::name).collect();
        names.iter().position(|known| *known == name).ok_or_else(|| {
            let reason = format!("there is no {}, but {}", truncated(name), names.join(", "));
            ConfigError::setting("node", reason)
        })
    }

    /// Returns the connection name to use on `node`.
    pub(crate) fn client_name_of<'a>(&'a self, node: &'a NodeConfig) -> &'a str {
        node.client_name.as_deref().unwrap_or(&self.client_name)
    }

    /// Returns the time after which any client's lock is assumed to have expired: `ttl_max` (or
    /// `ttl` if that is not set) plus the drift allowance.
    pub(crate) fn max_lock_lifetime(&self) -> Duration {
        let ttl = self.ttl_max.or_else(|| self.parse_ttl(self.ttl).ok());
        max_lifetime(ttl.unwrap_or(Ttl::NONE), self.drift)
    }

    /// Returns the reply timeout for releasing a lock that has already ended. It is based on the
    /// locker's default TTL, not on the lock's own.
    pub(crate) fn release_timeout(&self) -> Duration {
        self.node_timeout_for(self.ttl)
    }
}

impl Builder {
    /// Validates all settings that can be checked without a connection.
    pub(crate) fn parse(self) -> Result<Config, ConfigError> {
        Ok(Config {
            nodes: parse_nodes(
                with_credentials(self.nodes?, &self.credentials, self.password_file.as_deref()),
                self.tls.as_ref(),
            )?,
            ttl: TTL.parse("ttl", self.ttl)?,
            timeout: self.timeout,
            node_timeout: self
                .node_timeout
                .map(|timeout| NODE_TIMEOUT.parse("node_timeout", timeout))
                .transpose()?,
            connect_timeout: CONNECT_TIMEOUT.parse("connect_timeout", self.connect_timeout)?,
            drift: parse_drift(self.drift, self.ttl)?,
            retry: self.retry.parse().map_err(|reason| ConfigError::setting("retry", reason))?,
            recheck: RECHECK.parse("recheck", self.recheck)?,
            counter_ttl: parse_counter_ttl(
                self.counter_ttl,
                self.ttl_max.unwrap_or(self.ttl),
                self.drift,
            )?,
            hand_overs: self.hand_overs,
            key_prefix: parse_key_prefix(self.key_prefix)?,
            client_name: parse_client_name(self.client_name)?,
            label: parse_word("label", self.label)?,
            linger: self.linger,
            spin: SPIN.parse("spin", self.spin)?,
            tracking: self.tracking,
            restart_guard: self.restart_guard,
            repair: self.repair,
            ttl_max: self
                .ttl_max
                .map(|max| parse_ttl_max(max, self.ttl, self.drift))
                .transpose()?,
            naming: self.naming,
            #[cfg(feature = "tokio")]
            runtime: self.runtime,
        })
    }
}

/// Returns the reply timeout to use if none is configured.
///
/// One twentieth of the TTL limits the validity lost by waiting for dead nodes to 5%. The 5 ms
/// minimum keeps one late wake-up from failing a healthy node. The 50 ms maximum assumes that a
/// slower node is not worth waiting for.
fn default_node_timeout(ttl: Duration) -> Duration {
    (ttl / 20).clamp(Duration::from_millis(5), Duration::from_millis(50))
}

/// Applies the builder's credentials to each node that has no user, password or password file.
fn with_credentials(
    mut nodes: Vec<NodeConfig>,
    credentials: &Credentials,
    password_file: Option<&Path>,
) -> Vec<NodeConfig> {
    for node in &mut nodes {
        let Credentials { user, password } = &node.credentials;
        if user.is_none() && password.is_none() && node.password_file.is_none() {
            node.credentials = credentials.clone();
            node.password_file = password_file.map(Into::into);
        }
    }
    nodes
}

/// Validates the node count, rejects duplicates, and validates each node's own settings.
fn parse_nodes(nodes: Vec<NodeConfig>, tls: Option<&Tls>) -> Result<Vec<NodeConfig>, ConfigError> {
    if nodes.is_empty() {
        return Err(ConfigError::NoNodes);
    }
    if nodes.len() > NODES_MAX {
        return Err(ConfigError::TooManyNodes(nodes.len()));
    }
    let mut seen = Vec::with_capacity(nodes.len());
    for node in &nodes {
        let address = node.address();
        if seen.iter().any(|known: &&Address| known.is_same(address)) {
            return Err(ConfigError::DuplicateNode(node.name().into()));
        }
        seen.push(address);
    }
    for node in &nodes {
        parse_node(node)
            .map_err(|error| ConfigError::Node { node: node.name().into(), error: error.into() })?;
    }
    let with_tls = |node: NodeConfig| {
        let name = Box::<str>::from(node.name());
        node.with_tls(tls).map_err(|error| ConfigError::Node { node: name, error: error.into() })
    };
    nodes.into_iter().map(with_tls).collect()
}

/// Validates a node's credentials, and its overrides against the same limits as the builder's
/// settings.
fn parse_node(node: &NodeConfig) -> Result<(), ConfigError> {
    parse_login(&node.credentials, &node.password_file, ["password", "password_file"])?;
    let names = ["sentinel_password", "sentinel_password_file"];
    parse_login(&node.sentinel_credentials, &node.sentinel_password_file, names)?;
    if let Some(timeout) = node.connect_timeout {
        CONNECT_TIMEOUT.parse("connect_timeout", timeout)?;
    }
    if let Some(timeout) = node.node_timeout {
        NODE_TIMEOUT.parse("node_timeout", timeout)?;
    }
    node.client_name.clone().map_or(Ok(()), |name| parse_client_name(name).map(drop))
}

/// Rejects a user without a password, an empty password, and a password combined with a password
/// file. `names` holds the names of the password and file settings, for error messages.
fn parse_login(
    Credentials { user, password }: &Credentials,
    file: &Option<PathBuf>,
    names: [&'static str; 2],
) -> Result<(), ConfigError> {
    let is_missing = user.is_some() && password.is_none() && file.is_none();
    if is_missing || password.as_ref().is_some_and(Secret::is_empty) {
        return Err(ConfigError::setting(names[0], "it is missing or empty".into()));
    }
    if file.is_some() && password.is_some() {
        return Err(ConfigError::setting(names[1], "there is a password too".into()));
    }
    Ok(())
}

fn parse_drift(drift: Drift, ttl: Duration) -> Result<Drift, ConfigError> {
    if exceeds_drift(ttl, drift) {
        return Ok(drift);
    }
    let Drift { ppm, constant } = drift;
    let reason = format!("{ppm} ppm and {constant:?} leave no validity of a ttl of {ttl:?}");
    Err(ConfigError::setting("drift", reason))
}

fn parse_ttl_max(max: Duration, ttl: Duration, drift: Drift) -> Result<Ttl, ConfigError> {
    TTL.parse("ttl_max", max)?;
    if max < ttl {
        return Err(ConfigError::setting(
            "ttl_max",
            format!("{max:?} is less than the ttl, {ttl:?}"),
        ));
    }
    Ttl::parse(max, drift).map_err(|error| ConfigError::setting("ttl_max", error.to_string()))
}

/// Validates that fencing counters live at least as long as the restart quarantine.
///
/// An expired counter restarts from the node's clock, like the counter of a restarted node. With
/// this minimum, expiry requires no closer agreement between clocks than a restart does.
fn parse_counter_ttl(
    counter_ttl: Duration,
    longest: Duration,
    drift: Drift,
) -> Result<Duration, ConfigError> {
    COUNTER_TTL.parse("counter_ttl", counter_ttl)?;
    match Ttl::parse(longest, drift).map(|longest| max_lifetime(longest, drift)) {
        Ok(quarantine) if counter_ttl < quarantine => {
            let reason =
                format!("{counter_ttl:?} is less than a restarted node stays away, {quarantine:?}");
            Err(ConfigError::setting("counter_ttl", reason))
        }
        _ => Ok(counter_ttl),
    }
}

fn parse_key_prefix(prefix: Vec<u8>) -> Result<Box<[u8]>, ConfigError> {
    if prefix.len() > KEY_PREFIX_LEN_MAX {
        let reason = format!("{} bytes are too many (at most {KEY_PREFIX_LEN_MAX})", prefix.len());
        return Err(ConfigError::setting("key_prefix", reason));
    }
    Ok(prefix.into_boxed_slice())
}

fn parse_client_name(name: String) -> Result<Box<str>, ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::setting("client_name", format!("{name:?} is empty")));
    }
    parse_word("client_name", name)
}

/// Validates that `word` is short and consists of printable ASCII without spaces.
fn parse_word(setting: &'static str, word: String) -> Result<Box<str>, ConfigError> {
    let reason = if word.len() > WORD_LEN_MAX {
        format!("{} bytes are too many (at most {WORD_LEN_MAX})", word.len())
    } else if !word.bytes().all(|byte| byte.is_ascii_graphic()) {
        format!("{word:?} is not printable ASCII without spaces")
    } else {
        return Ok(word.into_boxed_str());
    };
    Err(ConfigError::setting(setting, reason))
}

/// An inclusive range of durations, with its description for error messages.
struct Bounds {
    range: RangeInclusive<Duration>,
    text: &'static str,
}

impl Bounds {
    fn parse(&self, name: &'static str, value: Duration) -> Result<Duration, ConfigError> {
        if self.range.contains(&value) {
            return Ok(value);
        }
        Err(ConfigError::setting(name, format!("{value:?} is out of range ({})", self.text)))
    }
}

const TTL: Bounds = Bounds { range: Ttl::RANGE, text: "10 ms to 24 h" };

/// The minimum is the event loop's timer resolution. The maximum is the longest plausible wait for
/// a server.
const NODE_TIMEOUT: Bounds =
    Bounds { range: Duration::from_millis(1)..=Duration::from_secs(60), text: "1 ms to 60 s" };

/// The connect timeout has the same range as the node timeout.
const CONNECT_TIMEOUT: Bounds = NODE_TIMEOUT;

/// A shorter recheck interval would flood the nodes, and a longer one would not usefully limit a
/// wait.
const RECHECK: Bounds = Bounds {
    range: Duration::from_millis(10)..=Duration::from_secs(60 * 60),
    text: "10 ms to 1 h",
};

/// The minimum covers the clock skew of poorly maintained machines. The maximum ensures that
/// counters eventually expire.
const COUNTER_TTL: Bounds = Bounds {
    range: Duration::from_secs(60)..=Duration::from_secs(365 * 24 * 60 * 60),
    text: "1 min to 365 days",
};

/// Beyond 1 ms, sleeping is better than spinning.
const SPIN: Bounds = Bounds { range: Duration::ZERO..=Duration::from_millis(1), text: "0 to 1 ms" };

/// Maximum length of the key prefix. With the longest resource name, a key is then 5 KiB.
const KEY_PREFIX_LEN_MAX: usize = 1024;

/// Maximum length of a client name or label. Servers impose no limit, but this one keeps
/// `CLIENT LIST` readable and lock values small.
const WORD_LEN_MAX: usize = 64;

#[cfg(test)]
mod tests;
