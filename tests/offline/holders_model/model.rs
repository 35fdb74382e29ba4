//! The transitions of clients and nodes, and the exclusion property.
//!
//! Time is modelled as one event per client: its deadline passes. Until then, its entries stay on
//! the nodes that granted them. They are then removed at once, because leftovers could only block
//! other clients. Commands may arrive late or never, and a client may decide on any subset of the
//! available replies.

use quorlock::internal::{
    nodes::{NodeId, NodeSet},
    quorum::Quorum,
    semaphore::Limit,
};

use crate::holders_model::admission::admits;

/// The lock that a client requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Want {
    /// An exclusive lock on this bit set of resources.
    Alone(u8),
    /// An exclusive lock on the first resource, which is later downgraded to a shared lock.
    ThenRead,
    Read,
    /// One permit of a semaphore of this size.
    Permit(u32),
}

/// A deliberate protocol bug, which shows that a rule is necessary.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// A node that has lost its data votes again at once.
    NoGuard,
    /// Half of the nodes count as a quorum.
    Half,
    /// Readers use a separate key, which writers do not check.
    OwnKey,
    /// A node grants a multi-resource lock if any of its resources is free.
    AnyPart,
    /// A permit is granted after the first round if a quorum names few enough other clients.
    OneRound,
    /// The second round also counts nodes that do not have the client's entry.
    CollectReads,
}

#[derive(Clone, Debug)]
pub struct Model {
    pub nodes: usize,
    pub clients: Vec<Want>,
    /// The maximum number of node restarts with data loss.
    pub restarts: u8,
    /// Whether each client may extend its lock once.
    pub extends: bool,
    pub flaw: Option<Flaw>,
}

/// One state of the model. Nodes are interchangeable, so they are kept sorted.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct State {
    nodes: [Node; NODES_MAX],
    phases: [Phase; CLIENTS_MAX],
    /// The clients that have downgraded to a shared lock, as a bit set.
    reads: u8,
    restarts: u8,
}

/// A node and the messages between it and the clients. Each `u8` is a bit set of clients.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Node {
    /// The exclusive holder of each resource.
    alone: [u8; RESOURCES],
    readers: u8,
    permits: u8,
    /// The clients whose commands have not run yet.
    asked: u8,
    /// The clients whose latest commands succeeded.
    granted: u8,
    /// For each client, the other permit holders listed in the node's reply.
    named: [u8; CLIENTS_MAX],
    /// The clients whose entries the node lost in a restart. It is quarantined until they are over.
    waits_for: u8,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Phase {
    #[default]
    Asking,
    /// The client runs the second round for a permit.
    Collecting,
    Holding,
    /// The client extends or downgrades its lock.
    Changing,
    /// The client has extended or downgraded its lock.
    Changed,
    Over,
}

pub const NODES_MAX: usize = 5;
pub const CLIENTS_MAX: usize = 4;
const RESOURCES: usize = 3;

impl Model {
    pub fn new(clients: &[Want]) -> Self {
        Self { nodes: 3, clients: clients.to_vec(), restarts: 0, extends: false, flaw: None }
    }

    pub fn begin(&self) -> State {
        let mut state = State::default();
        let all = (1 << self.clients.len()) - 1;
        state.nodes[..self.nodes].iter_mut().for_each(|node| node.asked = all);
        state.phases[self.clients.len()..].fill(Phase::Over);
        state
    }

    /// Returns `true` if two clients hold conflicting locks, or more than m hold permits with a
    /// number of at most m.
    pub fn is_broken(&self, state: &State) -> bool {
        let holders: Vec<usize> = (0..self.clients.len()).filter(|c| state.holds(*c)).collect();
        let kept_apart = |a: usize, b: usize| {
            let (one, other) = (self.clients[a], self.clients[b]);
            let both_permits = matches!((one, other), (Want::Permit(_), Want::Permit(_)));
            let both_read = self.reads(state, a) && self.reads(state, b);
            one.resources() & other.resources() != 0 && !both_permits && !both_read
        };
        let pairs = || holders.iter().flat_map(|a| holders.iter().map(move |b| (*a, *b)));
        let too_many = self.clients.iter().any(|want| match want {
            Want::Permit(most) => {
                let is_one =
                    |c: &&usize| matches!(self.clients[**c], Want::Permit(own) if own <= *most);
                holders.iter().filter(is_one).count() > *most as usize
            }
            _ => false,
        });
        too_many || pairs().any(|(a, b)| a < b && kept_apart(a, b))
    }

