//! The library's main uses, in tests that also run on Windows.
#![allow(clippy::unwrap_used, unreachable_pub)] // test code

mod nodes;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};

use quorlock::{
    AcquireError, Builder, KeepAlive, NodeConfig, NodeStatus,
    testing::{Cluster, Fault, Network, Outcome},
};
use test_support::{eventually, ms, secs};

use self::nodes::Nodes;

fn builder(urls: &[String]) -> Builder {
    let builder = Builder::new().nodes(urls).ttl(secs(60)).timeout(secs(60));
    builder.node_timeout(secs(10)).connect_timeout(secs(10))
}

/// Lets threads with lockers of both types compete for `resource`.
fn contend(urls: &[String], resource: &str) {
    let is_held = AtomicBool::new(false);
    let work = || {
        assert!(!is_held.swap(true, SeqCst), "two holders");
        thread::sleep(ms(1));
        is_held.store(false, SeqCst);
    };
    let shared = builder(urls).connect().unwrap();
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                for _ in 0..25 {
                    let _guard = shared.lock(resource).acquire().unwrap();
                    work();
                }
            });
            scope.spawn(|| {
                let local = builder(urls).connect_local().unwrap();
                for _ in 0..25 {
                    let guard = local.lock(resource).acquire().unwrap();
                    work();
                    guard.release().unwrap();
                }
            });
        }
    });
}

#[test]
fn in_process_cluster_excludes_and_follows_its_outcome() {
    let cluster = Cluster::new(3);
    contend(&cluster.urls(), "r");
    let locker = builder(&cluster.urls()).connect().unwrap();
    cluster.set(Outcome::Contended);
    assert!(matches!(locker.lock("s").try_acquire(), Err(AcquireError::Contended(_))));
    let url = &cluster.urls()[0];
    assert_eq!(url.parse::<NodeConfig>().unwrap().to_string(), *url);
}

#[test]
fn threads_exclude_each_other() {
    let Some(nodes) = Nodes::plain() else { return };
    contend(&nodes.urls, "threads");
}

#[test]
fn threads_exclude_each_other_over_tls() {
    let Some(nodes) = Nodes::with_tls() else { return };
    contend(&nodes.urls, "tls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_exclude_each_other() {
    let Some(nodes) = Nodes::plain() else { return };
    let on_runtime = builder(&nodes.urls).runtime(tokio::runtime::Handle::current());
    let (is_held, mut tasks) = (Arc::new(AtomicBool::new(false)), tokio::task::JoinSet::new());
    for builder in [builder(&nodes.urls), on_runtime] {
        let locker = builder.connect_async().await.unwrap();
        for _ in 0..50 {
            let (locker, is_held) = (locker.clone(), is_held.clone());
            tasks.spawn(async move {
                let guard = locker.lock("tasks").await.unwrap();
                assert!(!is_held.swap(true, SeqCst), "two holders");
                tokio::time::sleep(ms(1)).await;
                is_held.store(false, SeqCst);
                guard.release_async().await.unwrap();
            });
        }
    }
    tasks.join_all().await;
}

#[test]
fn kept_lock_survives_a_reconnect_and_is_lost_in_a_partition() {
    let Some(nodes) = Nodes::plain() else { return };
    let network = Network::before(&nodes.urls).unwrap();
    let locker = builder(&network.urls()).ttl(secs(3)).node_timeout(secs(1)).connect().unwrap();
    let guard = locker.lock("kept").keep_alive(KeepAlive::default()).acquire().unwrap();
    let rival = builder(&nodes.urls).connect_local().unwrap();
    network.cause(Fault::Cut).unwrap();
    thread::sleep(secs(4));
    assert!(!guard.lost_signal().is_lost());
    assert!(matches!(rival.lock("kept").try_acquire(), Err(AcquireError::Contended(_))));
    network.cause(Fault::Silence).unwrap();
    let _next = rival.lock("kept").acquire().unwrap();
    assert!(guard.lost_signal().is_lost());
}

#[test]
fn command_larger_than_the_send_buffer_is_completed() {
    let Some(nodes) = Nodes::plain() else { return };
    let network = Network::before(&nodes.urls[..1]).unwrap();
    let locker = builder(&network.urls()).connect().unwrap();
    let names: Vec<_> = (0..250).map(|index| format!("{index:04096}")).collect();
    network.cause(Fault::Silence).unwrap();
    thread::scope(|scope| {
        let acquire = scope.spawn(|| locker.lock_all(&names).try_acquire().unwrap());
        thread::sleep(ms(500));
        assert!(!acquire.is_finished());
        network.heal().unwrap();
        acquire.join().unwrap().release().unwrap();
    });
}

#[test]
fn status_and_watch_show_the_holder() {
    let Some(nodes) = Nodes::plain() else { return };
    let builder = builder(&nodes.urls).label("ann");
    let mut watch = builder.clone().watch("seen").unwrap();
    let _guard = builder.clone().connect().unwrap().lock("seen").try_acquire().unwrap();
    let holders = NodeStatus::holders(&builder.status("seen").unwrap());
    assert_eq!(holders[0].label.as_deref(), Some("ann"));
    eventually("the watch sees the holder", || {
        watch.changed(ms(100));
        NodeStatus::holder(watch.nodes()).is_some()
    });
}

#[test]
#[cfg(windows)]
fn unix_socket_is_refused_with_the_reason() {
    let error = Builder::new().node("unix:/no/such/socket").connect().unwrap_err().to_string();
    assert!(error.contains("Unix sockets are not supported on Windows"), "{error}");
}
