//! The builder for a [`ShardedLocker`](crate::ShardedLocker), and the validation of its groups.

use std::collections::BTreeMap;

use super::rendezvous::{self, choose};
use crate::{
    config::{Builder, Config},
    error::ConfigError,
    inspect::status::NodeStatus,
};

/// A builder for a [`ShardedLocker`](crate::ShardedLocker).
///
/// It collects the groups of nodes and the settings that all groups share. Configuration errors are
/// reported when you connect.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::{Builder, ShardedLocker};
///
/// let builder = ShardedLocker::builder()
///     .settings(Builder::new().ttl(Duration::from_secs(30)).key_prefix("billing/"))
///     .group("a", ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
///     .group("b", ["redis://10.0.0.1", "redis://10.0.1.2", "redis://10.0.1.3"]);
///
/// let error = builder.connect().unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     r#"node 10.0.0.1:6379 is in groups "a" and "b"; remove it from one"#,
/// );
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until a locker is connected from it"]
pub struct ShardedBuilder {
    settings: Builder,
    /// Each group's name, and a builder that is used only for its nodes.
    groups: Vec<(String, Builder)>,
}

/// The name and validated configuration of one group.
pub(super) struct ParsedGroup {
    pub(super) name: Box<str>,
    pub(super) config: Config,
}

impl Default for ShardedBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl ShardedBuilder {
    /// Creates a builder with default settings and no groups.
    pub fn new() -> Self {
        Self { settings: Builder::default(), groups: Vec::new() }
    }

    /// Adds a group of 1 to 15 nodes, with URLs in the format of [`Builder::node`].
    ///
    /// The name must not be empty. The group names alone determine which resources belong to which
    /// group. The node addresses and the order of groups and nodes have no effect.
    #[doc(alias = "shard")]
    pub fn group(
        mut self,
        name: impl Into<String>,
        urls: impl IntoIterator<Item: AsRef<str>>,
    ) -> Self {
        self.groups.push((name.into(), Builder::new().nodes(urls)));
        self
    }

    /// Sets the options for all groups, such as the TTL, timeouts, drift and key prefix.
    ///
    /// The default is [`Builder::new`]. `settings` must not contain nodes, because they would
    /// belong to no group.
    pub fn settings(mut self, settings: Builder) -> Self {
        self.settings = settings;
        self
    }

    /// Returns the state of `resource` on each node of the group that it belongs to. See
    /// [`Builder::status`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Builder::status`], and fails if any other group is
    /// misconfigured.
    ///
    /// # Blocking
    ///
    /// Blocks until the group's nodes have replied, like [`Builder::status`].
    pub fn status(self, resource: impl AsRef<[u8]>) -> Result<Vec<NodeStatus>, ConfigError> {
        self.builder_of(&resource)?.status(resource)
    }

    /// Returns a [`Builder`] with the shared settings and only the nodes of `resource`'s group.
    ///
    /// A process that locks a single resource can use this to avoid connecting to every group.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if any group is misconfigured.
    pub fn builder_of(self, resource: impl AsRef<[u8]>) -> Result<Builder, ConfigError> {
        self.clone().parse()?;
        let (_, nodes) = self.choose(resource.as_ref()).ok_or(ConfigError::NoGroups)?;
        Ok(nodes.clone().with_settings_of(&self.settings))
    }

    /// Returns the name of the group that `resource` belongs to, or `None` if there are no groups.
    ///
    /// The result depends only on the group names, so the groups do not need to have nodes.
    ///
    /// # Examples
    ///
    /// ```
    /// use quorlock::ShardedLocker;
    ///
    /// let builder = ShardedLocker::builder().group("a", [""; 0]).group("b", [""; 0]);
    /// assert_eq!(builder.group_of("orders/42"), Some("b"));
    /// ```
    pub fn group_of(&self, resource: impl AsRef<[u8]>) -> Option<&str> {
        self.choose(resource.as_ref()).map(|(name, _)| &**name)
    }

    fn choose(&self, resource: &[u8]) -> Option<&(String, Builder)> {
        let hashes =
            self.groups.iter().map(|(name, _)| (rendezvous::hash(name.as_bytes()), &**name));
        self.groups.get(choose(hashes, resource))
    }

