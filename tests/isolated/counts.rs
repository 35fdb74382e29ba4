//! Exact costs of a lock: heap allocations, system calls, and commands and bytes on the servers.
//!
//! Unlike timings, these counts do not vary between machines. A *pair* is one acquire and its
//! release.
#![allow(clippy::unwrap_used)] // helpers are test code too

use std::{
    alloc::System,
    collections::{BTreeMap, VecDeque},
    env, mem,
    process::{self, Command},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Fencing, LocalLocker, Locker, RetryPolicy, Token,
    internal::{
        engine::{Event, Reporting, Settings},
        nodes::NodeId,
        request::Spec,
    },
    testing::{Answer, Server, Servers},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use test_support::{
    address_in, block_on, calls,
    child::{again_under, is_child},
    connected_by, eventually,
    features::own_release,
    info, labelled, patient, patient_shared, reset_calls, unhurried,
    world::{NODE_TIMEOUT, TTL, World, spec, ttl, watched},
};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Serializes the tests, because the allocator's counters are process-wide.
static ALONE: Mutex<()> = Mutex::new(());

const PAIRS: usize = 200;

/// How long a lock is held before it is watched.
const WATCH_DELAY: Duration = Duration::from_millis(100);

/// Asserts that `PAIRS` calls of `pair` make `expected` allocations in the steady state.
#[track_caller]
fn assert_allocations(expected: usize, what: &str, mut pair: impl FnMut()) {
    assert_eq!(allocations(expected, &mut pair), expected, "{what}");
}

/// Returns the lowest number of allocations among several runs of `PAIRS` calls, stopping at the
/// first run with at most `enough`.
///
/// Buffers grow when a node lags further than before. That growth is bounded and is not a cost per
/// pair, so the minimum excludes it.
fn allocations(enough: usize, pair: &mut dyn FnMut()) -> usize {
    let mut run = || {
        let region = Region::new(ALLOCATOR);
        for _ in 0..PAIRS {
            pair();
        }
        let change = region.change();
        change.allocations + change.reallocations
    };
    let mut least = run();
    for _ in 0..100 {
        if least <= enough {
            break;
        }
        least = least.min(run());
    }
    least
}

#[test]
fn a_cache_hit_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let nodes = quorlock::testing::Cluster::new(3);
    let hour = Duration::from_secs(3600);
    let locker = unhurried().nodes(nodes.urls()).ttl(hour).lease_cache(hour).connect().unwrap();
    assert_allocations(0, "cache hits", || drop(locker.lock("x").acquire().unwrap()));
    assert_eq!(locker.stats().unwrap().attempts, 1);
}

