//! The requests of a surge, made through lockers with default settings.

use std::future::Future;

use quorlock::{AcquireError, Fencing, Locker};

use super::{Contender, Outcome, Request, load::Kind};
use crate::holders::Place;

pub struct Lockers {
    pub kind: Kind,
    pub lockers: Vec<Locker>,
}

impl Contender for Lockers {
    async fn use_lock<F: Future<Output = ()>>(
        &self,
        request: Request,
        work: impl FnOnce(Place) -> F,
    ) -> Outcome {
        let locker = &self.lockers[request.client];
        let name = resource(request.name);
        let is_write = self.kind == Kind::Readers && request.serial & 1 == 0;
        let lock = match self.kind {
            Kind::Readers if !is_write => locker.lock(name).shared(),
            Kind::Plain | Kind::Readers => locker.lock(name),
            Kind::Fenced => locker.lock(name).fencing(Fencing::Confirmed),
            Kind::Permits(count) => locker.semaphore(name, count),
            Kind::Slots(count) => locker.slots(name, count),
            Kind::Order => locker.lock_all([format!("{name}:order-{}", request.serial), name]),
        };
        match request.wait(|timeout| lock.timeout(timeout).acquire_async()).await {
            Some(Ok(guard)) => {
                let place = guard.slot().map_or(Place::Any, Place::Slot);
                work(if is_write { Place::All } else { place }).await;
                Outcome::Served
            }
            Some(Err(error)) if error.is_unavailable() => Outcome::Outage,
            Some(Err(AcquireError::DeadlineExceeded(_))) | None => Outcome::TimedOut,
            Some(Err(error)) => Outcome::Failed(error.to_string()),
        }
    }
}

/// Returns the resource with the number `name`. Its hash tag keeps the keys of one request on one
/// master of a cluster.
pub fn resource(name: usize) -> String {
    format!("{{item-{name}}}")
}
