//! The [`LockRequest`] builder and its validation, shared by all lockers.
//!
//! This module performs no I/O. Each locker implements the acquire methods in its own module.

pub(crate) mod delivery;
mod guard_state;

use std::time::{Duration, Instant};

pub(crate) use self::guard_state::GuardState;
use crate::{
    config::{Config, KeepAlive, NodeConfig, RetryPolicy, Upkeep},
    error::{InvalidRequest, RESOURCE_LEN_MAX},
    redlock::{
        engine::{Question, Topic},
        kind::{LockKind, slots},
        request::Spec,
        rules::{KeepAliveParams, Supervision},
        util::names,
        wire::reserved::{is_failover_key, is_helper_key},
    },
    types::{Fencing, Resource, Time, Token, Ttl},
};

/// A builder that describes a lock to acquire.
///
/// Created by [`Locker::lock`](crate::Locker::lock) and similar methods. Options that you do not
/// set default to those of the locker's [`Builder`](crate::Builder). The request is not validated
/// or sent until you await it or call one of its acquire methods.
///
/// A request owns a clone of its locker, of type `L`, and borrows only the resource name. With an
/// owned name it is `'static`, so you can store it and clone it for each acquisition.
///
/// # Examples
///
/// ```
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use quorlock::{LockRequest, Locker};
///
/// struct Orders {
///     lock: LockRequest<'static, Locker>,
/// }
///
/// let orders = Orders { lock: Locker::connect(urls)?.lock(format!("orders/{}", 42)) };
/// let guard = std::thread::spawn(move || orders.lock.clone().try_acquire()).join().unwrap()?;
/// assert_eq!(guard.resource(), b"orders/42");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock request does nothing until it is awaited or one of its acquire methods is called"]
pub struct LockRequest<'a, L> {
    pub(crate) locker: L,
    /// The resource name, or an encoded list of names if the request is for several resources or
    /// for one of several numbered locks.
    pub(crate) resource: Resource<'a>,
    kind: LockKind,
    is_shared: bool,
    /// The total number of permits of a semaphore, or of numbered locks in a `slots` request. Zero
    /// for other kinds of lock.
    permits: u32,
    pub(crate) ttl: Option<Duration>,
    wait: Option<Wait>,
    /// The delay before the first attempt.
    delay: Duration,
    retry: Option<RetryPolicy>,
    min_validity: Duration,
    pub(crate) keep_alive: Upkeep,
    pub(crate) lease_cache: Option<Duration>,
    fencing: Option<Fencing>,
}

/// How long a request waits for its lock: a timeout or a deadline.
#[derive(Clone, Copy, Debug)]
enum Wait {
    For(Duration),
    Until(Instant),
}

impl<'a, L> LockRequest<'a, L> {
    pub(crate) fn new(locker: L, resource: Resource<'a>) -> Self {
        Self {
            locker,
            resource,
            kind: LockKind::Exclusive,
            is_shared: false,
            permits: 0,
            ttl: None,
            wait: None,
            delay: Duration::ZERO,
            retry: None,
            min_validity: Duration::ZERO,
            keep_alive: Upkeep::Default,
            lease_cache: None,
            fencing: None,
        }
    }

    /// Creates a request that locks all of `resources` or none. Sorts and deduplicates the names.
    pub(crate) fn multi_resource<'n>(
        locker: L,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> Self {
        let mut resources: Vec<Resource<'n>> = resources.into_iter().map(Into::into).collect();
        resources.sort_unstable();
        resources.dedup();
        let mut names = Vec::new();
        resources.iter().for_each(|resource| names::push(&mut names, &[resource.as_ref()]));
        Self { kind: LockKind::MultiResource, ..Self::new(locker, names.into()) }
    }

