//! The state machine that decides which thread or task owns the event loop.
//!
//! See [`crate::service`] for the threading model. [`LoopOwnership`] does no I/O and wakes no
//! thread itself: its methods update the state and return a [`Wake`] for the inbox to carry out.
//!
//! | Event | Method | New owner |
//! | --- | --- | --- |
//! | A blocking call finds the loop free | `enqueue_blocking` | that caller |
//! | A future finds it free and uncontended | `enqueue_async` | that caller, for one iteration |
//! | Any other message, if no caller owns it | `enqueue` | runtime task or background thread |
//! | The owning caller returns and work remains | `release` | runtime task or background thread |
//! | The owning caller returns and no work remains | `release` | none |
//! | The background thread has no caller to serve | `background_try_poll` | none |
//! | The runtime task has no caller to serve | `runtime_try_idle` | none |
//! | The loop is unused, or its owner makes no progress | `background_check` | background thread |
//!
//! The message queue is part of the same value, under the same mutex, as the ownership state. An
//! owner that sleeps or releases the loop has therefore seen every message, or is woken for it.

use std::{collections::VecDeque, mem, time::Duration};

use crate::types::Time;

/// The message queue of an event loop, and the record of who owns that loop.
///
/// `M` is the message type. `P` is the poller on which a caller sleeps while it owns the loop.
/// There is only one such poller, so at most one caller runs the loop at a time.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Eq, Hash, PartialEq))]
pub(super) struct LoopOwnership<M, P> {
    messages: VecDeque<M>,
    is_closed: bool,
    owner: Owner,
    /// `true` if callers have recently overlapped: a message was queued while the event loop was
    /// busy with other calls or messages. Cleared when `enqueue_async` next finds that the event
    /// loop has no owner.
    is_contended: bool,
    /// The poller on which a caller sleeps while it owns the event loop. `None` while it is lent to
    /// a caller. It stays lent until that caller returns it, even if the background thread has
    /// taken over the loop.
    caller_poller: Option<P>,
    /// `true` if the owning caller is asleep, or about to sleep, and must be woken for new work.
    is_caller_asleep: bool,
    /// `true` if the owning caller must run another iteration before it sleeps. Set when another
    /// thread handles a message inline, because doing so may have produced the result that this
    /// caller waits for.
    is_caller_notified: bool,
    background: BackgroundState,
    runtime: RuntimeState,
    /// `true` if the event loop counts as recently used, usually because a caller or the runtime
    /// task has used it. The background thread then does not take the loop over at its next check.
    has_activity: bool,
    /// Number of checks in a row in which the background thread found no new activity on the event
    /// loop. Checks are not counted while that thread runs the loop itself. If a caller is running
    /// the loop, the count shows for how long.
    quiet_checks: u32,
}

/// The thread or task that is responsible for running the event loop.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Owner {
    Vacant,
    Caller,
    Background,
    /// The runtime task. Invariant: while this task owns the event loop, the background thread is
    /// `Awake` or `Monitoring`, so that the thread notices a stalled runtime.
    Runtime,
}

/// The sleep state of the background thread.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum BackgroundState {
    Awake,
    /// Asleep until the given time, when the thread next checks whether it must take over the event
    /// loop. Socket events do not wake the thread.
    Monitoring(Time),
    /// Asleep until the given time or the next socket event.
    Polling(Time),
}

/// The state of the runtime task.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[cfg_attr(not(feature = "tokio"), allow(dead_code))] // there is no runtime task
enum RuntimeState {
    /// The locker is not configured with a tokio runtime, or the task has not started or has ended.
    Absent,
    /// The task has been asked to run, and must check for work again before it goes idle.
    Notified,
    /// The task is running an iteration of the event loop.
    Running,
    /// The task is waiting for a notification or a socket event.
    Idle,
}

