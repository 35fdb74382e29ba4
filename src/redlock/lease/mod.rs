//! One token's life: from the `SET` that goes out to all nodes until no node can hold it any more.
//!
//! A lease is what the engine knows of a lock: also of one that nobody has yet, or any more. Whether the attempt is won
//! or lost, it remembers which nodes its `SET` may have reached, and lives until each of them has answered its release.

mod company;
pub mod round;
pub mod stray;
mod targets;
mod terms;
mod votes;

use std::{collections::VecDeque, time::Duration};

use smallvec::SmallVec;

pub use self::terms::{Ownership, Turn, Wanted};
use self::{round::Round, stray::Strays};
use crate::{
    redlock::{
        connection::session::Command,
        rules::{
            fence::{Block, Fence},
            handoff_streak::Series,
            keep_alive::{Care, RepairTimer, Schedule},
            permits::Permits,
            quorum::Quorum,
        },
        util::{
            ids::RequestId,
            nodes::{NodeId, NodeSet},
        },
        wire::{
            command::{Company, Subject, Verb},
            kind::Kind,
        },
    },
    types::{fencing::FencingToken, time::Time, token::Token, ttl::Ttl},
};

#[derive(Debug)]
pub struct Lease {
    pub phase: Phase,
    pub kind: Kind,
    /// All of its [names](Kind::each), if there are several.
    pub key: Vec<u8>,
    /// Where the nodes count this lock's holders; empty for a lock without a fencing token.
    pub counter: Vec<u8>,
    pub token: Token,
    /// Whether another process took it, and may have it on any node. Others know its token.
    pub adopted: bool,
    /// Whether it was begun here, with our label behind its token.
    pub is_ours: bool,
    /// The ttl last set, or being set, on the keys.
    pub ttl: Ttl,
    pub node_timeout: Duration,
    /// Until when the lock may be relied on. Never moved forward but by an extension that a quorum granted.
    pub valid_until: Time,
    /// Whether the engine is to say so when it is lost. It says so once.
    pub watched: bool,
    pub schedule: Option<Schedule>,
    /// Since when its holder has it, counted from the attempt if it is the first.
    pub since: Time,
    /// Until when its keys stay where they are, though it is released before.
    pub stays_until: Time,
    pub series: Series,
    /// How long the nodes took to grant it.
    pub took: Duration,
    /// Set while its extension or release waits until the nodes can take it.
    pub postponed: Option<Turn>,
    /// Who asked for the extension under way: the holder, or the schedule.
    pub asked_for: bool,
    /// What else the holder asked for meanwhile.
    pub extensions: VecDeque<(Ttl, Duration)>,
    /// The `SET` and its votes.
    pub claim: Round,
    /// The latest confirmation, extension or release and its votes.
    pub change: Round,
    pub fence: Fence,
    /// How many others are too many, and what nodes tell of them.
    pub most: u32,
    pub permits: Permits,
    /// Since when the lock is asked for.
    pub asked_at: Time,
    /// For how long readers are asked to stay out.
    pub wish: Duration,
    /// What nodes that refused it have said is taken.
    pub taken: SmallVec<[(NodeId, u16); 0]>,
    /// How long a second round waits for those it went to, if there are others to ask.
    pub round_timeout: Duration,
    /// The token that the holder was given.
    pub fencing_token: Option<FencingToken>,
    /// How many holders in a row nodes have counted it for, and the tokens for those to come.
    pub holders: u32,
    pub block: Block,
    /// Counts the changes: tells late answers to an earlier one from answers to this one.
    pub round: u32,
    /// Where the `SET` was sent to, and may have run or may yet run.
    pub sent: NodeSet,
    /// Nodes with an unanswered acquire or repair on their current connection.
    pub setting: NodeSet,
    /// Where the latest change was sent to, and is not answered.
    pub asked: NodeSet,
    /// Nodes that granted the lock and have said "mine" ever since: only these count for an extension. A
    /// node that once said otherwise stays out, whatever it says later: somebody else may have had it in between.
    pub mine: NodeSet,
    /// Of `mine`, nodes that do not count yet, as it came to them too late: after the fencing token was taken,
    /// or by repair. They count once an extension by the others has shown that the lock was held all along.
    pub joining: NodeSet,
    /// Those of them to which the lock had come when the latest change began.
    pub joined_before: NodeSet,
    /// Nodes that were ever sent a repair.
    pub repaired: NodeSet,
    /// Nodes that were repaired during their restart quarantine. They count once it has ended.
    pub quarantined: NodeSet,
    pub repair_timer: RepairTimer,
    /// The result of [`is_spreading`](Self::is_spreading) that the engine last counted.
    pub was_spreading: bool,
    pub strays: Strays,
    /// Nodes that count and have granted the latest extension for its whole TTL, in time or late.
    pub fully_extended: NodeSet,
    /// `true` if the current extension also counts nodes that assure less than its TTL.
    pub accepts_shorter: bool,
    /// `true` if the latest settled extension found no quorum.
    pub extension_failed: bool,
    /// Nodes that said that another token, or none, is there.
    pub denied: NodeSet,
    /// Nodes whose release is still to be answered.
    pub owed: NodeSet,
    /// Those of them where our user may not release it, and when they are asked again.
    pub denied_release: NodeSet,
    pub asks_again_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// The votes on the `SET` are coming in.
    Claiming {
        request: RequestId,
    },
    /// A quorum has granted it, and is to confirm its fencing token.
    Confirming {
        request: RequestId,
    },
    /// A quorum extends it until `until`, or does not.
    Extending {
        until: Time,
    },
    Held,
    /// Another process has it, or will. It is here until the nodes have answered what took it.
    Left,
    /// Not to be relied on any more, and forgotten: its holder's release needs nothing of this.
    Lost,
    /// Cancelled or released. `reported` if somebody waits to be told of the release.
    Releasing {
        reported: bool,
    },
}

