//! The parameters of one search: the clients, the faults and the rule to remove.

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    Writer,
    Reader,
    Permit,
}

/// The way in which a client asks for the lock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Style {
    /// Tries once, then joins the queue and claims the lock when it is called.
    Claims,
    /// Joins the queue with an offer.
    Offers,
    /// Joins the queue without an offer, and is then paused until it resumes, if it ever does.
    Pauses,
    /// Tries and releases again and again, and never joins the queue.
    Loops,
}

#[derive(Clone, Copy, Debug)]
pub struct Role {
    pub kind: Kind,
    pub style: Style,
}

impl Role {
    pub const fn new(kind: Kind) -> Self {
        Self { kind, style: Style::Claims }
    }

    pub const fn that(self, style: Style) -> Self {
        Self { style, ..self }
    }
}

/// A deviation from the protocol, for which the tests expect a counterexample.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// The queue script takes a key that lists holders for a free one.
    IgnoreHolders,
    /// The queue script writes no reservation into a list of holders.
    NoReservation,
    /// Room beside the called waiters is left open to newcomers.
    SpareRoom,
    /// The queue script calls one reader or permit request at a time.
    CallOne,
    /// A call never lapses.
    NoLapse,
    /// After a lapse, the waiters further back need not respond.
    NoRollCall,
    /// A release does not serve the queue.
    ReleaseDoesNotServe,
    /// A waiter does not track the lock's key.
    NoTracking,
    /// A waiter with others ahead of it waits for a notice, and never checks by itself.
    OnlyFirstChecks,
    /// A waiter behind a list of holders does not renew its reservation.
    NoRenewal,
    /// Each notice postpones that renewal.
    PostponeRenewal,
    /// A notice postpones the renewal that a reply has asked for.
    PostponeRenewalAfterReply,
}

/// The later requests that may pass a waiter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Passing {
    /// Only those that leave room for it.
    Harmless,
    /// Also a reader or permit request, between another waiter's claim and its `leave`.
    DuringClaims,
    Any,
}

#[derive(Clone, Debug)]
pub struct Model {
    /// The clients in ticket order, oldest first.
    pub clients: Vec<Role>,
    /// The number of clients that have arrived at the start, one after another. The others may
    /// arrive in any order.
    pub arrived: usize,
    /// The number of permits, and the maximum number of readers.
    pub limit: u8,
    /// Whether another client's command can run between two commands that were sent in one write.
    pub splits_writes: bool,
    /// The number of waiters that may cancel, disconnect or resume, and of holds that may expire.
    pub faults: u8,
    pub passing: Passing,
    /// The number of ticks in a row for which the oldest live waiter may wait although it fits.
    pub idle_max: Option<u8>,
    pub flaw: Option<Flaw>,
}

impl Model {
    /// Returns a model without faults, in which every property is checked.
    pub fn new(limit: u8, clients: &[Role]) -> Self {
        Self {
            clients: clients.to_vec(),
            arrived: 0,
            limit,
            splits_writes: false,
            faults: 0,
            passing: Passing::DuringClaims,
            idle_max: Some(0),
            flaw: None,
        }
    }

    pub fn with(&self, flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..self.clone() }
    }

    pub fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}
