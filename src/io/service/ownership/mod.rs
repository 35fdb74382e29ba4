//! The state machine that decides which thread or task owns the event loop.
//!
//! See [`crate::io::service`] for the threading model. [`LoopOwnership`] does no I/O and wakes no
//! thread itself: its methods update the state and return a [`Wake`] for the inbox to carry out.
//! The inbox also keeps the background thread's alarm equal to [`LoopOwnership::alarm`].
//!
//! | Event | Method | New owner |
//! | --- | --- | --- |
//! | A blocking call finds the loop free | `enqueue_blocking` | that caller |
//! | A future finds it without an owner | `enqueue_async` | that caller, for one iteration |
//! | Any other message, if no caller owns it | `enqueue` | runtime task or background thread |
//! | The owning caller returns and work remains | `release` | runtime task or background thread |
//! | The owning caller returns and no work remains | `release` | none |
//! | The background thread has no caller to serve | `background_try_sleep` | none |
//! | The runtime task has no caller to serve | `runtime_try_idle` | none |
//! | A socket event finds the loop free and monitored | `runtime_check` | runtime task |
//! | The loop is abandoned, or misses a deadline | `background_check` | background thread |
//!
//! The message queue is part of the same value, under the same mutex, as the ownership state. An
//! owner that sleeps or releases the loop has therefore seen every message, or is woken for it.

use std::{collections::VecDeque, mem, time::Duration};

use crate::{io::driver::WakeOn, types::Time};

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
    /// The poller on which a caller sleeps while it owns the event loop. `None` while it is lent to
    /// a caller. It stays lent until that caller returns it, even if the background thread has
    /// taken over the loop.
    caller_poller: Option<P>,
    /// `true` if the owning caller is asleep, or about to sleep, and must be woken for new work.
    is_caller_asleep: bool,
    /// `true` if the owning caller must run another iteration before it sleeps. Set when another
    /// thread handles a message inline, because doing so may have produced the result that this
    /// caller waits for. Also set when the runtime task leaves a socket event to this caller.
    is_caller_notified: bool,
    background: BackgroundState,
    runtime: RuntimeState,
    /// `true` if the background thread must run another iteration before it sleeps.
    is_background_notified: bool,
    /// `true` if a caller has run the event loop since the background thread last took it over.
    has_recent_caller: bool,
}

/// The thread or task that is responsible for running the event loop.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Owner {
    Vacant,
    Caller,
    Background,
    /// The runtime task. Invariant: while this task owns the event loop, the background thread is
    /// `Monitoring`, so that the thread notices a stalled runtime.
    Runtime,
}

/// The sleep state of the background thread.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum BackgroundState {
    /// Running or woken. Invariant: the thread then owns the event loop.
    Awake,
    /// Asleep until the given time, when the thread takes over the event loop. Other owners
    /// postpone that time as they run the loop. Socket events do not wake the thread.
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
}

/// The work that remains after an iteration of the event loop.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Outcome {
    /// The time of the loop's earliest timer.
    pub(super) due: Time,
    /// `true` if the iteration took socket events or messages that it has not handled.
    pub(super) has_backlog: bool,
    pub(super) replies: Replies,
}

/// The input that an event loop expects from the nodes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum Replies {
    None,
    /// Replies that no caller waits for, such as those that follow a quorum.
    Unawaited,
    /// Notifications of waiters for watched or cached locks, and possibly unawaited replies.
    Notifications,
    /// Input that must be read as it arrives.
    Awaited,
}

impl Outcome {
    /// The outcome of a loop that has no work.
    pub(super) const IDLE: Self =
        Self { due: Time::NEVER, has_backlog: false, replies: Replies::None };

