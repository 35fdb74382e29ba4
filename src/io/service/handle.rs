//! The entry point to a locker's event loop.

#[cfg(feature = "tokio")]
use std::sync::Once;
use std::{
    fmt, io, mem,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    thread::{self, JoinHandle, ThreadId},
    time::Duration,
};

#[cfg(feature = "tokio")]
use super::event_loop::runtime_task;
use super::{
    completion::{Completion, Promise},
    core::Core,
    event_loop::EventLoop,
    exit::ExitHook,
    message::{Flush, Flushed, Message, WaitFor},
};
use crate::{
    config::{Config, Credentials},
    io::driver::{Driver, clock},
    types::Time,
};

/// A shared handle to a locker's event loop and background thread. The locker, its guards and its
/// futures all use it. Dropping it closes the locker.
pub(crate) struct Handle {
    config: Config,
    /// Credentials set since connecting, by node index. `None` if the configured ones still apply.
    credentials: Mutex<Vec<Option<Credentials>>>,
    pub(super) event_loop: Arc<EventLoop>,
    exit_hook: Arc<ExitHook>,
    /// ID of the background thread.
    thread: ThreadId,
    /// Join handle of the background thread, taken by the first caller that joins it.
    join: Mutex<Option<JoinHandle<()>>>,
    /// ID of the process that started the locker. A forked child has no background thread, and may
    /// have inherited mutexes in a locked state.
    process: u32,
    /// Completed once the locker has chosen the runtime for its task.
    #[cfg(feature = "tokio")]
    runtime_choice: Once,
}

/// How a caller waits for the result of its message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallerKind {
    /// The calling thread blocks until the result is ready, so it can run the event loop meanwhile.
    Blocking,
    /// The caller polls a future.
    Task,
    /// The caller polls a future, and the lock gets an independent tracing span. With `Task`, that
    /// span would be a child of the calling thread's current span.
    Detached,
}

/// A flush in progress. Block on it with [`Handle::end_flush`], or await it as a future.
#[derive(Debug)]
pub(crate) struct PendingFlush {
    deadline: Time,
    answer: Arc<Completion<Flushed>>,
}

impl Handle {
    /// Starts the locker's background thread, and its runtime task if a runtime is configured.
    pub(crate) fn start(config: Config, driver: Driver) -> io::Result<Arc<Self>> {
        let caller_poller = driver.poller()?;
        let poller = driver.poller()?;
        let core = Core::new(driver, config.release_timeout());
        let event_loop = Arc::new(EventLoop::new(core, caller_poller, &poller)?);
        let background = event_loop.clone();
        let thread = thread::Builder::new().name(BACKGROUND_THREAD.into());
        let join = thread.spawn(move || background.run_background(poller))?;
        let handle = Arc::new(Self {
            credentials: Mutex::new(vec![None; config.nodes.len()]),
            exit_hook: ExitHook::new(event_loop.clone(), config.linger),
            config,
            event_loop,
            thread: join.thread().id(),
            join: Mutex::new(Some(join)),
            process: std::process::id(),
            #[cfg(feature = "tokio")]
            runtime_choice: Once::new(),
        });
        #[cfg(feature = "tokio")]
        if let Some(runtime) = &handle.config.runtime {
            handle.choose_runtime(&runtime.0);
        }
        Ok(handle)
    }

