//! A timer that ends the sleep of a poller, and that any thread can move. Only Linux has one.

pub(crate) use self::imp::Timer;

#[cfg(all(target_os = "linux", not(quorlock_relay)))]
mod imp {
    use std::{
        io,
        os::fd::{AsRawFd, OwnedFd},
        time::Duration,
    };

    use mio::{Interest, unix::SourceFd};
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };

    use crate::io::driver::system::nested::{Poller, TIMER};

    /// A timer descriptor. It is never read, because setting it clears its readiness.
    #[derive(Debug)]
    pub(crate) struct Timer(OwnedFd);

    impl Timer {
        /// Creates and registers a timer. Returns `None` if the system refuses, as a sandbox may.
        pub(crate) fn new(poller: &Poller) -> Option<Self> {
            let fd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC).ok()?;
            poller
                .registry()
                .register(&mut SourceFd(&fd.as_raw_fd()), TIMER, Interest::READABLE)
                .ok()?;
            Some(Self(fd))
        }

        /// Makes the timer ring once after a positive `delay`, or never.
        pub(crate) fn set(&self, delay: Option<Duration>) -> io::Result<()> {
            let it_value = delay.unwrap_or_default().try_into().map_err(io::Error::other)?;
            let times = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &times)?;
            Ok(())
        }
    }
}

#[cfg(not(all(target_os = "linux", not(quorlock_relay))))]
mod imp {
    use std::{io, time::Duration};

    #[derive(Debug)]
    pub(crate) enum Timer {}

    impl Timer {
        pub(crate) fn new(_: &crate::io::driver::system::Poller) -> Option<Self> {
            None
        }

        pub(crate) fn set(&self, _: Option<Duration>) -> io::Result<()> {
            match *self {}
        }
    }
}
