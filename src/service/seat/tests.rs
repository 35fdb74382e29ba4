//! Every order in which two callers, a task, one who drops a guard, the stand-by, the task in a runtime and a server can
//! take their steps, with the real [`Seat`] and a model of what is around it (`drive.rs`, and the system's edges). From
//! wherever they get, all must be able to come to rest: everybody answered, nothing unread, and nobody ever woken again.

use std::collections::HashMap;

use super::*;

/// Callers 0 and 1 wait in their threads.
const ASKERS: usize = 4;
/// Drives for one turn.
const TASK: usize = 2;
/// Leaves a message and goes.
const DROP: usize = 3;
const STAND_BY: usize = ASKERS;
const RUNTIME: usize = ASKERS + 1;
const ALL: usize = ASKERS + 2;
/// In place of who is stopped: the runtime ends at some time.
const ENDS: usize = ALL;

const NOW: Time = Time::from_nanos(0);
/// When a rest is over.
const SOON: Time = Time::from_nanos(1);
/// When whoever is not answered is to be told so; and the one who may stand in line behind others.
const DEADLINE: Time = Time::from_nanos(3);
const EARLIER: Time = Time::from_nanos(2);
const NEVER: Time = Time::from_nanos(u64::MAX);

/// Ways to get it wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    Nothing,
    /// Whoever goes to sleep does not look for messages again.
    NoSecondLook,
    /// A caller that has its answer does not say that it leaves.
    SeatKept,
    /// The stand-by is not called for those who are left behind.
    NeverTakesOver,
    /// A caller that never wakes up is never relieved.
    NeverRelieves,
    /// Nor does the stand-by wake up to look after it.
    NobodyLooksAfter,
    /// What a caller has read and not taken in waits for the next one.
    NotLate,
    /// A caller leaves without having heard the messages that came meanwhile.
    LeavesMessages,
    /// The stand-by is to hear what comes for those who are left behind, and does not.
    StaysDeaf,
    /// It becomes deaf after it has said that it rests.
    DeafTooLate,
    /// It is not woken to look at the clock for them.
    SleepsTooLong,
    /// The task in a runtime is not called for those who are left behind.
    LeavesRuntimeAsleep,
    /// The stand-by does not take over from it.
    TrustsRuntime,
    /// Nor where its runtime has ended.
    WaitsForRuntime,
    /// The task is called once more, which has not come since it was called.
    CallsInVain,
    /// The stand-by goes on where the task would come again.
    KeepsFromRuntime,
    /// Whoever has been there in passing does not tell the caller who drives.
    VisitsInSilence,
    /// Nor is it heard by one who is about to sleep.
    SleepsOnVisit,
    /// Nor does it say that something is due earlier.
    VisitsLate,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum At {
    /// An asker that has not asked, or the stand-by or the task in a runtime when it is awake.
    Start,
    Turn {
        has_slept: bool,
    },
    Turned {
        /// When whoever waits is to be told, if anybody does.
        due: Option<Time>,
        is_unread: bool,
        /// For whoever has turned.
        is_over: bool,
    },
    /// Had the core in passing.
    Visited {
        is_due: bool,
        is_awaited: bool,
    },
    Sleep,
    /// The stand-by, about to rest.
    Deafened,
    /// Until it is over.
    Rest,
    Wait,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct World {
    seat: Seat<usize, ()>,
    at: [At; ALL],
    /// Whom each is about to wake.
    rings: [Wake; ALL],
    /// To each question. The first one answers, the second is for whoever looks next.
    replies: u8,
    /// How many of them are to come, have come, were read and were taken in, for each asker.
    owed: [u8; ASKERS],
    come: [u8; ASKERS],
    read: [u8; ASKERS],
    taken: [u8; ASKERS],
    /// Whether the chair, and the stand-by's watch, has heard of something.
    heard: [bool; 2],
    /// The same for whoever is to be woken all the same. The runtime's reactor does no less.
    alarm: [bool; 3],
    is_listening: bool,
}

impl World {
    /// Of whom only some ask.
    fn new(asking: &[usize], replies: u8, has_runtime: bool) -> Self {
        let mut seat = Seat::new(());
        if has_runtime {
            seat.enter_runtime();
        }
        let is_there = |who| match who {
            STAND_BY => true,
            RUNTIME => has_runtime,
            asker => asking.contains(&asker),
        };
        Self {
            seat,
            at: std::array::from_fn(|who| if is_there(who) { At::Start } else { At::Wait }),
            rings: [Wake::default(); ALL],
            replies,
            owed: [0; ASKERS],
            come: [0; ASKERS],
            read: [0; ASKERS],
            taken: std::array::from_fn(|who| if asking.contains(&who) { 0 } else { replies }),
            heard: [false; 2],
            alarm: [false; 3],
            is_listening: true,
        }
    }

    fn is_answered(&self, asker: usize) -> bool {
        self.taken[asker] > 0
    }

    /// Everybody but one who is `stopped` has what it wants.
    fn is_done(&self, stopped: Option<usize>) -> bool {
        let is_done = |asker| Some(asker) == stopped || self.taken[asker] == self.replies;
        (0..ASKERS).all(is_done)
    }

    /// Somebody has asked and has no answer, or does not know of it.
    fn is_somebody_waiting(&self) -> bool {
        let waits = |asker| self.at[asker] != At::Start && !self.is_answered(asker);
        (0..ASKERS).any(|asker| waits(asker) || self.at[asker] == At::Sleep)
    }

    /// When the first one is to be told who `waits`.
    fn due(&self, waits: impl Fn(usize) -> bool) -> Option<Time> {
        let deadline = |asker| if asker == 1 { EARLIER } else { DEADLINE };
        (0..ASKERS).filter(|asker| waits(*asker)).map(deadline).min()
    }

    /// The nodes have its request, and it has no answer.
    fn is_awaited(&self, asker: usize) -> bool {
        self.owed[asker] + self.come[asker] + self.read[asker] > 0 && !self.is_answered(asker)
    }

    /// All that can happen next, but for the end of a rest.
    fn next(&self, mutant: Mutant, stopped: Option<usize>) -> Vec<Self> {
        let mut next = Vec::new();
        for who in [1, DROP] {
            let mut world = self.clone();
            if world.visit(who) {
                next.push(world);
            }
        }
        for who in 0..ALL {
            let mut world = self.clone();
            let is_asleep =
                self.at[who] == At::Sleep || (who, self.at[who]) == (RUNTIME, At::Start);
            if !(is_asleep && Some(who) == stopped) && world.step(who, mutant) {
                next.push(world);
            }
        }
        let is_quiet = self.at[RUNTIME] == At::Sleep && self.rings[RUNTIME] == Wake::default();
        if stopped == Some(ENDS) && is_quiet {
            let mut world = self.clone();
            world.rings[RUNTIME] = world.seat.leave_runtime();
            if mutant == Mutant::WaitsForRuntime {
                world.rings[RUNTIME] = Wake::default();
            }
            world.at[RUNTIME] = At::Wait;
            next.push(world);
        }
        for asker in 0..ASKERS {
            // Whoever is stopped has asked where nobody answers.
            if self.owed[asker] > 0 && Some(asker) != stopped {
                let mut world = self.clone();
                world.owed[asker] -= 1;
                world.come[asker] += 1;
                world.heard[0] = true;
                world.heard[1] |= self.is_listening;
                world.alarm[2] = self.at[RUNTIME] != At::Wait;
                next.push(world);
            }
        }
        next
    }

    /// Says whether there was one to take.
    fn step(&mut self, who: usize, mutant: Mutant) -> bool {
        let rings = mem::take(&mut self.rings[who]);
        if rings != Wake::default() {
            self.alarm[0] |= rings.caller;
            self.alarm[1] |= rings.stand_by;
            self.alarm[2] |= rings.runtime;
            if rings.on_arrival && mutant != Mutant::StaysDeaf {
                self.listen();
            }
            return true;
        }
        if who == RUNTIME {
            return self.step_in_runtime(mutant);
        }
        if let At::Visited { is_due, is_awaited } = self.at[who] {
            self.visited(who, is_due && mutant != Mutant::VisitsLate, is_awaited, mutant);
            return true;
        }
        let has_come = self.come.iter().any(|come| *come > 0);
        let place = usize::from(who == STAND_BY);
        self.at[who] = match self.at[who] {
            At::Start if who == STAND_BY => self.look(mutant),
            At::Start => self.ask(who, mutant),
            At::Turn { has_slept } => self.turn(who, has_slept),
            At::Turned { due, is_unread, .. } if who == STAND_BY => {
                assert!(!is_unread);
                let messages = self.hide_messages(mutant == Mutant::NoSecondLook);
                let sleeps = self.seat.stand_by(due.is_some(), due.unwrap_or(NEVER));
                self.seat.messages.extend(messages);
                if sleeps { At::Sleep } else { At::Start }
            }
            At::Turned { due, is_unread, is_over } => {
                let pause = self.pause(who, is_over, mutant);
                pause.unwrap_or_else(|| self.leave(who, due, is_unread, mutant))
            }
            at @ (At::Sleep | At::Rest) if self.alarm[place] || self.heard[place] => {
                let wakes = self.alarm[place] || has_come;
                (self.alarm[place], self.heard[place]) = (false, false);
                match wakes {
                    // The system looks whether there is anything.
                    false => at,
                    true if who == STAND_BY => At::Start,
                    true => At::Turn { has_slept: true },
                }
            }
            At::Deafened => {
                let is_late = mutant == Mutant::DeafTooLate;
                if is_late {
                    self.ignore();
                }
                if is_late || self.seat.rest(SOON) { At::Rest } else { At::Start }
            }
            At::Sleep | At::Rest | At::Wait | At::Visited { .. } => return false,
        };
        true
    }

    /// Sends a message.
    fn ask(&mut self, who: usize, mutant: Mutant) -> At {
        let before = self.seat.runtime;
        let keeps = mutant == Mutant::KeepsFromRuntime && self.seat.driver == Driver::StandBy;
        if keeps {
            self.seat.runtime = Runtime::IsAbsent;
        }
        let (chair, wake) = match who {
            DROP => (None, self.seat.put(who).unwrap()),
            TASK => self.seat.pass(who).unwrap(),
            _ => self.seat.come(who).unwrap(),
        };
        if keeps {
            self.seat.runtime = before;
        }
        self.rings[who] = wake;
        if mutant == Mutant::NobodyLooksAfter && self.seat.driver == Driver::Caller {
            self.rings[who].stand_by = false;
        }
        if chair.is_some() { At::Turn { has_slept: false } } else { At::Wait }
    }

    /// As `Drive::visit` where nobody has the core. One gives its lock to whoever waits, the other stands in line behind.
    fn visit(&mut self, who: usize) -> bool {
        // Where there are two replies there are enough worlds as it is.
        let waits = |asker: &usize| self.replies == 1 && self.owed[*asker] == 1;
        let (Some(heir), At::Start) = ((0..ASKERS).find(waits), self.at[who]) else {
            return false;
        };
        let before = self.due(|asker| self.is_awaited(asker));
        if who == DROP {
            self.owed[heir] = 0;
            (self.taken[heir], self.taken[DROP]) = (self.replies, self.replies);
        } else {
            self.owed[who] = self.replies;
        }
        let due = self.due(|asker| self.is_awaited(asker));
        let is_due = due.is_some() && due < before;
        self.at[who] = At::Visited { is_due, is_awaited: due.is_some() };
        true
    }

    fn visited(&mut self, who: usize, is_due: bool, is_awaited: bool, mutant: Mutant) {
        self.rings[who] = self.seat.visited(is_due, is_awaited);
        self.rings[who].caller &= mutant != Mutant::VisitsInSilence;
        self.seat.is_caller_called &= mutant != Mutant::SleepsOnVisit;
        self.at[who] = At::Wait;
    }

    /// As the task in `drive/in_runtime.rs`, but that it lets nobody go first.
    fn step_in_runtime(&mut self, mutant: Mutant) -> bool {
        self.at[RUNTIME] = match self.at[RUNTIME] {
            At::Start => {
                self.alarm[2] = false;
                match self.seat.look_in_runtime() {
                    Duty::Turn(_) => At::Turn { has_slept: true },
                    _ => At::Sleep,
                }
            }
            At::Turn { has_slept } => self.turn(RUNTIME, has_slept),
            At::Turned { due, .. } => {
                if mutant == Mutant::NoSecondLook {
                    self.seat.runtime = Runtime::Turns;
                }
                match self.seat.rest_in_runtime(due.is_some()) {
                    Some(wake) => {
                        self.rings[RUNTIME] = wake;
                        At::Sleep
                    }
                    None => At::Start,
                }
            }
            At::Sleep if self.alarm[2] => At::Start,
            _ => return false,
        };
        true
    }

    /// As `Drive::turn`, for which it has the core: nobody sees it half done, but who puts messages.
    fn turn(&mut self, who: usize, has_slept: bool) -> At {
        let is_over = |world: &Self| who < TASK && world.is_answered(who);
        if has_slept {
            self.glance();
            self.take_in(is_over);
        }
        if !is_over(self) {
            let mut messages = VecDeque::new();
            self.seat.take(&mut messages);
            messages.into_iter().for_each(|asker| self.owed[asker] = self.replies);
            if who == TASK {
                self.glance();
            }
            self.take_in(is_over);
        }
        let due = self.due(|asker| self.is_awaited(asker));
        let is_unread = self.read.iter().any(|read| *read > 0);
        At::Turned { due, is_unread, is_over: is_over(self) }
    }

    fn glance(&mut self) {
        for asker in 0..ASKERS {
            self.read[asker] += mem::take(&mut self.come[asker]);
        }
    }

    fn take_in(&mut self, is_over: impl Fn(&Self) -> bool) {
        for asker in 0..ASKERS {
            while self.read[asker] > 0 && !is_over(self) {
                self.read[asker] -= 1;
                self.taken[asker] += 1;
            }
        }
    }

    /// As `Drive::call` after a turn. `None` if it leaves.
    fn pause(&mut self, who: usize, is_over: bool, mutant: Mutant) -> Option<At> {
        let messages = self.hide_messages(mutant == Mutant::NoSecondLook && !is_over);
        let leaves = is_over || who == TASK;
        let pause = if leaves { Pause::Leave } else { self.seat.pause() };
        self.seat.messages.extend(messages);
        match pause {
            Pause::Sleep => Some(At::Sleep),
            Pause::Turn => Some(At::Turn { has_slept: false }),
            Pause::Leave => None,
        }
    }

    fn leave(&mut self, who: usize, due: Option<Time>, is_unread: bool, mutant: Mutant) -> At {
        let is_awaited = due.is_some() && mutant != Mutant::NeverTakesOver;
        let due = match () {
            () if is_unread && mutant != Mutant::NotLate => Some(NOW),
            () if is_awaited && mutant != Mutant::SleepsTooLong => due,
            () => None,
        };
        let messages = self.hide_messages(mutant == Mutant::LeavesMessages);
        let driver = self.seat.driver;
        if mutant == Mutant::CallsInVain && self.seat.runtime == Runtime::IsCalled {
            self.seat.runtime = Runtime::Sleeps;
        }
        self.rings[who] = self.seat.leave((), is_awaited, due);
        self.rings[who].runtime &= mutant != Mutant::LeavesRuntimeAsleep;
        self.seat.messages.extend(messages);
        if mutant == Mutant::SeatKept {
            self.seat.driver = driver;
        }
        At::Wait
    }

    /// As `Drive::stand_by` when it is awake.
    fn look(&mut self, mutant: Mutant) -> At {
        if mutant == Mutant::NeverRelieves {
            self.seat.looks = 0;
        }
        self.seat.is_visited |=
            mutant == Mutant::TrustsRuntime && self.seat.driver == Driver::Runtime;
        let duty = self.seat.look();
        self.seat.looks = self.seat.looks.min(PATIENCE + 1);
        match duty {
            Duty::Turn(wake) => {
                self.rings[STAND_BY] = wake;
                if !self.is_listening {
                    self.listen();
                }
                At::Turn { has_slept: true }
            }
            Duty::Rest if mutant == Mutant::DeafTooLate => {
                if self.seat.rest(SOON) {
                    At::Deafened
                } else {
                    At::Start
                }
            }
            Duty::Rest => {
                self.ignore();
                At::Deafened
            }
            Duty::End => unreachable!("nobody closes it"),
        }
    }

    fn listen(&mut self) {
        self.is_listening = true;
        self.heard[1] |= self.come.iter().any(|come| *come > 0);
    }

    fn ignore(&mut self) {
        self.is_listening = false;
        self.heard[1] = false;
    }

    /// Somebody waits, and all sleep beyond the moment at which it is to be told that it waits in vain.
    fn is_overslept(&self) -> bool {
        let due = self.due(|asker| self.owed[asker] == self.replies);
        let is_alarmed = self.alarm[1] || self.rings.iter().any(|wake| wake.stand_by);
        let is_driving =
            |at: &At| matches!(at, At::Turn { .. } | At::Turned { .. } | At::Visited { .. });
        let sleeps = |due| matches!(self.seat.stand_by, StandBy::Sleeps(until) if due < until);
        let is_left = self.seat.driver != Driver::Caller && !self.at.iter().any(is_driving);
        due.is_some_and(sleeps) && is_left && !is_alarmed
    }

    /// What no step may do: call the task in a runtime that has not come since it was called, or wake the stand-by for a
    /// message where the task would come.
    fn is_ill_served(&self, next: &Self) -> bool {
        let (before, after) = (&self.seat, &next.seat);
        let is_asleep = matches!(before.stand_by, StandBy::Sleeps(_));
        let is_sent = before.messages.len() < after.messages.len();
        match before.runtime {
            Runtime::IsCalled => {
                before.driver != Driver::Runtime && after.driver == Driver::Runtime
            }
            Runtime::Sleeps => is_sent && is_asleep && after.driver == Driver::StandBy,
            Runtime::IsAbsent | Runtime::Turns => false,
        }
    }

    fn hide_messages(&mut self, are_hidden: bool) -> VecDeque<usize> {
        if are_hidden { mem::take(&mut self.seat.messages) } else { VecDeque::new() }
    }
}

/// How many worlds there are, or one that must not be: from which nobody ever comes to rest, or in which somebody waits
/// and only time can help.
fn explore(world: World, mutant: Mutant, stopped: Option<usize>) -> Result<usize, Box<World>> {
    let mut worlds = vec![world];
    let mut known = HashMap::from([(worlds[0].clone(), 0)]);
    let mut from: Vec<Vec<usize>> = vec![vec![]];
    let mut good = Vec::new();
    let mut i = 0;
    while i < worlds.len() {
        let world = &worlds[i];
        let mut next = world.next(mutant, stopped);
        let is_stopped = stopped.is_some_and(|who| who != ENDS);
        let only_time_helps = next.is_empty() && !is_stopped && world.is_somebody_waiting();
        let is_ill_served = next.iter().any(|next| world.is_ill_served(next));
        if only_time_helps || is_ill_served || world.is_overslept() {
            return Err(worlds.swap_remove(i).into());
        }
        if world.at[STAND_BY] == At::Rest {
            let mut later = world.clone();
            later.at[STAND_BY] = At::Start;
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

/// With how many replies to each.
const ASKING: [(&[usize], u8); 6] =
    [(&[0, 1], 1), (&[0, DROP], 1), (&[0], 2), (&[0, TASK], 2), (&[TASK, DROP], 2), (&[0, 1], 2)];

/// There are so many worlds of each that some will do.
const ASKING_RUNTIME: [(&[usize], u8); 2] = [(&[TASK, DROP], 1), (&[0, TASK], 1)];

/// How many worlds there are in all.
fn explore_all(
    has_runtime: bool,
    mutant: Mutant,
    stopped: Option<usize>,
) -> Result<usize, Box<World>> {
    let asking = match (has_runtime, stopped) {
        (false, _) => &ASKING[..],
        (true, None) => &ASKING_RUNTIME[..],
        (true, Some(_)) => &ASKING_RUNTIME[..1],
    };
    let worlds = asking.iter().map(|(asking, replies)| World::new(asking, *replies, has_runtime));
    worlds.map(|world| explore(world, mutant, stopped)).sum()
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_everybody_is_answered_and_then_nobody_is_woken_again() {
    for has_runtime in [false, true] {
        let worlds = explore_all(has_runtime, Mutant::Nothing, None).unwrap();
        assert!(worlds > 10_000, "{worlds}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_a_caller_or_a_runtime_that_never_wakes_up_keeps_nobody_waiting() {
    for (has_runtime, stopped) in [(false, 0), (true, RUNTIME), (true, ENDS), (true, TASK)] {
        let worlds = explore_all(has_runtime, Mutant::Nothing, Some(stopped)).unwrap();
        assert!(worlds > 1_000, "{worlds}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_no_rule_is_for_nothing() {
    use Mutant::*;
    let is_seen = |has_runtime, mutant, stopped| explore_all(has_runtime, mutant, stopped).is_err();
    let seen_by_all = [NoSecondLook, SeatKept, NeverTakesOver, NotLate, LeavesMessages];
    let others =
        [StaysDeaf, DeafTooLate, SleepsTooLong, VisitsInSilence, SleepsOnVisit, VisitsLate];
    for mutant in seen_by_all.into_iter().chain(others) {
        assert!(is_seen(false, mutant, None), "{mutant:?}");
    }
    for mutant in [NeverRelieves, NobodyLooksAfter] {
        assert!(is_seen(false, mutant, Some(0)), "{mutant:?}");
    }
    for (mutant, stopped) in [
        (NoSecondLook, None),
        (LeavesRuntimeAsleep, None),
        (TrustsRuntime, Some(RUNTIME)),
        (WaitsForRuntime, Some(ENDS)),
        (CallsInVain, Some(RUNTIME)),
        (KeepsFromRuntime, None),
    ] {
        assert!(is_seen(true, mutant, stopped), "{mutant:?}");
    }
}

#[test]
fn a_hand_over_wakes_the_heir_alone() {
    let mut seat = Seat::new(());
    assert!(!seat.stand_by(false, NEVER) && seat.look() == Duty::Rest && seat.rest(SOON));
    assert_eq!(seat.come(0), Ok((Some(()), Wake::default())));
    seat.take(&mut VecDeque::new());
    assert_eq!(seat.pause(), Pause::Sleep);
    assert_eq!(seat.visited(false, false), Wake { caller: true, ..Wake::default() });
    assert_eq!(seat.leave((), false, None), Wake::default());
    // A task that the stand-by has waited for.
    let _ = seat.put(0).unwrap();
    assert_eq!(seat.look(), Duty::Turn(Wake::default()));
    seat.take(&mut VecDeque::new());
    assert!(seat.stand_by(true, NEVER));
    assert_eq!(seat.visited(false, false), Wake::default());
    assert_eq!(seat.come(0), Ok((Some(()), Wake::default())));
}