    /// Replaces the contents of `found` with every possible next state.
    pub fn successors(&self, state: &State, found: &mut Vec<(String, State)>) {
        found.clear();
        for c in 0..self.clients.len() {
            if state.phases[c] == Phase::Over {
                continue;
            }
            for n in 0..self.nodes {
                if state.nodes[n].asked & bit(c) != 0 && self.votes(state, n) {
                    self.push(
                        found,
                        || format!("node {n} runs what {c} asks"),
                        self.run(state, c, n),
                    );
                }
            }
            let decided = self.decide(state, c);
            decided.into_iter().for_each(|next| self.push(found, || format!("{c} goes on"), next));
            self.push(found, || format!("{c} is over"), self.end(state, c));
        }
        for n in 0..self.nodes {
            if state.restarts < self.restarts {
                self.push(found, || format!("node {n} forgets"), self.restart(state, n));
            }
        }
    }

    fn push(&self, found: &mut Vec<(String, State)>, what: impl Fn() -> String, mut state: State) {
        // Only a violating step needs a description.
        let what = if self.is_broken(&state) { what() } else { String::new() };
        state.nodes[..self.nodes].sort_unstable();
        found.push((what, state));
    }

    /// Returns `true` if node `n` may vote, because all locks that it lost have ended.
    fn votes(&self, state: &State, n: usize) -> bool {
        let is_left =
            |c: usize| state.nodes[n].waits_for & bit(c) != 0 && state.phases[c] != Phase::Over;
        self.flaw == Some(Flaw::NoGuard) || !(0..self.clients.len()).any(is_left)
    }
}

// The transitions of nodes.
impl Model {
    fn run(&self, state: &State, c: usize, n: usize) -> State {
        let mut next = *state;
        let node = &mut next.nodes[n];
        node.asked &= !bit(c);
        let does = match (state.phases[c], self.clients[c]) {
            (Phase::Changing, Want::ThenRead) => node.read_on(c),
            (Phase::Changing, want) => node.has(c, want),
            (_, Want::Alone(resources)) => self.take(node, c, resources),
            (_, Want::ThenRead) => self.take(node, c, 1),
            (_, Want::Read) => {
                let is_free = node.alone[0] == 0 && node.permits == 0;
                node.readers |= if is_free { bit(c) } else { 0 };
                is_free
            }
            (phase, Want::Permit(_)) => {
                let is_free = node.alone[0] == 0 && node.readers == 0;
                node.named[c] = node.permits & !bit(c);
                let enters = phase == Phase::Asking;
                let is_there = node.permits & bit(c) != 0 || self.flaw == Some(Flaw::CollectReads);
                node.permits |= if is_free && enters { bit(c) } else { 0 };
                is_free && (enters || is_there)
            }
        };
        node.granted |= if does { bit(c) } else { 0 };
        next
    }

    fn take(&self, node: &mut Node, c: usize, resources: u8) -> bool {
        let sees_others = self.flaw != Some(Flaw::OwnKey);
        let others = node.permits != 0 || sees_others && node.readers != 0;
        let is_free = |r: usize| node.alone[r] == 0 && (r > 0 || !others);
        let free = (0..RESOURCES)
            .filter(|r| resources & bit(*r) != 0 && is_free(*r))
            .fold(0, |all, r| all | bit(r));
        let gives = free == resources || self.flaw == Some(Flaw::AnyPart) && free != 0;
        if gives {
            (0..RESOURCES).filter(|r| free & bit(*r) != 0).for_each(|r| node.alone[r] = bit(c));
        }
        gives
    }

    fn restart(&self, state: &State, n: usize) -> State {
        let mut next = *state;
        next.restarts += 1;
        let node = &mut next.nodes[n];
        let there = node.alone.iter().fold(node.readers | node.permits, |all, one| all | one);
        // Commands in flight are lost with the connections, except for clients that have not
        // started.
        let begun = (0..self.clients.len()).filter(|c| state.has_begun(*c, self.nodes));
        node.asked &= begun.fold(!0, |asked, c| asked & !bit(c));
        (node.alone, node.readers, node.permits) = Default::default();
        node.waits_for |= there;
        next
    }
}

