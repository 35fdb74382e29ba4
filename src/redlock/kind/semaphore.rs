//! The semaphore, and its admission rule: which nodes may count towards a permit's quorum.
//!
//! `permit.lua` adds the client to each node's list. If a quorum lists no other client, the client
//! has a permit. Otherwise a confirmation round runs `extend_permit.lua` on the nodes that list it.
//! If that round does not admit it either, the longest waiter repeats it and the others withdraw.
//! A try follows `rules/tie.rs` instead.
//!
//! Each node lists the clients that hold or want one of the k permits. A limit per node is not
//! enough, because every holder may use a different quorum. So each reply names the other entries,
//! and a client counts only the nodes of its *admitted set*, for the acquisition and for every
//! extension. The replies to one round admit a quorum or more of nodes in one of two ways:
//!
//! 1. **Alone.** None of the nodes names another client.
//! 2. **Collected.** Each node had the client's entry before the round began, and together they
//!    name fewer than k other clients.
//!
//! A node leaves the set when the entry there may have expired. A late or repaired entry joins only
//! by a new admission, which replaces the old one: two admitted sets are never merged.
//!
//! # Different numbers
//!
//! While k is being changed, clients use different numbers. Each entry records its client's number,
//! and the replies repeat it. A new permit needs fewer than its own k other clients, as above.
//!
//! Clients with a larger number may then join it, so a held permit could never be admitted again by
//! that rule. It instead needs, for every m ≥ k, fewer than m other clients whose number is at most
//! m. An entry without a number counts for every m. The rule for a new permit implies this one, and
//! with equal numbers they are the same.
//!
//! Valid permits always satisfy the rule, in any subset: the one that was granted last counted all
//! the others. For the same reason, `repair_listed.lua` has room for each of them, in any order,
//! because it fills a list up to the largest number among the entries and the caller.
//!
//! A client that adopts a permit reads k from that permit's entry, and raises it to the length of
//! the longest list. It therefore enforces only the largest number in use.
//!
//! # Proof
//!
//! Suppose that m + 1 permits with numbers of at most m are valid at one instant. Each rests on a
//! quorum within one admitted set, and has been on those nodes without a gap since their replies
//! (if collected, since before its round). Any two of these quorums share a node. Two clients
//! cannot both have been alone there, so at least one has collected. Let X be the one whose round
//! began last, and Y any other holder. If Y collected, it was on their shared node before its own
//! round, and so before X's. If Y was alone, it was on that node before X. Either way the node named
//! Y to X. No entry records more than its client's number, so X saw m other clients with numbers of
//! at most m, and was not admitted.
//!
//! If a quorum is all nodes (N ≤ 2), entries need not precede the round: the last holder to reach
//! the first node sees all the others. `tests/offline/holders_model` checks the rule exhaustively.

use std::cmp::Reverse;

use smallvec::SmallVec;

use super::{Profile, Script, Sharing, rwlock};
use crate::{
    redlock::{
        quorum::Quorum,
        util::{NodeId, NodeSet},
    },
    types::{Time, Token},
};

pub(super) const PROFILE: Profile = Profile {
    acquire: Some(Script::Permit),
    acquire_fenced: Script::Permit,
    confirm: Script::ExtendPermit,
    extend: Script::ExtendPermit,
    sharing: Sharing::Permits,
    has_admission_rule: true,
    ..rwlock::READER_PROFILE
};

/// The text that precedes the number of permits at the end of a holder's entry. A label has no
/// spaces, so it cannot contain this text.
pub const LIMIT_PREFIX: &str = " limit ";

/// Splits the number of permits off the end of `entry`. An entry lacks the number if an older
/// client wrote it, or if it was repaired by an adopter that could not confirm the number.
pub fn split_limit(entry: &[u8]) -> (&[u8], Option<u32>) {
    let len = entry.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let (rest, digits) = entry.split_at(entry.len() - len);
    match (rest.strip_suffix(LIMIT_PREFIX.as_bytes()), digits) {
        (Some(rest), [b'1'..=b'9', ..]) if len <= 3 => {
            let limit = digits.iter().fold(0, |limit, digit| limit * 10 + u32::from(digit - b'0'));
            (rest, Some(limit))
        }
        _ => (entry, None),
    }
}