#[test]
fn a_local_locker_allocates_nothing() {
    assert_local_locker_does_not_allocate(&[3]);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_local_locker_does_not_allocate_with_other_node_counts() {
    assert_local_locker_does_not_allocate(&[1, 5, 7]);
}

fn assert_local_locker_does_not_allocate(node_counts: &[usize]) {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    for &nodes in node_counts {
        let servers = Servers::start(nodes).unwrap();
        let locker = patient(&servers);
        assert_allocations(0, &format!("N = {nodes}, released"), || {
            locker.lock("x").try_acquire().unwrap().release().unwrap();
        });
        assert_allocations(0, &format!("N = {nodes}, dropped"), || {
            drop(locker.lock("x").try_acquire().unwrap());
        });
        assert_allocations(0, &format!("N = {nodes}, taken again and again"), || {
            drop(locker.lock("x").timeout(Duration::from_secs(60)).acquire().unwrap());
        });
        for fencing in [Fencing::OneRoundTrip, Fencing::Confirmed] {
            let request = || locker.lock("z").fencing(fencing).try_acquire().unwrap();
            assert_allocations(0, &format!("N = {nodes}, {fencing:?}"), || {
                request().release().unwrap();
            });
        }
        let guard = locker.lock("y").try_acquire().unwrap();
        assert_allocations(0, &format!("N = {nodes}, extended"), || {
            guard.extend(Duration::from_secs(10)).unwrap();
        });
    }
}

/// rustls allocates once for each record sent or received. quorlock adds nothing to that.
#[cfg(feature = "tls-ring")]
#[test]
fn local_locker_with_tls_allocates_only_for_records() {
    const NODES: usize = 5;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let authority = test_support::authority::Authority::new();
    let servers = authority.servers(NODES);
    let builder = unhurried().nodes(authority.trusted_urls(&servers));
    let locker = test_support::all_vote(builder.connect_local().unwrap(), &servers);
    // A busy machine causes nudges, which have records of their own.
    locker.set_nudges(false);
    assert_allocations(2 * 2 * NODES * PAIRS, "a record each for two commands and replies", || {
        locker.lock("x").try_acquire().unwrap().release().unwrap();
        // Flush so that every record is counted in its own pair.
        assert_eq!(locker.flush(Duration::from_secs(5)), 0);
    });
}

/// Runs one iteration of a driver without system calls or allocations.
///
/// The `paused` node accepts connections but reads nothing. Every other node replies with `reply`.
fn turn(world: &mut World, paused: Option<NodeId>, reply: &[u8]) {
    let World { engine, now, .. } = world;
    while engine.nodes_mut().poll_close().is_some() {}
    while let Some(node) = engine.nodes_mut().poll_connect() {
        engine.nodes_mut().handle_connected(*now, node);
    }
    for node in engine.node_ids().filter(|node| Some(*node) != paused) {
        engine.nodes_mut().form_batches(*now, node);
        let len = engine.nodes().outgoing(node).len();
        assert!(len > 0, "nothing was sent");
        // The first release on a connection follows the loading of its script.
        let is_loading = engine.nodes().outgoing(node).starts_with(b"*3\r\n$6\r\nSCRIPT\r\n");
        engine.nodes_mut().wrote(*now, node, len);
        if is_loading {
            engine.handle_input(*now, node, b"$2\r\nab\r\n");
        }
        engine.handle_input(*now, node, reply);
    }
}

/// Acquires, extends and releases a lock, then advances time by `pause`.
fn use_a_lock(world: &mut World, paused: Option<NodeId>, pause: Duration) {
    world.engine.acquire(world.now, spec("x"));
    turn(world, paused, b"+OK\r\n");
    let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() else {
        panic!("not acquired");
    };
    world.engine.extend(world.now, grant.lease, ttl(TTL), NODE_TIMEOUT).unwrap();
    turn(world, paused, b":2\r\n");
    assert!(matches!(world.engine.poll_event(), Some(Event::Extended { result: Ok(_), .. })));
    world.engine.release(world.now, grant.lease, Reporting::Awaited);
    turn(world, paused, b":1\r\n");
    assert!(matches!(world.engine.poll_event(), Some(Event::Released { result: Ok(()), .. })));
    world.now = world.now.after(pause);
    world.engine.handle_timeout(world.now);
}

/// Each handoff passes the lock to the next waiter while more waiters are queued.
#[test]
fn handoff_sends_nothing_and_allocates_nothing() {
    const HOUR: Duration = Duration::from_secs(3600);
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let change = |settings: &mut Settings| settings.max_handoffs = u32::MAX;
    let mut world = World::with_settings(World::greetings(5), change).connected();
    let request = Spec { deadline: Some(world.now.after(HOUR)), ..watched("x") };
    let mut lease = world.acquired_by(request).lease;
    for _ in 0..2 {
        world.acquire(request);
    }
    world.settle();
    assert_allocations(0, "handed over", || {
        world.engine.acquire(world.now, request);
        world.engine.release(world.now, lease, Reporting::Awaited);
        let released = world.engine.poll_event();
        assert!(matches!(released, Some(Event::Released { result: Ok(()), .. })));
        let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() else {
            panic!("the lock was not handed off");
        };
        lease = grant.lease;
        assert!(!world.engine.is_sending());
    });
}

/// One of five nodes is paused for a minute, twice. Its queue grows and it is reconnected many
/// times, but there is no allocation per lock.
///
/// A lock keeps its state until every node has replied, and that state is reused. The first pause
/// therefore costs up to seven allocations for each lock that waits for the node at the same time:
/// its node states, two for its extensions, and two for the errors of each of its rounds.
#[test]
#[ignore = "long: `make test-all`"]
fn long_paused_node_causes_no_allocation_per_lock() {
    const EVERY: Duration = Duration::from_millis(5);
    const LOCKS_A_SECOND: usize = 200;
    const SECONDS: usize = 60;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut world = World::new(5);
    let paused = Some(world.id(4));
    assert_allocations(0, "before", || use_a_lock(&mut world, None, EVERY));
    for waiting in [LOCKS_A_SECOND, 0] {
        let region = Region::new(ALLOCATOR);
        for _ in 0..SECONDS * LOCKS_A_SECOND {
            use_a_lock(&mut world, paused, EVERY);
        }
        let change = region.change();
        let allocations = change.allocations + change.reallocations;
        // Each connection has a queue that doubles until it covers the connect timeout.
        let most = 7 * waiting + 10 * SECONDS;
        assert!(allocations <= most, "{allocations}, which is more than {most}");
        // The node resumes, and reads the handshake that has been waiting for it.
        world.carry();
        world.live(Duration::from_secs(3));
        world.events.clear();
        assert_eq!(world.ready(), 5, "it is back");
        assert_allocations(0, "after", || use_a_lock(&mut world, None, EVERY));
    }
}

/// The send buffer of a paused node is freed once its contents have been written.
#[test]
fn send_buffer_of_a_paused_node_is_freed() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut world = World::new(5);
    let paused = world.id(4);
    for _ in 0..2000 {
        use_a_lock(&mut world, Some(paused), Duration::ZERO);
    }
    let waited = world.engine.nodes().outgoing(paused).len();
    assert!(waited > 500_000, "{waited}");
    let region = Region::new(ALLOCATOR);
    while let len @ 1.. = world.engine.nodes().outgoing(paused).len() {
        world.engine.nodes_mut().wrote(world.now, paused, len.min(100_000));
    }
    let freed = region.change().bytes_deallocated;
    assert!(freed >= waited, "{freed} of {waited}");
}

