//! Checks that the defence against lost keys holds for many locks and on unusual servers, and that
//! its traffic is bounded.
//!
//! In a [`Scene`], one locker holds many locks, and some readers with a locker each share another.
//! Waiters, tries and a new locker compete for them. After a calm period, a scripted event hits the
//! servers, and the holders keep their guards for some seconds. A scene fails in these cases:
//!
//! - A rival gets a lock while its guard exists, or gets none after the guards are dropped.
//! - A key is not written back.
//! - The servers run over three times as many commands as in the calm period. An event that takes
//!   all keys at once may also cost a fixed number of commands for each lock.
//! - A server that keeps evicting loses clearly more locks than it does without write-backs.
//!
//! Such a server has no rivals, because they may come before the write-back of an evicted key.
//!
//! The lockers use the default settings, apart from those without write-backs. A failed scene is
//! played once more only if a probe measured a stall before or during the event. The scenes need
//! Redis 7 or later. `LOCKS` limits their size, for example in a build without optimization.

mod census;
mod holders;
mod play;
mod pressure;
mod record;
mod rivals;
mod scene;
mod stage;
mod verdict;

use std::{panic, sync::Mutex, thread, time::Duration};

pub use self::scene::Scene;
use self::{holders::WriteBacks, record::Record, scene::Event};
use super::{PLAY_TIME_MAX, STAGGER};
use crate::{
    scenes::{raise_file_limit, variable},
    secs,
    stalls::STALL,
    watchdog::watch,
};

/// The interval between the extensions of a lock with the default TTL. A calm period of this length
/// has one extension of each lock.
const PERIOD: Duration = secs(5);

/// The number of [`Scene::SMALL`] that two cores can play at once in an optimized build.
pub const SMALL_AT_ONCE: usize = 8;

/// Plays `scenes`, at most `at_once` at a time, and prints the figures of each to stderr.
///
/// # Errors
///
/// Returns a summary if a scene failed.
pub fn check_all(scenes: &[Scene], at_once: usize) -> Result<String, String> {
    let remaining = Mutex::new(scenes.iter());
    let next_scene = || remaining.lock().unwrap().next();
    let failed = Mutex::new(0);
    thread::scope(|scope| {
        for _ in scenes.iter().take(at_once) {
            scope.spawn(|| {
                while let Some(scene) = next_scene() {
                    let result = scene.check();
                    let (Ok(text) | Err(text)) = &result;
                    eprintln!("{text}");
                    *failed.lock().unwrap() += usize::from(result.is_err());
                }
            });
            thread::sleep(STAGGER);
        }
    });
    let failed = failed.into_inner().unwrap();
    let summary = format!("{failed} of {} scenes are wrong", scenes.len());
    if failed == 0 { Ok(summary) } else { Err(summary) }
}

impl Scene {
    /// Plays and judges the scene, and returns its description with its figures.
    ///
    /// # Errors
    ///
    /// Returns the same text and a line for each failure, if there is one.
    pub fn check(mut self) -> Result<String, String> {
        raise_file_limit();
        if let Some(limit) = variable("LOCKS") {
            self.locks = self.locks.min(limit as usize);
        }
        let (result, stall) = self.check_once();
        match result {
            Err(text) if stall >= STALL => {
                eprintln!("repeated after a stall of {stall:.0?}: {text}");
                self.check_once().0
            }
            result => result,
        }
    }

    /// Returns the result of one play, and its longest stall.
    fn check_once(self) -> (Result<String, String>, Duration) {
        let (record, control) = thread::scope(|scope| {
            let play_control = || self.play_watched(WriteBacks::Off);
            let control = (self.event == Event::Eviction).then(|| scope.spawn(play_control));
            let record = self.play_watched(WriteBacks::On);
            (record, control.map(|thread| thread.join().unwrap()))
        });
        let mut text = format!("{self}: {}", record.figures(self));
        if let Some(control) = &control {
            text += &format!("; {} lost without write-backs", control.lost);
        }
        let failures = verdict::judge(self, &record, control.as_ref());
        if failures.is_empty() {
            return (Ok(text), record.stall);
        }
        for failure in &failures {
            text += &format!("\n  WRONG: {failure}");
        }
        text += &format!("\n  calm: {}\n  event: {}", record.calm_commands, record.commands);
        (Err(text), record.stall)
    }

    fn play_watched(self, write_backs: WriteBacks) -> Record {
        let play = || play::play(self, write_backs);
        match watch(PLAY_TIME_MAX, self, || panic::catch_unwind(play)) {
            Ok(record) => record,
            Err(_) => panic!("cannot play {self}"),
        }
    }
}
