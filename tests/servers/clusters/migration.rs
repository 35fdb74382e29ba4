//! Slots that migrate to another master while they contain locks.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Instant,
};

use quorlock::{Fencing, KeepAlive, Locker, internal::hash_slot::slot_of, testing::Server};
use test_support::{cluster::Cluster, eventually, secs, unhurried};

fn slot(name: &str) -> u16 {
    slot_of(name.as_bytes())
}

#[test]
fn locks_work_at_every_stage_of_a_migration() {
    let cluster = Cluster::start(3, &[]);
    let locker = unhurried().node(cluster.url()).connect().unwrap();
    let name = cluster.name_at(0);
    let (slot, lock) = (slot(&name), || locker.lock(&name).ttl(secs(60)));
    let held = lock().try_acquire().unwrap();
    let from = cluster.begin_to_move(slot, 1);
    // The key is still on the source.
    assert!(lock().try_acquire().unwrap_err().is_contended());
    held.extend(secs(60)).unwrap();
    cluster.move_keys(slot, from, 1);
    assert!(lock().try_acquire().unwrap_err().is_contended());
    held.extend(secs(60)).unwrap();
    assert!(cluster.servers[1].command(&["DBSIZE"]).is_ok());
    held.release().unwrap();
    // The source has no keys left in this slot.
    let held = lock().try_acquire().unwrap();
    assert!(lock().try_acquire().unwrap_err().is_contended());
    cluster.end_move(&[slot], from, 1);
    assert!(lock().try_acquire().unwrap_err().is_contended());
    held.extend(secs(60)).unwrap();
    held.release().unwrap();
    assert_eq!(cluster.get(&name), None);
    assert_eq!(locker.stats().unwrap().nodes[0].restarts, 0);
}

/// Two masters still name the slot's previous owner, while the new one is slow to connect.
#[test]
fn try_reaches_a_new_master_despite_outdated_slot_maps() {
    let mut cluster = Cluster::patient(&Server::builder(), 3);
    let (name, added) = (cluster.name_at(0), cluster.add_master());
    let locker = unhurried().node(cluster.url()).connect().unwrap();
    cluster.move_slots(&[slot(&name)], added);
    cluster.servers[added].pause().unwrap();
    for server in [1, 2] {
        cluster.misinform(server, slot(&name), 0);
    }
    let guard = thread::scope(|scope| {
        let request = scope.spawn(|| locker.lock(&name).ttl(secs(60)).try_acquire());
        // The locker requests up to ten rounds of maps in this time.
        thread::sleep(secs(1));
        cluster.servers[added].resume().unwrap();
        request.join().unwrap().unwrap()
    });
    let value = cluster.get(&name).unwrap();
    assert_eq!(value.split(' ').next(), Some(guard.token().as_str()));
    guard.release().unwrap();
}

#[test]
fn waiter_is_woken_after_its_slot_migrates() {
    let cluster = Cluster::start(3, &[]);
    // Neither a recheck nor the last attempt may make up for a missed wake-up.
    let builder = unhurried().node(cluster.url()).recheck(secs(3600));
    let lockers = [(); 2].map(|()| builder.clone().connect().unwrap());
    let name = cluster.name_at(2);
    let held = lockers[0].lock(&name).ttl(secs(600)).try_acquire().unwrap();
    thread::scope(|scope| {
        let wait = || lockers[1].lock(&name).timeout(secs(120)).acquire().unwrap().release();
        let waiter = scope.spawn(wait);
        eventually("it has tried", || lockers[1].stats().unwrap().attempts > 0);
        cluster.move_slots(&[slot(&name)], 0);
        held.release().unwrap();
        let released_at = Instant::now();
        waiter.join().unwrap().unwrap();
        assert!(released_at.elapsed() < secs(60), "the waiter woke only at its deadline");
    });
}

/// Workers increment counters that are protected only by the distributed locks.
///
/// Covers fault S21.
#[test]
#[ignore = "long: `make test-all`"]
fn long_migrating_a_thousand_slots_under_load_keeps_locks_exclusive() {
    let cluster = Cluster::start(3, &[]);
    let names: Vec<_> = (0..SLOTS_MOVED / 2).map(|slot| name_in(slot * 2)).collect();
    let (is_over, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let holders: BTreeMap<_, _> = names.iter().map(|name| (name, Mutex::new(0_u64))).collect();
    let tokens: BTreeMap<_, _> = names.iter().map(|name| (name, Mutex::new(0_u64))).collect();
    let work = |worker: usize| {
        let locker: Locker = unhurried().node(cluster.url()).connect().unwrap();
        let kept = &names[worker];
        let keep_alive = || locker.lock(kept).ttl(secs(2)).keep_alive(KeepAlive::default());
        let kept = keep_alive().timeout(secs(60)).acquire().unwrap();
        for round in (WORKERS..).take_while(|_| !is_over.load(SeqCst)) {
            let name = &names[WORKERS + (round * 7 + worker) % (names.len() - WORKERS)];
            let request = locker.lock(name).timeout(secs(60));
            let is_fenced = name.len() % 2 == 0;
            let request = if is_fenced { request.fencing(Fencing::Confirmed) } else { request };
            let guard = request.acquire().unwrap();
            let mut held = holders[name].try_lock().expect("nobody else has it");
            *held += 1;
            if let Some(token) = guard.fencing_token() {
                let mut last = tokens[name].lock().unwrap();
                assert!(token.get() > *last, "{name}: {} after {last}", token.get());
                *last = token.get();
            }
            drop(held);
            guard.release().unwrap();
            done.fetch_add(1, SeqCst);
        }
        assert!(kept.is_valid(), "{:?}", kept.lost_signal().reason());
        kept.release().unwrap();
        let errors = locker.stats().unwrap().protocol_errors;
        locker.close(secs(60)).unwrap();
        errors
    };
    thread::scope(|scope| {
        let workers: Vec<_> =
            (0..WORKERS).map(|worker| scope.spawn(move || work(worker))).collect();
        eventually("they work", || done.load(SeqCst) > 100);
        for slots in (0..SLOTS_MOVED).collect::<Vec<_>>().chunks(20) {
            cluster.move_slots(slots, 1 + usize::from(slots[0] / 20 % 2));
        }
        let before = done.load(SeqCst);
        eventually("they still work", || done.load(SeqCst) > before + 100);
        is_over.store(true, SeqCst);
        assert!(workers.into_iter().all(|worker| worker.join().unwrap() == 0));
    });
    let counted: u64 = holders.values().map(|count| *count.lock().unwrap()).sum();
    assert_eq!(counted, done.load(SeqCst));
    for name in &names {
        assert_eq!(cluster.get(name), None, "{name}");
    }
}

const SLOTS_MOVED: u16 = 1000;
const WORKERS: usize = 8;

/// Returns a resource name that hashes to the slot `wanted`.
fn name_in(wanted: u16) -> String {
    (0..).map(|number| format!("r{number}")).find(|name| slot(name) == wanted).unwrap()
}
