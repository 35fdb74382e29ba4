//! The poller for Unix: a second poll instance that watches the file descriptor of the loop's own.
//!
//! Invariant: a socket event ends the next sleep unless another thread has already handled it. This
//! requires that a woken thread polls the loop until no events remain, or passes that duty to
//! another thread.

#[cfg(feature = "tokio")]
use std::task;
use std::{
    io,
    os::fd::{AsRawFd, RawFd},
    sync::Arc,
    time::Duration,
};

use mio::{Events, Interest, Poll, Registry, Token, Waker, event::Event, unix::SourceFd};
#[cfg(feature = "tokio")]
use tokio::{io::unix::AsyncFd, runtime::Handle};

/// The source of an event loop's socket events.
#[derive(Debug)]
pub(crate) struct Selector {
    poll: Poll,
    events: Events,
}

/// A poll instance on which one thread sleeps until an event loop has socket events or a
/// [`PollerWaker`] wakes it.
#[derive(Debug)]
pub(crate) struct Poller {
    poll: Poll,
    events: Events,
    /// File descriptor of the event loop's poll instance, which is readable while it has events.
    loop_fd: RawFd,
    /// `true` if a socket event ended the last sleep.
    had_event: bool,
}

/// A handle that interrupts the current or next sleep of one [`Poller`].
#[derive(Debug)]
pub(crate) struct PollerWaker {
    waker: Waker,
}

/// A handle that selects whether socket events end the sleep of one [`Poller`], even a sleep that
/// is in progress.
#[derive(Debug)]
pub(crate) struct SocketWatch {
    registry: Registry,
    loop_fd: RawFd,
    is_watching: bool,
}

impl Selector {
    /// `true` if a poll can miss an event that the kernel already has.
    pub(crate) const MAY_LAG: bool = false;

    /// `true` if a socket must be registered again after a short read or write.
    pub(crate) const NEEDS_REARM: bool = false;

    /// Creates a selector that takes `capacity` events from the kernel at a time, and a waker that
    /// produces an event for the token `wake`.
    pub(crate) fn new(capacity: usize, wake: Token) -> io::Result<(Self, Arc<Waker>)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), wake)?);
        Ok((Self { poll, events: Events::with_capacity(capacity) }, waker))
    }

    pub(crate) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Waits up to `timeout` for events, and passes them to `handle`. Returns `false` if more may
    /// be ready.
    #[inline]
    pub(crate) fn poll(&mut self, timeout: Option<Duration>, handle: impl FnMut(&Event)) -> bool {
        // Treat an interrupted poll as one without events. A valid poll instance has no other
        // errors, and the deadlines would still apply if it did.
        if self.poll.poll(&mut self.events, timeout).is_err() {
            return false;
        }
        self.events.iter().for_each(handle);
        self.events.iter().count() < self.events.capacity()
    }
}

impl Poller {
    pub(crate) fn new(selector: &Selector) -> io::Result<Self> {
        let poll = Poll::new()?;
        let loop_fd = selector.poll.as_raw_fd();
        poll.registry().register(&mut SourceFd(&loop_fd), LOOP, Interest::READABLE)?;
        let events = Events::with_capacity(3);
        Ok(Self { poll, events, loop_fd, had_event: false })
    }

    /// Creates the waker for this poller. Call it at most once.
    pub(crate) fn waker(&self) -> io::Result<PollerWaker> {
        Ok(PollerWaker { waker: Waker::new(self.registry(), WAKER)? })
    }

