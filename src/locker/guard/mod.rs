//! A lock held through a `Locker`.

mod reduced;

use std::{fmt, sync::Arc, time::Duration};

use super::{extend::Extend, lost::LostSignal, release::Release};
use crate::{
    driver::clock,
    error::{Attempt, ExtendError, InvalidRequest, LostReason, ReleaseError},
    redlock::{engine::Grant, util::ids::LeaseId, wire::kind::Kind},
    service::{Asker, Granted, Handle, Held, Message, Promise},
    telemetry::Step,
    types::{fencing::FencingToken, token::Token, ttl::Ttl},
};

/// A lock held through a [`Locker`](crate::Locker), for use from any thread and any task. Dropping it releases
/// the lock.
///
/// The drop hands the lock to the next in line, or its release to whoever drives, and returns at once; it waits for nobody
/// (but that of the last handle does, see [`Locker`](crate::Locker)), never panics, and works while a panic unwinds.
/// [`release`](Self::release) is the way to learn what came of it. A guard whose process is killed leaves its keys
/// until their ttl is over, and so does one that gives its lock to another process ([`into_token`](Self::into_token)).
///
/// # What a guard cannot promise
///
/// [`is_valid`](Self::is_valid) speaks of this machine's clock at that moment. A holder that is paused after
/// asking does not know that its validity ends meanwhile; servers expire keys by their wall clock, which may
/// be set; and a server that was restarted may have forgotten its keys.
#[must_use = "if unused the lock is released immediately"]
#[clippy::has_significant_drop]
pub struct LockGuard {
    handle: Arc<Handle>,
    lease: LeaseId,
    kind: Kind,
    slot: Option<usize>,
    /// What is left of it, if any of several resources was given up.
    left: Option<Arc<Held>>,
    token: Token,
    fencing_token: Option<FencingToken>,
    attempt: Attempt,
    held: Arc<Held>,
    at_least: Ttl,
    released: bool,
}

impl LockGuard {
    pub(super) fn new(handle: Arc<Handle>, granted: Granted) -> Self {
        let Granted { grant, held } = granted;
        let Grant { lease, kind, slot, token, fencing_token, attempt, .. } = grant;
        let (left, at_least, released) = (None, Ttl::NONE, false);
        Self {
            handle,
            lease,
            kind,
            slot,
            left,
            token,
            fencing_token,
            attempt,
            held,
            at_least,
            released,
        }
    }

    /// How long the lock may still be relied on: `ttl - elapsed - drift`, and zero once that is over or the
    /// lock was lost. Computed from our own clock on each call; asks no node.
    pub fn validity(&self) -> Duration {
        self.held.validity()
    }

    /// Whether any validity is left. As [`validity`](Self::validity), a statement about this moment.
    pub fn is_valid(&self) -> bool {
        !self.validity().is_zero()
    }

    /// The signal that says when the lock is lost.
    pub fn lost_signal(&self) -> LostSignal {
        LostSignal::new(self.held.clone())
    }

