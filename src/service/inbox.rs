//! What callers want, in order, for whoever drives ([`Seat`]), who is woken for it only if it sleeps: what comes while
//! it turns costs no system call, and leaves together.

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    task::Waker,
};

use super::{
    message::Message,
    seat::{Duty, Pause, Seat, Wake},
};
use crate::{
    driver::{Alarm, Watch},
    types::time::Time,
};

pub(super) struct Inbox {
    seat: Mutex<Seat<Message, Watch>>,
    /// What ends the sleep of a caller that drives, and of the stand-by.
    caller: Alarm,
    stand_by: Alarm,
    /// Of the task in a runtime, once it has been there.
    runtime: OnceLock<Waker>,
}

impl Inbox {
    /// A caller who drives sleeps in `chair`.
    pub(super) fn new(chair: Watch, stand_by: Alarm) -> io::Result<Self> {
        let caller = chair.alarm()?;
        let seat = Mutex::new(Seat::new(chair));
        Ok(Self { seat, caller, stand_by, runtime: OnceLock::new() })
    }

    /// Drops the message if nobody will read it.
    pub(super) fn send(&self, message: Message) {
        // One that comes back is dropped with nothing locked.
        let put = self.seat().put(message);
        if let Ok(wake) = put {
            self.wake(wake);
        }
    }

    pub(super) fn visited(&self, is_due: bool, is_awaited: bool) {
        let wake = self.seat().visited(is_due, is_awaited);
        self.wake(wake);
    }

    /// The same for a caller who can drive, and must if it gets the chair.
    pub(super) fn send_to_drive(&self, message: Message) -> Option<Watch> {
        let come = self.seat().come(message);
        self.sit_down(come)
    }

    /// The same for one who can drive for a turn.
    pub(super) fn send_to_pass(&self, message: Message) -> Option<Watch> {
        let come = self.seat().pass(message);
        self.sit_down(come)
    }

    /// A message that comes back is dropped with nothing locked.
    fn sit_down(&self, come: Result<(Option<Watch>, Wake), Message>) -> Option<Watch> {
        let (chair, wake) = come.ok()?;
        self.wake(wake);
        chair
    }

    /// Swaps what has come for an empty buffer.
    pub(super) fn take(&self, buffer: &mut VecDeque<Message>) {
        self.seat().take(buffer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.seat().is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.seat().is_closed()
    }

    /// Takes no more messages, and drops those that were not read, which tells those who wait for an answer.
    pub(super) fn close(&self) {
        let unread = self.seat().close();
        self.wake(Wake { caller: true, stand_by: true, runtime: true, on_arrival: false });
        drop(unread);
    }

    pub(super) fn pause(&self) -> Pause {
        self.seat().pause()
    }

    pub(super) fn leave(&self, chair: Watch, others_wait: bool, due: Option<Time>) {
        let wake = self.seat().leave(chair, others_wait, due);
        self.wake(wake);
    }

    pub(super) fn stand_by(&self, somebody_waits: bool, until: Time) -> bool {
        self.seat().stand_by(somebody_waits, until)
    }

    pub(super) fn rest(&self, until: Time) -> bool {
        self.seat().rest(until)
    }

    pub(super) fn look(&self) -> Duty {
        let duty = self.seat().look();
        if let Duty::Turn(wake) = duty {
            self.wake(wake);
        }
        duty
    }

    fn wake(&self, wake: Wake) {
        if wake.caller {
            self.caller.ring();
        }
        if wake.stand_by {
            self.stand_by.ring();
        }
        if wake.on_arrival {
            self.stand_by.listen();
        }
        if let Some(runtime) = self.runtime.get().filter(|_| wake.runtime) {
            runtime.wake_by_ref();
        }
    }

    /// Held for a few instructions, none of which panics.
    fn seat(&self) -> MutexGuard<'_, Seat<Message, Watch>> {
        self.seat.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(feature = "tokio")]
impl Inbox {
    /// The task in a runtime is awake, and is woken by this from now on.
    pub(super) fn look_in_runtime(&self, waker: &Waker) -> Duty {
        self.runtime.get_or_init(|| {
            self.seat().enter_runtime();
            waker.clone()
        });
        self.seat().look_in_runtime()
    }

    /// Says whether it may sleep.
    pub(super) fn rest_in_runtime(&self, others_wait: bool) -> bool {
        let rest = self.seat().rest_in_runtime(others_wait);
        rest.map(|wake| self.wake(wake)).is_some()
    }

    pub(super) fn leave_runtime(&self) {
        let wake = self.seat().leave_runtime();
        self.wake(wake);
    }
}
