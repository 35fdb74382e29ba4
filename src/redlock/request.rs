//! A caller's request for a lock: one attempt, or repeated attempts until a deadline.
//!
//! Each attempt is a [`Lease`](super::lease::Lease) with a token of its own. The `wait` module
//! decides when the next attempt starts.

use std::time::Duration;

use super::kind::{
    LockKind, Sharing,
    slots::{self, SlotCursor},
};
use crate::{
    config::RetryPolicy,
    error::{AcquireError, Attempt, NodeError, Vote},
    redlock::{
        quorum::Verdict,
        rules::{Supervision, Terms, flush::TRY_PATIENCE, tie::Retries},
        util::LeaseId,
    },
    types::{Fencing, Time, Token, Ttl, node_timeout::widen},
};

/// The validated parameters of a lock request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spec<'a> {
    pub kind: LockKind,
    /// The resource name without the key prefix. A request can also name several resources, to lock
    /// all of them (multi-resource) or any one of them (slots). This is then an
    /// [encoded list](LockKind::split) of their names.
    pub resource: &'a [u8],
    /// The token of the lock that this request adopts, or `None` to acquire a new lock.
    pub token: Option<Token>,
    pub ttl: Ttl,
    /// When to stop retrying. With `None`, the request makes a single attempt, except that a
    /// `slots` request may try each slot once.
    pub deadline: Option<Time>,
    /// The delay before the first attempt. It is ignored if the request has no deadline, or queues
    /// behind another local waiter.
    pub initial_delay: Duration,
    /// The backoff between attempts, used if the request cannot rely on notifications of changes to
    /// the key.
    pub retry: RetryPolicy,
    /// An attempt fails if less validity than this remains when a quorum has replied.
    pub min_validity: Duration,
    /// How long each round trip of an attempt waits for a node's reply. The request's deadline can
    /// shorten the wait.
    pub node_timeout: Duration,
    /// Whether the engine reports the loss of the acquired lock, and whether it extends the lock
    /// automatically.
    pub supervision: Supervision,
    pub fencing: Fencing,
    /// The number of permits of a semaphore, or the maximum number of readers of a shared lock.
    /// Other lock kinds ignore it.
    pub max_holders: u32,
    /// For how long the lease may stay in the cache after its release.
    pub lease_cache: Option<Ttl>,
}

impl Spec<'_> {
    /// Returns `true` if the request may use the lease cache.
    pub fn is_cached(&self) -> bool {
        // Without supervision, nothing reads the sockets between calls.
        self.lease_cache.is_some()
            && self.kind.is_plain()
            && self.token.is_none()
            && matches!(self.supervision, Supervision::Engine { .. })
    }

    /// Returns the time by which a request that starts at `now` must end, or `None` if it has no
    /// deadline and so does not retry.
    ///
    /// The result is normally `self.deadline`. If that is very early, the result is later, so that
    /// healthy nodes have time to answer an attempt that starts at `now`. This is allowed because
    /// `self.deadline` only limits the wait for other holders.
    pub fn final_deadline(&self, now: Time) -> Option<Time> {
        let first = now.after(self.node_timeout.min(FIRST_ATTEMPT_MIN));
        self.deadline.map(|deadline| deadline.max(first))
    }
}

/// One caller's request for a lock: its parameters, its Redis key and its attempts so far. The
/// request lasts until it is granted, fails or is cancelled.
#[derive(Debug, Default)]
pub struct Request {
    /// The caller's parameters. Their `resource` is left empty, because the `key` field stores the
    /// name instead.
    spec: Spec<'static>,
    /// The caller's node timeout, before it was adapted to the nodes' distance.
    base_node_timeout: Duration,
    key: Vec<u8>,
    slots: SlotCursor,
    /// Set if the request is for a read lock that may share its entry on the nodes.
    terms: Option<Terms>,
    requested_at: Time,
    final_deadline: Option<Time>,
    /// The number of attempts started so far.
    attempts: u32,
    /// The ID of the lease that tracks the lock token and the votes of the attempt in progress.
    lease: Option<LeaseId>,
    /// The ID of the lease whose token is offered to the nodes' wait queues between attempts.
    offer: Option<LeaseId>,
    /// `true` while the engine postpones the next attempt because too many commands to the nodes
    /// are unanswered.
    is_deferred: bool,
    obstacle: Obstacle,
    /// The expected duration of the next attempt, which is usually that of the latest failed one.
    elapsed: Duration,
    interrupted: Option<Interruption>,
    /// How often an adoption has asked again for a late entry, in all of its attempts.
    late_entry_repeats: usize,
}

