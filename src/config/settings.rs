//! The serializable form of the configuration, for configuration files.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

#[cfg(feature = "tls")]
use super::tls::Tls;
use super::{
    builder::{Builder, Options},
    keep_alive::{KeepAlive, Upkeep},
    node::NodeConfig,
    restart_guard::RestartGuard,
    retry::RetryPolicy,
};
use crate::types::{DEFAULT_TTL, Drift, Fencing};

/// Locker settings that can be loaded from a configuration file with serde.
///
/// Every field is optional. Converting to a [`Builder`] applies the builder's default to each
/// missing field, and unknown fields are rejected. A [duration](crate::parse_duration) is a string
/// such as `"200ms"` or `"1m30s"`, or a number of seconds. Nodes are URLs, and serializing them
/// omits their user and password.
///
/// # Examples
///
/// ```
/// use quorlock::{Builder, Settings};
///
/// let settings: Settings = toml::from_str(
///     r#"
///     nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]
///     password_file = "/run/secrets/redis"
///     ttl = "30s"
///     "#,
/// )?;
/// let builder = Builder::from(settings);
/// # let _ = builder;
/// # Ok::<(), toml::de::Error>(())
/// ```
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The node URLs. See [`Builder::nodes`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeConfig>,
    /// Named groups of nodes for a [`ShardedBuilder`](crate::ShardedBuilder), as an alternative to
    /// `nodes`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Vec<NodeConfig>>,
    /// The PEM file of trusted certificate authorities. See [`Tls::ca`]. Defaults to the system's
    /// root certificates.
    #[cfg(feature = "tls")]
    pub ca: Option<PathBuf>,
    /// The PEM file of the client certificate. See [`Tls::cert`]. Defaults to none.
    #[cfg(feature = "tls")]
    pub cert: Option<PathBuf>,
    /// The connection name. See [`Builder::client_name`]. Defaults to `quorlock`.
    pub client_name: Option<String>,
    /// The time limit for connecting. See [`Builder::connect_timeout`]. Defaults to 1 s.
    #[serde(with = "time")]
    pub connect_timeout: Option<Duration>,
    /// How long the nodes keep an unused fencing token counter. See [`Builder::counter_ttl`].
    /// Defaults to 10 minutes, or the restart quarantine if that is longer.
    #[serde(with = "time")]
    pub counter_ttl: Option<Duration>,
    /// The constant part of the [`Drift`] allowance. Defaults to 2 ms.
    #[serde(with = "time")]
    pub drift_constant: Option<Duration>,
    /// The proportional part of the [`Drift`] allowance, in parts per million of the TTL. Defaults
    /// to 10,000 (1%).
    pub drift_ppm: Option<u32>,
    /// How many times in a row a lock may pass directly to another waiter on the same locker. See
    /// [`Builder::hand_overs`]. Defaults to 7.
    pub hand_overs: Option<u32>,
    /// The PEM file of the client certificate's private key. See [`Tls::cert`]. Defaults to none.
    #[cfg(feature = "tls")]
    pub key: Option<PathBuf>,
    /// The prefix of all keys. See [`Builder::key_prefix`]. Defaults to none.
    pub key_prefix: Option<String>,
    /// The label that is stored with each lock to identify its holder. See [`Builder::label`].
    /// Defaults to `HOST:PID`.
    pub label: Option<String>,
    /// How long a dropped locker waits for the nodes to acknowledge pending releases. See
    /// [`Builder::linger`]. Defaults to 100 ms.
    #[serde(with = "time")]
    pub linger: Option<Duration>,
    /// The time that a node has to reply. See [`Builder::node_timeout`]. Defaults to one twentieth
    /// of the TTL, clamped to between 5 ms and 50 ms, and longer for distant nodes.
    #[serde(with = "time")]
    pub node_timeout: Option<Duration>,
    /// The file that contains the password. See [`Builder::password_file`]. Defaults to none.
    pub password_file: Option<PathBuf>,
    /// The SHA-256 fingerprints of the accepted server certificates, as one string or a list. See
    /// [`Tls::pin`]. Defaults to none.
    #[cfg(feature = "tls")]
    #[serde(deserialize_with = "pins::deserialize")]
    pub pin: Option<Vec<String>>,
    /// How often a caller that waits for a lock checks it, in case a notification was missed. See
    /// [`Builder::recheck`]. Defaults to 5 s.
    #[serde(with = "time")]
    pub recheck: Option<Duration>,
    /// Whether held locks are restored on nodes that lack them. See [`Builder::repair`]. Defaults
    /// to `true`.
    pub repair: Option<bool>,
    /// The policy for restarted nodes. See [`RestartGuard`]. Defaults to `"after-change"`.
    pub restart_guard: Option<RestartGuard>,
    /// Whether retries back off exponentially. See [`RetryPolicy::growing`]. Defaults to `false`.
    pub retry_grows: Option<bool>,
    /// The maximum delay of the [`RetryPolicy`]. Defaults to 250 ms.
    #[serde(with = "time")]
    pub retry_max: Option<Duration>,
    /// The minimum delay of the [`RetryPolicy`]. Defaults to 50 ms.
    #[serde(with = "time")]
    pub retry_min: Option<Duration>,
    /// The name expected in server certificates. See [`Tls::server_name`]. Defaults to the host
    /// that the locker connects to.
    #[cfg(feature = "tls")]
    pub server_name: Option<String>,
    /// The time to busy-poll for replies. See [`Builder::spin`]. Defaults to zero.
    #[serde(with = "time")]
    pub spin: Option<Duration>,
    /// The time to wait for a contended lock. See [`Builder::timeout`]. Defaults to 45 s.
    #[serde(with = "time")]
    pub timeout: Option<Duration>,
    /// Whether callers that wait for a lock are notified by the nodes instead of polling. See
    /// [`Builder::tracking`]. Defaults to `true`.
    pub tracking: Option<bool>,
    /// The time to live of a lock. See [`Builder::ttl`]. Defaults to 15 s, or `ttl_max` if that is
    /// shorter.
    #[serde(with = "time")]
    pub ttl: Option<Duration>,
    /// The longest TTL that any client uses. See [`Builder::ttl_max`]. Defaults to the longest TTL
    /// that this locker has requested.
    #[serde(with = "time")]
    pub ttl_max: Option<Duration>,
    /// The ACL user. See [`Builder::user`]. Defaults to the server's `default` user.
    pub user: Option<String>,
    /// Whether callers that wait for a lock are served in order by a queue on the nodes. See
    /// [`Builder::wait_queue`]. Defaults to `true`.
    pub wait_queue: Option<bool>,
    /// How long a released lock may be kept for reuse. See [`Builder::lease_cache`]. Defaults to zero.
    #[serde(with = "time")]
    pub lease_cache: Option<Duration>,
    /// Whether locks are extended automatically. See [`KeepAlive`]. Defaults to `true`, except for a
    /// `LocalLocker`.
    pub keep_alive: Option<bool>,
    /// The fencing mode: `"off"`, `"confirmed"` or `"one-round-trip"`. See [`Builder::fencing`].
    /// Defaults to `"off"`.
    pub fencing: Option<Fencing>,
}

