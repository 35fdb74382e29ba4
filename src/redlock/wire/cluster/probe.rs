//! The probe, a pipeline that reads a master's role, failover marker, clock and slot record.
//!
//! A cluster keeps client connections open when a server changes its role, so reading these once
//! in the handshake is not enough.

use std::ops::RangeInclusive;

use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        util::hash_slot::{alternate_key_in_slots, key_in_slots},
        wire::{
            clock::parse_micros,
            failover::{
                marker::{MARKER_KEY, MARKER_SCRIPT, Marker},
                replication::{self, Replication},
            },
            handshake::Handshake,
            resp::decode::{Reply, ReplyKind},
            server_error::{ServerError, sanitize, strip_script_wrapper},
        },
    },
};

/// One command of a probe.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Step {
    /// `INFO replication`, which reports the role and the replication IDs.
    Replication,
    /// The script that updates and returns the failover marker.
    Marker,
    /// The script of `Marker`, run on a backup key that is normally in another hash slot. The
    /// backup preserves the failover marker's time if the main key's slot migrates.
    Backup,
    /// `GET` of the slot record.
    Record,
    /// `TIME`, which is always the last step.
    Time,
}

/// The key names of a cluster master's failover marker, its backup and the slot record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Keys {
    pub(crate) marker: Box<[u8]>,
    /// A backup of the failover marker. It is normally in another hash slot, so that it preserves
    /// the marker's time if the slot of `marker` migrates.
    backup: Option<Box<[u8]>>,
    /// The slot record. It is normally in the same slot as `marker`.
    pub(crate) record: Option<Box<[u8]>>,
}

/// The names of the backup marker and the slot record, without the key prefix and a hash tag.
pub(crate) const BACKUP_KEY: &[u8] = b"quorlock:backup";
pub(crate) const RECORD_KEY: &[u8] = b"quorlock:slots";

impl Keys {
    /// Chooses key names that hash to `slots`, so that the master which owns those slots stores
    /// them.
    ///
    /// `marker` is the name of the failover marker, without a hash tag. Returns `None` if no name
    /// within `slots` is found for that key.
    pub(crate) fn within(slots: &[RangeInclusive<u16>], marker: &[u8]) -> Option<Self> {
        let prefix = marker.trim_suffix(MARKER_KEY);
        Some(Self {
            marker: key_in_slots(slots, marker)?,
            backup: alternate_key_in_slots(slots, &[prefix, BACKUP_KEY].concat()),
            record: key_in_slots(slots, &[prefix, RECORD_KEY].concat()),
        })
    }
}

/// Calls `send` with each command of a probe. The probe reads:
///
/// - the server's role,
/// - the failover marker and its backup in `keys`, if the server's `ids` are given,
/// - the slot record, if `keys` has one, and
/// - the server's clock.
pub(crate) fn commands(
    keys: Option<&Keys>,
    ids: Option<&[u8]>,
    mut send: impl FnMut(Step, &[&[u8]]),
) {
    // This step comes first, so that the next probe detects a failover that happens before the
    // remaining steps.
    send(Step::Replication, replication::COMMAND);
    if let Some((Keys { marker, backup, .. }, ids)) = keys.zip(ids) {
        send(Step::Marker, &[b"EVAL", MARKER_SCRIPT.as_bytes(), b"1", marker, b"part", ids]);
        if let Some(backup) = backup {
            send(Step::Backup, &[b"EVAL", MARKER_SCRIPT.as_bytes(), b"1", backup, b"part", ids]);
        }
    }
    if let Some(key) = keys.and_then(|keys| keys.record.as_deref()) {
        send(Step::Record, &[b"GET", key]);
    }
    send(Step::Time, &[b"TIME"]);
}

/// The results of one probe.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) replication: Replication,
    pub(crate) marker: Option<Marker>,
    pub(crate) record: Option<Vec<u8>>,
    pub(crate) clock_ms: i64,
    /// Whether a command on `Keys::marker` or `Keys::record` was redirected, because that key's
    /// hash slot is migrating or has migrated.
    pub(crate) was_redirected: bool,
    /// The first reason why the server cannot vote.
    pub(crate) error: Option<NodeError>,
}

impl Findings {
    /// Records the reply to `step`, one command of a probe.
    pub(crate) fn read(
        &mut self,
        step: Step,
        reply: Reply<'_>,
        handshake: &Handshake,
    ) -> Result<(), ProtocolError> {
        let unexpected = ProtocolError::UnexpectedReply;
        match (step, reply.kind()) {
            (Step::Backup, ReplyKind::Error(_) | ReplyKind::BulkError(_)) => {}
            (_, ReplyKind::Error(text) | ReplyKind::BulkError(text)) => {
                self.record_error(step, strip_script_wrapper(text), handshake)
            }
            (Step::Replication, ReplyKind::Bulk(text) | ReplyKind::Verbatim(text)) => {
                self.read_info(&String::from_utf8_lossy(text));
            }
            (Step::Marker, ReplyKind::Bulk(text)) => {
                self.marker = Some(Marker::parse(text).ok_or(unexpected)?);
            }
            (Step::Backup, ReplyKind::Bulk(text)) => {
                let backup = Marker::parse(text).ok_or(unexpected)?;
                if let Some(marker) = self.marker.as_mut().filter(|it| it.run == backup.run) {
                    marker.age = marker.age.max(backup.age);
                    marker.is_successor |= backup.is_successor;
                }
            }
            (Step::Record, ReplyKind::Bulk(value)) => self.record = Some(value.into()),
            (Step::Record, ReplyKind::Null) => {}
            (Step::Time, ReplyKind::Array(_)) => self.clock_ms = millis(reply).ok_or(unexpected)?,
            _ => return Err(unexpected),
        }
        Ok(())
    }

    fn read_info(&mut self, info: &str) {
        self.replication.read(info);
        if self.replication.is_replica {
            let text = "the server is a replica, but its cluster still reports it as a master";
            self.error = Some(NodeError::Server(text.into()));
        }
    }

    fn record_error(&mut self, step: Step, text: &[u8], handshake: &Handshake) {
        let error = match ServerError::classify(text) {
            ServerError::Moved if matches!(step, Step::Marker | Step::Record) => {
                self.was_redirected = true;
                return;
            }
            error if error.is_transient() => NodeError::Server(sanitize(text)),
            // A client that cannot read the record keeps its own in memory.
            _ if step == Step::Record => return,
            _ => handshake.marker_error(text).unwrap_or_else(|| {
                let what = "cannot write the failover marker (quorlock:run)";
                NodeError::Config(format!("{what}: {}", sanitize(text)).into())
            }),
        };
        self.error.get_or_insert(error);
    }
}

/// Converts a `TIME` reply to milliseconds.
fn millis(reply: Reply<'_>) -> Option<i64> {
    (parse_micros(reply)? / 1000).try_into().ok()
}

/// The limit on migrating hash slots per master when a client looks for a place for the failover
/// marker and the slot record.
///
/// The client avoids each slot that it finds to be migrating. After this many, it stops looking on
/// that master. Resharding tools migrate only one slot at a time.
pub(crate) const MIGRATING_SLOTS_MAX: usize = 8;
