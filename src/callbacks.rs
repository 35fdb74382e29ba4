//! Calling what is not ours. To wake a task runs what its executor likes, and to tell a subscriber what that likes: both are
//! done with nothing of ours locked. One that panics ends nobody but its owner.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    task::Waker,
};
#[cfg(feature = "tracing")]
use std::{sync::Arc, task::Wake};

thread_local! {
    static HELD_BACK: HeldBack = const { HeldBack::new() };
}

/// Those of the tasks that this thread has answered while it had the core.
struct HeldBack {
    is_on: Cell<bool>,
    /// How many wait below on the stack until those whom they wake are done.
    depth: Cell<u8>,
    wakers: RefCell<VecDeque<Waker>>,
}

/// Does work that does not panic, and only then wakes the tasks that it has answered.
pub(crate) fn holding_back<T>(work: impl FnOnce() -> T) -> T {
    // They fail only where the thread is at its end, and then nothing is held back.
    let _ = HELD_BACK.try_with(|held_back| held_back.is_on.set(true));
    let done = work();
    let _ = HELD_BACK.try_with(|held_back| held_back.is_on.set(false));
    // Whoever is woken may come back here, and wake the next one. Below a few of them there is somebody who will.
    let depth = HELD_BACK.try_with(|held_back| held_back.depth.get()).unwrap_or(DEPTH_MAX);
    if depth < DEPTH_MAX {
        let _ = HELD_BACK.try_with(|held_back| held_back.depth.set(depth + 1));
        while let Ok(Some(waker)) = HELD_BACK.try_with(HeldBack::next) {
            wake(waker);
        }
        let _ = HELD_BACK.try_with(|held_back| held_back.depth.set(depth));
    }
    done
}

/// Wakes a task, at once or when this thread holds back no longer.
pub(crate) fn wake(waker: Waker) {
    let mut waker = Some(waker);
    let _ = HELD_BACK.try_with(|held_back| {
        if held_back.is_on.get() {
            held_back.wakers.borrow_mut().extend(waker.take());
        }
    });
    if let Some(waker) = waker {
        contained(|| waker.wake());
    }
}

/// Calls this as a task is woken, and in order with tasks.
#[cfg(feature = "tracing")]
pub(crate) fn later(call: impl Fn() + Send + Sync + 'static) {
    struct Call<F>(F);
    impl<F: Fn() + Send + Sync + 'static> Wake for Call<F> {
        fn wake(self: Arc<Self>) {
            (self.0)();
        }
    }
    wake(Arc::new(Call(call)).into());
}

/// Calls this at once, and is none the worse if it panics.
pub(crate) fn contained(call: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(call)) {
        mem::forget(panic); // Its drop might panic in turn.
    }
}

impl HeldBack {
    const fn new() -> Self {
        Self { is_on: Cell::new(false), depth: Cell::new(0), wakers: RefCell::new(VecDeque::new()) }
    }

    fn next(&self) -> Option<Waker> {
        self.wakers.borrow_mut().pop_front()
    }
}

/// A thread's stack has room for far more.
const DEPTH_MAX: u8 = 8;

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    /// Each that is woken answers the next one, as leaders do that are lost together.
    struct Chain(AtomicUsize);

    impl Wake for Chain {
        fn wake(self: Arc<Self>) {
            if self.0.fetch_sub(1, Ordering::Relaxed) > 1 {
                holding_back(|| wake(self.into()));
            }
        }
    }

    #[test]
    fn a_hundred_thousand_wake_one_another_on_one_stack() {
        let chain = Arc::new(Chain(AtomicUsize::new(100_000)));
        wake(chain.clone().into());
        assert_eq!(chain.0.load(Ordering::Relaxed), 0);
    }
}
