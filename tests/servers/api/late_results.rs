//! Results that reach their caller after the lock has expired or been lost.

use std::{
    pin::pin,
    task::{Context, Waker},
    thread::sleep,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, ExtendError, KeepAlive, LockRequest, Locker,
    testing::{Cluster, Outcome},
};
use test_support::{block_on, eventually, ms, patient_shared, secs};

/// A TTL that no test outlasts.
const LONG: Duration = secs(600);

/// A minimum validity that a lock with the TTL `LONG` has for less than a second.
const NEARLY_ALL: Duration = secs(593);

fn connect() -> (Cluster, Locker) {
    let cluster = Cluster::new(3);
    let locker = patient_shared(cluster.urls());
    (cluster, locker)
}

/// Returns a request for each kind of lock on "r", and the resource that it locks.
fn kinds(locker: &Locker) -> [(LockRequest<'static, Locker>, &'static str); 5] {
    [
        (locker.lock("r"), "r"),
        (locker.lock("r").shared(), "r"),
        (locker.semaphore("r", 1), "r"),
        (locker.lock_all(["r", "s"]), "r"),
        (locker.slots("r", 1), "r:0"),
    ]
}

fn await_grants(locker: &Locker, count: u64) {
    eventually("it is granted", || locker.stats().unwrap().acquired >= count);
}

#[test]
fn waiting_future_acquires_again_if_its_lock_was_lost() {
    let (_cluster, locker) = connect();
    for (request, resource) in kinds(&locker) {
        let future = request.ttl(LONG).timeout(secs(60)).acquire_async();
        eventually("it is granted and lost", || locker.lose(resource));
        let guard = block_on(future).unwrap();
        assert!(guard.is_valid());
        guard.release().unwrap();
    }
}

#[test]
fn single_attempt_fails_and_releases_if_its_lock_was_lost() {
    let (_cluster, locker) = connect();
    for (request, resource) in kinds(&locker) {
        let future = request.ttl(LONG).try_acquire_async();
        eventually("it is granted and lost", || locker.lose(resource));
        let result = block_on(future);
        assert!(matches!(result, Err(AcquireError::Expired(_))), "{result:?}");
        assert_eq!(locker.flush(secs(60)), 0);
        locker.lock(resource).try_acquire().unwrap().release().unwrap();
    }
}

#[test]
fn minimum_validity_applies_on_delivery() {
    let (_cluster, locker) = connect();
    let request = |name| locker.lock(name).ttl(LONG).min_validity(NEARLY_ALL);
    let token = locker.lock("adopted").ttl(LONG).try_acquire().unwrap().into_token();
    let previous = request("handed").acquire().unwrap();
    let handed = request("handed").acquire_async();
    let first_token = *previous.token();
    drop(previous);
    let overdue = request("overdue").timeout(secs(1)).acquire_async();
    let adopted = request("adopted").adopt_async(&token);
    await_grants(&locker, 5);
    sleep(secs(1));

    assert_ne!(*block_on(handed).unwrap().token(), first_token);
    for result in [block_on(overdue), block_on(adopted)] {
        assert!(matches!(result, Err(AcquireError::Expired(_))), "{result:?}");
    }
    assert!(locker.lock("adopted").adopt(&token).is_ok(), "a failed adoption releases nothing");
}

