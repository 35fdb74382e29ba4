//! One iteration of a locker's event loop: passes messages to the engine and the engine's events to
//! callers.
//!
//! Invariant: a granted lock is either delivered to the caller that requested it or released.

mod stopping;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use self::stopping::Stopping;
use super::{
    completion::Promise,
    flushes::Flushes,
    held::{Held, Releaser},
    inbox::Inbox,
    message::{
        Acquirer, Acquisition, Answered, Extended, Flush, Granted, Message, MinHoldResult, Release,
    },
    ownership::{Outcome, Replies},
    pool::ArcPool,
};
use crate::{
    error::{ExtendError, LostReason},
    io::driver::{Driver, clock},
    redlock::{
        engine::{Event, Grant, Question, Reporting},
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        util::{BySlot, LeaseId, RequestId, Timers},
    },
    telemetry::LockTelemetry,
    types::{Time, Token, Ttl},
};

/// The kind of an event loop iteration. It depends on who runs the loop, and decides whether the
/// iteration writes commands or reads replies first.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Iteration {
    /// The first iteration that a blocking caller runs. It writes commands before it reads replies,
    /// so that the caller's own command is sent as early as possible.
    First,
    /// Any iteration of the background thread, or a blocking caller's second or later iteration. It
    /// polls the sockets and reads replies before it writes commands.
    Next,
    /// An iteration in the runtime task. It reads replies before it writes commands. It never
    /// busy-polls the sockets, because that would block other tasks.
    InRuntime,
    /// The one iteration that a caller runs when it creates a future. It writes commands, then
    /// polls the sockets once.
    Single,
}

/// A locker's engine and sockets, with the callers that wait for results. Its mutex is held for one
/// event loop iteration at a time, and never during a sleep.
pub(super) struct Core {
    driver: Driver,
    /// Messages taken from the inbox but not yet handled.
    messages: VecDeque<Message>,
    /// The time that each node has to reply to two kinds of release. One is the release of a lock
    /// that the engine no longer tracks, such as a lost lock. The other is the release of one
    /// resource of a multi-resource lock.
    release_timeout: Duration,
    /// The caller waiting for each acquire request, indexed by the slab slot of the [`RequestId`].
    pending: BySlot<Option<PendingAcquire>>,
    /// Number of acquires, extensions and releases whose results callers are waiting for.
    awaited_results: usize,
    /// The record of each held lock, indexed by the slab slot of its [`LeaseId`].
    holders: BySlot<Option<Holder>>,
    /// When to give up each lock that was kept alive before its caller took the grant. Indexed like
    /// `holders`. A timer can outlive its lock.
    untaken: Timers,
    /// The callers waiting for each held lock's extensions, in the order in which the engine
    /// completes them. Indexed like `holders`.
    extending: BySlot<VecDeque<Promise<Extended>>>,
    /// Reusable allocations for `Held`, which stores a lock's validity and the reason why it ended.
    /// The event loop shares each `Held` with the lock's guard and its `LostSignal`s.
    held_pool: ArcPool<Held>,
    /// The caller waiting for each release, indexed by the slab slot of the lock's [`LeaseId`].
    releasing: BySlot<Option<Releaser>>,
    /// The open questions, by caller.
    questions: BTreeMap<u64, (Question, Promise<Answered>)>,
    flushes: Flushes,
    stopping: Stopping,
    /// Whether a caller has closed the locker. The loop still runs for as long as guards remain.
    is_closing: bool,
    process: u32,
}

/// A caller that is waiting for the result of an acquire request.
#[derive(Debug)]
struct PendingAcquire {
    answer: Acquirer,
    telemetry: LockTelemetry,
}

impl Core {
    pub(super) fn new(mut driver: Driver, release_timeout: Duration) -> Self {
        driver.engine().postpone_commits();
        Self {
            driver,
            messages: VecDeque::new(),
            release_timeout,
            pending: BySlot::default(),
            awaited_results: 0,
            holders: BySlot::default(),
            untaken: Timers::default(),
            extending: BySlot::default(),
            held_pool: ArcPool::new(),
            releasing: BySlot::default(),
            questions: BTreeMap::new(),
            flushes: Flushes::default(),
            stopping: Stopping::default(),
            is_closing: false,
            process: std::process::id(),
        }
    }

    /// Creates a handle through which a runtime's task can wait for socket events.
    #[cfg(feature = "tokio")]
    pub(super) fn selector_handle(&self) -> std::io::Result<crate::io::driver::SelectorHandle> {
        self.driver.selector_handle()
    }

