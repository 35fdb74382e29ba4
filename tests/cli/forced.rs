//! `release --force` clears the lock of a live holder within its stop time, or says why not.

use std::time::Instant;

use quorlock::{
    LockGuard, LockRequest, Locker, LostReason, ReleaseError,
    testing::{Fault, Proxy},
};
use test_support::{block_on, secs, values};

use crate::*;

/// A TTL that no test outlasts. Its stop time is 5 s.
const HOUR: Duration = secs(3600);

fn force(servers: &Servers, name: &str) -> Output {
    output(&mut quorlock_on(servers, &["release", "--force", "--yes", name]))
}

/// Returns `count` guards of `request`, once each server watches their key.
fn watched(servers: &Servers, request: LockRequest<'_, Locker>, count: usize) -> Vec<LockGuard> {
    let requests: Vec<_> = (0..count).map(|_| request.clone().ttl(HOUR).acquire_async()).collect();
    let guards = requests.into_iter().map(|request| block_on(request).unwrap()).collect();
    eventually("the watch", || servers.iter().all(deleted::tracks_keys));
    guards
}

/// Forces out `count` hung holders of `request`, whose key is `name`.
fn check_hung(
    nodes: usize,
    name: &str,
    count: usize,
    request: fn(&Locker) -> LockRequest<'static, Locker>,
) {
    let servers = servers(nodes);
    if features::lacks(&servers[0], features::TRACKING) {
        return;
    }
    let locker = Locker::connect(servers.patient_urls()).unwrap();
    let mut guards = watched(&servers, request(&locker), count);
    let result = guards.pop().unwrap().run_blocking(|_| {
        let started = Instant::now();
        assert_code(&force(&servers, name), 0);
        assert!(started.elapsed() >= secs(5), "the holder had no time to stop");
        let rival = Locker::connect(servers.patient_urls()).unwrap();
        rival.lock(name).try_acquire().unwrap().release().unwrap();
        rival.flush(secs(60));
        eventually("no key comes back", || values(&servers, name).iter().all(Option::is_none));
    });
    assert_eq!(result, Err(LostReason::Forced));
    for guard in guards {
        assert_eq!(guard.lost_signal().reason(), Some(LostReason::Forced));
        assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
    }
}

/// Covers fault P17.
#[test]
fn hung_holder_is_forced_out() {
    check_hung(1, "r", 1, |locker| locker.lock("r"));
}

#[test]
fn hung_holder_of_several_resources_is_forced_out() {
    check_hung(3, "b", 1, |locker| locker.lock_all(["a", "b"]));
}

#[test]
fn hung_readers_are_forced_out() {
    check_hung(3, "r", 4, |locker| locker.lock("r").shared());
}

#[test]
fn hung_permit_holders_are_forced_out() {
    check_hung(3, "r", 2, |locker| locker.semaphore("r", 2));
}

/// The list outlasts each entry's removal, so its waiter sees no deletion.
#[test]
fn waiter_gets_no_permit_before_a_forced_holder_has_stopped() {
    let servers = servers(1);
    if features::lacks(&servers[0], features::TRACKING) {
        return;
    }
    let [first, second, rival] = [(); 3].map(|()| Locker::connect(servers.patient_urls()).unwrap());
    let mut guards = watched(&servers, first.semaphore("r", 2), 1);
    guards.extend(watched(&servers, second.semaphore("r", 2), 1));
    check_waiter_follows(&servers, guards, &rival, rival.semaphore("r", 2));
}

/// The round trip is longer than the time that a waiter gives a vanished key.
#[test]
fn waiter_gets_no_lock_before_a_distant_forced_holder_has_stopped() {
    for names in [&["r"][..], &["q", "r"]] {
        let servers = servers(1);
        if features::lacks(&servers[0], features::TRACKING) {
            return;
        }
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        proxy.cause(Fault::Delay(Duration::from_millis(150))).unwrap();
        let distant = Locker::builder().nodes([proxy.url()]).node_timeout(secs(5));
        let distant = distant.connect().unwrap();
        let guards = watched(&servers, distant.lock_all(names), 1);
        let rival = Locker::connect(servers.patient_urls()).unwrap();
        check_waiter_follows(&servers, guards, &rival, rival.lock("r"));
    }
}