/// The failed vote of the node is part of every grant.
#[test]
fn node_that_is_down_causes_no_allocation_per_lock() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut world = World::new(5);
    world.nodes[4].up = false;
    world.cut(4);
    world.pass(Duration::ZERO);
    let down = world.id(4);
    assert!(world.engine.nodes().disconnected_nodes().contains(down));
    assert_allocations(0, "one node down", || use_a_lock(&mut world, Some(down), Duration::ZERO));
}

#[test]
fn batch_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut world = World::new(5);
    assert_allocations(0, "three releases in a batch", || {
        for resource in ["a", "b", "c"] {
            world.engine.acquire(world.now, spec(resource));
        }
        turn(&mut world, None, b"+OK\r\n+OK\r\n+OK\r\n");
        while let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() {
            world.engine.release(world.now, grant.lease, Reporting::Unawaited);
        }
        assert_eq!(world.engine.leases().releasing(), 3);
        turn(&mut world, None, b":6\r\n");
        assert_eq!(world.engine.leases().releasing(), 0);
    });
}

/// The count is a power of two, so that the tables that grow by doubling are full. Telemetry adds
/// its own state to each lock. The watch and keep-alive take about 300 bytes each.
#[cfg(not(any(feature = "metrics", feature = "tracing")))]
#[test]
fn held_lock_takes_less_than_1450_bytes() {
    const LOCKS: usize = 4096;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(1).unwrap();
    let hour = Duration::from_secs(3600);
    let cases =
        [(unhurried(), hour), (unhurried(), 2 * hour), (unhurried().without_keep_alive(), hour)];
    let [ordinary, long, fixed] = cases.map(|(builder, ttl)| {
        let builder = builder.nodes(servers.tcp_urls()).ttl(hour);
        let locker = builder.connect().unwrap();
        let region = Region::new(ALLOCATOR);
        let acquire = |number| locker.lock(format!("orders/{number}")).ttl(ttl).try_acquire();
        let guards: Vec<_> = (0..LOCKS).map(|number| acquire(number).unwrap()).collect();
        thread::sleep(2 * WATCH_DELAY);
        let change = region.change();
        drop(guards);
        locker.close(hour).unwrap();
        change.bytes_allocated.saturating_sub(change.bytes_deallocated) / LOCKS
    });
    println!("bytes per lock: {ordinary}, with a long TTL {long}, without keep-alive {fixed}");
    assert!(ordinary < 1450, "{ordinary} bytes per lock");
    assert!(fixed < 1150, "{fixed} bytes per lock without keep-alive");
    // A TTL above the locker's is also recorded for the quarantine of its key.
    assert!(long < ordinary + 100, "{long} bytes per lock with a long TTL, against {ordinary}");
}

/// The error for a contended lock holds all node votes in one box.
#[test]
fn contended_attempt_allocates_only_its_error() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let locker = patient(&servers);
    let _guard = locker.lock("x").ttl(Duration::from_secs(3600)).try_acquire().unwrap();
    assert_allocations(PAIRS, "refused", || drop(locker.lock("x").try_acquire().unwrap_err()));
}

/// State shared between a caller and the event loop is reused, for blocking and async calls alike.
#[test]
fn a_shared_locker_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let locker = &patient_shared(servers.tcp_urls());
    let request = || locker.lock("x");
    assert_allocations(0, "released", || request().try_acquire().unwrap().release().unwrap());
    assert_allocations(0, "dropped", || drop(request().try_acquire().unwrap()));
    assert_allocations(0, "waited for", || request().acquire().unwrap().release().unwrap());
    assert_allocations(0, "released by a future", || {
        block_on(block_on(request().try_acquire_async()).unwrap().release_async()).unwrap();
    });
    assert_allocations(0, "dropped after a future", || {
        drop(block_on(request().try_acquire_async()).unwrap());
    });
    let names: Vec<_> = (0..50).map(|i| format!("orders/{i}")).collect();
    let mut name = names.iter().cycle();
    let mut next = || locker.lock(name.next().unwrap()).try_acquire().unwrap();
    assert_allocations(0, "one resource after another", || next().release().unwrap());
    let mut held: VecDeque<_> = (0..10).map(|_| next()).collect();
    assert_allocations(0, "ten at a time", || {
        held.push_back(next());
        held.pop_front().unwrap().release().unwrap();
    });
    assert_allocations(0, "beside ten", || request().try_acquire().unwrap().release().unwrap());
}

