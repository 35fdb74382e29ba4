//! The failover marker, a key in which clients record since when a server has been the master.
//!
//! A *run* is one period in which one server process is the master. `lua/mark.lua` maintains the
//! marker and describes how runs are named.
//!
//! A master that restarts empty loses its marker. A new client then detects the restart only if
//! `SENTINEL MASTER` shows that the address was named over five seconds before the process started.
//! A new master that starts so late is quarantined too. A cluster offers no such evidence.
//!
//! A promoted replica that has never synchronized looks like a server that was always a master, so
//! a new client may not quarantine it.
//!
//! A plain node's marker has two reserved suffixes, so that no lock can have its name.

use std::time::Duration;

/// Name of the failover marker. The configured key prefix is not included, nor is the hash tag that
/// is added in a cluster.
pub const MARKER_KEY: &[u8] = b"quorlock:run";

/// Name of the failover marker on a plain node, where [`MARKER_KEY`] is a valid resource name. The
/// two reserved suffixes make it a name that no lock or helper key can have.
pub const PLAIN_MARKER_KEY: &[u8] = b"quorlock:run:fencing-counter:somebody-waits";

/// Source of the Lua script that updates and returns the failover marker.
pub const MARKER_SCRIPT: &str = include_str!(concat!(env!("OUT_DIR"), "/mark.lua"));

/// The contents of the failover marker. It describes the server's current *run*: its uninterrupted
/// period as the master.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Marker {
    /// Name of the server's current period as master (its run). It is built from `run_id` and
    /// `master_replid2`, so it changes at a restart and normally at a promotion.
    pub run: Box<str>,
    /// A lower bound on how long this server process has been the master without interruption, as
    /// measured by the server's clock.
    pub age: Duration,
    /// Whether there is evidence that the server became the master through a failover or restart,
    /// and so may lack locks that were granted before.
    pub is_successor: bool,
    /// Whether the server is a cluster master that is known not to have been flushed since its
    /// start.
    pub is_unflushed: bool,
}

impl Marker {
    /// Returns `true` if the marker describes the server process with this `run_id`.
    pub fn belongs_to(&self, run_id: &str) -> bool {
        run_id.get(..RUN_ID_PREFIX_LEN).is_some_and(|process| self.run.starts_with(process))
    }

    /// Returns `true` if `run` may be an older value of `self.run`, with no failover in between.
    ///
    /// These names include the server's `master_replid2`, which the server can clear without a
    /// failover. So the result is `true` if both name the same server process and `master_replid2`
    /// is clear in `self.run`.
    pub fn is_renamed_from(&self, run: &str) -> bool {
        self.belongs_to(run) && self.run.bytes().skip(RUN_ID_PREFIX_LEN).all(|digit| digit == b'0')
    }

    /// Parses the reply of the script that updates the failover marker: `RUN AGE` and one of
    /// `first`, `unflushed` and `again`. Returns `None` if the reply is malformed.
    pub(in crate::redlock::wire) fn parse(reply: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(reply).ok()?.split(' ');
        let run = fields.next()?;
        let age = fields.next()?;
        let kind = fields.next()?;
        let is_successor = match kind {
            "again" => true,
            "first" | "unflushed" => false,
            _ => return None,
        };
        let is_valid = !run.is_empty() && fields.next().is_none();
        let age = Duration::from_millis(age.parse().ok()?);
        is_valid.then(|| Self {
            run: run.into(),
            age,
            is_successor,
            is_unflushed: kind == "unflushed",
        })
    }
}

/// Number of characters of the server's `run_id` that the failover marker stores. They form the
/// start of [`Marker::run`] and identify the server process.
const RUN_ID_PREFIX_LEN: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_replies_are_rejected() {
        let age = Duration::from_millis(1500);
        let marker = |is_successor| {
            Some(Marker { run: "ab12".into(), age, is_successor, is_unflushed: false })
        };
        assert_eq!(Marker::parse(b"ab12 1500 first"), marker(false));
        assert_eq!(Marker::parse(b"ab12 1500 again"), marker(true));
        for reply in [
            "",
            "ab12",
            "ab12 1500",
            "ab12 -1 again",
            "ab12 1500 never",
            " 1500 first",
            "a 1 first b",
        ] {
            assert_eq!(Marker::parse(reply.as_bytes()), None, "{reply}");
        }
    }
}
