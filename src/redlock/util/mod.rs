//! Data structures and helpers for the protocol core: slabs, timers, node sets, hashes and random
//! numbers.

pub(crate) mod by_slot;
pub mod hash_slot;
pub mod ids;
pub(crate) mod lazy;
pub mod names;
pub mod nodes;
pub mod random;
pub mod slab;
pub mod timers;

pub(crate) use self::{
    by_slot::BySlot,
    ids::{InquiryId, InquiryTag, LeaseId, LeaseTag, RequestId, RequestTag},
    lazy::Lazy,
    nodes::{NodeId, NodeSet},
    random::TokenSource,
    slab::Slab,
    timers::Timers,
};
