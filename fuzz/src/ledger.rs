//! The engine target's oracle: a record of the commands and replies for each lock token on each
//! node. Everything that an engine reports is checked against it.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
    rc::Rc,
    time::Duration,
};

use quorlock::{
    Attempt, Fencing, Vote,
    internal::{
        command::ExtendStep,
        queue::{Answer, Notice, Place, Ticket},
        time::Time,
        token::Token,
    },
};

use super::{
    fencing::{FencingHistory, IssuedToken},
    model::{
        command::{Command, KeyAndToken},
        queue::{QueueCall, waiters::Offer},
    },
    wire::{Meaning, Sent},
};

pub const NODES_MAX: usize = 7;

#[derive(Clone, Copy)]
pub struct DriftAllowance {
    pub ppm: u64,
    pub constant: Duration,
}

/// The history of every lock token of one client.
pub struct Ledger {
    pub nodes: usize,
    pub drift: DriftAllowance,
    /// Whether the client may restore a lock on nodes that lack it.
    repair: bool,
    by_key: HashMap<KeyAndToken, TokenHistory>,
    /// The keys in which a read has found a value.
    keys_found: HashSet<Vec<u8>>,
    /// Each round of each offer to the wait queues, in the order in which they were first written.
    pub offers: Vec<OfferRound>,
    /// When a node last refused an acquire.
    pub refused_at: Option<Time>,
    /// Each lock's key with each node that has reported a holder or an earlier waiter in its queue.
    refused_joins: HashSet<(Vec<u8>, usize)>,
    /// The fencing tokens issued so far, shared by all clients.
    fencing_history: Rc<RefCell<FencingHistory>>,
}

/// One sending of a lock token to the wait queues.
pub struct OfferRound {
    pub claim: KeyAndToken,
    pub ticket: Ticket,
    pub round: u64,
    ttl_ms: u64,
    /// The earliest time at which a byte of this round was written to any node.
    at: Time,
}

/// The history of one lock token on all nodes.
#[derive(Debug, Default)]
pub struct TokenHistory {
    on: [NodeHistory; NODES_MAX],
    /// The highest fencing token issued for the key when the first acquire was sent.
    highest_before: u64,
    /// The fencing token that the lock was granted with.
    token: Option<u64>,
    /// The start time of the latest successful extension.
    extended_at: Option<Time>,
}

/// The history of one lock token on one node.
#[derive(Debug, Default)]
struct NodeHistory {
    /// The time at which the first byte of the acquire or offer was written, once all of it has been.
    set_at: Option<Time>,
    /// The latest round of the offer that was written to the node.
    offered: Option<u64>,
    /// Whether that round got `NOSCRIPT`, and has not been written again since.
    may_repeat_round: bool,
    /// Whether the node may have stored or granted the offer.
    may_have_offer: bool,
    /// Whether the node has reported a grant of the offer that the client must not ignore.
    has_granted_offer: bool,
    /// Whether a connection closed with unwritten bytes after the token was offered to any node. The
    /// client treats an offer as sent once it is queued, so it may expect the token on this node.
    may_have_lost_offer: bool,
    /// Whether commands were unwritten when the acquire got `NOSCRIPT`. The client queued them while
    /// it still expected a grant.
    has_earlier_commands: bool,
    /// Whether `held` comes from a grant of the offer.
    is_held_by_offer: bool,
    /// The time at which the node's grant was received. `counts` has the fencing counter in that
    /// grant, and in any repeated one.
    granted_at: Option<Time>,
    counts: Vec<u64>,
    /// The send time and the returned counter of each confirmation.
    confirmed: Vec<(Time, u64)>,
    /// Whether a repair restored the lock on this node.
    repaired: bool,
    /// The time at which the node started holding the lock, if that was too late for it to count
    /// towards the original quorum.
    joined_at: Option<Time>,
    /// Whether the node has replied that it does not hold the token.
    denied: bool,
    /// Whether a repair has followed a denial, and no extension is known to have begun and succeeded
    /// since. Until then, the node cannot vote and its denial counts towards a loss.
    has_repaired_denial: bool,
    /// Set if a read has not found the token, which counts towards a loss. It is the time of the
    /// write-back, after which an extension must begin and succeed to undo that.
    missing_until: Option<Time>,
    /// Whether the node has refused the latest acquire, and whether an acquire has been repeated.
    may_retry: bool,
    is_retried: bool,
    /// Whether the node's counter differed from the value that it was asked to confirm.
    disputed: bool,
    /// Whether a repair was sent to the node.
    repair_sent: bool,
    /// Whether an acquire or repair is awaiting its reply on the current connection.
    setting: bool,
    /// Whether the acquire got an error reply and no repair has been sent since.
    never_set: bool,
    /// Whether a release was sent.
    releasing: bool,
    /// Whether a release got a final reply, so that it need not be retried.
    release_done: bool,
    /// Whether a release found the token.
    released: bool,
    /// Whether a connection closed before the reply to a release, which may have deleted the key.
    release_lost: bool,
    /// The send time and TTL in milliseconds of the last command that the node granted.
    held: Option<(Time, u64)>,
    /// The TTLs of the unanswered commits since the last granted extension. They may still run.
    unanswered: Vec<u64>,
}

