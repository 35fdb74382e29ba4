//! The operations that a lease performs on a node.

/// An operation on one lock. Together with the lock kind, it selects the command or script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verb {
    /// Acquires the lock. For `LockKind::Exclusive` this is `SET key token NX PX ttl`.
    Acquire,
    /// Acquires the lock and increments its fencing counter.
    AcquireFenced,
    /// Adopts a lock that another process acquired.
    Adopt,
    /// Runs the confirmation round for a fencing token or a semaphore permit.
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

    /// Returns `true` for an operation by which a client first obtains a lock: an acquire or an
    /// adoption.
    pub fn takes_lock(self) -> bool {
        matches!(self, Self::Acquire | Self::AcquireFenced | Self::Adopt)
    }

    /// Returns `true` if the command for this operation can take the server's `run_id` as an
    /// argument. That ID differs between nodes.
    pub fn includes_run_id(self) -> bool {
        matches!(self, Self::AcquireFenced | Self::Confirm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acquires_and_adoptions_take_a_lock() {
        let claims = Verb::ALL.into_iter().filter(|verb| verb.takes_lock());
        assert!(claims.eq([Verb::Acquire, Verb::AcquireFenced, Verb::Adopt]));
    }
}
