//! The async API on tokio, including cancellation at arbitrary points.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex,
        mpsc::{Sender, channel},
    },
    task::{Context, Wake, Waker},
    time::Duration,
};

use quorlock::{
    Acquire, AcquireError, CloseError, InvalidRequest, KeepAlive, Locker, LostReason,
    testing::Servers,
};
use test_support::{eventually, labelled, ms, patient_shared, random::Random, secs, values};
use tokio::time::{sleep, timeout};

/// Runs `test` on a current-thread runtime and on a multi-thread runtime.
fn on_each_runtime<F: Future<Output = ()>>(test: impl Fn() -> F) {
    use tokio::runtime::Builder;
    Builder::new_current_thread().enable_all().build().unwrap().block_on(test());
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(test());
}

#[test]
fn acquire_extend_release() {
    on_each_runtime(|| async {
        let servers = Servers::start(3).unwrap();
        let locker = patient_shared(servers.tcp_urls());
        let guard = locker.lock("r").ttl(secs(50)).try_acquire_async().await.unwrap();
        assert!(guard.extend_async(secs(100)).await.unwrap() > secs(90));
        assert!(locker.lock("r").try_acquire_async().await.unwrap_err().is_contended());
        let waiter = tokio::spawn(locker.lock("r").timeout(secs(60)).acquire_async());
        while locker.stats().unwrap().contended < 2 {
            sleep(ms(2)).await;
        }
        guard.release_async().await.unwrap();
        waiter.await.unwrap().unwrap().release_async().await.unwrap();
        let invalid = locker.lock("").acquire_async().await.unwrap_err();
        assert!(matches!(invalid, AcquireError::InvalidRequest(InvalidRequest::EmptyResource)));
        locker.close(secs(60)).unwrap();
        assert_eq!(values(&servers, "r"), [None, None, None]);
    });
}

#[test]
fn cancelled_acquires_leave_no_keys() {
    on_each_runtime(|| async {
        let servers = Servers::start(3).unwrap();
        let (locker, other) =
            (patient_shared(servers.tcp_urls()), patient_shared(servers.tcp_urls()));
        let mut random = Random(7);
        let mut finished = 0;
        for i in 0..200 {
            // Half of the acquires find the lock held and have to wait.
            let holder = match i % 2 {
                0 => None,
                _ => Some(
                    other
                        .lock("r")
                        .ttl(secs(3600))
                        .timeout(secs(60))
                        .acquire_async()
                        .await
                        .unwrap(),
                ),
            };
            let moment = Duration::from_micros(random.below(600));
            let acquire = locker.lock("r").ttl(secs(3600)).timeout(secs(20)).acquire_async();
            if let Ok(guard) = timeout(moment, acquire).await {
                drop(guard.unwrap());
                finished += 1;
            }
            drop(holder);
        }
        println!("{finished} of 200 came first");
        locker.close(secs(60)).unwrap();
        other.close(secs(60)).unwrap();
        assert_eq!(values(&servers, "r"), [None, None, None]);
    });
}

/// Requests a lock that will not expire during the test.
fn kept_alive(locker: &Locker) -> Acquire {
    locker.lock("r").ttl(secs(3600)).keep_alive(KeepAlive::default()).try_acquire_async()
}

#[test]
fn dropping_a_granted_future_releases_the_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let acquire = kept_alive(&locker);
    // The grant reaches the future before the statistics show it.
    eventually("it is granted", || locker.stats().unwrap().acquired == 1);
    drop(acquire);
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// A waker that drops its future.
struct EndsWhenWoken {
    acquire: Mutex<Option<Acquire>>,
    ended: Sender<()>,
}

impl Wake for EndsWhenWoken {
    fn wake(self: Arc<Self>) {
        drop(self.acquire.lock().unwrap().take());
        self.ended.send(()).unwrap();
    }
}

/// The future is dropped on the background thread before any caller can take the guard.
#[test]
fn future_dropped_by_its_waker_releases_the_lock() {
    for is_last_handle in [false, true] {
        let servers = Servers::start(3).unwrap();
        let locker = patient_shared(servers.tcp_urls());
        // Prevent replies until the future has been polled.
        servers.iter().for_each(|server| server.pause().unwrap());
        let (ended, has_ended) = channel();
        let task =
            Arc::new(EndsWhenWoken { acquire: Mutex::new(Some(kept_alive(&locker))), ended });
        let waker = Waker::from(task.clone());
        if let Some(acquire) = &mut *task.acquire.lock().unwrap() {
            assert!(Pin::new(acquire).poll(&mut Context::from_waker(&waker)).is_pending());
        }
        let locker = (!is_last_handle).then_some(locker);
        servers.iter().for_each(|server| server.resume().unwrap());
        has_ended.recv_timeout(secs(60)).unwrap();
        if let Some(locker) = &locker {
            assert_eq!(locker.stats().unwrap().acquired, 1);
            assert_eq!(locker.flush(secs(60)), 0);
        }
        eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
    }
}

#[test]
fn lost_signal_completes_a_select() {
    on_each_runtime(|| async {
        let servers = Servers::start(3).unwrap();
        let locker = patient_shared(servers.tcp_urls());
        let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
        let guard = request.acquire_async().await.unwrap();
        let lost = guard.lost_signal();
        let extended = async {
            while locker.stats().unwrap().extended == 0 {
                sleep(ms(5)).await;
            }
        };
        tokio::select! {
            reason = lost.lost() => panic!("{reason}"),
            () = extended => {}
        }
        servers.iter().for_each(|server| server.pause().unwrap());
        tokio::select! {
            reason = lost.lost() => assert_eq!(reason, LostReason::NotExtended),
            () = sleep(secs(60)) => panic!("not told"),
        }
        servers.iter().for_each(|server| server.resume().unwrap());
    });
}

#[test]
fn close_fails_the_futures_of_requests_but_not_those_of_guards() {
    on_each_runtime(|| async {
        let servers = Servers::start(3).unwrap();
        let locker = patient_shared(servers.tcp_urls());
        let guard = locker.lock("r").acquire_async().await.unwrap();
        let waiting = locker.lock("r").timeout(secs(60)).acquire_async();
        let token = guard.token().to_string();
        assert_eq!(locker.clone().close(ms(50)), Err(CloseError::InUse { guards: 1 }));
        assert!(matches!(waiting.await, Err(AcquireError::Closed)));
        guard.extend_async(secs(600)).await.unwrap();
        eventually("the keys remain", || values(&servers, "r") == vec![Some(labelled(&token)); 3]);
        guard.release_async().await.unwrap();
        eventually("the keys are gone", || values(&servers, "r") == [None, None, None]);
    });
}
