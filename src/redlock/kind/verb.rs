//! The operations that a lease performs on a node.

/// An operation on one lock. Together with the lock kind, it selects the command or script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verb {
    /// Acquires the lock. For an exclusive lock this is `SET key token NX PX ttl`.
    Acquire,
    /// Acquires the lock and increments its fencing counter.
    AcquireFenced,
    /// Takes over a lock that another process acquired, by extending it with that lock's token.
    Adopt,
    /// Runs the second round of an acquire, which confirms a fencing token or a permit.
    Confirm,
    Extend,
    Release,
    /// Restores a held lock on a node that lacks it.
    Repair,
}

impl Verb {
    #[cfg(test)]
    pub const ALL: [Self; 7] = [
        Self::Acquire,
        Self::AcquireFenced,
        Self::Confirm,
        Self::Extend,
        Self::Release,
        Self::Repair,
        Self::Adopt,
    ];

    /// Returns `true` for the first command of a lease: an acquire or an adoption.
    pub fn is_claim(self) -> bool {
        matches!(self, Self::Acquire | Self::AcquireFenced | Self::Adopt)
    }

    /// Returns `true` if the command includes the server's run ID, so it is encoded per node.
    pub fn includes_run_id(self) -> bool {
        matches!(self, Self::AcquireFenced | Self::Confirm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquires_and_adoptions_are_claims() {
        let claims = Verb::ALL.into_iter().filter(|verb| verb.is_claim());
        assert!(claims.eq([Verb::Acquire, Verb::AcquireFenced, Verb::Adopt]));
    }
}