    /// Runs one iteration of the event loop: reads replies, handles queued messages and writes the
    /// resulting commands. Returns `None` if the locker was closing and is now closed.
    ///
    /// Each call makes one pass, even if work remains, because other threads may be waiting for
    /// this value's mutex, and tasks are woken only after it is unlocked. Reading stops early once
    /// `is_done` reports that the calling thread has its own result.
    pub(super) fn iterate(
        &mut self,
        inbox: &Inbox,
        iteration: Iteration,
        is_done: impl Fn() -> bool,
    ) -> Option<Outcome> {
        let writes_first = matches!(iteration, Iteration::First | Iteration::Single);
        if !writes_first {
            self.driver.poll_now();
            self.handle_io(&is_done);
        }
        if !is_done() {
            self.handle_messages(inbox);
            self.decline_untaken();
            self.run_stop_steps();
        }
        if self.messages.is_empty() && !self.flushes.is_empty() && self.end_flushes(inbox) {
            return None;
        }
        self.driver.flush();
        if writes_first {
            // Handle the events that the previous owner left, while the nodes process the new
            // commands. A caller that leaves now also polls, because it postpones the takeover.
            if iteration == Iteration::Single || is_done() {
                self.driver.poll_now();
                self.handle_io(|| false);
            } else {
                self.handle_io(&is_done);
            }
            self.driver.flush();
        }
        self.queue_commits(inbox);
        let may_sleep = iteration != Iteration::Single && !is_done() && self.messages.is_empty();
        if may_sleep && iteration != Iteration::InRuntime {
            self.driver.spin(self.flushes.deadline(), || !inbox.is_empty());
        }
        Some(self.outcome())
    }

    /// Takes `message` out of its `Option` and handles it, if it needs no I/O. Returns `true` if
    /// the event loop's next deadline is now earlier.
    ///
    /// An acquire qualifies if it joins an existing local queue or finds its lock in the cache. A
    /// release qualifies if it hands the lock off or returns it to the cache.
    ///
    /// An acquire is never handled ahead of a queued message, so waiters keep their order. A
    /// release can be, and queued messages about the same lock then find the lock released.
    pub(super) fn try_inline(&mut self, inbox: &Inbox, message: &mut Option<Message>) -> bool {
        let engine = self.driver.engine();
        let is_inline = match message {
            Some(Message::Acquire { spec, answer, .. }) => {
                let is_next = self.messages.is_empty() && inbox.is_empty();
                let spec = Spec { resource: answer.target.resource(), ..*spec };
                let waits = spec.deadline.is_some();
                is_next
                    && (waits && engine.has_queue(spec.kind, spec.resource)
                        || engine.has_cached(&spec))
            }
            Some(Message::Release(Release {
                lease: Some(lease),
                min_hold: None,
                stopped_by: None,
                is_token_known,
                ..
            })) => !*is_token_known && engine.releases_locally(clock::now(), *lease),
            _ => false,
        };
        if !is_inline {
            return false;
        }
        let Some(message) = message.take() else {
            return false;
        };
        let due = self.due();
        let had_events = self.driver.has_io_events();
        self.handle_message(message);
        self.dispatch_events();
        self.driver.flush();
        self.due() < due || !had_events && self.driver.has_io_events()
    }

    fn outcome(&self) -> Outcome {
        let replies = if self.is_awaited() {
            Replies::Awaited
        } else if self.driver.expects_notifications() {
            Replies::Notifications
        } else if self.driver.expects_replies() {
            Replies::Unawaited
        } else {
            Replies::None
        };
        let has_backlog = self.driver.has_io_events() || !self.messages.is_empty();
        Outcome { due: self.due(), has_backlog, replies }
    }

    fn due(&self) -> Time {
        let own = Time::earliest(self.flushes.deadline(), self.untaken.next());
        let own = Time::earliest(own, self.stopping.next_due());
        Time::earliest(self.driver.next_timer(), own).unwrap_or(Time::NEVER)
    }

    /// Returns `true` if the nodes' replies must be read as they arrive.
    ///
    /// That is the case while a caller is waiting for a result. It is also the case while an
    /// automatically extended lock is being set on more nodes, if a reply may trigger the next
    /// step.
    pub(super) fn is_awaited(&self) -> bool {
        self.awaited_results > 0
            || !self.questions.is_empty()
            || !self.flushes.is_empty()
            || !self.messages.is_empty()
            || self.driver.has_repair_step()
    }

    /// Marks every held lock as lost after the locker has closed or panicked. Dropping `self` also
    /// drops all pending promises, which wakes the waiting callers without a result.
    pub(super) fn close(self) {
        self.holders.into_iter().flatten().for_each(|holder| holder.end(LostReason::Closed));
        let extensions = self.extending.into_iter().flatten();
        extensions.for_each(|answer| answer.complete(Err(ExtendError::Closed)));
    }

