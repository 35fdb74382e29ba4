//! Semaphore holders whose quorums move: three clients, two permits, three nodes, any number of
//! rounds.
//!
//! A round is an acquisition, an adoption or an extension. It reads one quorum, a node at a time.
//! The model is as hostile as the rule allows: an entry appears at the last possible moment,
//! expires on a node as soon as its client no longer depends on it, and nodes accept any number of
//! entries.

use std::collections::HashMap;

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

const QUORUMS: [u8; 3] = [0b011, 0b101, 0b110];

impl Client {
    fn is_on(self, node: usize) -> bool {
        let entries = self.holds_on | if self.is_prior { self.reads } else { 0 };
        entries & (1 << node) != 0 || self.replies[node].is_some()
    }

    fn unread(self) -> impl Iterator<Item = usize> {
        (0..3).filter(move |node| self.reads & (1 << node) != 0 && self.replies[*node].is_none())
    }

    /// Returns `true` if the round succeeds provided that the unread nodes name no other client.
    fn may_succeed(mut self, rule: Rule) -> bool {
        self.unread().for_each(|node| self.replies[node] = Some(0));
        let rule = if self.holds_on == 0 { Rule::Admitted } else { rule };
        rule == Rule::AnyEntry || admits(&self.replies, self.is_prior || rule == Rule::LateEntry, 2)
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

/// Searches every reachable state, and returns the greatest number of simultaneous holders.
fn most_holders(rule: Rule) -> usize {
    let mut search = Search::new([State::default()]);
    let (mut verdicts, mut most) = (HashMap::new(), 0);
    let mut may_succeed =
        |client: Client| *verdicts.entry(client).or_insert_with(|| client.may_succeed(rule));
    search.run_depth_first(|search, &state| {
        for c in 0..3 {
            for client in steps(&state, c, &mut may_succeed) {
                let mut next = state;
                next[c] = client;
                most = most.max(next.iter().filter(|client| client.holds_on != 0).count());
                search.add((), next);
            }
        }
        (most == 3).then_some(())
    });
    println!("{rule:?}: {most} holders, {search}");
    most
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_moving_quorums_need_the_admission_rule() {
    assert_eq!(most_holders(Rule::Admitted), 2);
    assert_eq!(most_holders(Rule::AnyEntry), 3);
    assert_eq!(most_holders(Rule::LateEntry), 3);
}
