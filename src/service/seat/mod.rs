//! Who drives: turns the loop for everybody, and sleeps until something comes.
//!
//! A blocking caller drives if nobody does, until it has its answer. Whoever makes a future drives for one turn, which
//! writes what it asks for. Otherwise the stand-by does, which is the locker's own thread: for whoever cannot drive
//! (tasks that wait, guards that are dropped), for whom a caller leaves behind, and when nobody has come for a while.
//! Where the locker has a task in a runtime, that does so in the stand-by's place as long as it is not held up: the
//! stand-by looks after it, and takes over where it has done nothing for a while.
//!
//! All of it is one value, changed under one mutex that is held for a few instructions. So no message falls between
//! one who leaves, or goes to sleep, and the next: whoever does that has seen every message, or is woken for it.

use std::{collections::VecDeque, mem, time::Duration};

use crate::types::time::Time;

/// `C` is what a caller needs to sleep in. There is one, so that there is one such caller at a time.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Eq, Hash, PartialEq))]
pub(super) struct Seat<M, C> {
    messages: VecDeque<M>,
    is_closed: bool,
    driver: Driver,
    /// Whether somebody has come while others waited, since a task last found nobody at it.
    is_shared: bool,
    /// Away with the caller who drives, or with one that was relieved and does not know it yet.
    chair: Option<C>,
    /// Whether the caller who drives must be woken.
    caller_sleeps: bool,
    /// Whether it must look again before it sleeps: it may have its answer.
    is_caller_called: bool,
    stand_by: StandBy,
    runtime: Runtime,
    /// Whether others have driven since the stand-by last looked.
    is_visited: bool,
    /// How often in a row the stand-by has found the same caller at it.
    looks: u32,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum Driver {
    Nobody,
    Caller,
    StandBy,
    /// The task in a runtime. Invariant: the stand-by is awake or rests.
    Runtime,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
enum StandBy {
    IsAwake,
    /// Until then, deaf to the sockets.
    Rests(Time),
    /// Until then, or until something comes.
    Sleeps(Time),
}

/// The task in a runtime.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[cfg_attr(not(feature = "tokio"), allow(dead_code))] // it is never there
enum Runtime {
    IsAbsent,
    /// It is to look, whatever it knows by now.
    IsCalled,
    Turns,
    /// Until it is called, or something comes.
    Sleeps,
}

/// Who is to be woken.
#[must_use]
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Wake {
    pub(super) caller: bool,
    pub(super) stand_by: bool,
    pub(super) runtime: bool,
    /// Whether what comes to the sockets is to wake the stand-by, which sleeps on.
    pub(super) on_arrival: bool,
}

/// What a caller who drives does when there is nothing to do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Pause {
    Sleep,
    /// There are messages.
    Turn,
    /// The stand-by has taken over.
    Leave,
}

/// What the stand-by does when it is awake.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Duty {
    /// It drives. If it has relieved a caller that sleeps, that is to be woken.
    Turn(Wake),
    /// Others do. [Rests](Seat::rest) for [`REST`], and looks again.
    Rest,
    End,
}

impl<M, C> Seat<M, C> {
    /// The stand-by drives.
    pub(super) fn new(chair: C) -> Self {
        Self {
            messages: VecDeque::new(),
            is_closed: false,
            driver: Driver::StandBy,
            is_shared: false,
            chair: Some(chair),
            caller_sleeps: false,
            is_caller_called: false,
            stand_by: StandBy::IsAwake,
            runtime: Runtime::IsAbsent,
            is_visited: false,
            looks: 0,
        }
    }

    /// Has whoever drives see to a message. It comes back if nobody ever will.
    pub(super) fn put(&mut self, message: M) -> Result<Wake, M> {
        if self.is_closed {
            return Err(message);
        }
        self.is_shared |= self.is_somebody_else_here();
        self.messages.push_back(message);
        if self.driver != Driver::Caller {
            return Ok(self.call());
        }
        // Somebody depends on that caller now.
        Ok(Wake { stand_by: self.have_looked_after(), ..self.wake_caller() })
    }

    /// The same for a caller, who drives from now on if nobody does, or the task in a runtime does nothing just now.
    pub(super) fn come(&mut self, message: M) -> Result<(Option<C>, Wake), M> {
        let is_free = match self.driver {
            Driver::Nobody => true,
            Driver::Runtime => self.runtime != Runtime::Turns,
            Driver::Caller | Driver::StandBy => false,
        };
        if self.is_closed || !is_free || self.chair.is_none() {
            return self.put(message).map(|wake| (None, wake));
        }
        self.messages.push_back(message);
        self.driver = Driver::Caller;
        self.is_visited = true;
        Ok((self.chair.take(), Wake::default()))
    }