    /// Handles up to [`MESSAGES_PER_ITERATION`] messages, in order.
    fn handle_messages(&mut self, inbox: &Inbox) {
        if self.messages.is_empty() {
            inbox.take_messages(&mut self.messages);
        }
        for _ in 0..MESSAGES_PER_ITERATION {
            let Some(message) = self.messages.pop_front() else {
                break;
            };
            self.handle_message(message);
            // Dispatch after each message: a request that failed immediately has freed its slot,
            // and the next request may reuse it.
            self.dispatch_events();
        }
    }

    /// Handles pending I/O events and timeouts until there are none left or `is_done` returns
    /// `true`.
    fn handle_io(&mut self, is_done: impl Fn() -> bool) {
        while self.driver.advance() {
            self.dispatch_events();
            if is_done() {
                break;
            }
        }
    }

    /// Queues the commits for the replies that were read, after all messages so far. One of those
    /// may report that a guard has already passed its lock on.
    fn queue_commits(&mut self, inbox: &Inbox) {
        let stamped = self.driver.engine().take_stamped();
        if !stamped.is_empty() {
            let mut earlier = VecDeque::new();
            inbox.take_messages(&mut earlier);
            self.messages.append(&mut earlier);
            self.messages.extend(stamped.into_iter().map(Message::Commit));
        }
    }

    /// Wakes the callers whose flush, or wait for a connected quorum, has finished or timed out.
    ///
    /// Returns `true` if the locker was closing and neither a flush nor a guard remains, so that it
    /// is now closed.
    fn end_flushes(&mut self, inbox: &Inbox) -> bool {
        let now = clock::now();
        let ended = self.flushes.take_ended(now, &mut self.driver);
        let is_closed = self.is_closing
            && self.flushes.is_empty()
            && !self.flushes.has_guards(&mut self.driver);
        if is_closed {
            // Write as much of the remaining output as the sockets accept.
            self.driver.flush();
            // Close the inbox before completing the flush, so that the woken caller sees a closed
            // locker.
            inbox.close();
        }
        ended.into_iter().for_each(|pending| pending.end(now, &mut self.driver));
        is_closed
    }

    fn handle_message(&mut self, message: Message) {
        let now = clock::now();
        match message {
            // Dropping the message drops its promise, which the caller sees as a closed locker.
            Message::Acquire { .. } | Message::Ask { .. } | Message::AwaitQuorum { .. }
                if self.is_closing => {}
            Message::Acquire { spec, answer, telemetry } => {
                self.acquire(now, spec, PendingAcquire { answer, telemetry });
            }
            Message::Ask { caller, question, answer } => {
                self.driver.engine().inquiring().ask(now, caller, &question);
                self.questions.insert(caller, (question, answer));
            }
            Message::Attend { lease } => self.prolong_defence(now, lease),
            Message::Withdraw { caller } => self.withdraw(now, caller),
            Message::Cancel { acquisition } => self.cancel(now, &acquisition),
            Message::Commit(stamped) => self.driver.engine().commit(now, stamped),
            Message::Credentials { node, credentials } => {
                self.driver.set_credentials(node, &credentials);
            }
            Message::Extend { lease, ttl, node_timeout, downgrade, answer } => {
                match self.extend(now, lease, ttl, node_timeout, downgrade) {
                    Ok(()) => self.await_extension(lease, answer),
                    Err(error) => answer.complete(Err(error)),
                }
            }
            Message::ExplainWait { kind, resource, answer } => {
                answer.complete(self.driver.explain_wait(now, kind, &resource));
            }
            Message::Flush(flush) => self.begin_flush(now, flush),
            Message::Detach { lease } => self.detach(now, lease),
            #[cfg(feature = "testing")]
            Message::ForceLoss { resource, answer } => {
                let is_lost = self.driver.engine().lose_all(now, &resource);
                self.dispatch_events();
                answer.complete(is_lost);
            }
            Message::MinHold { lease, min_hold, sent } => {
                if self.driver.engine().write_min_hold(now, lease, min_hold) {
                    sent.complete(self.send_min_hold(lease));
                }
            }
            #[cfg(feature = "internals")]
            Message::Panic => panic!("asked to"),
            Message::AwaitQuorum { quorum, answer } => self.flushes.await_nodes(quorum, answer),
            #[cfg(feature = "cli")]
            Message::RecordForce { resource, token, ttl } => {
                self.driver.engine().record_forced_release(now, &resource, &token, ttl);
            }
            Message::Release(release) => self.release_or_postpone(now, release),
            Message::ReleaseOne { lease, resource, token, min_hold } => {
                self.release_one(now, lease, &resource, token, min_hold);
            }
            Message::RevealToken { lease, answer } => self.reveal_token(now, lease, answer),
            Message::Watch { lease } => self.driver.engine().watch(now, lease),
            Message::WatchDeletion { lease } => self.driver.engine().watch_deletion(now, lease),
            Message::Stats { answer } => answer.complete(self.stats()),
            #[cfg(feature = "internals")]
            Message::Votes { lease, answer } => {
                if let Some(votes) = self.driver.engine().votes(now, lease) {
                    answer.complete(votes);
                }
            }
        }
    }