/// Returns how many extra round trips an attempt may make to find a free semaphore permit.
///
/// The limit is low because, after a few round trips, a later client has probably taken the permit.
/// The attempt then backs off. The limit is higher if the attempt `adopts` an existing permit. Such
/// an attempt does not give way to other clients and is not retried.
pub(super) fn max_rounds(adopts: bool) -> u32 {
    if adopts { 16 } else { 4 }
}

/// A node's reply that it has this client on its list of a semaphore's holders and applicants. The
/// reply also names the other clients on that list.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Listing {
    /// The sequence number of the round that this reply answers.
    pub round: u32,
    pub others: SmallVec<Rival, 4>,
}

/// Another client that holds or wants a permit of the same semaphore.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rival {
    /// The milliseconds since that client requested its permit.
    pub waited: u64,
    pub token: Token,
    /// The number of permits that its entry records. It never exceeds that client's own number.
    pub limit: Option<u32>,
}

/// A client's number of permits, and the rule by which it counts the other clients.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limit {
    /// The client requests a permit, so all the others count against its number.
    New(u32),
    /// The client has a permit, so others with a larger number count only against theirs.
    Held(u32),
}

impl Limit {
    /// Returns `true` if `others` leave a permit for this client.
    fn has_room<'a>(self, others: impl Iterator<Item = &'a Rival>) -> bool {
        let own = match self {
            Self::New(own) => return are_fewer_than(own, others),
            Self::Held(own) => own,
        };
        let mut clients: SmallVec<(&[u8], u32), 16> = others
            .map(|other| (other.token.as_bytes(), other.limit.unwrap_or(0).max(own)))
            .collect();
        // The wait queue may record less than a client's number, so its largest record counts.
        clients.sort_unstable_by_key(|(token, limit)| (*token, Reverse(*limit)));
        clients.dedup_by_key(|(token, _)| *token);
        clients.sort_unstable_by_key(|(_, limit)| *limit);
        clients.iter().zip(1..).all(|((_, limit), count)| count < *limit)
    }
}

/// Tracks which nodes may count towards the quorum for one client's semaphore permit.
///
/// Each node lists the clients that hold or want a permit, and this type compares those lists. A
/// node's grant alone is not enough, because each holder may use a different quorum.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// The nodes known to have this client on the semaphore's list, each with the earliest time at
    /// which that list entry can expire.
    entries: Vec<(NodeId, Time)>,
    /// The nodes that have had this client on the semaphore's list since before the current round
    /// was sent.
    prior: NodeSet,
    /// Each node's reply to the current round, which lists the semaphore's other clients.
    answers: Vec<(NodeId, Listing)>,
    admitted: NodeSet,
}

impl Admission {
    /// Forgets what all nodes have replied, to start a new attempt to get a permit.
    pub fn begin(&mut self) {
        self.entries.clear();
        self.answers.clear();
        (self.prior, self.admitted) = Default::default();
    }

    /// Starts another round for the permit: the confirmation round, or an extension.
    ///
    /// The round sets a new expiry time for this client's entry in each node's list of clients.
    /// `until` is a lower bound on that time.
    pub fn begin_round(&mut self, until: Time) {
        self.answers.clear();
        self.entries.iter_mut().for_each(|(_, end)| *end = until.min(*end));
        self.prior = self.entries.iter().map(|(node, _)| *node).collect();
    }

    /// Records that `node` lists this client as holding or wanting a permit. That list entry does
    /// not expire before `until`.
    pub fn record_entry(&mut self, now: Time, node: NodeId, until: Time) {
        match self.entries.iter_mut().find(|(of, end)| *of == node && now < *end) {
            Some((_, end)) => *end = until,
            // An earlier entry may have expired, and a delayed command may have created this one.
            None => {
                self.forget(node);
                self.entries.push((node, until));
            }
        }
    }

    /// Records that `node` no longer has this client on the semaphore's list.
    pub fn forget(&mut self, node: NodeId) {
        self.entries.retain(|(of, _)| *of != node);
        self.answers.retain(|(of, _)| *of != node);
        self.prior.remove(node);
        self.admitted.remove(node);
    }