/// The first attempt during which a working connection has closed, as it was then.
#[derive(Clone, Copy, Debug)]
struct Interruption {
    number: u32,
    started: Time,
    deadline: Time,
    /// The attempt's retries, if it was leading a tie.
    retries: Option<Retries>,
}

/// The latest known reason why a waiting request does not have its lock. It becomes the cause in
/// the error if the deadline passes.
#[derive(Clone, Debug, Default)]
pub enum Obstacle {
    #[default]
    Unknown,
    /// Other clients have the lock or are ahead in its queue. Contains the request's latest refused
    /// attempt, if it has made one.
    Holder(Option<Box<Attempt>>),
    /// The lock was busy earlier in this request's wait. Other requests do not inherit this
    /// obstacle. Otherwise one holder would explain every later timeout in a local queue that never
    /// empties.
    EarlierHolder,
    /// The nodes failed this attempt, which may have been made by another request for the same key.
    Nodes(Box<Attempt>),
}

impl Obstacle {
    /// Returns the obstacle that the failed `attempt` has met.
    pub fn of(attempt: &Attempt) -> Self {
        let attempt = Box::new(attempt.clone());
        if attempt.is_contended() { Self::Holder(Some(attempt)) } else { Self::Nodes(attempt) }
    }

    /// Returns the part of this knowledge that applies to other requests for the same key.
    pub fn for_others(&self) -> Option<Self> {
        match self {
            Self::Holder(_) => Some(Self::Holder(None)),
            Self::Nodes(attempt) if !attempt.is_cut_short() => Some(self.clone()),
            Self::Nodes(_) | Self::EarlierHolder | Self::Unknown => None,
        }
    }

    /// Returns `true` if the obstacle is another holder or waiter.
    pub fn is_contention(&self) -> bool {
        matches!(self, Self::Holder(_) | Self::EarlierHolder)
    }

    /// Replaces this obstacle with the more recent `news`, unless that reveals less.
    pub fn update(&mut self, news: Self) {
        match (&*self, &news) {
            (_, Self::Unknown) | (Self::Holder(_), Self::Holder(None) | Self::EarlierHolder) => {}
            (Self::Unknown, _) => *self = news,
            (Self::Holder(Some(_)), Self::Holder(Some(attempt))) if is_undecided(attempt) => {}
            (_, Self::Nodes(attempt)) if attempt.is_cut_short() => {}
            _ => *self = news,
        }
    }
}

/// Returns `true` if `attempt` has ended before a quorum had any result.
fn is_undecided(attempt: &Attempt) -> bool {
    let pending = attempt.votes.iter().filter(|vote| matches!(vote, Vote::Pending));
    pending.count() >= attempt.quorum()
}

impl Request {
    /// Resets the request for `spec`, reusing the key buffer.
    pub fn begin(&mut self, prefix: &[u8], spec: &Spec<'_>, now: Time) {
        self.spec = Spec { resource: b"", ..*spec };
        self.base_node_timeout = spec.node_timeout;
        spec.kind.write_keys(&mut self.key, prefix, spec.resource, b"");
        self.slots = SlotCursor::new(spec.kind, spec.resource);
        self.requested_at = now;
        self.final_deadline = spec.final_deadline(now);
        self.attempts = 0;
        self.elapsed = Duration::ZERO;
        self.interrupted = None;
        self.lease = None;
        self.offer = None;
        self.is_deferred = false;
        self.obstacle = Obstacle::Unknown;
        self.terms = None;
        self.late_entry_repeats = 0;
    }

    /// Lets the request share an entry with other local readers, if its settings allow that.
    pub fn allow_sharing(&mut self) {
        let Spec { kind, ttl, token, fencing, supervision, .. } = self.spec;
        let is_reader = kind.sharing() == Sharing::Readers;
        // A fenced reader needs its own count, and a `LocalLocker` runs no timers between calls.
        if let (true, None, Fencing::Off, Supervision::Engine { keep_alive }) =
            (is_reader, token, fencing, supervision)
        {
            self.terms = Some(Terms { ttl, is_kept_alive: keep_alive.is_some() });
        }
    }

    pub(crate) fn terms(&self) -> Option<Terms> {
        self.terms
    }

