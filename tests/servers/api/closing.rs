//! Shutdown of a `Locker` by `close`, drop or panic. Every pending call must complete.

use std::{
    pin::pin,
    sync::{Arc, mpsc},
    task::{Context, Wake, Waker},
    thread::{self, JoinHandle},
};

use quorlock::{
    AcquireError, Builder, CloseError, ExtendError, LockGuard, Locker, LostReason, ReleaseError,
    testing::Servers,
};
use test_support::{all_have, block_on, eventually, ms, patient_shared, secs, unhurried, values};

fn connect(servers: &Servers) -> Locker {
    patient_shared(servers.tcp_urls())
}

#[test]
fn close_ends_waiters_and_signals_held_locks() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    let waiter = locker.lock("r").timeout(secs(60)).acquire_async();
    let copy = locker.clone();
    all_have(&servers, "r");
    assert_eq!(copy.close(ms(50)), Err(CloseError::InUse { guards: 1 }));
    assert!(matches!(block_on(waiter), Err(AcquireError::Closed)));
    assert_eq!(guard.lost_signal().reason(), Some(LostReason::Closed));
    assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::Closed)));
    guard.release().unwrap();
    assert_eq!(locker.clone().close(secs(60)), Ok(()));
    assert_eq!(values(&servers, "r"), [None, None, None]);
    assert_eq!(locker.close(secs(1)), Err(CloseError::Closed));
}

#[test]
fn close_reports_unconfirmed_releases() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    servers[..2].iter().for_each(|server| server.pause().unwrap());
    drop(guard);
    assert_eq!(locker.close(ms(500)), Err(CloseError::Unconfirmed { releases: 1 }));
    servers[..2].iter().for_each(|server| server.resume().unwrap());
    eventually("it was sent all the same", || values(&servers, "r") == [None, None, None]);
}

#[test]
fn flush_waits_for_releases_and_keeps_held_locks() {
    let servers = Servers::start(3).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).connect().unwrap();
    let lock = |resource: &str| locker.lock(resource).ttl(secs(60)).try_acquire().unwrap();
    let (held, dropped) = (lock("held"), lock("dropped"));
    all_have(&servers, "dropped");
    assert_eq!(locker.flush(secs(60)), 0);
    servers[0].pause().unwrap();
    drop(dropped);
    assert_eq!(locker.flush(ms(50)), 1);
    servers[0].resume().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "dropped"), [None, None, None]);
    assert!(held.is_valid() && held.release().is_ok());
    locker.clone().close(secs(60)).unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
}

/// Starts closing the locker on another thread, which finishes once the guards are gone and every
/// node has replied.
fn closing(locker: &Locker, guard: &LockGuard) -> JoinHandle<Result<(), CloseError>> {
    let locker = locker.clone();
    let closing = thread::spawn(move || locker.close(secs(60)));
    assert!(guard.wanted().wait());
    closing
}

#[test]
fn release_during_close_returns_the_result_from_the_nodes() {
    let servers = Servers::start(3).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).connect().unwrap();
    let [held, gone, dropped] = ["held", "gone", "dropped"]
        .map(|resource| locker.lock(resource).ttl(secs(60)).try_acquire().unwrap());
    for server in servers.iter() {
        eventually("it has answered", || server.get("gone").unwrap().is_some());
        server.take_away("gone").unwrap();
    }
    servers[0].pause().unwrap();
    let closing = closing(&locker, &held);
    assert!(matches!(held.release(), Ok(())));
    assert!(matches!(gone.release(), Err(ReleaseError::NotHeld(_))));
    drop(dropped);
    assert!(!closing.is_finished());
    servers[0].resume().unwrap();
    assert_eq!(closing.join().unwrap(), Ok(()));
}

#[test]
fn extensions_go_on_during_close() {
    let servers = Servers::start(3).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).connect().unwrap();
    let guard = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    servers.iter().for_each(|server| server.pause().unwrap());
    let extensions = [(); 2].map(|()| guard.extend_async(secs(60)));
    let closing = closing(&locker, &guard);
    servers.iter().for_each(|server| server.resume().unwrap());
    for extension in extensions {
        block_on(extension).unwrap();
    }
    guard.extend(secs(60)).unwrap();
    assert!(!closing.is_finished());
    drop(guard);
    assert_eq!(closing.join().unwrap(), Ok(()));
}

#[test]
fn concurrent_closes_each_return_their_own_result() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    servers[..2].iter().for_each(|server| server.pause().unwrap());
    let closing = closing(&locker, &guard);
    assert_eq!(locker.clone().close(ms(50)), Err(CloseError::InUse { guards: 1 }));
    drop(guard);
    assert_eq!(locker.clone().close(ms(50)), Err(CloseError::Unconfirmed { releases: 1 }));
    assert!(!closing.is_finished());
    servers[..2].iter().for_each(|server| server.resume().unwrap());
    assert_eq!(closing.join().unwrap(), Ok(()));
    assert_eq!(locker.close(ms(50)), Err(CloseError::Closed));
}