/// Shared locks allocate nothing. Multi-resource locks allocate for their joined names, and permits
/// for each node's list of other holders.
#[test]
#[ignore = "long: `make test-all`"]
fn long_shared_multi_resource_and_permit_locks_allocate_little() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let (local, shared) = (patient(&servers), patient_shared(servers.tcp_urls()));
    // These holders keep no guard, whose watch would read each change of its key.
    for request in [shared.lock("read by others").shared(), shared.semaphore("had by another", 3)] {
        request.ttl(Duration::from_secs(3600)).try_acquire().unwrap().into_token();
    }
    macro_rules! assert_pairs {
        ($locker:ident) => {
            for resource in ["r", "read by others"] {
                assert_allocations(0, "to read", || {
                    $locker.lock(resource).shared().try_acquire().unwrap().release().unwrap();
                });
            }
            assert_allocations(3 * PAIRS, "two resources", || {
                $locker.lock_all(["a", "b"]).try_acquire().unwrap().release().unwrap();
            });
            assert_allocations(6 * PAIRS, "four resources", || {
                $locker.lock_all(["a", "b", "c", "d"]).try_acquire().unwrap().release().unwrap();
            });
            // A permit beside another holder needs a confirmation round.
            for (resource, rounds) in [("p", 1), ("had by another", 2)] {
                let replies = 3 * rounds * PAIRS..=5 * rounds * PAIRS;
                // One allocation per reply, but those after the quorum may arrive later.
                let least = allocations(*replies.end(), &mut || {
                    $locker.semaphore(resource, 3).try_acquire().unwrap().release().unwrap();
                });
                assert!(replies.contains(&least), "{resource}: {least}");
            }
        };
    }
    assert_pairs!(local);
    assert_pairs!(shared);
}

/// Covers a `Locker` whose event loop runs as a tokio task.
#[cfg(feature = "tokio")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_shared_locker_in_a_runtime_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let builder = unhurried().nodes(servers.tcp_urls());
    let locker = builder.runtime(runtime.handle().clone()).connect().unwrap();
    eventually("all are connected", || test_support::is_ready(&locker));
    eventually("its task is spawned", || runtime.metrics().num_alive_tasks() == 1);
    let acquire = async || locker.lock("x").try_acquire_async().await.unwrap();
    assert_allocations(0, "released", || {
        runtime.block_on(async { acquire().await.release_async().await.unwrap() });
    });
    assert_allocations(0, "dropped", || runtime.block_on(async { drop(acquire().await) }));
}

/// A guard that is leaked with `mem::forget` keeps only its own memory, including its loss signal.
#[test]
fn forgotten_guards_retain_only_their_own_memory() {
    with_forgotten_guards(|retained_per_guard| {
        // Buffers grow in any batch that has more locks in flight than those before it. That growth
        // is bounded by the size of a batch, whereas a leak shows in every batch.
        let mut retained = Vec::new();
        let is_small = (0..9).any(|_| {
            let each = retained_per_guard(1);
            retained.push(each);
            each < FORGOTTEN_GUARD_BYTES
        });
        assert!(is_small, "bytes per guard in each batch: {retained:?}");
    });
}

/// Checks the mean over four batches, which also detects a leak that affects only some batches.
/// Load from other tests makes buffers grow enough to exceed the limit, so this one runs alone.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_forgotten_guards_retain_only_their_own_memory_on_average() {
    with_forgotten_guards(|retained_per_guard| {
        let each = retained_per_guard(4);
        assert!(each < FORGOTTEN_GUARD_BYTES, "{each} bytes per guard");
    });
}

/// The exclusive limit on the memory that a leaked guard retains after its lock has expired.
const FORGOTTEN_GUARD_BYTES: u64 = 400;

/// Warms up a `Locker` with one batch of leaked guards, then passes `check` a measuring function.
///
/// That function leaks the given number of further batches, waits for their locks to expire, and
/// returns the mean number of bytes retained per guard.
fn with_forgotten_guards(check: impl FnOnce(&mut dyn FnMut(u64) -> u64)) {
    const GUARDS: u64 = 2_500;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let mut forgotten = 0;
    let mut forget_batch = || {
        let ttl = Duration::from_secs(2);
        let begin =
            |i: u64| locker.lock(i.to_string()).ttl(ttl).without_keep_alive().try_acquire_async();
        // Each batch has its own names, because a key outlasts its guard by the drift allowance.
        let begun: Vec<_> = (forgotten..forgotten + GUARDS).map(begin).collect();
        begun.into_iter().for_each(|lock| mem::forget(block_on(lock).unwrap()));
        forgotten += GUARDS;
        eventually("all are lost", || locker.stats().unwrap().lost == forgotten);
    };
    forget_batch();
    check(&mut |batches| {
        let region = Region::new(ALLOCATOR);
        (0..batches).for_each(|_| forget_batch());
        let change = region.change();
        let bytes = change.bytes_allocated.saturating_sub(change.bytes_deallocated);
        u64::try_from(bytes).unwrap() / (batches * GUARDS)
    });
}