    /// The same for the maker of a future, who drives for one turn. Not where there were several of late: what they ask
    /// for leaves together if they leave it to the stand-by, or to the task in a runtime.
    pub(super) fn pass(&mut self, message: M) -> Result<(Option<C>, Wake), M> {
        let is_shared = self.driver == Driver::Nobody && mem::take(&mut self.is_shared);
        if is_shared || self.driver == Driver::Runtime {
            return self.put(message).map(|wake| (None, wake));
        }
        self.come(message)
    }

    /// Somebody has had the core in passing, and may have answered whoever waits, so that nobody is left. Whoever drives
    /// looks again if it may be the one, or if something `is_due` earlier now.
    pub(super) fn visited(&mut self, is_due: bool, is_awaited: bool) -> Wake {
        match self.driver {
            Driver::Caller => {
                self.is_caller_called = !self.caller_sleeps;
                let stand_by = (is_due || is_awaited) && self.have_looked_after();
                Wake { stand_by, ..self.wake_caller() }
            }
            // Beside the task in a runtime the stand-by looks at the clock before long.
            Driver::Nobody | Driver::StandBy if is_due => {
                self.is_visited = true;
                self.call_stand_by()
            }
            _ => {
                if !is_awaited && matches!(self.stand_by, StandBy::Sleeps(_)) {
                    self.driver = Driver::Nobody;
                }
                Wake::default()
            }
        }
    }

    /// Or rather, whether that is certain: a stand-by that is awake may have answered all.
    fn is_somebody_else_here(&self) -> bool {
        let is_awaited = match self.driver {
            Driver::Nobody => false,
            Driver::Caller | Driver::Runtime => true,
            Driver::StandBy => self.stand_by != StandBy::IsAwake,
        };
        is_awaited || !self.messages.is_empty()
    }

