//! Chooses the local waiter to which a lock is handed off.

use super::Waiters;
use crate::redlock::{
    keys::SharingClass,
    lease::Lease,
    request::Request,
    util::{RequestId, RequestTag, Slab},
};

impl Waiters {
    /// Returns the request that would get `lease` by a handoff.
    ///
    /// That is the first waiter. For a permit or a slot, the waiters whose attempts are in flight
    /// are skipped, because they may be about to get another one. The locker would otherwise never
    /// hold more than it does now.
    #[inline]
    pub(crate) fn successor(
        &self,
        requests: &Slab<Request, RequestTag>,
        lease: &Lease,
    ) -> Option<RequestId> {
        let head = self.next_for(lease);
        if head.is_some() && lease.kind().is_exclusive() {
            return head;
        }
        let (kind, key) = lease.pool()?;
        let queue = self.keys.get(kind, key)?;
        let needs_lease = |id: &RequestId| {
            let request = &requests[*id];
            request.is_idle() || SharingClass::of(request).has_one_place()
        };
        queue.active().find(needs_lease).or_else(|| queue.next_alike())
    }
}