impl Ledger {
    pub fn new(
        nodes: usize,
        drift: DriftAllowance,
        repair: bool,
        fencing_history: Rc<RefCell<FencingHistory>>,
    ) -> Self {
        Self {
            nodes,
            drift,
            repair,
            by_key: HashMap::new(),
            offers: Vec::new(),
            keys_found: HashSet::new(),
            refused_at: None,
            refused_joins: HashSet::new(),
            fencing_history,
        }
    }

    pub fn quorum(&self) -> usize {
        self.nodes / 2 + 1
    }

    /// Records that a complete command was written to `node`, and checks that it is allowed.
    pub fn wrote(&mut self, node: usize, sent: &Sent) {
        match sent.as_exclusive() {
            Command::Set { claim, .. } if is_record(claim) => {}
            Command::Set { claim, .. } => self.record_acquire(node, claim, sent.at),
            Command::SetFenced { claim, counter, .. } => {
                assert_counter_key(counter, claim);
                self.record_acquire(node, claim, sent.at);
            }
            Command::Queue(call) => self.record_offer(node, call, sent.at),
            Command::Release { claim, .. } => {
                self.by_key.entry(claim.clone()).or_default().on[node].releasing = true;
            }
            Command::Confirm { claim, counter, count, .. } => {
                assert_counter_key(counter, claim);
                let on = self.active_history(node, claim);
                assert!(
                    on.granted_at.is_some(),
                    "it was asked to confirm a lock that it did not grant"
                );
                assert!(on.counts.iter().min() <= Some(count), "{count} is proposed to {on:?}");
            }
            Command::Extend { claim, ttl_ms, step, .. } => {
                let on = self.active_history(node, claim);
                if let ExtendStep::Commit(_) = step {
                    on.unanswered.push(*ttl_ms);
                }
                let asked = on.set_at.is_some()
                    || on.repair_sent
                    || on.may_have_lost_offer
                    || on.has_earlier_commands;
                assert!(asked, "a node is asked to extend what it never had");
            }
            Command::Repair { claim, fence, is_lost, .. } => {
                assert!(self.repair, "a repair was sent although repair is off");
                fence.iter().for_each(|(counter, _)| assert_counter_key(counter, claim));
                let token = self.get(claim).token;
                assert_eq!(fence.as_ref().map(|(_, count)| *count), token, "{claim:?}");
                let on = self.active_history(node, claim);
                // A lost guard repeats an earlier repair, which lacks the mark.
                assert!(
                    !on.setting || *is_lost,
                    "a repair was sent while an acquire or repair was outstanding"
                );
                on.setting = true;
                on.repair_sent = true;
                on.never_set = false;
            }
            _ => {}
        }
    }

