//! The queues of this locker's waiting requests, one per key.
//!
//! Only the head of a queue talks to the nodes, so a thousand local waiters cost them no more than
//! one.

use std::collections::BTreeMap;

use crate::redlock::{
    kind::LockKind,
    util::{BySlot, RequestId},
};

/// The queues of this process's waiting lock requests, by key. Each is a doubly linked list, so
/// that a request can be removed without a search.
#[derive(Debug, Default)]
pub(super) struct LocalQueues {
    by_key: BTreeMap<Vec<u8>, Queue>,
    /// Key buffers of removed queues, kept so that creating a queue usually needs no new buffer.
    buffers: Vec<Vec<u8>>,
    /// The number of queues whose requests involve several keys. Such a request needs either all of
    /// the keys (`MultiResource`) or any one of them (`AnySlot`). Its queue is stored under an
    /// encoded list of the keys.
    multi_key_count: usize,
    /// The previous and next request of each queued request, indexed by the request's slab slot.
    links: BySlot<Links>,
}

/// The two ends of one wait queue.
#[derive(Debug)]
pub(super) struct Queue {
    kind: LockKind,
    head: RequestId,
    last: RequestId,
}

#[derive(Clone, Copy, Debug, Default)]
struct Links {
    previous: Option<RequestId>,
    next: Option<RequestId>,
}

impl LocalQueues {
    /// Appends a request to the queue for `key`, and returns whether it is the head.
    ///
    /// The bytes of `key` can be one key or an encoded list of keys, depending on `kind`. If they
    /// mean something else to the requests already queued, returns `None` without queueing the
    /// request. See [`is_for`](Queue::is_for).
    pub(super) fn join(&mut self, kind: LockKind, key: &[u8], id: RequestId) -> Option<bool> {
        let Some(queue) = self.by_key.get_mut(key) else {
            self.multi_key_count += usize::from(kind.has_many_keys());
            let mut buffer = self.buffers.pop().unwrap_or_default();
            buffer.extend_from_slice(key);
            self.by_key.insert(buffer, Queue { kind, head: id, last: id });
            return Some(true);
        };
        if !queue.is_for(kind) {
            return None;
        }
        let previous = std::mem::replace(&mut queue.last, id);
        self.links_of(previous).next = Some(id);
        self.links_of(id).previous = Some(previous);
        Some(false)
    }

    /// Removes a request from its queue. If it was the head, returns the new head.
    pub(super) fn leave(&mut self, key: &[u8], id: RequestId) -> Option<RequestId> {
        let Links { previous, next } = std::mem::take(self.links_of(id));
        if let Some(previous) = previous {
            self.links_of(previous).next = next;
        }
        if let Some(next) = next {
            self.links_of(next).previous = previous;
        }
        match (previous, next) {
            (None, None) => self.remove(key),
            (None, Some(head)) => self.by_key.get_mut(key)?.head = head,
            (Some(last), None) => self.by_key.get_mut(key)?.last = last,
            (Some(_), Some(_)) => {}
        }
        next.filter(|_| previous.is_none())
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((mut buffer, queue)) = self.by_key.remove_entry(key) {
            self.multi_key_count -= usize::from(queue.kind.has_many_keys());
            if self.buffers.len() < BUFFERS_MAX {
                buffer.clear();
                self.buffers.push(buffer);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Queue> {
        self.by_key.get(key)
    }

    /// Iterates over the first request of each queue that waits on several keys. Such a request
    /// needs either all of the keys (`MultiResource`) or any one of them (`AnySlot`).
    pub(super) fn multi_key_heads(&self) -> impl Iterator<Item = RequestId> {
        let queues = Some(&self.by_key).filter(|_| self.multi_key_count > 0).into_iter().flatten();
        queues.filter(|(_, queue)| queue.kind.has_many_keys()).map(|(_, queue)| queue.head())
    }

    pub(super) fn heads(&self) -> impl Iterator<Item = RequestId> {
        self.by_key.values().map(Queue::head)
    }

    fn links_of(&mut self, id: RequestId) -> &mut Links {
        self.links.at(id.slot())
    }
}

impl Queue {
    pub(super) fn head(&self) -> RequestId {
        self.head
    }

    /// Returns `true` if a request of `kind` can join this queue.
    ///
    /// A queue is stored under a byte string, whose meaning depends on the lock kind. It can be one
    /// key, a list of keys that are all needed, or a list of keys of which any one is enough. The
    /// string must mean the same for `kind` as for the queued requests.
    pub(super) fn is_for(&self, kind: LockKind) -> bool {
        let encoding = |kind| match kind {
            LockKind::MultiResource => 1,
            LockKind::AnySlot => 2,
            _ => 0,
        };
        encoding(self.kind) == encoding(kind)
    }
}

/// The limit on spare key buffers, which bounds the memory kept after a burst of waiters.
const BUFFERS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::util::{RequestTag, Slab, ids::COMPARISONS};

    /// Many requests can time out together, wherever they are in the queue, so removing one must
    /// not take a search.
    #[test]
    fn leaving_does_not_search_the_queue() {
        let mut slab = Slab::<(), RequestTag>::new();
        let ids: Vec<_> = (0..1000).map(|_| slab.claim().0).collect();
        let mut queues = LocalQueues::default();
        let heads = ids
            .iter()
            .filter(|id| queues.join(LockKind::Exclusive, b"k", **id) == Some(true))
            .count();
        assert_eq!(heads, 1);
        COMPARISONS.set(0);
        let (first, rest) = ids.split_first().unwrap();
        assert!(rest.iter().rev().all(|id| queues.leave(b"k", *id).is_none()));
        assert!(COMPARISONS.get() <= rest.len(), "{} comparisons", COMPARISONS.get());
        assert_eq!(queues.get(b"k").unwrap().head(), *first);
    }

    #[test]
    fn queue_has_a_head_until_it_is_empty() {
        let mut slab = Slab::<(), RequestTag>::new();
        let ids: Vec<_> = (0..3).map(|_| slab.claim().0).collect();
        let mut queues = LocalQueues::default();
        assert_eq!(queues.join(LockKind::Exclusive, b"k", ids[0]), Some(true));
        assert_eq!(queues.join(LockKind::Exclusive, b"k", ids[1]), Some(false));
        assert_eq!(queues.join(LockKind::Exclusive, b"k", ids[2]), Some(false));
        assert_eq!(queues.leave(b"k", ids[1]), None, "not the head");
        assert_eq!(queues.leave(b"k", ids[0]), Some(ids[2]));
        assert_eq!(queues.leave(b"k", ids[2]), None);
        assert!(queues.get(b"k").is_none());
        assert_eq!(queues.join(LockKind::Exclusive, b"k", ids[1]), Some(true));
    }
}
