//! The commands for the flush marker, and its state.

use quorlock::internal::{flush_marker::NAME, time::Time};

use super::command::number;

/// A command for the flush marker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MarkerCommand {
    Create { id: u64, ttl_ms: u64 },
    Prolong { id: u64, ttl_ms: u64, intact: Option<u64> },
    Read,
    Remaining,
    Renew { ttl_ms: u64 },
}

impl MarkerCommand {
    /// Parses a command, or returns `None` if it does not concern the marker.
    pub fn try_parse(args: &[&[u8]]) -> Option<Self> {
        args.get(if args.first()? == b"EVAL" { 3 } else { 1 }).filter(|key| key.ends_with(NAME))?;
        Some(match *args {
            [b"EVAL", _, b"1", _, id, ttl, intact] => {
                let intact = (!intact.is_empty()).then(|| number(intact));
                Self::Prolong { id: number(id), ttl_ms: number(ttl), intact }
            }
            [b"GET", _] => Self::Read,
            [b"PEXPIRE", _, ttl] => Self::Renew { ttl_ms: number(ttl) },
            [b"PTTL", _] => Self::Remaining,
            [b"SET", _, id, b"NX", b"PX", ttl] => {
                Self::Create { id: number(id), ttl_ms: number(ttl) }
            }
            _ => return None,
        })
    }
}

/// The state of the marker on one server.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FlushMarker {
    Absent,
    /// An earlier client has left the marker, as on any server that has been in use.
    #[default]
    Old,
    Written {
        id: u64,
        until: Time,
    },
}
