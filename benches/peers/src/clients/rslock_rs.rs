//! The adapter for `rslock` on tokio. It has no single-attempt API, so a retry count of one is used
//! instead.

use std::time::{Duration, Instant};

use rslock::LockManager;
use tokio::runtime::Runtime;

use super::{Client, Release, TTL, many};
use crate::Result;

pub struct Rslock {
    once: LockManager,
    runtime: Runtime,
}

impl Rslock {
    pub fn connect(urls: &[String]) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let mut once = LockManager::new(urls.to_vec());
        once.set_retry(1, Duration::ZERO);
        Ok(Self { once, runtime })
    }
}

impl Client for Rslock {
    fn try_acquire<'a>(&'a self, resource: &str) -> Result<Release<'a>> {
        let lock = self.runtime.block_on(self.once.lock(resource.as_bytes(), TTL));
        let lock = lock.map_err(|error| format!("{error:?}"))?;
        Ok(Box::new(move || {
            self.runtime.block_on(self.once.unlock(&lock));
            Ok(())
        }))
    }

    fn many(&self, callers: usize, time: Duration) -> Result<u64> {
        let end = Instant::now() + time;
        let task = |caller: usize| {
            let manager = self.once.clone();
            self.runtime.spawn(async move {
                let (resource, mut pairs) = (many(caller), 0);
                while Instant::now() < end {
                    let lock = manager.lock(resource.as_bytes(), TTL).await;
                    manager.unlock(&lock.map_err(|error| format!("{error:?}"))?).await;
                    pairs += 1;
                }
                Ok::<u64, String>(pairs)
            })
        };
        let tasks: Vec<_> = (0..callers).map(task).collect();
        let sum = |sum: u64, task| -> Result<u64> { Ok(sum + self.runtime.block_on(task)??) };
        tasks.into_iter().try_fold(0, sum)
    }
}