/// Such a holder learns of the release only at its next extension.
#[test]
fn waiter_gets_no_lock_before_a_forced_holder_without_notifications_has_stopped() {
    let servers = servers(1);
    if features::lacks(&servers[0], features::SUBCOMMAND_RULES) {
        return;
    }
    servers[0].command(&["ACL", "SETUSER", "default", "-client|tracking"]).unwrap();
    let [holder, rival] = [(); 2].map(|()| Locker::connect(servers.patient_urls()).unwrap());
    let guard = holder.lock("r").acquire().unwrap();
    check_waiter_follows(&servers, vec![guard], &rival, rival.lock("r"));
}

/// Forces out `guards` of the key `r`, which need 2 s to stop, while `request` of `rival` waits.
fn check_waiter_follows(
    servers: &Servers,
    guards: Vec<LockGuard>,
    rival: &Locker,
    request: LockRequest<'_, Locker>,
) {
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| request.acquire().map(|_| Instant::now()));
        eventually("the waiter", || rival.stats().unwrap().contended > 0);
        let forcing = scope.spawn(|| force(servers, "r"));
        guards.iter().for_each(|guard| _ = guard.lost_signal().wait());
        std::thread::sleep(secs(2));
        let stopped = Instant::now();
        drop(guards);
        assert!(waiter.join().unwrap().unwrap() > stopped);
        assert_code(&forcing.join().unwrap(), 0);
    });
}

#[test]
fn exclusive_holders_first_reason_is_the_force() {
    let servers = servers(3);
    if features::lacks(&servers[0], features::TRACKING) {
        return;
    }
    let locker = Locker::connect(servers.patient_urls()).unwrap();
    let guard = watched(&servers, locker.lock("r"), 1).remove(0);
    let holder = std::thread::spawn(move || guard.lost_signal().wait());
    assert_code(&force(&servers, "r"), 0);
    assert_eq!(holder.join().unwrap(), LostReason::Forced);
}

#[test]
fn job_that_ignores_term_is_killed_before_its_forced_lock_ends() {
    for kind in [&["r"][..], &["--shared", "r"]] {
        let servers = servers(1);
        if features::lacks(&servers[0], features::TRACKING) {
            return;
        }
        let scratch = Scratch::new("forced");
        let job = format!("trap '' TERM; echo $$ > {}; exec sleep 600", scratch.text("pid"));
        let options = ["--ttl", "1h", "--kill-after", "10m", "--report", "/dev/stdout", "-c", &job];
        let first = start(&mut quorlock_on(&servers, &[&["run"], &options[..], kind].concat()));
        let pid = scratch.pid("pid");
        eventually("the watch", || servers.iter().all(deleted::tracks_keys));
        assert_code(&force(&servers, "r"), 0);
        assert!(!is_running(pid));
        let first = first.output();
        assert_code(&first, 75);
        assert!(stdout(&first).contains(r#""lost":"forced""#), "{first:?}");
        assert!(stderr(&first).contains("released by force"), "{first:?}");
    }
}

/// The loop stands in for a holder that does not read the record.
#[test]
fn force_fails_if_the_key_keeps_coming_back() {
    let servers = servers(1);
    let token = "0123456789".repeat(4);
    let write_back = || _ = servers[0].command(&["SET", "r", &token, "PX", "600000"]).unwrap();
    write_back();
    let forced = std::thread::scope(|scope| {
        let forcing = scope.spawn(|| force(&servers, "r"));
        while !forcing.is_finished() {
            write_back();
            std::thread::sleep(Duration::from_millis(2));
        }
        forcing.join().unwrap()
    });
    assert_code(&forced, 1);
    assert!(stderr(&forced).contains("keeps writing its key back"), "{forced:?}");
    assert!(!stderr(&forced).contains("released the lock"), "{forced:?}");
}