    /// Creates a request for any one of the locks `name:0` to `name:{slots - 1}`.
    pub(crate) fn slots(locker: L, name: &Resource<'_>, slots: u32) -> Self {
        let mut resources = Vec::new();
        for slot in 0..slots.min(slots::COUNT_MAX.into()) {
            let number = slot.to_string();
            let slot: &[&[u8]] = &[name.as_ref(), b":", number.as_bytes()];
            names::push(&mut resources, if name.as_ref().is_empty() { &[] } else { slot });
        }
        Self { kind: LockKind::AnySlot, permits: slots, ..Self::new(locker, resources.into()) }
    }

    /// Creates a request for one permit of a semaphore that has `permits` permits.
    pub(crate) fn permit(locker: L, name: Resource<'a>, permits: u32) -> Self {
        Self {
            kind: LockKind::Permit,
            permits,
            fencing: Some(Fencing::Off),
            ..Self::new(locker, name)
        }
    }

    /// Requests a shared (read) lock instead of an exclusive one.
    ///
    /// The nodes list up to 100 readers, and the overlapping readers of one [`Locker`](crate::Locker)
    /// usually [count as one](crate::manual::lock_types#many-readers).
    ///
    /// Readers block exclusive locks on the same key,
    /// including those of other Redlock clients, because the key then contains a list of readers
    /// that matches no other client's token. A shared lock is extended, kept alive, lost and
    /// released like any other lock.
    ///
    /// Readers and writers share one [wait queue](crate::Builder::wait_queue). A waiting writer
    /// blocks the readers that arrive after it, so they cannot starve it, and consecutive readers in
    /// the queue are admitted together. If a waiting writer dies, new readers can stay blocked for
    /// up to 0.75 s more.
    ///
    /// With [fencing](Self::fencing), concurrent readers may have the same fencing token. A reader
    /// and a writer share a token only after a downgrade, in which the writer becomes that reader.
    /// The store that the lock protects should reject a write if its token is below the highest
    /// token seen so far. It should reject a read if its token is below the highest token seen from
    /// a writer.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let one = Locker::connect(&urls)?;
    /// let other = Locker::connect(&urls)?;
    /// let reader = one.lock("config").shared().try_acquire()?;
    /// let another = other.lock("config").shared().try_acquire()?;
    /// assert!(other.lock("config").try_acquire().unwrap_err().is_contended());
    /// # drop((reader, another));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("rwlock", "read", "read_lock"))]
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// Sets the TTL, after which the lock's keys expire unless the lock is extended.
    ///
    /// A [`Locker`](crate::Locker) extends the lock while its guard exists, so the TTL only limits
    /// how long a crashed holder blocks others. A [`LocalLocker`](crate::LocalLocker) does not, and
    /// needs a TTL from its request or its builder.
    ///
    /// The TTL must be between 10 ms and 24 h and exceed the [drift allowance](crate::Drift). It
    /// must not exceed [`Builder::ttl_max`](crate::Builder::ttl_max), if that is set. It is rounded
    /// down to whole milliseconds.
    ///
    /// The guard's validity is slightly shorter than the TTL. If the lock is [handed
    /// over](crate::Builder::hand_overs) by another guard of the same locker, the validity can be
    /// up to half as long, or an eighth shorter without keep-alive; see
    /// [`min_validity`](Self::min_validity).
    #[doc(alias("expiry", "lease_time"))]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets how long `acquire` waits for the lock.
    ///
    /// With a timeout of zero, `acquire` makes a single attempt, like `try_acquire`. A longer wait
    /// [ends slightly early](crate::manual::waiting), so that no grant arrives too late.
    ///
    /// The first attempt may take longer than a very short `timeout`. The nodes still get 50 ms to
    /// reply to it, or the node timeout if that is shorter.
    #[doc(alias = "wait")]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.wait = Some(Wait::For(timeout));
        self
    }

    /// Sets the time at which `acquire` stops waiting. This replaces any
    /// [`timeout`](Self::timeout).
    pub fn deadline(mut self, deadline: Instant) -> Self {
        self.wait = Some(Wait::Until(deadline));
        self
    }

    /// Sets the delay between attempts, overriding [`Builder::retry`](crate::Builder::retry).
    ///
    /// `acquire` uses this delay if it has to poll, for example because the nodes cannot notify it
    /// when the lock is free.
    #[doc(alias = "backoff")]
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = Some(retry);
        self
    }

    /// Sets the minimum validity that a newly acquired lock must have.
    ///
    /// If the lock has less validity than `min` when a quorum has granted it, or when the caller
    /// would receive its guard, the lock is released and the attempt counts as expired. By default,
    /// any validity above zero is accepted. A minimum greater than `ttl - drift` makes the request
    /// [invalid](InvalidRequest::MinValidity).
    ///
    /// The minimum also applies to a lock that is [handed over](crate::Builder::hand_overs) by
    /// another guard of the same locker. Whatever the minimum, such a lock has at least half of
    /// its full validity left. Without keep-alive, it has at least seven eighths left.
    pub fn min_validity(mut self, min: Duration) -> Self {
        self.min_validity = min;
        self
    }

    /// Sets whether the lock has a [fencing token](crate::FencingToken), which lets a store reject
    /// stale holders. This overrides [`Builder::fencing`](crate::Builder::fencing).
    ///
    /// All clients that lock the resource must enable fencing. A lock without fencing does not
    /// advance the counter, so the tokens cannot protect against its holder.
    pub fn fencing(mut self, fencing: Fencing) -> Self {
        self.fencing = Some(fencing);
        self
    }

    /// Configures the request for a leader election: removes the timeout, and enables keep-alive
    /// and fencing.
    pub(crate) fn for_election(mut self, config: &Config) -> Self {
        self.wait = Some(Wait::For(Duration::MAX));
        // The locker's limit is meant for work that hangs, but a healthy term has no end.
        if !matches!(self.keep_alive, Upkeep::Requested(_)) {
            let inherited = self.upkeep_in(config).keep_alive().unwrap_or_default();
            self.keep_alive = Upkeep::Requested(inherited.unlimited());
        }
        self.lease_cache = Some(Duration::ZERO);
        if self.fencing.unwrap_or(config.fencing) == Fencing::Off {
            self.fencing = Some(Fencing::Confirmed);
        }
        self
    }

    /// Returns the request's own keep-alive, or else the locker's, whose limit yields to the
    /// request's own TTL.
    fn upkeep_in(&self, config: &Config) -> Upkeep {
        match (self.keep_alive, config.keep_alive) {
            (Upkeep::Default, Upkeep::Requested(keep_alive)) => {
                Upkeep::Requested(keep_alive.allowing(self.ttl.unwrap_or_default()))
            }
            (Upkeep::Default, inherited) => inherited,
            (own, _) => own,
        }
    }

    /// Delays the first attempt by `delay`. This applies only to a request that waits for its lock,
    /// not to `try_acquire`.
    pub(crate) fn delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// Validates the request and returns the engine's parameters for a single attempt to acquire
    /// the lock. The attempt has no deadline other than the node timeout.
    pub(crate) fn single_attempt_spec(&self, config: &Config) -> Result<Spec<'_>, InvalidRequest> {
        self.spec(config, None)
    }

    /// Validates the request and returns the engine's parameters for one attempt to take over an
    /// existing lock, identified by its lock `token`. Fencing is off, because only the original
    /// acquisition can obtain a fencing token.
    pub(crate) fn adoption_spec(
        &self,
        config: &Config,
        token: &Token,
    ) -> Result<Spec<'_>, InvalidRequest> {
        Ok(Spec { token: Some(*token), fencing: Fencing::Off, ..self.single_attempt_spec(config)? })
    }

    /// Validates the request and returns the engine's parameters for retrying until the request's
    /// deadline. If no time is left, the parameters describe a single attempt.
    pub(crate) fn waiting_spec(
        &self,
        config: &Config,
        now: Time,
    ) -> Result<Spec<'_>, InvalidRequest> {
        let timeout = match self.wait {
            None => config.timeout,
            Some(Wait::For(timeout)) => timeout,
            Some(Wait::Until(deadline)) => deadline.saturating_duration_since(Instant::now()),
        };
        self.spec(config, (!timeout.is_zero()).then(|| now.after(timeout)))
    }

    /// Validates the request and converts it into the engine's parameters, with defaults from
    /// `config`. Without a `deadline`, the parameters describe a single attempt.
    fn spec(&self, config: &Config, deadline: Option<Time>) -> Result<Spec<'_>, InvalidRequest> {
        self.check_resources(config)?;
        let (kind, max_holders) = self.check_kind()?;
        let ttl = config.parse_ttl(self.ttl.unwrap_or(config.ttl))?;
        let keep_alive = keep_alive_params(self.upkeep_in(config), ttl, config)?;
        let ttl = keep_alive.map_or(ttl, |params| params.ttl);
        if self.min_validity > ttl.validity(config.drift) {
            return Err(InvalidRequest::MinValidity(self.min_validity));
        }
        let retry = self.retry.map_or(Ok(config.retry), RetryPolicy::parse);
        let retry = retry.map_err(InvalidRequest::Retry)?;
        Ok(Spec {
            kind,
            max_holders,
            resource: self.resource.as_ref(),
            token: None,
            ttl,
            deadline,
            initial_delay: self.delay,
            retry,
            min_validity: self.min_validity,
            node_timeout: config.node_timeout_for(ttl.duration()),
            supervision: keep_alive
                .map_or(Supervision::Holder, |_| Supervision::Engine { keep_alive }),
            fencing: self.fencing.unwrap_or(config.fencing),
            lease_cache: match self.lease_cache.unwrap_or(config.lease_cache) {
                Duration::ZERO => None,
                idle => Some(Ttl::round_up(idle).min(ttl)),
            },
        })
    }

    /// Validates the request's resources, and returns the kind of lock to release by its token. The
    /// other options do not affect a release.
    pub(crate) fn release_kind(&self, config: &Config) -> Result<LockKind, InvalidRequest> {
        self.check_resources(config)?;
        match self.is_shared {
            true if self.kind.has_many_keys() => Err(InvalidRequest::NotShared),
            _ => Ok(self.kind()),
        }
    }

    /// Validates the resource, and returns a question about it.
    pub(crate) fn question(
        &self,
        config: &Config,
        topic: Topic,
    ) -> Result<Question, InvalidRequest> {
        self.check_resources(config)?;
        let key = [&config.key_prefix, self.resource.as_ref()].concat().into();
        let ttl = config.parse_ttl(config.ttl)?;
        Ok(Question { key, topic, ttl, node_timeout: config.node_timeout_for(config.ttl) })
    }

    /// Returns the kind of lock that this request describes, without validating it.
    pub(crate) fn kind(&self) -> LockKind {
        if self.is_shared { LockKind::Shared } else { self.kind }
    }

    /// Returns the name of the first resource, which identifies the request in telemetry.
    pub(crate) fn first_resource(&self) -> &[u8] {
        self.kind.first(self.resource.as_ref())
    }

    fn check_resources(&self, config: &Config) -> Result<(), InvalidRequest> {
        let mut count = 0;
        if self.kind == LockKind::AnySlot && !(1..=slots::COUNT_MAX.into()).contains(&self.permits)
        {
            return Err(InvalidRequest::Slots(self.permits));
        }
        for resource in self.kind.split(self.resource.as_ref()) {
            count += 1;
            if resource.is_empty() {
                return Err(InvalidRequest::EmptyResource);
            }
            if resource.len() > RESOURCE_LEN_MAX {
                return Err(InvalidRequest::ResourceTooLong(resource.len()));
            }
            if is_helper_key(resource)
                || is_failover_key(resource) && config.nodes.iter().any(NodeConfig::fails_over)
            {
                return Err(InvalidRequest::ResourceReserved);
            }
        }
        match count {
            0 => Err(InvalidRequest::EmptyResource),
            1..=RESOURCES_MAX => Ok(()),
            _ => Err(InvalidRequest::TooManyResources(count)),
        }
    }

    /// Validates the options against the lock kind. Returns the kind to request from the nodes and
    /// the maximum number of concurrent holders, which is zero for exclusive and multi-resource
    /// locks.
    fn check_kind(&self) -> Result<(LockKind, u32), InvalidRequest> {
        match self.kind {
            LockKind::Permit if !(1..=PERMITS_MAX).contains(&self.permits) => {
                Err(InvalidRequest::Permits(self.permits))
            }
            LockKind::Permit if self.fencing != Some(Fencing::Off) => {
                Err(InvalidRequest::FencedPermit)
            }
            LockKind::Exclusive if self.is_shared => Ok((LockKind::Shared, READERS_MAX)),
            _ if self.is_shared => Err(InvalidRequest::NotShared),
            kind => Ok((kind, self.permits)),
        }
    }
}