impl Settings {
    /// Returns settings that state the defaults of [`Builder`] explicitly.
    ///
    /// Fields without a fixed default, such as `node_timeout`, stay `None`. In contrast,
    /// [`Settings::default`] leaves every field unset. Because `ttl` is explicit here, a shorter
    /// `ttl_max` does not lower it.
    pub fn defaults() -> Self {
        let options = Builder::new().options;
        let drift = options.drift;
        let retry = options.retry;
        Self {
            client_name: Some(options.client_name.into()),
            connect_timeout: Some(options.connect_timeout),
            counter_ttl: Some(options.counter_ttl),
            drift_constant: Some(drift.constant),
            drift_ppm: Some(drift.ppm),
            hand_overs: Some(options.hand_overs),
            lease_cache: Some(options.lease_cache),
            fencing: Some(options.fencing),
            linger: Some(options.linger),
            recheck: Some(options.recheck),
            repair: Some(options.repair),
            restart_guard: Some(options.restart_guard),
            retry_grows: Some(retry.grows),
            retry_max: Some(retry.max),
            retry_min: Some(retry.min),
            spin: Some(options.spin),
            timeout: Some(options.timeout),
            tracking: Some(options.tracking),
            ttl: Some(DEFAULT_TTL),
            wait_queue: Some(options.wait_queue),
            ..Self::default()
        }
    }