    /// Sets the keys' remaining time to `ttl` from now, on the nodes that hold this lock, and returns the new
    /// validity. The ttl is set, not added; a shorter one shortens the lock. Extensions of one lock, also
    /// those by its [`KeepAlive`](crate::KeepAlive), come one after another. A lock that is kept alive is kept with
    /// this ttl from then on.
    ///
    /// Keys that are gone are not created again, and after the lock's own deadline nothing is sent at all:
    /// somebody else may have had it in between.
    ///
    /// # Errors
    ///
    /// [`ExtendError::NoQuorum`] leaves the lock as valid as it was (or as valid as a shorter `ttl` makes it)
    /// and says for how long: there is time to try again. [`ExtendError::Lost`] and [`ExtendError::Expired`]
    /// end it. Nothing is released by a failed extension.
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout or the lock's validity.
    pub fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.begin_extension(ttl, false, Asker::Thread).wait()
    }

    /// As [`extend`](Self::extend), as a future.
    ///
    /// # Cancel safety
    ///
    /// Dropping it takes nothing back: the lock may be extended all the same.
    pub fn extend_async(&self, ttl: Duration) -> Extend {
        self.begin_extension(ttl, false, Asker::Task)
    }

    /// How long ago a quorum last granted an extension, be it by [`KeepAlive`](crate::KeepAlive). `None` before the first.
    /// As [`failed_extension`](Self::failed_extension), it asks no node.
    pub fn extended_ago(&self) -> Option<Duration> {
        self.held.extensions().granted_at.map(|at| clock::now().since(at))
    }

    /// What the nodes said to the latest extension, if no quorum granted it. It stays when the lock is lost.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::{KeepAlive, Locker};
    ///
    /// let locker = Locker::connect(urls)?;
    /// let guard = locker.lock("report").keep_alive(KeepAlive::default()).try_acquire()?;
    /// // For a health check: extended each third of the ttl, and valid for another two.
    /// assert!(guard.extended_ago().is_none_or(|ago| ago < Duration::from_secs(5)));
    /// if let Some(attempt) = guard.failed_extension() {
    ///     eprintln!("valid for another {:?}: {attempt}", guard.validity());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn failed_extension(&self) -> Option<Attempt> {
        self.held.extensions().failed.map(|attempt| *attempt)
    }

    /// Keeps others from this lock until `hold` after it was acquired, though it is released or dropped before: for work
    /// that is to be done once for each tick, by machines whose clocks differ.
    ///
    /// Nobody has to wait for that, nor to live as long: the lock's keys are left to end by themselves. A lock that is held
    /// is not extended for it, one that was lost does not stay, and closing the locker
    /// frees it at once. The last call counts, and
    /// zero takes it back, so that another can try again where the work has failed.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest::AtLeast`] if that is more than 24 hours, or than [`Builder::ttl_max`](crate::Builder::ttl_max).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let mut guard = locker.lock("report").try_acquire()?;
    /// guard.at_least(Duration::from_secs(30))?;
    /// drop(guard);
    /// assert!(locker.lock("report").try_acquire().unwrap_err().is_contended());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn at_least(&mut self, hold: Duration) -> Result<(), InvalidRequest> {
        self.at_least = self.handle.config().parse_at_least(hold)?;
        Ok(())
    }

    /// Releases the lock and waits until a quorum has confirmed it. The other nodes' answers are not waited
    /// for; [`Locker::flush`](crate::Locker::flush) does that.
    ///
    /// If others wait for it at the same locker it may go to the next in line instead, and this returns at once, without an
    /// error. [`Builder::hand_overs`](crate::Builder::hand_overs) says when.
    ///
    /// The release is sent whether or not the lock is still valid: it only ever deletes our own token.
    ///
    /// # Errors
    ///
    /// [`ReleaseError::NotHeld`] if the lock was over before: expired, or removed by somebody.
    /// [`ReleaseError::NoQuorum`] if too few nodes answered: the keys there are gone when their ttl is over, or
    /// earlier, as what was queued is still sent.
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout.
    pub fn release(self) -> Result<(), ReleaseError> {
        self.begin_release(Asker::Thread).wait()
    }

    /// As [`release`](Self::release), as a future.
    ///
    /// # Cancel safety
    ///
    /// Dropping it takes nothing back: the release is sent whether or not it is ever polled.
    pub fn release_async(self) -> Release {
        self.begin_release(Asker::Task)
    }

    /// Leaves the lock to another process, which [adopts](crate::LockRequest::adopt) it by this token: it is neither released
    /// nor kept alive here any more, and ends with its ttl if nobody does.
    ///
    /// Returns at once. Nodes that are late to take the lock still get it, and an extension that is under way still sets its ttl,
    /// though it be shorter than that of who adopts the lock meanwhile: [`Locker::flush`](crate::Locker::flush) waits for both,
    /// and so does the drop of the last handle.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::{Locker, Token};
    ///
    /// let first = Locker::connect(&urls)?;
    /// let text = first.lock("import").ttl(Duration::from_secs(60)).try_acquire()?.into_token().to_string();
    ///
    /// // In another process, which was given the text:
    /// let token: Token = text.parse()?;
    /// let second = Locker::connect(&urls)?;
    /// let guard = second.lock("import").ttl(Duration::from_secs(60)).adopt(&token)?;
    /// assert!(guard.validity() > Duration::from_secs(50));
    /// guard.release()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn into_token(mut self) -> Token {
        self.released = true;
        self.held.end(LostReason::Released);
        self.handle.send(Message::Leave { lease: self.lease });
        self.token
    }

    /// The name of what is locked; if that are [several](crate::Locker::lock_all), of the first.
    pub fn resource(&self) -> &[u8] {
        self.kind.first(self.names())
    }

    /// The names of all that is locked.
    pub fn resources(&self) -> impl Iterator<Item = &[u8]> {
        self.kind.each(self.names())
    }

    /// The random value that stands in this lock's keys, in front of the [label](crate::Builder::label). It is also that of
    /// guards before and after it, where the lock was [handed over](crate::Builder::hand_overs).
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// Which of the [slots](crate::Locker::slots) this is, from 0, if it is one.
    pub fn slot(&self) -> Option<usize> {
        self.slot
    }

    /// The number by which a store can tell this holder from earlier ones, if the request
    /// [asked](crate::LockRequest::fencing) for one. It stays the same when the lock is extended.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing_token
    }

    /// Who voted what in the attempt that took the lock, and how long it took.
    ///
    /// A node that had not answered when a quorum was there is [`Pending`](crate::Vote::Pending) in it.
    pub fn attempt(&self) -> &Attempt {
        &self.attempt
    }

    /// What the nodes have said by now to this lock, and to its latest extension if there was one: for tests.
    #[doc(hidden)]
    pub fn votes(&self) -> Option<(Attempt, Option<Attempt>)> {
        let (promise, answer) = Promise::new();
        self.handle.send(Message::Votes { lease: self.lease, answer: promise });
        answer.wait()
    }
}

