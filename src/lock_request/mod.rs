//! What a caller asks a locker for: one builder for every way to acquire. It sends nothing: that is the lockers'.

mod keep_alive;

use std::time::{Duration, Instant};

pub use self::keep_alive::KeepAlive;
use crate::{
    config::{Config, NodeConfig, RetryPolicy},
    error::{InvalidRequest, RESOURCE_LEN_MAX},
    redlock::{
        lease::COUNTER_SUFFIX,
        request::Spec,
        rules::keep_alive::Care,
        util::names,
        wire::{contention_marker::WORD_SUFFIX, failover::marker::MARKER, kind::Kind},
    },
    types::{fencing::Fencing, resource::Resource, time::Time, token::Token},
};

/// A lock to be acquired. Made by a locker's `lock`; what it is not told, it takes from the locker's
/// [`Builder`](crate::Builder).
///
/// Nothing is checked and nothing sent before one of its acquire methods is called.
///
/// It holds a clone of its locker, and borrows no more than the name: with one that is owned it goes anywhere, and may be kept
/// and cloned for each lock.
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
#[must_use = "a lock request does nothing until one of its acquire methods is called"]
pub struct LockRequest<'a, L> {
    pub(crate) locker: L,
    /// All of the [names](Kind::each), if there are several.
    pub(crate) resource: Resource<'a>,
    kind: Kind,
    is_shared: bool,
    /// How many permits there are, if it is for one.
    permits: u32,
    ttl: Option<Duration>,
    wait: Option<Wait>,
    rest: Duration,
    retry: Option<RetryPolicy>,
    min_validity: Duration,
    keep_alive: Option<KeepAlive>,
    fencing: Fencing,
}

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
            kind: Kind::Exclusive,
            is_shared: false,
            permits: 0,
            ttl: None,
            wait: None,
            rest: Duration::ZERO,
            retry: None,
            min_validity: Duration::ZERO,
            keep_alive: None,
            fencing: Fencing::Off,
        }
    }

    /// For all of these resources, or none of them.
    pub(crate) fn several<'n>(
        locker: L,
        resources: impl IntoIterator<Item: Into<Resource<'n>>>,
    ) -> Self {
        let mut resources: Vec<Resource<'n>> = resources.into_iter().map(Into::into).collect();
        resources.sort_unstable();
        resources.dedup();
        let mut names = Vec::new();
        resources.iter().for_each(|resource| names::push(&mut names, &[resource.as_ref()]));
        Self { kind: Kind::Several, ..Self::new(locker, names.into()) }
    }

    /// For one of a few locks, whichever is free.
    pub(crate) fn slots(locker: L, name: &Resource<'_>, slots: u32) -> Self {
        let mut resources = Vec::new();
        for slot in 0..slots.min(SLOTS_MAX) {
            let number = slot.to_string();
            let slot: &[&[u8]] = &[name.as_ref(), b":", number.as_bytes()];
            names::push(&mut resources, if name.as_ref().is_empty() { &[] } else { slot });
        }
        Self { kind: Kind::Any, permits: slots, ..Self::new(locker, resources.into()) }
    }

    /// For one of a few permits.
    pub(crate) fn permit(locker: L, name: Resource<'a>, permits: u32) -> Self {
        Self { kind: Kind::Permit, permits, ..Self::new(locker, name) }
    }

    /// Takes the lock for reading: any number of holders, up to 100, may have it together, and nobody who does not ask for it
    /// to be shared has it meanwhile, by whatever library.
    ///
    /// Who waits for a lock that is shared keeps new readers out until he had it, or for up to 0.75 s after he has given up, so
    /// that readers who come and go do not starve him; after him all start equal. A shared lock is extended, kept alive, lost
    /// and released as any other, and no other client finds its own token in the key: that has a list of those who read.
    ///
    /// With a [fencing token](Self::fencing) those who read at a time may have the same number, and never that of one who
    /// writes: a store refuses a writer below the highest number it has seen, and a reader below the highest of a writer.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let (one, other) = (Locker::connect(&urls)?, Locker::connect(&urls)?);
    /// let reader = one.lock("config").shared().try_acquire()?;
    /// let another = other.lock("config").shared().try_acquire()?;
    /// assert!(other.lock("config").try_acquire().unwrap_err().is_contended());
    /// # drop((reader, another));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// For how long to take the lock: the expiry of its keys, in whole milliseconds.
    ///
    /// 10 ms to 24 h, and more than the drift allowance. The holder may rely on the lock for a little less, and for up to an
    /// eighth less if it is [handed over](crate::Builder::hand_overs); see [`min_validity`](Self::min_validity).
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// How long `acquire` waits for others. Zero is one attempt, as by `try_acquire`; and however short it is, the
    /// first attempt has the time that nodes are given, up to 50 ms.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.wait = Some(Wait::For(timeout));
        self
    }

    /// Until when `acquire` tries, in place of a [`timeout`](Self::timeout).
    pub fn deadline(mut self, deadline: Instant) -> Self {
        self.wait = Some(Wait::Until(deadline));
        self
    }

    /// How long `acquire` waits between attempts where the nodes do not tell when the lock is free, in place of
    /// [`Builder::retry`](crate::Builder::retry).
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = Some(retry);
        self
    }

    /// Refuses a lock that would be too short to be useful: one whose validity, `ttl - elapsed - drift`, is
    /// less than this when a quorum has granted it. It is released and counts as expired.
    ///
    /// A lock that another guard of the same locker [hands over](crate::Builder::hand_overs) has at least this much left, and at
    /// least seven eighths of what its ttl gives, or half of that if it is kept alive.
    ///
    /// By default any validity above zero is enough. More than `ttl - drift` is an
    /// [`InvalidRequest`].
    pub fn min_validity(mut self, min: Duration) -> Self {
        self.min_validity = min;
        self
    }

    /// Whether the lock comes with a [fencing token](crate::FencingToken), for a store that refuses what is stale.
    ///
    /// All who lock this resource must ask for one, or tokens mean nothing: a lock without one is not counted.
    pub fn fencing(mut self, fencing: Fencing) -> Self {
        self.fencing = fencing;
        self
    }

    pub(crate) fn keep(mut self, keep_alive: KeepAlive) -> Self {
        self.keep_alive = Some(keep_alive);
        self
    }

    /// For whoever wants the lock for as long as can be: waits without end, keeps it alive, and has a fencing token.
    pub(crate) fn for_good(mut self) -> Self {
        self.wait = Some(Wait::For(Duration::MAX));
        self.keep_alive.get_or_insert_default();
        if self.fencing == Fencing::Off {
            self.fencing = Fencing::Confirmed;
        }
        self
    }

    /// Has the first attempt begin later. Only one who waits can have it so.
    pub(crate) fn rest(mut self, rest: Duration) -> Self {
        self.rest = rest;
        self
    }

    /// One attempt, which ends with the deadline of its nodes.
    pub(crate) fn single(&self, config: &Config) -> Result<Spec<'_>, InvalidRequest> {
        self.spec(config, None)
    }

    /// One attempt to take over the lock that has this token. Who took it knows whether it has a fencing token.
    pub(crate) fn adoption(
        &self,
        config: &Config,
        token: &Token,
    ) -> Result<Spec<'_>, InvalidRequest> {
        Ok(Spec { token: Some(*token), fencing: Fencing::Off, ..self.single(config)? })
    }

    /// Attempts until the request's deadline; one, if that has passed.
    pub(crate) fn repeated(&self, config: &Config, now: Time) -> Result<Spec<'_>, InvalidRequest> {
        let timeout = match self.wait {
            None => config.timeout,
            Some(Wait::For(timeout)) => timeout,
            Some(Wait::Until(deadline)) => deadline.saturating_duration_since(Instant::now()),
        };
        self.spec(config, (!timeout.is_zero()).then(|| now.after(timeout)))
    }

    fn spec(&self, config: &Config, deadline: Option<Time>) -> Result<Spec<'_>, InvalidRequest> {
        self.check_resources(config)?;
        let (kind, most) = self.check_kind()?;
        let ttl = config.parse_ttl(self.ttl.unwrap_or(config.ttl))?;
        let parse = |keep_alive: KeepAlive| keep_alive.parse(ttl, config.drift);
        let steps = self.keep_alive.map(parse).transpose()?;
        let ttl = steps.map_or(ttl, |steps| steps.ttl);
        if self.min_validity > ttl.validity(config.drift) {
            return Err(InvalidRequest::MinValidity(self.min_validity));
        }
        let retry = self.retry.unwrap_or(config.retry).parse().map_err(InvalidRequest::Retry)?;
        Ok(Spec {
            kind,
            most,
            resource: self.resource.as_ref(),
            token: None,
            ttl,
            deadline,
            rest: self.rest,
            retry,
            min_validity: self.min_validity,
            node_timeout: config.node_timeout_for(ttl.duration()),
            care: steps.map_or(Care::Holder, |steps| Care::Engine { keep_alive: Some(steps) }),
            fencing: self.fencing,
        })
    }

    /// What it is to the nodes for who gives it up by its token.
    pub(crate) fn released_as(&self) -> Kind {
        if self.is_shared { Kind::Shared } else { self.kind }
    }

    fn check_resources(&self, config: &Config) -> Result<(), InvalidRequest> {
        let mut count = 0;
        if self.kind == Kind::Any && !(1..=SLOTS_MAX).contains(&self.permits) {
            return Err(InvalidRequest::Slots(self.permits));
        }
        for resource in self.kind.each(self.resource.as_ref()) {
            count += 1;
            if resource.is_empty() {
                return Err(InvalidRequest::EmptyResource);
            }
            if resource.len() > RESOURCE_LEN_MAX {
                return Err(InvalidRequest::ResourceTooLong(resource.len()));
            }
            // Only nodes that fail over store the marker.
            let is_marker =
                resource.ends_with(MARKER) && config.nodes.iter().any(NodeConfig::fails_over);
            if is_marker || [COUNTER_SUFFIX, WORD_SUFFIX].iter().any(|end| resource.ends_with(end))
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

    /// What it is to the nodes, and how many may have it at a time.
    fn check_kind(&self) -> Result<(Kind, u32), InvalidRequest> {
        match self.kind {
            Kind::Permit if !(1..=PERMITS_MAX).contains(&self.permits) => {
                Err(InvalidRequest::Permits(self.permits))
            }
            Kind::Permit if self.fencing != Fencing::Off => Err(InvalidRequest::FencedPermit),
            Kind::Exclusive if self.is_shared => Ok((Kind::Shared, READERS_MAX)),
            _ if self.is_shared => Err(InvalidRequest::NotShared),
            kind => Ok((kind, self.permits)),
        }
    }
}

/// Each reader costs the others' commands up to half a microsecond on each server.
const READERS_MAX: u32 = 100;

/// For the same reason.
const PERMITS_MAX: u32 = 100;

/// Each that is taken is one more round trip.
const SLOTS_MAX: u32 = 16;

/// A server does nothing else while it takes them.
const RESOURCES_MAX: usize = 16;