    /// Merges two sets of settings, taking each field from `others` if it is unset in `self`.
    ///
    /// `nodes` and `groups` count as one setting: if `self` has either, both come from `self`.
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        let has_nodes = !self.nodes.is_empty() || !self.groups.is_empty();
        let (nodes, groups) =
            if has_nodes { (self.nodes, self.groups) } else { (others.nodes, others.groups) };
        Self {
            nodes,
            groups,
            #[cfg(feature = "tls")]
            ca: self.ca.or(others.ca),
            #[cfg(feature = "tls")]
            cert: self.cert.or(others.cert),
            client_name: self.client_name.or(others.client_name),
            connect_timeout: self.connect_timeout.or(others.connect_timeout),
            counter_ttl: self.counter_ttl.or(others.counter_ttl),
            drift_constant: self.drift_constant.or(others.drift_constant),
            drift_ppm: self.drift_ppm.or(others.drift_ppm),
            fencing: self.fencing.or(others.fencing),
            hand_overs: self.hand_overs.or(others.hand_overs),
            keep_alive: self.keep_alive.or(others.keep_alive),
            #[cfg(feature = "tls")]
            key: self.key.or(others.key),
            key_prefix: self.key_prefix.or(others.key_prefix),
            label: self.label.or(others.label),
            lease_cache: self.lease_cache.or(others.lease_cache),
            linger: self.linger.or(others.linger),
            node_timeout: self.node_timeout.or(others.node_timeout),
            password_file: self.password_file.or(others.password_file),
            #[cfg(feature = "tls")]
            pin: self.pin.or(others.pin),
            recheck: self.recheck.or(others.recheck),
            repair: self.repair.or(others.repair),
            restart_guard: self.restart_guard.or(others.restart_guard),
            retry_grows: self.retry_grows.or(others.retry_grows),
            retry_max: self.retry_max.or(others.retry_max),
            retry_min: self.retry_min.or(others.retry_min),
            #[cfg(feature = "tls")]
            server_name: self.server_name.or(others.server_name),
            spin: self.spin.or(others.spin),
            timeout: self.timeout.or(others.timeout),
            tracking: self.tracking.or(others.tracking),
            ttl: self.ttl.or(others.ttl),
            ttl_max: self.ttl_max.or(others.ttl_max),
            user: self.user.or(others.user),
            wait_queue: self.wait_queue.or(others.wait_queue),
        }
    }
}

impl From<Settings> for Builder {
    /// Creates a builder from the settings, ignoring `groups`.
    fn from(settings: Settings) -> Self {
        let default = Self::new().options;
        let drift = default.drift;
        let retry = default.retry;
        let options = Options {
            timeout: settings.timeout.unwrap_or(default.timeout),
            node_timeout: settings.node_timeout,
            connect_timeout: settings.connect_timeout.unwrap_or(default.connect_timeout),
            drift: Drift::new(
                settings.drift_ppm.unwrap_or(drift.ppm),
                settings.drift_constant.unwrap_or(drift.constant),
            ),
            retry: RetryPolicy {
                min: settings.retry_min.unwrap_or(retry.min),
                max: settings.retry_max.unwrap_or(retry.max),
                grows: settings.retry_grows.unwrap_or(retry.grows),
            },
            key_prefix: settings.key_prefix.unwrap_or_default().into_bytes().into(),
            client_name: settings.client_name.map_or(default.client_name, Into::into),
            linger: settings.linger.unwrap_or(default.linger),
            spin: settings.spin.unwrap_or(default.spin),
            tracking: settings.tracking.unwrap_or(default.tracking),
            restart_guard: settings.restart_guard.unwrap_or(default.restart_guard),
            repair: settings.repair.unwrap_or(default.repair),
            recheck: settings.recheck.unwrap_or(default.recheck),
            counter_ttl: settings.counter_ttl.unwrap_or(default.counter_ttl),
            hand_overs: settings.hand_overs.unwrap_or(default.hand_overs),
            lease_cache: settings.lease_cache.unwrap_or(default.lease_cache),
            keep_alive: match settings.keep_alive {
                Some(true) => Upkeep::Requested(KeepAlive::default()),
                Some(false) => Upkeep::Off,
                None => default.keep_alive,
            },
            fencing: settings.fencing.unwrap_or(default.fencing),
            wait_queue: settings.wait_queue.unwrap_or(default.wait_queue),
            ..default
        };
        #[cfg(feature = "tls")]
        let tls = Tls::from_files(settings.ca, settings.cert, settings.key, settings.server_name);
        #[cfg(feature = "tls")]
        let tls = match settings.pin {
            // An empty list becomes an empty pin, which is an error, instead of turning pinning off.
            Some(pins) => Some(tls.unwrap_or_default().pin(pins.join(","))),
            None => tls,
        };
        let builder = Self {
            nodes: Ok(settings.nodes),
            password_file: settings.password_file,
            label: settings.label.map(Into::into),
            #[cfg(feature = "tls")]
            tls,
            ttl: settings.ttl,
            ttl_max: settings.ttl_max,
            options,
            ..Self::new()
        };
        builder.user(settings.user.unwrap_or_default())
    }
}

