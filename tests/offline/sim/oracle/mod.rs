//! The oracle, which observes every key on every node and every byte written or read.
//!
//! It does not depend on the engine's internals. It checks the crate's documented guarantees and
//! the protocol rules that they rest on. This file has the recorded state, and the submodules have
//! the checks.

mod adoption;
mod defence;
mod effects;
mod grants;
mod groups;
mod holds;
mod keys;
mod labels;
mod queue;
mod stopping;
mod traffic;

use std::fmt;

use quorlock::internal::queue::Ticket;

use crate::sim::{
    client::Lock,
    clock::At,
    node::KEYS_MAX,
    schedule::{CLIENTS_MAX, NODES_MAX},
    world::{World, trace},
};

/// The properties that the oracle checks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Check {
    /// No two callers believe at the same time that they hold conflicting locks.
    Exclusion,
    /// A quorum of nodes keeps a lock's key for as long as its caller believes that it holds the
    /// lock. No extension shortens a minimum hold.
    Support,
    /// Each reported vote matches that node's actual reply for that token.
    Credit,
    /// No command deletes, replaces or shortens another holder's key.
    ForeignDelete,
    /// Every key is eventually released by its client, or expires after a TTL that was requested.
    /// A request that ends leaves the wait queues.
    Leftover,
    /// A loss is reported when the validity ends or a quorum denies the lock, and never otherwise.
    Loss,
    /// A kept-alive lock tells its holder to stop one stop time before it expires, once for each
    /// validity. A healthy lock and a fixed lease never do. A closing locker reports each guard.
    Notice,
    /// Locks work again after the faults have healed, and no request outlives its deadline.
    Progress,
    /// A lock is granted only with positive validity, and before any of its release has been
    /// written.
    Validity,
    /// A lock is handed off only if a quorum has granted it on connections that are still open. After
    /// a try has recalled it, it is not cached for the next try.
    Reuse,
    /// A handoff streak is bounded, and no lock is handed off during its minimum hold time.
    Turns,
    /// Without faults, a waiter in the wait queues is overtaken only by local handoffs.
    Order,
    /// Each attempt or offer uses a fresh token, and no wait queue grants a token twice.
    Token,
    /// Values carry their writer's label. Only a client with one writes dates and hold records.
    Label,
    /// A client closes a connection only for a reason, and always after an invalid reply.
    Connection,
    /// Nudges stay within their budget.
    Nudges,
    /// A fencing token was counted or confirmed by a quorum, as its `Fencing` mode requires.
    Count,
    /// The counts with which one node grants a key increase, also after data loss or expiry.
    Counter,
    /// Fencing tokens are unique and increasing, and no script is given a node's previous run ID.
    Fencing,
    /// A fenced lock's extension counts only nodes that are known to have held it throughout.
    Standing,
    /// Extensions go only to nodes that may hold the lock and only during its validity. They never
    /// recreate a key.
    Extension,
    /// A kept-alive lock of any kind survives the loss of any minority of nodes.
    Survival,
    /// A key that vanishes under a watched guard is written back, and keeps others out until that
    /// guard is dropped or its last validity ends, but no longer. Such a key gives no vote. Work
    /// that is seen to run, or has been cancelled, keeps others out until it has stopped.
    Defence,
    /// A forced release tells the holder, and frees the lock after the stop time. A hold that
    /// nobody disturbs does not look for one.
    Force,
    /// A fenced store accepts no write between two accepted operations of another holder.
    Isolation,
}

#[derive(Debug)]
pub struct Violation {
    pub check: Check,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.what)
    }
}

#[derive(Debug, Default)]
pub struct Oracle {
    pub tokens: Vec<Token>,
    pub violation: Option<Violation>,
    /// If set, violations of all other checks are ignored.
    pub only: Option<Check>,
    /// The ticket with which each client has last joined a wait queue.
    pub tickets: [Option<Ticket>; CLIENTS_MAX],
    /// The released locks whose cancelled work goes on: the token, the lock and the work's end.
    pub stopping: Vec<(usize, Lock, At)>,
    /// The fencing tokens issued to exclusive holders of each resource. `read` has those of
    /// readers.
    taken: [Vec<u64>; KEYS_MAX],
    read: [Vec<u64>; KEYS_MAX],
}