    fn extend(
        &mut self,
        now: Time,
        lease: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
        downgrade: bool,
    ) -> Result<(), ExtendError> {
        self.holder(lease).ok_or(ExtendError::Expired)?;
        if downgrade {
            self.driver.engine().downgrade(now, lease)?;
        }
        self.driver.engine().extend(now, lease, ttl, node_timeout)
    }

    /// Sends the engine's extension for a minimum hold at once, because its caller may exit next.
    fn send_min_hold(&mut self, lease: LeaseId) -> MinHoldResult {
        let (answer, result) = Promise::new();
        self.await_extension(lease, answer);
        self.flushes.add_min_hold(result.clone());
        self.driver.flush();
        result
    }

    fn detach(&mut self, now: Time, lease: LeaseId) {
        self.forget_guard(lease);
        self.driver.engine().detach(now, lease);
    }

    fn release_one(
        &mut self,
        now: Time,
        lease: LeaseId,
        resource: &[u8],
        token: Token,
        min_hold: Option<Ttl>,
    ) {
        let kind = LockKind::Exclusive;
        let node_timeout = self.release_timeout;
        let ownership = Ownership { kind, resource, token, node_timeout, min_hold };
        self.driver.engine().release_one(now, lease, ownership);
    }

    fn reveal_token(&mut self, now: Time, lease: LeaseId, answer: Option<Promise<Extended>>) {
        let is_separating = self.driver.engine().reveal_token(now, lease);
        if is_separating && let Some(answer) = answer {
            self.await_extension(lease, answer);
        }
    }

    fn await_extension(&mut self, lease: LeaseId, answer: Promise<Extended>) {
        if self.holder(lease).is_some() {
            self.extending.at(lease.slot()).push_back(answer);
            self.awaited_results += 1;
        }
    }

    fn begin_flush(&mut self, now: Time, flush: Flush) {
        self.send_postponed_releases();
        if flush.close {
            self.begin_closing(now, flush.deadline);
        }
        self.driver.engine().clear_cache(now);
        self.flushes.begin(now, flush, &mut self.driver);
    }

    fn withdraw(&mut self, now: Time, caller: u64) {
        if let Some((question, _)) = self.questions.remove(&caller) {
            self.driver.engine().inquiring().withdraw(now, caller, &question.key);
        }
    }

    fn acquire(&mut self, now: Time, spec: Spec<'_>, pending: PendingAcquire) {
        let acquisition = &pending.answer.target;
        let spec = Spec { resource: acquisition.resource(), ..spec };
        let id = self.driver.engine().acquire(now, spec);
        acquisition.request.get_or_init(|| id);
        *self.pending.at(id.slot()) = Some(pending);
        self.awaited_results += 1;
    }

    fn cancel(&mut self, now: Time, acquisition: &Arc<Acquisition>) {
        let Some(&id) = acquisition.request.get() else {
            return;
        };
        // The request may have finished, and its slot may belong to another request by now.
        let pending = self.pending.at(id.slot());
        if let Some(pending) = pending.take_if(|pending| pending.answer.completes(acquisition)) {
            pending.telemetry.cancelled();
            self.awaited_results -= 1;
            self.driver.engine().cancel(now, id);
        }
    }

    fn release(&mut self, release: Release) {
        let Release { lease, kind, names, token, is_token_known, min_hold, stopped_by, answer } =
            release;
        let resource = names.resource();
        let node_timeout = self.release_timeout;
        let ownership = Ownership { kind, resource, token, node_timeout, min_hold };
        if let Some(lease) = lease {
            self.forget_guard(lease);
        }
        let now = clock::now();
        let engine = self.driver.engine();
        let reporting = if answer.is_some() { Reporting::Awaited } else { Reporting::Unawaited };
        let lease = match lease {
            Some(lease) => {
                if is_token_known {
                    engine.forbid_reuse(lease);
                }
                let stopped_by = stopped_by.unwrap_or_default();
                engine.release_stopping(now, lease, ownership, stopped_by, reporting)
            }
            None => engine.release_token(now, ownership, reporting),
        };
        self.awaited_results += usize::from(answer.is_some());
        *self.releasing.at(lease.slot()) = answer;
    }