/// A node may lose commands that it has not read when the connection closes.
#[test]
fn dropping_the_last_handle_waits_for_release_replies() {
    let servers = Servers::start(3).unwrap();
    let builder = Builder::new().nodes(servers.tcp_urls()).linger(secs(60));
    let locker = builder.connect().unwrap();
    let guard = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    all_have(&servers, "r");
    servers[0].pause().unwrap();
    drop(guard);
    let dropping = thread::spawn(move || drop(locker));
    thread::sleep(ms(100));
    assert!(!dropping.is_finished());
    servers[0].resume().unwrap();
    dropping.join().unwrap();
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// Repeats one kind of call until the locker is closed.
fn call(locker: &Locker, kind: usize) {
    let lock = |resource: &str| locker.lock(resource).timeout(secs(600)).acquire();
    let own = format!("r{kind}");
    loop {
        let closed = match kind % 7 {
            0 => locker.stats().is_none(),
            1 => locker.flush(secs(600)) == 0 && locker.stats().is_none(),
            2 => matches!(lock("shared"), Err(AcquireError::Closed)),
            3 => matches!(locker.lock(&own).try_acquire(), Err(AcquireError::Closed)),
            4 => match lock(&own) {
                Ok(guard) => guard.lost_signal().wait() == LostReason::Closed,
                Err(error) => matches!(error, AcquireError::Closed),
            },
            5 => match lock(&own) {
                Ok(guard) => matches!(guard.release(), Err(ReleaseError::Closed)),
                Err(error) => matches!(error, AcquireError::Closed),
            },
            _ => match lock(&own) {
                Ok(guard) => loop {
                    if let Err(ExtendError::Closed) = guard.extend(secs(10)) {
                        break true;
                    }
                },
                Err(error) => matches!(error, AcquireError::Closed),
            },
        };
        if closed {
            return;
        }
    }
}

#[test]
fn driver_panic_completes_every_call() {
    const CALLERS: usize = 63;
    let servers = Servers::start(3).unwrap();
    for _ in 0..20 {
        let locker = connect(&servers);
        let (sender, returned) = mpsc::channel();
        for kind in 0..CALLERS {
            let (locker, sender) = (locker.clone(), sender.clone());
            thread::spawn(move || {
                call(&locker, kind);
                sender.send(kind).unwrap();
            });
        }
        locker.panic_in_driver();
        assert_eq!(locker.close(secs(600)), Err(CloseError::Closed));
        let mut waiting: Vec<_> = (0..CALLERS).collect();
        while !waiting.is_empty() {
            match returned.recv_timeout(secs(30)) {
                Ok(kind) => waiting.retain(|other| *other != kind),
                Err(_) => panic!("{} still wait: {waiting:?}", waiting.len()),
            }
        }
    }
}

struct Bomb;

impl Wake for Bomb {
    fn wake(self: Arc<Self>) {
        panic!("a waker that does this");
    }
}

#[test]
fn waker_panic_does_not_affect_other_callers() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let bomb = Waker::from(Arc::new(Bomb));
    let mut context = Context::from_waker(&bomb);
    let guard = locker.lock("r").ttl(ms(500)).without_keep_alive().try_acquire().unwrap();
    let mut lost = pin!(guard.lost_signal().lost());
    assert!(lost.as_mut().poll(&mut context).is_pending());
    let request = || locker.lock("r").ttl(secs(60)).timeout(secs(60));
    let mut waiter = pin!(request().acquire_async());
    assert!(waiter.as_mut().poll(&mut context).is_pending());

    assert_eq!(guard.lost_signal().wait(), LostReason::Expired);
    let _guard = block_on(waiter).expect("it is there for whoever asks");

    // The waker also panics while the driver is unwinding.
    let mut waiters = [request().acquire_async(), request().acquire_async()];
    assert!(pin!(&mut waiters[0]).poll(&mut context).is_pending());
    locker.panic_in_driver();
    for waiter in waiters {
        assert!(matches!(block_on(waiter), Err(AcquireError::Closed)));
    }
}

#[test]
fn driver_panic_loses_every_lock_and_fails_waiters() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    let waiter = locker.lock("r").timeout(secs(60)).acquire_async();
    locker.panic_in_driver();
    assert!(matches!(block_on(waiter), Err(AcquireError::Closed)));
    assert_eq!(guard.lost_signal().wait(), LostReason::Closed);
    assert!(matches!(guard.release(), Err(ReleaseError::Closed)));
    assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::Closed)));
    assert_eq!(locker.close(secs(1)), Err(CloseError::Closed));
}
