//! A lock held through a `LocalLocker`.

use std::{cell::Cell, fmt, mem, rc::Rc, time::Duration};

use super::shared::Shared;
use crate::{
    driver::clock,
    error::{Attempt, ExtendError, InvalidRequest, LostReason, ReleaseError},
    redlock::{
        engine::{Event, Grant},
        lease::Ownership,
        util::ids::LeaseId,
        wire::kind::Kind,
    },
    telemetry::{Step, Trail},
    types::{fencing::FencingToken, time::Time, token::Token, ttl::Ttl},
};

/// A lock held through a [`LocalLocker`](crate::LocalLocker). Dropping it releases the lock.
///
/// The drop queues the release and writes it as far as the sockets take it at once; it waits for no reply (but that
/// of the last handle does, see [`LocalLocker`](crate::LocalLocker)), never panics, and works while a panic unwinds.
/// [`release`](Self::release) is the way to learn what came of it. A guard whose process is killed leaves its keys until
/// their ttl is over, and so does one that gives its lock to another process ([`into_token`](Self::into_token)).
///
/// # What a guard cannot promise
///
/// [`is_valid`](Self::is_valid) speaks of this machine's clock at that moment. A holder that is paused after
/// asking does not know that its validity ends meanwhile; servers expire keys by their wall clock, which may
/// be set; and a server that was restarted may have forgotten its keys.
#[must_use = "if unused the lock is released immediately"]
pub struct LocalGuard {
    shared: Rc<Shared>,
    lease: LeaseId,
    kind: Kind,
    slot: Option<usize>,
    /// All of the [names](Kind::each), if there are several. Its buffer goes back to the locker, for the next guard.
    resource: Vec<u8>,
    token: Token,
    valid_until: Cell<Time>,
    fencing_token: Option<FencingToken>,
    attempt: Attempt,
    /// Until it is released or known to be lost.
    trail: Cell<Option<Trail>>,
    at_least: Ttl,
    released: bool,
}

impl LocalGuard {
    pub(super) fn new(shared: Rc<Shared>, resource: &[u8], grant: Grant, trail: Trail) -> Self {
        let Grant { lease, kind, slot, token, valid_until, fencing_token, attempt, .. } = grant;
        let valid_until = Cell::new(valid_until);
        let mut buffer = shared.buffers.borrow_mut().pop().unwrap_or_default();
        buffer.extend_from_slice(resource);
        Self {
            shared,
            lease,
            kind,
            slot,
            resource: buffer,
            token,
            valid_until,
            fencing_token,
            attempt,
            trail: Cell::new(Some(trail)),
            at_least: Ttl::NONE,
            released: false,
        }
    }

    /// How long the lock may still be relied on: `ttl - elapsed - drift`, and zero once that is over.
    ///
    /// Computed from our own clock on each call; asks no node.
    pub fn validity(&self) -> Duration {
        self.valid_until.get().since(clock::now())
    }

    /// Whether any validity is left. As [`validity`](Self::validity), a statement about this moment.
    pub fn is_valid(&self) -> bool {
        !self.validity().is_zero()
    }