    fn record_acquire(&mut self, node: usize, key: &KeyAndToken, at: Time) {
        let highest_before = self.fencing_history.borrow().highest(&key.key);
        let claim = TokenHistory { highest_before, ..TokenHistory::default() };
        let on = &mut self.by_key.entry(key.clone()).or_insert(claim).on[node];
        let was_refused = std::mem::take(&mut on.may_retry) && on.granted_at.is_none();
        assert!(on.set_at.is_none() || was_refused, "a token is set twice on one node");
        assert!(!on.releasing, "an acquire was sent after its release");
        on.is_retried |= was_refused;
        on.set_at = Some(at);
        on.setting = true;
    }

    /// Records the offer in a call of the queue script, if there is one.
    fn record_offer(&mut self, node: usize, call: &QueueCall, at: Time) {
        let Some((claim, Offer { round, ttl_ms, .. })) = offer_of(call) else {
            return;
        };
        let highest_before = self.fencing_history.borrow().highest(&claim.key);
        let history = TokenHistory { highest_before, ..TokenHistory::default() };
        let on = &mut self.by_key.entry(claim.clone()).or_insert(history).on[node];
        let is_new = call.waiter().is_some_and(|waiter| waiter.is_new);
        assert!(!is_new || !on.may_have_offer, "a node may grant a token twice");
        assert!(!on.releasing, "an offer was sent after its release");
        let is_repeat = std::mem::take(&mut on.may_repeat_round) && on.offered == Some(round);
        assert!(on.offered < Some(round) || is_repeat, "a round is sent twice to one node");
        (on.offered, on.may_have_offer) = (Some(round), true);
        on.set_at.get_or_insert(at);
        match self.offers.iter_mut().find(|offer| offer.round == round && offer.claim == claim) {
            Some(offer) => offer.at = offer.at.min(at),
            None => self.offers.push(OfferRound { claim, ticket: call.ticket, round, ttl_ms, at }),
        }
    }

    /// Records that `node` has granted the offer of `token`, unless that `round` was never sent or
    /// the node was not offered the token.
    ///
    /// If `has_unwritten` is set, the client may have queued an offer that is not yet recorded.
    ///
    /// `reply_to` is `None` for a published grant. Only a forged reply grants a call that has no
    /// offer, so the client may count or ignore that grant.
    pub fn offer_granted(
        &mut self,
        now: Time,
        (node, has_unwritten): (usize, bool),
        token: Token,
        (round, count): (u32, u64),
        reply_to: Option<&Sent>,
    ) {
        let is_named = |offer: &&OfferRound| {
            offer.round == u64::from(round) && offer.claim.token == token.as_str().as_bytes()
        };
        let Some(offer) = self.offers.iter().find(is_named) else {
            return;
        };
        let claim = self.by_key.get_mut(&offer.claim).expect("an offer has a history");
        let on = &mut claim.on[node];
        if on.offered.is_none() && !has_unwritten {
            return;
        }
        if on.granted_at.is_none() && !on.repaired {
            on.joined_at = claim.token.map(|_| now);
        }
        on.has_granted_offer |= match reply_to {
            Some(sent) => matches!(&sent.asked, Command::Queue(call) if offer_of(call).is_some()),
            None => true,
        };
        on.granted_at.get_or_insert(now);
        on.counts.push(count);
        if on.held.is_none() || on.is_held_by_offer {
            (on.held, on.is_held_by_offer) = (on.held.max(Some((offer.at, offer.ttl_ms))), true);
        }
    }

    /// Records that `node` has replied to `call` without storing its offer.
    fn offer_declined(&mut self, node: usize, call: &QueueCall) {
        if let Some((claim, offer)) = offer_of(call) {
            let on = &mut self.by_key.get_mut(&claim).expect("an offer has a history").on[node];
            on.may_have_offer &= on.offered != Some(offer.round) || on.has_granted_offer;
        }
    }

    /// Records that `node` lacked the script for `call`. It still has any earlier round of the offer.
    fn offer_not_run(&mut self, node: usize, call: &QueueCall) {
        if let Some((claim, offer)) = offer_of(call) {
            let on = &mut self.by_key.get_mut(&claim).expect("an offer has a history").on[node];
            on.may_repeat_round = on.offered == Some(offer.round);
        }
        if call.waiter().is_some_and(|waiter| waiter.is_new) {
            self.offer_declined(node, call);
        }
    }