    /// Delivers the engine's pending events to the callers and guards that they concern.
    fn dispatch_events(&mut self) {
        while let Some(event) = self.driver.engine().poll_event() {
            match event {
                Event::Acquired { request, grant } => self.acquired(request, grant),
                Event::Answered { caller, result } => {
                    if let Some((_, answer)) = self.questions.remove(&caller) {
                        answer.complete(result);
                    }
                }
                Event::Attempted { request, attempt } => {
                    if let Some(pending) = self.pending.at(request.slot()) {
                        pending.telemetry.attempted(&attempt);
                    }
                }
                Event::Queued { request } => {
                    if let Some(pending) = self.pending.at(request.slot()) {
                        pending.telemetry.queued();
                    }
                }
                Event::NotAcquired { request, error } => {
                    if let Some(pending) = self.pending.at(request.slot()).take() {
                        self.awaited_results -= 1;
                        pending.telemetry.not_acquired(&error);
                        pending.answer.complete(Err(error));
                    }
                }
                Event::Extended { lease, is_requested, result } => {
                    self.extended(lease, is_requested, result);
                }
                Event::Denied { lease, attempt } => {
                    if let Some(holder) = self.holder(lease) {
                        holder.held.set_denial(attempt);
                    }
                }
                Event::Closing { lease } => self.await_guard(lease),
                Event::Expiring { lease } => self.expiring(lease),
                Event::Forced { lease } => self.forced(lease),
                Event::Lost { lease, reason } => {
                    // The write-back goes first, because a woken thread can take the core of this one.
                    self.driver.flush();
                    self.lost(lease, reason);
                }
                Event::Wanted { lease } => {
                    if let Some(holder) = self.holder(lease) {
                        holder.held.set_wanted();
                    }
                }
                Event::Shortened { lease, until } => {
                    let terms = self.driver.engine().stop_terms(lease);
                    if let Some(holder) = self.holder(lease) {
                        holder.held.set_valid_until(until, terms);
                    }
                }
                Event::Released { lease, result } => {
                    if let Some(answer) = self.releasing.at(lease.slot()).take() {
                        self.awaited_results -= 1;
                        answer.complete(result);
                    }
                }
            }
        }
    }

    fn acquired(&mut self, request: RequestId, grant: Grant) {
        let lease = grant.lease;
        let pending = self.pending.at(request.slot()).take();
        let Some(PendingAcquire { answer, mut telemetry }) = pending else {
            return self.driver.engine().decline(clock::now(), &grant);
        };
        self.awaited_results -= 1;
        telemetry.acquired(&grant.attempt, grant.is_queue_grant);
        let resource = grant.resource(answer.target.resource());
        let until = grant.valid_until;
        let terms = self.driver.engine().stop_terms(lease);
        let held =
            self.held_pool.allocate(|spare| spare.reset(resource, until, terms, self.process));
        let is_adopted = grant.adopted;
        let undelivered = answer.offer(Ok(Granted { grant, held: held.clone() }));
        if let Some(Ok(granted)) = undelivered {
            telemetry.ended(|| LostReason::Released);
            // The caller has stopped waiting. Release by token, because the engine may already have
            // dropped the lease as lost while nodes can still grant it.
            return self.handle_message(Message::decline(granted));
        }
        let holder =
            Holder { lease, held, telemetry, take_by: until, is_adopted, was_expiring: false };
        *self.holders.at(lease.slot()) = Some(holder);
    }

    /// Gives up the kept-alive locks whose callers have not taken their grants in time.
    fn decline_untaken(&mut self) {
        if self.untaken.next().is_none() {
            return;
        }
        let now = clock::now();
        while let Some(slot) = self.untaken.pop_due(now) {
            let holder = self.holders.at(slot).as_ref();
            let Some(&Holder { lease, is_adopted, .. }) =
                holder.filter(|holder| holder.take_by <= now && holder.held.take())
            else {
                continue;
            };
            self.decline(lease, is_adopted, LostReason::Expired);
            self.dispatch_events();
        }
    }

    /// Gives up a lock that the event loop has taken instead of its caller.
    fn decline(&mut self, lease: LeaseId, is_adopted: bool, reason: LostReason) {
        self.end(lease, reason);
        match is_adopted {
            true => self.driver.engine().detach(clock::now(), lease),
            false => self.driver.engine().release(clock::now(), lease, Reporting::Unawaited),
        }
    }

