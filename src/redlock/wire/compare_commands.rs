//! Commands that compare a key's value before they act on it. Where a server has them it runs no script for a release, which
//! takes it half as long.
//!
//! Whether it has one is found by trying, once a connection: versions say little of managed servers and proxies.
//!
//! There is one for extensions too, `SET … IFEQ`, which is not used. It is refused where memory is full, as `PEXPIRE` is not. And while
//! it is used Redis 8.8.0 loses keys: three or four of 4000 that nobody had deleted, as the number of keys shrank.

use super::{command::By, kind::Kind, verb::Verb};

/// What a server can do without a script.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Comparing {
    /// By `DELIFEQ` (Valkey 9) or `DELEX` (Redis 8.4).
    pub deletes: Option<By>,
}

impl Comparing {
    /// How a command is best said to it. They know nothing of lists, nor of several keys.
    pub fn way(self, kind: Kind, verb: Verb) -> By {
        match (kind, verb) {
            (Kind::Exclusive, Verb::Release) => self.deletes.unwrap_or(By::Digest),
            _ => By::Digest,
        }
    }
}
