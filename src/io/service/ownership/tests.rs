//! A model checker for the ownership protocol.
//!
//! It explores the interleavings of two blocking callers, a future, a dropped guard, the background
//! thread, the runtime task and a server. It uses the real [`LoopOwnership`] with a model of the
//! event loop and of edge-triggered polling. Every reachable state must be able to reach one in
//! which all calls are complete, all replies are read and no thread wakes up again.

use std::{array::from_fn, collections::HashMap};

use super::*;

/// Number of modelled threads (actors) that send a message to the event loop. Actors 0 and 1 are
/// blocking callers.
const SENDERS: usize = 4;
/// Index of the modelled thread that makes an async call. That thread may run one event loop
/// iteration itself.
const TASK: usize = 2;
/// Index of the modelled thread that drops a guard. It sends a message and never runs the event
/// loop.
const DROP: usize = 3;
const BACKGROUND: usize = SENDERS;
const RUNTIME: usize = SENDERS + 1;
const ACTORS: usize = SENDERS + 2;
/// A special value for the `stopped` parameter, which normally names a modelled thread that stalls.
/// With this value no thread stalls, but the tokio runtime may shut down whenever its task is idle.
const RUNTIME_ENDS: usize = ACTORS;

const NOW: Time = Time::from_nanos(0);
/// Deadline of every request except that of caller 1, which has [`EARLIER`].
const DEADLINE: Time = Time::from_nanos(30_000_000);
const EARLIER: Time = Time::from_nanos(20_000_000);

/// A deliberate protocol bug that the model checker must detect.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    Unchanged,
    /// The event loop's owner goes to sleep without checking for new messages.
    SleepsWithMessages,
    /// A caller remains the owner of the event loop after its call is complete.
    KeepsOwnership,
    /// A caller whose call is complete does not hand over the event loop, although other callers
    /// are waiting for results.
    AbandonsWaiters,
    /// The background thread never takes the event loop away from a stalled caller.
    NeverPreempts,
    /// The background thread does not monitor the owning caller, although other callers depend on
    /// that caller.
    NeverMonitors,
    /// A caller that stops running the event loop does not report the socket events that it has
    /// polled but not handled.
    LeavesEvents,
    /// A caller that stops running the event loop ignores the messages that are still queued.
    LeavesMessages,
    /// The background thread does not resume watching the sockets when a caller hands the event
    /// loop over to it.
    NeverWatches,
    /// The background thread is not woken for a deadline earlier than the end of its sleep.
    SleepsTooLong,
    /// A caller that stops running the event loop does not wake the runtime task that should take
    /// over, although other callers are waiting for results.
    LeavesRuntimeAsleep,
    /// The runtime task does not tell the owning caller of a socket event that it leaves unread.
    SwallowsEvent,
    /// The background thread never takes the event loop away from a stalled runtime task.
    TrustsRuntime,
    /// The background thread is not woken to take over the event loop when the tokio runtime shuts
    /// down.
    IgnoresRuntimeExit,
    /// The event loop is handed to a runtime task that has not run since it was last woken.
    RenotifiesRuntime,
    /// The background thread keeps running the event loop, although the runtime task is available
    /// to run it.
    BypassesRuntime,
    /// A thread that handles its own message inline does not wake the owning caller.
    InlineSkipsWake,
    /// The owning caller is about to sleep, and misses the notification that another thread has
    /// handled a message inline.
    InlineSkipsNotify,
    /// A thread handles its message inline, which makes the event loop's next deadline earlier. The
    /// thread does not pass that fact to `after_inline`.
    InlineHidesDeadline,
}

/// The step that a modelled thread or task takes next.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum At {
    /// The first step: a caller has not sent its message yet, or the background thread or the
    /// runtime task has just woken up.
    Start,
    Iterate {
        reads_first: bool,
    },
    Iterated {
        outcome: Outcome,
        /// `true` if the thread that ran the iteration now has the result of its own call.
        is_done: bool,
    },
    /// The thread has handled its own message inline, and has yet to call `after_inline`.
    Inlined {
        is_due: bool,
        is_awaited: bool,
    },
    Sleep,
    Finished,
}

