//! The locks of a trial, with their names and keys.

use super::Scratch;
use crate::{
    config::Config,
    error::NodeError,
    redlock::{
        kind::{COUNTER_SUFFIX, LockKind},
        util::{hash_slot::sibling_key, names},
        wire::queue::{queue_key, release_record_key},
    },
    types::{Fencing, node_report::LockFeature},
};

/// One combination of lock kind and fencing on one master.
pub(super) struct TrialLock {
    pub(super) kind: LockKind,
    pub(super) fencing: Fencing,
    /// The name, or encoded list of names, without the key prefix.
    pub(super) resource: Vec<u8>,
    /// Never empty.
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) is_cluster_mode: bool,
    /// `None` if the trial has not reached a result for this lock.
    pub(super) result: Option<Result<(), NodeError>>,
}

impl TrialLock {
    /// Returns every valid combination, starting with the plain lock and ending with the fenced ones.
    pub(super) fn all(scratch: &Scratch, config: &Config) -> Vec<Self> {
        use LockKind::{AnySlot, Exclusive, MultiResource, Permit, Shared};
        let mode = if config.fencing == Fencing::Off { Fencing::Confirmed } else { config.fencing };
        let plain =
            [Exclusive, Shared, MultiResource, AnySlot, Permit].map(|it| (it, Fencing::Off));
        let fenced = [Exclusive, Shared, MultiResource, AnySlot].map(|it| (it, mode));
        let locks = plain.into_iter().chain(fenced).zip(b'a'..);
        let new = |((kind, fencing), letter)| Self::new(scratch, config, kind, fencing, letter);
        locks.map(new).collect()
    }

    fn new(
        scratch: &Scratch,
        config: &Config,
        kind: LockKind,
        fencing: Fencing,
        letter: u8,
    ) -> Self {
        let Scratch { key, is_cluster_mode } = scratch;
        let is_multi = kind == LockKind::MultiResource;
        // An earlier hash tag in the key takes precedence over this one.
        let tag: &[u8] = if is_multi && *is_cluster_mode { b"{0}" } else { b"" };
        let digits: &[u8] = if is_multi { b"01" } else { b"0" };
        let keys: Vec<_> =
            digits.iter().map(|it| [key, tag, &[b'/', letter, *it]].concat()).collect();
        let mut resource = Vec::new();
        for name in keys.iter().map(|key| &key[config.key_prefix.len()..]) {
            match kind {
                LockKind::MultiResource | LockKind::AnySlot => names::push(&mut resource, &[name]),
                _ => resource.extend_from_slice(name),
            }
        }
        Self { kind, fencing, resource, keys, is_cluster_mode: *is_cluster_mode, result: None }
    }

    /// Returns the features that the lock needs for its kind and for its fencing.
    pub(super) fn features(&self) -> [Option<LockFeature>; 2] {
        let kind = match self.kind {
            LockKind::Exclusive => None,
            LockKind::Shared => Some(LockFeature::Shared),
            LockKind::Permit => Some(LockFeature::Semaphore),
            LockKind::MultiResource => Some(LockFeature::MultiResource),
            LockKind::AnySlot => Some(LockFeature::Slots),
        };
        [kind, (self.fencing != Fencing::Off).then_some(LockFeature::Fencing)]
    }

    /// Returns the lock's keys with their queues, release records and fencing counters.
    pub(super) fn stored_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.keys.iter().flat_map(|key| {
            let counter = match self.fencing {
                Fencing::Off => None,
                _ if self.is_cluster_mode => sibling_key(key, COUNTER_SUFFIX).map(|it| it.to_vec()),
                _ => Some([key, COUNTER_SUFFIX].concat()),
            };
            let queue = queue_key(key, self.is_cluster_mode).map(|it| it.to_vec());
            let record = release_record_key(key, self.is_cluster_mode);
            [key.clone()].into_iter().chain(queue).chain(record).chain(counter)
        })
    }
}
