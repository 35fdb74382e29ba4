//! Shows how to test code that uses locks against contention, a missing quorum and a lost lock.
//!
//! The tests use in-process nodes and need no server. Run them with
//! `cargo test --features testing --example tested_service`.

use quorlock::{AcquireError, Locker, testing::Cluster};

/// Sends invoices for as long as this process holds the lock, and returns how many it sent.
fn send_invoices(locker: &Locker, mut send: impl FnMut(u32)) -> Result<usize, AcquireError> {
    let guard = locker.lock("invoices").try_acquire()?;
    Ok((1..=9).take_while(|_| guard.is_valid()).map(&mut send).count())
}

fn main() -> Result<(), quorlock::Error> {
    let cluster = Cluster::new(3);
    let locker = Locker::connect(cluster.urls())?;
    let sent = send_invoices(&locker, |number| println!("invoice {number}"))?;
    println!("sent {sent}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorlock::testing::Outcome;

    use super::*;

    #[test]
    fn it_stops_when_the_lock_is_lost() {
        let cluster = Cluster::new(3);
        let locker = Locker::connect(cluster.urls()).unwrap();
        let sent =
            send_invoices(&locker, |number| assert_eq!(locker.lose("invoices"), number == 1));
        assert_eq!(sent.unwrap(), 1);
    }

    #[test]
    fn it_sends_nothing_without_the_lock() {
        let cluster = Cluster::new(3);
        let locker = Locker::connect(cluster.urls()).unwrap();
        let nothing = || send_invoices(&locker, |number| panic!("{number} was sent"));
        cluster.set(Outcome::Contended);
        assert!(matches!(nothing(), Err(AcquireError::Contended(_))));
        cluster.set(Outcome::NoQuorum);
        assert!(matches!(nothing(), Err(AcquireError::NoQuorum(_))));
    }
}
