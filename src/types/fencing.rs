//! Fencing tokens, which let a store distinguish the latest holder of a lock from earlier ones.

use std::fmt;

/// The fencing mode of a request, which determines whether and how a lock gets a [`FencingToken`].
///
/// # Examples
///
/// ```
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use quorlock::{Fencing, Locker};
///
/// let locker = Locker::connect(urls)?;
/// let first = locker.lock("report").fencing(Fencing::Confirmed).try_acquire()?;
/// let first_token = first.fencing_token().expect("fencing is enabled");
/// first.release()?;
///
/// let second = locker.lock("report").fencing(Fencing::Confirmed).try_acquire()?;
/// assert!(second.fencing_token() > Some(first_token));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Fencing {
    /// No fencing token. The nodes store no counter for the lock.
    #[default]
    Off,
    /// A fencing token that takes two round trips, or one on a single node. A later holder gets a
    /// higher token, within the limits described for [`FencingToken`]. Concurrent readers may get
    /// the same token.
    ///
    /// The first round trip acquires the lock. In the second, a quorum of the nodes that granted
    /// the lock accepts the proposed fencing token. The node timeout applies to each round trip.
    ///
    /// A node may grant the lock and then stop replying. If more nodes have granted the lock
    /// since, the locker repeats the second round trip to include them. Before repeating it, the
    /// locker waits twice as long as the first round trip took, and at least 1 ms.
    Confirmed,
    /// A fencing token that usually takes one round trip, with a weaker ordering guarantee. This
    /// is the recommended mode for an exclusive lock whose store checks every operation.
    ///
    /// A second round trip is needed only if the nodes' counters disagree. Tokens are unique,
    /// except among concurrent readers.
    ///
    /// If request B starts after request A was granted, B gets the higher token. If A and B are
    /// concurrent, the tokens may be out of order: the one that holds the lock first may get the
    /// higher token.
    OneRoundTrip,
}

/// A number that increases with each new holder of a resource.
///
/// Send the token with every operation, including reads, to the store that the lock protects. The
/// store must reject any token lower than the highest one it has seen. A holder that was paused
/// past its lock's validity can then do no harm (Kleppmann, "How to do distributed locking", 2016).
///
/// Tokens are below 2^53 and need not be consecutive. Tokens of different resources are unrelated.
/// With the `serde` feature, a token is serialized as a number.
///
/// A node that loses its counter, through a restart, `FLUSHALL` or eviction, starts a new counter
/// at its wall-clock time in microseconds. Tokens keep increasing if that time exceeds the highest
/// token that any node has issued for the resource.
#[doc(alias("epoch", "sequencer"))]
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct FencingToken(u64);

impl FencingToken {
    /// The largest fencing token. The counters are incremented in Lua, whose numbers are doubles.
    /// Above this value they lose precision, and two holders could get the same token.
    pub(crate) const COUNT_MAX: u64 = (1 << 53) - 1;

    /// Returns the fencing token as an integer.
    pub fn get(self) -> u64 {
        self.0
    }

    /// Returns the fencing token as a signed integer, as for an SQL `BIGINT`.
    ///
    /// Every issued token fits. One that was made from a larger number saturates.
    pub fn to_i64(self) -> i64 {
        self.0.try_into().unwrap_or(i64::MAX)
    }

    pub(crate) const fn new(count: u64) -> Self {
        debug_assert!(count <= Self::COUNT_MAX);
        Self(count)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Recreates a fencing token from a stored number, for comparison with other tokens.
impl From<u64> for FencingToken {
    fn from(count: u64) -> Self {
        Self(count)
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}