    pub fn spec(&self) -> &Spec<'static> {
        &self.spec
    }

    /// Sets the node timeout of the next attempt for nodes that are `distance` away.
    pub fn adapt_node_timeout(&mut self, distance: Duration) {
        self.spec.node_timeout = widen(self.base_node_timeout, distance, self.spec.ttl.duration());
    }

    pub fn kind(&self) -> LockKind {
        self.spec.kind
    }

    /// Returns the lock's Redis key, including the key prefix. If the request names several
    /// resources or slots, returns all their keys as one encoded list.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Iterates over the request's keys.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.kind().split(&self.key)
    }

    /// Returns `true` if the request needs any one of its keys, as a `slots` request does.
    pub fn needs_any_key(&self) -> bool {
        self.slots.current().is_some()
    }

    /// Returns `true` if the request needs more than one key at the same time.
    pub fn needs_several_keys(&self) -> bool {
        !self.needs_any_key() && self.keys().nth(1).is_some()
    }

    /// Returns `true` if the request is for one resource, or for a pool with one slot.
    pub fn has_one_key(&self) -> bool {
        !self.target().0.has_many_keys() && self.keys().nth(1).is_none()
    }

    pub fn slots(&self) -> &SlotCursor {
        &self.slots
    }

    /// Makes `key` the request's current slot, if it is one of its slots.
    pub fn aim_at(&mut self, key: &[u8]) {
        let slot = self.needs_any_key().then(|| self.keys().position(|other| other == key));
        if let Some(slot) = slot.flatten() {
            self.slots.aim(slot);
        }
    }

    pub fn slots_mut(&mut self) -> &mut SlotCursor {
        &mut self.slots
    }

    /// Returns the lock kind and key that the current attempt tries to acquire. A `slots` request
    /// tries one slot per attempt, so the result describes only that lock.
    pub fn target(&self) -> (LockKind, &[u8]) {
        slots::select(self.kind(), &self.key, self.slots.current())
    }

    pub fn requested_at(&self) -> Time {
        self.requested_at
    }

    /// Returns the time by which the request ends, or `None` if it has no deadline and so does not
    /// retry.
    pub fn final_deadline(&self) -> Option<Time> {
        self.final_deadline
    }

    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns `true` if the request has a deadline and no time is left for another attempt.
    pub fn is_over(&self, now: Time) -> bool {
        self.final_deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Returns `true` if the deadline is so far off that the request must go on, even if its last
    /// step has been answered.
    pub fn has_time_left(&self, now: Time) -> bool {
        self.spec.deadline.is_some_and(|deadline| deadline.since(now) > EARLY_MAX)
    }

    /// Returns `true` if the request may still wait for a flushed node. A try has no deadline that
    /// would end the wait if flushes keep coming. An adoption takes no free lock, so it never waits.
    pub fn may_await_pause(&self, now: Time) -> bool {
        self.spec.token.is_none()
            && now < self.final_deadline.unwrap_or_else(|| self.requested_at.after(TRY_PATIENCE))
    }

    /// Returns `true` if the request is a try.
    pub fn is_try(&self) -> bool {
        self.spec.token.is_none() && self.latest_retry(self.requested_at).is_none()
    }

    /// Returns `true` if the request has no attempt in progress, and none that the engine has
    /// postponed because the nodes are congested.
    pub fn is_idle(&self) -> bool {
        self.lease.is_none() && !self.is_deferred
    }

    /// Returns `true` while the engine postpones the next attempt because too many commands to the
    /// nodes are unanswered.
    pub fn is_deferred(&self) -> bool {
        self.is_deferred
    }

    /// Records that the engine postpones the next attempt because the nodes are congested.
    pub fn defer(&mut self) {
        self.is_deferred = true;
    }

    /// Records that the next attempt is no longer postponed.
    pub fn resume(&mut self) {
        self.is_deferred = false;
    }

    /// Records the start of the next attempt. `lease` tracks the attempt's votes. A `slots` request
    /// tries only `slot` if that is given, and otherwise uses `random` to pick where to start.
    pub fn begin_attempt(
        &mut self,
        lease: LeaseId,
        slot: Option<usize>,
        random: impl FnOnce() -> usize,
    ) {
        match slot {
            Some(slot) => self.slots.aim(slot),
            None => self.slots.advance(random),
        }
        self.attempts += 1;
        self.lease = Some(lease);
    }

    /// Counts a refused offer as the request's first attempt, unless it has made one. Returns
    /// `true` if it was counted.
    pub fn count_first_refusal(&mut self) -> bool {
        let is_first = self.attempts == 0;
        self.attempts = self.attempts.max(1);
        is_first
    }

    /// Ends the current attempt, which failed after `elapsed`.
    pub fn end_attempt(&mut self, elapsed: Duration) {
        self.lease = None;
        self.elapsed = elapsed;
    }

    /// Records that the request's next step will take about `round_trip`.
    pub fn expect_round_trip(&mut self, round_trip: Duration) {
        self.elapsed = round_trip;
    }

    /// Records that a connection has closed during the current attempt, and is being reopened.
    pub fn record_interruption(&mut self, started: Time, deadline: Time, retries: Option<Retries>) {
        let number = self.attempts;
        self.interrupted.get_or_insert(Interruption { number, started, deadline, retries });
    }

    /// Returns `true` if the latest attempt may be repeated because a connection has closed. That
    /// is allowed once, even for a try.
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.is_some_and(|it| it.number == self.attempts)
    }

    /// Returns the deadline of the interrupted attempt, if the current one is that or repeats it.
    /// A waiter's attempts have their own deadlines.
    pub fn shared_deadline(&self) -> Option<Time> {
        let interruption = self.interrupted?;
        if self.spec.deadline.is_some() {
            return None;
        }
        (self.attempts <= interruption.number + 1).then_some(interruption.deadline)
    }

    /// Returns the retries of the interrupted tie that the current attempt repeats. It has only the
    /// remaining ones, so that the try ends in time.
    pub fn interrupted_tie(&self) -> Option<Retries> {
        self.repeated()?.retries
    }

    /// Returns the start of the interrupted attempt, if the current one repeats it.
    pub fn interrupted_start(&self) -> Option<Time> {
        Some(self.repeated()?.started)
    }

    fn repeated(&self) -> Option<Interruption> {
        self.interrupted.filter(|it| self.attempts == it.number + 1)
    }

    pub fn late_entry_repeats(&self) -> usize {
        self.late_entry_repeats
    }

    pub fn count_late_entry_repeat(&mut self) {
        self.late_entry_repeats += 1;
    }

    /// Prepares to repeat the interrupted `attempt`.
    pub fn prepare_repeat(&mut self, attempt: Attempt) {
        self.obstacle.update(Obstacle::Nodes(Box::new(attempt)));
        self.slots = SlotCursor::new(self.kind(), &self.key);
    }

    /// Returns the lease of the attempt in progress.
    pub fn lease(&self) -> Option<LeaseId> {
        self.lease
    }

    /// Abandons the attempt in progress, if any. Returns the ID of its lease, so that the caller
    /// can release whatever the nodes have granted.
    pub fn take_lease(&mut self) -> Option<LeaseId> {
        self.lease.take()
    }

    pub fn offer(&self) -> Option<LeaseId> {
        self.offer
    }

    /// Replaces the lease whose token the request offers, and returns the previous one.
    pub fn replace_offer(&mut self, lease: Option<LeaseId>) -> Option<LeaseId> {
        std::mem::replace(&mut self.offer, lease)
    }

    pub fn obstacle(&self) -> &Obstacle {
        &self.obstacle
    }

    pub fn obstacle_mut(&mut self) -> &mut Obstacle {
        &mut self.obstacle
    }

    /// Returns the deadline for the votes on an attempt that starts at `now`.
    pub fn attempt_deadline(&self, now: Time) -> Time {
        let deadline = now.after(self.spec.node_timeout);
        self.final_deadline.map_or(deadline, |last| last.min(deadline))
    }

    /// Returns the latest time at which a retry should start in order to finish by the request's
    /// deadline. Returns `None` if it is too late to retry, or if there is no deadline.
    ///
    /// The result is normally one node timeout before the deadline. Once that time has passed, the
    /// margin before the deadline shrinks to the duration of the previous attempt, and as much
    /// again for jitter, up to `JITTER_MAX`. It is at least `LAST_ATTEMPT_MIN`.
    pub fn latest_retry(&self, now: Time) -> Option<Time> {
        self.latest_retry_after(now, self.elapsed)
    }

    /// Returns `true` if no retry could follow an attempt that starts at `now` and takes `length`.
    pub fn is_last_attempt(&self, now: Time, length: Duration) -> bool {
        self.latest_retry_after(now.after(length), length).is_none()
    }

    /// Returns the [latest retry](Self::latest_retry) after an attempt that took `elapsed`.
    fn latest_retry_after(&self, now: Time, elapsed: Duration) -> Option<Time> {
        let deadline = self.spec.deadline?;
        let node_timeout = self.spec.node_timeout;
        let short = (elapsed + elapsed.min(JITTER_MAX)).max(LAST_ATTEMPT_MIN).min(node_timeout);
        let starts = [node_timeout, short].map(|length| deadline.before(length));
        starts.into_iter().find(|start| now < *start)
    }

    /// Returns the error for a timeout, or `None` if the request knows of no obstacle.
    pub fn timeout_error(&self) -> Option<AcquireError> {
        let mut attempt = match self.obstacle.clone() {
            Obstacle::Unknown => return None,
            Obstacle::Holder(attempt) => attempt,
            Obstacle::EarlierHolder => None,
            Obstacle::Nodes(attempt) => Some(attempt),
        };
        attempt.iter_mut().for_each(|attempt| attempt.number = self.attempts);
        Some(AcquireError::DeadlineExceeded(attempt))
    }

    /// Returns the error for a request that does not wait, after `attempt` failed with `verdict`.
    pub fn error(&self, verdict: Verdict, mut attempt: Attempt) -> AcquireError {
        // A node that a repeat has not reached in time may still have run the first acquire.
        if let (Obstacle::Nodes(first), Some(_)) = (&self.obstacle, self.interrupted) {
            let merge = |votes: (&Vote, &Vote)| match votes {
                (
                    vote @ Vote::Unknown(_),
                    Vote::NotSent(NodeError::Connecting | NodeError::Timeout),
                )
                | (_, vote) => vote.clone(),
            };
            attempt.votes = first.votes.iter().zip(attempt.votes.iter()).map(merge).collect();
        }
        let attempt = Box::new(attempt);
        let spare = attempt.votes.len() - attempt.quorum();
        match verdict {
            Verdict::Won => AcquireError::Expired(attempt),
            Verdict::Contended if self.spec.token.is_none() => AcquireError::Contended(attempt),
            // Only refusals prove that an adopted lock is gone: a silent node may still have it.
            Verdict::Contended if attempt.refused() > spare => AcquireError::NotHeld(attempt),
            _ => AcquireError::NoQuorum(attempt),
        }
    }
}