    fn extended(&mut self, lease: LeaseId, is_requested: bool, result: Extended) {
        let terms = self.driver.engine().stop_terms(lease);
        let Some(holder) = self.holder(lease) else {
            return;
        };
        // Update the shared state first, because the woken caller reads it next.
        holder.held.extended(&result, terms);
        let is_given_up = result.is_ok() && holder.held.is_given_up();
        if !holder.held.is_taken() {
            let take_by = holder.take_by;
            self.untaken.set(lease.slot(), take_by);
        }
        // A guard that is merely kept after its signal must not block its own successor for good.
        if is_given_up {
            self.driver.engine().stop_keep_alive(clock::now(), lease);
        }
        if is_requested && let Some(answer) = self.extending.at(lease.slot()).pop_front() {
            self.awaited_results -= 1;
            answer.complete(result);
        }
    }

    fn holder(&mut self, lease: LeaseId) -> Option<&mut Holder> {
        self.holders.at(lease.slot()).as_mut().filter(|holder| holder.lease == lease)
    }

    /// Marks a lock as ended and removes the event loop's record of it. The lock can still be
    /// released later, because its guard keeps everything that a release needs.
    fn end(&mut self, lease: LeaseId, reason: LostReason) {
        let slot = self.holders.at(lease.slot());
        let Some(holder) = slot.take_if(|holder| holder.lease == lease) else {
            return;
        };
        holder.end(reason);
        while let Some(answer) = self.extending.get_mut(lease.slot()).and_then(VecDeque::pop_front)
        {
            self.awaited_results -= 1;
            answer.complete(Err(match reason {
                LostReason::Closed => ExtendError::Closed,
                _ => ExtendError::Expired,
            }));
        }
    }
}

/// The event loop's record of a lock that a guard holds.
#[derive(Debug)]
struct Holder {
    lease: LeaseId,
    held: Arc<Held>,
    telemetry: LockTelemetry,
    /// The end of the validity with which the lock was granted. Keep-alive runs until then without
    /// a guard, so that a caller that is a little late does not get a lock that is about to expire.
    take_by: Time,
    is_adopted: bool,
    /// Whether the lock has ever been short of an extension.
    was_expiring: bool,
}

impl Holder {
    /// Marks the lock as ended.
    fn end(self, reason: LostReason) {
        self.held.end(reason);
        // Prefer the stored reason: the guard may have noticed the expiry before the event loop
        // did.
        self.telemetry.ended(|| self.held.outcome().unwrap_or(reason));
    }
}

/// Maximum number of messages handled in one event loop iteration, so that a long queue does not
/// delay the commands and replies of the messages at its front.
const MESSAGES_PER_ITERATION: usize = 256;

#[cfg(test)]
mod tests {
    use std::{
        sync::OnceLock,
        task::{Context, Wake},
        thread,
    };

    use super::*;
    use crate::{
        config::Builder,
        io::driver::connect,
        redlock::{
            engine::Engine,
            rules::{KeepAliveParams, Supervision},
        },
        testing::{Server, Servers},
        types::{Fencing, Ttl},
    };

    const TTL: Duration = Duration::from_secs(3600);

    /// Builds an acquire message for an automatically extended lock. Its TTL is so long that the
    /// lock cannot expire during a test.
    fn acquire(deadline: Option<Time>) -> (Message, Arc<Acquisition>) {
        let config = Builder::new().node("redis://a").parse().unwrap();
        let ttl = config.parse_ttl(TTL).unwrap();
        let params = KeepAliveParams {
            spreads_at_once: true,
            ttl,
            interval: TTL / 3,
            allows_for_failover: false,
            period_max: None,
            max_hold: None,
        };
        let spec = Spec {
            ttl,
            deadline,
            node_timeout: TTL,
            supervision: Supervision::Engine { keep_alive: Some(params) },
            ..Spec::default()
        };
        let (promise, answer) = Acquisition::for_resource(b"r");
        let telemetry = LockTelemetry::begin(&config.naming, b"r", clock::now, true);
        (Message::Acquire { spec, answer: promise, telemetry }, answer)
    }

    /// Creates a core that is connected to a quorum of `servers`, with the settings of `builder`.
    fn connect(servers: &Servers, builder: Builder) -> Core {
        let config = builder.nodes(servers.tcp_urls()).parse().unwrap();
        Core::new(connect::quorum(&config).unwrap(), TTL)
    }

    fn inbox(core: &Core) -> Inbox {
        let poller = || core.driver.poller().unwrap();
        Inbox::new(poller(), &poller()).unwrap()
    }

