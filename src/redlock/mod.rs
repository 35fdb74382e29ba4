//! The Redlock protocol as a state machine without I/O.
//!
//! Nothing here uses a clock, socket, thread, mutex or global. The caller passes in the time and
//! the received bytes, and polls for bytes to write and for the next timeout. A simulator can
//! therefore inject any fault at any moment. [`engine`] is the entry point.
//!
//! Items are `pub` so that the `internals` feature can export them to tests, benchmarks and fuzz
//! targets. They are not part of the crate's API.
//!
//! # Glossary
//!
//! ## Nodes
//!
//! - **Node**: one voter in the quorum. It is a single server, a master that sentinels monitor, or
//!   a whole Redis Cluster (a *cluster node*).
//! - **Session**: the engine's connection to one node, with the commands that await replies.
//! - **Distance**: the shortest recent round-trip time to a node.
//! - **Quarantine**: the period after a restart or failover in which this client takes no new locks
//!   from a server, because the server may have lost earlier ones. A *start-up quarantine* is the
//!   limited one of a young server that the client meets for the first time.
//! - **Marker**: the *failover marker*, a key that records since when a server has been the master.
//! - **Slot record**: a key on each cluster master that lists the hash slots that clients have seen
//!   there, with the failovers that may have affected them.
//! - **Probe**: in a cluster, a pipeline that detects failovers by reading a master's role,
//!   failover marker, clock and slot record. In a handshake, a test of an ACL permission.
//!
//! ## Acquiring
//!
//! - **Request**: a caller's demand for a lock, which makes attempts until it succeeds or its time
//!   is up. A *try* is a request for a new lock that has no time to wait.
//! - **Attempt**: one bid for a quorum, with one lock token.
//! - **Lease**: the engine's record of one lock token, from the attempt through the held lock to
//!   the pending release. A failed attempt has a lease too.
//! - **Round**: one sending of a command to the nodes, and their replies. Leases, offers and
//!   inquiries all have rounds. The *confirmation round* is the second round of an acquire, in
//!   which the granting nodes confirm a fencing token or a semaphore permit.
//! - **Vote**: one node's result in a round: a grant, a refusal or a failure.
//! - **Tie**: a split vote between simultaneous tries, which `rules/tie.rs` resolves. The try
//!   that keeps its grants and asks again is the tie's *leader*.
//! - **Adoption**: taking over a lock that another process acquired, by extending it with the same
//!   lock token.
//! - **Slot**: one of several numbered exclusive locks, any of which satisfies a `slots` request.
//!   The word also means a hash slot in cluster code, and a position in a slab.
//!
//! ## Waiting
//!
//! - **Waiter**: a request that waits for a lock. Each node orders the waiters of all clients in a
//!   *wait queue*. A *local waiter* belongs to this engine, and is in the *local queue* of its key.
//! - **Entry**: one client's item in a list on a node: a wait queue, or the holders of a lock.
//! - **Ticket**: a waiter's rank, which is the same in the wait queues of all nodes. Lower tickets
//!   are served first.
//! - **Check**: the queries that a waiter sends between attempts, one per key to each node.
//! - **Rejoin**: a check that leaves an absent key alone, because its holder may write it back.
//! - **Offer**: a lock token that a waiter leaves in the wait queues, so that the nodes can grant
//!   it the lock as part of the previous holder's release.
//! - **Called waiter**: a waiter whose turn has come, and for which a node briefly reserves the lock.
//! - **Claim**: the command by which a waiter takes its turn if no offer was used.
//! - **Throttled request**: a waiter that stays out of the wait queues because the nodes are
//!   overloaded.
//! - **Inquiry**: the reads that find out whether a key is locked, without taking the lock or
//!   joining its queue. All callers that query one key share an inquiry.
//!
//! ## Holding and releasing
//!
//! - **Repair**: writing a held lock to a node that lacks it. That node votes only after a later
//!   extension has succeeded.
//! - **Write-back**: the immediate repair of a key that has *vanished* from a node before its
//!   expiry. A *defending* lease does this for a guard that is lost but not yet dropped.
//! - **Stamp**: a random number in a lock's value, without which no extension lowers the expiry.
//! - **Watch**: a holder's tracking of its lock and the lock's wait queues, to learn of deletions
//!   and waiters.
//! - **Handoff**: passing a held lock to a local waiter without contacting any node. The lease
//!   keeps its lock token and gets a new ID.
//! - **Idle lease**: a lease whose holder has released it, but whose keys stay on the nodes for a
//!   later handoff. It is watched, and extended only to give a late node its vote.
//! - **Group**: local readers, its *members*, that share the entry of one lease, its *host*.
//! - **Recall**: a sign of another client, such as a change of the wait queue, that ends an idle
//!   lease and limits further handoffs.
//! - **Detach**: to stop extending a lock without releasing it, so that another process can adopt
//!   it.
//! - **Given-up lease**: the lease of a lock that is being released on the nodes, of a failed
//!   attempt that is being undone, or of a detached lock. It remains while it awaits replies.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs, clippy::new_without_default)]

pub mod cluster;
pub(crate) mod connection;
pub mod engine;
mod keys;
pub mod kind;
pub mod lease;
mod quarantines;
pub mod quorum;
pub mod request;
pub(crate) mod rules;
mod settings;
pub(crate) mod util;
mod wait;
pub(crate) mod wire;