/// Validates `upkeep` for a lock with this `ttl`, and converts it into the engine's parameters.
fn keep_alive_params(
    upkeep: Upkeep,
    ttl: Ttl,
    config: &Config,
) -> Result<Option<KeepAliveParams>, InvalidRequest> {
    let Some(keep_alive) = upkeep.keep_alive() else {
        return Ok(None);
    };
    let (ttl, interval) = keep_alive.parse(ttl, config.drift)?;
    Ok(Some(KeepAliveParams {
        ttl,
        interval,
        allows_for_failover: keep_alive.every.is_none() && config.has_failover_window(),
        period_max: keep_alive.reserve.map(|reserve| {
            Ttl::round_up(ttl.validity(config.drift).saturating_sub(reserve).max(PERIOD_MIN))
        }),
        max_hold: keep_alive.at_most,
        spreads_at_once: upkeep != Upkeep::Default,
    }))
}

/// Returns the longest outage or failover after which a lock with this `ttl` and `keep_alive` has a
/// validity of `reserve` left.
pub(crate) fn tolerated_outage(
    ttl: Duration,
    keep_alive: KeepAlive,
    reserve: Duration,
    config: &Config,
) -> Duration {
    match keep_alive_params(Upkeep::Requested(keep_alive), Ttl::round_up(ttl), config) {
        Ok(Some(params)) => params.tolerated_outage(reserve, config.drift),
        // The drift allowance leaves no time for an extension.
        _ => Duration::ZERO,
    }
}

