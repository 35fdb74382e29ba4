//! The `rslock` crate with its default retry delay and unlimited retries.

use std::time::Duration;

use rslock::LockManager;
use tokio::runtime::{Builder, Runtime};

use super::{Lock, Release, TIMEOUT, resource};
use crate::Result;

const TTL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub struct Rslock {
    manager: LockManager,
    runtime: Runtime,
}

impl Rslock {
    pub fn connect(urls: Vec<String>) -> Result<Self> {
        let mut manager = LockManager::new(urls);
        manager.set_retry(u32::MAX, RETRY_DELAY);
        Ok(Self { manager, runtime: Builder::new_current_thread().enable_all().build()? })
    }
}

impl Lock for Rslock {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        let resource = resource(key);
        let lock = self.manager.lock(resource.as_bytes(), TTL);
        let lock = self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, lock).await })??;
        Ok(Box::new(move || {
            self.runtime.block_on(self.manager.unlock(&lock));
            Ok(())
        }))
    }
}
