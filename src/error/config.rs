//! Errors in a locker's configuration. They never contain a password.

use std::{borrow::Cow, fmt};

use crate::text::truncated;

/// An error in a locker's configuration.
///
/// These errors are detected without contacting the nodes. They never contain a password.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ConfigError {
    /// A node's URL is invalid.
    BadUrl {
        /// The URL, without its user name and password.
        url: Box<str>,
        /// The reason why the URL is invalid.
        reason: Cow<'static, str>,
    },
    /// Two node groups of a [`ShardedLocker`](crate::ShardedLocker) have the same name.
    DuplicateGroup(Box<str>),
    /// Two nodes have the same address, which would give one server two votes.
    DuplicateNode(Box<str>),
    /// A group of a [`ShardedLocker`](crate::ShardedLocker) has an invalid list of nodes.
    Group {
        /// The group's name.
        group: Box<str>,
        /// The error in the group's configuration.
        error: Box<Self>,
    },
    /// A setting of an individual node is invalid.
    Node {
        /// The node's address, without credentials.
        node: Box<str>,
        /// The error in the node's settings.
        error: Box<Self>,
    },
    /// A [`ShardedLocker`](crate::ShardedLocker) has no node groups configured.
    NoGroups,
    /// No nodes are configured.
    NoNodes,
    /// A setting has an invalid value.
    Setting {
        /// The name of the setting, which is usually that of the method that sets it.
        name: &'static str,
        /// A description of the rejected value and the allowed range.
        reason: Box<str>,
    },
    /// A node is in two groups of a [`ShardedLocker`](crate::ShardedLocker), so it would carry the
    /// load of both.
    SharedNode {
        /// The node's address, without credentials.
        node: Box<str>,
        /// The names of the two groups.
        groups: [Box<str>; 2],
    },
    /// More than 15 nodes are configured. Contains their number.
    TooManyNodes(usize),
}

impl ConfigError {
    /// Creates a [`Setting`](Self::Setting) error for the builder method `name`.
    pub(crate) fn setting(name: &'static str, reason: String) -> Self {
        Self::Setting { name, reason: reason.into() }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BadUrl { url, reason } => {
                write!(f, "invalid node URL {:?}: {reason}", truncated(url))
            }
            Self::DuplicateGroup(group) => {
                write!(
                    f,
                    "group {:?} is configured twice; list all its nodes in one group",
                    truncated(group)
                )
            }
            Self::DuplicateNode(name) => {
                write!(f, "node {name} is configured twice; remove the duplicate")
            }
            Self::Group { group, error } => write!(f, "group {:?}: {error}", truncated(group)),
            Self::Node { node, error } => write!(f, "{node}: {error}"),
            Self::NoGroups => f.write_str("no node groups are configured; add at least one"),
            Self::NoNodes => f.write_str("no nodes are configured; add at least one node URL"),
            Self::Setting { name, reason } => write!(f, "{name}: {reason}"),
            Self::SharedNode { node, groups: [first, second] } => {
                let [first, second] = [first, second].map(|group| truncated(group));
                write!(f, "node {node} is in groups {first:?} and {second:?}; remove it from one")
            }
            Self::TooManyNodes(nodes) => {
                write!(f, "{nodes} nodes are configured, but the limit is {NODES_MAX}")
            }
        }
    }
}

impl std::error::Error for ConfigError {}

/// Maximum number of nodes. Each extra node adds load and is one more server that may be slow. The
/// benefit is small, because seven nodes already tolerate three failures.
pub(crate) const NODES_MAX: usize = 15;
