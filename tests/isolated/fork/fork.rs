//! A locker is closed in a forked child: it sends nothing, its guards are invalid, and dropping
//! them does nothing. A new locker in the child generates different tokens.

use std::{
    error::Error,
    io::{self, Write},
    process::exit,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use quorlock::{AcquireError, Builder, LostReason, testing::Servers};

/// Covers fault P5.
#[test]
fn fork_leaves_the_parents_locks_alone() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    let urls = servers.patient_urls();
    let builder = Builder::new().nodes(&urls).ttl(Duration::from_secs(600));
    let (local, shared) = (builder.clone().connect_local()?, builder.clone().connect()?);
    let guards = (local.lock("local").try_acquire()?, shared.lock("shared").try_acquire()?);
    let token = guards.0.token().to_string();
    let cached = shared.lock("cached").lease_cache(Duration::MAX);
    cached.clone().try_acquire()?.release()?;
    let leader = shared.lock("leader").campaign()?;
    let term = leader.elected(Duration::from_secs(60))?;

    // This thread runs the event loop or waits on it during every fork.
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let busy = shared.clone();
    let driver = thread::spawn(move || {
        while !IS_OVER.load(Ordering::Relaxed) {
            busy.lock("busy").try_acquire().expect("acquires").release().expect("releases");
        }
    });
    for _ in 0..20 {
        // SAFETY: the child touches nothing that another thread of the parent may have locked, and
        // ends by `exit` without running destructors of the servers.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let closed =
                |result: Result<(), AcquireError>| matches!(result, Err(AcquireError::Closed));
            check(closed(local.lock("x").try_acquire().map(drop)), "LocalLocker acquires");
            check(closed(shared.lock("x").try_acquire().map(drop)), "Locker acquires");
            check(closed(cached.try_acquire().map(drop)), "the cache serves the child");
            check(guards.0.extend(Duration::from_secs(1)).is_err(), "LocalGuard extends");
            check(guards.1.extend(Duration::from_secs(1)).is_err(), "LockGuard extends");
            check(!guards.0.is_valid(), "LocalGuard is valid");
            check(!guards.1.is_valid(), "LockGuard is valid");
            check(guards.1.lost_signal().wait() == LostReason::Closed, "the signal is silent");
            check(!leader.is_leader() && term.lost_signal().is_lost(), "the child leads");
            check(closed(leader.elected(Duration::MAX).map(drop)), "the child is elected");
            drop((guards, leader, term));
            let anew = builder.connect_local().expect("the child connects anew");
            let guard = anew.lock("anew").try_acquire().expect("the child acquires anew");
            check(guard.token().as_str() != token, "tokens differ");
            check(guard.release().is_ok(), "the child releases");
            std::mem::forget(servers);
            // SAFETY: ends the child at once; the parent's servers are not its to stop.
            unsafe { libc::_exit(0) };
        }
        let mut status = 0;
        // SAFETY: waits for our own child, and writes to our own integer.
        unsafe { libc::waitpid(child, &raw mut status, 0) };
        check(status == 0, "the child's own checks");
    }
    IS_OVER.store(true, Ordering::Relaxed);
    check(driver.join().is_ok(), "another thread goes on");
    for server in servers.iter() {
        for (key, token) in [("local", guards.0.token()), ("shared", guards.1.token())] {
            let value = server.get(key)?.unwrap_or_default();
            check(value.split(' ').next() == Some(token.as_str()), &format!("{key} is held"));
        }
    }
    check(leader.is_leader(), "the parent leads");
    // The parent's connections are unaffected.
    guards.0.extend(Duration::from_secs(5))?;
    guards.1.extend(Duration::from_secs(5))?;
    guards.0.release()?;
    guards.1.release()?;
    Ok(())
}

fn check(holds: bool, what: &str) {
    if !holds {
        // The harness captures `eprintln!`, and a forked child would take that output with it.
        let _ = writeln!(io::stderr(), "check failed after a fork: {what}");
        exit(1);
    }
}