/// The work that `strace` observes. It receives the nodes and a number of repetitions.
type Work = fn(&[&str], usize);

/// The exit code of a traced process in which a node was not connected for the first pair.
const NODE_CAME_LATE: i32 = 75;

/// Runs `work` and returns `true` if this process was started by [`system_calls`].
fn ran_traced(work: Work) -> bool {
    if is_child() {
        let urls = env::var("QUORLOCK_TEST_URLS").unwrap();
        let count = env::var("QUORLOCK_TEST_COUNT").unwrap().parse().unwrap();
        work(&urls.split(',').collect::<Vec<_>>(), count);
    }
    is_child()
}

fn local_pairs(urls: &[&str], pairs: usize) {
    let locker = unhurried().nodes(urls).connect_local().unwrap();
    let pair = || locker.lock("x").try_acquire().unwrap().release().unwrap();
    locker.set_nudges(false);
    let before = locker.io_counts().writes;
    pair();
    let nodes = u64::try_from(urls.len()).unwrap();
    // A late node reads the flush marker in the write of its first acquire.
    if !before.is_multiple_of(nodes) || locker.io_counts().writes - before != 2 * nodes {
        process::exit(NODE_CAME_LATE);
    }
    locker.set_nudges(true);
    for _ in 0..pairs {
        pair();
    }
}

fn shared_pairs(urls: &[&str], pairs: usize) {
    let locker = patient_shared(urls);
    for _ in 0..pairs {
        locker.lock("x").try_acquire().unwrap().release().unwrap();
    }
}

fn handoffs(urls: &[&str], count: usize) {
    const LONG: Duration = Duration::from_secs(3600);
    let locker = unhurried().nodes(urls);
    let locker = locker.retry(RetryPolicy::jittered(LONG, LONG)).hand_overs(u32::MAX);
    let locker = locker.ttl(LONG).connect().unwrap();
    eventually("all are connected", || test_support::is_ready(&locker));
    // A streak of handoffs lasts 50 times as long as the grant took.
    for url in urls {
        let mut server = std::net::TcpStream::connect(address_in(url)).unwrap();
        std::io::Write::write_all(&mut server, b"CLIENT PAUSE 1000\r\n").unwrap();
        std::io::Read::read_exact(&mut server, &mut [0; 5]).unwrap();
    }
    let mut guard = locker.lock("x").try_acquire().unwrap();
    // A slow run would start the lock's watch at some point, so every run starts it here.
    thread::sleep(2 * WATCH_DELAY);
    let wait = |_| locker.lock("x").timeout(LONG).acquire_async();
    let waiters: Vec<_> = (0..count).map(wait).collect();
    eventually("the first is refused", || locker.stats().unwrap().contended == 1);
    for next in waiters {
        guard.release().unwrap();
        guard = block_on(next).unwrap();
    }
}

/// Reruns the calling test under `strace`, and returns the count of each system call by name.
/// Writes of a nudge alone count as `nudge` instead of `sendto`. Returns `None` if a node came late.
fn traced(urls: &[String], count: usize) -> Option<BTreeMap<String, i64>> {
    let out = env::temp_dir().join(format!("quorlock-strace-{}", process::id()));
    let mut strace = Command::new("strace");
    strace.args(["-f", "-C", "-U", "calls,name", "-o"]).arg(&out);
    let output = again_under(strace)
        .env("QUORLOCK_TEST_COUNT", count.to_string())
        .env("QUORLOCK_TEST_URLS", urls.join(","))
        .output()
        .unwrap();
    let text = std::fs::read_to_string(&out);
    let _ = std::fs::remove_file(&out);
    if output.status.code() == Some(NODE_CAME_LATE) {
        return None;
    }
    assert!(output.status.success(), "{output:?}");
    let line = |line: &str| {
        let (calls, name) = line.trim().split_once(' ')?;
        Some((name.trim().to_owned(), calls.parse().ok()?))
    };
    let text = text.unwrap();
    let (trace, summary) = text.split_once("calls syscall").unwrap();
    let mut calls: BTreeMap<String, i64> = summary.lines().filter_map(line).collect();
    // No other write is as short. A TLS record adds 22 bytes.
    let len = test_support::NUDGE.len() + if urls[0].starts_with("rediss") { 22 } else { 0 };
    let nudges = i64::try_from(trace.matches(&format!(", {len}, MSG_NOSIGNAL")).count()).unwrap();
    *calls.get_mut("sendto").unwrap() -= nudges;
    calls.insert("nudge".into(), nudges);
    Some(calls)
}

