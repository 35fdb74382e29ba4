//! Who holds a lock and wants to know of it, as the core has them.

use std::{collections::VecDeque, sync::Arc};

use super::{completion::Promise, held::Held, message::Extended};
use crate::{
    error::{ExtendError, LostReason},
    redlock::util::ids::LeaseId,
    telemetry::Trail,
};

#[derive(Debug)]
pub(super) struct Holder {
    pub(super) lease: LeaseId,
    pub(super) held: Arc<Held>,
    pub(super) trail: Trail,
    /// In the order in which the engine settles them.
    pub(super) extensions: VecDeque<Promise<Extended>>,
}

impl Holder {
    pub(super) fn end(self, reason: LostReason) {
        self.held.end(reason);
        // Its holder may have found that it is over before anybody here did.
        self.trail.ended(|| self.held.reason().unwrap_or(reason));
        for extension in self.extensions {
            extension.complete(Err(match reason {
                LostReason::Closed => ExtendError::Closed,
                _ => ExtendError::Expired,
            }));
        }
    }
}