/// The threads and tasks to wake after a change to [`LoopOwnership`], once its mutex is unlocked.
#[must_use]
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Wake {
    pub(super) caller: bool,
    pub(super) background: bool,
    pub(super) runtime: bool,
    /// Makes socket events wake the background thread from now on, without waking it now.
    pub(super) watch_sockets: bool,
}

/// The next step for a caller that owns the event loop while it waits for its own result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CallerStep {
    /// Sleep until a socket event, a new message or the event loop's next deadline.
    Sleep,
    /// Run another iteration of the event loop, because there is new work.
    Run,
    /// Stop running the event loop, because the background thread has taken it over or the locker
    /// is closed.
    Release,
}

/// The next step after waking up, for the background thread or for the runtime task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    /// Run an iteration of the event loop. If the loop was just taken away from a sleeping caller,
    /// the [`Wake`] wakes that caller.
    Run(Wake),
    /// Do not run the event loop now. The background thread checks again after
    /// [`MONITOR_INTERVAL`]; the runtime task waits until it is woken.
    Wait,
    /// Stop, because the locker is closed.
    Exit,
}

impl<M, P> LoopOwnership<M, P> {
    /// Creates the initial state, in which the background thread is awake and owns the event loop.
    pub(super) fn new(caller_poller: P) -> Self {
        Self {
            messages: VecDeque::new(),
            is_closed: false,
            owner: Owner::Background,
            is_contended: false,
            caller_poller: Some(caller_poller),
            is_caller_asleep: false,
            is_caller_notified: false,
            background: BackgroundState::Awake,
            runtime: RuntimeState::Absent,
            has_activity: false,
            quiet_checks: 0,
        }
    }

    /// Queues a message, and makes sure that some thread or task will run the event loop to handle
    /// it. Returns the message as an error if the locker is closed.
    pub(super) fn enqueue(&mut self, message: M) -> Result<Wake, M> {
        if self.is_closed {
            return Err(message);
        }
        self.is_contended |= self.has_other_callers();
        self.messages.push_back(message);
        if self.owner != Owner::Caller {
            return Ok(self.delegate());
        }
        // The sender now depends on the owning caller, so the background thread must monitor that
        // caller.
        Ok(Wake { background: self.ensure_monitoring(), ..self.wake_caller() })
    }

    /// Queues a blocking caller's message. If the event loop is free, also lends that caller the
    /// poller (`P`) on which to sleep. The caller must then run the loop and afterwards call
    /// [`release`](Self::release).
    ///
    /// The loop is free if it has no owner, or if the runtime task owns it but is between
    /// iterations. It is not free while an earlier caller still has the poller.
    pub(super) fn enqueue_blocking(&mut self, message: M) -> Result<(Option<P>, Wake), M> {
        let is_free = match self.owner {
            Owner::Vacant => true,
            Owner::Runtime => self.runtime != RuntimeState::Running,
            Owner::Caller | Owner::Background => false,
        };
        if self.is_closed || !is_free || self.caller_poller.is_none() {
            return self.enqueue(message).map(|wake| (None, wake));
        }
        self.messages.push_back(message);
        self.owner = Owner::Caller;
        self.has_activity = true;
        Ok((self.caller_poller.take(), Wake::default()))
    }

    /// Queues a message whose result a future will await. If this method returns a poller (`P`),
    /// the caller must run one iteration of the event loop and then call
    /// [`release`](Self::release).
    ///
    /// It returns no poller if the loop is busy, if the runtime task owns the loop, or if several
    /// callers have recently used the loop at the same time. In these cases one thread or task
    /// handles the messages of several callers, so that their commands can share a write.
    pub(super) fn enqueue_async(&mut self, message: M) -> Result<(Option<P>, Wake), M> {
        let is_contended = self.owner == Owner::Vacant && mem::take(&mut self.is_contended);
        if is_contended || self.owner == Owner::Runtime {
            return self.enqueue(message).map(|wake| (None, wake));
        }
        self.enqueue_blocking(message)
    }