    /// Returns the node's history for a command that is only allowed between acquire and release.
    fn active_history(&mut self, node: usize, key: &KeyAndToken) -> &mut NodeHistory {
        let claim = self.by_key.get_mut(key).expect("a lock that was never set");
        let on = &mut claim.on[node];
        assert!(!on.releasing, "a command was sent after the release");
        on
    }

    /// Records the reply of `node` to the command `sent`.
    pub fn answered(
        &mut self,
        now: Time,
        (node, has_unwritten): (usize, bool),
        sent: &Sent,
        meaning: Meaning,
    ) {
        let is_declined = matches!(
            meaning,
            Meaning::Queued(Answer::Notice { notice: Notice::Place(place), .. }) if !place.has_offer
        );
        // Such a call has changed nothing, so the node still has any earlier round.
        let has_vanished =
            matches!(meaning, Meaning::Queued(Answer::Notice { notice: Notice::Vanished(_), .. }));
        let is_new = |call: &QueueCall| call.waiter().is_some_and(|waiter| waiter.is_new);
        match &sent.asked {
            Command::Queue(call) if is_declined || has_vanished && is_new(call) => {
                self.offer_declined(node, call);
            }
            Command::Queue(call) if meaning == Meaning::NoScript => self.offer_not_run(node, call),
            _ => {}
        }
        let Some(key) = sent.as_exclusive().claim().filter(|claim| !is_record(claim)) else {
            return;
        };
        let claim = self.by_key.get_mut(key).expect("what is answered was written");
        let late = claim.token.is_some();
        let on = &mut claim.on[node];
        on.setting &= !sent.as_exclusive().sets_the_key();
        match sent.as_exclusive() {
            Command::Set { ttl_ms, .. } | Command::SetFenced { ttl_ms, .. } => match meaning {
                Meaning::Granted | Meaning::Counted(_) => {
                    on.denied &= !on.is_retried;
                    on.granted(now, (sent.at, *ttl_ms), meaning);
                    on.joined_at = late.then_some(now);
                }
                Meaning::Refused => {
                    (on.denied, on.may_retry, self.refused_at) = (true, true, Some(now));
                }
                Meaning::NoScript => (on.set_at, on.has_earlier_commands) = (None, has_unwritten),
                _ => on.never_set = true,
            },
            Command::Confirm { count, .. } => match meaning {
                Meaning::Counted(counted) => {
                    on.confirmed.push((sent.at, counted));
                    on.disputed |= counted != *count;
                }
                Meaning::Refused => on.denied = true,
                _ => {}
            },
            Command::Extend { ttl_ms, step, .. } => {
                match (step, meaning) {
                    // The extension has removed the stamp that the earlier commits need.
                    (_, Meaning::Granted) => on.unanswered.clear(),
                    (ExtendStep::Commit(_), _) => on.answered(*ttl_ms),
                    _ => {}
                }
                match meaning {
                    Meaning::Granted if on.holds_lock() => on.hold(sent.at, *ttl_ms),
                    Meaning::Granted | Meaning::Refused => on.denied = true,
                    _ => {}
                }
            }
            Command::Repair { ttl_ms, .. } => {
                if meaning == Meaning::Granted {
                    on.hold(sent.at, *ttl_ms);
                    on.missing_until = on.missing_until.and(Some(now));
                    if !on.holds_lock() {
                        on.repaired = true;
                        on.joined_at = Some(now);
                        on.has_repaired_denial |= on.has_denied();
                        (on.denied, on.disputed) = (false, false);
                    }
                }
            }
            _ if matches!(meaning, Meaning::NoScript | Meaning::Deferred) => {}
            _ => {
                on.release_done = true;
                on.released |=
                    meaning == Meaning::Granted || on.release_lost && meaning == Meaning::Refused;
            }
        }
    }

    /// Records that the connection to `node` closed, so its outstanding commands get no reply.
    pub fn disconnected(&mut self, node: usize, has_unwritten: bool) {
        for claim in self.by_key.values_mut() {
            claim.on[node].may_have_lost_offer |= has_unwritten && claim.is_offer();
            claim.on[node].setting = false;
            claim.on[node].release_lost |= claim.on[node].releasing || has_unwritten;
        }
    }

