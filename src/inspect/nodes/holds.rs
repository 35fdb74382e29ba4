//! Reads since when the holders have their locks, and which of them have released them.
//!
//! This follows the reads of the locks and their queues, so a failure hides neither.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use super::{KEYS_PER_BATCH, KeyStatus, queues::server_time};
use crate::{
    error::NodeError,
    io::driver::blocking::BlockingConnection,
    redlock::wire::{
        hold_record,
        notification::{self, RemainingTtl},
    },
    types::{Holder, Token},
};

/// What one node shows of the hold of each of a lock's holders, by token.
#[derive(Clone, Default)]
pub(crate) struct Holds(BTreeMap<Box<str>, HoldStatus>);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HoldStatus {
    pub(crate) age: Option<Duration>,
    /// Whether only a minimum hold keeps the lock.
    pub(crate) is_released: bool,
}

impl Holds {
    pub(super) fn from_ages(ages: Vec<(Box<str>, Duration)>) -> Self {
        let status = |age| HoldStatus { age: Some(age), is_released: false };
        Self(ages.into_iter().map(|(token, age)| (token, status(age))).collect())
    }

    pub(crate) fn of(&self, token: &str) -> HoldStatus {
        self.0.get(token).copied().unwrap_or_default()
    }

    /// Returns the tokens that only a minimum hold keeps.
    pub(crate) fn released(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, hold)| hold.is_released).map(|(token, _)| &**token)
    }

    fn entry(&mut self, holder: &Holder) -> &mut HoldStatus {
        self.0.entry(holder.token.clone()).or_default()
    }
}

/// Omits the tokens, which would let anyone release the locks.
impl fmt::Debug for Holds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.values()).finish()
    }
}

/// Completes the `statuses` of the locks `keys`, which were read after `read_at`. Sends nothing
/// unless a holder has a label. After an error, the connection is unusable.
pub(super) fn read(
    connection: &mut BlockingConnection,
    keys: &[&[u8]],
    statuses: &mut [KeyStatus],
    read_at: Instant,
) -> Result<(), NodeError> {
    let mut dates = Vec::new();
    let mut records = Vec::new();
    for (index, (key, status)) in keys.iter().zip(&*statuses).enumerate() {
        for holder in status.state.holders().into_iter().filter(|it| it.label.is_some()) {
            let Ok(token) = holder.token.parse::<Token>() else {
                continue; // Another program has written this entry.
            };
            dates.extend(token.date().map(|date| (index, holder.clone(), date)));
            let record = hold_record::key(key, token.as_bytes(), connection.is_cluster_mode());
            records.extend(record.map(|record| (index, holder, record)));
        }
    }
    for batch in records.chunks(KEYS_PER_BATCH) {
        connection
            .send(|out| batch.iter().for_each(|(.., key)| notification::encode_pttl(out, key)))?;
        for (index, holder, _) in batch {
            let record = connection.reply(notification::parse_pttl)??;
            if let (RemainingTtl::ExpiresIn(record), Some(lock)) = (record, holder.remaining) {
                // A lock that was adopted after its release has another expiry than its record.
                let is_released = record.abs_diff(lock) <= read_at.elapsed() + WRITE_GAP_MAX;
                statuses[*index].holds.entry(holder).is_released = is_released;
            }
        }
    }
    if !dates.is_empty() {
        let now = server_time(connection)?;
        for (index, holder, date) in dates {
            let age = now.saturating_sub(Duration::from_secs(date.into()));
            statuses[index].holds.entry(&holder).age = Some(age);
        }
    }
    Ok(())
}

/// The longest expected time between the write of a hold record and the release that follows it.
const WRITE_GAP_MAX: Duration = Duration::from_millis(250);