    /// Records that a thread has handled its own message inline. Returns the threads to wake.
    ///
    /// `is_due_earlier` is `true` if the message made the loop's next deadline earlier.
    /// `is_awaited` is `true` if callers are still waiting for replies.
    ///
    /// A caller that owns the loop is always notified, because the message may have produced the
    /// result that it waits for. The background thread is woken only to meet the earlier deadline,
    /// or to monitor a caller that owns the loop.
    pub(super) fn after_inline(&mut self, is_due_earlier: bool, is_awaited: bool) -> Wake {
        match self.owner {
            Owner::Caller => {
                self.is_caller_notified = !self.is_caller_asleep;
                let background = (is_due_earlier || is_awaited) && self.ensure_monitoring();
                Wake { background, ..self.wake_caller() }
            }
            // If the runtime task is the owner, the background thread checks within one interval
            // anyway.
            Owner::Vacant | Owner::Background if is_due_earlier => {
                self.has_activity = true;
                self.assign_to_background()
            }
            _ => {
                if !is_awaited && matches!(self.background, BackgroundState::Polling(_)) {
                    self.owner = Owner::Vacant;
                }
                Wake::default()
            }
        }
    }

    /// Returns `true` if the event loop is busy with other calls or has queued messages.
    ///
    /// The loop does not count as busy while the background thread is awake and running it, because
    /// that thread may have just completed every call.
    fn has_other_callers(&self) -> bool {
        let is_awaited = match self.owner {
            Owner::Vacant => false,
            Owner::Caller | Owner::Runtime => true,
            Owner::Background => self.background != BackgroundState::Awake,
        };
        is_awaited || !self.messages.is_empty()
    }