fn system_calls(urls: &[String], count: usize) -> BTreeMap<String, i64> {
    (0..20).find_map(|_| traced(urls, count)).expect("a run in which no node comes late")
}

fn cannot_trace() -> bool {
    match Command::new("strace").args(["-qq", "true"]).output() {
        Err(error) => println!("skipped: there is no `strace`: {error}"),
        Ok(output) if !output.status.success() => {
            println!("skipped: the system lets `strace` trace nothing");
        }
        Ok(_) => return false,
    }
    true
}

/// The number of writes must not depend on the number of handoffs.
#[test]
fn handoff_makes_no_write_system_calls() {
    if ran_traced(handoffs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(5).unwrap();
    let writes = |count| system_calls(&servers.tcp_urls(), count).remove("sendto").unwrap();
    writes(1); // The first locker also creates the flush marker.
    assert_eq!(writes(200) - writes(30), 0);
}

#[test]
fn system_calls_of_a_pair() {
    if ran_traced(local_pairs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    assert_system_calls(&servers.tcp_urls());
}

/// A blocking caller runs the event loop itself, so it neither wakes nor waits for another thread.
/// Other tests would cause wake-ups by delaying its threads, so this one runs alone.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_blocking_caller_wakes_no_other_thread() {
    const NODES: i64 = 5;
    const MORE: i64 = 200;
    if ran_traced(shared_pairs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(5).unwrap();
    let calls = |pairs| system_calls(&servers.tcp_urls(), pairs);
    calls(1); // The first locker also creates the flush marker.
    let mut wakes = (0..20).map(|_| {
        let (few, many) = (calls(100), calls(300));
        let cost = |name: &str| many.get(name).unwrap_or(&0) - few.get(name).unwrap_or(&0);
        assert_eq!(cost("sendto"), 2 * NODES * MORE, "one write a node for each of the two");
        cost("futex") + cost("write")
    });
    // On a busy machine the background thread occasionally takes over from the caller.
    assert!(wakes.any(|wakes| wakes < MORE / 10), "each pair wakes another thread");
}

/// The watch of a long hold must not make every short one move the background thread's alarm.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_watched_lock_adds_no_system_calls_to_a_pair() {
    const COMMANDS: i64 = 400;
    let pairs: Work = |urls, count| {
        let locker = patient_shared(urls);
        let _held = locker.lock("held").try_acquire().unwrap();
        thread::sleep(2 * WATCH_DELAY);
        for _ in 0..count {
            locker.lock("x").try_acquire().unwrap().release().unwrap();
        }
    };
    if ran_traced(pairs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(1).unwrap();
    let alarms = |pairs| system_calls(&servers.tcp_urls(), pairs).remove("timerfd_settime");
    // The alarm also moves once a millisecond, so a slow run has more calls.
    let mut costs = (0..20).map(|_| alarms(300).unwrap_or(0) - alarms(100).unwrap_or(0));
    assert!(costs.any(|cost| cost < COMMANDS), "each command moves the alarm");
}

/// Each command takes a fork check, a write, a read and at most three polls: one after the write,
/// the runtime's own, and one for the reply. No other thread is woken.
#[cfg(feature = "tokio")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_system_calls_of_a_pair_in_a_runtime() {
    const COMMANDS: i64 = 400;
    let pairs: Work = |urls, count| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let locker = unhurried().nodes(urls).runtime(runtime.handle().clone()).connect().unwrap();
        let task = runtime.spawn(async move {
            for _ in 0..count {
                locker.lock("x").acquire_async().await.unwrap().release_async().await.unwrap();
            }
        });
        runtime.block_on(task).unwrap();
    };
    if ran_traced(pairs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(1).unwrap();
    let calls = |pairs| system_calls(&servers.tcp_urls(), pairs);
    calls(1); // The first locker also creates the flush marker.
    // On a busy machine the background thread occasionally takes over from the runtime.
    let is_cheap = |_| {
        let (few, many) = (calls(100), calls(300));
        let cost = |name: &str| many.get(name).unwrap_or(&0) - few.get(name).unwrap_or(&0);
        println!("{few:?}\n{many:?}");
        assert_eq!([cost("sendto"), cost("getpid")], [COMMANDS; 2]);
        cost("recvfrom") <= COMMANDS
            && cost("epoll_wait") <= 3 * COMMANDS
            && cost("futex") + cost("write") + cost("epoll_ctl") < COMMANDS / 20
    };
    assert!((0..20).any(is_cheap));
}

/// Each command is one TLS record, and each record is one write.
#[cfg(feature = "tls-ring")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_system_calls_of_a_pair_with_tls() {
    if ran_traced(local_pairs) {
        return;
    }
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let authority = test_support::authority::Authority::new();
    let servers = authority.servers(5);
    assert_system_calls(&authority.trusted_urls(&servers));
}