impl<'de> Deserialize<'de> for NodeConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Url;
        impl de::Visitor<'_> for Url {
            type Value = NodeConfig;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a node URL")
            }

            fn visit_str<E: de::Error>(self, url: &str) -> Result<NodeConfig, E> {
                url.parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Url)
    }
}

impl Serialize for NodeConfig {
    /// Serializes the node as a URL without its user and password.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Serde adapter for one certificate fingerprint or a list of them.
#[cfg(feature = "tls")]
mod pins {
    use serde::{Deserialize, Deserializer};

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a fingerprint in quotes, or a list of them")]
    enum Pins {
        One(String),
        Several(Vec<String>),
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Vec<String>>, D::Error> {
        if !deserializer.is_human_readable() {
            return Option::deserialize(deserializer);
        }
        Ok(Option::deserialize(deserializer)?.map(|pins| match pins {
            Pins::One(pin) => vec![pin],
            Pins::Several(pins) => pins,
        }))
    }
}

/// Serde adapter for optional durations, which are strings such as `"200ms"` or numbers of seconds.
mod time {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use crate::config::parse_duration;

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a duration such as \"30s\", or a number of seconds")]
    enum Written {
        Text(String),
        Seconds(f64),
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Duration>, D::Error> {
        // A binary format may not record the type of a value, so it always stores a string.
        let text = match deserializer.is_human_readable() {
            true => Option::deserialize(deserializer)?.map(|written| match written {
                Written::Text(text) => text,
                Written::Seconds(seconds) => seconds.to_string(),
            }),
            false => Option::deserialize(deserializer)?,
        };
        text.map(|text| parse_duration(&text).map_err(D::Error::custom)).transpose()
    }

