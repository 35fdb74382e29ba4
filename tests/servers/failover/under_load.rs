//! One of three Sentinel services fails over while callers acquire, extend, wait for and release
//! locks.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, KeepAlive, Locker, LostSignal, NodeStats, Vote};
use test_support::{calls, eventually, is_ready, ms, secs};

use crate::failover::fleet::Pair;

const TTL: Duration = ms(1000);

/// The upper bound of the quarantine: the TTL plus the time that clients may keep using the old
/// master.
const AWAY: Duration = ms(6200);

fn locker(pairs: &[Pair]) -> Locker {
    let builder = Builder::new().nodes(pairs.iter().map(Pair::url)).ttl(TTL).ttl_max(TTL);
    let locker = builder.node_timeout(ms(300)).connect_timeout(secs(5)).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

fn first(locker: &Locker) -> NodeStats {
    locker.stats().unwrap().nodes.remove(0)
}

/// Takes turns on one lock until `is_over`, and returns their number. `holder` stores the signal of
/// the guard that is in use.
fn pass(locker: &Locker, holder: &Mutex<Option<LostSignal>>, is_over: &AtomicBool) -> usize {
    let mut turns = 0;
    while !is_over.load(Ordering::SeqCst) {
        let guard = locker.lock("passed").timeout(secs(20)).acquire().unwrap();
        // A paused thread can outlast the short TTL, so only two valid guards are an overlap.
        let other = holder.lock().unwrap().replace(guard.lost_signal());
        let is_other_valid = other.is_some_and(|signal| signal.reason().is_none());
        assert!(!(is_other_valid && guard.is_valid()), "two holders");
        thread::sleep(ms(1));
        holder.lock().unwrap().take();
        drop(guard);
        // Give a waiter that has to poll a chance to find the lock free.
        thread::sleep(ms(20));
        turns += 1;
    }
    turns
}

/// Applies `how` to the first of three services. Asserts that locks keep working and that the new
/// master eventually votes.
fn fails_over(how: fn(&mut Pair)) {
    let mut pairs = Pair::start_some(3);
    let (ours, theirs) = (locker(&pairs), locker(&pairs));
    let held = ours.lock("held").keep_alive(KeepAlive::default()).try_acquire().unwrap();
    let (is_over, before) = (AtomicBool::new(false), pairs[0].address(0));
    assert_eq!(first(&ours).master.unwrap().to_string(), before);
    let holder = Mutex::new(None);
    thread::scope(|scope| {
        let fast = scope.spawn(|| {
            let mut taken = 0;
            while !is_over.load(Ordering::SeqCst) {
                let guard = ours.lock("fast").try_acquire().expect("only one node fails over");
                guard.release().expect("the others release it");
                taken += 1;
            }
            taken
        });
        // Two lockers pass a lock back and forth through the nodes.
        let passed = [&ours, &theirs].map(|locker| scope.spawn(|| pass(locker, &holder, &is_over)));
        let begun = Instant::now();
        how(&mut pairs[0]);
        let after = pairs[0].address(1);
        let is_led = |locker: &Locker| {
            let node = first(locker);
            node.ready && node.master.as_deref() == Some(&*after)
        };
        eventually("its other server is followed", || is_led(&ours) && is_led(&theirs));
        let followed = Instant::now();
        let node = first(&ours);
        assert_eq!(node.restarts, 1);
        assert!(node.stays_away.is_some_and(|left| left <= AWAY), "{node:?}");
        let error = theirs.lock("held").try_acquire().unwrap_err();
        assert!(error.is_contended(), "{error}");
        let attempt = ours.lock("named").try_acquire().unwrap().attempt().to_string();
        let named = format!("/{} (master {after}): not sent: quarantined", pairs[0].name);
        assert!(attempt.contains(&named), "{attempt}");
        eventually("it may vote", || first(&ours).stays_away.is_none());
        let free = Instant::now();
        assert!(free.duration_since(followed) <= AWAY, "{:?}", free.duration_since(followed));
        eventually("it votes", || {
            let guard = ours.lock("again").try_acquire().unwrap();
            let first = guard.attempt().votes().next().map(|(_, vote)| vote.clone());
            matches!(first, Some(Vote::Granted))
        });
        let voted = free.elapsed();
        assert!(voted < secs(1), "{voted:?}");
        is_over.store(true, Ordering::SeqCst);
        let taken = fast.join().unwrap();
        let passed = passed.map(|thread| thread.join().unwrap());
        let times = [followed - begun, free - followed, voted];
        println!(
            "followed, free to vote and voting after {times:.1?}; {taken} locks, {passed:?} passed on"
        );
        assert!(taken > 100 && passed.iter().all(|count| *count > 10), "{taken}, {passed:?}");
    });
    assert!(held.is_valid());
    held.release().unwrap();
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_locks_survive_a_manual_failover() {
    fails_over(|pair| {
        pair.switch();
        eventually("it is another", || pair.is_switched());
        // The old master accepts writes for another ten seconds, but clients must stop using it.
        let taken = |pair: &Pair| calls(&pair.servers[0], "set");
        eventually("it is left", || {
            let before = taken(pair);
            thread::sleep(ms(300));
            taken(pair) == before
        });
    });
}

#[test]
fn locks_survive_a_killed_master() {
    fails_over(|pair| pair.servers[0].kill().unwrap());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_locks_survive_a_master_that_pauses_and_resumes() {
    fails_over(|pair| {
        pair.servers[0].pause().unwrap();
        eventually("it is another", || pair.is_switched());
        pair.servers[0].resume().unwrap();
    });
}
