//! A configuration that was checked, and the checks: of all but single nodes and the retry policy, which check
//! themselves.
//!
//! [`Builder::parse`] is the one way to a [`Config`], which is never checked again: its nodes are 1 to [`NODES_MAX`]
//! different addresses, and every setting is within its range.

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
    error::{ConfigError, InvalidRequest, NODES_MAX, clipped},
    types::{
        drift::Drift,
        ttl::{Ttl, exceeds_drift, surely_over},
    },
};

/// A configuration without mistakes. See [`Builder`]'s setters for what each part means.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Invariant: 1 to [`NODES_MAX`], no two of them with one canonical address, and each without mistakes of its own.
    pub(crate) nodes: Vec<NodeConfig>,
    pub(crate) ttl: Duration,
    pub(crate) timeout: Duration,
    /// `None` is [`node_timeout`] of each request's ttl.
    node_timeout: Option<Duration>,
    connect_timeout: Duration,
    pub(crate) drift: Drift,
    pub(crate) retry: RetryPolicy,
    pub(crate) recheck: Duration,
    pub(crate) counter_ttl: Duration,
    pub(crate) hand_overs: u32,
    pub(crate) key_prefix: Box<[u8]>,
    client_name: Box<str>,
    /// May be empty.
    pub(crate) label: Box<str>,
    pub(crate) linger: Duration,
    pub(crate) spin: Duration,
    pub(crate) tracking: bool,
    pub(crate) restart_guard: RestartGuard,
    pub(crate) repair: bool,
    /// Invariant: not less than `ttl`.
    pub(crate) ttl_max: Option<Ttl>,
    pub(crate) naming: Naming,
    #[cfg(feature = "tokio")]
    pub(crate) runtime: Option<super::builder::Runtime>,
}

impl Config {
    /// A ttl that somebody asks for.
    pub(crate) fn parse_ttl(&self, ttl: Duration) -> Result<Ttl, InvalidRequest> {
        let parsed = Ttl::parse(ttl, self.drift)?;
        match self.ttl_max {
            Some(max) if parsed.millis() > max.millis() => {
                Err(InvalidRequest::TtlAboveMax { ttl, max: max.duration() })
            }
            _ => Ok(parsed),
        }
    }

    /// How long somebody wants others to be kept from a lock.
    pub(crate) fn parse_at_least(&self, hold: Duration) -> Result<Ttl, InvalidRequest> {
        let max = self.ttl_max.map_or(*Ttl::RANGE.end(), Ttl::duration);
        if hold > max {
            return Err(InvalidRequest::AtLeast(hold));
        }
        Ok(Ttl::covering(hold))
    }

    /// How long nodes may take to answer what is asked about a lock with this ttl: as long as the slowest of them.
    pub(crate) fn node_timeout_for(&self, ttl: Duration) -> Duration {
        let of_all = self.node_timeout.unwrap_or_else(|| node_timeout(ttl));
        let each = self.nodes.iter().map(|node| node.node_timeout.unwrap_or(of_all));
        each.max().unwrap_or(of_all)
    }

    /// How long connecting to a node may take.
    pub(crate) fn connect_timeout_of(&self, node: &NodeConfig) -> Duration {
        node.connect_timeout.unwrap_or(self.connect_timeout)
    }

    /// How long it may take with the slowest of them.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let each = self.nodes.iter().map(|node| self.connect_timeout_of(node));
        each.max().unwrap_or(self.connect_timeout)
    }

    /// The place of the node that is called so.
    pub(crate) fn place_of(&self, name: &str) -> Result<usize, ConfigError> {
        let names: Vec<_> = self.nodes.iter().map(NodeConfig::name).collect();
        names.iter().position(|known| *known == name).ok_or_else(|| {
            let reason = format!("there is no {}, but {}", clipped(name), names.join(", "));
            ConfigError::setting("node", reason)
        })
    }

    pub(crate) fn client_name_at<'a>(&'a self, node: &'a NodeConfig) -> &'a str {
        node.client_name.as_deref().unwrap_or(&self.client_name)
    }

    /// For how long at most a lock may live, whoever holds it, as far as is known.
    pub(crate) fn longest(&self) -> Duration {
        let ttl = self.ttl_max.or_else(|| self.parse_ttl(self.ttl).ok());
        surely_over(ttl.unwrap_or(Ttl::NONE), self.drift)
    }

    /// How long nodes may take to answer the release of a lock that is over, whatever its ttl was.
    pub(crate) fn release_timeout(&self) -> Duration {
        self.node_timeout_for(self.ttl)
    }
}

impl Builder {
    /// Checks everything that can be checked without a connection.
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

/// How long a node may take to answer where nothing was configured.
///
/// A twentieth, so that a round that waits for dead nodes costs at most 5 % of the validity; 5 ms, so that
/// one late wake-up does not fail a healthy node; 50 ms, because no node that is worth waiting for takes
/// longer.
fn node_timeout(ttl: Duration) -> Duration {
    (ttl / 20).clamp(Duration::from_millis(5), Duration::from_millis(50))
}

/// Gives these to each node that has none.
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

/// What a node has for itself is held to what holds for all.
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

/// One that has ended goes on from its node's clock. That is to ask no more of clocks than a node does that was restarted:
/// it stays away until the longest lock is over.
fn parse_counter_ttl(
    counter_ttl: Duration,
    longest: Duration,
    drift: Drift,
) -> Result<Duration, ConfigError> {
    COUNTER_TTL.parse("counter_ttl", counter_ttl)?;
    match Ttl::parse(longest, drift).map(|longest| surely_over(longest, drift)) {
        Ok(over) if counter_ttl < over => {
            let reason =
                format!("{counter_ttl:?} is less than a restarted node stays away, {over:?}");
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

/// A range of durations, both ends included, and how a person writes it.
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

/// From what an event loop can keep to what a caller may be meant to wait for a machine.
const NODE_TIMEOUT: Bounds =
    Bounds { range: Duration::from_millis(1)..=Duration::from_secs(60), text: "1 ms to 60 s" };

/// The same range: the two differ in their defaults only.
const CONNECT_TIMEOUT: Bounds = NODE_TIMEOUT;

/// From what is no storm to what is no ceiling.
const RECHECK: Bounds = Bounds {
    range: Duration::from_millis(10)..=Duration::from_secs(60 * 60),
    text: "10 ms to 1 h",
};

/// From what clocks may differ by on machines that nobody looks after to what is no end.
const COUNTER_TTL: Bounds = Bounds {
    range: Duration::from_secs(60)..=Duration::from_secs(365 * 24 * 60 * 60),
    text: "1 min to 365 days",
};

/// Whoever would wait longer than this does better to sleep.
const SPIN: Bounds = Bounds { range: Duration::ZERO..=Duration::from_millis(1), text: "0 to 1 ms" };

/// With the longest resource this is a key of 5 KiB; a longer prefix is not a prefix.
const KEY_PREFIX_LEN_MAX: usize = 1024;

/// Servers have no limit; this one keeps `CLIENT LIST` readable, and keys small.
const WORD_LEN_MAX: usize = 64;

#[cfg(test)]
mod tests;