/// One state of the modelled system.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct World {
    state: LoopOwnership<usize, ()>,
    at: [At; ACTORS],
    /// The wakeups that each modelled thread or task has yet to send to the others.
    wakes_due: [Wake; ACTORS],
    /// Number of replies that the server sends to each request. The first completes the call. A
    /// second is left for whichever thread runs the event loop next.
    replies: u8,
    /// Replies in flight, for each sender. The next three fields count the replies that have
    /// arrived, been polled and been handled.
    in_flight: [u8; SENDERS],
    arrived: [u8; SENDERS],
    polled: [u8; SENDERS],
    handled: [u8; SENDERS],
    /// Whether a socket event is pending on the caller's poller and on the background thread's.
    has_event: [bool; 2],
    /// Whether a wakeup is pending. Index 0 is the owning caller, 1 is the background thread, and 2
    /// is the runtime task. For the task, a socket event also counts as a wakeup.
    is_woken: [bool; 3],
    is_watching: bool,
}

impl World {
    /// Creates the initial state, in which only the actors in `senders` have a message to send.
    fn new(senders: &[usize], replies: u8, has_runtime: bool) -> Self {
        let mut state = LoopOwnership::new(());
        if has_runtime {
            state.attach_runtime();
        }
        let is_present = |actor| match actor {
            BACKGROUND => true,
            RUNTIME => has_runtime,
            sender => senders.contains(&sender),
        };
        Self {
            state,
            at: from_fn(|actor| if is_present(actor) { At::Start } else { At::Finished }),
            wakes_due: [Wake::default(); ACTORS],
            replies,
            in_flight: [0; SENDERS],
            arrived: [0; SENDERS],
            polled: [0; SENDERS],
            handled: from_fn(|actor| if senders.contains(&actor) { 0 } else { replies }),
            has_event: [false; 2],
            is_woken: [false; 3],
            is_watching: true,
        }
    }

    fn is_answered(&self, sender: usize) -> bool {
        self.handled[sender] > 0
    }

    /// Returns `true` if all replies have been handled, except those for `stopped`, the modelled
    /// thread that has stalled.
    fn is_done(&self, stopped: Option<usize>) -> bool {
        let is_done = |sender| Some(sender) == stopped || self.handled[sender] == self.replies;
        (0..SENDERS).all(is_done)
    }

    /// Returns `true` if a thread that sent a message is waiting for its result, or is still asleep
    /// although the result is ready.
    fn has_waiter(&self) -> bool {
        let waits = |sender| self.at[sender] != At::Start && !self.is_answered(sender);
        (0..SENDERS).any(|sender| waits(sender) || self.at[sender] == At::Sleep)
    }

    /// Returns the earliest deadline among the senders for which `waits` returns `true`.
    fn due(&self, waits: impl Fn(usize) -> bool) -> Option<Time> {
        let deadline = |sender| if sender == 1 { EARLIER } else { DEADLINE };
        (0..SENDERS).filter(|sender| waits(*sender)).map(deadline).min()
    }

    /// Returns `true` if the sender's request has been written and its call is not complete.
    fn is_awaited(&self, sender: usize) -> bool {
        self.in_flight[sender] + self.arrived[sender] + self.polled[sender] > 0
            && !self.is_answered(sender)
    }

