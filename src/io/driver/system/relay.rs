//! The poller for Windows, where one poll instance cannot watch another.
//!
//! A relay thread moves the socket events into a queue. A [`Poller`] waits until that queue is not
//! empty, and only the [`Selector`] takes from it.
#![allow(clippy::needless_pass_by_ref_mut)] // the same signatures as on Unix

use std::{
    io,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    task, thread,
    time::Duration,
};

use mio::{Events, Poll, Registry, Token, Waker, event::Event};

/// The source of an event loop's socket events.
#[derive(Debug)]
pub(crate) struct Selector {
    registry: Registry,
    waker: Arc<Waker>,
    sleeper: Sleeper,
}

/// The object on which one thread sleeps until an event loop has socket events or a
/// [`PollerWaker`] wakes it.
#[derive(Debug)]
pub(crate) struct Poller(Sleeper);

/// A handle that interrupts the current or next sleep of one [`Poller`].
#[derive(Debug)]
pub(crate) struct PollerWaker(Sleeper);

/// A handle that selects whether socket events end the sleep of one [`Poller`], even a sleep that
/// is in progress.
#[derive(Debug)]
pub(crate) struct SocketWatch(Sleeper);

/// A handle to a [`Selector`], from which a [`RuntimePoller`] is made.
#[cfg(feature = "tokio")]
#[derive(Debug)]
pub(crate) struct SelectorHandle(Arc<Mutex<Queue>>);

/// Wakes a task when an event loop has socket events.
#[cfg(feature = "tokio")]
#[derive(Debug)]
pub(crate) struct RuntimePoller(Arc<Mutex<Queue>>);

/// The events that the loop has yet to take, and those who wait for them.
#[derive(Debug, Default)]
struct Queue {
    events: Vec<Event>,
    sleepers: Vec<SleeperState>,
    task: Option<task::Waker>,
    is_closed: bool,
}

/// A handle to one of a queue's sleepers.
#[derive(Clone, Debug)]
struct Sleeper {
    queue: Arc<Mutex<Queue>>,
    index: usize,
}

#[derive(Debug)]
struct SleeperState {
    changed: Arc<Condvar>,
    is_watching: bool,
    is_woken: bool,
}

impl Selector {
    /// `true` if a poll can miss an event that the kernel already has.
    pub(crate) const MAY_LAG: bool = true;

    /// `true` if a socket must be registered again after a short read or write. On Windows, mio
    /// does that only after `WouldBlock`.
    pub(crate) const NEEDS_REARM: bool = true;

    /// Creates a selector that takes `capacity` events from the kernel at a time, and a waker that
    /// produces an event for the token `wake`.
    pub(crate) fn new(capacity: usize, wake: Token) -> io::Result<(Self, Arc<Waker>)> {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let waker = Arc::new(Waker::new(&registry, wake)?);
        let queue = Arc::default();
        let selector = Self { registry, waker: waker.clone(), sleeper: Sleeper::new(&queue) };
        // Closing the waker could discard the event that ends the thread.
        let open_waker = waker.clone();
        thread::Builder::new().name("quorlock-relay".into()).spawn(move || {
            relay(poll, Events::with_capacity(capacity), wake, &queue);
            drop(open_waker);
        })?;
        Ok((selector, waker))
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Waits up to `timeout` for events, and passes them to `handle`. Returns `false` if more may
    /// be ready.
    pub(crate) fn poll(&mut self, timeout: Option<Duration>, handle: impl FnMut(&Event)) -> bool {
        let mut queue = self.sleeper.sleep(timeout);
        queue.events.iter().for_each(handle);
        queue.events.clear();
        true
    }
}

impl Drop for Selector {
    fn drop(&mut self) {
        lock(&self.sleeper.queue).is_closed = true;
        // This fails only if a wakeup is already pending.
        let _ = self.waker.wake();
    }
}

/// Moves events from `poll` to `queue` until the selector is dropped.
fn relay(mut poll: Poll, mut events: Events, wake: Token, queue: &Mutex<Queue>) {
    loop {
        // This fails only if it is interrupted, and then returns no events.
        let _ = poll.poll(&mut events, None);
        let mut queue = lock(queue);
        if queue.is_closed {
            return;
        }
        for event in &events {
            // Unlike a socket's events, wakeups would pile up while nobody runs the loop.
            if event.token() != wake || queue.events.iter().all(|it| it.token() != wake) {
                queue.events.push(event.clone());
            }
        }
        for sleeper in queue.sleepers.iter().filter(|sleeper| sleeper.is_watching) {
            sleeper.changed.notify_one();
        }
        if let Some(task) = queue.task.take() {
            drop(queue);
            task.wake();
        }
    }
}

impl Poller {
    pub(crate) fn new(selector: &Selector) -> io::Result<Self> {
        Ok(Self(Sleeper::new(&selector.sleeper.queue)))
    }