/// The facts about one lock token. Unless noted otherwise, each `u8` is a bit set of nodes.
#[derive(Debug, Default)]
pub struct Token {
    /// The resources with which the token was granted to a caller.
    pub keys: u8,
    /// The resource that its acquires name first. No caller is granted the entry that readers share.
    pub claimed: u8,
    /// The nodes on which a watch or a separation has read the lock without this token, and those
    /// on which a watch has read it with the token.
    pub read_absent: u8,
    pub read_present: u8,
    /// The token whose entry a node has refused to copy for this one.
    pub host: Option<usize>,
    /// The nodes on which that entry was repaired after their latest refusal.
    pub host_repaired: u8,
    pub id: u128,
    pub client: usize,
    /// Whether its client has crashed or detached the lock, so that no release is expected.
    pub orphan: bool,
    /// Whether `client` has adopted the lock from its first owner, or is trying to.
    adopted: bool,
    /// Whether its holder is a reader that may rely on another token's entry.
    pub shares_entry: bool,
    /// Whether the token is adopted, and marked as that of a reader that has shared an entry.
    pub may_be_late: bool,
    /// The latest client to adopt the token. Unlike `client`, a release does not change it.
    pub adopter: Option<usize>,
    /// The number of results of requested extensions until the token has its own entry, or 0.
    pub results_to_separation: u32,
    /// The resources that each client has released separately, as bit sets.
    pub parts_released_by: [u8; CLIENTS_MAX],
    /// Those whose client has crashed since. The token's next owner does not know them.
    pub parts_orphaned: u8,
    /// Whether an outside client has deleted one of its keys.
    pub deleted: bool,
    /// Whether an operator has released it by force.
    pub is_forced: bool,
    /// The number of callers that have held it. `since` is the time of the first grant.
    holders: u32,
    pub since: At,
    /// Whether it was released with a minimum hold time that has not passed.
    pub stays: bool,
    /// The client's links when the first acquire was written, or the adoption began.
    links: [Option<usize>; NODES_MAX],
    /// The link on which the client has read each node's latest grant or extension.
    granted_on: [Option<usize>; NODES_MAX],
    /// The nodes to which the acquire was written. `release_written` is the same for the release.
    written: u8,
    /// The nodes that were asked again after a refusal, and have not granted the lock since.
    retried_refusals: u8,
    release_written: u8,
    /// The nodes to which a repair was written.
    repair_written: u8,
    /// The link on which the release was first written to each node.
    released_on: [Option<usize>; NODES_MAX],
    /// The nodes that have answered the release with `NOSCRIPT`.
    pub release_missed: u8,
    /// Whether the lock was valid when its caller released it.
    pub was_released_valid: bool,
    /// When its caller released the lock, and when the release was first written to a node.
    pub released_at: At,
    release_written_at: Option<At>,
    /// The nodes to which an offer was written, and those whose wait queue has granted it.
    offered: u8,
    pub admitted: u8,
    /// The nodes on which the acquire took the key. `late` are those on which it did so after the
    /// client had closed the link or, for a wait queue, after the release, and `failed` are those
    /// that replied with an error.
    pub granted: u8,
    pub late: u8,
    pub failed: u8,
    /// The nodes that have run a release since the grant, or rejected it permanently.
    pub let_go: u8,
    /// The nodes that may keep the key, because they rejected the release or it had a minimum hold
    /// time.
    pub kept: u8,
    /// The nodes that have run the current owner's release with a minimum hold time.
    min_hold: u8,
    /// The nodes whose votes the engine reported as not sent.
    pub not_sent: u8,
    /// The nodes whose grant the client has read. The other `heard_` sets are for other kinds of
    /// reply.
    heard_granted: u8,
    heard_refused: u8,
    heard_failed: u8,
    heard_denied: u8,
    heard_deleted: u8,
    heard_absent: u8,
    /// The nodes that have reported a stamp since the last extension was written to them.
    heard_stamped: u8,
    /// Those of them whose stamp answers an extension from before the adoption.
    stamped_before_adoption: u8,
    /// The nodes whose grant the client may have rejected, because it took them for replicas or
    /// found them paused.
    discarded: u8,
    /// For each node, the latest link that has carried the adoption, and the number of attempts on
    /// that link for which neither a grant nor an error has been read.
    ungranted_adoptions: [(usize, u8); NODES_MAX],
    /// Whether a repair has carried the mark of a lost guard.
    is_marked: bool,
    /// The number of attempts of the adoption that each node was sent.
    adoption_attempts: [u32; NODES_MAX],
    /// The nodes that have answered the latest attempt of the adoption with an error, and have not
    /// been repaired since.
    failed_adoption: u8,
    /// Whether a quorum had denied the lock before a repair. A loss is permanent.
    lost: bool,
    /// The nodes that denied the lock and were then repaired, by the number of extensions that have
    /// succeeded since. A denial counts until its node votes again. That takes one extension or, if
    /// the repair's reply crosses their starts, up to three.
    repaired_denials: [u8; 3],
    /// The nodes on which a repair has created the key, until the client reads that.
    rewritten: u8,
    /// The nodes of which it has read that since the latest successful extension.
    unproven: u8,
    /// The other nodes that have granted an extension since then.
    extension_votes: u8,
    /// The count that the client has read from each node's acquire reply, or 0.
    heard_counts: [u64; NODES_MAX],
    /// The number of fencing tokens that the acquire reserves for local handoffs. `last` is the
    /// highest of them, once the first has been issued.
    pub counted_for: u64,
    last: Option<u64>,
    heard_confirmed: [u64; NODES_MAX],
    /// For each node, the grants that the client had read when it sent that node's confirmation.
    known_before: [u8; NODES_MAX],
    /// The highest fencing token that was issued before the first acquire was written.
    floor: u64,
    /// Whether the lock has a fencing token. If so, `stands` are the nodes that count for
    /// extensions, `joined` those that got the key later, `joined_before` those of `joined` that
    /// had it when the latest extension began, and `extended` those that have granted that
    /// extension.
    fenced: bool,
    stands: u8,
    joined: u8,
    joined_before: u8,
    extended: u8,
    /// The number of requested extensions that have not completed.
    extensions: u32,
}