    /// Returns `true` if another iteration would find work without waiting.
    fn is_ready(self, now: Time) -> bool {
        self.has_backlog || self.due <= now
    }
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
    /// Run an iteration of the event loop. If the loop was just taken from a sleeping owner, the
    /// [`Wake`] wakes that owner.
    Run(Wake),
    /// Sleep again without running the event loop.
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
            caller_poller: Some(caller_poller),
            is_caller_asleep: false,
            is_caller_notified: false,
            background: BackgroundState::Awake,
            runtime: RuntimeState::Absent,
            is_background_notified: false,
            has_recent_caller: false,
        }
    }

    /// Queues a message, and makes sure that some thread or task will run the event loop to handle
    /// it. Returns the message as an error if the locker is closed.
    ///
    /// The sender may go on to block the runtime, as a task can after it has dropped a guard, so
    /// the runtime task gets little time to respond.
    pub(super) fn enqueue(&mut self, now: Time, message: M) -> Result<Wake, M> {
        let wake = self.enqueue_for_owner(now, message)?;
        if self.owner == Owner::Runtime {
            self.hasten_takeover(now);
        }
        Ok(wake)
    }

    fn enqueue_for_owner(&mut self, now: Time, message: M) -> Result<Wake, M> {
        if self.is_closed {
            return Err(message);
        }
        self.messages.push_back(message);
        if self.owner != Owner::Caller {
            return Ok(self.delegate(now));
        }
        // The sender now depends on the owning caller, so the background thread must monitor that
        // caller.
        self.ensure_monitoring(now);
        Ok(self.wake_caller())
    }

    /// Queues a blocking caller's message. If the event loop is free, also lends that caller the
    /// poller (`P`) on which to sleep. The caller must then run the loop and afterwards call
    /// [`release`](Self::release).
    ///
    /// The loop is free if it has no owner, or if the runtime task owns it but is between
    /// iterations. It is not free while an earlier caller still has the poller.
    pub(super) fn enqueue_blocking(
        &mut self,
        now: Time,
        message: M,
    ) -> Result<(Option<P>, Wake), M> {
        let is_free = match self.owner {
            Owner::Vacant => true,
            Owner::Runtime => self.runtime != RuntimeState::Running,
            Owner::Caller | Owner::Background => false,
        };
        if self.is_closed || !is_free || self.caller_poller.is_none() {
            return self.enqueue(now, message).map(|wake| (None, wake));
        }
        self.messages.push_back(message);
        self.owner = Owner::Caller;
        Ok((self.caller_poller.take(), Wake::default()))
    }

    /// Queues a message whose result a future will await. If this method returns a poller (`P`),
    /// the caller must run one iteration of the event loop and then call
    /// [`release`](Self::release).
    ///
    /// It returns no poller if the loop has an owner. That owner then handles the messages of
    /// several callers, so that their commands can share a write.
    pub(super) fn enqueue_async(&mut self, now: Time, message: M) -> Result<(Option<P>, Wake), M> {
        if self.owner == Owner::Runtime {
            return self.enqueue_for_owner(now, message).map(|wake| (None, wake));
        }
        self.enqueue_blocking(now, message)
    }

    /// Records that a thread has handled its own message inline. Returns the threads to wake.
    ///
    /// `is_due_earlier` is `true` if the message made the loop's next deadline earlier.
    /// `is_awaited` is `true` if callers are still waiting for replies.
    ///
    /// A caller that owns the loop is always notified, because the message may have produced the
    /// result that it waits for. Otherwise the loop runs only to learn of an earlier deadline.
    pub(super) fn after_inline(
        &mut self,
        now: Time,
        is_due_earlier: bool,
        is_awaited: bool,
    ) -> Wake {
        match self.owner {
            Owner::Caller => {
                self.is_caller_notified |= !self.is_caller_asleep;
                if is_due_earlier || is_awaited {
                    self.ensure_monitoring(now);
                }
                self.wake_caller()
            }
            _ if is_due_earlier => self.delegate(now),
            _ => {
                if !is_awaited && matches!(self.background, BackgroundState::Polling(_)) {
                    self.owner = Owner::Vacant;
                }
                Wake::default()
            }
        }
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
    pub(super) fn caller_next_step(&mut self, now: Time) -> CallerStep {
        if self.is_preempted() {
            return CallerStep::Release;
        }
        // This caller wakes for the loop's timers itself.
        self.postpone_takeover(now, Time::NEVER);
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
    ///   callers are waiting;
    /// - otherwise nobody.
    ///
    /// The next owner is woken only if it has work to do now.
    pub(super) fn release(&mut self, now: Time, poller: P, outcome: Outcome) -> Wake {
        self.caller_poller = Some(poller);
        self.is_caller_asleep = false;
        self.has_recent_caller = true;
        let is_notified = mem::take(&mut self.is_caller_notified);
        if self.is_preempted() {
            // The preempted caller may have taken messages or socket events that it has not
            // handled.
            return self.assign_to_background();
        }
        let others_wait = outcome.replies == Replies::Awaited;
        if !self.messages.is_empty() || others_wait && (is_notified || outcome.is_ready(now)) {
            if self.is_runtime_available() {
                self.postpone_takeover(now, outcome.due);
            }
            return self.delegate(now);
        }
        self.owner = match self.runtime {
            _ if !others_wait => Owner::Vacant,
            RuntimeState::Idle => Owner::Runtime,
            _ => Owner::Background,
        };
        match (self.owner, self.background) {
            (Owner::Background, BackgroundState::Monitoring(until))
            | (Owner::Background | Owner::Vacant, BackgroundState::Polling(until))
                if !outcome.has_backlog =>
            {
                self.background = BackgroundState::Polling(until.min(outcome.due));
            }
            _ => self.postpone_takeover(now, outcome.due),
        }
        if outcome.replies == Replies::Notifications {
            self.hasten_takeover(now);
        }
        Wake::default()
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
    /// Returns the condition that must end the background thread's sleep, or `None` if it is awake.
    pub(super) fn alarm(&self) -> Option<WakeOn> {
        match self.background {
            BackgroundState::Awake => None,
            BackgroundState::Monitoring(until) => Some(WakeOn::Time(until)),
            BackgroundState::Polling(until) => Some(WakeOn::EventOr(until)),
        }
    }

    /// Marks the background thread as asleep after an iteration, unless it has more work.
    ///
    /// If no replies are awaited, the thread also gives up ownership of the event loop, so that the
    /// next caller can run the loop itself.
    pub(super) fn background_try_sleep(&mut self, now: Time, outcome: Outcome) {
        if self.is_background_notified || !self.messages.is_empty() || outcome.is_ready(now) {
            return;
        }
        if outcome.replies != Replies::Awaited {
            self.owner = Owner::Vacant;
        }
        if outcome.replies == Replies::Unawaited && self.has_recent_caller {
            // A caller will probably return and read the remaining replies itself.
            self.postpone_takeover(now, outcome.due);
        } else {
            self.background = BackgroundState::Polling(outcome.due);
        }
    }

    /// Decides what the background thread does next. It takes over the event loop when it has
    /// monitored the loop until the set time, or was watching the sockets of a free loop.
    pub(super) fn background_check(&mut self, now: Time) -> Action {
        let wake = match (self.owner, self.background) {
            _ if self.is_closed => return Action::Exit,
            (_, BackgroundState::Monitoring(until)) if now < until => return Action::Wait,
            (Owner::Caller, BackgroundState::Polling(_)) => {
                self.ensure_monitoring(now);
                return Action::Wait;
            }
            (Owner::Caller, _) => self.wake_caller(),
            // The runtime may be blocked. Its task gets no more work until it has responded.
            (Owner::Runtime, _) => self.notify_runtime(),
            (Owner::Vacant | Owner::Background, _) => Wake::default(),
        };
        self.has_recent_caller &= self.owner == Owner::Background;
        self.owner = Owner::Background;
        self.background = BackgroundState::Awake;
        self.is_background_notified = false;
        Action::Run(wake)
    }

    /// Makes the background thread take over the event loop unless another owner runs it in time.
    /// This never postpones a takeover, because a stream of messages would then hide a stalled
    /// owner.
    fn ensure_monitoring(&mut self, now: Time) {
        if let BackgroundState::Polling(_) = self.background {
            self.background = BackgroundState::Monitoring(now.after(ABANDONED_AFTER));
        }
    }

    /// Sets when the background thread takes over, after the owner has run one iteration of the
    /// event loop.
    ///
    /// That is [`SLACK`] after the loop's next timer is `due`, or after [`ABANDONED_AFTER`] without
    /// another iteration. A takeover that would move by less than [`SLACK`] stays where it is.
    fn postpone_takeover(&mut self, now: Time, due: Time) {
        let latest = now.after(ABANDONED_AFTER).min(due.max(now).after(SLACK));
        match self.background {
            BackgroundState::Monitoring(until) if (until..until.after(SLACK)).contains(&latest) => {
            }
            _ => self.background = BackgroundState::Monitoring(latest),
        }
    }

    fn hasten_takeover(&mut self, now: Time) {
        if let BackgroundState::Monitoring(until) = &mut self.background {
            *until = now.after(URGENT_AFTER).min(*until);
        }
    }

    fn assign_to_background(&mut self) -> Wake {
        self.owner = Owner::Background;
        self.is_background_notified = true;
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
        match (self.owner, self.background) {
            (Owner::Runtime, _) | (Owner::Vacant, BackgroundState::Monitoring(_)) => {
                self.owner = Owner::Runtime;
                self.runtime = RuntimeState::Running;
                return Action::Run(Wake::default());
            }
            // The task is not woken again for the same socket event.
            (Owner::Caller, _) => self.is_caller_notified = true,
            (Owner::Vacant | Owner::Background, _) => {}
        }
        self.runtime = RuntimeState::Idle;
        Action::Wait
    }

    /// Marks the runtime task as idle after it has run an event loop iteration. The task remains
    /// the owner only if callers are still waiting. Returns `None` if the task has more work and
    /// must run again.
    pub(super) fn runtime_try_idle(&mut self, now: Time, outcome: Outcome) -> Option<Wake> {
        if self.owner != Owner::Runtime {
            // The task was preempted during its iteration. It may have taken messages or socket
            // events that it has not handled, and `take_messages` may have marked a sleeping caller
            // as awake.
            self.runtime = RuntimeState::Idle;
            return Some(Wake { caller: true, ..self.assign_to_background() });
        }
        self.postpone_takeover(now, outcome.due);
        if self.runtime == RuntimeState::Notified || outcome.is_ready(now) {
            self.runtime = RuntimeState::Notified;
            return None;
        }
        if outcome.replies != Replies::Awaited {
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
    fn delegate(&mut self, now: Time) -> Wake {
        if self.background == BackgroundState::Awake || !self.is_runtime_available() {
            return self.assign_to_background();
        }
        self.owner = Owner::Runtime;
        self.ensure_monitoring(now);
        self.notify_runtime()
    }

    fn notify_runtime(&mut self) -> Wake {
        let before = mem::replace(&mut self.runtime, RuntimeState::Notified);
        Wake { runtime: before == RuntimeState::Idle, ..Wake::default() }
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

/// The time without an iteration after which the background thread takes over the event loop. By
/// then the owner has left, has stalled or is in a long wait. Replies that no caller waits for can
/// go unread for this long.
///
/// It equals the shortest time until a nudge, plus [`SLACK`]. With a longer time, each command would
/// move the alarm forward and each reply would move it back.
const ABANDONED_AFTER: Duration = Duration::from_millis(4);

/// Replaces [`ABANDONED_AFTER`] where the delay could hold up a release or a signal. It is not used
/// throughout, because the thread would then wake between most requests of a service.
const URGENT_AFTER: Duration = Duration::from_millis(2);

/// The smallest step by which a takeover is postponed, because each step costs a system call. Also
/// the time that a busy owner has to handle a timer before the background thread does.
const SLACK: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests;