// The transitions of clients.
impl Model {
    /// Returns the states that client `c` can move to, given any subset of its replies.
    fn decide(&self, state: &State, c: usize) -> Vec<State> {
        let nodes = &state.nodes[..self.nodes];
        let granted: NodeSet =
            ids(self.nodes).filter(|id| nodes[id.index()].granted & bit(c) != 0).collect();
        let is_met = match self.flaw {
            Some(Flaw::Half) => granted.len() as usize * 2 >= self.nodes,
            _ => self.quorum().is_met_by(granted),
        };
        if !is_met {
            return Vec::new();
        }
        let to = |phase, asks: bool| {
            let mut next = *state;
            next.phases[c] = phase;
            for node in &mut next.nodes[..self.nodes] {
                if asks {
                    // The second round for a permit goes only to nodes that granted the first.
                    let to_all =
                        phase != Phase::Collecting || self.flaw == Some(Flaw::CollectReads);
                    node.asked &= !bit(c);
                    node.asked |= if to_all { bit(c) } else { node.granted & bit(c) };
                    node.granted &= !bit(c);
                }
            }
            next
        };
        match (state.phases[c], self.clients[c]) {
            (Phase::Asking, Want::Permit(most)) => {
                let holds = self.has_permit(nodes, c, most, false);
                holds
                    .then(|| to(Phase::Holding, false))
                    .into_iter()
                    .chain([to(Phase::Collecting, true)])
                    .collect()
            }
            (Phase::Collecting, Want::Permit(most)) => {
                let holds = self.has_permit(nodes, c, most, true);
                holds.then(|| to(Phase::Holding, false)).into_iter().collect()
            }
            (Phase::Asking | Phase::Collecting, _) => vec![to(Phase::Holding, false)],
            (Phase::Holding, Want::ThenRead) => {
                let mut next = to(Phase::Changing, true);
                next.reads |= bit(c);
                vec![next]
            }
            (Phase::Holding, _) if self.extends => vec![to(Phase::Changing, true)],
            // The original deadline passes, so entries that were not extended may expire. A client
            // that has not finished extending by then is over.
            (Phase::Changing, want) => {
                let mut next = to(Phase::Changed, false);
                for node in
                    next.nodes[..self.nodes].iter_mut().filter(|node| node.granted & bit(c) == 0)
                {
                    node.forget(c);
                    node.asked &= !bit(c);
                }
                let _ = want;
                vec![next]
            }
            (Phase::Holding | Phase::Changed | Phase::Over, _) => Vec::new(),
        }
    }

    /// Returns `true` if some subset of the replies admits client `c` under the crate's rule.
    fn has_permit(&self, nodes: &[Node], c: usize, most: u32, is_second: bool) -> bool {
        let answered = (0..self.nodes).filter(|n| nodes[*n].granted & bit(c) != 0);
        let answered = answered.fold(0, |all, n| all | bit(n));
        let number = |want: &Want| if let Want::Permit(most) = want { *most } else { 0 };
        let numbers: Vec<_> = self.clients.iter().map(number).collect();
        (1..=answered).filter(|read| read & !answered == 0).any(|read| {
            let named = |n: usize| (read & bit(n) != 0).then_some(nodes[n].named[c]);
            let replies: Vec<_> = (0..self.nodes).map(named).collect();
            let is_prior = is_second || self.flaw == Some(Flaw::OneRound);
            admits(&replies, is_prior, Limit::New(most), &numbers)
        })
    }

    /// Ends client `c` by release, loss or failure, and removes its entries.
    fn end(&self, state: &State, c: usize) -> State {
        let mut next = *state;
        next.phases[c] = Phase::Over;
        next.reads &= !bit(c);
        for node in &mut next.nodes[..self.nodes] {
            node.forget(c);
            (node.asked, node.granted) = (node.asked & !bit(c), node.granted & !bit(c));
            node.named[c] = 0;
            node.waits_for &= !bit(c);
        }
        next
    }

    fn reads(&self, state: &State, c: usize) -> bool {
        self.clients[c] == Want::Read || state.reads & bit(c) != 0
    }

    fn quorum(&self) -> Quorum {
        Quorum::of(self.nodes as u8)
    }
}

impl State {
    fn holds(&self, c: usize) -> bool {
        matches!(self.phases[c], Phase::Holding | Phase::Changing | Phase::Changed)
    }

    /// Returns `true` if any node has run a command of client `c`.
    fn has_begun(&self, c: usize, nodes: usize) -> bool {
        self.phases[c] != Phase::Asking
            || self.nodes[..nodes].iter().any(|node| node.asked & bit(c) == 0)
    }
}

impl Node {
    fn has(&self, c: usize, want: Want) -> bool {
        match want {
            Want::Alone(resources) => {
                (0..RESOURCES).all(|r| resources & bit(r) == 0 || self.alone[r] == bit(c))
            }
            Want::ThenRead => self.alone[0] == bit(c),
            Want::Read => self.readers & bit(c) != 0,
            Want::Permit(_) => self.permits & bit(c) != 0,
        }
    }

    /// Turns client `c`'s exclusive entry into a shared one atomically. Returns `false` if it has
    /// none.
    fn read_on(&mut self, c: usize) -> bool {
        let is_there = self.alone[0] == bit(c);
        if is_there {
            (self.alone[0], self.readers) = (0, bit(c));
        }
        is_there
    }

    fn forget(&mut self, c: usize) {
        self.alone.iter_mut().filter(|one| **one == bit(c)).for_each(|one| *one = 0);
        self.readers &= !bit(c);
        self.permits &= !bit(c);
    }
}

impl Want {
    fn resources(self) -> u8 {
        match self {
            Self::Alone(resources) => resources,
            _ => 1,
        }
    }
}

fn ids(nodes: usize) -> impl Iterator<Item = NodeId> {
    NodeId::all(nodes as u8)
}

fn bit(place: usize) -> u8 {
    1 << place
}