    /// Returns the possible next states of the model. One transition is left to `explore`: the
    /// firing of the background thread's alarm.
    fn next(&self, mutant: Mutant, stopped: Option<usize>) -> Vec<Self> {
        let mut next = Vec::new();
        for actor in [1, DROP] {
            let mut world = self.clone();
            if world.try_inline(actor) {
                next.push(world);
            }
        }
        for actor in 0..ACTORS {
            let mut world = self.clone();
            let is_asleep =
                self.at[actor] == At::Sleep || (actor, self.at[actor]) == (RUNTIME, At::Start);
            if !(is_asleep && Some(actor) == stopped) && world.step(actor, mutant) {
                if mutant == Mutant::NeverMonitors && world.state.owner == Owner::Caller {
                    world.state.background = self.state.background;
                }
                if actor == BACKGROUND || mutant != Mutant::NeverWatches || world.is_watching {
                    world.adjust_alarm();
                }
                next.push(world);
            }
        }
        let is_quiet = self.at[RUNTIME] == At::Sleep && self.wakes_due[RUNTIME] == Wake::default();
        if stopped == Some(RUNTIME_ENDS) && is_quiet {
            let mut world = self.clone();
            world.wakes_due[RUNTIME] = world.state.detach_runtime();
            if mutant == Mutant::IgnoresRuntimeExit {
                world.wakes_due[RUNTIME] = Wake::default();
            }
            world.at[RUNTIME] = At::Finished;
            next.push(world);
        }
        for sender in 0..SENDERS {
            // The server never replies to the stopped actor.
            if self.in_flight[sender] > 0 && Some(sender) != stopped {
                let mut world = self.clone();
                world.in_flight[sender] -= 1;
                world.arrived[sender] += 1;
                world.has_event[0] = true;
                world.has_event[1] |= self.is_watching;
                world.is_woken[2] = self.at[RUNTIME] != At::Finished;
                next.push(world);
            }
        }
        next
    }

    /// Runs the next step of the modelled thread or task `actor`. Returns `false` if it is blocked
    /// or finished.
    fn step(&mut self, actor: usize, mutant: Mutant) -> bool {
        let wakes_due = mem::take(&mut self.wakes_due[actor]);
        if wakes_due != Wake::default() {
            self.is_woken[0] |= wakes_due.caller;
            self.is_woken[1] |= wakes_due.background;
            self.is_woken[2] |= wakes_due.runtime;
            return true;
        }
        if actor == RUNTIME {
            return self.step_in_runtime(mutant);
        }
        if let At::Inlined { is_due, is_awaited } = self.at[actor] {
            self.after_inline(actor, is_due, is_awaited, mutant);
            return true;
        }
        let has_arrived = self.arrived.iter().any(|count| *count > 0);
        let poller = usize::from(actor == BACKGROUND);
        self.at[actor] = match self.at[actor] {
            At::Start if actor == BACKGROUND => self.background_check(NOW, mutant),
            At::Start => self.send(actor, mutant),
            At::Iterate { reads_first } => self.iterate(actor, reads_first),
            At::Iterated { outcome, .. } if actor == BACKGROUND => {
                assert!(!outcome.has_backlog);
                let messages = self.hide_messages(mutant == Mutant::SleepsWithMessages);
                self.state.is_background_notified &= messages.is_empty();
                self.state.background_try_sleep(NOW, outcome);
                self.state.messages.extend(messages);
                if self.state.alarm().is_some() { At::Sleep } else { At::Start }
            }
            At::Iterated { outcome, is_done } => {
                let step = self.caller_next_step(actor, is_done, mutant);
                step.unwrap_or_else(|| self.release(actor, outcome, mutant))
            }
            At::Sleep if self.is_woken[poller] || self.has_event[poller] => {
                let wakes = self.is_woken[poller] || has_arrived;
                self.is_woken[poller] = false;
                self.has_event[poller] = false;
                match wakes {
                    // The kernel rechecks readiness and does not wake the thread if nothing is
                    // left.
                    false => At::Sleep,
                    true if actor == BACKGROUND => At::Start,
                    true => At::Iterate { reads_first: true },
                }
            }
            At::Sleep | At::Finished | At::Inlined { .. } => return false,
        };
        true
    }

