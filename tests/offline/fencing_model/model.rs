//! The model's parameters, its steps, and the properties that a step can violate.
//!
//! Clients decide with the crate's own [`Fence`] and [`Quorum`], and nodes run the model of the
//! scripts. Two reductions limit the number of states without losing any behaviour:
//!
//! - A lost message stays in flight forever. There is no step for a loss, a timeout, or a message
//!   that changes neither the node nor the client.
//! - A reply is read only when the client acts on it, because reading it earlier changes nothing.
//!
//! Every step is therefore significant, and an attempt begins when its first acquire runs.

use quorlock::{
    Fencing,
    internal::{
        ids::{LeaseId, LeaseTag},
        nodes::{NodeId, NodeSet},
        quorum::Quorum,
        slab::Slab,
    },
};

use crate::fencing_model::state::{ATTEMPTS, Acquire, Attempt, Lane, NODES, Node, Phase, State};

#[derive(Clone, Debug)]
pub struct Model {
    pub fencing: Fencing,
    pub attempts: usize,
    /// The highest initial counter value. Each node starts at any value up to this.
    pub leftover: u8,
    /// The maximum number of node failures.
    pub failures: u8,
    pub failure: Failure,
    pub flaw: Option<Flaw>,
    /// The number of attempts that request a shared lock.
    pub readers: usize,
    /// The number of tokens that each attempt reserves for handoffs, ending with the one that it
    /// takes.
    pub holders: u8,
    /// Whether a counter may advance by two, as it can for a multi-resource lock.
    pub jumps: bool,
    /// Whether held locks are repaired, and late nodes join them.
    pub repairs: bool,
    /// If set, all counters start as missing or from another run. Such a counter resumes up to this
    /// far above the node's own highest count, so nodes can agree, as they do on a proposed start.
    /// Otherwise it resumes above all counts.
    pub spread: Option<u8>,
    /// Whether clients may raise any existing counter to a granted count, without holding the key.
    pub converges: bool,
    /// Whether nodes cannot tell their run, so that every grant consults the clock and no
    /// confirmation compares runs.
    pub unknown_run: bool,
    /// Whether only one node is configured, whose grant is the token in either mode.
    pub single: bool,
    /// The lease ID used in all commands.
    pub lease: LeaseId,
    /// Whether state reduction is on, which drops details that can no longer matter.
    pub forgets: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The node restarts with the data that it had persisted, and reseeds its counter from its
    /// clock.
    Restart,
    /// The node restarts with the key and counter of any earlier acquire.
    Rewind,
    /// The counter expires or is deleted, and the key stays.
    Expiry,
    /// The node loses its last acquire without a detectable restart.
    LostIncrement,
    /// The node loses all data without a detectable restart.
    LostCounter,
}

/// A deliberate protocol bug, which shows that a rule is necessary.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// All nodes are sent the confirmation, and any that has the key counts, whatever its counter.
    AnyAck,
    /// All nodes are sent the confirmation, and any whose counter matches exactly counts.
    LateGrants,
    /// Any member of the round counts, whatever its counter.
    AnyAckOfMembers,
    /// A confirmation from an earlier round counts for the current one if the number is the same.
    EarlierRound,
    /// An extension counts every node that has the key.
    ExtendAnywhere,
    /// A node confirms a token although it has restarted since the acquire.
    ConfirmRestarted,
    /// Scripts on a restarted node get the previous run ID, as they would through a proxy.
    ToldEarlierRun,
    /// A repaired node counts for extensions immediately.
    RepairedStands,
    /// A node that got the key during an extension counts as soon as that extension succeeds.
    JoinedMeanwhile,
    /// A shared acquire does not increment the counter, even for the first reader.
    UncountedReader,
    /// A repair is sent while an earlier command that sets the key may still run.
    RepairedAgain,
    /// A convergence marks the counter as belonging to the current run.
    ConvergenceWritesRun,
}

/// A bit set of violated properties.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
pub struct Broken(u8);

impl Broken {
    /// No two attempts take the same token, unless both are readers.
    pub const UNIQUE: Self = Self(1);
    /// A token taken before another attempt starts is lower than that attempt's token.
    pub const REAL_TIME: Self = Self(2);
    /// Tokens are ordered like the instants at which their attempts held the key on a quorum.
    pub const INSTANTS: Self = Self(4);
    /// No higher token is taken while a quorum of the nodes that count for a lock still has its
    /// key.
    pub const EXTENSION: Self = Self(8);
    pub const ALL: Self = Self(15);

    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn when(self, broken: bool) -> Self {
        if broken { self } else { Self::default() }
    }
}

impl std::fmt::Debug for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, name) in ["U", "R", "T", "E"].into_iter().enumerate() {
            if self.0 & (1 << i) != 0 {
                f.write_str(name)?;
            }
        }
        Ok(())
    }
}

/// A transition: the step, the resulting state and the properties that it violates.
#[derive(Debug)]
pub struct Next {
    pub step: Step,
    pub state: State,
    pub broken: Broken,
}