    pub fn knows(&self, key: &KeyAndToken) -> bool {
        self.by_key.contains_key(key)
    }

    pub fn get(&self, key: &KeyAndToken) -> &TokenHistory {
        self.by_key.get(key).expect("a lock was granted that no node was asked for")
    }

    /// Records that a lock was granted with fencing token `token`, and checks that a quorum
    /// supports that token.
    pub fn record_fencing_token(
        &mut self,
        now: Time,
        key: &KeyAndToken,
        token: u64,
        fencing: Fencing,
    ) {
        let quorum = self.quorum();
        let claim = self.by_key.get_mut(key).expect("a lock that nodes were asked for");
        assert!(claim.token.replace(token).is_none(), "a lock has two fencing tokens");
        let (instant, supporting) = claim.supporting_nodes(token, fencing, quorum);
        for (node, on) in claim.on.iter_mut().enumerate() {
            on.joined_at = on.granted_at.filter(|_| !supporting.contains(&node));
        }
        let highest_before = claim.highest_before;
        let issued = IssuedToken { by: key.clone(), token, at: now, instant };
        self.fencing_history.borrow_mut().take(issued, highest_before);
    }

    /// Records an extension that is valid until `until`, and checks that the replies justify it.
    pub fn extended(&mut self, key: &KeyAndToken, until: Time) {
        let claim = self.get(key);
        let justified = self.justified(claim);
        assert!(justified >= Some(until), "{until:?} is more than {justified:?} of {claim:#?}");
        // Infer the extension's start time: it cannot be later than the send time of a command that
        // a node granted. Its validity comes from that command's TTL, or from a shorter one that may
        // still take effect on the node.
        let held = claim.on.iter().flat_map(|on| on.grant().into_iter().chain(on.assured()));
        let begins = held.filter_map(|(at, ttl_ms)| {
            let begin = until.before(self.validity(ttl_ms));
            (begin <= at).then_some(begin)
        });
        let begins: Vec<_> = begins.collect();
        let (first, last) = (begins.iter().min().copied(), begins.iter().max().copied());
        if let (Some(token), Some(first)) = (claim.token, first) {
            self.fencing_history.borrow().assert_latest(key, token, first);
        }
        let claim = self.by_key.get_mut(key).expect("a lock that nodes were asked for");
        claim.extended_at = claim.extended_at.max(last);
        for on in &mut claim.on {
            on.has_repaired_denial &= first <= on.joined_at;
            on.missing_until.take_if(|until| Some(*until) < first);
        }
    }

    /// Records an extension that has kept the validity at `until`. That time does not reveal its
    /// start, which is no later than the commands that a quorum has granted.
    pub fn min_hold_written(&mut self, key: &KeyAndToken, until: Time) {
        let claim = self.get(key);
        let justified = self.justified(claim);
        assert!(justified >= Some(until), "{until:?} is more than {justified:?} of {claim:#?}");
        let mut sent: Vec<_> = claim.on.iter().filter_map(|on| Some(on.grant()?.0)).collect();
        sent.sort_unstable();
        let begin = sent.iter().rev().nth(self.quorum() - 1).copied();
        let claim = self.by_key.get_mut(key).expect("a lock that nodes were asked for");
        claim.extended_at = claim.extended_at.max(begin);
    }

    /// Returns `true` if a node has returned the record of a forced release of `claim`.
    pub fn has_read_force_record(&self, claim: &KeyAndToken) -> bool {
        self.keys_found.contains(&[&claim.key[..], b":quorlock-forced:", claim.id()].concat())
    }

    /// Records that a read has found `value` in `key` on `node`.
    pub fn value_read(&mut self, node: usize, key: &[u8], value: &[u8]) {
        if !value.is_empty() {
            self.keys_found.insert(key.into());
        }
        for (claim, history) in &mut self.by_key {
            let on = &mut history.on[node];
            if claim.key == key && on.holds_lock() && !value.starts_with(&claim.token) {
                on.missing_until = Some(Time::NEVER);
            }
        }
    }