    /// Models the thread `actor` sending its message to the event loop. Returns the thread's next
    /// step.
    fn send(&mut self, actor: usize, mutant: Mutant) -> At {
        let before = self.state.runtime;
        let keeps = mutant == Mutant::BypassesRuntime && self.state.owner == Owner::Background;
        if keeps {
            self.state.runtime = RuntimeState::Absent;
        }
        let (caller_poller, wake) = match actor {
            DROP => (None, self.state.enqueue(NOW, actor).unwrap()),
            TASK => self.state.enqueue_async(NOW, actor).unwrap(),
            _ => self.state.enqueue_blocking(NOW, actor).unwrap(),
        };
        if keeps {
            self.state.runtime = before;
        }
        self.wakes_due[actor] = wake;
        if caller_poller.is_some() { At::Iterate { reads_first: false } } else { At::Finished }
    }

    /// Models `EventLoop::try_inline` when the `Core`'s mutex is free. The actor `DROP` hands its
    /// distributed lock to a waiter. Caller 1 joins the wait queue for that lock. Returns `false`
    /// if `actor` cannot take its step now.
    fn try_inline(&mut self, actor: usize) -> bool {
        // Skip scenarios with two replies, which have enough states already.
        let waits = |sender: &usize| self.replies == 1 && self.in_flight[*sender] == 1;
        let (Some(waiter), At::Start) = ((0..SENDERS).find(waits), self.at[actor]) else {
            return false;
        };
        let before = self.due(|sender| self.is_awaited(sender));
        if actor == DROP {
            self.in_flight[waiter] = 0;
            self.handled[waiter] = self.replies;
            self.handled[DROP] = self.replies;
        } else {
            self.in_flight[actor] = self.replies;
        }
        let due = self.due(|sender| self.is_awaited(sender));
        let is_due = due.is_some() && due < before;
        self.at[actor] = At::Inlined { is_due, is_awaited: due.is_some() };
        true
    }

    fn after_inline(&mut self, actor: usize, is_due: bool, is_awaited: bool, mutant: Mutant) {
        let is_due = is_due && mutant != Mutant::InlineHidesDeadline;
        self.wakes_due[actor] = self.state.after_inline(NOW, is_due, is_awaited);
        self.wakes_due[actor].caller &= mutant != Mutant::InlineSkipsWake;
        self.state.is_caller_notified &= mutant != Mutant::InlineSkipsNotify;
        self.at[actor] = At::Finished;
    }

    /// Models one step of the runtime task. Returns `false` if the task is blocked or finished.
    ///
    /// The real task can yield to the runtime before an iteration. The model omits that yield.
    fn step_in_runtime(&mut self, mutant: Mutant) -> bool {
        self.at[RUNTIME] = match self.at[RUNTIME] {
            At::Start => {
                self.is_woken[2] = false;
                let was_notified = self.state.is_caller_notified;
                let action = self.state.runtime_check();
                self.state.is_caller_notified &= was_notified || mutant != Mutant::SwallowsEvent;
                match action {
                    Action::Run(_) => At::Iterate { reads_first: true },
                    _ => At::Sleep,
                }
            }
            At::Iterate { reads_first } => self.iterate(RUNTIME, reads_first),
            At::Iterated { outcome, .. } => {
                if mutant == Mutant::SleepsWithMessages {
                    self.state.runtime = RuntimeState::Running;
                }
                match self.state.runtime_try_idle(NOW, outcome) {
                    Some(wake) => {
                        self.wakes_due[RUNTIME] = wake;
                        At::Sleep
                    }
                    None => At::Start,
                }
            }
            At::Sleep if self.is_woken[2] => At::Start,
            _ => return false,
        };
        true
    }