impl LockGuard {
    fn begin_extension(&self, ttl: Duration, shares: bool, by: Asker) -> Extend {
        let (promise, answer) = Promise::new();
        let config = self.handle.config();
        let step = Step::extend(&config.naming, self.resource());
        match config.parse_ttl(ttl) {
            Ok(ttl) => {
                let node_timeout = config.node_timeout_for(ttl.duration());
                let lease = self.lease;
                let message = Message::Extend { lease, ttl, node_timeout, shares, answer: promise };
                self.handle.ask(message, &answer, by);
            }
            Err(invalid) => promise.complete(Err(ExtendError::InvalidRequest(invalid))),
        }
        Extend::new(self.held.clone(), answer, step)
    }

    fn begin_release(mut self, by: Asker) -> Release {
        let step = Step::release(&self.handle.config().naming, self.resource());
        let message = self.let_go(true);
        self.handle.ask(message, self.held.released(), by);
        Release::new(self.handle.clone(), self.held.clone(), step)
    }

    /// All of the [names](Kind::each), if there are several.
    fn names(&self) -> &[u8] {
        self.left.as_ref().unwrap_or(&self.held).resource()
    }

    /// From now on it is not held, whoever is told of it and when.
    fn let_go(&mut self, is_awaited: bool) -> Message {
        self.released = true;
        self.held.end(LostReason::Released);
        let (lease, answer) = (Some(self.lease), is_awaited.then(|| Promise::to(&self.held)));
        let names = self.left.take().unwrap_or_else(|| self.held.clone());
        let &mut Self { kind, token, at_least, .. } = self;
        Message::Release { lease, kind, names, token, at_least, answer }
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if !self.released && !self.handle.is_foreign() {
            let _step = Step::release(&self.handle.config().naming, self.resource());
            let message = self.let_go(false);
            self.handle.send(message);
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("token", &self.token)
            .field("fencing_token", &self.fencing_token)
            .field("validity", &self.validity())
            .field("attempt", &self.attempt)
            .finish()
    }
}
