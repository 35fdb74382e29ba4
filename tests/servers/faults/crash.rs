//! Rows C4 to C8: server restarts, pauses and clock jumps.

use std::{thread, time::Duration};

use quorlock::{
    Builder, ExtendError, KeepAlive, KeyState, LocalGuard, LocalLocker, LostReason, ReleaseError,
    RestartGuard,
    testing::{Data, Servers},
};
use test_support::{
    connected_by, eventually,
    extending::{disconnection, extend_despite},
    labelled, ms, no_quorum, patient, patient_shared,
    preload::Preload,
    pttl, said, secs, values, with_ttl,
};

/// Returns a locker without a restart guard, so that tests see what restarted servers remember.
fn unguarded(servers: &Servers) -> LocalLocker {
    connected_by(with_ttl().restart_guard(RestartGuard::Off).node_timeout(secs(5)), servers)
}

/// Acquires a lock and waits until every node has it.
fn hold(locker: &LocalLocker, servers: &Servers, ttl: Duration) -> LocalGuard {
    let guard = locker.lock("r").ttl(ttl).try_acquire().unwrap();
    let value = labelled(guard.token());
    eventually("every node has it", || values(servers, "r") == vec![Some(value.clone()); 3]);
    guard
}

/// Shuts down every server cleanly, so that it saves its data.
fn stop(servers: &mut Servers) {
    for server in servers.iter_mut() {
        server.command(&["CONFIG", "SET", "save", "3600 1"]).unwrap();
        server.terminate().unwrap();
    }
}

fn start(servers: &mut Servers) {
    for server in servers.iter_mut() {
        server.restart(Data::Keep).unwrap();
    }
}

/// Waits until an acquire fails because another client holds the lock.
fn refused(locker: &LocalLocker) {
    eventually("it is contended", || locker.lock("r").try_acquire().unwrap_err().is_contended());
}

#[test]
fn c4_clean_restart_keeps_the_lock_and_its_expiry() {
    let mut servers = Servers::start(3).unwrap();
    let (ours, theirs) = (unguarded(&servers), unguarded(&servers));
    let guard = hold(&ours, &servers, secs(60));
    let before: Vec<_> = servers.iter().map(|server| pttl(server, "r")).collect();
    stop(&mut servers);
    start(&mut servers);
    assert_eq!(values(&servers, "r"), vec![Some(labelled(guard.token())); 3]);
    for (server, before) in servers.iter().zip(before) {
        assert!((1..before).contains(&pttl(server, "r")));
    }
    refused(&theirs);
    extend_despite(disconnection, || guard.extend(secs(60)));
    guard.release().unwrap();
    assert_eq!(ours.flush(secs(5)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn c5_lock_that_expires_during_downtime_stays_expired() {
    let mut servers = Servers::start(3).unwrap();
    let (ours, theirs) = (unguarded(&servers), unguarded(&servers));
    let guard = hold(&ours, &servers, secs(4));
    stop(&mut servers);
    eventually("the lock is over", || !guard.is_valid());
    thread::sleep(ms(100));
    start(&mut servers);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    let next = theirs.lock("r").timeout(secs(10)).acquire().unwrap();
    assert!(matches!(guard.extend(secs(2)), Err(ExtendError::Expired)));
    assert!(guard.release().is_err());
    ours.flush(secs(1));
    assert!(next.extend(secs(2)).is_ok(), "the old guard's release left it alone");
}

/// Servers expire keys by their wall clock. A client detects a jump only on its next command.
#[test]
fn c6_server_clock_jump_forward_loses_the_lock() {
    let Some(preload) = Preload::new() else { return };
    let servers = Servers::start_each(3, preload.server()).unwrap();
    let locker = patient(&servers);
    let guard = hold(&locker, &servers, secs(10));
    let shared = patient_shared(servers.tcp_urls());
    let kept = shared.lock("kept").ttl(secs(10)).keep_alive(KeepAlive::default().every(ms(50)));
    let kept = kept.try_acquire().unwrap();
    preload.set_clock(60);
    eventually("the keys are over", || values(&servers, "r") == [None, None, None]);
    assert!(guard.is_valid(), "as far as can be known");
    assert_eq!(kept.lost_signal().wait(), LostReason::Refused);
    assert!(matches!(guard.extend(secs(10)), Err(ExtendError::Lost(_))));
    assert!(!guard.is_valid());
    assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

#[test]
fn c7_server_clock_jump_back_prolongs_the_lock_and_shows_in_status() {
    let Some(preload) = Preload::new() else { return };
    let servers = Servers::start_each(3, preload.server()).unwrap();
    let locker = patient(&servers);
    let guard = hold(&locker, &servers, secs(3));
    preload.set_clock(-3600);
    eventually("the lock is over for its holder", || !guard.is_valid());
    std::mem::forget(guard); // Simulate a holder that dies.
    thread::sleep(secs(1));
    refused(&locker);
    for node in Builder::new().nodes(servers.tcp_urls()).status("r").unwrap() {
        let KeyState::Held { remaining: Some(left), .. } = node.state() else { panic!("{node:?}") };
        assert!(*left > secs(3590), "more than any lock was taken for: {left:?}");
    }
    // Other locks still work, and this one does once the clock is corrected.
    locker.lock("other").try_acquire().unwrap().release().unwrap();
    preload.set_clock(0);
    locker.lock("r").timeout(secs(10)).acquire().unwrap().release().unwrap();
}

#[test]
fn c8_server_paused_beyond_the_ttl_keeps_no_lock() {
    let servers = Servers::start(3).unwrap();
    // The pause must not time out the connections.
    let builder = with_ttl().connect_timeout(secs(20)).node_timeout(secs(2));
    let (ours, theirs) = (connected_by(builder.clone(), &servers), connected_by(builder, &servers));
    let guard = hold(&ours, &servers, secs(3));
    servers[..2].iter().for_each(|server| server.pause().unwrap());
    eventually("the lock is over", || !guard.is_valid());
    eventually("the third node says so", || servers[2].get("r").unwrap().is_none());
    let attempt = no_quorum(theirs.lock("r").try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending", "timed out after sending", "granted"]);
    assert!(matches!(guard.extend(secs(1)), Err(ExtendError::Expired)));
    servers[..2].iter().for_each(|server| server.resume().unwrap());
    eventually("what was sent is done and undone", || {
        theirs.flush(ms(50)) == 0 && values(&servers, "r") == [None, None, None]
    });
    assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
    theirs.lock("r").try_acquire().unwrap().release().unwrap();
    for locker in [ours, theirs] {
        let (_, protocol_errors) = locker.reply_counts();
        assert_eq!(protocol_errors, 0);
    }
}