    pub(crate) fn waker(&self) -> io::Result<PollerWaker> {
        Ok(PollerWaker(self.0.clone()))
    }

    pub(crate) fn socket_watch(&self) -> io::Result<SocketWatch> {
        Ok(SocketWatch(self.0.clone()))
    }

    /// Sleeps until a socket event is pending, the waker is used or `timeout` elapses.
    pub(crate) fn sleep(&mut self, timeout: Option<Duration>) {
        drop(self.0.sleep(timeout));
    }

    /// Sleeps, for a poller that does not watch the sockets.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) {
        self.sleep(timeout);
    }
}

impl PollerWaker {
    pub(crate) fn wake(&self) {
        self.0.update(|state| state.is_woken = true);
    }
}

impl SocketWatch {
    /// Makes socket events, including those already pending, wake the poller.
    pub(crate) fn start(&mut self) -> io::Result<()> {
        self.0.update(|state| state.is_watching = true);
        Ok(())
    }

    /// Stops socket events from waking the poller.
    pub(crate) fn stop(&mut self) {
        self.0.update(|state| state.is_watching = false);
    }
}

#[cfg(feature = "tokio")]
impl SelectorHandle {
    pub(crate) fn new(selector: &Selector) -> io::Result<Self> {
        Ok(Self(selector.sleeper.queue.clone()))
    }
}

#[cfg(feature = "tokio")]
impl RuntimePoller {
    pub(crate) fn new(selector: SelectorHandle, _: &tokio::runtime::Handle) -> io::Result<Self> {
        Ok(Self(selector.0))
    }

    /// Registers the current task to be woken by the next socket event. No event is missed if the
    /// selector is polled afterwards. Always returns `true`, because no reactor is needed.
    pub(crate) fn rearm(&self, context: &mut task::Context<'_>) -> bool {
        lock(&self.0).task = Some(context.waker().clone());
        true
    }
}

impl Sleeper {
    fn new(queue: &Arc<Mutex<Queue>>) -> Self {
        let sleepers = &mut lock(queue).sleepers;
        sleepers.push(SleeperState { changed: Arc::default(), is_watching: true, is_woken: false });
        Self { queue: queue.clone(), index: sleepers.len() - 1 }
    }

    /// Waits until the sleeper has a reason to wake or `timeout` elapses, and returns the queue.
    fn sleep(&self, timeout: Option<Duration>) -> MutexGuard<'_, Queue> {
        let mut queue = lock(&self.queue);
        if timeout != Some(Duration::ZERO) {
            let changed = queue.sleepers[self.index].changed.clone();
            let timeout = timeout.unwrap_or(Duration::MAX);
            let woken = changed.wait_timeout_while(queue, timeout, |it| !it.wakes(self.index));
            queue = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
        queue.sleepers[self.index].is_woken = false;
        queue
    }

    /// Changes the sleeper's state, and wakes it if that gives it a reason.
    fn update(&self, change: impl FnOnce(&mut SleeperState)) {
        let mut queue = lock(&self.queue);
        change(&mut queue.sleepers[self.index]);
        if queue.wakes(self.index) {
            queue.sleepers[self.index].changed.notify_one();
        }
    }
}

impl Queue {
    fn wakes(&self, sleeper: usize) -> bool {
        let sleeper = &self.sleepers[sleeper];
        sleeper.is_woken || sleeper.is_watching && !self.events.is_empty()
    }
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}