    /// Models `EventLoop::iterate` as one atomic step, because that method holds the `Core`'s mutex
    /// throughout.
    fn iterate(&mut self, actor: usize, reads_first: bool) -> At {
        let is_done = |world: &Self| actor < TASK && world.is_answered(actor);
        if reads_first {
            self.poll_sockets();
            self.handle_replies(is_done);
        }
        if !is_done(self) {
            let mut messages = VecDeque::new();
            self.state.take_messages(&mut messages);
            messages.into_iter().for_each(|sender| self.in_flight[sender] = self.replies);
            if actor == TASK {
                self.poll_sockets();
            }
            self.handle_replies(is_done);
        }
        let due = self.due(|sender| self.is_awaited(sender));
        let has_backlog = self.polled.iter().any(|count| *count > 0);
        let replies = match due {
            Some(_) => Replies::Awaited,
            None if [self.in_flight, self.arrived, self.polled] == [[0; SENDERS]; 3] => {
                Replies::None
            }
            None => Replies::Unawaited,
        };
        let outcome = Outcome { due: due.unwrap_or(Time::NEVER), has_backlog, replies };
        At::Iterated { outcome, is_done: is_done(self) }
    }

    fn poll_sockets(&mut self) {
        for sender in 0..SENDERS {
            self.polled[sender] += mem::take(&mut self.arrived[sender]);
        }
    }

    fn handle_replies(&mut self, is_done: impl Fn(&Self) -> bool) {
        for sender in 0..SENDERS {
            while self.polled[sender] > 0 && !is_done(self) {
                self.polled[sender] -= 1;
                self.handled[sender] += 1;
            }
        }
    }

    /// Models what `EventLoop::send_blocking` does after an iteration. Returns the caller's next
    /// step, or `None` if the caller stops running the event loop.
    fn caller_next_step(&mut self, actor: usize, is_done: bool, mutant: Mutant) -> Option<At> {
        let messages = self.hide_messages(mutant == Mutant::SleepsWithMessages && !is_done);
        let leaves = is_done || actor == TASK;
        let step = if leaves { CallerStep::Release } else { self.state.caller_next_step(NOW) };
        self.state.messages.extend(messages);
        match step {
            CallerStep::Sleep => Some(At::Sleep),
            CallerStep::Run => Some(At::Iterate { reads_first: true }),
            CallerStep::Release => None,
        }
    }

    fn release(&mut self, actor: usize, mut outcome: Outcome, mutant: Mutant) -> At {
        match mutant {
            Mutant::AbandonsWaiters => outcome.replies = Replies::None,
            Mutant::LeavesEvents => outcome.has_backlog = false,
            Mutant::SleepsTooLong => outcome.due = Time::NEVER,
            _ => {}
        }
        let messages = self.hide_messages(mutant == Mutant::LeavesMessages);
        let owner = self.state.owner;
        if mutant == Mutant::RenotifiesRuntime && self.state.runtime == RuntimeState::Notified {
            self.state.runtime = RuntimeState::Idle;
        }
        self.wakes_due[actor] = self.state.release(NOW, (), outcome);
        self.wakes_due[actor].runtime &= mutant != Mutant::LeavesRuntimeAsleep;
        self.state.messages.extend(messages);
        if mutant == Mutant::KeepsOwnership {
            self.state.owner = owner;
        }
        At::Finished
    }

    /// Models the start of the loop in `EventLoop::run_background`.
    fn background_check(&mut self, now: Time, mutant: Mutant) -> At {
        let now = match (mutant, self.state.owner) {
            (Mutant::NeverPreempts, Owner::Caller) | (Mutant::TrustsRuntime, Owner::Runtime) => NOW,
            _ => now,
        };
        match self.state.background_check(now) {
            Action::Run(wake) => {
                self.wakes_due[BACKGROUND] = wake;
                At::Iterate { reads_first: true }
            }
            Action::Wait => At::Sleep,
            Action::Exit => unreachable!("the model never closes the locker"),
        }
    }

    /// Models the inbox's change to the alarm, which is atomic with the change of the state.
    fn adjust_alarm(&mut self) {
        match self.state.alarm() {
            Some(WakeOn::Time(_)) => {
                self.is_watching = false;
                self.has_event[1] = false;
            }
            Some(WakeOn::EventOr(_)) if !self.is_watching => {
                self.is_watching = true;
                self.has_event[1] = self.arrived.iter().any(|count| *count > 0);
            }
            _ => {}
        }
    }