/// One step of the model. Attempts and nodes are identified by their indices.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    Acquire {
        attempt: usize,
        node: usize,
        count: u8,
    },
    /// A key disappears through expiry, release or eviction.
    KeyVanishes {
        attempt: usize,
        node: usize,
    },
    Propose {
        attempt: usize,
        number: u8,
        to: NodeSet,
    },
    Confirm {
        attempt: usize,
        node: usize,
        count: u8,
    },
    /// A node runs the confirmation of an earlier round.
    StaleConfirm {
        attempt: usize,
        node: usize,
        count: u8,
    },
    Converge {
        node: usize,
        count: u8,
    },
    TakeAtOnce {
        attempt: usize,
        token: u8,
        read: NodeSet,
    },
    Take {
        attempt: usize,
        token: u8,
        by: NodeSet,
    },
    Fail {
        node: usize,
        how: Failure,
        key_stays: bool,
    },
    /// An acquire finds another attempt's key.
    Refuse {
        attempt: usize,
        node: usize,
    },
    BeginExtension {
        attempt: usize,
    },
    Extend {
        attempt: usize,
        node: usize,
    },
    Extended {
        attempt: usize,
        by: NodeSet,
    },
    Repair {
        attempt: usize,
        node: usize,
    },
}

impl Step {
    /// Returns the number of replies that the client reads in this step.
    pub fn reads(self) -> usize {
        match self {
            Self::Propose { to, .. } => to.len() as usize,
            Self::TakeAtOnce { read, .. } => read.len() as usize,
            Self::Take { by, .. } => by.len() as usize,
            _ => 0,
        }
    }
}

impl Model {
    pub fn new(fencing: Fencing, attempts: usize) -> Self {
        Self {
            fencing,
            attempts,
            leftover: 0,
            failures: 0,
            failure: Failure::Restart,
            flaw: None,
            readers: 0,
            holders: 1,
            jumps: false,
            repairs: false,
            spread: None,
            converges: false,
            unknown_run: false,
            single: false,
            lease: Slab::<(), LeaseTag>::new().allocate().0,
            forgets: true,
        }
    }

    pub fn initial(&self) -> Vec<State> {
        let mut attempts = [Attempt::ABSENT; ATTEMPTS];
        attempts[..self.attempts].fill(Attempt::default());
        attempts[..self.readers].iter_mut().for_each(|attempt| attempt.reads = true);
        if self.single {
            attempts.iter_mut().for_each(|it| it.lanes[1..].fill(Attempt::ABSENT.lanes[0]));
        }
        let node = |count| Node { count, restarted: self.spread.is_some(), lost: 0 };
        let counts = 0..=self.leftover;
        let mut states = Vec::new();
        for first in counts {
            for second in first..=self.leftover {
                for third in second..=self.leftover {
                    let nodes = [node(first), node(second), node(third)];
                    states.push(State { nodes, attempts, failures: self.failures });
                }
            }
        }
        states
    }

    pub fn successors(&self, state: &State, found: &mut Vec<Next>) {
        found.clear();
        for a in 0..ATTEMPTS {
            for n in 0..NODES {
                self.acquire(state, a, n, found);
                self.confirm(state, a, n, found);
                self.confirm_late(state, a, n, found);
                self.vanish(state, a, n, found);
            }
            for members in sets() {
                self.decide(state, a, members, found);
            }
            self.take(state, a, found);
            self.hold(state, a, found);
        }
        for n in 0..NODES {
            self.converge(state, n, found);
            self.fail(state, n, found);
        }
    }

    pub fn quorum(&self) -> Quorum {
        Quorum::of(if self.single { 1 } else { NODES as u8 })
    }
}

pub fn granted(lane: &Lane) -> Option<u8> {
    match lane.acquire {
        Acquire::Granted(count) => Some(count),
        Acquire::Sent | Acquire::Done => None,
    }
}

impl State {
    /// If no command of attempt `a` has run yet, records the highest token so far, which it must
    /// exceed.
    pub fn begins(&mut self, a: usize, is_single: bool) {
        // Readers may share a token.
        let reads = self.attempts[a].reads;
        let others = self.attempts.iter().filter(|other| !(reads && other.reads));
        let taken = others.filter_map(Attempt::token).max().unwrap_or(0);
        let attempt = &mut self.attempts[a];
        let begins = is_single || attempt.lanes.iter().all(|lane| lane.acquire == Acquire::Sent);
        if begins && attempt.phase == Phase::Claiming {
            attempt.floor = taken;
        }
    }
}

pub fn tokens(state: &State) -> impl Iterator<Item = u8> {
    state.attempts.iter().filter_map(Attempt::token)
}

pub fn ids() -> impl ExactSizeIterator<Item = NodeId> {
    NodeId::all(NODES as u8)
}

/// Returns the nodes whose lanes satisfy `is`.
pub fn set(attempt: &Attempt, is: impl Fn(&Lane) -> bool) -> NodeSet {
    ids().zip(&attempt.lanes).filter(|(_, lane)| is(lane)).map(|(id, _)| id).collect()
}

/// Returns all subsets of the nodes.
fn sets() -> impl Iterator<Item = NodeSet> {
    (0..1_u8 << NODES).map(|bits| ids().filter(|id| bits & (1 << id.index()) != 0).collect())
}

pub fn small(count: impl TryInto<u8>) -> u8 {
    count.try_into().ok().expect("a small number")
}
