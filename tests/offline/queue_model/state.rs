//! The state of the nodes, the clients and the messages between them.
//!
//! Times are stored as the ticks that remain, so the state space is finite without a time limit.

use quorlock::internal::{
    nodes::{NodeId, NodeSet},
    quorum::Quorum,
};

use crate::{
    queue_model::{
        config::{Model, Others},
        fifo::Fifo,
        properties::Violation,
    },
    search::Fingerprint,
};

pub const NODES: usize = 3;
pub const CLIENTS_MAX: usize = 3;

/// A lock token. Each client numbers its tokens from 1.
pub type Token = u8;

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Key {
    #[default]
    Free,
    /// The queue has reserved the key for the waiter that it called.
    Reserved,
    /// One of the [`Others`] holds the key.
    Foreign,
    Held {
        client: u8,
        token: Token,
        ticks: u8,
    },
}

#[derive(Clone, Copy, Debug, Hash)]
pub struct StoredOffer {
    pub token: Token,
    pub round: u8,
    /// The ticks for which the offer stays fresh.
    pub fresh: u8,
}

#[derive(Clone, Copy, Debug, Hash)]
pub struct Entry {
    pub offer: Option<StoredOffer>,
    pub is_called: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Command {
    /// `join` without an offer.
    Join,
    Offer {
        token: Token,
        round: u8,
        is_new: bool,
    },
    Claim {
        token: Token,
    },
    #[default]
    Leave,
    Acquire {
        token: Token,
    },
    Confirm {
        token: Token,
        round: u8,
        number: u8,
    },
    Extend {
        token: Token,
        round: u8,
    },
    Repair {
        token: Token,
        number: u8,
    },
    /// If `serves` is set, a release that deletes the key also serves the queue.
    Release {
        token: Token,
        serves: bool,
    },
}

/// A reply or a push. The model omits those that no client acts on.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Notice {
    /// The node has written `token` to the key because of an offer or an acquire.
    Grant {
        token: Token,
        round: u8,
        count: u8,
        is_pushed: bool,
    },
    /// The reply to a `join` whose offer the node neither granted nor stored.
    NotStored {
        token: Token,
        round: u8,
    },
    /// The reply to an acquire that failed.
    Refused {
        token: Token,
    },
    Turn {
        is_pushed: bool,
    },
    Yield {
        token: Token,
    },
    /// The lock's key was deleted, or the node asks the waiter to join again.
    #[default]
    Changed,
    /// The reply to a confirmation. `count` is zero if the node lacks the token.
    Confirmed {
        token: Token,
        round: u8,
        count: u8,
    },
    Extended {
        round: u8,
        has_key: bool,
    },
    Repaired,
}

/// The client's knowledge of what a node has done with its current token.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Status {
    /// The node has neither stored nor granted the token, so a `join` may create an offer.
    #[default]
    New,
    /// The node was sent the token in this round, and may still grant it.
    Sent(u8),
    /// The connection that carried the token has broken.
    Disconnected,
    /// The node has granted the token, but the grant does not count.
    Uncounted,
    Denied,
    Repairing,
    /// The node has the key, but cannot vote on extensions yet.
    Late,
    /// The node was `Late` when the current extension began.
    Joining,
    /// The node's grant counts, and so do its votes on extensions.
    Granted,
}

/// One client's view of one node.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct View {
    pub status: Status,
    /// The fencing counter in the node's grant.
    pub count: u8,
    /// Whether the node was sent the current confirmation round.
    pub is_member: bool,
    /// Whether the node has voted for the current confirmation or extension.
    pub has_voted: bool,
    /// Whether the node has called the waiter since its latest `join`.
    pub is_turn: bool,
}