    /// Records the other clients that `node` listed in the current round.
    ///
    /// The replies so far may show a permit available on a quorum of nodes. If any of those nodes
    /// is not yet in `admitted` (the nodes that count towards the permit), they become the new
    /// `admitted` set.
    pub fn record_reply(&mut self, node: NodeId, entry: Listing, limit: Limit, quorum: Quorum) {
        self.answers.push((node, entry));
        if self.answers.iter().all(|(node, _)| self.admitted.contains(*node)) {
            return;
        }
        self.answers.sort_unstable_by_key(|(_, entry)| entry.others.len());
        let alone = self.alone();
        let collected = self.collected(limit, quorum);
        let set = if alone.len() > collected.len() { alone } else { collected };
        if quorum.is_met_by(set) && !set.without(self.admitted).is_empty() {
            self.admitted = set;
        }
    }

    /// Returns the nodes whose grants may count towards the permit's quorum, because their replies
    /// showed that a permit is available.
    pub fn admitted(&self) -> NodeSet {
        self.admitted
    }

    /// Returns `true` if this client should give way, because the nodes' latest replies list at
    /// least `limit` other clients that have waited longer for a permit. Lock tokens break ties.
    pub fn yields(&self, limit: u32, waited: u64, token: &Token) -> bool {
        let ours = (waited, token.as_bytes());
        let is_before = |other: &&Rival| (other.waited, other.token.as_bytes()) > ours;
        !are_fewer_than(limit, self.others().filter(is_before))
    }

    /// Iterates over the other clients in the replies to the current round, with repetitions.
    pub fn others(&self) -> impl Iterator<Item = &Rival> + Clone {
        self.answers.iter().flat_map(|(_, entry)| &entry.others)
    }

    /// Returns each node that has replied to the current round, with the number of other clients
    /// that it names. Returns none if they name fewer than `limit` together.
    pub fn full_lists(&self, limit: u32) -> impl Iterator<Item = (NodeId, usize)> {
        let is_full = !are_fewer_than(limit, self.others());
        let answers = if is_full { &self.answers[..] } else { &[] };
        answers.iter().map(|(node, it)| (*node, it.others.len()))
    }

    fn alone(&self) -> NodeSet {
        let alone = self.answers.iter().filter(|(_, entry)| entry.others.is_empty());
        alone.map(|(node, _)| *node).collect()
    }

    /// Picks nodes whose replies together leave a permit for this client under `limit`. Nodes that
    /// name the fewest clients are tried first.
    ///
    /// A node is eligible only if it had this client's entry before the current round began. That
    /// condition does not apply if a quorum needs all nodes.
    fn collected(&self, limit: Limit, quorum: Quorum) -> NodeSet {
        let is_eligible = |node: &NodeId| self.prior.contains(*node) || quorum.spare() == 0;
        let mut set = NodeSet::default();
        for node in self.answers.iter().map(|(node, _)| *node).filter(is_eligible) {
            set.insert(node);
            let picked = self.answers.iter().filter(|(node, _)| set.contains(*node));
            if !limit.has_room(picked.flat_map(|(_, entry)| &entry.others)) {
                set.remove(node);
            }
        }
        set
    }
}