impl Phase {
    /// Whether nobody here has it any more, but for the nodes' answers.
    pub fn is_given_up(self) -> bool {
        matches!(self, Self::Left | Self::Releasing { .. })
    }
}

impl Lease {
    /// Starts over: with this token, which is a new one, or with that of the lock to take over.
    pub fn begin(
        &mut self,
        request: RequestId,
        wanted: Wanted<'_>,
        token: Token,
        nodes: usize,
        now: Time,
    ) {
        self.phase = Phase::Claiming { request };
        self.kind = wanted.kind;
        self.key.clear();
        self.key.extend_from_slice(wanted.key);
        self.counter.clear();
        self.fence.begin(wanted.fencing, nodes);
        self.fencing_token = None;
        self.holders = if self.fence.is_on() { wanted.holders } else { 1 };
        self.block = Block::default();
        if self.fence.is_on() {
            self.kind.put(&mut self.counter, b"", wanted.key, COUNTER_SUFFIX);
        }
        self.most = wanted.most;
        self.permits.begin();
        self.asked_at = wanted.asked_at;
        self.wish = wanted.wish;
        self.taken.clear();
        self.token = wanted.token.unwrap_or(token);
        self.adopted = wanted.token.is_some();
        self.is_ours = !self.adopted;
        self.ttl = wanted.ttl;
        self.node_timeout = wanted.node_timeout;
        self.begin_hold(wanted.care, now);
        self.postponed = None;
        self.extensions.clear();
        self.claim.begin(nodes, now, wanted.deadline);
        self.round = 0;
        self.sent = NodeSet::default();
        self.setting = NodeSet::default();
        self.asked = NodeSet::default();
        self.mine = NodeSet::default();
        self.joining = NodeSet::default();
        self.joined_before = NodeSet::default();
        self.repaired = NodeSet::default();
        self.quarantined = NodeSet::default();
        self.repair_timer = RepairTimer::default();
        self.strays = Strays::new(wanted.ttl);
        self.fully_extended = NodeSet::default();
        self.extension_failed = false;
        self.denied = NodeSet::default();
        self.owed = NodeSet::default();
        self.denied_release = NodeSet::default();
        self.asks_again_at = None;
    }

    /// Whoever has it from now on is looked after as he wants it.
    pub fn begin_hold(&mut self, care: Care, now: Time) {
        self.since = now;
        self.stays_until = now;
        self.watched = matches!(care, Care::Engine { .. });
        self.schedule = match care {
            Care::Engine { keep_alive: Some(steps) } => Some(Schedule::new(steps, now)),
            Care::Engine { keep_alive: None } | Care::Holder => None,
        };
    }

    /// Takes up a lock that nothing is known of here, to be released wherever it may be.
    pub fn resume(&mut self, prefix: &[u8], own: Ownership<'_>, nodes: NodeSet, now: Time) {
        let mut key = Vec::new();
        own.kind.put(&mut key, prefix, own.resource, b"");
        *self = Self {
            phase: Phase::Lost,
            kind: own.kind,
            key,
            token: own.token,
            node_timeout: own.node_timeout,
            sent: nodes,
            series: Series::NONE.begin(now),
            ..Self::default()
        };
        self.claim.begin(nodes.count(), now, now);
    }

    /// Has its keys outlive its release. Not those of a lock that was lost: others may have it.
    pub fn outlive(&mut self, now: Time, at_least: Ttl) {
        if now < self.valid_until {
            self.stays_until = self.since.after(at_least.duration());
        }
    }

