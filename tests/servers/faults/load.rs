//! Rows L6 to L9: many locks and many waiters. `tests/servers/api/local.rs` covers invalid requests.

use std::{
    sync::{
        Arc, Barrier,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use quorlock::{
    AcquireError, Builder, Locker,
    testing::{Answer, Network, Servers},
};
use test_support::{
    eventually, is_ready, ms,
    occupancy::Occupancy,
    proxies,
    proxy::{Plan, Proxy},
    secs, size, values,
};

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

#[test]
fn l6_ten_thousand_locks_are_held_over_one_connection_to_each_node() {
    const LOCKS: usize = 10_000;
    let servers = Servers::start(3).unwrap();
    let builder = Builder::new().nodes(servers.tcp_urls()).ttl(secs(600)).node_timeout(secs(60));
    let locker = builder.connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    let resources: Vec<_> = (0..LOCKS).map(|i| format!("r{i}")).collect();
    let guards: Vec<_> = runtime().block_on(async {
        let acquires: Vec<_> =
            resources.iter().map(|resource| locker.lock(resource).try_acquire_async()).collect();
        let mut guards = Vec::new();
        for acquire in acquires {
            guards.push(acquire.await.unwrap());
        }
        guards
    });
    assert!(guards.iter().all(|guard| guard.is_valid()));
    let all = i64::try_from(LOCKS).unwrap();
    eventually("every node has them", || servers.iter().all(|server| size(server) == all));
    for server in servers.iter() {
        let Answer::Text(list) = server.command(&["CLIENT", "LIST"]).unwrap() else { panic!() };
        assert_eq!(list.matches(" name=quorlock").count(), 1);
    }
    // The locks are independent: each is refused to others and released separately.
    assert!(locker.lock("r77").try_acquire().unwrap_err().is_contended());
    let half = guards.len() / 2;
    let mut guards = guards;
    drop(guards.split_off(half));
    eventually("half of them are gone", || servers.iter().all(|server| size(server) == all / 2));
    assert!(guards.iter().all(|guard| guard.is_valid()));
    drop(guards);
    locker.close(secs(60)).unwrap();
    assert!(servers.iter().all(|server| size(server) == 0));
}

/// Eight lockers stand in for eight processes.
#[test]
fn l7_thousand_waiters_each_hold_the_lock_in_turn() {
    const LOCKERS: usize = 8;
    const WAITERS: usize = 125;
    let servers = Servers::start(3).unwrap();
    let lockers: Vec<_> = (0..LOCKERS)
        .map(|_| {
            let builder = Builder::new().nodes(servers.tcp_urls()).node_timeout(secs(1));
            builder.connect().unwrap()
        })
        .collect();
    let (inside, served) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    runtime().block_on(async {
        let waiters = lockers.iter().flat_map(|locker| {
            let (inside, served) = (inside.clone(), served.clone());
            (0..WAITERS).map(move |_| {
                let acquire = locker.lock("r").timeout(secs(240)).acquire_async();
                let (inside, served) = (inside.clone(), served.clone());
                tokio::spawn(async move {
                    let guard = acquire.await.unwrap();
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two of them hold it");
                    tokio::task::yield_now().await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    served.fetch_add(1, Ordering::SeqCst);
                    guard.release_async().await.unwrap();
                })
            })
        });
        for waiter in waiters.collect::<Vec<_>>() {
            waiter.await.unwrap();
        }
    });
    assert_eq!(served.load(Ordering::SeqCst), LOCKERS * WAITERS);
    let attempts: u64 = lockers.iter().map(|locker| locker.stats().unwrap().attempts).sum();
    println!("{attempts} attempts for {} locks", LOCKERS * WAITERS);
    // At worst, every locker competes each time the lock moves between lockers.
    assert!(attempts < u64::try_from(LOCKERS * WAITERS * 4).unwrap(), "{attempts} attempts");
    lockers.into_iter().for_each(|locker| locker.close(secs(10)).unwrap());
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// Each of three clients is close to one node and far from the others, and all start together.
#[test]
fn l8_split_votes_leave_no_keys_and_resolve_quickly() {
    let servers = Servers::start(3).unwrap();
    let proxies: Vec<_> = (0..3).map(|_| proxies(&servers)).collect();
    for (client, proxies) in proxies.iter().enumerate() {
        for (node, proxy) in proxies.iter().enumerate() {
            proxy.set(if node == client { Plan::default() } else { Plan::delay(ms(100)) });
        }
    }
    let connect = |proxies: &Network| {
        let builder = Builder::new().nodes(proxies.iter().map(Proxy::url));
        builder.connect_timeout(secs(20)).node_timeout(secs(10)).connect().unwrap()
    };
    let lockers: Vec<Locker> = proxies.iter().map(connect).collect();
    eventually("all are connected", || lockers.iter().all(is_ready));
    let barrier = Barrier::new(lockers.len());
    let together = |act: &(dyn Fn(&Locker) -> Result<u32, AcquireError> + Sync)| {
        thread::scope(|scope| {
            let clients = lockers.iter().map(|locker| {
                let barrier = &barrier;
                scope.spawn(move || {
                    barrier.wait();
                    act(locker)
                })
            });
            let clients: Vec<_> = clients.collect();
            clients.into_iter().map(|client| client.join().unwrap()).collect::<Vec<_>>()
        })
    };
    // Retry until the clients start closely enough together to get one vote each.
    eventually("the votes are split", || {
        let tried = together(&|locker| locker.lock("r").try_acquire().map(|_| 1));
        eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
        assert!(tried.iter().any(Result::is_ok), "{tried:?}");
        let is_split = |result: &&Result<_, _>| matches!(result, Err(AcquireError::Contended(attempt)) if attempt.granted() == 1);
        tried.iter().filter(is_split).count() == 2
    });
    let occupancy = Occupancy::default();
    let attempts = together(&|locker| {
        let guard = locker.lock("r").timeout(secs(120)).acquire()?;
        occupancy.hold_for(ms(10));
        let number = guard.attempt().number();
        guard.release().map(|()| number).map_err(|error| panic!("{error}"))
    });
    let attempts: Vec<_> = attempts.into_iter().map(Result::unwrap).collect();
    println!("through after {attempts:?} attempts");
    assert!(attempts.iter().sum::<u32>() <= 100, "{attempts:?}");
    lockers.into_iter().for_each(|locker| locker.close(secs(10)).unwrap());
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn l9_leaked_fixed_leases_expire_with_their_ttl() {
    const LOCKS: usize = 1000;
    let servers = Servers::start(3).unwrap();
    let builder = Builder::new().nodes(servers.tcp_urls()).node_timeout(secs(1));
    let (ours, theirs) = (builder.clone().connect().unwrap(), builder.connect().unwrap());
    let names: Vec<_> = (0..LOCKS).map(|i| format!("r{i}")).collect();
    for name in &names {
        std::mem::forget(
            theirs.lock(name).ttl(secs(2)).without_keep_alive().try_acquire().unwrap(),
        );
    }
    let stats = theirs.stats().unwrap();
    assert_eq!((stats.acquired, stats.released), (1000, 0));
    eventually("they are over", || servers.iter().all(|server| size(server) == 0));
    assert_eq!(theirs.stats().unwrap().lost, 1000);
    for name in names.iter().step_by(100) {
        ours.lock(name).try_acquire().unwrap().release().unwrap();
    }
    ours.close(secs(5)).unwrap();
    theirs.close(secs(5)).unwrap();
    assert!(servers.iter().all(|server| size(server) == 0));
}