    /// Moves the queued messages into `buffer`, which must be empty. Also marks the owning caller,
    /// if any, as awake.
    pub(super) fn take_messages(&mut self, buffer: &mut VecDeque<M>) {
        self.is_caller_asleep = false;
        mem::swap(&mut self.messages, buffer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Rejects all further messages and returns those still queued. After this call, wake every
    /// thread and task that may be asleep.
    pub(super) fn close(&mut self) -> VecDeque<M> {
        self.is_closed = true;
        mem::take(&mut self.messages)
    }
}

// Methods for a caller that owns the loop.
impl<M, P> LoopOwnership<M, P> {
    /// Decides what the owning caller does next, after an iteration that did not produce that
    /// caller's result.
    pub(super) fn caller_next_step(&mut self) -> CallerStep {
        if self.is_preempted() {
            return CallerStep::Release;
        }
        self.is_caller_asleep =
            !mem::take(&mut self.is_caller_notified) && self.messages.is_empty();
        if self.is_caller_asleep { CallerStep::Sleep } else { CallerStep::Run }
    }

    /// Records that a caller has stopped running the event loop, and takes back the poller that was
    /// lent to it. The caller must call this even if the background thread has already taken over.
    ///
    /// The loop's next owner is:
    ///
    /// - the background thread, if it has taken over from this caller;
    /// - otherwise the runtime task or the background thread, if messages are queued or other
    ///   callers are waiting (`others_wait`);
    /// - otherwise nobody.
    ///
    /// The background thread is woken if it has work to do now, or must start to monitor the
    /// runtime task. It is also woken if it would sleep past `due`, the loop's next deadline.
    pub(super) fn release(&mut self, poller: P, others_wait: bool, due: Option<Time>) -> Wake {
        self.caller_poller = Some(poller);
        (self.is_caller_asleep, self.is_caller_notified) = (false, false);
        self.has_activity = true;
        if self.is_preempted() {
            // The preempted caller may have taken messages or socket events that it has not
            // handled.
            return self.assign_to_background();
        }
        // The runtime task has ignored socket events while the caller owned the loop, so it needs
        // an explicit notification.
        if !self.messages.is_empty() || others_wait && self.is_runtime_available() {
            return self.delegate();
        }
        self.owner = if others_wait { Owner::Background } else { Owner::Vacant };
        let is_due = |until| due.is_some_and(|due| due < until);
        match self.background {
            BackgroundState::Monitoring(_) if !others_wait => Wake::default(),
            BackgroundState::Monitoring(until) | BackgroundState::Polling(until)
                if is_due(until) =>
            {
                self.wake_background()
            }
            BackgroundState::Monitoring(until) => {
                self.background = BackgroundState::Polling(until);
                Wake { watch_sockets: true, ..Wake::default() }
            }
            BackgroundState::Polling(_) | BackgroundState::Awake => Wake::default(),
        }
    }

    fn is_preempted(&self) -> bool {
        self.is_closed || self.owner != Owner::Caller
    }

    fn wake_caller(&mut self) -> Wake {
        Wake { caller: mem::take(&mut self.is_caller_asleep), ..Wake::default() }
    }
}

// Methods for the background thread.
impl<M, P> LoopOwnership<M, P> {
    /// Returns `true` if the background thread, after an iteration, may sleep until `until` or the
    /// next socket event. If it returns `false`, the thread must call `background_check` again.
    ///
    /// If no replies are awaited (`is_awaited` is `false`), the thread also gives up ownership of
    /// the event loop, so that the next caller can run the loop itself.
    pub(super) fn background_try_poll(&mut self, is_awaited: bool, until: Time) -> bool {
        if self.has_activity || !self.messages.is_empty() {
            return false;
        }
        if !is_awaited {
            self.owner = Owner::Vacant;
            if self.quiet_checks == 0 && !self.is_contended {
                // A single caller was active recently and will probably return and read the
                // remaining replies itself. Monitor the loop instead of waking for those replies.
                self.has_activity = true;
                return false;
            }
        }
        self.background = BackgroundState::Polling(until);
        true
    }

    /// Returns `true` if the background thread may sleep until its next check on the event loop, at
    /// the time `until`. Returns `false` if the thread must run the loop now, or if the locker is
    /// closed.
    ///
    /// The thread must stop watching the sockets before it calls this.
    pub(super) fn background_try_monitor(&mut self, until: Time) -> bool {
        let may_sleep = !self.is_closed && self.owner != Owner::Background;
        if may_sleep {
            self.background = BackgroundState::Monitoring(until);
        }
        may_sleep
    }

    /// Marks the background thread as awake and decides what it does next.
    ///
    /// If there was no activity since the previous check, the thread takes over the event loop,
    /// provided that the loop has no owner or belongs to the runtime task. If a caller owns the
    /// loop, the thread takes over only after more than [`MAX_QUIET_CHECKS`] checks without
    /// activity.
    pub(super) fn background_check(&mut self) -> Action {
        self.background = BackgroundState::Awake;
        let is_quiet = !mem::take(&mut self.has_activity);
        match self.owner {
            _ if !is_quiet => self.quiet_checks = 0,
            Owner::Background => {}
            _ => self.quiet_checks = self.quiet_checks.saturating_add(1),
        }
        match self.owner {
            _ if self.is_closed => Action::Exit,
            Owner::Background => Action::Run(Wake::default()),
            Owner::Vacant | Owner::Runtime if is_quiet => {
                self.owner = Owner::Background;
                Action::Run(Wake::default())
            }
            Owner::Caller if self.quiet_checks > MAX_QUIET_CHECKS => {
                self.owner = Owner::Background;
                Action::Run(self.wake_caller())
            }
            _ => Action::Wait,
        }
    }

    /// Makes sure that the background thread checks on the event loop periodically, so that it can
    /// take over from a stalled caller or runtime task. Returns `true` if the thread must be woken
    /// for that.
    fn ensure_monitoring(&mut self) -> bool {
        matches!(self.background, BackgroundState::Polling(_)) && self.wake_background().background
    }

    fn assign_to_background(&mut self) -> Wake {
        self.owner = Owner::Background;
        self.wake_background()
    }

    fn wake_background(&mut self) -> Wake {
        let before = mem::replace(&mut self.background, BackgroundState::Awake);
        Wake { background: before != BackgroundState::Awake, ..Wake::default() }
    }
}

// Methods for the runtime task.
#[cfg_attr(not(feature = "tokio"), allow(dead_code))] // there is no runtime task
impl<M, P> LoopOwnership<M, P> {
    /// Records that the runtime task has started.
    pub(super) fn attach_runtime(&mut self) {
        self.runtime = RuntimeState::Idle;
    }

    /// Decides whether the runtime task, which has just been polled, runs the event loop, waits or
    /// exits.
    pub(super) fn runtime_check(&mut self) -> Action {
        if self.is_closed {
            return Action::Exit;
        }
        if self.owner == Owner::Runtime {
            self.runtime = RuntimeState::Running;
            return Action::Run(Wake::default());
        }
        self.runtime = RuntimeState::Idle;
        Action::Wait
    }

    /// Marks the runtime task as idle after it has run an event loop iteration. The task remains
    /// the owner only if callers are still waiting (`others_wait`). Returns `None` if the task was
    /// notified of new work during the iteration and must run again.
    pub(super) fn runtime_try_idle(&mut self, others_wait: bool) -> Option<Wake> {
        self.has_activity = true;
        if self.owner != Owner::Runtime {
            // The task was preempted during its iteration. It may have taken messages or socket
            // events that it has not handled, and `take_messages` may have marked a sleeping caller
            // as awake.
            self.runtime = RuntimeState::Idle;
            return Some(Wake { caller: true, ..self.assign_to_background() });
        }
        if self.runtime == RuntimeState::Notified {
            return None;
        }
        if !others_wait {
            self.owner = Owner::Vacant;
        }
        self.runtime = RuntimeState::Idle;
        Some(Wake::default())
    }

    /// Records that the runtime task has ended. If the task owned the loop, the background thread
    /// takes over.
    pub(super) fn detach_runtime(&mut self) -> Wake {
        self.runtime = RuntimeState::Absent;
        if self.owner == Owner::Runtime { self.assign_to_background() } else { Wake::default() }
    }

    /// Assigns the event loop to the runtime task. Assigns it to the background thread instead if
    /// that thread is already running the loop or the task is unavailable.
    fn delegate(&mut self) -> Wake {
        let is_background_running =
            self.owner == Owner::Background && self.background == BackgroundState::Awake;
        if is_background_running || !self.is_runtime_available() {
            return self.assign_to_background();
        }
        self.owner = Owner::Runtime;
        let background = self.ensure_monitoring();
        // Give the task one interval to start, but only when monitoring begins. Otherwise a stream
        // of messages could hide a stalled runtime for ever.
        self.has_activity |= background;
        let before = mem::replace(&mut self.runtime, RuntimeState::Notified);
        Wake { background, runtime: before == RuntimeState::Idle, ..Wake::default() }
    }

    /// Returns `true` if the event loop can be assigned to the runtime task.
    ///
    /// The task can lose the loop after being woken, before it gets to run. Its runtime may then be
    /// blocked, so the task counts as unavailable until it runs again.
    fn is_runtime_available(&self) -> bool {
        self.owner == Owner::Runtime
            || matches!(self.runtime, RuntimeState::Running | RuntimeState::Idle)
    }
}

/// Interval at which the background thread checks whether it must take over the event loop from a
/// caller or the runtime task. Socket events can go unread for about two intervals after the last
/// caller returns.
pub(super) const MONITOR_INTERVAL: Duration = Duration::from_millis(1);

/// Limits how long one caller may run the event loop. The background thread checks on the loop
/// periodically, and takes it away after more than this many checks in a row find no activity. By
/// then the caller is either in a long wait or suspended.
const MAX_QUIET_CHECKS: u32 = 5;

#[cfg(test)]
mod tests;
