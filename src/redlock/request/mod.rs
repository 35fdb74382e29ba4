//! What a caller asked for: one attempt, or attempts until a deadline.

pub mod retaken;
pub mod slots;
pub mod waiting_line;
pub mod when_free;

use std::time::Duration;

use smallvec::SmallVec;

use self::{slots::Slots, when_free::Outlook};
use super::{
    lease::Wanted,
    rules::{handoff_streak::Series, keep_alive::Care},
    util::{ids::LeaseId, nodes::NodeId},
    wire::kind::Kind,
};
use crate::{
    config::RetryPolicy,
    error::{self, NodeError, Vote},
    types::{fencing::Fencing, time::Time, token::Token, ttl::Ttl},
};

/// What to acquire, and how.
#[derive(Clone, Copy, Debug)]
pub struct Spec<'a> {
    pub kind: Kind,
    /// All of the [names](Kind::each), if there are several.
    pub resource: &'a [u8],
    /// That of the lock to take over from another process, if it is not to be a new one.
    pub token: Option<Token>,
    pub ttl: Ttl,
    /// Until when to try again; without one there is one attempt.
    pub deadline: Option<Time>,
    /// How long one who stands in line rests before the first attempt.
    pub rest: Duration,
    /// How long to wait between attempts where nodes do not tell.
    pub retry: RetryPolicy,
    /// A lock with less than this left when a quorum has answered is not taken.
    pub min_validity: Duration,
    /// What each node is given in each attempt.
    pub node_timeout: Duration,
    /// What is done about the lock once it is held, without being asked.
    pub care: Care,
    pub fencing: Fencing,
    /// How many may have it at a time, if it is not one.
    pub most: u32,
}

impl Spec<'_> {
    /// When a request that begins now is settled at the latest. A deadline bounds the wait for others: however short
    /// that is, the first attempt has the time that healthy nodes need.
    pub fn last_call(&self, now: Time) -> Option<Time> {
        let first = now.after(self.node_timeout.min(FIRST_ATTEMPT_MIN));
        self.deadline.map(|deadline| deadline.max(first))
    }
}

#[derive(Debug)]
pub struct Request {
    pub kind: Kind,
    pub key: Vec<u8>,
    /// That of the lock to take over, if it is one.
    pub token: Option<Token>,
    pub ttl: Ttl,
    /// Until when to try again.
    pub deadline: Option<Time>,
    pub retry: RetryPolicy,
    /// When the request is settled at the latest.
    pub last_call: Option<Time>,
    pub min_validity: Duration,
    pub node_timeout: Duration,
    pub care: Care,
    pub fencing: Fencing,
    pub most: u32,
    /// What is taken of it, by the nodes that have refused it last.
    pub taken: SmallVec<[(NodeId, u16); 0]>,
    /// Whether one of several who keep it out has left since its last attempt began, as far as was heard.
    pub is_stirred: bool,
    pub slots: Slots,
    /// When the caller asked.
    pub asked_at: Time,
    /// How many attempts were begun.
    pub attempts: u32,
    /// The attempt under way; none between attempts.
    pub lease: Option<LeaseId>,
    /// The last one that was settled.
    pub last: Option<Box<error::Attempt>>,
    /// Whether it stands in line for its key.
    pub in_line: bool,
    /// Whether its next attempt waits until the nodes can take it.
    pub postponed: bool,
    /// What it does when its time has come, if nothing is heard before.
    pub next: Next,
    /// Whether what is heard changes that.
    pub listens: bool,
    pub outlook: Outlook,
    /// Until when it rests if the nodes do not tell when the lock may be free, and if they do.
    pub rests_until: Time,
    pub trusts_until: Time,
    /// For how long it trusts them the next time.
    pub trust: Duration,
    /// How long the last attempt took.
    pub elapsed: Duration,
    /// When a quorum may be free, if that is what the next attempt is for.
    pub free_at: Option<Time>,
    /// How many such attempts in a row were in vain.
    pub misses: u32,
    /// Whether a node has kept its word that it waits in vain, and had nobody else's.
    pub is_next: bool,
    /// What the lock will have behind it if the next attempt succeeds.
    pub series: Series,
}

/// What a request that rests does next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    Attempt,
    /// To ask how long the lock is taken.
    Look,
}