/// The connection between one client and one node.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Link {
    pub is_reachable: bool,
    /// The commands in flight, each with a flag that the next one must run directly after it.
    pub commands: Fifo<(Command, bool)>,
    pub notices: Fifo<Notice>,
    /// The commands of a broken connection, which run later or never.
    pub lost: Fifo<(Command, bool)>,
    /// Whether the commands and the notices lag, and so wait for a step of their own.
    pub lags: [bool; 2],
    pub view: View,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Server {
    pub key: Key,
    /// The entries by client, which is also ticket order.
    pub queue: [Option<Entry>; CLIENTS_MAX],
    /// The client and token that last got the key through the queue.
    pub heading: Option<(u8, Token)>,
    pub counter: u8,
    /// The ticks until the quarantine ends.
    pub quarantine: u8,
    /// The entry that the latest grant removed, if a restart can bring it back.
    pub granted_entry: Option<(u8, Entry)>,
    /// Whether the node has run a `join` of client 0. Only the properties use it.
    pub has_seen_oldest: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Node {
    pub server: Server,
    pub links: [Link; CLIENTS_MAX],
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Phase {
    #[default]
    Idle,
    /// The client is in the queue without an offer.
    Parked,
    Offering,
    /// The client has sent an ordinary acquire.
    Acquiring,
    Confirming,
    Held,
    Extending,
    Done,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Client {
    pub phase: Phase,
    pub token: Token,
    /// The number of the latest `join` round of this token.
    pub round: u8,
    /// The number of the latest confirmation or extension round.
    pub vote_round: u8,
    /// The validity that remains from the send times of the current and the previous `join` round.
    pub round_validity: [u8; 2],
    /// The remaining validity of the counted grants or of the held lock.
    pub validity: u8,
    /// The validity that the current extension gives if it succeeds.
    pub extended_validity: u8,
    /// The proposed fencing token, which is final once `has_won` is set.
    pub number: u8,
    pub has_won: bool,
    pub must_yield: bool,
    /// Whether a notice has given the waiter a reason to send `join`.
    pub is_woken: bool,
    /// Whether a node has pushed a call since the waiter's latest `join`.
    pub is_called: bool,
    pub tokens_used: u8,
    pub refreshes_used: u8,
    pub extensions_used: u8,
    pub repairs_used: u8,
    pub history: History,
}

/// Facts about a client's past that only the properties use.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct History {
    /// The highest fencing token that had been taken when the current lock token was created.
    pub floor: u8,
    /// A bit for each client whose latest confirmation round began before this client's.
    pub proposed_after: u8,
    /// Whether a higher fencing token had been taken when the current extension began.
    pub is_superseded: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct FaultsLeft {
    pub disconnects: u8,
    pub lapses: u8,
    pub key_losses: u8,
    pub can_restart: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct State {
    pub nodes: [Node; NODES],
    pub clients: [Client; CLIENTS_MAX],
    pub faults: FaultsLeft,
    /// The property that the step into this state has violated.
    pub violation: Option<Violation>,
}

impl State {
    /// Returns a hash that is the same for states that differ only in the order of their nodes.
    pub fn fingerprint(&self, model: &Model) -> u128 {
        let clients = model.clients.len();
        let mut sum = 0_u128;
        for node in &self.nodes {
            sum = sum.wrapping_add(Fingerprint::of(&(node.server, &node.links[..clients])));
        }
        sum ^ Fingerprint::of(&(&self.clients[..clients], self.faults, self.violation))
    }

    pub fn initial(model: &Model) -> Self {
        let Model { disconnects, lapses, key_losses, .. } = *model;
        let can_restart = model.restart.is_some();
        let faults = FaultsLeft { disconnects, lapses, key_losses, can_restart };
        let mut state = Self { faults, ..Self::default() };
        for (n, node) in state.nodes.iter_mut().enumerate() {
            node.server.counter = model.counters[n];
            if model.others == Others::ReleaseOnce {
                node.server.key = Key::Foreign;
            }
            for (link, role) in node.links.iter_mut().zip(&model.clients) {
                link.is_reachable = role.reaches[n];
            }
        }
        state
    }

    pub fn view(&mut self, c: usize, n: usize) -> &mut View {
        &mut self.nodes[n].links[c].view
    }

    /// Returns the nodes for which client `c`'s view satisfies `is_wanted`.
    pub fn select(&self, c: usize, is_wanted: impl Fn(&View) -> bool) -> NodeSet {
        let mut set = NodeSet::default();
        for (n, node) in self.nodes.iter().enumerate() {
            if is_wanted(&node.links[c].view) {
                set.insert(id(n));
            }
        }
        set
    }

    /// Returns the nodes whose grants count for client `c`.
    pub fn granted(&self, c: usize) -> NodeSet {
        self.select(c, |view| matches!(view.status, Status::Granted))
    }
}

impl Client {
    pub fn is_holder(&self) -> bool {
        matches!(self.phase, Phase::Held | Phase::Extending)
    }

    /// Returns `true` if the client has asked for the lock, and has neither got it nor stopped.
    pub fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Parked | Phase::Offering | Phase::Acquiring | Phase::Confirming)
    }

    /// Returns `true` if `token` belongs to the client's open lease.
    pub fn owns(&self, token: Token) -> bool {
        token == self.token && !matches!(self.phase, Phase::Idle | Phase::Parked | Phase::Done)
    }
}

pub fn id(n: usize) -> NodeId {
    NodeId::at(n).unwrap()
}

pub fn quorum() -> Quorum {
    Quorum::of(NODES as u8)
}