/// The minimum time allowed for a request's first attempt, even if the caller's deadline is
/// earlier. A shorter node timeout replaces this minimum. The value equals the longest default node
/// timeout for nearby nodes.
const FIRST_ATTEMPT_MIN: Duration = Duration::from_millis(50);

/// The minimum time between the planned start of a retry and the request's deadline. Even if
/// earlier attempts were fast, a busy machine may need this long for the next one. A shorter node
/// timeout replaces this minimum.
const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(10);

/// The most by which a request's last step may be slower than expected, and still end in time.
const JITTER_MAX: Duration = Duration::from_millis(50);

/// The most by which a timeout precedes its deadline. Only a last step that is faster than expected
/// by more than [`JITTER_MAX`] leaves more time, so a steady distance causes no further step.
const EARLY_MAX: Duration = JITTER_MAX.saturating_mul(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_attempts_get_enough_time_and_end_at_the_deadline() {
        let at = |millis: u64| Time::from_nanos(millis * 1_000_000);
        let ms = Duration::from_millis;
        let took = |elapsed| Request {
            spec: Spec { deadline: Some(at(1000)), node_timeout: ms(50), ..Spec::default() },
            final_deadline: Some(at(1000)),
            elapsed,
            ..Request::default()
        };
        let request = took(ms(50));
        assert_eq!(request.latest_retry(at(0)), Some(at(950)));
        assert_eq!(request.latest_retry(at(949)), Some(at(950)));
        assert_eq!(request.latest_retry(at(950)), None);
        assert_eq!(took(ms(5)).latest_retry(at(930)), Some(at(950)));
        assert_eq!(took(ms(5)).latest_retry(at(950)), Some(at(990)));
        assert_eq!(took(ms(0)).latest_retry(at(989)), Some(at(990)));
        assert_eq!(took(ms(0)).latest_retry(at(990)), None);
        assert_eq!(request.attempt_deadline(at(100)), at(150));
        assert_eq!(request.attempt_deadline(at(980)), at(1000));
        assert_eq!(Request::default().latest_retry(at(0)), None, "one attempt");
    }
}
