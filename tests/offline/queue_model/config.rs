//! The parameters of one search: the clients, the faults, the bounds and the rule to remove.

use quorlock::Fencing;

use crate::queue_model::state::NODES;

/// The way in which a client asks for the lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    /// Joins the queue with an offer.
    Offers,
    /// Joins the queue without an offer, and claims the lock when a node calls it.
    Claims,
    /// Makes one attempt as a plain Redlock client, and does not know the queue.
    Plain,
}

/// One client's behavior and bounds. Each client makes one request.
#[derive(Clone, Copy, Debug)]
pub struct Role {
    pub style: Style,
    /// The nodes that the client can reach.
    pub reaches: [bool; NODES],
    /// Whether the client's messages can be delayed.
    pub is_slow: bool,
    /// The number of lock tokens that the client may use.
    pub tokens: u8,
    /// The number of `join` rounds that the client may send without a new token.
    pub refreshes: u8,
    pub extensions: u8,
    pub repairs: u8,
    /// Whether the client may stop waiting at any time.
    pub cancels: bool,
}

impl Role {
    pub const fn new(style: Style) -> Self {
        Self {
            style,
            reaches: [true; NODES],
            is_slow: true,
            tokens: 1,
            refreshes: 0,
            extensions: 0,
            repairs: 0,
            cancels: false,
        }
    }

    /// Returns `true` if this client's releases serve the queue.
    pub fn serves(&self) -> bool {
        self.style != Style::Plain
    }

    /// Makes `node` unreachable for this client.
    pub const fn without(mut self, node: usize) -> Self {
        self.reaches[node] = false;
        self
    }

    /// Delivers this client's messages without delay.
    pub const fn prompt(self) -> Self {
        Self { is_slow: false, ..self }
    }
}

/// The behavior of the clients that the model does not track individually.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Others {
    None,
    /// Another client holds every node at the start. It releases each one and serves its queue.
    ReleaseOnce,
    /// Other clients take a free node, release it and serve its queue at any time. A release
    /// without serving stands for an expiry, or for a client that does not know the queue.
    Arbitrary,
}

/// The data that a node has after a restart. It always loses the lock's key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Restart {
    Empty,
    /// The current queue.
    WithQueue,
    /// The queue from before the node's latest grant, which still has the granted offer.
    WithOldQueue,
}

/// A deviation from the protocol, for which the tests expect or rule out a counterexample.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// Validity counts from the arrival of the grant.
    ValidityFromArrival,
    /// Validity counts from the latest round, even if the grant names an earlier one.
    ValidityFromLatestRound,
    /// Validity is that of the grant that was read last, not the minimum over all grants.
    ValidityFromLastGrant,
    /// A refresh restarts the validity although a grant was already counted.
    RefreshMovesStart,
    /// A grant counts for the current token, whichever token it names.
    AnyToken,
    /// Every `join` may create an offer.
    AlwaysNew,
    /// After a reconnect, a waiter keeps its token, and offers it again if it is "not stored".
    OfferAgainAfterReconnect,
    /// A grant counts towards the first quorum on a connection that did not carry the offer.
    CountOnNewConnection,
    /// A grant counts although its node is quarantined.
    CountQuarantined,
    /// A late grant counts although a repair is on its way to the same node.
    CountGrantDuringRepair,
    /// A node grants an offer of any age.
    NeverStale,
    /// A waiter that yields joins again with the same token.
    KeepToken,
    /// A fenced lock takes the highest count of a quorum of grants without confirming it.
    SkipConfirmation,
    /// The grant of an offer does not advance the fencing counter.
    GrantKeepsCounter,
    /// The release with which a waiter yields serves the queue, before the waiter's `join`.
    ServeOnYield,
    /// A waiter ignores the `yield` notice.
    IgnoreYield,
    /// A waiter that holds a minority yields only to an older ticket.
    NoMinorityTimeout,
    /// A waiter ignores a grant whose round it no longer remembers, and does not yield that node.
    IgnoreOldGrant,
    /// After a reconnect, a release is sent again without the `join` or `leave` that followed it.
    ResendReleaseAlone,
    /// A pushed grant for an abandoned token is not released.
    KeepOrphanGrant,
}

#[derive(Clone, Debug)]
pub struct Model {
    /// The clients in ticket order, oldest first. They may start in any order.
    pub clients: Vec<Role>,
    pub others: Others,
    /// The number of channels that may lag at the same time. A channel is one direction of a
    /// connection. All other channels deliver at once, in a fixed order.
    pub lagging: usize,
    /// Whether another client's command can run between two commands that were sent in one write.
    pub splits_writes: bool,
    /// The TTL in ticks of the logical clock. An offer is fresh for just as long.
    pub ttl: u8,
    /// Whether time passes.
    pub ticks: bool,
    pub fencing: Fencing,
    /// The initial fencing counters.
    pub counters: [u8; NODES],
    /// The number of connections that may break.
    pub disconnects: u8,
    /// The number of times that an offer may go stale, or an entry be dropped, at any moment.
    pub lapses: u8,
    /// The number of keys that may vanish early. Only the fencing properties survive that.
    pub key_losses: u8,
    /// The kind of the single restart that may happen.
    pub restart: Option<Restart>,
    /// Whether to check for deadlocks. Lost commands then never run, because a lost acquire or
    /// offer that runs after its release can block a node for one TTL.
    pub checks_progress: bool,
    /// Whether to check that nobody overtakes client 0. That holds only without faults.
    pub checks_order: bool,
    pub flaws: Vec<Flaw>,
}

impl Model {
    /// The value of [`Self::lagging`] that allows every order of events.
    pub const ALL: usize = usize::MAX;

    pub fn new(clients: &[Role]) -> Self {
        Self {
            clients: clients.to_vec(),
            others: Others::None,
            lagging: Self::ALL,
            splits_writes: true,
            ttl: 1,
            ticks: false,
            fencing: Fencing::Off,
            counters: [0; NODES],
            disconnects: 0,
            lapses: 0,
            key_losses: 0,
            restart: None,
            checks_progress: false,
            checks_order: false,
            flaws: Vec::new(),
        }
    }

    pub fn with(&self, flaw: Flaw) -> Self {
        let mut model = self.clone();
        model.flaws.push(flaw);
        model
    }

    pub fn has(&self, flaw: Flaw) -> bool {
        !self.flaws.is_empty() && self.flaws.contains(&flaw)
    }
}
