//! Harness methods that act as the engine's caller: they submit operations and read the results.

use std::time::Duration;

use quorlock::{
    AcquireError, Attempt, Drift, ExtendError, Fencing, LostReason, RetryPolicy,
    internal::{
        engine::{Event, Grant, Reporting},
        ids::{LeaseId, RequestId},
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        request::Spec,
        ttl::Ttl,
    },
};

use super::World;

pub const TTL: Duration = Duration::from_secs(10);
pub const NODE_TIMEOUT: Duration = Duration::from_millis(50);
/// How long a lock is held before it is watched.
pub const WATCH_DELAY: Duration = Duration::from_millis(100);

pub fn ttl(ttl: Duration) -> Ttl {
    Ttl::parse(ttl, Drift::default()).unwrap()
}

pub fn spec(resource: &str) -> Spec<'_> {
    Spec {
        kind: LockKind::Exclusive,
        max_holders: 0,
        resource: resource.as_bytes(),
        token: None,
        ttl: ttl(TTL),
        deadline: None,
        initial_delay: Duration::ZERO,
        lease_cache: None,
        retry: RetryPolicy::default(),
        min_validity: Duration::ZERO,
        node_timeout: NODE_TIMEOUT,
        supervision: Supervision::Holder,
        fencing: Fencing::Off,
    }
}

/// Returns a request for a lock whose loss the engine reports with `Event::Lost`.
pub fn watched(resource: &str) -> Spec<'_> {
    Spec { supervision: Supervision::Engine { keep_alive: None }, ..spec(resource) }
}

/// Returns a request for a lock that the engine extends every quarter of its TTL, for up to
/// `max_hold` if that is set. Like any explicit interval, this one does not allow for failovers.
pub fn kept(resource: &str, max_hold: Option<Duration>) -> Spec<'_> {
    let steps = KeepAliveParams {
        spreads_at_once: true,
        ttl: ttl(TTL),
        interval: TTL / 4,
        allows_for_failover: false,
        period_max: None,
        max_hold,
    };
    Spec { supervision: Supervision::Engine { keep_alive: Some(steps) }, ..spec(resource) }
}

/// Returns each node's vote as its `Display` text.
pub fn votes(attempt: &Attempt) -> Vec<String> {
    attempt.votes().map(|(_, vote)| vote.to_string()).collect()
}

impl World {
    /// Returns a request for a lock with the keep-alive that a locker has by default on these nodes.
    pub fn kept_by_default<'a>(&self, resource: &'a str) -> Spec<'a> {
        let steps = KeepAliveParams {
            spreads_at_once: false,
            ttl: ttl(TTL),
            interval: TTL / 3,
            allows_for_failover: self.has_failover_window,
            period_max: None,
            max_hold: None,
        };
        Spec { supervision: Supervision::Engine { keep_alive: Some(steps) }, ..spec(resource) }
    }

    pub fn acquire(&mut self, spec: Spec<'_>) -> RequestId {
        let id = self.engine.acquire(self.now, spec);
        self.carry();
        id
    }

    /// Acquires `resource` with the default request, runs all I/O and returns the grant.
    pub fn acquired(&mut self, resource: &str) -> Grant {
        self.acquired_by(spec(resource))
    }

    pub fn acquired_by(&mut self, spec: Spec<'_>) -> Grant {
        self.acquire(spec);
        self.settle();
        self.granted()
    }

    /// Acquires a lock whose grant takes `round_trip`, so that it can be handed off for longer.
    pub fn acquired_after(&mut self, round_trip: Duration, spec: Spec<'_>) -> Grant {
        self.acquire(Spec { node_timeout: spec.node_timeout.max(round_trip * 2), ..spec });
        self.pass(round_trip);
        self.settle();
        self.granted()
    }

    /// Removes and returns the pending event. Panics unless there is exactly one.
    #[track_caller]
    fn event(&mut self) -> Event {
        assert_eq!(self.events.len(), 1, "{:?}", self.events);
        self.events.remove(0)
    }

    /// Takes the only pending event, which must be `Acquired`, and returns its grant.
    #[track_caller]
    pub fn granted(&mut self) -> Grant {
        match self.event() {
            Event::Acquired { grant, .. } => grant,
            event => panic!("{event:?}"),
        }
    }

    /// Takes the only pending event, which must be `NotAcquired`, and returns its error.
    #[track_caller]
    pub fn not_acquired(&mut self) -> AcquireError {
        match self.event() {
            Event::NotAcquired { error, .. } => error,
            event => panic!("{event:?}"),
        }
    }

    /// Takes the only pending event, which must be a `NoQuorum` failure, and returns its attempt.
    #[track_caller]
    pub fn no_quorum(&mut self) -> Attempt {
        match self.not_acquired() {
            AcquireError::NoQuorum(attempt) => *attempt,
            error => panic!("{error:?}"),
        }
    }

    pub fn extend(&mut self, lease: LeaseId, by: Duration) -> Result<(), ExtendError> {
        let result = self.engine.extend(self.now, lease, ttl(by), NODE_TIMEOUT);
        self.carry();
        result
    }

    /// Extends the lease by `TTL`, runs all I/O and returns the result.
    #[track_caller]
    pub fn extended_by_all(&mut self, lease: LeaseId) -> Result<(), ExtendError> {
        self.extend(lease, TTL)?;
        self.settle();
        self.extended()
    }

    /// Extends the lease by `TTL` with replies from `nodes` only, and returns the result.
    ///
    /// The other nodes leave the command unexecuted. If the replies do not decide the extension,
    /// time advances by the node timeout.
    #[track_caller]
    pub fn extended_by(&mut self, lease: LeaseId, nodes: &[usize]) -> Result<(), ExtendError> {
        self.extend(lease, TTL)?;
        nodes.iter().for_each(|node| self.answer(*node));
        if self.events.is_empty() {
            self.pass(NODE_TIMEOUT);
        }
        self.extended()
    }

    /// Takes the first pending event, which must be `Extended`, and returns its result. Discards
    /// `Shortened` events.
    #[track_caller]
    pub fn extended(&mut self) -> Result<(), ExtendError> {
        self.events.retain(|event| !matches!(event, Event::Shortened { .. }));
        match self.events.remove(0) {
            Event::Extended { result, .. } => result.map(drop),
            event => panic!("{event:?}"),
        }
    }

    /// Returns the reason if a pending event reports that `lease` is lost.
    pub fn lost(&self, lease: LeaseId) -> Option<LostReason> {
        self.events.iter().find_map(|event| match event {
            Event::Lost { lease: of, reason } if *of == lease => Some(*reason),
            _ => None,
        })
    }

    /// Returns `true` if a pending event reports that the closing locker waits for `lease`.
    pub fn is_closing(&self, lease: LeaseId) -> bool {
        self.events.iter().any(|it| matches!(it, Event::Closing { lease: of } if *of == lease))
    }

    pub fn release(&mut self, lease: LeaseId) {
        self.engine.release(self.now, lease, Reporting::Awaited);
        self.carry();
    }
}