    /// Lets a task on `runtime` run the event loop, unless a runtime has been chosen before.
    #[cfg(feature = "tokio")]
    pub(crate) fn choose_runtime(&self, runtime: &tokio::runtime::Handle) {
        if !self.is_inherited() {
            self.runtime_choice.call_once(|| runtime_task::spawn(&self.event_loop, runtime));
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the configuration with any credentials that were set after connecting.
    pub(crate) fn current_config(&self) -> Config {
        let mut config = self.config.clone();
        let changed = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        for (node, credentials) in config.nodes.iter_mut().zip(&*changed) {
            if let Some(credentials) = credentials {
                node.credentials = credentials.clone();
                node.password_file = None;
            }
        }
        config
    }

    /// Sets new credentials for the node at the given index, or for all nodes if `node` is `None`.
    /// Returns without waiting for the nodes to accept them.
    pub(crate) fn set_credentials(&self, node: Option<usize>, credentials: Credentials) {
        let mut changed = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        let is_selected = |index| node.is_none_or(|node| node == index);
        for (_, slot) in changed.iter_mut().enumerate().filter(|(index, _)| is_selected(*index)) {
            *slot = Some(credentials.clone());
        }
        self.send(Message::Credentials { node, credentials });
    }

    /// Returns `true` if this handle was inherited across `fork`.
    pub(crate) fn is_inherited(&self) -> bool {
        std::process::id() != self.process
    }

    /// Sends a message without running the event loop. If the locker is closed or was inherited
    /// across `fork`, the message is dropped, which wakes its caller without a result.
    pub(crate) fn send(&self, message: Message) {
        if !self.is_inherited() {
            self.send_unchecked(message);
        }
    }

    /// Sends a message for a caller that has ruled out a `fork`, which takes a system call.
    pub(crate) fn send_unchecked(&self, message: Message) {
        self.event_loop.send(message);
    }

    /// Sends a message whose result will arrive in `answer`. May run the event loop on this thread,
    /// if no other thread or task is running it.
    ///
    /// For a blocking caller this may block until the result is ready. It can also return earlier,
    /// so the caller must still wait on `answer`.
    #[inline]
    pub(crate) fn request<T>(&self, message: Message, answer: &Completion<T>, caller: CallerKind) {
        match caller {
            _ if self.is_inherited() => {}
            CallerKind::Blocking => self.event_loop.send_blocking(message, || answer.is_done()),
            CallerKind::Task | CallerKind::Detached => self.event_loop.send_async(message),
        }
    }

    /// Creates a completion, sends the message that `build` makes from its promise, and blocks
    /// until the result arrives. Returns `None` if there is no result, for example because the
    /// locker is closed or was inherited across `fork`.
    pub(crate) fn call<T>(&self, build: impl FnOnce(Promise<T>) -> Message) -> Option<T> {
        let (promise, completion) = Promise::new();
        self.request(build(promise), &completion, CallerKind::Blocking);
        completion.wait()
    }

    /// Starts a flush that lasts at most `timeout`. `wait_for` selects which nodes must acknowledge
    /// the releases. If `close` is set, this also closes the locker.
    pub(crate) fn begin_flush(
        &self,
        close: bool,
        wait_for: WaitFor,
        timeout: Duration,
    ) -> PendingFlush {
        let (flush, message) = PendingFlush::new(close, wait_for, timeout);
        self.send(message);
        flush
    }

    /// Blocks until `flush` has ended. Returns the result of the [`Flush`].
    ///
    /// Returns `None` if the locker was inherited across `fork`, or if it closed before it could
    /// finish the wait.
    pub(crate) fn end_flush(&self, flush: &PendingFlush) -> Option<Flushed> {
        let flushed = flush.answer.wait();
        self.join_if_closed();
        flushed
    }

    /// Arranges a flush for the end of the calling thread, if the process may exit after that.
    pub(crate) fn flush_at_exit(&self) {
        self.exit_hook.register();
    }

    fn join_if_closed(&self) {
        if self.is_inherited() || !self.event_loop.inbox.is_closed() {
            return;
        }
        // The locker is closed, so the background thread is about to exit.
        let join = self.join.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(join) = join {
            let _ = join.join();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.is_inherited() {
            // A child inherits no kqueue and no thread, so their identifiers may have been reused.
            return mem::forget((self.event_loop.clone(), mem::take(&mut self.join)));
        }
        let closing = self.begin_flush(true, WaitFor::Connected, self.config.linger);
        // The background thread performs the close, so it must not wait for it.
        if thread::current().id() != self.thread {
            closing.linger();
            self.join_if_closed();
        }
    }
}

impl PendingFlush {
    /// Creates a flush that lasts at most `timeout`, and the message that starts it.
    pub(super) fn new(close: bool, wait_for: WaitFor, timeout: Duration) -> (Self, Message) {
        let (promise, answer) = Promise::new();
        let deadline = clock::now().after(timeout);
        let message = Message::Flush(Flush { close, wait_for, deadline, answer: promise });
        (Self { deadline, answer }, message)
    }

    /// Blocks until the flush has ended, and discards the result. Stops waiting shortly after the
    /// deadline, in case the event loop has stalled.
    pub(super) fn linger(&self) {
        let remaining = self.deadline.since(clock::now());
        self.answer.wait_for(remaining.saturating_add(RESULT_GRACE));
    }
}

/// Resolves to the result of [`Handle::end_flush`], without joining the background thread.
impl Future for PendingFlush {
    type Output = Option<Flushed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Flushed>> {
        self.answer.poll(context)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handle")
    }
}

/// The name of each locker's background thread.
pub(super) const BACKGROUND_THREAD: &str = "quorlock";

/// How long `PendingFlush::linger` keeps blocking after its deadline. This gives the event loop time
/// to report the result of the flush.
const RESULT_GRACE: Duration = Duration::from_millis(100);