fn assert_system_calls(urls: &[String]) {
    const NODES: i64 = 5;
    const MORE: i64 = 200;
    if cannot_trace() {
        return;
    }
    // Only the first run sends the release script, which takes several TLS records. It also creates the
    // flush marker.
    system_calls(urls, 0);
    // The baseline has no further pairs. A busy machine merges replies into fewer reads, and any
    // reads that the baseline saved would be charged to the longer run.
    let (few, many) = (system_calls(urls, 0), system_calls(urls, 200));
    // The cost of 200 additional pairs.
    let cost = |name: &str| many.get(name).unwrap_or(&0) - few.get(name).unwrap_or(&0);
    let (writes, reads, polls) = (cost("sendto"), cost("recvfrom"), cost("epoll_wait"));
    assert_eq!(writes, 2 * NODES * MORE, "one write a node for each of the two");
    // Replies that arrive after the quorum may be read with the next ones, so allow a few extra.
    let nudges = many["nudge"];
    assert!(nudges <= 6 * NODES + writes / 8, "{nudges} nudges exceed the budget");
    assert!(
        reads <= 2 * NODES * MORE + NODES + nudges,
        "{reads} reads: at most one for each reply"
    );
    // A nudge follows a wait that has timed out, and a last look for the reply.
    assert!(
        polls <= reads + 2 * nudges,
        "{polls} waits, {reads} reads: every wait has brought something"
    );
    assert_eq!(cost("getpid"), 2 * MORE, "looks for a fork before each of the two");
    let known = ["sendto", "recvfrom", "epoll_wait", "getpid", "nudge", "total"];
    for name in many.keys().filter(|name| !known.contains(&name.as_str())) {
        assert!(cost(name).abs() < MORE / 10, "{} {name} for {MORE} pairs", cost(name));
    }
}

/// Reads the servers' command and byte counters. `looks` holds the bytes that one reading adds.
struct Books<'a> {
    locker: &'a LocalLocker,
    servers: &'a Servers,
    looks: Vec<u64>,
}

/// The counters of one server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Entry {
    set: u64,
    /// Script calls, and the compare-and-delete commands that replace the release script.
    scripts: u64,
    bytes: u64,
}

impl<'a> Books<'a> {
    fn new(locker: &'a LocalLocker, servers: &'a Servers) -> Self {
        let mut books = Self { locker, servers, looks: vec![0; servers.len()] };
        let _ = books.read();
        let (before, after) = (books.read(), books.read());
        let pairs = before.iter().zip(&after);
        books.looks = pairs.map(|(before, after)| after.bytes - before.bytes).collect();
        books
    }

    fn read(&self) -> Vec<Entry> {
        assert_eq!(self.locker.flush(Duration::from_secs(60)), 0);
        let figure = |server: &Server, section: &str, name: &str| {
            let Answer::Text(info) = server.command(&["INFO", section]).unwrap() else { panic!() };
            let line = info.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.split([',', '\r']).next().unwrap().parse::<u64>().unwrap()
        };
        let own = |server: &Server| own_release(server).map_or(0, |command| calls(server, command));
        let entry = |server: &Server| Entry {
            set: figure(server, "commandstats", "cmdstat_set:calls="),
            scripts: figure(server, "commandstats", "cmdstat_evalsha:calls=") + own(server),
            bytes: figure(server, "stats", "total_net_input_bytes:"),
        };
        self.servers.iter().map(entry).collect()
    }

    /// Returns the change in each server's counters caused by `work`, excluding the reading itself.
    fn of(&self, work: impl FnOnce()) -> Vec<Entry> {
        let before = self.read();
        work();
        let after = self.read();
        let change = |((before, after), look): ((&Entry, &Entry), &u64)| Entry {
            set: after.set - before.set,
            scripts: after.scripts - before.scripts,
            bytes: after.bytes - before.bytes - look,
        };
        before.iter().zip(&after).zip(&self.looks).map(change).collect()
    }
}

/// Each pair sends every server exactly one `SET` and one release, and no other bytes.
#[test]
fn commands_and_bytes_of_a_pair() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(3).unwrap();
    let value = labelled(Token::NONE).len();
    let value_bytes = u64::try_from(value.to_string().len() + value).unwrap();
    let set = 60 + value_bytes;
    let script = 133;
    for wait_queue in [true, false] {
        let locker = connected_by(unhurried().wait_queue(wait_queue), &servers);
        locker.set_nudges(false);
        let pair = || locker.lock("orders/42").try_acquire().unwrap().release().unwrap();
        pair();
        let release = match own_release(&servers[0]) {
            _ if wait_queue => script,
            None => script,
            Some("delex") => 45 + value_bytes,
            Some(_) => 37 + value_bytes,
        };
        let each = Entry { set: 100, scripts: 100, bytes: 100 * (set + release) };
        let cost = Books::new(&locker, &servers).of(|| (0..100).for_each(|_| pair()));
        assert_eq!(cost, [each; 3], "wait_queue({wait_queue})");
    }
}

