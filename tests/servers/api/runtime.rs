//! A locker whose event loop runs on a tokio runtime, including a blocked or stopped runtime.

use std::thread;

use quorlock::{Builder, KeepAlive, Locker, LostReason, testing::Servers};
use test_support::{
    block_on, child::apart, eventually, is_ready, ms, patient_shared, secs, values,
};
use tokio::runtime::{self, Handle, Runtime};

use crate::api::event_loop::sleeps;

/// Returns a current-thread runtime and a multi-thread runtime.
fn runtimes() -> [Runtime; 2] {
    [runtime::Builder::new_current_thread(), runtime::Builder::new_multi_thread()]
        .map(|mut builder| builder.worker_threads(2).enable_all().build().unwrap())
}

fn turned_in(runtime: &Handle, servers: &Servers) -> Locker {
    let builder = Builder::new().nodes(servers.tcp_urls()).node_timeout(secs(5));
    let locker = builder.runtime(runtime.clone()).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

async fn make_pairs(locker: &Locker) {
    for _ in 0..PAIRS {
        let guard = locker.lock("pair").try_acquire_async().await.unwrap();
        guard.release_async().await.unwrap();
    }
}

const PAIRS: u64 = 40;

#[test]
fn tasks_acquire_extend_and_release() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let locker = turned_in(runtime.handle(), &servers);
        runtime.block_on(async {
            for _ in 0..100 {
                let guard = locker.lock("r").ttl(secs(50)).acquire_async().await.unwrap();
                assert!(guard.extend_async(secs(100)).await.unwrap() > secs(90));
                let waiters = [(); 10]
                    .map(|()| tokio::spawn(locker.lock("r").timeout(secs(60)).acquire_async()));
                guard.release_async().await.unwrap();
                for waiter in waiters {
                    drop(waiter.await.unwrap().unwrap());
                }
            }
            locker.close_async(secs(60)).await.unwrap();
        });
        assert_eq!(values(&servers, "r"), [None, None, None]);
        eventually("its task has ended", || {
            runtime.block_on(tokio::task::yield_now());
            runtime.metrics().num_alive_tasks() == 0
        });
    }
}

#[test]
fn locker_works_while_the_runtime_is_blocked() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let other = patient_shared(servers.tcp_urls());
        let taken = other.lock("taken").ttl(secs(60)).try_acquire().unwrap();
        let locker = turned_in(runtime.handle(), &servers);
        runtime.block_on(async {
            let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
            let guard = request.acquire_async().await.unwrap();
            // After this, the runtime's task runs the event loop.
            make_pairs(&locker).await;
            let held_up = [(); 2].map(|()| tokio::spawn(async { thread::sleep(secs(3)) }));
            let waiting = locker.lock("taken").timeout(secs(60)).acquire_async();
            thread::sleep(secs(3));
            assert!(guard.is_valid());
            taken.release().unwrap();
            block_on(waiting).unwrap().release().unwrap();
            for task in held_up {
                task.await.unwrap();
            }
            guard.release_async().await.unwrap();
        });
    }
}

#[test]
fn a_locker_outlives_its_runtime() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let other = patient_shared(servers.tcp_urls());
        let taken = other.lock("taken").ttl(secs(60)).try_acquire().unwrap();
        let locker = turned_in(runtime.handle(), &servers);
        let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
        let guard = runtime.block_on(request.acquire_async()).unwrap();
        let waiting = locker.lock("taken").timeout(secs(60)).acquire_async();
        drop(runtime);
        taken.release().unwrap();
        block_on(waiting).unwrap().release().unwrap();
        thread::sleep(secs(3));
        assert!(guard.is_valid());
        servers.iter().for_each(|server| server.pause().unwrap());
        assert_eq!(block_on(guard.lost_signal().lost()), LostReason::Expired);
        servers.iter().for_each(|server| server.resume().unwrap());
        locker.close(secs(60)).unwrap();
        eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
    }
}

#[test]
fn locker_works_with_a_runtime_that_has_shut_down() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let ended = runtime.handle().clone();
        drop(runtime);
        let locker = turned_in(&ended, &servers);
        block_on(make_pairs(&locker));
    }
}

#[test]
fn lost_signal_wakes_a_task() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let locker = turned_in(runtime.handle(), &servers);
        runtime.block_on(async {
            let guard =
                locker.lock("r").ttl(ms(500)).without_keep_alive().acquire_async().await.unwrap();
            assert_eq!(guard.lost_signal().lost().await, LostReason::Expired);
        });
    }
}

#[test]
fn dropped_guard_and_blocking_call_need_no_runtime() {
    let [runtime, _] = runtimes();
    let servers = Servers::start(3).unwrap();
    let locker = turned_in(runtime.handle(), &servers);
    let acquire = || runtime.block_on(locker.lock("r").ttl(secs(3600)).acquire_async()).unwrap();
    for _ in 0..10 {
        // The runtime's task cannot run outside `block_on`.
        drop(acquire());
        eventually("it is released", || values(&servers, "r") == [None, None, None]);
        acquire().release().unwrap();
    }
}

/// The thread may wake before and after the pairs, when the loop is abandoned.
#[test]
fn background_thread_is_not_woken_for_tasks() {
    if cfg!(quorlock_relay) {
        return println!("skipped: only Linux's poller has a timer that can be postponed");
    }
    if crate::lacks_proc() {
        return;
    }
    apart(|| {
        for runtime in runtimes() {
            let servers = Servers::start(3).unwrap();
            let locker = turned_in(runtime.handle(), &servers);
            eventually("it sleeps through ten pairs", || {
                let before = sleeps();
                for _ in 0..10 {
                    let guard = runtime.block_on(locker.lock("r").try_acquire_async()).unwrap();
                    thread::sleep(ms(1));
                    runtime.block_on(guard.release_async()).unwrap();
                }
                sleeps() - before <= 2
            });
        }
    });
}
