//! The error of a request for a resource that its own locker holds.

use quorlock::{AcquireError, Builder, KeepAlive, Locker, testing::Servers};
use test_support::{
    block_on, connected_by, eventually, ms, on_all, secs,
    stalls::{assert_order, repeat_if_stalled},
    unhurried,
};

const OWN: &str = "the resource is already locked by this locker, and locks are not reentrant: ";
const OTHER: &str = "the resource is already locked: ";

fn builder(servers: &Servers) -> Builder {
    unhurried().nodes(servers.tcp_urls()).ttl(secs(600))
}

/// Asserts that a try and a wait of `$request` both fail as contended, with `$cause`.
macro_rules! assert_cause {
    ($request:expr, $cause:expr) => {
        let error = $request.try_acquire().unwrap_err();
        assert!(matches!(error, AcquireError::Contended(_)), "{error}");
        assert!(error.to_string().starts_with(&format!("contended: {}", $cause)), "{error}");
        repeat_if_stalled(|| {
            let error = $request.timeout(ms(300)).acquire().unwrap_err();
            assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
            // In a stall, the timeout can precede the refusal.
            assert_order(error.is_contended(), &error);
            // The votes follow only if the request has made an attempt.
            assert!(format!("{error}: ").starts_with(&format!("timed out: {}", $cause)), "{error}");
            assert!(!error.is_unavailable(), "{error}");
        });
    };
}

#[test]
fn locker_tells_its_own_lock_from_that_of_another() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).keep_alive(KeepAlive::default()).connect().unwrap();
    on_all(&servers, &["SET", "theirs", "another process", "EX", "600"]);
    let _guard = locker.lock("ours").acquire().unwrap();
    assert_cause!(locker.lock("ours"), OWN);
    assert_cause!(locker.lock("ours").shared(), OWN);
    assert_cause!(locker.lock("theirs"), OTHER);
}

#[test]
fn local_locker_names_itself() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).connect_local().unwrap();
    let _guards =
        [locker.lock("a").acquire().unwrap(), locker.lock("b").shared().acquire().unwrap()];
    assert_cause!(locker.lock("a"), OWN);
    assert_cause!(locker.lock("b"), OWN);
}

#[test]
fn any_resource_of_a_multi_resource_lock_counts() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).connect().unwrap();
    on_all(&servers, &["SET", "theirs", "another process", "EX", "600"]);
    let _guards =
        [locker.lock_all(["a", "b"]).acquire(), locker.lock("c").acquire()].map(Result::unwrap);
    assert_cause!(locker.lock("b"), OWN);
    assert_cause!(locker.lock_all(["b", "free"]), OWN);
    assert_cause!(locker.lock_all(["free", "c"]), OWN);
    assert_cause!(locker.lock_all(["free", "theirs"]), OTHER);
}

#[test]
fn writer_names_the_readers_of_its_locker_until_the_last_has_left() {
    let servers = Servers::start(3).unwrap();
    let [locker, other] = [(); 2].map(|()| builder(&servers).connect().unwrap());
    let read = |locker: &Locker| locker.lock("r").shared().acquire().unwrap();
    let _theirs = read(&other);
    // The later readers share an entry.
    let ours: Vec<_> = (0..4).map(|_| read(&locker)).collect();
    for guard in ours {
        assert_cause!(locker.lock("r"), OWN);
        guard.release().unwrap();
    }
    assert_cause!(locker.lock("r"), OTHER);
}

#[test]
fn released_or_expired_guard_is_not_blamed() {
    let servers = Servers::start(3).unwrap();
    // The minimum hold must reach every node, or a waiter may time out without a refused attempt.
    let locker = connected_by(unhurried().ttl(secs(600)), &servers);
    let mut released = locker.lock("released").acquire().unwrap();
    assert_cause!(locker.lock("released"), OWN);
    released.at_least(secs(600)).unwrap();
    released.release().unwrap();
    assert_cause!(locker.lock("released"), OTHER);

    let expired = locker.lock("expired").ttl(secs(1)).acquire().unwrap();
    eventually("the guard has expired", || !expired.is_valid());
    on_all(&servers, &["SET", "expired", "another process", "EX", "600"]);
    assert_cause!(locker.lock("expired"), OTHER);
}

#[test]
fn request_behind_a_local_waiter_has_no_votes_and_names_no_holder() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).connect().unwrap();
    let guard = locker.lock("r").acquire().unwrap();
    let first = locker.lock("r").timeout(secs(600)).acquire_async();
    let error = locker.lock("r").timeout(ms(100)).acquire().unwrap_err();
    assert!(matches!(error, AcquireError::DeadlineExceeded(None)), "{error}");
    assert_eq!(error.to_string(), "timed out: the resource is already locked");
    // Another task may be the holder, so the waiter must not fail early.
    drop(guard);
    block_on(first).unwrap().release().unwrap();
}