    #[allow(clippy::ref_option)] // serde requires this signature
    pub(super) fn serialize<S: Serializer>(
        time: &Option<Duration>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        time.map(|time| format!("{time:?}")).serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = r#"nodes = ["redis://a:6379", "unix:/run/a%25b?db=2&client_name=me%26&connect_timeout=3s&node_timeout=1.5ms"]
client_name = "me"
connect_timeout = "2s"
counter_ttl = "60s"
drift_constant = "3ms"
drift_ppm = 7
fencing = "one-round-trip"
hand_overs = 3
keep_alive = true
key_prefix = "p/"
label = "a@b:7"
lease_cache = "500ms"
linger = "0ns"
node_timeout = "40ms"
password_file = "/run/secret"
recheck = "7s"
repair = true
restart_guard = "trust-persisted"
retry_grows = true
retry_max = "90s"
retry_min = "1.5s"
spin = "50\u00b5s"
timeout = "0ns"
tracking = false
ttl = "20s"
ttl_max = "50s"
user = "ann"
wait_queue = false
"#;

    #[test]
    fn every_setting_round_trips() {
        let settings: Settings = toml::from_str(ALL).unwrap();
        let written = toml::to_string(&settings).unwrap();
        let plain = |text: &str| text.parse::<toml::Table>().unwrap();
        assert_eq!(plain(&written), plain(ALL));
        for merged in
            [settings.clone().or(Settings::default()), Settings::default().or(settings.clone())]
        {
            assert_eq!(plain(&toml::to_string(&merged).unwrap()), plain(ALL));
        }
        // `or` prefers the fields of `self`, and the builder receives them.
        let others: Settings = toml::from_str("ttl = '1s'\nnodes = ['redis://b']").unwrap();
        let config = Builder::from(settings.clone().or(others.clone())).parse().unwrap();
        assert_eq!((config.ttl, config.nodes.len()), (Duration::from_secs(20), 2));
        assert_eq!((config.drift.ppm, &*config.key_prefix), (7, &b"p/"[..]));
        assert_eq!(config.restart_guard, RestartGuard::TrustPersisted);
        assert!(!config.wait_queue);
        assert_eq!(
            (config.keep_alive, config.fencing),
            (Upkeep::Requested(KeepAlive::default()), Fencing::OneRoundTrip)
        );
        let empty = Settings::default().or(others.clone()).or(settings);
        assert_eq!((empty.ttl, empty.nodes.len()), (others.ttl, 1));
        assert_eq!(
            (empty.user.as_deref(), empty.spin),
            (Some("ann"), Some(Duration::from_micros(50)))
        );
    }

    #[test]
    fn durations_are_strings_or_numbers_of_seconds() {
        for value in ["'1m30s'", "'90'", "90", "90.0"] {
            let settings: Settings = toml::from_str(&format!("ttl = {value}")).unwrap();
            assert_eq!(settings.ttl, Some(Duration::from_secs(90)), "{value}");
        }
        for value in ["-1", "nan", "inf", "true", "[1]"] {
            let error = toml::from_str::<Settings>(&format!("ttl = {value}")).unwrap_err();
            assert!(error.message().starts_with("expected a duration"), "{error}");
        }
        let json: Settings = serde_json::from_str(r#"{"ttl": 0.5, "spin": null}"#).unwrap();
        assert_eq!((json.ttl, json.spin), (Some(Duration::from_millis(500)), None));
    }

    #[test]
    #[cfg(feature = "tls")]
    fn pins_reach_the_node() {
        let [a, b] = ["AA", "BB"].map(|byte| byte.repeat(32));
        let node = |text: String| {
            let settings: Settings = toml::from_str(&text).unwrap();
            let settings = toml::from_str(&toml::to_string(&settings).unwrap()).unwrap();
            let config = Builder::from(Settings::default().or(settings)).parse().unwrap();
            config.nodes[0].to_string().to_ascii_uppercase()
        };
        let both = format!("REDISS://A:6379?PIN={a}&PIN={b}");
        assert_eq!(node(format!("nodes = ['rediss://a']\npin = ['{a}', '{b}']")), both);
        assert_eq!(node(format!("nodes = ['rediss://a']\npin = '{a},{b}'")), both);
        assert_eq!(node(format!("nodes = ['rediss://a?pin={a}&pin={b}']")), both);
    }

    #[test]
    fn defaults_match_the_builder() {
        let plain = |builder: Builder| format!("{builder:?}");
        assert_eq!(
            plain(Builder::from(Settings::defaults())),
            plain(Builder::new().ttl(DEFAULT_TTL))
        );
        assert_eq!(plain(Builder::from(Settings::default())), plain(Builder::new()));
    }

    #[test]
    fn serialization_omits_credentials() {
        let url = "redis://ann:hunter2@a/3";
        let settings: Settings = toml::from_str(&format!("nodes = ['{url}']")).unwrap();
        let written = toml::to_string(&settings).unwrap() + &format!("{settings:?}");
        assert!(!written.contains("hunter2") && !written.contains("ann"), "{written}");
        let error = toml::from_str::<Settings>("nodes = ['redis://:hunter2@a:x']").unwrap_err();
        assert!(!error.message().contains("hunter2"), "{error}");
    }
}