/// The shortest time between extensions for the sake of a reserve. It bounds the traffic of a lock
/// whose TTL is too short for that reserve.
const PERIOD_MIN: Duration = Duration::from_millis(250);

/// Maximum number of entries of a shared lock. Every command on the lock copies or parses all
/// entries.
const READERS_MAX: u32 = 100;

/// Maximum number of permits of a semaphore. Every acquire and extension parses all holders, and
/// names them in its reply.
const PERMITS_MAX: u32 = 100;

/// Maximum number of resources in one lock. A server runs no other command while it locks them.
const RESOURCES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Builder, RestartGuard};

    #[test]
    fn only_the_default_interval_on_one_node_allows_for_a_failover() {
        let period = |builder: Builder, keep_alive| {
            let ttl = Ttl::round_up(Duration::from_secs(12));
            let config = builder.parse().unwrap();
            let params = keep_alive_params(Upkeep::Requested(keep_alive), ttl, &config);
            params.unwrap().unwrap().period().as_millis()
        };
        let default = KeepAlive::default();
        assert_eq!(period(Builder::new().node("redis://a"), default), 4000);
        for url in ["redis+sentinel://a/locks", "redis+cluster://a"] {
            let one = || Builder::new().node(url);
            assert_eq!(period(one(), default), 2333);
            assert_eq!(period(one(), default.every(Duration::from_secs(4))), 4000);
            assert_eq!(period(one().node("redis://b"), default), 4000);
            assert_eq!(period(one().restart_guard(RestartGuard::Off), default), 4000);
        }
    }
}
