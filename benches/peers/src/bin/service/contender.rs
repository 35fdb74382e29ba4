//! The lock clients, and how each handles a request.

use std::time::{Duration, Instant};

use quorlock::{Fencing, KeepAlive, Locker, RestartGuard};
use rslock::LockManager;
use tokio::task::spawn_blocking;

use crate::{
    Result,
    floor::Floor,
    support::baseline::{Baseline, DELETED, GRANTED},
};

const TTL: Duration = Duration::from_secs(30);
/// The TTL of the payment settings. It is short because new servers are quarantined for as long.
pub const PAYMENT_TTL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq)]
pub enum Contender {
    NoLock,
    Floor,
    Rslock,
    Default,
    Thread,
    Payment,
}

impl Contender {
    pub const ALL: [Self; 6] =
        [Self::NoLock, Self::Floor, Self::Rslock, Self::Default, Self::Thread, Self::Payment];

    pub fn by_name() -> [(&'static str, Self); 6] {
        Self::ALL.map(|contender| (contender.name(), contender))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::NoLock => "none",
            Self::Floor => "floor",
            Self::Rslock => "rslock",
            Self::Default => "default",
            Self::Thread => "thread",
            Self::Payment => "payment",
        }
    }

    pub async fn connect(self, urls: &[String]) -> Result<Client> {
        let builder = test_support::eager().nodes(urls);
        let builder = match self {
            Self::NoLock => return Ok(Client::NoLock),
            Self::Floor => return Ok(Client::Floor(Floor::connect(urls).await?)),
            Self::Rslock => return Ok(Client::Rslock(LockManager::new(urls.to_vec()))),
            Self::Default => builder,
            Self::Thread => {
                return Ok(Client::Quorlock(spawn_blocking(|| builder.connect()).await??));
            }
            Self::Payment => builder
                .keep_alive(KeepAlive::default())
                .restart_guard(RestartGuard::Always)
                .ttl_max(PAYMENT_TTL)
                .fencing(Fencing::OneRoundTrip),
        };
        Ok(Client::Quorlock(builder.connect_async().await?))
    }
}

pub enum Client {
    NoLock,
    Floor(Floor),
    Rslock(LockManager),
    Quorlock(Locker),
}

impl Client {
    /// Runs `work` under the lock on `name`, and returns the time of the acquire.
    pub async fn handle(&self, name: &str, work: impl Future<Output = ()>) -> Result<Duration> {
        let started = Instant::now();
        let hold = async || {
            let time = started.elapsed();
            work.await;
            time
        };
        match self {
            Self::NoLock => Ok(hold().await),
            Self::Floor(floor) => {
                let [acquire, release] = Baseline::commands(name);
                let mut sockets = floor.take().await?;
                sockets.round(&acquire, GRANTED).await?;
                let time = hold().await;
                sockets.round(&release, DELETED).await?;
                floor.put(sockets);
                Ok(time)
            }
            Self::Rslock(manager) => {
                let lock = manager.lock(name.as_bytes(), TTL).await?;
                let time = hold().await;
                manager.unlock(&lock).await;
                Ok(time)
            }
            Self::Quorlock(locker) => {
                let guard = locker.lock(name).acquire_async().await?;
                let time = hold().await;
                guard.release_async().await?;
                Ok(time)
            }
        }
    }
}
