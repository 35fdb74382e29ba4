//! A model of `lua/parts/stamp.lua`. The model keeps stamps beside the values instead of in them.

use std::time::Duration;

use super::{command::KeyAndToken, list::List, server::Server};
use crate::{redlock::kind::stamp::ExtendStep, types::Time};

/// The effect of an extension on one key or list entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extended {
    /// The holder gets the extension's TTL.
    Reset,
    /// The holder keeps its later expiry.
    Kept,
    /// The holder keeps its later expiry, and awaits the commit for this stamp.
    Stamped(u64),
}

impl Server {
    /// Updates the stamp of `holder`, which expires in `left_ms`, for an extension to `ttl_ms`.
    pub(super) fn extend_holder(
        &mut self,
        holder: &KeyAndToken,
        left_ms: u64,
        ttl_ms: u64,
        step: ExtendStep,
    ) -> Extended {
        let old_stamp = self.stamps.remove(holder);
        match step {
            _ if left_ms <= ttl_ms => Extended::Reset,
            ExtendStep::Commit(stamp) if old_stamp == Some(stamp) => Extended::Reset,
            ExtendStep::Prepare(stamp) => {
                self.stamps.insert(holder.clone(), stamp);
                Extended::Stamped(stamp)
            }
            ExtendStep::Commit(_) | ExtendStep::Raise => Extended::Kept,
        }
    }

    /// Extends the key of the exclusive `holder`.
    pub(super) fn extend_key(
        &mut self,
        now: Time,
        holder: &KeyAndToken,
        ttl_ms: u64,
        step: ExtendStep,
    ) -> Extended {
        let old = self.live(now, &holder.key).map_or(now, |(_, until)| *until);
        let left_ms = old.as_nanos().saturating_sub(now.as_nanos()).div_ceil(1_000_000);
        let extended = self.extend_holder(holder, left_ms, ttl_ms, step);
        let until = match extended {
            Extended::Reset => now.after(Duration::from_millis(ttl_ms)),
            Extended::Kept | Extended::Stamped(_) => old,
        };
        self.write(&holder.key, Some((holder.token.clone(), until)));
        extended
    }

    /// Removes the stamp of a holder that stays for its minimum hold time.
    pub(super) fn remove_stamp(&mut self, holder: &KeyAndToken) {
        self.stamps.remove(holder);
    }

    /// Drops the stamps and marks of the holders that have expired or were deleted.
    pub(super) fn prune_stamps(&mut self, now: Time) {
        let mut stamps = std::mem::take(&mut self.stamps);
        stamps.retain(|holder, _| self.has_holder(now, holder));
        self.stamps = stamps;
        let mut lost = std::mem::take(&mut self.lost);
        lost.retain(|holder| self.has_holder(now, holder));
        self.lost = lost;
    }

    fn has_holder(&self, now: Time, KeyAndToken { key, token }: &KeyAndToken) -> bool {
        self.live(now, key).is_some_and(|(value, until)| {
            let list = List::read(now, (value, *until), &String::from_utf8_lossy(token));
            value == token || list.own.is_some()
        })
    }

    /// Returns `true` if the value of `holder` has a stamp or mark, and so is not the one acquired.
    pub(super) fn is_annotated(&self, holder: &KeyAndToken) -> bool {
        self.stamps.contains_key(holder) || self.lost.contains(holder)
    }
}