    /// Returns `true` if a waiting request would time out late, because every thread that could
    /// handle its timeout sleeps past its deadline.
    fn is_overslept(&self) -> bool {
        let due = self.due(|sender| self.in_flight[sender] == self.replies);
        let is_woken = self.is_woken[1] || self.wakes_due.iter().any(|wake| wake.background);
        let is_running =
            |at: &At| matches!(at, At::Iterate { .. } | At::Iterated { .. } | At::Inlined { .. });
        let background = self.state.background;
        let sleeps = |due| matches!(background, BackgroundState::Polling(until) if due < until);
        let is_unattended = self.state.owner != Owner::Caller && !self.at.iter().any(is_running);
        due.is_some_and(sleeps) && is_unattended && !is_woken
    }

    /// Returns `true` if the transition to `next` makes either of these mistakes:
    ///
    /// - It hands the event loop to a runtime task that has not run since it was last woken.
    /// - It wakes the background thread for a message that the runtime task could handle.
    fn misuses_runtime(&self, next: &Self) -> bool {
        let before = &self.state;
        let after = &next.state;
        let is_asleep = matches!(before.background, BackgroundState::Polling(_));
        let is_sent = before.messages.len() < after.messages.len();
        match before.runtime {
            RuntimeState::Notified => {
                let is_owner = before.owner != Owner::Runtime && after.owner == Owner::Runtime;
                is_owner && self.at[RUNTIME] == next.at[RUNTIME]
            }
            RuntimeState::Idle => is_sent && is_asleep && after.owner == Owner::Background,
            RuntimeState::Absent | RuntimeState::Running => false,
        }
    }

    fn hide_messages(&mut self, are_hidden: bool) -> VecDeque<usize> {
        if are_hidden { mem::take(&mut self.state.messages) } else { VecDeque::new() }
    }
}

/// Explores all states reachable from `world` and returns their number.
///
/// Returns a state as the error in any of these cases:
///
/// - The state breaks a rule of the protocol.
/// - Some call can never complete from that state.
/// - A waiting caller can make progress only after a timer fires, although no thread has stalled.
fn explore(world: World, mutant: Mutant, stopped: Option<usize>) -> Result<usize, Box<World>> {
    let mut worlds = vec![world];
    let mut known = HashMap::from([(worlds[0].clone(), 0)]);
    let mut from: Vec<Vec<usize>> = vec![vec![]];
    let mut good = Vec::new();
    let mut i = 0;
    while i < worlds.len() {
        let world = &worlds[i];
        let mut next = world.next(mutant, stopped);
        let is_stopped = stopped.is_some_and(|actor| actor != RUNTIME_ENDS);
        let only_time_helps = next.is_empty() && !is_stopped && world.has_waiter();
        let misuses_runtime = next.iter().any(|next| world.misuses_runtime(next));
        if only_time_helps || misuses_runtime || world.is_overslept() {
            return Err(worlds.swap_remove(i).into());
        }
        if let Some(WakeOn::Time(until)) = world.state.alarm() {
            let mut later = world.clone();
            later.at[BACKGROUND] = later.background_check(until, mutant);
            next.push(later);
        }
        if next.is_empty() && world.is_done(stopped) {
            good.push(i);
        }
        for world in next {
            let id = *known.entry(world).or_insert_with_key(|world| {
                worlds.push(world.clone());
                from.push(vec![]);
                worlds.len() - 1
            });
            from[id].push(i);
        }
        i += 1;
    }
    let mut is_good = vec![false; worlds.len()];
    while let Some(i) = good.pop() {
        if !mem::replace(&mut is_good[i], true) {
            good.extend(&from[i]);
        }
    }
    match is_good.iter().position(|is_good| !is_good) {
        Some(i) => Err(worlds.swap_remove(i).into()),
        None => Ok(worlds.len()),
    }
}

