//! Keeps a rival's tries away from a deletion, because one can come before the write-back.

use std::{
    sync::{RwLock, RwLockReadGuard},
    thread,
    time::Duration,
};

use crate::ms;

/// Locked for writing while the rival of one scene may make no new request.
#[derive(Default)]
pub(super) struct Pause(RwLock<()>);

/// The pause of the tries before a deletion, in which the last one reaches every node.
pub(super) const PAUSE_BEFORE: Duration = ms(20);
/// The pause of the tries after a deletion, which is many round trips.
const PAUSE_AFTER: Duration = ms(100);

impl Pause {
    /// Runs `deletion` while the rivals of `pauses` make no request.
    pub(super) fn around<'a, T>(
        pauses: impl IntoIterator<Item = &'a Self>,
        deletion: impl FnOnce() -> T,
    ) -> T {
        let _paused: Vec<_> = pauses.into_iter().map(|pause| pause.0.write().unwrap()).collect();
        thread::sleep(PAUSE_BEFORE);
        let output = deletion();
        thread::sleep(PAUSE_AFTER);
        output
    }

    /// Waits for the end of a pause, and delays the next one until the result is dropped.
    pub(super) fn permission(&self) -> RwLockReadGuard<'_, ()> {
        self.0.read().unwrap()
    }
}
