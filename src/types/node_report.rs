//! What one node is, as far as it says, whoever asks. What follows from it is not said here.

use std::time::Duration;

#[cfg(feature = "serde")]
use super::plain;
use crate::error::NodeError;

/// What one node is, as far as it says. What it does not say, as managed servers refuse some of it, is `None`.
///
/// With the feature `serde` all times are numbers of seconds, under names that end in `_secs`, and an error is its text.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeReport {
    /// Its address as configured, without credentials.
    pub name: Box<str>,
    /// Where the server is that is its master, if sentinels say which one is.
    pub master: Option<Box<str>>,
    /// Whether it has a vote for a new lock now.
    pub has_vote: bool,
    /// How far one comes on the way to it.
    pub reached: Reached,
    /// What is wrong with it, if that is why it has no vote.
    pub error: Option<NodeError>,
    /// For how long yet the [`RestartGuard`](crate::RestartGuard) asks it for no new lock.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "stays_away_secs", serialize_with = "plain::secs")
    )]
    pub stays_away: Option<Duration>,
    /// The median of ten.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "round_trip_secs", serialize_with = "plain::secs")
    )]
    pub round_trip: Option<Duration>,
    /// How the connection is encrypted, if it is.
    pub tls: Option<Encryption>,
    /// The program and its version: `redis 7.0.15`.
    pub server: Option<Box<str>>,
    /// `master`, or what the server says in its place.
    pub role: Option<Box<str>>,
    /// Whether it is in cluster mode.
    pub cluster: Option<bool>,
    /// Since when it runs.
    #[cfg_attr(feature = "serde", serde(rename = "uptime_secs", serialize_with = "plain::secs"))]
    pub uptime: Option<Duration>,
    /// The process that answered. There are two where two connections led to different ones.
    pub run_ids: Vec<Box<str>>,
    /// What it has in common with masters that it copies.
    pub replication_id: Option<Box<str>>,
    /// How many servers copy it.
    pub replicas: Option<u64>,
    /// Whether it takes locks only while some do (`min-replicas-to-write`).
    pub needs_replicas: Option<bool>,
    /// What its clock says.
    pub clock: Option<Clock>,
    /// Whether it keeps an append-only file.
    pub append_only: Option<bool>,
    /// When that is on disk for sure: `always`, `everysec` or `no`.
    pub appendfsync: Option<Box<str>>,
    /// How much memory it uses.
    pub memory_bytes: Option<u64>,
    /// How much it may use (`maxmemory`). Zero is no limit.
    pub memory_bytes_max: Option<u64>,
    /// What it throws away when that is full (`maxmemory-policy`).
    pub eviction_policy: Option<Box<str>>,
    /// Whether it runs scripts for us.
    pub scripts: Option<bool>,
    /// Whether it tells those who wait for a lock when that changes.
    pub tells: Option<bool>,
    /// What the user lacks of the rights that locks can use, as `ACL SETUSER` has them.
    pub missing_rights: Vec<Box<str>>,
}

/// How far one comes on the way to a node.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Reached {
    /// Not even an address: its name cannot be looked up.
    #[default]
    Nothing,
    /// There is an address, and no connection.
    Address,
    /// There is a connection, and no TLS on it.
    Port,
    /// There is nothing in the way, and no answer.
    Channel,
    /// It answers.
    Server,
}

/// How a connection is encrypted.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Encryption {
    /// `TLSv1.3`.
    pub version: Box<str>,
    /// Who has issued the node's certificate.
    pub issuer: Box<str>,
    /// For how long the certificate is still valid.
    #[cfg_attr(feature = "serde", serde(rename = "left_secs", serialize_with = "plain::secs"))]
    pub left: Duration,
    /// For how long it is valid in all.
    #[cfg_attr(feature = "serde", serde(rename = "lifetime_secs", serialize_with = "plain::secs"))]
    pub lifetime: Duration,
}

/// What a node's clock says, beside ours.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Clock {
    /// By how many seconds it is ahead of ours. Negative if it is behind.
    pub ahead_secs: f64,
    /// By how many seconds that may be wrong: half of the round trip.
    pub uncertainty_secs: f64,
}
