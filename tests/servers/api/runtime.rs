//! A locker whose event loop runs on a tokio runtime, including a blocked or stopped runtime.

use std::{
    fs, panic,
    sync::{
        Arc, Barrier,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
};

use quorlock::{Builder, KeepAlive, Locker, LostReason, ShardedLocker, testing::Servers};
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

/// Waits until `runtime` has `count` tasks, and checks that it has no more.
#[track_caller]
fn expect_tasks(runtime: &Runtime, count: usize) {
    eventually("the tasks are spawned", || runtime.metrics().num_alive_tasks() >= count);
    assert_eq!(runtime.metrics().num_alive_tasks(), count);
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

/// The futures are created outside the runtime, which a locker meets only when they are polled.
#[test]
fn async_ways_to_connect_start_one_task_for_each_locker() {
    for runtime in runtimes() {
        let servers = Servers::start(2).unwrap();
        let urls = servers.patient_urls();
        let _blocking = runtime.block_on(async { Locker::connect(&urls) }).unwrap();
        let locker = runtime.block_on(Locker::connect_async(&urls)).unwrap();
        runtime.block_on(locker.ready_async(secs(60))).unwrap();
        expect_tasks(&runtime, 1);

        let lazy = Builder::new().nodes(&urls).connect_lazily().unwrap();
        runtime.block_on(lazy.ready_async(secs(60))).unwrap();
        expect_tasks(&runtime, 2);

        let groups = ShardedLocker::builder().group("a", &urls[..1]).group("b", &urls[1..]);
        let _sharded = runtime.block_on(groups.connect_async()).unwrap();
        expect_tasks(&runtime, 4);
    }
}

#[test]
fn configured_runtime_takes_precedence_over_the_current_one() {
    let [current, configured] = runtimes();
    let servers = Servers::start(1).unwrap();
    let builder = Builder::new().nodes(servers.patient_urls()).runtime(configured.handle().clone());
    let _locker = current.block_on(builder.connect_async()).unwrap();
    expect_tasks(&configured, 1);
    expect_tasks(&current, 0);
}

#[test]
fn runtime_without_io_is_left_alone_and_so_is_the_panic_hook() {
    static PANICS: AtomicU32 = AtomicU32::new(0);
    apart(|| {
        let runtime = runtime::Builder::new_current_thread().build().unwrap();
        let servers = Servers::start(1).unwrap();
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.fetch_add(1, Ordering::SeqCst);
            report(info);
        }));
        let builder = || Builder::new().nodes(servers.patient_urls());
        for builder in [builder(), builder().runtime(runtime.handle().clone())] {
            let locker = runtime.block_on(builder.connect_async()).unwrap();
            runtime.block_on(make_pairs(&locker));
            assert_eq!(runtime.metrics().num_alive_tasks(), 0);
        }
        eventually("the program's hook reports tokio's panics", || {
            PANICS.load(Ordering::SeqCst) == 2
        });
    });
}

/// A crash reporter's hook can take seconds, and the hook cannot be changed meanwhile.
#[test]
fn lockers_work_while_a_panic_hook_runs() {
    apart(|| {
        let servers = Servers::start(1).unwrap();
        let urls = servers.patient_urls();
        let hook_step = Arc::new(Barrier::new(2));
        let in_hook = hook_step.clone();
        panic::set_hook(Box::new(move |_| {
            in_hook.wait();
            in_hook.wait();
        }));
        let panicking = thread::spawn(|| panic!("reported slowly"));
        hook_step.wait();

        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            for runtime in runtimes() {
                let locker = runtime.block_on(Locker::connect_async(&urls)).unwrap();
                runtime.block_on(make_pairs(&locker));
            }
            sender.send(()).unwrap();
        });
        let finished = receiver.recv_timeout(secs(20));
        hook_step.wait();
        panicking.join().unwrap_err();
        drop(panic::take_hook());
        assert_eq!(finished, Ok(()));
    });
}

/// `Handle::block_on` does not run the tasks of a current-thread runtime.
#[test]
fn closed_locker_leaves_no_descriptor_in_an_idle_runtime() {
    if crate::lacks_proc() {
        return;
    }
    apart(|| {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let servers = Servers::start(1).unwrap();
        let descriptors = || fs::read_dir("/proc/self/fd").unwrap().count();
        let before = descriptors();
        let locker = runtime.handle().block_on(Locker::connect_async(servers.patient_urls()));
        expect_tasks(&runtime, 1);
        locker.unwrap().close(secs(60)).unwrap();
        eventually("the descriptors are closed", || descriptors() == before);
    });
}

#[test]
fn locker_works_while_the_runtime_is_blocked() {
    for runtime in runtimes() {
        let servers = Servers::start(3).unwrap();
        let other = patient_shared(servers.tcp_urls());
        let taken = other.lock("taken").ttl(secs(60)).try_acquire().unwrap();
        runtime.block_on(async {
            let locker = Locker::connect_async(servers.patient_urls()).await.unwrap();
            let guard = locker.lock("r").ttl(secs(2)).await.unwrap();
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
        assert_eq!(block_on(guard.lost_signal().lost()), LostReason::NotExtended);
        servers.iter().for_each(|server| server.resume().unwrap());
        drop(guard);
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