    /// The runtime task must not busy-poll the sockets, because that would block the runtime's
    /// other tasks.
    #[test]
    fn runtime_task_does_not_spin() {
        let servers = Servers::start(1).unwrap();
        let mut core = connect(&servers, Builder::new().spin(Duration::from_millis(1)));
        let inbox = inbox(&core);
        servers.iter().for_each(|server| server.pause().unwrap());
        let (message, _answer) = acquire(None);
        core.handle_message(message);
        let polls = (0..10).map(|_| {
            let before = core.driver.counts().polls;
            core.iterate(&inbox, Iteration::InRuntime, || false).unwrap();
            core.driver.counts().polls - before
        });
        assert_eq!(polls.min(), Some(1));
    }

    /// Otherwise a loop that calls `stats` would keep every reply from being read.
    #[test]
    fn blocking_call_that_needs_no_reply_polls_the_sockets() {
        let servers = Servers::start(1).unwrap();
        let mut core = connect(&servers, Builder::new());
        let inbox = inbox(&core);
        let (answer, stats) = Promise::new();
        inbox.send(Message::Stats { answer });
        let before = core.driver.counts().polls;
        core.iterate(&inbox, Iteration::First, || stats.is_done()).unwrap();
        assert!(core.driver.counts().polls > before);
    }

    fn run_while(core: &mut Core, condition: impl Fn(&mut Engine) -> bool) {
        while condition(core.driver.engine()) {
            core.driver.run_once(None);
            core.dispatch_events();
        }
    }

    #[test]
    fn write_back_is_sent_before_the_holder_is_told() {
        let servers = Servers::start(1).unwrap();
        let mut core = connect(&servers, Builder::new().connect_timeout(TTL / 60));
        let (mut message, acquired) = acquire(Some(clock::now().after(TTL)));
        if let Message::Acquire { spec, .. } = &mut message
            && let Supervision::Engine { keep_alive: Some(params) } = &mut spec.supervision
        {
            // A server without tracking reveals the loss only to an extension.
            params.interval = Duration::from_millis(200);
        }
        core.handle_message(message);
        run_while(&mut core, |_| !acquired.answer().is_done());
        servers[0].command(&["DEL", "r"]).unwrap();
        while core.holders.as_mut_slice().iter().any(Option::is_some) {
            core.driver.flush();
            core.driver.poll_now();
            core.handle_io(|| false);
            thread::sleep(Duration::from_millis(1));
        }
        let is_back = (0..2000).any(|_| {
            thread::sleep(Duration::from_millis(5));
            servers[0].get("r").unwrap().is_some()
        });
        assert!(is_back);
    }

    /// Here a node grants a fenced lock after the quorum has been reached. That node can vote only
    /// once the lock has been extended, so its reply must be read promptly. `Core::is_awaited` must
    /// return `true`, or no thread would watch the sockets for a while after the caller returns.
    #[test]
    fn late_grant_is_awaited_only_if_it_needs_an_extension() {
        for fencing in [Fencing::Off, Fencing::OneRoundTrip, Fencing::Confirmed] {
            let servers = Servers::start(3).unwrap();
            let mut core = connect(&servers, Builder::new().connect_timeout(TTL / 60));
            run_while(&mut core, |engine| engine.stats().nodes.iter().any(|node| !node.ready));
            servers[2].pause().unwrap();
            let (mut message, acquired) = acquire(None);
            if let Message::Acquire { spec, .. } = &mut message {
                spec.fencing = fencing;
            }
            core.handle_message(message);
            run_while(&mut core, |_| !acquired.answer().is_done());
            let is_fenced = fencing != Fencing::Off;
            assert_eq!(core.is_awaited(), is_fenced, "{fencing:?}");

            servers[2].resume().unwrap();
            run_while(&mut core, |engine| engine.stats().extended < u64::from(is_fenced));
            assert!(!core.is_awaited(), "{fencing:?}");
        }
    }

    /// Three requests wait for one lock. The second is still in the message queue, as if the `Core`
    /// had been locked when it was sent, so `try_inline` must not handle the third ahead of it.
    #[test]
    fn inline_acquire_does_not_overtake_a_queued_message() {
        let servers = Servers::start(1).unwrap();
        let mut core = connect(&servers, Builder::new());
        let inbox = inbox(&core);
        let waiter = || acquire(Some(clock::now().after(TTL)));
        core.handle_message(waiter().0);
        let second = waiter();
        let third = waiter();
        inbox.send(second.0);
        let mut message = Some(third.0);
        core.try_inline(&inbox, &mut message);
        assert!(message.is_some(), "the third request overtook the second");
        core.handle_messages(&inbox);
        core.try_inline(&inbox, &mut message);
        assert!(message.is_none(), "the inbox is empty, so it should be handled inline");
    }

