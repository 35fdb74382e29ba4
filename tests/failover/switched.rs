//! One of three services fails over, in whatever way, while locks are taken, kept, waited for and released.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, KeepAlive, Locker, NodeStats, Vote};

use crate::{
    fleet::Pair,
    support::{calls, eventually, is_ready, ms, secs},
};

const TTL: Duration = ms(1000);

/// As it has been noted how old the new master is, it stays away for the ttl, and as long as old clients may take to leave.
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

/// Does something to the first of three services. All that callers do goes on, and in the end its other server votes.
fn fails_over(how: fn(&mut Pair)) {
    let mut pairs = Pair::start_some(3);
    let (ours, theirs) = (locker(&pairs), locker(&pairs));
    let held = ours.lock("held").keep_alive(KeepAlive::default()).try_acquire().unwrap();
    let (is_over, before) = (AtomicBool::new(false), pairs[0].address(0));
    assert_eq!(first(&ours).master.unwrap().to_string(), before);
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
        // From one locker to the other, by the nodes' word.
        let passed = [&ours, &theirs].map(|locker| {
            let is_over = &is_over;
            scope.spawn(move || {
                let mut passed = 0;
                while !is_over.load(Ordering::SeqCst) {
                    let guard = locker.lock("passed").timeout(secs(20)).acquire().unwrap();
                    thread::sleep(ms(1));
                    drop(guard);
                    // Where nodes do not tell who waits asks now and then, and is to find it free.
                    thread::sleep(ms(20));
                    passed += 1;
                }
                passed
            })
        });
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
        let named = format!("/{} (master {after}): not sent: restarted, asked", pairs[0].name);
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
fn long_by_command() {
    fails_over(|pair| {
        pair.switch();
        eventually("it is another", || pair.is_switched());
        // The master before takes all that it is sent for another ten seconds. Nobody sends it anything.
        let taken = |pair: &Pair| calls(&pair.servers[0], "set");
        eventually("it is left", || {
            let before = taken(pair);
            thread::sleep(ms(300));
            taken(pair) == before
        });
    });
}

#[test]
fn by_a_kill() {
    fails_over(|pair| pair.servers[0].kill().unwrap());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_by_a_stop_that_ends() {
    fails_over(|pair| {
        pair.servers[0].pause().unwrap();
        eventually("it is another", || pair.is_switched());
        pair.servers[0].resume().unwrap();
    });
}
