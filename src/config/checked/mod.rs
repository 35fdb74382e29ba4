//! The validated configuration and the validation rules.
//!
//! [`Builder::parse`] is the only way to create a [`Config`]. Other code can therefore assume that
//! it has 1 to [`NODES_MAX`] distinct nodes and that every setting is within its range.

use std::{
    ops::{Deref, RangeInclusive},
    path::Path,
    time::Duration,
};

use super::{
    builder::{Builder, DEFAULT_COUNTER_TTL, Options},
    credentials::{Credentials, Secret},
    keep_alive::Upkeep,
    label,
    node::NodeConfig,
    restart_guard::RestartGuard,
    tls::Tls,
};
use crate::{
    error::{ConfigError, InvalidRequest, NODES_MAX},
    text::truncated,
    types::{
        DEFAULT_TTL, Drift, Ttl, max_lifetime, node_timeout::default_node_timeout,
        ttl::exceeds_drift,
    },
};

/// A validated configuration. It dereferences to its [`Options`], which are read-only.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Between 1 and [`NODES_MAX`] valid nodes with distinct canonical addresses.
    pub(crate) nodes: Vec<NodeConfig>,
    /// The TTL of a request that sets none.
    pub(crate) ttl: Duration,
    /// Whether the caller has chosen `ttl`.
    pub(crate) has_explicit_ttl: bool,
    /// The longest TTL that any client uses, if configured. Never less than `ttl`.
    pub(crate) ttl_max: Option<Ttl>,
    /// The label that is stored with each lock to identify its holder. Empty if there is none.
    pub(crate) label: Box<str>,
    /// The longest node timeout that is configured for any node, or zero if there is none.
    explicit_node_timeout: Duration,
    /// Whether any node has no configured node timeout.
    has_default_node_timeout: bool,
    options: Options,
}

impl Deref for Config {
    type Target = Options;

    fn deref(&self) -> &Options {
        &self.options
    }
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

    /// Validates the argument of a guard's `at_least` and converts it to a TTL. `hold` is the time
    /// for which the resource must stay locked even if the guard is released earlier.
    pub(crate) fn parse_at_least(&self, hold: Duration) -> Result<Option<Ttl>, InvalidRequest> {
        if hold > MIN_HOLD_MAX {
            return Err(InvalidRequest::AtLeast(hold));
        }
        Ok((!hold.is_zero()).then(|| Ttl::round_up(hold)))
    }

    /// Returns how long to wait for the nodes' replies about a lock with this TTL. If the nodes
    /// have different timeouts, the longest one applies to all of them. The engine raises the
    /// result for distant nodes that [have no explicit timeout](Self::adapts_timeout).
    pub(crate) fn node_timeout_for(&self, ttl: Duration) -> Duration {
        match self.has_default_node_timeout {
            true => self.explicit_node_timeout.max(default_node_timeout(ttl)),
            false => self.explicit_node_timeout,
        }
    }

    /// Returns `true` if no node timeout is configured for `node`, so that the timeout follows the
    /// node's measured round trip.
    pub(crate) fn adapts_timeout(&self, node: &NodeConfig) -> bool {
        self.node_timeout.or(node.node_timeout).is_none()
    }

    /// Returns `true` if a held lock must outlast the stale-master window to survive a failover,
    /// because no other node can extend it meanwhile.
    pub(crate) fn has_failover_window(&self) -> bool {
        self.restart_guard != RestartGuard::Off
            && matches!(&self.nodes[..], [node] if node.needs_discovery())
    }

    /// Returns this configuration for a locker that cannot extend locks by itself.
    pub(crate) fn without_keep_alive(mut self) -> Self {
        self.options.keep_alive = Upkeep::Off;
        self
    }

    /// Returns the restart guard of `node`.
    pub(crate) fn restart_guard_of(&self, node: &NodeConfig) -> RestartGuard {
        if node.has_startup_quarantine {
            self.restart_guard
        } else {
            self.restart_guard.without_startup()
        }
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
            let reason = format!(
                "{} is not configured; the nodes are {}",
                truncated(name),
                names.join(", ")
            );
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
        max_lifetime(ttl.unwrap_or(Ttl::ZERO), self.drift)
    }

    /// Returns how long to wait for replies to two kinds of release:
    ///
    /// - the release of a lock that has already expired or been lost;
    /// - the release of one resource of a multi-resource lock.
    ///
    /// The timeout is derived from the locker's default TTL, whatever TTL the lock had.
    pub(crate) fn release_timeout(&self) -> Duration {
        self.node_timeout_for(self.ttl)
    }
}

