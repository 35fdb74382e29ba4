//! Sleeping beside an event loop: whoever does is woken when something comes to the loop's sockets, and has nothing of
//! it in hand. So anybody may turn the loop meanwhile, and a sleeper that never wakes up keeps nobody from it.
//!
//! Invariant: what comes ends the next sleep, if it was not taken in before by somebody else. That holds as long as
//! whoever is woken looks at the loop until nothing more has come, or leaves that to another who does.

#[cfg(feature = "tokio")]
mod arrivals;

use std::{
    io,
    os::fd::{AsRawFd, RawFd},
    time::Duration,
};

use mio::{Events, Interest, Poll, Registry, Token, Waker, unix::SourceFd};

#[cfg(feature = "tokio")]
pub(crate) use self::arrivals::Arrivals;

#[derive(Debug)]
pub(crate) struct Watch {
    poll: Poll,
    events: Events,
    /// The loop's own poll, which the system lets others wait for.
    of: RawFd,
    is_listening: bool,
    /// Whether something from the loop has ended the last sleep.
    has_heard: bool,
}

/// Ends the sleep of one watch, or its next one.
#[derive(Debug)]
pub(crate) struct Alarm {
    waker: Waker,
    registry: Registry,
    of: RawFd,
}

impl Watch {
    pub(super) fn new(of: &Poll) -> io::Result<Self> {
        let (poll, of) = (Poll::new()?, of.as_raw_fd());
        listen(poll.registry(), of)?;
        let events = Events::with_capacity(2);
        Ok(Self { poll, events, of, is_listening: true, has_heard: false })
    }

    /// There is one for each watch.
    pub(crate) fn alarm(&self) -> io::Result<Alarm> {
        let registry = self.poll.registry().try_clone()?;
        Ok(Alarm { waker: Waker::new(&registry, ALARM)?, registry, of: self.of })
    }

    /// Sleeps until something comes, or the alarm, or for as long.
    ///
    /// The system tells of each thing once, and a look at the loop that does not wait may miss it while another watch is
    /// being told. So whoever has heard of something has the system look again, under its own lock, before the next
    /// sleep.
    pub(crate) fn sleep(&mut self, timeout: Option<Duration>) {
        if self.has_heard && self.is_listening {
            let mut source = SourceFd(&self.of);
            // Fails only where the loop is gone, and nothing comes any more.
            let _ = self.poll.registry().reregister(&mut source, LOOP, Interest::READABLE);
        }
        // It fails only by being interrupted, and then whoever sleeps looks around too soon.
        let _ = self.poll.poll(&mut self.events, timeout);
        self.has_heard = self.events.iter().any(|event| event.token() == LOOP);
        // An alarm may have made it listen.
        self.is_listening |= self.has_heard;
    }

    /// From now on what comes ends a sleep, and so does what has come and was not taken in. Says whether the system had
    /// room for it.
    pub(crate) fn listen(&mut self) -> bool {
        self.is_listening = self.is_listening || listen(self.poll.registry(), self.of).is_ok();
        self.is_listening
    }

    /// From now on only the alarm does: somebody else listens.
    pub(crate) fn ignore(&mut self) {
        if self.is_listening {
            let _ = self.poll.registry().deregister(&mut SourceFd(&self.of));
            self.is_listening = false;
        }
    }
}

impl Alarm {
    pub(crate) fn ring(&self) {
        // Fails only if the counter behind it is full, and then it has rung.
        let _ = self.waker.wake();
    }

    /// From now on what comes to the loop ends a sleep too, also one that has begun.
    pub(crate) fn listen(&self) {
        if listen(&self.registry, self.of).is_err() {
            self.ring();
        }
    }
}

/// Also what has come, and was not taken in. Fails where the system has no room for it.
fn listen(registry: &Registry, of: RawFd) -> io::Result<()> {
    let mut source = SourceFd(&of);
    match registry.register(&mut source, LOOP, Interest::READABLE) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            registry.reregister(&mut source, LOOP, Interest::READABLE)
        }
        registered => registered,
    }
}

const LOOP: Token = Token(0);
const ALARM: Token = Token(1);

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn what_nobody_has_taken_in_ends_the_next_sleep_too() {
        const LONG: Duration = Duration::from_secs(60);
        let mut poll = Poll::new().unwrap();
        let something = Waker::new(poll.registry(), Token(0)).unwrap();
        let mut watch = Watch::new(&poll).unwrap();
        something.wake().unwrap();
        let started = Instant::now();
        for _ in 0..3 {
            watch.sleep(Some(LONG));
        }
        assert!(started.elapsed() < LONG);
        poll.poll(&mut Events::with_capacity(1), Some(Duration::ZERO)).unwrap();
        let started = Instant::now();
        watch.sleep(Some(Duration::from_millis(20)));
        assert!(started.elapsed() >= Duration::from_millis(20));
    }
}
