//! Semaphore holders whose quorums move: three clients with equal or different numbers of permits,
//! three nodes, any number of rounds.
//!
//! A round is an acquisition, an adoption or an extension. It reads one quorum, a node at a time.
//! The model is as hostile as the rule allows: an entry appears at the last possible moment,
//! expires on a node as soon as its client no longer depends on it, and nodes accept any number of
//! entries.

use std::collections::HashMap;

use quorlock::internal::semaphore::Limit;

use crate::{holders_model::admission::admits, search::Search};

/// Which nodes a holder's extension counts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Rule {
    /// The crate's rule.
    Admitted,
    /// Every node that has the entry.
    AnyEntry,
    /// Nodes that name few others, even if the entry arrived during the round.
    LateEntry,
    /// Nodes that name few others, if each of those is assumed to have a number of three.
    AnyNumber,
}

#[derive(Clone, Copy, Default, Eq, Hash, PartialEq)]
struct Client {
    /// The quorum that supports its permit, or 0 if it has none.
    holds_on: u8,
    /// The quorum of its current round, or 0.
    reads: u8,
    /// `true` if its entries on `reads` precede the round.
    is_prior: bool,
    replies: [Option<u8>; 3],
}

type State = [Client; 3];

/// Each client's number of permits.
type Numbers = [u32; 3];

const QUORUMS: [u8; 3] = [0b011, 0b101, 0b110];

impl Client {
    fn is_on(self, node: usize) -> bool {
        let entries = self.holds_on | if self.is_prior { self.reads } else { 0 };
        entries & (1 << node) != 0 || self.replies[node].is_some()
    }

    fn unread(self) -> impl Iterator<Item = usize> {
        (0..3).filter(move |node| self.reads & (1 << node) != 0 && self.replies[*node].is_none())
    }

    /// Returns `true` if the round of client `c` succeeds provided that the unread nodes name no
    /// other client.
    fn may_succeed(mut self, c: usize, numbers: Numbers, rule: Rule) -> bool {
        self.unread().for_each(|node| self.replies[node] = Some(0));
        let rule = if self.holds_on == 0 { Rule::Admitted } else { rule };
        let limit =
            if self.holds_on == 0 { Limit::New(numbers[c]) } else { Limit::Held(numbers[c]) };
        let is_prior = self.is_prior || rule == Rule::LateEntry;
        let numbers = if rule == Rule::AnyNumber { [3; 3] } else { numbers };
        rule == Rule::AnyEntry || admits(&self.replies, is_prior, limit, &numbers)
    }
}

/// Returns what client `c` can become in one step.
fn steps(state: &State, c: usize, mut may_succeed: impl FnMut(Client) -> bool) -> Vec<Client> {
    let idle = Client { holds_on: state[c].holds_on, ..Client::default() };
    let mut next = vec![Client::default(), idle];
    for reads in QUORUMS.into_iter().filter(|_| state[c] == idle) {
        next.extend([false, true].map(|is_prior| Client { reads, is_prior, ..idle }));
    }
    for node in state[c].unread() {
        let others = (0..3).filter(|other| *other != c && state[*other].is_on(node));
        let mut client = state[c];
        client.replies[node] = Some(others.map(|other| 1 << other).sum());
        if may_succeed(client) {
            let moved = Client { holds_on: client.reads, ..Client::default() };
            next.push(if client.unread().count() == 0 { moved } else { client });
        }
    }
    next
}

/// Returns `true` if more than m clients hold permits with a number of at most m.
fn is_exceeded(state: &State, numbers: Numbers) -> bool {
    let holders = |m| (0..3).filter(|c| state[*c].holds_on != 0 && numbers[*c] <= m).count();
    numbers.into_iter().any(|m| holders(m) > m as usize)
}

/// Searches the reachable states until one exceeds a limit. Returns the greatest number of
/// simultaneous holders, and whether there is such a state.
fn most_holders(numbers: Numbers, rule: Rule) -> (usize, bool) {
    let mut search = Search::new([State::default()]);
    let mut verdicts = HashMap::new();
    let mut most = 0;
    let mut is_broken = false;
    search.run_depth_first(|search, &state| {
        for c in 0..3 {
            let may_succeed = |client: Client| {
                *verdicts.entry((c, client)).or_insert_with(|| client.may_succeed(c, numbers, rule))
            };
            for client in steps(&state, c, may_succeed) {
                let mut next = state;
                next[c] = client;
                most = most.max(next.iter().filter(|client| client.holds_on != 0).count());
                is_broken |= is_exceeded(&next, numbers);
                search.add((), next);
            }
        }
        is_broken.then_some(())
    });
    println!("{numbers:?}, {rule:?}: {most} holders, {search}");
    (most, is_broken)
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_moving_quorums_need_the_admission_rule() {
    assert_eq!(most_holders([2; 3], Rule::Admitted), (2, false));
    assert_eq!(most_holders([2; 3], Rule::AnyEntry), (3, true));
    assert_eq!(most_holders([2; 3], Rule::LateEntry), (3, true));
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_moving_quorums_keep_each_of_different_numbers() {
    for (numbers, most) in [([1, 1, 2], 2), ([1, 2, 2], 2), ([1, 1, 3], 2), ([1, 2, 3], 3)] {
        assert_eq!(most_holders(numbers, Rule::Admitted), (most, false), "{numbers:?}");
    }
    assert_eq!(most_holders([1, 2, 2], Rule::AnyNumber), (3, true));
}