    /// Records that `node` has reported a waiter's `place` in the queue of the lock `key`.
    pub fn place_reported(&mut self, node: usize, key: &[u8], place: Place) {
        if !place.is_turn() {
            self.refused_joins.insert((key.into(), node));
        }
    }

    /// Asserts that the grants and refusals in `attempt` match the replies to some attempt on
    /// `resource`, or the places that its queues have reported.
    pub fn assert_voted(&self, resource: &[u8], attempt: &Attempt) {
        let mut of_resource = self.by_key.iter().filter(|(key, _)| key.key.ends_with(resource));
        let voted = of_resource.any(|(_, claim)| {
            attempt.votes().enumerate().all(|(node, (_, vote))| claim.has_voted(node, vote))
        });
        let has_refused_join = |node| {
            self.refused_joins.iter().any(|(key, on)| *on == node && key.ends_with(resource))
        };
        let queued = attempt.votes().enumerate().all(|(node, (_, vote))| match vote {
            Vote::Granted => false,
            Vote::Refused => has_refused_join(node),
            _ => true,
        });
        assert!(voted || queued, "{attempt}");
    }

    /// Asserts that a quorum of nodes has denied holding the lock or disputed its fencing token.
    pub fn assert_denied(&self, key: &KeyAndToken) {
        let claim = self.get(key);
        let denies = |on: &&NodeHistory| {
            on.has_denied() || on.has_repaired_denial || on.missing_until.is_some()
        };
        let denied = claim.on.iter().filter(denies).count();
        assert!(denied >= self.quorum(), "{denied} nodes deny {claim:#?}");
    }

    /// Returns the validity of a lock with this TTL: the TTL minus the drift allowance.
    fn validity(&self, ttl_ms: u64) -> Duration {
        // One part per million of a millisecond is one nanosecond.
        let share = Duration::from_nanos(ttl_ms * self.drift.ppm);
        Duration::from_millis(ttl_ms) - share - self.drift.constant
    }

    /// Returns the latest time until which the replies prove that a quorum holds the lock.
    ///
    /// A node counts if it granted the lock and has not denied it since. A node that joined late
    /// counts only for extensions that started after it joined.
    pub fn justified(&self, claim: &TokenHistory) -> Option<Time> {
        let counts =
            |on: &&NodeHistory| on.joined_at.is_none_or(|at| claim.extended_at >= Some(at));
        let counting = claim.on.iter().filter(counts);
        let mut until: Vec<_> = counting.filter_map(|on| self.held_until(on)).collect();
        until.sort_unstable();
        until.iter().rev().nth(self.quorum() - 1).copied()
    }

    fn held_until(&self, on: &NodeHistory) -> Option<Time> {
        on.assured().map(|(at, ttl_ms)| at.after(self.validity(ttl_ms)))
    }

    /// Asserts that every node on which a lock may have been set has also processed its release.
    pub fn assert_all_released(&self) {
        for (key, claim) in &self.by_key {
            for (node, on) in claim.on.iter().enumerate() {
                let token = key.token.escape_ascii();
                let asked = on.set_at.is_some() || on.repair_sent;
                let left = asked && !on.release_done && !on.never_set;
                assert!(!left, "{token} was left behind on node {node}");
            }
        }
    }
}

impl TokenHistory {
    pub fn is_offer(&self) -> bool {
        self.on.iter().any(|on| on.offered.is_some())
    }

    /// Returns `true` if the acquire was repeated on a node that had refused it.
    pub fn is_retried(&self) -> bool {
        self.on.iter().any(|on| on.is_retried)
    }

    /// Returns the TTL in milliseconds of the node's latest grant, if it granted the acquire.
    pub fn granted_ms(&self, node: usize) -> Option<u64> {
        let on = &self.on[node];
        on.held.filter(|_| on.granted_at.is_some()).map(|(_, ttl_ms)| ttl_ms)
    }

    /// Returns `true` if the node's replies are consistent with `vote`.
    pub fn has_voted(&self, node: usize, vote: &Vote) -> bool {
        match vote {
            Vote::Granted => self.on[node].granted_at.is_some(),
            Vote::Refused => self.on[node].has_denied(),
            _ => true,
        }
    }