    /// Creates the handle that selects whether this poller watches the sockets. Call it at most
    /// once.
    pub(crate) fn socket_watch(&self) -> io::Result<SocketWatch> {
        let registry = self.registry().try_clone()?;
        Ok(SocketWatch { registry, loop_fd: self.loop_fd, is_watching: true })
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Sleeps until a socket event arrives, the waker is used or `timeout` elapses.
    ///
    /// If a socket event ended the last sleep, this first re-registers the event loop's poll
    /// descriptor. The kernel then rechecks, under its own lock, whether the descriptor is ready.
    ///
    /// Without that step an event could be lost. A non-blocking poll of the loop's sockets can miss
    /// an event while the kernel is reporting it to another poller. Events are edge-triggered, so
    /// it would not be reported again.
    pub(crate) fn sleep(&mut self, timeout: Option<Duration>) {
        if self.had_event {
            let mut source = SourceFd(&self.loop_fd);
            // This fails only if the loop no longer exists or is no longer watched.
            let _ = self.poll.registry().reregister(&mut source, LOOP, Interest::READABLE);
        }
        self.wait(timeout);
    }

    /// Sleeps without rechecking the sockets, for a poller that does not watch them.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) {
        // This fails only if it is interrupted, which is a harmless early wakeup.
        let _ = self.poll.poll(&mut self.events, timeout);
        self.had_event = self.events.iter().any(|event| event.token() == LOOP);
    }
}

impl PollerWaker {
    pub(crate) fn wake(&self) {
        // This fails only if the waker's counter is full, in which case a wakeup is already
        // pending.
        let _ = self.waker.wake();
    }
}

impl SocketWatch {
    /// Makes socket events, including those already pending, wake the poller. Fails if the kernel
    /// has no resources for the registration.
    pub(crate) fn start(&mut self) -> io::Result<()> {
        if !self.is_watching {
            self.registry.register(&mut SourceFd(&self.loop_fd), LOOP, Interest::READABLE)?;
            self.is_watching = true;
        }
        Ok(())
    }

    /// Stops socket events from waking the poller.
    pub(crate) fn stop(&mut self) {
        if self.is_watching {
            // This fails only if the loop no longer exists.
            let _ = self.registry.deregister(&mut SourceFd(&self.loop_fd));
            self.is_watching = false;
        }
    }
}

/// A handle to a [`Selector`], from which a [`RuntimePoller`] is made.
#[cfg(feature = "tokio")]
#[derive(Debug)]
pub(crate) struct SelectorHandle(Registry);

#[cfg(feature = "tokio")]
impl SelectorHandle {
    pub(crate) fn new(selector: &Selector) -> io::Result<Self> {
        selector.registry().try_clone().map(Self)
    }
}

/// A registration of an event loop's mio poll instance with a tokio reactor. The reactor wakes a
/// task when the loop has socket events, without consuming those events.
#[cfg(feature = "tokio")]
#[derive(Debug)]
pub(crate) struct RuntimePoller {
    loop_fd: AsyncFd<Registry>,
}

#[cfg(feature = "tokio")]
impl RuntimePoller {
    /// Registers `selector` with the reactor of `runtime`. Fails if the runtime has shut down, or was
    /// built without I/O, which tokio reports only by a panic. The program's panic hook then runs.
    pub(crate) fn new(selector: SelectorHandle, runtime: &Handle) -> io::Result<Self> {
        let _inside = runtime.enter();
        // This is deprecated because it assumes that the descriptor stays open and unchanged. That
        // holds here: the registry owns this duplicate and closes it on drop, after the reactor has
        // deregistered it.
        #[allow(deprecated)]
        let register = || AsyncFd::with_interest(selector.0, tokio::io::Interest::READABLE);
        let registered = std::panic::catch_unwind(std::panic::AssertUnwindSafe(register));
        let loop_fd = registered.map_err(|_| io::ErrorKind::Unsupported)??;
        Ok(Self { loop_fd })
    }

    /// Clears tokio's readiness flag, and registers the current task to be woken by the next socket
    /// event. No event is missed if the event loop's sockets are polled afterwards. Returns `false`
    /// if the runtime has shut down.
    pub(crate) fn rearm(&self, context: &mut task::Context<'_>) -> bool {
        loop {
            match self.loop_fd.poll_read_ready(context) {
                task::Poll::Ready(Ok(mut ready)) => ready.clear_ready(),
                task::Poll::Ready(Err(_)) => return false,
                task::Poll::Pending => return true,
            }
        }
    }
}

const LOOP: Token = Token(0);
const WAKER: Token = Token(1);
#[cfg(target_os = "linux")]
pub(super) const TIMER: Token = Token(2);