impl Token {
    /// Returns the resources that any client has released separately, as a bit set.
    pub fn parts_released(&self) -> u8 {
        self.parts_released_by.iter().fold(0, |all, parts| all | parts)
    }

    /// Passes the token to `client`, which knows nothing of what the previous owner has read.
    pub fn pass_to(&mut self, client: usize) {
        let Self { id, orphan, deleted, written, granted, late, let_go, kept, .. } = *self;
        let adopted = Self { client, adopted: true, ..Self::default() };
        let Self { admitted, parts_released_by, parts_orphaned, .. } = *self;
        let adopted = Self { admitted, parts_released_by, parts_orphaned, ..adopted };
        *self = Self { id, orphan, deleted, written, granted, late, let_go, kept, ..adopted };
    }

    /// Records that the client has not counted the grant of node `n`.
    pub fn discard_grant(&mut self, n: usize) {
        self.discarded |= 1 << n;
    }

    fn begin_extension(&mut self) {
        self.joined_before = self.joined;
        self.extended = 0;
    }

    fn is_denied(&self, quorum: u32) -> bool {
        self.is_denied_with(self.repaired_denials[0], quorum)
    }

    fn may_be_denied(&self, quorum: u32) -> bool {
        self.is_denied_with(
            self.repaired_denials.iter().fold(self.read_absent, |all, it| all | it),
            quorum,
        )
    }

    fn is_denied_with(&self, repaired: u8, quorum: u32) -> bool {
        let refused = self.heard_refused | self.retried_refusals;
        self.lost || (self.heard_denied | refused | repaired).count_ones() >= quorum
    }

    /// Records a successful extension, which may let repaired nodes vote.
    pub fn extension_succeeded(&mut self) {
        let [first, second, _] = self.repaired_denials;
        self.repaired_denials = [0, first, second];
    }