    pub fn released(&self) -> usize {
        self.on.iter().filter(|on| on.released).count()
    }

    /// Checks rule R: on a quorum of nodes, the key held the lock while the counter was exactly
    /// `token`.
    ///
    /// Returns those nodes and, for a confirmed token, an instant at which a whole quorum held the
    /// lock: each had granted it before that instant and confirmed it afterwards.
    fn supporting_nodes(
        &self,
        token: u64,
        fencing: Fencing,
        quorum: usize,
    ) -> (Option<Time>, Vec<usize>) {
        let nodes = |supports: &dyn Fn(&NodeHistory) -> bool| -> Vec<usize> {
            (0..NODES_MAX).filter(|node| supports(&self.on[*node])).collect()
        };
        let confirmed = self.on.iter().flat_map(|on| &on.confirmed);
        let moments = confirmed.filter(|(_, count)| *count == token).map(|(at, _)| *at);
        let rounds = moments.map(|moment| {
            let later = |answer: &(Time, u64)| answer.0 >= moment && answer.1 == token;
            let supports = |on: &NodeHistory| {
                on.granted_at.is_some_and(|at| at <= moment) && on.confirmed.iter().any(later)
            };
            (Some(moment), nodes(&supports))
        });
        let at_once = (None, nodes(&|on| on.counts.contains(&token)));
        let at_once = (fencing == Fencing::OneRoundTrip || quorum == 1).then_some(at_once);
        let ways: Vec<_> = rounds.chain(at_once).filter(|way| way.1.len() >= quorum).collect();
        assert!(!ways.is_empty(), "no quorum supports {token} of {self:#?}");
        let moment = ways.iter().find_map(|way| way.0);
        (moment, ways.into_iter().flat_map(|way| way.1).collect())
    }
}

impl NodeHistory {
    fn granted(&mut self, now: Time, held: (Time, u64), meaning: Meaning) {
        self.granted_at = Some(now);
        self.held = Some(held);
        if let Meaning::Counted(count) = meaning {
            self.counts.push(count);
        }
    }

    /// Records that the node has granted an extension or a repair that was sent at `at`.
    fn hold(&mut self, at: Time, ttl_ms: u64) {
        (self.held, self.is_held_by_offer) = (Some((at, ttl_ms)), false);
    }

    /// Returns the send time and TTL of the last granted command, if the node holds the lock.
    fn grant(&self) -> Option<(Time, u64)> {
        self.held.filter(|_| self.holds_lock())
    }

    /// Returns the [grant](Self::grant) with the TTL that can be relied on. An unacknowledged
    /// commit with a shorter TTL may have run, or may still run.
    fn assured(&self) -> Option<(Time, u64)> {
        let (at, ttl_ms) = self.grant()?;
        Some((at, self.unanswered.iter().fold(ttl_ms, |least, ttl_ms| least.min(*ttl_ms))))
    }

    /// Records the reply to a commit with this TTL.
    fn answered(&mut self, ttl_ms: u64) {
        // The entry is missing if a grant cleared the list.
        if let Some(place) = self.unanswered.iter().position(|other| *other == ttl_ms) {
            self.unanswered.remove(place);
        }
    }

    /// Returns `true` if the node denied holding the lock or disputed its fencing token.
    fn has_denied(&self) -> bool {
        self.denied || self.disputed
    }

    /// Returns `true` if the node granted or restored the lock and has not denied it since.
    fn holds_lock(&self) -> bool {
        (self.granted_at.is_some() || self.repaired) && !self.denied
    }
}

fn offer_of(call: &QueueCall) -> Option<(KeyAndToken, Offer)> {
    let offer = call.waiter()?.offer?;
    Some((KeyAndToken { key: call.key.clone(), token: offer.token.as_str().into() }, offer))
}

/// Returns `true` if a `SET` writes the record of a forced release, whose value is no token.
pub fn is_record(claim: &KeyAndToken) -> bool {
    claim.token == b"1"
}

fn assert_counter_key(counter: &[u8], claim: &KeyAndToken) {
    assert_eq!(counter, [&claim.key, &b":fencing-counter"[..]].concat(), "another lock's counter");
}
