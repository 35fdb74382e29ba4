//! Separates a wrong order from a stalled machine.
//!
//! The order is only guaranteed if each waiter responds to its turn within 300 ms.

use std::{
    fmt::Debug,
    panic::{self, RefUnwindSafe},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use test_support::ms;

const OUT_OF_ORDER: &str = "out of order";

/// A response takes several wake-ups, so a few stalls of this length add up to a missed turn.
const STALL: Duration = ms(75);

/// Asserts a property that holds only if no waiter has missed its turn.
#[track_caller]
pub(crate) fn assert_order(is_in_order: bool, observed: impl Debug) {
    assert!(is_in_order, "{OUT_OF_ORDER}: {observed:?}");
}

/// Runs `test` up to four times. It is repeated only if [`assert_order`] has failed and the machine
/// has stalled in the same run.
pub(crate) fn repeat_if_stalled(test: impl Fn() + RefUnwindSafe) {
    for remaining in (0..4).rev() {
        let is_done = AtomicBool::new(false);
        let (result, stall) = thread::scope(|scope| {
            let stall = scope.spawn(|| longest_stall(&is_done));
            let result = panic::catch_unwind(&test);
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

fn longest_stall(is_done: &AtomicBool) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_done.load(SeqCst) {
        let start = Instant::now();
        thread::sleep(ms(10));
        longest = longest.max(start.elapsed().saturating_sub(ms(10)));
    }
    longest
}