impl Builder {
    /// Validates all settings that can be checked without a connection.
    pub(crate) fn parse(self) -> Result<Config, ConfigError> {
        let Self { nodes, credentials, password_file, tls, ttl, ttl_max, label, mut options } =
            self;
        let mut nodes = nodes?;
        for node in nodes.iter_mut().filter(|node| !node.has_login()) {
            node.credentials = credentials.clone();
            node.password_file = password_file.clone();
        }
        check_nodes(&nodes)?;
        if tls.as_ref().is_some_and(Tls::has_pins) && nodes.iter().all(|node| node.tls.is_none()) {
            let reason = "no node uses TLS; use rediss:// URLs, or remove the pin";
            return Err(ConfigError::setting("pin", reason.into()));
        }
        for node in &mut nodes {
            let merged = node.tls.take().map(|own| own.parse(tls.as_ref())).transpose();
            node.tls = merged.map_err(|error| node_error(node, error))?;
        }

        ttl_max.map_or(Ok(()), |max| TTL.check("ttl_max", max))?;
        let has_explicit_ttl = ttl.is_some();
        let ttl = ttl.unwrap_or_else(|| ttl_max.map_or(DEFAULT_TTL, |max| max.min(DEFAULT_TTL)));
        let drift = options.drift;
        TTL.check("ttl", ttl)?;
        if let Some(timeout) = options.node_timeout {
            TIMEOUT.check("node_timeout", timeout)?;
        }
        TIMEOUT.check("connect_timeout", options.connect_timeout)?;
        check_drift(drift, ttl)?;
        options.retry.parse().map_err(|reason| ConfigError::setting("retry", reason))?;
        RECHECK.check("recheck", options.recheck)?;
        options.counter_ttl =
            parse_counter_ttl(options.counter_ttl, ttl_max.unwrap_or(ttl), drift)?;
        check_len("key_prefix", options.key_prefix.len(), KEY_PREFIX_LEN_MAX)?;
        check_client_name(&options.client_name)?;
        let label = label.unwrap_or_else(label::of_process);
        check_word("label", &label, LABEL_LEN_MAX)?;
        SPIN.check("spin", options.spin)?;
        let ttl_max = ttl_max.map(|max| parse_ttl_max(max, ttl, drift)).transpose()?;
        let timeouts = || nodes.iter().map(|node| node.node_timeout.or(options.node_timeout));
        let explicit_node_timeout = timeouts().flatten().max().unwrap_or_default();
        let has_default_node_timeout = timeouts().any(|timeout| timeout.is_none());
        let config = Config {
            nodes,
            ttl,
            has_explicit_ttl,
            ttl_max,
            label,
            explicit_node_timeout,
            has_default_node_timeout,
            options,
        };
        if let Upkeep::Requested(keep_alive) = config.keep_alive {
            let parsed = config.parse_ttl(ttl).and_then(|ttl| keep_alive.parse(ttl, drift));
            parsed.map_err(|error| ConfigError::setting("keep_alive", error.to_string()))?;
        }
        Ok(config)
    }
}

/// Validates the node count, rejects duplicates, and validates each node's own settings.
fn check_nodes(nodes: &[NodeConfig]) -> Result<(), ConfigError> {
    if nodes.is_empty() {
        return Err(ConfigError::NoNodes);
    }
    if nodes.len() > NODES_MAX {
        return Err(ConfigError::TooManyNodes(nodes.len()));
    }
    for (index, node) in nodes.iter().enumerate() {
        if nodes[..index].iter().any(|earlier| earlier.address().is_same(node.address())) {
            return Err(ConfigError::DuplicateNode(node.name().into()));
        }
    }
    nodes.iter().try_for_each(|node| check_node(node).map_err(|error| node_error(node, error)))
}

/// Wraps `error` in an error that names the misconfigured `node`.
fn node_error(node: &NodeConfig, error: ConfigError) -> ConfigError {
    ConfigError::Node { node: node.name().into(), error: error.into() }
}

/// Validates the settings given for one node: its credentials, timeouts and client name. Each has
/// the same limits as the corresponding setting on the builder.
fn check_node(node: &NodeConfig) -> Result<(), ConfigError> {
    check_login(&node.credentials, node.password_file.as_deref(), ["password", "password_file"])?;
    let names = ["sentinel_password", "sentinel_password_file"];
    check_login(&node.sentinel_credentials, node.sentinel_password_file.as_deref(), names)?;
    if let Some(timeout) = node.connect_timeout {
        TIMEOUT.check("connect_timeout", timeout)?;
    }
    if let Some(timeout) = node.node_timeout {
        TIMEOUT.check("node_timeout", timeout)?;
    }
    node.client_name.as_deref().map_or(Ok(()), check_client_name)
}

