//! A lock that somebody waits for: what it is called, on the way to whoever drives, and what becomes of it, on the way
//! back.

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock},
};

use crate::{
    error::AcquireError,
    redlock::{engine::Grant, util::ids::RequestId},
    service::{
        completion::{Completion, Promise, Spares},
        held::Held,
    },
};

thread_local! {
    /// Of those who ask in this thread. Nobody else has to do with them, so that nobody waits for them.
    static SPARES: RefCell<Spares<Acquisition>> = const { RefCell::new(Spares::new()) };
}

#[derive(Debug, Default)]
pub(crate) struct Acquisition {
    resource: Vec<u8>,
    answer: Completion<Acquired>,
    /// Its request, once that was begun.
    pub(in crate::service) request: OnceLock<RequestId>,
}

/// Whoever is to get it.
pub(crate) type Acquirer = Promise<Acquired, Acquisition>;

pub(crate) type Acquired = Result<Granted, AcquireError>;

/// A lock that is held, as the core hands it over. Nothing releases it but whoever has this.
#[derive(Debug)]
pub(crate) struct Granted {
    pub(crate) grant: Grant,
    pub(crate) held: Arc<Held>,
}

impl Acquisition {
    pub(crate) fn of(resource: &[u8]) -> (Acquirer, Arc<Self>) {
        let begin = |spare: &mut Self| {
            spare.resource.clear();
            spare.resource.extend_from_slice(resource);
            spare.answer.renew();
            spare.request = OnceLock::new();
        };
        let spare = SPARES.try_with(|spares| spares.borrow_mut().claim(begin));
        // A thread that is at its end has none any more.
        let acquisition = spare.unwrap_or_else(|_| Spares::new().claim(begin));
        (Promise::to(&acquisition), acquisition)
    }

    pub(crate) fn resource(&self) -> &[u8] {
        &self.resource
    }

    pub(crate) fn answer(&self) -> &Completion<Acquired> {
        &self.answer
    }
}

impl AsRef<Completion<Acquired>> for Acquisition {
    fn as_ref(&self) -> &Completion<Acquired> {
        &self.answer
    }
}