/// Returns `true` if `others` contains fewer than `limit` distinct clients, as identified by their
/// lock tokens.
fn are_fewer_than<'a>(limit: u32, others: impl Iterator<Item = &'a Rival>) -> bool {
    let mut tokens: SmallVec<&[u8], 16> = others.map(|other| other.token.as_bytes()).collect();
    tokens.sort_unstable();
    tokens.dedup();
    tokens.len() < usize::try_from(limit).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: u8) -> Token {
        Token::from_random([number; Token::BYTES])
    }

    const END: Time = Time::from_nanos(100);

    /// Simulates one round of replies from up to three nodes. Node `i` reports the other clients in
    /// `named[i]`. Returns the nodes that then count towards the permit's quorum.
    fn round(permits: &mut Admission, limit: u32, named: &[&[u8]]) -> Vec<usize> {
        permits.begin_round(END);
        for (node, named) in NodeId::all(3).zip(named) {
            let others =
                named.iter().map(|name| Rival { waited: 5, token: token(*name), limit: None });
            let entry = Listing { round: 0, others: others.collect() };
            permits.record_entry(Time::from_nanos(0), node, END);
            permits.record_reply(node, entry, Limit::New(limit), Quorum::of(3));
        }
        permits.admitted().map(NodeId::index).collect()
    }

    #[test]
    fn first_round_admits_only_empty_nodes() {
        for (named, admitted) in [
            (&[&[][..], &[]][..], &[0, 1][..]),
            (&[&[], &[], &[]], &[0, 1, 2]),
            (&[&[], &[], &[1]], &[0, 1]),
            (&[&[], &[1]], &[]),
            (&[&[1], &[1], &[1]], &[]),
        ] {
            assert_eq!(round(&mut Admission::default(), 3, named), admitted, "{named:?}");
        }
    }

    #[test]
    fn later_round_admits_nodes_that_together_name_few() {
        for (limit, named, admitted) in [
            (2, &[&[1][..]][..], &[][..]),
            (2, &[&[1], &[1]], &[0, 1]),
            (2, &[&[1], &[2]], &[]),
            (2, &[&[1, 2], &[1], &[1]], &[1, 2]),
            (3, &[&[1], &[1], &[2]], &[0, 1, 2]),
            (1, &[&[1], &[1], &[]], &[]),
        ] {
            let mut permits = Admission::default();
            round(&mut permits, limit, &[&[9], &[9], &[9]]);
            assert_eq!(round(&mut permits, limit, named), admitted, "{limit} {named:?}");
        }
    }

    #[test]
    fn only_a_held_permit_allows_for_larger_numbers() {
        // Each other client has a name and a number, which is 0 if its entry has none.
        for (own, others, is_new_admitted, is_held_admitted) in [
            (2, &[(1, 2)][..], true, true),
            (2, &[(1, 2), (2, 2)], false, false),
            (2, &[(1, 6), (2, 6)], false, true),
            (2, &[(1, 2), (2, 6), (3, 6), (4, 6), (5, 6)], false, true),
            (2, &[(1, 2), (2, 6), (3, 6), (4, 6), (5, 6), (6, 6)], false, false),
            (2, &[(1, 2), (2, 2), (3, 6)], false, false),
            (1, &[(1, 2), (2, 2), (3, 6)], false, false),
            (2, &[(1, 0), (2, 0)], false, false),
            (3, &[(1, 1), (2, 1)], true, true),
            (1, &[(1, 1), (1, 2), (1, 0)], false, true),
        ] {
            let rival = |(name, limit): &(u8, u32)| Rival {
                waited: 0,
                token: token(*name),
                limit: (*limit > 0).then_some(*limit),
            };
            let rivals: Vec<_> = others.iter().map(rival).collect();
            let admitted = [Limit::New(own), Limit::Held(own)].map(|it| it.has_room(rivals.iter()));
            assert_eq!(admitted, [is_new_admitted, is_held_admitted], "{own} {others:?}");
        }
    }

    #[test]
    fn late_entry_needs_a_round_that_began_after_it() {
        let mut permits = Admission::default();
        round(&mut permits, 2, &[&[], &[]]);
        assert_eq!(round(&mut permits, 2, &[&[1], &[1], &[1]]), [0, 1]);
        assert_eq!(round(&mut permits, 2, &[&[1], &[1], &[1]]), [0, 1, 2]);
    }

    #[test]
    fn new_admission_replaces_the_old_one() {
        let mut permits = Admission::default();
        round(&mut permits, 2, &[&[], &[], &[1]]);
        assert_eq!(round(&mut permits, 2, &[&[2, 3], &[1], &[1]]), [1, 2]);
    }

    #[test]
    fn entry_that_may_have_expired_is_no_longer_admitted() {
        let mut permits = Admission::default();
        round(&mut permits, 2, &[&[], &[], &[]]);
        permits.record_entry(END, NodeId::all(3).next().unwrap(), Time::from_nanos(200));
        assert_eq!(round(&mut permits, 2, &[]), [1, 2]);
    }

    #[test]
    fn longest_waiter_does_not_yield() {
        let mut permits = Admission::default();
        round(&mut permits, 1, &[&[3], &[3]]);
        assert!(permits.yields(1, 4, &token(9)));
        assert!(!permits.yields(1, 6, &token(1)));
        assert!(permits.yields(1, 5, &token(2)) && !permits.yields(1, 5, &token(4)));
        assert!(!permits.yields(2, 4, &token(9)), "there is another permit");
    }
}
