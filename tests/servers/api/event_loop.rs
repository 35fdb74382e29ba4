//! Blocking callers run the event loop in place of the background thread. Futures, keep-alive and
//! lost signals must work regardless of which thread runs it.

use std::{
    fs,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
    thread,
    time::{Duration, Instant},
};

use quorlock::{Acquire, AcquireError, KeepAlive, LockGuard, Locker, LostReason, testing::Servers};
use test_support::{block_on, child::apart, eventually, ms, patient_shared, secs};

/// Runs `work` while another thread acquires and releases a lock in a tight loop.
fn beside_a_caller(locker: &Locker, work: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                locker.lock("busy").try_acquire().unwrap().release().unwrap();
            }
        });
        work();
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn expiry_is_signalled_promptly() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let lateness = || {
        let Ok(guard) = locker.lock("r").ttl(ms(100)).without_keep_alive().try_acquire() else {
            return Duration::MAX;
        };
        let end = Instant::now() + guard.validity();
        assert_eq!(block_on(guard.lost_signal().lost()), LostReason::Expired);
        end.elapsed()
    };
    // The machine may be busy for some of the time.
    let is_told = || eventually("it is told within 3 ms", || lateness() < ms(3));
    is_told();
    beside_a_caller(&locker, is_told);
}

#[test]
fn futures_are_served_while_callers_drive() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    beside_a_caller(&locker, || {
        for _ in 0..1000 {
            let guard = block_on(locker.lock("r").try_acquire_async()).unwrap();
            block_on(guard.release_async()).unwrap();
        }
    });
}

#[test]
fn keep_alive_continues_while_a_caller_waits_for_another_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let _other = patient_shared(servers.tcp_urls()).lock("taken").ttl(secs(60)).try_acquire();
    let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
    let guard = request.try_acquire().unwrap();
    let waited = locker.lock("taken").timeout(secs(5)).acquire();
    assert!(matches!(waited, Err(AcquireError::DeadlineExceeded(_))), "{waited:?}");
    assert!(guard.is_valid());
}

/// A waker that releases one lock and requests another.
struct CallsBack {
    locker: Locker,
    guard: Mutex<Option<LockGuard>>,
    next: Mutex<Option<Acquire>>,
}

impl Wake for CallsBack {
    fn wake(self: Arc<Self>) {
        drop(self.guard.lock().unwrap().take());
        *self.next.lock().unwrap() = Some(self.locker.lock("next").acquire_async());
    }
}

#[test]
fn waker_can_call_into_the_locker() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    for _ in 0..50 {
        let held = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
        let calls_back = Arc::new(CallsBack {
            locker: locker.clone(),
            guard: Mutex::new(Some(locker.lock("next").ttl(secs(60)).acquire().unwrap())),
            next: Mutex::new(None),
        });
        let waker = Waker::from(calls_back.clone());
        let lost = std::pin::pin!(held.lost_signal().lost());
        assert!(lost.poll(&mut Context::from_waker(&waker)).is_pending());
        held.release().unwrap();
        let next = calls_back.next.lock().unwrap().take().expect("it was woken");
        block_on(next).unwrap().release().unwrap();
    }
}

/// Returns the number of voluntary context switches of all background threads.
pub(crate) fn sleeps() -> u64 {
    let mut sleeps = 0;
    for task in fs::read_dir("/proc/self/task").unwrap() {
        let status = fs::read_to_string(task.unwrap().path().join("status")).unwrap_or_default();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        if field("Name:\t") == Some("quorlock") {
            sleeps += field("voluntary_ctxt_switches:\t").unwrap().parse::<u64>().unwrap();
        }
    }
    sleeps
}

#[test]
fn background_thread_sleeps_while_idle() {
    if crate::lacks_proc() {
        return;
    }
    apart(|| {
        let servers = Servers::start(3).unwrap();
        let locker = patient_shared(servers.tcp_urls());
        for _ in 0..100 {
            locker.lock("r").try_acquire().unwrap().release().unwrap();
        }
        assert_eq!(locker.flush(secs(60)), 0);
        let mut last = 0;
        eventually("it sleeps for a second", || {
            let before = std::mem::replace(&mut last, sleeps());
            thread::sleep(Duration::from_secs(1));
            before > 0 && last == before
        });
    });
}
