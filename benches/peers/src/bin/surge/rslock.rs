//! The `rslock` crate, which retries after its default random delay until the request's timeout.
//!
//! The retries are made here, because a timeout around rslock's own loop could drop an attempt that
//! has taken the lock.

use std::{cell::RefCell, future::Future, time::Duration};

use quorlock::testing::random::Random;
use rslock::{LockError, LockManager};
use tokio::time::{Instant, sleep};

use crate::{
    holders::Place,
    surge::{Contender, Outcome, Request, load::Load},
};

const TTL: Duration = Duration::from_secs(10);
const RETRY_DELAY_MILLIS: u64 = 200;

pub struct Rslock {
    managers: Vec<LockManager>,
    random: RefCell<Random>,
}

impl Rslock {
    pub fn new(load: Load, urls: &[String]) -> Self {
        let manager = |_| {
            let mut manager = LockManager::new(urls.to_vec());
            manager.set_retry(1, Duration::ZERO);
            manager
        };
        Self { managers: (0..load.lockers).map(manager).collect(), random: RefCell::new(Random(0)) }
    }
}

impl Contender for Rslock {
    async fn use_lock<F: Future<Output = ()>>(
        &self,
        request: Request,
        work: impl FnOnce(Place) -> F,
    ) -> Outcome {
        let manager = &self.managers[request.client];
        let name = format!("item-{}", request.name);
        let deadline = Instant::now() + request.timeout;
        while Instant::now() < deadline {
            match manager.lock(name.as_bytes(), TTL).await {
                Ok(lock) => {
                    work(Place::Any).await;
                    manager.unlock(&lock).await;
                    return Outcome::Served;
                }
                Err(LockError::Unavailable) => {}
                Err(error) => return Outcome::Failed(error.to_string()),
            }
            let delay = self.random.borrow_mut().below(RETRY_DELAY_MILLIS);
            sleep(Duration::from_millis(delay)).await;
        }
        Outcome::TimedOut
    }
}