    /// Records that node `n` has granted an extension, an adoption or a separation.
    fn record_extension(&mut self, n: usize, quorum: u32) {
        let bit = 1 << n;
        // A separation that copies its host's repaired entry is a repair too.
        if self.heard_denied & self.host_repaired & bit != 0 {
            self.repaired(bit, quorum);
        }
        self.extended |= bit;
        let is_adoption = self.adopted && self.holders == 0;
        self.heard_granted |= if is_adoption { bit } else { 0 };
        let (_, ungranted) = &mut self.ungranted_adoptions[n];
        *ungranted = ungranted.saturating_sub(1);
    }

    /// Records a repair on the node `bit`.
    fn repaired(&mut self, bit: u8, quorum: u32) {
        self.failed_adoption &= !bit;
        self.lost |= self.is_denied(quorum);
        self.repaired_denials[0] |=
            bit & (self.heard_denied | self.heard_refused | self.retried_refusals);
        self.retried_refusals &= !bit;
        self.heard_refused &= !bit;
        self.heard_failed &= !bit;
        self.heard_denied &= !bit;
        self.joined |= bit & !self.stands;
    }

    /// Returns `true` if a quorum held the key at one instant between the two rounds: the client
    /// had read the grants of a quorum of the `confirmed` nodes before it sent any of them the
    /// confirmation.
    fn has_instant(&self, confirmed: u8, quorum: u32) -> bool {
        let nodes = (0..NODES_MAX).filter(|n| confirmed & (1 << n) != 0);
        nodes.clone().any(|first| {
            let known = self.known_before[first];
            let not_before = nodes.clone().filter(|n| known & !self.known_before[*n] == 0);
            not_before.filter(|n| known & (1 << n) != 0).count() as u32 >= quorum
        })
    }
}

impl Oracle {
    /// Returns the index of a token, adding the token if it is new.
    pub fn find(&mut self, id: u128) -> usize {
        match self.index_of(id) {
            Some(found) => found,
            None => {
                self.tokens.push(Token { id, ..Token::default() });
                self.tokens.len() - 1
            }
        }
    }

    pub fn index_of(&self, id: u128) -> Option<usize> {
        self.tokens.iter().rposition(|token| token.id == id)
    }

    pub fn known(&self, t: usize) -> u8 {
        self.tokens.get(t).map_or(0, |token| token.heard_granted)
    }

    /// Records that a caller has requested an extension.
    pub fn extension_begins(&mut self, t: usize) {
        self.tokens[t].extensions += 1;
        if self.tokens[t].extensions == 1 {
            self.tokens[t].begin_extension();
        }
    }

    /// Returns the highest earlier fencing token that a new holder of `lock` must exceed, and
    /// whether `number` was already issued. Readers may share tokens with each other.
    fn before(&self, lock: Lock, number: u64) -> (u64, bool) {
        let of = |taken: &[Vec<u64>]| -> Vec<u64> {
            lock.each().flat_map(|key| taken[usize::from(key)].clone()).collect()
        };
        let mut taken = of(&self.taken);
        taken.extend(lock.kind.is_exclusive().then_some(of(&self.read)).into_iter().flatten());
        (taken.iter().copied().max().unwrap_or(0), taken.contains(&number))
    }

    pub fn orphan(&mut self, client: usize) {
        for token in &mut self.tokens {
            token.orphan |= token.client == client;
            token.parts_orphaned |= token.parts_released_by[client];
        }
    }
}

impl World {
    pub fn violated(&mut self, check: Check, what: String) {
        let looked_for = self.oracle.only.is_none_or(|only| only == check);
        // A failover takes keys from their holders, and brings back offers that were granted.
        let is_void =
            self.plan.mode.is_endpoint() && matches!(check, Check::Support | Check::Token);
        if looked_for && !is_void && self.oracle.violation.is_none() {
            trace!(self, "VIOLATED {check:?}: {what}");
            self.oracle.violation = Some(Violation { check, what });
        }
    }

    fn quorum(&self) -> u32 {
        self.plan.nodes as u32 / 2 + 1
    }
}
