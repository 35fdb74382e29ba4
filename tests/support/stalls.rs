//! Separates a wrong order from a stalled machine.
//!
//! The order is only guaranteed if each waiter responds to its turn within 300 ms.
//! `tests/compat` includes this file, so it may use only the standard library.

use std::{
    fmt::Debug,
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

const OUT_OF_ORDER: &str = "out of order";

/// A response takes several wake-ups, so a few stalls of this length add up to a missed turn.
pub(crate) const STALL: Duration = Duration::from_millis(75);

/// Asserts a property that holds only if no waiter has missed its turn.
#[track_caller]
pub fn assert_order(is_in_order: bool, observed: impl Debug) {
    assert!(is_in_order, "{OUT_OF_ORDER}: {observed:?}");
}

/// Runs `test` up to four times. It is repeated only if [`assert_order`] has failed and the machine
/// has stalled in the same run.
pub fn repeat_if_stalled(mut test: impl FnMut()) {
    for remaining in (0..4).rev() {
        let is_done = AtomicBool::new(false);
        let (result, stall) = thread::scope(|scope| {
            let stall = scope.spawn(|| longest_stall(&is_done));
            let result = panic::catch_unwind(AssertUnwindSafe(&mut test));
            is_done.store(true, SeqCst);
            (result, stall.join().unwrap())
        });
        let Err(payload) = result else { return };
        let is_order =
            payload.downcast_ref::<String>().is_some_and(|it| it.starts_with(OUT_OF_ORDER));
        println!("the longest stall was {stall:?}");
        if !is_order || stall < STALL || remaining == 0 {
            panic::resume_unwind(payload);
        }
    }
}

/// Returns the longest delay of a sleeping thread until `is_done`.
pub(crate) fn longest_stall(is_done: &AtomicBool) -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let mut longest = Duration::ZERO;
    while !is_done.load(SeqCst) {
        let start = Instant::now();
        thread::sleep(TICK);
        longest = longest.max(start.elapsed().saturating_sub(TICK));
    }
    longest
}
