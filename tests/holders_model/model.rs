//! What clients and nodes do, one step at a time, and what must never come of it.
//!
//! Time is in it as one event for each client: that its deadline has passed. Until then its entries are on the nodes that granted
//! them, and after it what is left of it can only keep others out, so that it is taken away at once. Commands come late or
//! never. Who decides has read any of the answers that there are.

use quorlock::internal::{
    nodes::{NodeId, NodeSet},
    quorum::Quorum,
};

use crate::admission::admits;

/// What a client wants.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Want {
    /// To be alone on these resources, one bit each: a plain lock, or one on several.
    Alone(u8),
    /// The same of the first resource, and to read on after that.
    ThenRead,
    Read,
    /// One of so many permits.
    Permit(u32),
}

/// A rule that is left out, or done as it comes to mind first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// A node that has forgotten votes again at once.
    NoGuard,
    /// Half of the nodes are enough.
    Half,
    /// Those who read have a key of their own, which others do not look at.
    OwnKey,
    /// A node gives those of several resources that are free, and counts.
    AnyPart,
    /// A majority that names few is enough for a permit in the first round.
    OneRound,
    /// The second round also counts nodes that do not have the client's entry.
    CollectReads,
}

#[derive(Clone, Debug)]
pub struct Model {
    pub nodes: usize,
    pub clients: Vec<Want>,
    /// How many nodes may be restarted, and forget.
    pub restarts: u8,
    /// Whether each client may extend what it has, once.
    pub extends: bool,
    pub flaw: Option<Flaw>,
}

/// Nodes are alike, and stand in one order whatever becomes of them.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct State {
    nodes: [Node; NODES_MAX],
    phases: [Phase; CLIENTS_MAX],
    /// Of those who wanted to be alone: who reads by now.
    reads: u8,
    restarts: u8,
}

/// A node, and what each client has asked and heard of it: a bit for each.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Node {
    /// Who has each resource alone.
    alone: [u8; RESOURCES],
    readers: u8,
    permits: u8,
    /// Whose command is still to run.
    asked: u8,
    /// Who was told that it did as asked.
    granted: u8,
    /// Whom it has named to each.
    named: [u8; CLIENTS_MAX],
    /// Whose end it waits for, as it has forgotten them.
    waits_for: u8,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Phase {
    #[default]
    Asking,
    /// Asks a second time who else has a permit.
    Collecting,
    Holding,
    /// Extends it, or reads on.
    Changing,
    /// Has done so.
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

    /// Whether two hold what only one may, or too many what a few may.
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
                let is_one = |c: &&usize| matches!(self.clients[**c], Want::Permit(_));
                holders.iter().filter(is_one).count() > *most as usize
            }
            _ => false,
        });
        too_many || pairs().any(|(a, b)| a < b && kept_apart(a, b))
    }

    /// All that can happen next.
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
        // Only the way to a fault is told.
        let what = if self.is_broken(&state) { what() } else { String::new() };
        state.nodes[..self.nodes].sort_unstable();
        found.push((what, state));
    }

    /// Whether the node has a vote: nobody is left whom it has forgotten.
    fn votes(&self, state: &State, n: usize) -> bool {
        let is_left =
            |c: usize| state.nodes[n].waits_for & bit(c) != 0 && state.phases[c] != Phase::Over;
        self.flaw == Some(Flaw::NoGuard) || !(0..self.clients.len()).any(is_left)
    }
}

// What a node does.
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
        // What it was sent has gone with its connections, but for those who have not begun.
        let begun = (0..self.clients.len()).filter(|c| state.has_begun(*c, self.nodes));
        node.asked &= begun.fold(!0, |asked, c| asked & !bit(c));
        (node.alone, node.readers, node.permits) = Default::default();
        node.waits_for |= there;
        next
    }
}

// What a client does.
impl Model {
    /// What it may decide, from any of the answers that it can have read.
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
            // The first deadline passes. What was not extended may be gone, and who has not done so by then is over.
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

    /// Whether some of the answers are enough, by the crate's own rule.
    fn has_permit(&self, nodes: &[Node], c: usize, most: u32, is_second: bool) -> bool {
        let answered = (0..self.nodes).filter(|n| nodes[*n].granted & bit(c) != 0);
        let answered = answered.fold(0, |all, n| all | bit(n));
        (1..=answered).filter(|read| read & !answered == 0).any(|read| {
            let named = |n: usize| (read & bit(n) != 0).then_some(nodes[n].named[c]);
            let replies: Vec<_> = (0..self.nodes).map(named).collect();
            admits(&replies, is_second || self.flaw == Some(Flaw::OneRound), most)
        })
    }

    /// Released, lost, or never had: what is left of it keeps others out, and nothing else.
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

    /// Whether any node has heard of it.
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

    /// Who had it alone reads, with no moment between.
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