/// Rejects a user without a password, an empty password, and a password combined with a password
/// file. The last argument holds the names of the two settings, for error messages.
fn check_login(
    credentials: &Credentials,
    file: Option<&Path>,
    [password_setting, file_setting]: [&'static str; 2],
) -> Result<(), ConfigError> {
    let password = credentials.password.as_ref();
    if credentials.lacks_password(file) || password.is_some_and(Secret::is_empty) {
        return Err(ConfigError::setting(
            password_setting,
            "the password is missing or empty".into(),
        ));
    }
    if file.is_some() && password.is_some() {
        return Err(ConfigError::setting(
            file_setting,
            "a password is set too; use only one of them".into(),
        ));
    }
    Ok(())
}

fn check_drift(drift: Drift, ttl: Duration) -> Result<(), ConfigError> {
    if exceeds_drift(ttl, drift) {
        return Ok(());
    }
    let Drift { ppm, constant } = drift;
    let reason = format!("{ppm} ppm plus {constant:?} uses up the whole ttl of {ttl:?}");
    Err(ConfigError::setting("drift", reason))
}

fn parse_ttl_max(max: Duration, ttl: Duration, drift: Drift) -> Result<Ttl, ConfigError> {
    if max < ttl {
        let reason = format!("{max:?} is less than the ttl, {ttl:?}");
        return Err(ConfigError::setting("ttl_max", reason));
    }
    Ttl::parse(max, drift).map_err(|error| ConfigError::setting("ttl_max", error.to_string()))
}

/// Returns the TTL of the fencing counters, which must be at least as long as the restart quarantine.
/// The default is raised to that time, and any other shorter value is an error.
///
/// A node loses a counter if the counter expires or the node restarts. It then starts a new counter
/// at its wall-clock time, so tokens keep increasing only if the nodes' clocks roughly agree. The
/// tolerated clock skew depends on the quarantine after a restart, and on `counter_ttl` after an
/// expiry. This check ensures that the second tolerance is no smaller than the first.
fn parse_counter_ttl(
    counter_ttl: Duration,
    longest: Duration,
    drift: Drift,
) -> Result<Duration, ConfigError> {
    COUNTER_TTL.check("counter_ttl", counter_ttl)?;
    match Ttl::parse(longest, drift).map(|longest| max_lifetime(longest, drift)) {
        Ok(quarantine) if counter_ttl == DEFAULT_COUNTER_TTL => Ok(counter_ttl.max(quarantine)),
        Ok(quarantine) if counter_ttl < quarantine => {
            let reason =
                format!("{counter_ttl:?} is shorter than the restart quarantine, {quarantine:?}");
            Err(ConfigError::setting("counter_ttl", reason))
        }
        _ => Ok(counter_ttl),
    }
}

fn check_len(setting: &'static str, len: usize, max: usize) -> Result<(), ConfigError> {
    if len <= max {
        return Ok(());
    }
    Err(ConfigError::setting(setting, format!("the value is {len} bytes long (at most {max})")))
}

fn check_client_name(name: &str) -> Result<(), ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::setting("client_name", format!("{name:?} is empty")));
    }
    check_word("client_name", name, CLIENT_NAME_LEN_MAX)
}

/// Validates that `word` has at most `len_max` bytes of printable ASCII without spaces.
fn check_word(setting: &'static str, word: &str, len_max: usize) -> Result<(), ConfigError> {
    check_len(setting, word.len(), len_max)?;
    if word.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(ConfigError::setting(setting, format!("{word:?} must be printable ASCII without spaces")))
}

/// An inclusive range of durations, with its description for error messages.
struct Bounds {
    range: RangeInclusive<Duration>,
    text: &'static str,
}

impl Bounds {
    fn check(&self, name: &'static str, value: Duration) -> Result<(), ConfigError> {
        if self.range.contains(&value) {
            return Ok(());
        }
        Err(ConfigError::setting(name, format!("{value:?} is out of range ({})", self.text)))
    }
}

const TTL: Bounds = Bounds { range: Ttl::RANGE, text: "10 ms to 24 h" };

/// The range of the node and connect timeouts. The minimum is the event loop's timer resolution.
/// The maximum is the longest plausible wait for a server.
const TIMEOUT: Bounds =
    Bounds { range: Duration::from_millis(1)..=Duration::from_secs(60), text: "1 ms to 60 s" };

/// The range of the interval at which a waiter rechecks a lock in case it missed a notification. A
/// shorter interval would flood the nodes, and a longer one would not usefully limit the wait.
const RECHECK: Bounds =
    Bounds { range: Duration::from_millis(10)..=Duration::from_hours(1), text: "10 ms to 1 h" };

/// The allowed range of `counter_ttl`, after which a counter that generates fencing tokens expires.
///
/// This TTL must exceed the clock skew between nodes, so the minimum covers the skew of poorly
/// maintained machines. The maximum ensures that counters eventually expire.
const COUNTER_TTL: Bounds = Bounds {
    range: Duration::from_mins(1)..=Duration::from_hours(365 * 24),
    text: "1 min to 365 days",
};

/// The range of the time for which a thread busy-polls for replies. Beyond 1 ms, sleeping is better
/// than spinning.
const SPIN: Bounds = Bounds { range: Duration::ZERO..=Duration::from_millis(1), text: "0 to 1 ms" };

/// The longest minimum hold time, which is enough for a monthly job. `ttl_max` does not apply,
/// because no guard relies on a lock after its release.
const MIN_HOLD_MAX: Duration = Duration::from_hours(31 * 24);

/// Maximum length of the key prefix. With the longest resource name, a key is then 5 KiB.
const KEY_PREFIX_LEN_MAX: usize = 1024;

/// Maximum length of a client name. Servers impose no limit, but this one keeps `CLIENT LIST`
/// readable.
const CLIENT_NAME_LEN_MAX: usize = 64;

/// Maximum length of a label: a DNS name of 253 bytes, a colon and a port.
const LABEL_LEN_MAX: usize = 259;

#[cfg(test)]
mod tests;
