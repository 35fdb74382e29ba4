//! A model of the flush marker. It is kept apart from the locks, so that no scripted outcome
//! applies to it.

use std::time::Duration;

use super::{bulk, command::number};
use crate::{
    redlock::wire::flush_marker::{LIFETIME, NAME},
    types::Time,
};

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
    #[cfg(feature = "internals")]
    Absent,
    /// An earlier client has left the marker, as on any server that has been in use.
    #[default]
    Old,
    Written {
        id: u64,
        until: Time,
    },
}

impl FlushMarker {
    /// Executes `command` and returns the encoded reply.
    pub fn execute(&mut self, now: Time, command: MarkerCommand) -> Vec<u8> {
        let expiry = |ttl_ms| now.after(Duration::from_millis(ttl_ms));
        let stored = match *self {
            #[cfg(feature = "internals")]
            Self::Absent => None,
            Self::Old => Some((0, LIFETIME)),
            Self::Written { id, until } => (now <= until).then(|| (id, until.since(now))),
        };
        match (command, stored) {
            (MarkerCommand::Create { id, ttl_ms }, None) => {
                *self = Self::Written { id, until: expiry(ttl_ms) };
                b"+OK\r\n".into()
            }
            (MarkerCommand::Renew { ttl_ms }, Some((id, _))) => {
                *self = Self::Written { id, until: expiry(ttl_ms) };
                b":1\r\n".into()
            }
            (MarkerCommand::Prolong { intact, .. }, Some((id, _))) if intact == Some(id) => {
                b":1\r\n".into()
            }
            (MarkerCommand::Prolong { id, ttl_ms, .. }, stored) => {
                let (id, left) = stored.unwrap_or((id, Duration::ZERO));
                *self = Self::Written { id, until: expiry(ttl_ms).max(now.after(left)) };
                b":1\r\n".into()
            }
            (MarkerCommand::Read, Some((id, _))) => bulk(&id.to_string()),
            (MarkerCommand::Remaining, Some((_, ttl))) => {
                format!(":{}\r\n", ttl.as_millis()).into()
            }
            (MarkerCommand::Create { .. } | MarkerCommand::Read, _) => b"_\r\n".into(),
            (MarkerCommand::Remaining, None) => b":-2\r\n".into(),
            (MarkerCommand::Renew { .. }, None) => b":0\r\n".into(),
        }
    }
}