    /// Swaps what has come for an empty buffer, for whoever drives.
    pub(super) fn take(&mut self, buffer: &mut VecDeque<M>) {
        self.caller_sleeps = false;
        mem::swap(&mut self.messages, buffer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Takes no more messages, and gives back those that were not read. Everybody is to be woken.
    pub(super) fn close(&mut self) -> VecDeque<M> {
        self.is_closed = true;
        mem::take(&mut self.messages)
    }
}

// The caller who drives.
impl<M, C> Seat<M, C> {
    pub(super) fn pause(&mut self) -> Pause {
        if self.is_relieved() {
            return Pause::Leave;
        }
        self.caller_sleeps = !mem::take(&mut self.is_caller_called) && self.messages.is_empty();
        if self.caller_sleeps { Pause::Sleep } else { Pause::Turn }
    }

    /// It has what it wanted, or was relieved. The stand-by, or the task in a runtime, goes on if there are messages, or
    /// if others wait; else nobody does. A stand-by that sleeps is woken only if there is something to do for it, or if
    /// it would not look in time for what is due at `due`.
    pub(super) fn leave(&mut self, chair: C, others_wait: bool, due: Option<Time>) -> Wake {
        self.chair = Some(chair);
        (self.caller_sleeps, self.is_caller_called) = (false, false);
        self.is_visited = true;
        if self.is_relieved() {
            // It may have taken, or read, what the stand-by is to see to.
            return self.call_stand_by();
        }
        // What the task in a runtime was told of meanwhile it has left to the caller, so that it must look again.
        if !self.messages.is_empty() || others_wait && self.is_runtime_there() {
            return self.call();
        }
        self.driver = if others_wait { Driver::StandBy } else { Driver::Nobody };
        let is_due = |until| due.is_some_and(|due| due < until);
        match self.stand_by {
            StandBy::Rests(_) if !others_wait => Wake::default(),
            StandBy::Rests(until) | StandBy::Sleeps(until) if is_due(until) => self.wake_stand_by(),
            StandBy::Rests(until) => {
                self.stand_by = StandBy::Sleeps(until);
                Wake { on_arrival: true, ..Wake::default() }
            }
            StandBy::Sleeps(_) | StandBy::IsAwake => Wake::default(),
        }
    }

    fn is_relieved(&self) -> bool {
        self.is_closed || self.driver != Driver::Caller
    }

    fn wake_caller(&mut self) -> Wake {
        Wake { caller: mem::take(&mut self.caller_sleeps), ..Wake::default() }
    }
}

// The stand-by.
impl<M, C> Seat<M, C> {
    /// It drives, and there was nothing to do. Says whether it may sleep until `until`: whatever comes is to wake it.
    /// If nobody waits for anything the next caller drives.
    pub(super) fn stand_by(&mut self, somebody_waits: bool, until: Time) -> bool {
        if self.is_visited || !self.messages.is_empty() {
            return false;
        }
        if !somebody_waits {
            self.driver = Driver::Nobody;
            if self.looks == 0 && !self.is_shared {
                // The next one is about to come and to drive, and reads what is left.
                self.is_visited = true;
                return false;
            }
        }
        self.stand_by = StandBy::Sleeps(until);
        true
    }

    /// Others drive, and it no longer hears what comes to the sockets. Says whether it may sleep until `until`.
    pub(super) fn rest(&mut self, until: Time) -> bool {
        let may_rest = !self.is_closed && self.driver != Driver::StandBy;
        if may_rest {
            self.stand_by = StandBy::Rests(until);
        }
        may_rest
    }

    /// It is awake.
    pub(super) fn look(&mut self) -> Duty {
        self.stand_by = StandBy::IsAwake;
        let is_quiet = !mem::take(&mut self.is_visited);
        match self.driver {
            _ if !is_quiet => self.looks = 0,
            Driver::StandBy => {}
            _ => self.looks = self.looks.saturating_add(1),
        }
        match self.driver {
            _ if self.is_closed => Duty::End,
            Driver::StandBy => Duty::Turn(Wake::default()),
            Driver::Nobody | Driver::Runtime if is_quiet => {
                self.driver = Driver::StandBy;
                Duty::Turn(Wake::default())
            }
            Driver::Caller if self.looks > PATIENCE => {
                self.driver = Driver::StandBy;
                Duty::Turn(self.wake_caller())
            }
            _ => Duty::Rest,
        }
    }

    /// Whoever drives from now on is to be relieved if it is held up. Says whether the stand-by must be woken for that.
    fn have_looked_after(&mut self) -> bool {
        matches!(self.stand_by, StandBy::Sleeps(_)) && self.wake_stand_by().stand_by
    }

    fn call_stand_by(&mut self) -> Wake {
        self.driver = Driver::StandBy;
        self.wake_stand_by()
    }

    fn wake_stand_by(&mut self) -> Wake {
        let before = mem::replace(&mut self.stand_by, StandBy::IsAwake);
        Wake { stand_by: before != StandBy::IsAwake, ..Wake::default() }
    }
}

// The task in a runtime.
#[cfg_attr(not(feature = "tokio"), allow(dead_code))] // nobody calls them
impl<M, C> Seat<M, C> {
    /// There is one from now on.
    pub(super) fn enter_runtime(&mut self) {
        self.runtime = Runtime::Sleeps;
    }

    /// It is awake.
    pub(super) fn look_in_runtime(&mut self) -> Duty {
        if self.is_closed {
            return Duty::End;
        }
        if self.driver == Driver::Runtime {
            self.runtime = Runtime::Turns;
            return Duty::Turn(Wake::default());
        }
        self.runtime = Runtime::Sleeps;
        Duty::Rest
    }

    /// It has turned the loop, and sleeps until it is called, or something comes. `None` if it was called meanwhile.
    pub(super) fn rest_in_runtime(&mut self, others_wait: bool) -> Option<Wake> {
        self.is_visited = true;
        if self.driver != Driver::Runtime {
            // It may have taken, or read, what others are to see to, and have it that a caller who sleeps is awake.
            self.runtime = Runtime::Sleeps;
            return Some(Wake { caller: true, ..self.call_stand_by() });
        }
        if self.runtime == Runtime::IsCalled {
            return None;
        }
        if !others_wait {
            self.driver = Driver::Nobody;
        }
        self.runtime = Runtime::Sleeps;
        Some(Wake::default())
    }

    /// There is none any more.
    pub(super) fn leave_runtime(&mut self) -> Wake {
        self.runtime = Runtime::IsAbsent;
        if self.driver == Driver::Runtime { self.call_stand_by() } else { Wake::default() }
    }

    /// Has it see to what there is; or the stand-by, where that is about to, or would have to before long.
    fn call(&mut self) -> Wake {
        let is_at_it = self.driver == Driver::StandBy && self.stand_by == StandBy::IsAwake;
        if is_at_it || !self.is_runtime_there() {
            return self.call_stand_by();
        }
        self.driver = Driver::Runtime;
        let stand_by = self.have_looked_after();
        // It is given time to come, but once: others may call again and again.
        self.is_visited |= stand_by;
        let before = mem::replace(&mut self.runtime, Runtime::IsCalled);
        Wake { stand_by, runtime: before == Runtime::Sleeps, ..Wake::default() }
    }

    /// Not if it was called, and has not come by the time at which somebody else drives: nobody may run its runtime.
    fn is_runtime_there(&self) -> bool {
        self.driver == Driver::Runtime || matches!(self.runtime, Runtime::Turns | Runtime::Sleeps)
    }
}

/// How long nobody may look at what comes, and how often the stand-by looks around while callers drive.
pub(super) const REST: Duration = Duration::from_millis(1);

/// After so many looks at the same caller the stand-by relieves it: it waits for long, or is stopped.
const PATIENCE: u32 = 5;

#[cfg(test)]
mod tests;