/// A server that is also a cache reports its hit rate, which locks must not spoil.
#[test]
fn free_lock_causes_one_keyspace_miss() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(1).unwrap();
    let locker = connected_by(unhurried(), &servers);
    let misses = || {
        let stats = info(&servers[0], "stats");
        let count = stats.lines().find_map(|line| line.strip_prefix("keyspace_misses:"));
        count.unwrap().trim().parse::<usize>().unwrap()
    };
    for request in [locker.lock("a"), locker.lock("b").shared(), locker.semaphore("c", 2)] {
        let pair = || request.clone().try_acquire().unwrap().release().unwrap();
        pair();
        let before = misses();
        (0..PAIRS).for_each(|_| pair());
        assert_eq!(misses() - before, PAIRS, "{request:?}");
    }
}

/// Neither keep-alive nor the watch acts on a lock that is released within [`WATCH_DELAY`].
#[test]
fn short_hold_costs_no_more_with_the_default_keep_alive() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(3).unwrap();
    // Returns the commands of some short holds, unless the machine has made one of them long.
    let commands = |locker: &Locker| {
        reset_calls(&servers);
        let mut longest = Duration::ZERO;
        for request in [locker.lock("a"), locker.lock("b").shared(), locker.lock_all(["c", "d"])] {
            let started = Instant::now();
            let guard = request.try_acquire().unwrap();
            thread::sleep(WATCH_DELAY / 10);
            guard.release().unwrap();
            longest = longest.max(started.elapsed());
        }
        // A timer that has outlived its lock would fire now.
        thread::sleep(2 * WATCH_DELAY);
        assert_eq!(locker.flush(Duration::from_secs(60)), 0);
        (longest < WATCH_DELAY).then(|| servers.iter().map(lock_commands).collect::<Vec<_>>())
    };
    let [default, fixed] = [unhurried(), unhurried().without_keep_alive()].map(|builder| {
        let locker = builder.nodes(servers.tcp_urls()).connect().unwrap();
        eventually("all are connected", || test_support::is_ready(&locker));
        // The first run loads the scripts.
        commands(&locker);
        let commands = (0..20).find_map(|_| commands(&locker)).expect("a run without a stall");
        let pair = || locker.lock("x").acquire().unwrap().run_blocking(|_| ()).unwrap();
        assert_allocations(0, "run", pair);
        commands
    });
    assert!(default.iter().all(|calls| calls.contains_key("cmdstat_set")), "{default:?}");
    assert_eq!(default, fixed);
}

/// Returns how often the server has run each command, except for nudges and the test's own.
fn lock_commands(server: &Server) -> BTreeMap<String, String> {
    let stats = info(server, "commandstats");
    let calls = stats.lines().filter_map(|line| line.split(',').next()?.split_once(":calls="));
    let is_counted = |name: &str| !["time", "info", "config"].iter().any(|it| name.contains(it));
    let calls = calls.filter(|(name, _)| is_counted(name));
    calls.map(|(name, count)| (name.into(), count.into())).collect()
}

fn counters(servers: &Servers) -> Vec<Answer> {
    let counter = ["HGET", "orders/42:fencing-counter", "count"];
    servers.iter().map(|server| server.command(&counter).unwrap()).collect()
}

/// Each pair runs two scripts on every server, and a third on the quorum that confirms the token.
/// Servers also count the `SET` inside the script.
#[test]
fn commands_of_a_fenced_pair() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    for (fencing, runs) in [(Fencing::OneRoundTrip, 6), (Fencing::Confirmed, 8)] {
        let request = || locker.lock("orders/42").fencing(fencing);
        let pair = || request().try_acquire().unwrap().release().unwrap();
        // Each counter starts from its server's clock. Repeat until they all agree.
        while {
            pair();
            locker.flush(Duration::from_secs(5));
            counters(&servers).windows(2).any(|two| two[0] != two[1])
        } {}
        let books = Books::new(&locker, &servers);
        let is_exact = |_: &u32| {
            let mut elapsed = Duration::ZERO;
            let cost = books.of(|| {
                let guard = request().try_acquire().unwrap();
                elapsed = guard.attempt().elapsed();
                guard.release().unwrap();
            });
            assert!(cost.iter().all(|entry| entry.set == 1), "{cost:?}");
            let scripts = cost.iter().map(|entry| entry.scripts).sum::<u64>();
            // A confirmation that takes a millisecond may be repeated with the third node.
            let is_slow = fencing == Fencing::Confirmed && elapsed >= Duration::from_millis(1);
            assert!(scripts == runs || scripts > runs && is_slow, "{cost:?} in {elapsed:?}");
            scripts == runs
        };
        assert_ne!((0..100).filter(is_exact).count(), 0, "every confirmation was repeated");
    }
}
