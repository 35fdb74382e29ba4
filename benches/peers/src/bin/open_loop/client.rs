//! The lock libraries under load, each on a tokio runtime of its own.

use std::time::{Duration, Instant};

use quorlock::Locker;
use rslock::LockManager;
use tokio::{runtime::Runtime, task::JoinHandle};

use crate::Result;

const TTL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub enum Kind {
    Quorlock,
    /// quorlock with `Builder::runtime`.
    QuorlockInRuntime,
    Rslock,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Quorlock, Self::QuorlockInRuntime, Self::Rslock];

    pub fn name(self) -> &'static str {
        match self {
            Self::Quorlock => "quorlock",
            Self::QuorlockInRuntime => "quorlock, Builder::runtime",
            Self::Rslock => "rslock",
        }
    }
}

pub struct Client {
    library: Library,
    pub runtime: Runtime,
}

#[derive(Clone)]
enum Library {
    Quorlock(Locker),
    Rslock(LockManager),
}

impl Client {
    pub fn connect(kind: Kind, urls: &[String]) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        // With a long timeout, a delay is reported as latency and not as a failure.
        let builder = Locker::builder().nodes(urls).node_timeout(Duration::from_millis(500));
        let library = match kind {
            Kind::Quorlock => Library::Quorlock(builder.connect()?),
            Kind::QuorlockInRuntime => {
                Library::Quorlock(builder.runtime(runtime.handle().clone()).connect()?)
            }
            Kind::Rslock => {
                let mut manager = LockManager::new(urls.to_vec());
                manager.set_retry(1, Duration::ZERO);
                Library::Rslock(manager)
            }
        };
        Ok(Self { library, runtime })
    }

    /// Spawns a task that acquires and releases `resource`. Its result is the time at which it got
    /// the lock, or `None` if the acquire failed.
    pub fn spawn_pair(&self, resource: String) -> JoinHandle<Option<Instant>> {
        let library = self.library.clone();
        self.runtime.spawn(async move {
            match library {
                Library::Quorlock(locker) => {
                    let guard = locker.lock(&resource).ttl(TTL).try_acquire_async().await.ok()?;
                    let acquired = Instant::now();
                    // rslock does not report a failed release either.
                    let _ = guard.release_async().await;
                    Some(acquired)
                }
                Library::Rslock(manager) => {
                    let lock = manager.lock(resource.as_bytes(), TTL).await.ok()?;
                    let acquired = Instant::now();
                    manager.unlock(&lock).await;
                    Some(acquired)
                }
            }
        })
    }
}