#[test]
fn lock_without_a_guard_is_not_kept_alive() {
    let (cluster, locker) = connect();
    let other = patient_shared(cluster.urls());
    let kept = |name| locker.lock(name).ttl(secs(1)).keep_alive(KeepAlive::default());
    let token = locker.lock("adopted").ttl(LONG).try_acquire().unwrap().into_token();
    let parked = kept("r").timeout(secs(60)).acquire_async();
    let adopting = kept("adopted").adopt_async(&token);
    await_grants(&locker, 3);
    let take = |name| other.lock(name).ttl(LONG).timeout(secs(20)).acquire().unwrap();
    let (theirs, _adopted) = (take("r"), take("adopted"));

    assert!(matches!(block_on(adopting), Err(AcquireError::Expired(_))));
    let mut parked = pin!(parked);
    assert!(parked.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    theirs.release().unwrap();
    block_on(parked).unwrap().release().unwrap();
}

/// Keep-alive extends the lock before the future is polled, and must go on for its guard.
#[test]
fn lock_that_is_taken_within_its_ttl_stays_alive() {
    let (_cluster, locker) = connect();
    let keep_alive = KeepAlive::default().every(ms(100));
    let future = locker.lock("r").ttl(secs(3)).keep_alive(keep_alive).try_acquire_async();
    eventually("it is extended", || locker.stats().unwrap().extended > 0);
    let guard = block_on(future).unwrap();
    assert_eq!(guard.lost_signal().wait_until(Instant::now() + secs(3)), None);
}

#[test]
fn future_reports_a_close_that_followed_its_grant() {
    let (_cluster, locker) = connect();
    let futures = [locker.lock("r").try_acquire_async(), locker.lock("s").acquire_async()];
    await_grants(&locker, 2);
    locker.close(secs(60)).unwrap();
    for result in futures.map(block_on) {
        assert!(matches!(result, Err(AcquireError::Closed)), "{result:?}");
    }
}

#[test]
fn extension_does_not_report_validity_that_is_gone() {
    for outcome in [Outcome::Exclusive, Outcome::NoQuorum] {
        let (cluster, locker) = connect();
        let guard = locker.lock("r").ttl(LONG).try_acquire().unwrap();
        cluster.set(outcome);
        let future = guard.extend_async(LONG);
        eventually("it has ended", || {
            guard.extended_ago().is_some() || guard.failed_extension().is_some()
        });
        assert!(locker.lose("r"));
        let result = block_on(future);
        assert!(matches!(result, Err(ExtendError::Expired | ExtendError::Lost(_))), "{result:?}");
    }
}

#[test]
fn election_does_not_yield_a_term_that_has_ended() {
    let (_cluster, locker) = connect();
    let holder = locker.lock("r").ttl(LONG).try_acquire().unwrap();
    let leader = locker.lock("r").ttl(LONG).campaign().unwrap();
    let mut elected = pin!(leader.elected_async());
    assert!(elected.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    holder.release().unwrap();
    let first = leader.elected(secs(60)).unwrap();
    assert!(locker.lose("r"));
    let first_token = first.fencing_token();
    drop(first);
    let term = block_on(elected).unwrap();
    assert!(term.fencing_token() > first_token && !term.lost_signal().is_lost());
}

/// A tracing subscriber stands in for a thread that is descheduled after its grant.
#[cfg(feature = "tracing")]
mod paused {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    };

    use test_support::unhurried;
    use tracing::{Event, Metadata, Subscriber, span, subscriber::with_default};

    use super::{AcquireError, Cluster, LONG, NEARLY_ALL, secs, sleep};

    /// A subscriber that counts acquisitions, and sleeps when the first one reports its result.
    #[derive(Default)]
    struct Pause {
        acquisitions: AtomicU64,
        has_slept: AtomicBool,
    }

    impl Subscriber for Pause {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            metadata.name() == "quorlock.acquire"
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(self.acquisitions.fetch_add(1, Ordering::SeqCst) + 1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {
            if !self.has_slept.swap(true, Ordering::SeqCst) {
                sleep(secs(1));
            }
        }

        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn event(&self, _: &Event<'_>) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn local_locker_checks_the_validity_before_it_returns() {
        let cluster = Cluster::new(3);
        let locker = unhurried().nodes(cluster.urls()).connect_local().unwrap();
        let request = locker.lock("r").ttl(LONG).min_validity(NEARLY_ALL).timeout(secs(60));
        let result = with_default(Pause::default(), || request.clone().try_acquire());
        assert!(matches!(result, Err(AcquireError::Expired(_))), "{result:?}");

        let pause = Arc::new(Pause::default());
        with_default(pause.clone(), || request.acquire()).unwrap().release().unwrap();
        assert!(pause.acquisitions.load(Ordering::SeqCst) > 1);
    }
}
