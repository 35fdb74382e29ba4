//! Decides when a caller that flushes or closes a locker has waited enough for its releases.
//!
//! A release is *confirmed* once the nodes that have not acknowledged it are too few to keep the
//! resource from the next holder, or once its keys have expired. The wait then goes on for the other
//! nodes, because a server may discard commands that it has not read when the connection closes. It
//! does so only while they show signs of life. A flush waits in the same way for the nodes that
//! have yet to prepare a held lock for being passed on.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    redlock::{
        engine::Engine,
        lease::{Lease, Phase},
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

/// A wait for the releases that were pending when it began.
///
/// Both lists are checked and shortened only at the back, so that no check scans them.
#[derive(Debug)]
pub struct ReleaseWait {
    deadline: Time,
    /// The releases that may not be confirmed yet.
    unconfirmed: Releases,
    /// The releases that need no confirmation any more, but that some node may still acknowledge.
    lagging: Releases,
    /// When `unconfirmed` became empty.
    confirmed_at: Option<Time>,
    /// How long a node outside the quorum may be silent, unless the node timeout is longer.
    patience: Duration,
}

/// A list of releases. A flush after each lock has few, and must not allocate.
type Releases = SmallVec<LeaseId, 4>;

impl ReleaseWait {
    /// Starts to wait until the releases are confirmed, and acknowledged by every working node.
    ///
    /// A node in backoff may be back, so it is tried once more if there is time.
    pub fn new(now: Time, deadline: Time, engine: &mut Engine) -> Self {
        let timeout = deadline.since(now);
        let unconfirmed = engine.leases.releases().collect::<Releases>();
        if timeout > PATIENCE_MIN {
            let pending = unconfirmed.iter().map(|id| engine.leases.pending_nodes(*id));
            for node in pending.fold(NodeSet::default(), |all, nodes| all | nodes) {
                if !engine.nodes[node].last_error().is_permanent() {
                    engine.nodes[node].skip_backoff(now);
                }
            }
        }
        // Two connect timeouts are enough to detect a dead connection and to replace it.
        let longest = engine.settings.connect_timeout.saturating_mul(2);
        let patience = (timeout / PATIENCE_DIVISOR).min(longest).max(PATIENCE_MIN);
        let unwritten = engine.leases.select(|lease| !unwritten(lease).is_empty());
        let lagging = unwritten.chain(engine.groups.unseparated()).collect();
        Self { deadline, unconfirmed, lagging, confirmed_at: None, patience }
    }

    /// Starts to wait until every node that is connected or connecting has acknowledged the
    /// releases, whether or not that confirms them.
    pub fn lingering(deadline: Time, engine: &Engine) -> Self {
        let lagging = engine.leases.releases().collect();
        let patience = Duration::MAX;
        Self { deadline, unconfirmed: Releases::new(), lagging, confirmed_at: None, patience }
    }

    /// Returns when to call this method again if no input arrives, or `None` if the wait is over.
    pub fn poll(&mut self, now: Time, engine: &Engine) -> Option<Time> {
        let next = self.advance(now, engine)?;
        (now < self.deadline).then(|| next.min(self.deadline))
    }

    /// Returns the number of releases that are not confirmed.
    pub fn unconfirmed(&self, now: Time, engine: &Engine) -> usize {
        self.unconfirmed.iter().filter(|id| unconfirmed_until(now, **id, engine).is_some()).count()
    }

    /// Returns the number of releases that are not confirmed, or that a working node has yet to
    /// acknowledge.
    pub fn pending(&self, now: Time, engine: &Engine) -> usize {
        let is_pending = |id: &&LeaseId| {
            unconfirmed_until(now, **id, engine).is_some()
                || self.awaited_until(now, **id, engine).is_some()
        };
        let is_release =
            |id: &&LeaseId| engine.leases.get(**id).is_some_and(|it| it.phase().is_given_up());
        self.unconfirmed.iter().chain(&self.lagging).filter(is_release).filter(is_pending).count()
    }

    /// Drops the releases that are done. Returns when the next one will be done without any input.
    fn advance(&mut self, now: Time, engine: &Engine) -> Option<Time> {
        while let Some(&id) = self.unconfirmed.last() {
            match unconfirmed_until(now, id, engine) {
                None => self.lagging.extend(self.unconfirmed.pop()),
                until => return until,
            }
        }
        self.confirmed_at.get_or_insert(now);
        loop {
            match self.awaited_until(now, *self.lagging.last()?, engine) {
                None => self.lagging.pop(),
                until => return until,
            };
        }
    }

    /// Returns until when to wait for the nodes that have not acknowledged the release `id`.
    fn awaited_until(&self, now: Time, id: LeaseId, engine: &Engine) -> Option<Time> {
        let (nodes, patience) = match engine.leases.get(id) {
            Some(lease) => (lease.pending_nodes() | unwritten(lease), self.patience_for(lease)),
            None if engine.groups.share(id)?.awaits_separation() => {
                (engine.nodes.ids().collect(), Duration::MAX)
            }
            None => return None,
        };
        let confirmed_at = self.confirmed_at.unwrap_or(now);
        let waits_since = |node: NodeId| match &engine.nodes[node] {
            session if session.is_disconnected() && !session.is_due(now) => None,
            session => Some(session.silent_since().unwrap_or(confirmed_at)),
        };
        let latest = nodes.filter_map(waits_since).max()?;
        // Wait at least `self.patience` after the confirmation. If the quorum was slow too, a node
        // that has been silent for just as long may be about to reply.
        let until = latest.after(patience).max(confirmed_at.after(self.patience));
        (now < until).then_some(until)
    }

    /// Returns how long a node that owes `lease` a reply may be silent.
    fn patience_for(&self, lease: &Lease) -> Duration {
        match lease.phase() {
            // A late acquire or repair could restore the key after the next owner has released it.
            Phase::Detached => Duration::MAX,
            // A distant node that is still connecting needs several round trips to shorten a lock.
            Phase::Held | Phase::Extending { .. } => Duration::MAX,
            _ => self.patience.max(lease.node_timeout()),
        }
    }
}

/// Returns the nodes that have yet to shorten the held `lease`, or to give it its own entry.
fn unwritten(lease: &Lease) -> NodeSet {
    lease.unshortened() | lease.unseparated()
}

/// Returns when the keys of release `id` will have expired, or `None` if the release is confirmed.
fn unconfirmed_until(now: Time, id: LeaseId, engine: &Engine) -> Option<Time> {
    let lease = engine.leases.get(id)?;
    let expiry = lease.keys_expire_by(engine.settings.drift);
    (lease.pending_nodes().count() > engine.nodes.quorum().spare() && now < expiry)
        .then_some(expiry)
}

/// The share of a caller's timeout that a failed minority of the nodes may cost.
const PATIENCE_DIVISOR: u32 = 8;

/// The shortest wait for a node outside the quorum. It equals the default linger time.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