/// Test scenarios without a runtime task. Each gives the modelled threads that send a message, and
/// the number of replies to each message.
const SCENARIOS: [(&[usize], u8); 6] =
    [(&[0, 1], 1), (&[0, DROP], 1), (&[0], 2), (&[0, TASK], 2), (&[TASK, DROP], 2), (&[0, 1], 2)];

/// Test scenarios with a runtime task. There are only two, because each has so many states.
const RUNTIME_SCENARIOS: [(&[usize], u8); 2] = [(&[TASK, DROP], 1), (&[0, TASK], 1)];

/// Explores every applicable scenario and returns the total number of states.
fn explore_all(
    has_runtime: bool,
    mutant: Mutant,
    stopped: Option<usize>,
) -> Result<usize, Box<World>> {
    let senders = match (has_runtime, stopped) {
        (false, _) => &SCENARIOS[..],
        (true, None) => &RUNTIME_SCENARIOS[..],
        (true, Some(_)) => &RUNTIME_SCENARIOS[..1],
    };
    let worlds =
        senders.iter().map(|(senders, replies)| World::new(senders, *replies, has_runtime));
    worlds.map(|world| explore(world, mutant, stopped)).sum()
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_all_calls_complete_and_the_loop_goes_idle() {
    for has_runtime in [false, true] {
        let worlds = explore_all(has_runtime, Mutant::Unchanged, None).unwrap();
        assert!(worlds > 10_000, "{worlds}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_stalled_caller_or_runtime_blocks_no_other_call() {
    for (has_runtime, stopped) in [(false, 0), (true, RUNTIME), (true, RUNTIME_ENDS), (true, TASK)]
    {
        let worlds = explore_all(has_runtime, Mutant::Unchanged, Some(stopped)).unwrap();
        assert!(worlds > 1_000, "{worlds}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_model_detects_every_mutant() {
    use Mutant::*;
    let is_seen = |has_runtime, mutant, stopped| explore_all(has_runtime, mutant, stopped).is_err();
    let seen_by_all =
        [SleepsWithMessages, KeepsOwnership, AbandonsWaiters, LeavesEvents, LeavesMessages];
    let others =
        [NeverWatches, SleepsTooLong, InlineSkipsWake, InlineSkipsNotify, InlineHidesDeadline];
    for mutant in seen_by_all.into_iter().chain(others) {
        assert!(is_seen(false, mutant, None), "{mutant:?}");
    }
    for mutant in [NeverPreempts, NeverMonitors] {
        assert!(is_seen(false, mutant, Some(0)), "{mutant:?}");
    }
    for (mutant, stopped) in [
        (SleepsWithMessages, None),
        (LeavesRuntimeAsleep, None),
        (SwallowsEvent, None),
        (TrustsRuntime, Some(RUNTIME)),
        (IgnoresRuntimeExit, Some(RUNTIME_ENDS)),
        (RenotifiesRuntime, Some(RUNTIME)),
        (BypassesRuntime, None),
    ] {
        assert!(is_seen(true, mutant, stopped), "{mutant:?}");
    }
}

const AWAITED: Outcome = Outcome { replies: Replies::Awaited, ..Outcome::IDLE };

/// Returns the state of a loop that nobody has used for a while.
fn idle() -> LoopOwnership<usize, ()> {
    let mut state = LoopOwnership::new(());
    state.background_try_sleep(NOW, Outcome::IDLE);
    state
}

/// Creates a future on a free loop, and checks that this wakes nobody.
fn create_future(state: &mut LoopOwnership<usize, ()>, now: Time) {
    assert_eq!(state.enqueue_async(now, TASK), Ok((Some(()), Wake::default())));
    state.take_messages(&mut VecDeque::new());
    assert_eq!(state.release(now, (), AWAITED), Wake::default());
}

#[test]
fn inline_handoff_wakes_only_the_next_holder() {
    let mut state = idle();
    assert_eq!(state.enqueue_blocking(NOW, 0), Ok((Some(()), Wake::default())));
    state.take_messages(&mut VecDeque::new());
    assert_eq!(state.caller_next_step(NOW), CallerStep::Sleep);
    assert_eq!(state.after_inline(NOW, false, false), Wake { caller: true, ..Wake::default() });
    assert_eq!(state.release(NOW, (), Outcome::IDLE), Wake::default());
    // The waiter is now a future, which the background thread serves.
    let _ = state.enqueue(NOW, 0).unwrap();
    assert_eq!(state.background_check(NOW), Action::Run(Wake::default()));
    state.take_messages(&mut VecDeque::new());
    state.background_try_sleep(NOW, AWAITED);
    assert_eq!(state.after_inline(NOW, false, false), Wake::default());
    assert_eq!(state.enqueue_blocking(NOW, 0), Ok((Some(()), Wake::default())));
}

#[test]
fn working_runtime_postpones_the_takeover_up_to_the_next_timer() {
    let mut state = idle();
    state.attach_runtime();
    for millis in (0..30).step_by(3) {
        let now = NOW.after(Duration::from_millis(millis));
        create_future(&mut state, now);
        assert_eq!(state.alarm(), Some(WakeOn::Time(now.after(ABANDONED_AFTER))));
        assert_eq!(state.runtime_check(), Action::Run(Wake::default()));
        let outcome = Outcome { due: DEADLINE, ..Outcome::IDLE };
        assert_eq!(state.runtime_try_idle(now, outcome), Some(Wake::default()));
    }
    assert_eq!(state.alarm(), Some(WakeOn::Time(DEADLINE.after(SLACK))));
}

#[test]
fn timer_of_a_nudge_does_not_move_the_alarm() {
    let mut state = idle();
    let nudge_at = NOW.after(Duration::from_millis(3));
    let _ = state.enqueue_blocking(NOW, 0).unwrap();
    state.take_messages(&mut VecDeque::new());
    assert_eq!(state.caller_next_step(NOW), CallerStep::Sleep);
    let alarm = state.alarm();
    let outcome = Outcome { due: nudge_at, replies: Replies::Unawaited, has_backlog: false };
    let _ = state.release(NOW, (), outcome);
    assert_eq!(state.alarm(), alarm);
}

#[test]
fn messages_do_not_hide_a_blocked_runtime() {
    let mut state = idle();
    state.attach_runtime();
    for millis in 0..10 {
        let _ = state.enqueue(NOW.after(Duration::from_millis(millis)), DROP).unwrap();
        assert_eq!(state.alarm(), Some(WakeOn::Time(NOW.after(Duration::from_millis(2)))));
    }
}

#[test]
fn notification_waits_two_milliseconds_at_most_after_a_blocking_call() {
    let mut state = idle();
    let _ = state.enqueue_blocking(NOW, 0).unwrap();
    state.take_messages(&mut VecDeque::new());
    assert_eq!(state.caller_next_step(NOW), CallerStep::Sleep);
    let _ = state.release(NOW, (), Outcome { replies: Replies::Notifications, ..Outcome::IDLE });
    assert_eq!(state.alarm(), Some(WakeOn::Time(NOW.after(Duration::from_millis(2)))));
}

#[test]
fn blocked_runtime_delays_only_the_first_future() {
    let mut state = idle();
    state.attach_runtime();
    create_future(&mut state, NOW);
    let now = NOW.after(ABANDONED_AFTER);
    assert_eq!(state.background_check(now), Action::Run(Wake { runtime: true, ..Wake::default() }));
    state.background_try_sleep(now, Outcome::IDLE);
    create_future(&mut state, now);
    assert_eq!(state.alarm(), Some(WakeOn::EventOr(Time::NEVER)));
}