    /// The loop reads a stamp while the message of `into_token` is still in the inbox.
    #[test]
    fn commit_does_not_overtake_a_queued_detach() {
        let servers = Servers::start(1).unwrap();
        let mut core = connect(&servers, Builder::new());
        let inbox = inbox(&core);
        let (message, acquired) = acquire(None);
        core.handle_message(message);
        run_while(&mut core, |_| !acquired.answer().is_done());
        let lease = acquired.answer().wait().unwrap().unwrap().grant.lease;
        let (answer, _extended) = Promise::new();
        let ttl = Ttl::round_up(TTL / 10);
        core.handle_message(Message::Extend {
            lease,
            ttl,
            node_timeout: TTL,
            downgrade: false,
            answer,
        });
        core.dispatch_events();
        core.driver.flush();
        while !servers[0].get("r").unwrap().unwrap().contains(" stamp ") {
            thread::yield_now();
        }
        inbox.send(Message::Detach { lease });
        while !inbox.is_empty() || core.driver.engine().leases().releasing() > 0 {
            core.iterate(&inbox, Iteration::InRuntime, || false).unwrap();
        }
        let left = servers[0].command(&["TTL", "r"]).unwrap();
        assert!(matches!(left, crate::testing::Answer::Integer(3000..)), "{left:?}");
    }

    /// An acquire future is dropped, but the nodes grant the lock before the future's `Cancel`
    /// message is handled.
    #[test]
    fn lock_granted_to_an_abandoned_request_is_released() {
        grant_to_abandoned_request(|_| {});
    }

    /// An acquire future is dropped, and the event loop stalls until the granted lock has expired.
    #[test]
    fn lock_lost_before_delivery_is_released() {
        grant_to_abandoned_request(|engine| {
            engine.handle_timeout(clock::now().after(TTL));
            assert_eq!(engine.stats().lost, 1);
        });
    }

    /// A waker that, when it is woken, records whether a lock is marked as lost and why.
    struct ReasonRecorder(Arc<Held>, OnceLock<Option<LostReason>>);

    impl Wake for ReasonRecorder {
        fn wake(self: Arc<Self>) {
            let _ = self.1.set(self.0.reason());
        }
    }

    #[test]
    fn lock_is_marked_lost_before_a_failed_extension_wakes_its_caller() {
        let servers = Servers::start(3).unwrap();
        let mut core = connect(&servers, Builder::new());
        // Wait for all nodes. With one disconnected, the first refusal would fail the extension and
        // only the second would mark the lock as lost.
        run_while(&mut core, |engine| engine.stats().nodes.iter().any(|node| !node.ready));
        let (message, acquired) = acquire(None);
        core.handle_message(message);
        run_while(&mut core, |_| !acquired.answer().is_done());
        let Granted { grant, held, .. } = acquired.answer().wait().unwrap().unwrap();
        servers.iter().for_each(|server| drop(server.command(&["DEL", "r"]).unwrap()));
        let (promise, answer) = Promise::new();
        let ttl = Builder::new().node("redis://a").parse().unwrap().parse_ttl(TTL).unwrap();
        let lease = grant.lease;
        core.handle_message(Message::Extend {
            lease,
            ttl,
            node_timeout: TTL,
            downgrade: false,
            answer: promise,
        });
        let recorder = Arc::new(ReasonRecorder(held, OnceLock::new()));
        let waker = recorder.clone().into();
        assert!(answer.poll(&mut Context::from_waker(&waker)).is_pending());
        run_while(&mut core, |_| !answer.is_done());
        assert_eq!(recorder.1.get(), Some(&Some(LostReason::Refused)));
    }

    /// Lets the nodes grant a lock whose caller has stopped waiting, and checks that the `Core`
    /// releases that lock.
    fn grant_to_abandoned_request(before_dispatch: impl Fn(&mut Engine)) {
        let servers = Servers::start(3).unwrap();
        let mut core = connect(&servers, Builder::new());
        let (message, answer) = acquire(None);
        core.handle_message(message);
        assert!(answer.answer().abandon().is_pending());
        while core.driver.engine().stats().acquired == 0 {
            core.driver.run_once(None);
        }
        before_dispatch(core.driver.engine());
        core.dispatch_events();
        core.handle_message(Message::Cancel { acquisition: answer });
        run_while(&mut core, |engine| engine.leases().releasing() > 0);
        let is_free = |server: &Server| server.get("r").unwrap().is_none();
        assert!(servers.iter().all(is_free));
        assert!(core.holders.into_iter().all(|holder| holder.is_none()));
    }
}
