//! One of three Sentinel services fails over while callers acquire, extend, wait for and release
//! locks.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, LostSignal, NodeStats, Vote};
use test_support::{calls, eager, eventually, is_ready, ms, secs};

use crate::failover::fleet::{DOWN_AFTER, Pair};

const TTL: Duration = secs(10);

/// The upper bound of the quarantine: the TTL plus the time that clients may keep using the old
/// master.
const AWAY: Duration = ms(15_200);

fn locker(pairs: &[Pair]) -> Locker {
    let builder = eager().nodes(pairs.iter().map(Pair::url)).ttl(TTL).ttl_max(TTL);
    let locker = builder.node_timeout(secs(5)).connect_timeout(secs(5)).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

fn first(locker: &Locker) -> NodeStats {
    locker.stats().unwrap().nodes.remove(0)
}

/// Takes one turn on a lock. `holder` stores the signal of the guard that is in use.
fn take_turn(locker: &Locker, holder: &Mutex<Option<LostSignal>>) {
    let guard = locker.lock("passed").timeout(secs(20)).acquire().unwrap();
    // A paused thread can outlast the TTL, so only two valid guards are an overlap.
    let other = holder.lock().unwrap().replace(guard.lost_signal());
    let is_other_valid = other.is_some_and(|signal| signal.reason().is_none());
    assert!(!(is_other_valid && guard.is_valid()), "two holders");
    thread::sleep(ms(1));
    holder.lock().unwrap().take();
    drop(guard);
    // Give a waiter that has to poll a chance to find the lock free.
    thread::sleep(ms(20));
}

/// Sets a flag when dropped, so that a failed assertion also stops the other threads.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Applies `how` to the first of three services. Asserts that locks keep working and that the new
/// master votes when its quarantine ends.
fn fails_over(how: fn(&mut Pair)) {
    // A busy machine must not look like a second failed master.
    let mut pairs = Pair::start_some_with(3, secs(600));
    let (ours, theirs) = (locker(&pairs), locker(&pairs));
    let held = ours.lock("held").keep_alive(KeepAlive::default()).try_acquire().unwrap();
    assert_eq!(first(&ours).master.unwrap().to_string(), pairs[0].address(0));
    let (holder, is_over, is_followed) =
        (Mutex::new(None), AtomicBool::new(false), AtomicBool::new(false));
    let (taken, passed) = (AtomicUsize::new(0), [const { AtomicUsize::new(0) }; 2]);
    let repeat = |count: &AtomicUsize, work: &dyn Fn()| {
        let _stop = SetOnDrop(&is_over);
        while !is_over.load(Ordering::SeqCst) {
            work();
            if is_followed.load(Ordering::SeqCst) {
                count.fetch_add(1, Ordering::SeqCst);
                // Leave the processor to other tests during the quarantine.
                thread::sleep(ms(1));
            }
        }
    };
    thread::scope(|scope| {
        let _stop = SetOnDrop(&is_over);
        scope.spawn(|| {
            repeat(&taken, &|| {
                let guard = ours.lock("fast").try_acquire().expect("only one node fails over");
                guard.release().expect("the others release it");
            });
        });
        // Two lockers pass a lock back and forth through the nodes.
        for (locker, count) in [&ours, &theirs].into_iter().zip(&passed) {
            scope.spawn(|| repeat(count, &|| take_turn(locker, &holder)));
        }
        pairs[0].configure("down-after-milliseconds", DOWN_AFTER);
        how(&mut pairs[0]);
        let after = pairs[0].address(1);
        let is_led = |locker: &Locker| {
            let node = first(locker);
            node.ready && node.master.as_deref() == Some(&*after)
        };
        eventually("its other server is followed", || is_led(&ours) && is_led(&theirs));
        let followed = Instant::now();
        is_followed.store(true, Ordering::SeqCst);
        let node = first(&ours);
        assert_eq!(node.restarts, 1);
        assert!(node.stays_away.is_some_and(|left| left <= AWAY), "{node:?}");
        let error = theirs.lock("held").try_acquire().unwrap_err();
        assert!(error.is_contended(), "{error}");
        let attempt = ours.lock("named").try_acquire().unwrap().attempt().to_string();
        let named = format!("/{} (master {after}): not sent: quarantined", pairs[0].name);
        assert!(attempt.contains(&named), "{attempt}");
        eventually("it may vote", || {
            // The clock is read first, so a stall cannot make the quarantine look longer.
            let (elapsed, left) = (followed.elapsed(), first(&ours).stays_away);
            assert!(left.is_none() || elapsed <= AWAY, "{left:?} left after {elapsed:?}");
            left.is_none()
        });
        eventually("it votes", || {
            let guard = ours.lock("again").try_acquire().unwrap();
            let (_, vote) = guard.attempt().votes().next().unwrap();
            assert!(matches!(vote, Vote::Granted | Vote::Pending), "{vote:?}");
            matches!(vote, Vote::Granted)
        });
        eventually("every thread makes progress or one has failed", || {
            let exceeds = |count: &AtomicUsize, least| count.load(Ordering::SeqCst) > least;
            exceeds(&taken, 100) && passed.iter().all(|count| exceeds(count, 10))
                || is_over.load(Ordering::SeqCst)
        });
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
