//! The core in its mutex, and the two who turn it: a caller until it has its answer, and the stand-by.
//!
//! Invariants: nobody has the core while it sleeps, or wakes tasks, so that whoever waits for it waits for one turn. A
//! panic in a turn closes the locker, whoever's thread it is in: every lock counts as lost and every wait fails, and
//! the process goes on.

#[cfg(feature = "tokio")]
pub(super) mod in_runtime;

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{
    core::{Core, Left, Turn},
    inbox::Inbox,
    message::Message,
    seat::{Duty, Pause, REST},
};
use crate::{
    callbacks,
    driver::{Watch, clock},
    redlock::wire::kind::Kind,
    types::time::Time,
};

pub(super) struct Drive {
    pub(super) inbox: Inbox,
    /// None once the locker is closed.
    core: Mutex<Option<Core>>,
}

impl Drive {
    /// The stand-by sleeps in `watch`, and a caller that drives in `chair`.
    pub(super) fn new(core: Core, chair: Watch, watch: &Watch) -> io::Result<Self> {
        Ok(Self { inbox: Inbox::new(chair, watch.alarm()?)?, core: Mutex::new(Some(core)) })
    }

    /// Sends a message.
    pub(super) fn send(&self, message: Message) {
        if let Some(message) = self.visit(message) {
            self.inbox.send(message);
        }
    }

    /// Sends a message. If nobody drives, the caller does until it `is_over`; or until the stand-by relieves it.
    pub(super) fn call(&self, message: Message, is_over: impl Fn() -> bool) {
        let message = self.visit(message);
        let Some(mut chair) = message.and_then(|message| self.inbox.send_to_drive(message)) else {
            return;
        };
        let mut turn = Turn::First;
        loop {
            let Some(left) = self.turn(turn, &is_over) else {
                return self.inbox.leave(chair, false, None);
            };
            let pause = if is_over() { Pause::Leave } else { self.inbox.pause() };
            match pause {
                Pause::Sleep if left.nap != Some(Duration::ZERO) => chair.sleep(left.nap),
                Pause::Sleep | Pause::Turn => {}
                Pause::Leave => return self.inbox.leave(chair, left.is_awaited, left.due),
            }
            turn = Turn::Next;
        }
    }

    /// Sends a message for whoever cannot wait. If nobody drives, the caller does for as long as it takes to write what
    /// follows from it, and to look once.
    pub(super) fn pass(&self, message: Message) {
        let message = self.visit(message);
        let Some(chair) = message.and_then(|message| self.inbox.send_to_pass(message)) else {
            return;
        };
        match self.turn(Turn::Passing, || false) {
            Some(left) => self.inbox.leave(chair, left.is_awaited, left.due),
            None => self.inbox.leave(chair, false, None),
        }
    }

    /// All that the locker's own thread does, until the locker is closed.
    pub(super) fn stand_by(&self, mut watch: Watch) {
        loop {
            match self.inbox.look() {
                Duty::Turn(_) => {}
                Duty::Rest => {
                    // Before anybody relies on what it does not hear.
                    watch.ignore();
                    if self.inbox.rest(clock::now().after(REST)) {
                        watch.sleep(Some(REST));
                    }
                    continue;
                }
                Duty::End => return,
            }
            let is_listening = watch.listen();
            let Some(left) = self.turn(Turn::Next, || false) else {
                return;
            };
            let nap = match left.nap {
                nap if is_listening => nap,
                nap => Some(nap.map_or(REST, |nap| nap.min(REST))),
            };
            if nap == Some(Duration::ZERO) {
                continue;
            }
            let until = nap.map_or(NEVER, |nap| clock::now().after(nap));
            if self.inbox.stand_by(left.is_awaited, until) {
                watch.sleep(nap);
            }
        }
    }

    /// Sees to a message that callers can settle among them, if nobody has the core just now: whoever drives sleeps on. Any
    /// other comes back.
    fn visit(&self, message: Message) -> Option<Message> {
        let may_be = match &message {
            // One attempt stands in no line.
            Message::Acquire { spec, .. } => spec.deadline.is_some(),
            // Of several resources one may have been given up before, which is still to be heard.
            Message::Release { kind, .. } => *kind != Kind::Several,
            _ => false,
        };
        if !may_be {
            return Some(message);
        }
        let Ok(place) = self.core.try_lock() else {
            return Some(message);
        };
        let mut message = Some(message);
        let visit =
            |core: &mut Core| Some((core.visit(&self.inbox, &mut message), core.is_awaited()));
        let (is_due, is_awaited) = callbacks::holding_back(|| self.work(place, visit))?;
        if message.is_none() {
            self.inbox.visited(is_due, is_awaited);
        }
        message
    }

    /// `None` if the locker is closed.
    fn turn(&self, which: Turn, is_over: impl Fn() -> bool) -> Option<Left> {
        callbacks::holding_back(|| {
            let place = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            self.work(place, |core| core.turn(&self.inbox, which, &is_over))
        })
    }

    /// The same, whatever is done with the core.
    fn work<T>(
        &self,
        mut place: MutexGuard<'_, Option<Core>>,
        work: impl FnOnce(&mut Core) -> Option<T>,
    ) -> Option<T> {
        let core = place.as_mut()?;
        if let Ok(Some(done)) = catch_unwind(AssertUnwindSafe(|| work(core))) {
            return Some(done);
        }
        let core = place.take();
        drop(place);
        // First, so that nobody comes who would not be answered.
        self.inbox.close();
        core.into_iter().for_each(Core::close);
        None
    }
}

const NEVER: Time = Time::from_nanos(u64::MAX);

#[cfg(test)]
mod tests {
    use std::{sync::Arc, thread};

    use super::*;
    use crate::{
        config::Builder,
        driver::connect,
        service::{Asker, Completion, Handle, Promise},
        testing::Servers,
        types::stats::Stats,
    };

    const LONG: Duration = Duration::from_secs(60);

    fn stats() -> (Message, Arc<Completion<Stats>>) {
        let (promise, answer) = Promise::new();
        (Message::Stats { answer: promise }, answer)
    }

    #[test]
    fn a_caller_needs_nobody_else_and_a_panic_is_not_its_own() {
        let servers = Servers::start(1).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let (driver, _) = connect::quorum(&config).unwrap();
        let (chair, watch) = (driver.watch().unwrap(), driver.watch().unwrap());
        let drive = Drive::new(Core::new(driver, LONG), chair, &watch).unwrap();
        // As the stand-by leaves it, of which there is none.
        assert!(!drive.inbox.stand_by(false, NEVER) && drive.inbox.rest(NEVER));
        let (message, answer) = stats();
        drive.call(message, || answer.is_over());
        assert!(answer.is_over());
        drive.call(Message::Panic, || false);
        assert!(drive.inbox.is_closed());
        let (message, answer) = stats();
        drive.call(message, || answer.is_over());
        assert!(answer.wait().is_none());
    }

    #[test]
    fn a_caller_that_is_stopped_in_its_sleep_holds_up_nobody() {
        let servers = Servers::start(3).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let (driver, _) = connect::quorum(&config).unwrap();
        let handle = Handle::start(config, driver).unwrap();
        // It drives, and is never heard of again.
        let _chair = loop {
            match handle.drive.inbox.send_to_drive(stats().0) {
                Some(chair) => break chair,
                None => thread::sleep(Duration::from_millis(1)),
            }
        };
        for by in [Asker::Task, Asker::Thread] {
            let (message, answer) = stats();
            handle.ask(message, &answer, by);
            assert!(answer.wait_for(LONG).is_some());
        }
    }
}
