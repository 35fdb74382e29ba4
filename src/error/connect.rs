
use std::{fmt, io, sync::Arc};

use super::{attempt::Attempt, config::ConfigError};

/// The error returned when a locker cannot be created or cannot connect to its nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ConnectError {
    /// The locker is closed, or its event loop has failed.
    Closed,
    /// The configuration is invalid. No connection was made.
    Config(ConfigError),
    /// A group of a [`ShardedLocker`](crate::ShardedLocker) failed to connect.
    Group {
        /// The group's name.
        group: Box<str>,
        /// The group's error.
        error: Box<Self>,
    },
    /// The event loop could not be set up.
    Io(Arc<io::Error>),
    /// Too few nodes became ready in time, or [permanent errors](crate::NodeError::is_permanent)
    /// rule out a quorum. Contains each node's outcome.
    NoQuorum(Box<Attempt>),
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Config(error) => error.fmt(f),
            Self::Group { group, error } => write!(f, "group {group:?}: {error}"),
            Self::Io(error) => write!(f, "the event loop could not be set up: {error}"),
            Self::NoQuorum(attempt) => {
                write!(
                    f,
                    "connected to {} of {} nodes (need {}) in {:.1?}",
                    attempt.granted(),
                    attempt.votes.len(),
                    attempt.quorum(),
                    attempt.elapsed
                )?;
                for (name, vote) in attempt.names.iter().zip(&attempt.votes) {
                    if let Some(error) = vote.error() {
                        write!(f, "; {name}: {error}")?;
                    }
                }
                Ok(())
            }
        }
    }
}

impl std::error::Error for ConnectError {}

impl From<ConfigError> for ConnectError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}
