//! The locks that a surge requests, and the loads that both programs measure.

use std::time::Duration;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    Plain,
    Fenced,
    /// Read and write requests in turn.
    Readers,
    Permits(u32),
    Slots(u32),
    /// `lock_all` of a new resource and a busy one.
    Order,
}

#[derive(Clone, Copy)]
pub struct Load {
    pub kind: Kind,
    pub lockers: usize,
    pub names: usize,
    pub hold: Duration,
    pub timeout: Duration,
    /// The range below `timeout` over which the requests' timeouts are spread evenly.
    pub timeout_spread: Duration,
    /// The requests per second during a surge.
    pub rate: f64,
}

/// Twice the demand that many locks can serve.
pub const KEYS: Load = Load {
    kind: Kind::Plain,
    lockers: 50,
    names: 50,
    hold: Duration::from_millis(20),
    timeout: Duration::from_millis(200),
    timeout_spread: Duration::ZERO,
    rate: 5000.0,
};
pub const PATIENT_KEYS: Load = Load { timeout: Duration::from_secs(1), ..KEYS };
pub const ONE_LOCK: Load =
    Load { lockers: 200, names: 1, hold: Duration::from_millis(5), rate: 3000.0, ..KEYS };
pub const PERMITS: Load =
    Load { kind: Kind::Permits(20), hold: Duration::from_millis(50), ..ONE_LOCK };
pub const SLOTS: Load = Load { kind: Kind::Slots(10), lockers: 100, rate: 2000.0, ..PERMITS };
pub const ORDERS: Load = Load { kind: Kind::Order, lockers: 50, rate: 1000.0, ..ONE_LOCK };

impl Load {
    /// Returns the number of holders that one name admits. Readers count as exclusive holders,
    /// because writers separate them.
    pub fn places(&self) -> usize {
        match self.kind {
            Kind::Permits(count) | Kind::Slots(count) => count as usize,
            Kind::Plain | Kind::Fenced | Kind::Readers | Kind::Order => 1,
        }
    }

    /// Returns the most holders that one name may have.
    pub fn holders_max(&self) -> usize {
        if self.kind == Kind::Readers { usize::MAX } else { self.places() }
    }

    /// Returns the grants per second of locks that change hands in no time.
    pub fn capacity(&self) -> f64 {
        (self.names * self.places()) as f64 / self.hold.as_secs_f64()
    }
}