    /// Validates the configuration and returns the groups, sorted by name.
    pub(super) fn parse(self) -> Result<Vec<ParsedGroup>, ConfigError> {
        let Self { settings, mut groups } = self;
        if let Some(node) = settings.given_nodes()?.first() {
            let reason = format!("{} belongs to no group; add it to one", node.name());
            return Err(ConfigError::setting("settings", reason));
        }
        if groups.is_empty() {
            return Err(ConfigError::NoGroups);
        }
        groups.sort_by(|(one, _), (other, _)| one.cmp(other));
        if let Some([(name, _), _]) = groups.array_windows().find(|[a, b]| a.0 == b.0) {
            return Err(ConfigError::DuplicateGroup(name.as_str().into()));
        }
        let parsed: Vec<_> = groups
            .into_iter()
            .map(|(name, nodes)| parse_group(name, nodes, &settings))
            .collect::<Result<_, _>>()?;
        reject_shared_nodes(&parsed)?;
        Ok(parsed)
    }
}

#[cfg(feature = "serde")]
impl From<crate::Settings> for ShardedBuilder {
    fn from(mut settings: crate::Settings) -> Self {
        let nodes = |nodes: Vec<_>| nodes.into_iter().fold(Builder::new(), Builder::node_config);
        let groups = std::mem::take(&mut settings.groups).into_iter();
        let groups = groups.map(|(name, group)| (name, nodes(group))).collect();
        Self { settings: settings.into(), groups }
    }
}

fn parse_group(
    name: String,
    nodes: Builder,
    settings: &Builder,
) -> Result<ParsedGroup, ConfigError> {
    let name = name.into_boxed_str();
    if name.is_empty() {
        return Err(ConfigError::setting("group", "the group name is empty".into()));
    }
    match nodes.with_settings_of(settings).parse() {
        Ok(config) => Ok(ParsedGroup { name, config }),
        // Settings are shared by all groups, so the error names no group.
        Err(error @ ConfigError::Setting { .. }) => Err(error),
        Err(error) => Err(ConfigError::Group { group: name, error: error.into() }),
    }
}

/// Fails if two groups contain the same address.
fn reject_shared_nodes(groups: &[ParsedGroup]) -> Result<(), ConfigError> {
    let mut seen = BTreeMap::new();
    for group in groups {
        for node in &group.config.nodes {
            for identity in node.address().identities() {
                if let Some(other) = seen.insert(identity, group) {
                    let groups = [other.name.clone(), group.name.clone()];
                    return Err(ConfigError::SharedNode { node: node.name().into(), groups });
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn builder() -> ShardedBuilder {
        ShardedBuilder::default().group("b", ["redis://10.0.1.1"]).group("a", ["redis://10.0.0.1"])
    }

    #[test]
    fn groups_are_sorted_by_name_and_share_settings() {
        let settings = Builder::new().ttl(Duration::from_secs(7)).key_prefix("p/");
        let parsed = builder().settings(settings).parse().unwrap();
        let names: Vec<_> = parsed.iter().map(|group| &*group.name).collect();
        assert_eq!(names, ["a", "b"]);
        assert_eq!(parsed[0].config.nodes[0].name(), "10.0.0.1:6379");
        for ParsedGroup { config, .. } in &parsed {
            assert_eq!((config.ttl, &*config.key_prefix), (Duration::from_secs(7), &b"p/"[..]));
        }
    }

    /// A comparison of every pair would take minutes.
    #[test]
    fn shared_node_is_found_among_many_groups() {
        let many = (0..20_000).fold(ShardedBuilder::new(), |builder, number| {
            builder.group(format!("{number:05}"), [format!("redis://host{number}")])
        });
        let error = many.group("z", ["redis+cluster://other,host7."]).parse().err().unwrap();
        assert!(error.to_string().contains(r#"groups "00007" and "z""#), "{error}");
    }

    #[test]
    fn debug_shows_no_password() {
        let builder = builder().group("c", ["redis://u:hunter2@a"]);
        assert!(!format!("{builder:?}{builder:#?}").contains("hunter2"));
    }
}