impl Request {
    pub fn begin(&mut self, prefix: &[u8], spec: Spec<'_>, now: Time) {
        self.kind = spec.kind;
        spec.kind.put(&mut self.key, prefix, spec.resource, b"");
        self.token = spec.token;
        self.ttl = spec.ttl;
        self.deadline = spec.deadline;
        self.retry = spec.retry;
        self.last_call = spec.last_call(now);
        self.min_validity = spec.min_validity;
        self.node_timeout = spec.node_timeout;
        self.care = spec.care;
        self.fencing = spec.fencing;
        self.most = spec.most;
        self.taken.clear();
        self.is_stirred = false;
        let count = spec.kind.each(spec.resource).count();
        self.slots = Slots::of(if spec.kind == Kind::Any { count } else { 0 });
        self.asked_at = now;
        self.attempts = 0;
        self.lease = None;
        self.last = None;
        self.in_line = false;
        self.postponed = false;
        self.listens = false;
        self.outlook.reset();
        self.trust = Duration::ZERO;
        self.elapsed = Duration::ZERO;
        self.free_at = None;
        self.misses = 0;
        self.is_next = false;
        self.series = Series::NONE;
    }

    /// Whether there is no time for another attempt.
    pub fn is_over(&self, now: Time) -> bool {
        self.last_call.is_some_and(|last| last <= now)
    }

    /// What an attempt that starts now asks of the nodes, for so many holders in a row.
    pub fn wanted(&self, now: Time, holders: u32) -> Wanted<'_> {
        let &Self { ref key, token, ttl, node_timeout, care, fencing, most, asked_at, .. } = self;
        let (kind, key) = match self.kind {
            Kind::Any => (Kind::Exclusive, self.kind.each(key).nth(self.slots.at()).unwrap_or(key)),
            kind => (kind, &**key),
        };
        Wanted {
            kind,
            key,
            token,
            ttl,
            node_timeout,
            care,
            fencing,
            most,
            holders,
            asked_at,
            wish: self.deadline.map_or(Duration::ZERO, |_| {
                self.retry.longest(self.attempts).min(WISH_PAUSE_MAX) * 3
            }),
            deadline: self.attempt_deadline(now),
        }
    }

    /// Whether all that was asked so far was asked before nodes were to tell of changes.
    pub fn is_first_pass(&self) -> bool {
        self.attempts <= if self.kind == Kind::Any { self.slots.count() } else { 1 }
    }

    /// Whether several keep it out: then its key stays there when one of them leaves, and room has come.
    pub fn is_kept_out_by_several(&self) -> bool {
        matches!(self.kind, Kind::Any | Kind::Permit) || self.is_kept_out_by_readers()
    }

    /// Whether one who wants to read is kept out by too many who do, or by one who waits to write.
    pub fn is_kept_out_by_readers(&self) -> bool {
        self.kind == Kind::Shared && !self.taken.is_empty()
    }

    /// Whether what it has asked others for ends if it does not ask again, or what others have asked, which nobody tells. Nor do
    /// nodes tell that one of several permits is free where its key was changed here last.
    pub fn keeps_asking(&self) -> bool {
        self.kind == Kind::Permit || self.kind != Kind::Several && !self.taken.is_empty()
    }

    /// Whether those who keep it out let it in before others, until it asks again: who waits to write, and who has waited for a
    /// permit for longest.
    pub fn keeps_others_out(&self) -> bool {
        matches!(self.kind, Kind::Writing | Kind::Permit) && !self.taken.is_empty()
    }

    /// Whether there may be readers before him who come and go, and never all leave: he was refused again, or though nodes had
    /// told that the lock may be free.
    pub fn suspects_readers(&self) -> bool {
        self.kind == Kind::Exclusive && (self.misses > 0 || self.attempts > 1)
    }

    /// The key that a node has refused it for, as far as that is known; all of them where any would do.
    pub fn keys_at(&self, node: NodeId) -> impl Iterator<Item = &[u8]> {
        let taken = self.taken.iter().find(|(of, _)| *of == node);
        let place = taken.map_or(0, |(_, what)| usize::from(*what).saturating_sub(1));
        let count = if self.kind == Kind::Any { usize::MAX } else { 1 };
        self.kind.each(&self.key).skip(place).take(count)
    }

    /// When an attempt that starts now is settled at the latest.
    pub fn attempt_deadline(&self, now: Time) -> Time {
        let deadline = now.after(self.node_timeout);
        self.last_call.map_or(deadline, |last| last.min(deadline))
    }

    /// Whether the deadline ended an attempt before the nodes had the time that they are given.
    pub fn was_cut_short(&self, attempt: &error::Attempt) -> bool {
        let silent = |vote: &Vote| matches!(vote, Vote::Unknown(NodeError::Timeout));
        attempt.elapsed < self.node_timeout && attempt.votes.iter().any(silent)
    }

    /// Over how long to spread the attempts of those who hear of a free lock together, lest they split the votes for ever.
    /// Nothing for the first time that it is heard of; then four times as long each time. Every now and then it is nothing
    /// again, so that those who come anew are not always first. And little for whoever was the first to leave word, as the holder
    /// is about to let others have their turn, and that is short; and for whom a permit is kept.
    pub fn spread(&self) -> Duration {
        match self.misses % FRESH_EVERY {
            0 => Duration::ZERO,
            _ if self.is_next || self.kind == Kind::Permit && !self.taken.is_empty() => {
                self.elapsed.clamp(SPREAD_MIN, SPREAD_MAX)
            }
            misses => self.elapsed.clamp(SPREAD_MIN, SPREAD_MAX) * (1 << (2 * misses.min(3))),
        }
    }

    /// When to try again at the latest, if there is time for it: for an attempt with all the time that nodes are given
    /// and then, if that was not needed, for one that is as late as it can be.
    pub fn last_attempt(&self, now: Time) -> Option<Time> {
        let deadline = self.deadline?;
        let short = (self.elapsed * 2).max(LAST_ATTEMPT_MIN).min(self.node_timeout);
        let lasts = [self.node_timeout, short].map(|length| deadline.before(length));
        lasts.into_iter().find(|last| now < *last)
    }
}

