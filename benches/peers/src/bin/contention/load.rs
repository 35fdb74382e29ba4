//! The loads under which the contenders are compared.

use std::time::Duration;

/// The time for which a client holds the lock if there is only one key.
pub const HOLD: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Load {
    /// 16 clients that use about half of the ideal queue's capacity.
    Half,
    /// Clients that request the lock again as soon as they have released it.
    Saturated(usize),
    /// Clients with several workers each, which draw every lock from this number of keys.
    Keys(usize),
}

impl Load {
    /// Few enough keys that the most popular ones usually have waiters.
    pub const MANY_KEYS: Self = Self::Keys(60);

    pub fn clients(self) -> usize {
        match self {
            Self::Half => 16,
            Self::Saturated(clients) => clients,
            Self::Keys(_) => 6,
        }
    }

    /// Returns the number of threads of each client.
    pub fn workers(self) -> usize {
        if let Self::Keys(_) = self { 4 } else { 1 }
    }

    pub fn keys(self) -> usize {
        if let Self::Keys(keys) = self { keys } else { 1 }
    }

    pub fn hold(self) -> Duration {
        if let Self::Keys(_) = self { Duration::from_millis(1) } else { HOLD }
    }

    /// Returns the mean time between a worker's release and its next acquire.
    pub fn think_time(self) -> Duration {
        match self {
            Self::Half => Duration::from_millis(130),
            Self::Saturated(_) => Duration::ZERO,
            Self::Keys(_) => Duration::from_millis(8),
        }
    }

    pub fn title(self) -> String {
        let clients = self.clients();
        match self {
            Self::Half => format!("{clients} clients, half load"),
            Self::Saturated(_) => format!("{clients} clients, saturated"),
            Self::Keys(keys) => format!("{clients} × {} workers, {keys} keys", self.workers()),
        }
    }
}