    /// Sets the keys' remaining time to `ttl` from now, on the nodes that hold this lock, and returns the new
    /// validity. The ttl is set, not added; a shorter one shortens the lock.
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
        self.extend_as(ttl, false)
    }

    /// Goes on for reading alone, as [`LockGuard::downgrade`](crate::LockGuard::downgrade) does.
    ///
    /// # Errors
    ///
    /// As [`extend`](Self::extend), and [`InvalidRequest::NotShared`] for a permit and for a lock on several resources.
    ///
    /// # Blocking
    ///
    /// As [`extend`](Self::extend).
    pub fn downgrade(&mut self, ttl: Duration) -> Result<Duration, ExtendError> {
        if !self.kind.can_be_shared() {
            return Err(ExtendError::InvalidRequest(InvalidRequest::NotShared));
        }
        self.kind = Kind::Shared;
        self.extend_as(ttl, true)
    }

    fn extend_as(&self, ttl: Duration, shares: bool) -> Result<Duration, ExtendError> {
        let mut step = Step::extend(&self.shared.config.naming, self.resource());
        let result = self.ask_for(ttl, shares);
        step.end(&result);
        if let Some(reason) = result.as_ref().err().and_then(ExtendError::loss) {
            self.ended(|| reason);
        }
        result
    }

    fn ask_for(&self, ttl: Duration, shares: bool) -> Result<Duration, ExtendError> {
        let config = &self.shared.config;
        let ttl = config.parse_ttl(ttl).map_err(ExtendError::InvalidRequest)?;
        if !self.is_valid() {
            return Err(ExtendError::Expired);
        }
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_foreign() {
            return Err(ExtendError::Closed);
        }
        driver.resume();
        let node_timeout = config.node_timeout_for(ttl.duration());
        if shares {
            driver.engine().downgrade(clock::now(), self.lease)?;
        }
        let begun = driver.engine().extend(clock::now(), self.lease, ttl, node_timeout);
        // Before a byte is written: nodes whose answers we never see may act on a shorter ttl. Or they have denied
        // the lock since we last heard.
        self.valid_until.set(driver.engine().valid_until(self.lease));
        begun?;
        let event = driver
            .run(|event| matches!(event, Event::Extended { lease, .. } if *lease == self.lease));
        self.valid_until.set(driver.engine().valid_until(self.lease));
        match event {
            Event::Extended { result: Ok(_), .. } => Ok(self.validity()),
            Event::Extended { result: Err(error), .. } => Err(error),
            _ => Err(ExtendError::Closed),
        }
    }

    /// Keeps others from this lock until `hold` after it was acquired, though it is released or dropped before: for work
    /// that is to be done once for each tick, by machines whose clocks differ.
    ///
    /// Nobody has to wait for that, nor to live as long: the lock's keys are left to end by themselves. A lock that is held
    /// is not extended for it, and one that was lost does not stay. The last call counts, and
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
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::connect(urls)?;
    /// let mut guard = locker.lock("report").try_acquire()?;
    /// guard.at_least(Duration::from_secs(30))?;
    /// drop(guard);
    /// assert!(locker.lock("report").try_acquire().unwrap_err().is_contended());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn at_least(&mut self, hold: Duration) -> Result<(), InvalidRequest> {
        self.at_least = self.shared.config.parse_at_least(hold)?;
        Ok(())
    }

    /// Releases the lock and waits until a quorum has confirmed it. The other nodes' answers are not waited
    /// for; [`LocalLocker::flush`](crate::LocalLocker::flush) does that.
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
    pub fn release(mut self) -> Result<(), ReleaseError> {
        let mut step = Step::release(&self.shared.config.naming, self.resource());
        let result = self.give_back();
        step.end(&result);
        result
    }

    fn give_back(&mut self) -> Result<(), ReleaseError> {
        self.released = true;
        self.given_up();
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_foreign() {
            return Err(ReleaseError::Closed);
        }
        driver.resume();
        let released = driver.engine().let_go(clock::now(), self.lease, self.own(), true);
        let event = driver
            .run(|event| matches!(event, Event::Released { lease, .. } if *lease == released));
        match event {
            Event::Released { result, .. } => result,
            _ => Err(ReleaseError::Closed),
        }
    }

    /// Gives up one of [several](crate::LocalLocker::lock_all) resources, and keeps the others. Waits for nobody.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest::NotOneOfSeveral`] if the lock is on no other, or not on this one.
    pub fn release_one(&mut self, resource: impl AsRef<[u8]>) -> Result<(), InvalidRequest> {
        let resource = resource.as_ref();
        let left = self.kind.others(&self.resource, resource);
        self.resource = left.ok_or(InvalidRequest::NotOneOfSeveral)?;
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_foreign() {
            let one = Ownership { kind: Kind::Exclusive, resource, ..self.own() };
            driver.engine().release_one(clock::now(), self.lease, one);
            driver.flush();
        }
        Ok(())
    }

    /// Leaves the lock to another process, as [`LockGuard::into_token`](crate::LockGuard::into_token) does.
    pub fn into_token(mut self) -> Token {
        self.released = true;
        self.given_up();
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_foreign() {
            driver.engine().leave(clock::now(), self.lease);
        }
        self.token
    }

    /// The name of what is locked; if that are [several](crate::LocalLocker::lock_all), of the first.
    pub fn resource(&self) -> &[u8] {
        self.kind.first(&self.resource)
    }

    /// The names of all that is locked.
    pub fn resources(&self) -> impl Iterator<Item = &[u8]> {
        self.kind.each(&self.resource)
    }

    /// The random value that stands in this lock's keys, in front of the [label](crate::Builder::label).
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// Which of the [slots](crate::LocalLocker::slots) this is, from 0, if it is one.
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
}

impl LocalGuard {
    /// The lock is over, as whoever watches is told, once.
    fn ended(&self, reason: impl Fn() -> LostReason) {
        self.trail.take().into_iter().for_each(|trail| trail.ended(&reason));
    }

    /// Nobody has looked after it: it may have been over before.
    fn given_up(&self) {
        self.ended(|| if self.is_valid() { LostReason::Released } else { LostReason::Expired });
    }

    /// Queues the release, and writes it as far as the sockets take it.
    fn let_go(&self) {
        // The driver is in use only if a panic of its own is unwinding through here.
        let driver = self.shared.driver.try_borrow_mut();
        let Some(mut driver) = driver.ok().filter(|driver| !driver.is_foreign()) else {
            return self.trail.take().map_or((), Trail::forget);
        };
        let _step = Step::release(&self.shared.config.naming, self.resource());
        driver.engine().let_go(clock::now(), self.lease, self.own(), false);
        driver.flush();
        self.given_up();
    }

    fn own(&self) -> Ownership<'_> {
        let &Self { kind, ref resource, token, at_least, .. } = self;
        let node_timeout = self.shared.config.release_timeout();
        Ownership { kind, resource, token, node_timeout, at_least }
    }
}

impl Drop for LocalGuard {
    fn drop(&mut self) {
        if !self.released {
            self.let_go();
        }
        self.resource.clear();
        self.shared.buffers.borrow_mut().push(mem::take(&mut self.resource));
    }
}

impl fmt::Debug for LocalGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalGuard")
            .field("token", &self.token)
            .field("fencing_token", &self.fencing_token)
            .field("validity", &self.validity())
            .field("attempt", &self.attempt)
            .finish()
    }
}