/// Whoever keeps others out asks again so soon, as they are kept out for three times as long where he has given up.
pub const WISH_PAUSE_MAX: Duration = Duration::from_millis(250);

/// As long as nodes are given by default.
const FIRST_ATTEMPT_MIN: Duration = Duration::from_millis(50);

/// What an attempt may take on a busy machine, however fast the one before was.
const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(10);

/// About a round trip, whatever the last attempt took.
const SPREAD_MIN: Duration = Duration::from_micros(100);
const SPREAD_MAX: Duration = Duration::from_millis(10);

/// Among a hundred who wait, a dozen at a time: few enough for one of them to be first on most nodes.
const FRESH_EVERY: u32 = 8;

impl Default for Request {
    fn default() -> Self {
        Self {
            kind: Kind::Exclusive,
            key: Vec::new(),
            token: None,
            ttl: Ttl::NONE,
            deadline: None,
            retry: RetryPolicy::default(),
            last_call: None,
            min_validity: Duration::ZERO,
            node_timeout: Duration::ZERO,
            care: Care::default(),
            fencing: Fencing::Off,
            most: 0,
            taken: SmallVec::new(),
            is_stirred: false,
            slots: Slots::default(),
            asked_at: Time::from_nanos(0),
            attempts: 0,
            lease: None,
            last: None,
            in_line: false,
            postponed: false,
            next: Next::Attempt,
            listens: false,
            outlook: Outlook::default(),
            rests_until: Time::from_nanos(0),
            trusts_until: Time::from_nanos(0),
            trust: Duration::ZERO,
            elapsed: Duration::ZERO,
            free_at: None,
            misses: 0,
            is_next: false,
            series: Series::NONE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_attempts_have_the_time_they_need_and_end_with_the_deadline() {
        let at = |millis: u64| Time::from_nanos(millis * 1_000_000);
        let ms = Duration::from_millis;
        let took = |elapsed| Request {
            deadline: Some(at(1000)),
            last_call: Some(at(1000)),
            node_timeout: ms(50),
            elapsed,
            ..Request::default()
        };
        let request = took(ms(50));
        assert_eq!(request.last_attempt(at(0)), Some(at(950)));
        assert_eq!(request.last_attempt(at(949)), Some(at(950)));
        assert_eq!(request.last_attempt(at(950)), None);
        assert_eq!(took(ms(5)).last_attempt(at(930)), Some(at(950)));
        assert_eq!(took(ms(5)).last_attempt(at(950)), Some(at(990)));
        assert_eq!(took(ms(0)).last_attempt(at(989)), Some(at(990)));
        assert_eq!(took(ms(0)).last_attempt(at(990)), None);
        assert_eq!(request.attempt_deadline(at(100)), at(150));
        assert_eq!(request.attempt_deadline(at(980)), at(1000));
        assert_eq!(Request::default().last_attempt(at(0)), None, "one attempt");
    }
}
