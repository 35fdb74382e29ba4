//! An exhaustive model check of simultaneous tries for an exclusive lock.
//!
//! Commands and replies arrive in every order that their connections allow, and the clients use the
//! crate's own rule. The one assumption about time is that of the guarantee: a leader's last retry
//! comes after the other clients have read their replies and released.

use std::collections::VecDeque;

use quorlock::internal::{
    nodes::{NodeId, NodeSet},
    occupants::RivalId,
    quorum::{Quorum, Tally, Verdict},
    tie::{Rivals, Role},
};

use crate::search::Search;

#[derive(Clone, Copy, PartialEq)]
enum Rule {
    Complete,
    NobodyLeads,
    ArbiterIsNotAwaited,
}

struct Model {
    nodes: u8,
    running: usize,
    clients: usize,
    retries: u8,
    rule: Rule,
}

#[derive(Clone, Eq, Hash, PartialEq)]
struct State {
    keys: Vec<Option<u8>>,
    clients: Vec<Client>,
}

#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct Client {
    links: Vec<Link>,
    retries: u8,
    has_won: Option<bool>,
}

#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct Link {
    commands: VecDeque<Command>,
    /// The key's owner after the acquire, while that reply is on its way.
    reply: Option<u8>,
    /// The owner in the latest reply. Only a retry reveals more than whether that is the client.
    vote: Option<u8>,
    is_retried: bool,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
enum Command {
    Acquire,
    Release,
}

impl Model {
    /// Returns the numbers of winners with which the tries can end.
    fn outcomes(&self) -> Vec<usize> {
        let link = Link { commands: [Command::Acquire].into(), ..Link::default() };
        let client = Client { links: vec![link; self.running], ..Client::default() };
        let start = State { keys: vec![None; self.running], clients: vec![client; self.clients] };
        let (mut search, mut outcomes) = (Search::new([start]), Vec::new());
        search.run(|search, state| {
            let next = self.successors(state);
            if next.is_empty() {
                let has_won =
                    |c: u8| state.clients[usize::from(c)].has_won.expect("every try ends");
                assert!(state.keys.iter().flatten().all(|c| has_won(*c)), "a loser leaves a key");
                outcomes.push((0..self.clients as u8).filter(|c| has_won(*c)).count());
            }
            search.add_all(next);
            None::<()>
        });
        println!("{search}");
        outcomes.sort_unstable();
        outcomes.dedup();
        outcomes
    }

    fn successors(&self, state: &State) -> Vec<State> {
        let mut next = Vec::new();
        for (c, n) in (0..self.clients).flat_map(|c| (0..self.running).map(move |n| (c, n))) {
            let link = &state.clients[c].links[n];
            next.extend(link.commands.front().map(|_| execute(state.clone(), c, n)));
            next.extend(link.reply.map(|_| self.receive(state.clone(), c, n)));
        }
        let is_quiet = next.is_empty();
        for (c, client) in state.clients.iter().enumerate() {
            let is_due = is_quiet || client.retries + 1 < self.retries;
            if is_due && client.has_won.is_none() && self.judge(client, c) == Err(Role::Leads) {
                next.push(retry(state.clone(), c));
            }
        }
        next
    }

    fn receive(&self, mut state: State, c: usize, n: usize) -> State {
        let client = &mut state.clients[c];
        client.links[n].vote = client.links[n].reply.take();
        if let Ok(has_won) = self.judge(client, c) {
            (client.has_won, client.retries) = (Some(has_won), 0);
            for link in &mut client.links {
                link.commands.extend((!has_won).then_some(Command::Release));
                (link.reply, link.vote, link.is_retried) = (None, None, false);
            }
        }
        state
    }

    /// Returns whether client `c` has won, or its role while it goes on.
    fn judge(&self, client: &Client, c: usize) -> Result<bool, Role> {
        let ([mut granted, mut refused, mut awaited], mut rivals) =
            ([NodeSet::default(); 3], Rivals::default());
        for (node, link) in NodeId::all(self.nodes).zip(&client.links) {
            match link.vote {
                None => awaited.insert(node),
                Some(owner) if usize::from(owner) == c => granted.insert(node),
                Some(owner) => {
                    refused.insert(node);
                    rivals.record(
                        node,
                        link.is_retried.then(|| RivalId::of(&[owner])).into_iter(),
                        false,
                    );
                }
            }
        }
        let role = match self.rule {
            Rule::NobodyLeads => Role::Yields,
            Rule::ArbiterIsNotAwaited => {
                Role::of(granted, refused, NodeSet::default(), NodeId::index)
            }
            _ => Role::of(granted, refused, awaited, NodeId::index),
        };
        let (quorum, failed) = (Quorum::of(self.nodes), self.nodes - self.running as u8);
        match quorum.verdict(Tally {
            granted: granted.len() as u8,
            refused: refused.len() as u8,
            failed,
        }) {
            Verdict::Won => Ok(true),
            Verdict::Open => Err(Role::Undecided),
            _ if role == Role::Yields
                || rivals.has_winner(quorum)
                || client.retries == self.retries =>
            {
                Ok(false)
            }
            _ => Err(role),
        }
    }
}

fn execute(mut state: State, c: usize, n: usize) -> State {
    let (key, Client { links, has_won, .. }) = (&mut state.keys[n], &mut state.clients[c]);
    match links[n].commands.pop_front() {
        Some(Command::Acquire) => {
            links[n].reply = has_won.is_none().then_some(*key.get_or_insert(c as u8))
        }
        _ => *key = key.filter(|owner| usize::from(*owner) != c),
    }
    state
}

fn retry(mut state: State, c: usize) -> State {
    state.clients[c].retries += 1;
    for link in &mut state.clients[c].links {
        if link.vote.take_if(|owner| usize::from(*owner) != c).is_some() {
            link.commands.push_back(Command::Acquire);
            link.is_retried = true;
        }
    }
    state
}

const SMALL: Model = Model { nodes: 3, running: 2, clients: 2, retries: 4, rule: Rule::Complete };

#[test]
fn tries_on_a_bare_quorum_have_one_winner() {
    assert_eq!(Model { clients: 3, ..SMALL }.outcomes(), [1]);
    assert_eq!(Model { nodes: 5, running: 3, ..SMALL }.outcomes(), [1]);
}

#[test]
fn each_part_of_the_rule_is_needed() {
    for rule in [Rule::NobodyLeads, Rule::ArbiterIsNotAwaited] {
        assert_eq!(Model { rule, ..SMALL }.outcomes(), [0, 1]);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_tries_on_more_nodes_have_one_winner() {
    assert_eq!(Model { running: 3, clients: 3, retries: 2, ..SMALL }.outcomes(), [1]);
    assert_eq!(Model { nodes: 4, running: 4, ..SMALL }.outcomes(), [1]);
}