    /// When something is to be done if no vote comes first.
    pub fn due(&self, quorum: Quorum) -> Option<Time> {
        match self.phase {
            Phase::Claiming { .. } => Some(self.claim.deadline()),
            // Not after the validity's end.
            Phase::Confirming { .. } => {
                let deadline = self.change.deadline();
                Some(self.proposes_again_at(quorum).map_or(deadline, |at| at.min(deadline)))
            }
            Phase::Extending { .. } => Some(self.change.deadline()),
            Phase::Releasing { reported: true } => match self.postponed {
                Some(turn) => turn.looks_again_at,
                None => Some(self.change.deadline()),
            },
            Phase::Releasing { reported: false } => self.asks_again_at,
            Phase::Left => Some(self.valid_until),
            Phase::Held => {
                let next = match self.postponed {
                    Some(turn) => turn.looks_again_at,
                    None => self
                        .next_scheduled()
                        .map(|next| self.repair_timer.due().map_or(next, |due| due.min(next))),
                };
                Some(next.map_or(self.valid_until, |next| next.min(self.valid_until)))
            }
            Phase::Lost => None,
        }
    }

    /// Returns the time of the next keep-alive extension, if there will be one.
    pub fn next_scheduled(&self) -> Option<Time> {
        self.schedule.as_ref().and_then(Schedule::next)
    }

    /// Whether its keys have the value that we would give them, and are to be gone with it.
    pub fn knows_value(&self, now: Time) -> bool {
        self.is_ours && self.stays_until <= now
    }

    pub fn validity(&self, now: Time) -> Duration {
        self.valid_until.since(now)
    }

    /// The verb that takes it.
    pub fn claim_verb(&self) -> Verb {
        match self.fence.is_on() {
            _ if self.adopted => Verb::Adopt,
            true => Verb::AcquireFenced,
            false => Verb::Acquire,
        }
    }

    /// What this command is about, to a node at this run. The label is the same for all locks here, and so is how long counters stay.
    pub fn subject<'a>(
        &'a self,
        now: Time,
        command: Command,
        label: &'a str,
        counter_ttl: Duration,
        run: &'a str,
    ) -> Subject<'a> {
        let &Self { ref key, ref counter, ref token, ttl, stays_until, .. } = self;
        let company = Company {
            most: self.most,
            waited: now.since(self.asked_at),
            wish: self.wish,
            round: command.round,
            holders: self.holders,
        };
        let count = self.fencing_token.map_or_else(|| self.fence.proposed(), |_| self.block.last());
        let outlives = stays_until.since(now);
        Subject {
            kind: command.kind,
            key,
            counter,
            counter_ttl,
            token,
            label,
            ttl,
            outlives,
            count,
            run,
            company,
        }
    }

    /// Whether a quorum of nodes has said that it does not hold the lock.
    pub fn is_denied(&self, quorum: Quorum) -> bool {
        self.denied.len() >= u32::from(quorum.needed())
    }

    fn is_confirming(&self, round: u32) -> bool {
        matches!(self.phase, Phase::Confirming { .. }) && round == self.round
    }

    fn is_extending(&self, round: u32) -> bool {
        matches!(self.phase, Phase::Extending { .. }) && round == self.round
    }
}

/// What a counter's key has behind its lock's.
pub const COUNTER_SUFFIX: &[u8] = b":fencing-counter";

impl Default for Lease {
    fn default() -> Self {
        Self {
            phase: Phase::Held,
            kind: Kind::Exclusive,
            key: Vec::new(),
            counter: Vec::new(),
            token: Token::NONE,
            adopted: false,
            is_ours: false,
            ttl: Ttl::NONE,
            node_timeout: Duration::ZERO,
            valid_until: Time::from_nanos(0),
            watched: false,
            schedule: None,
            since: Time::from_nanos(0),
            stays_until: Time::from_nanos(0),
            series: Series::NONE,
            took: Duration::ZERO,
            postponed: None,
            asked_for: false,
            extensions: VecDeque::new(),
            claim: Round::default(),
            change: Round::default(),
            fence: Fence::default(),
            most: 0,
            permits: Permits::default(),
            asked_at: Time::from_nanos(0),
            wish: Duration::ZERO,
            taken: SmallVec::new(),
            round_timeout: Duration::ZERO,
            fencing_token: None,
            holders: 1,
            block: Block::default(),
            round: 0,
            sent: NodeSet::default(),
            setting: NodeSet::default(),
            asked: NodeSet::default(),
            mine: NodeSet::default(),
            joining: NodeSet::default(),
            joined_before: NodeSet::default(),
            repaired: NodeSet::default(),
            quarantined: NodeSet::default(),
            repair_timer: RepairTimer::default(),
            was_spreading: false,
            strays: Strays::new(Ttl::NONE),
            fully_extended: NodeSet::default(),
            accepts_shorter: false,
            extension_failed: false,
            denied: NodeSet::default(),
            owed: NodeSet::default(),
            denied_release: NodeSet::default(),
            asks_again_at: None,
        }
    }
}
