//! What a lock costs, counted exactly: heap allocations, system calls, and what the servers see. Times differ from
//! machine to machine and day to day; these do not.
#![allow(clippy::unwrap_used)] // helpers are test code too

mod support;
#[path = "engine/world/mod.rs"]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod world;

use std::{
    alloc::System,
    collections::{BTreeMap, VecDeque},
    mem,
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use quorlock::{
    Fencing, LocalLocker, RetryPolicy,
    internal::{
        engine::{Event, Settings},
        nodes::NodeId,
        request::Spec,
    },
    testing::{Answer, Server, Servers},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use support::{block_on, calls, eventually, features::own_release, model, patient, patient_shared};
use world::{NODE_TIMEOUT, TTL, World, spec, ttl, watched};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The allocator counts for the whole process: one test at a time.
static ALONE: Mutex<()> = Mutex::new(());

const PAIRS: usize = 200;

/// So many pairs allocate this much in the steady state.
#[track_caller]
fn assert_allocations(expected: usize, what: &str, mut pair: impl FnMut()) {
    assert_eq!(allocations(expected, &mut pair), expected, "{what}");
}

/// Buffers that grow, as a node is behind by more than ever before, are not what a pair takes. They cannot go on doing so, and
/// the least of several runs has none of it; one of no more than `enough` is the last.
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

/// Where it is encrypted, the library makes a piece of memory of each record, going out and coming in, and we none.
#[cfg(feature = "tls-ring")]
#[test]
fn by_tls_a_local_locker_allocates_what_records_take() {
    const NODES: usize = 5;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let authority = support::authority::Authority::new();
    let servers = authority.servers(NODES);
    let builder = support::unhurried().nodes(authority.trusted_urls(&servers));
    let locker = support::all_vote(builder.connect_local().unwrap(), &servers);
    assert_allocations(2 * 2 * NODES * PAIRS, "a record each for two commands and replies", || {
        locker.lock("x").try_acquire().unwrap().release().unwrap();
        // Each record in its own pair.
        assert_eq!(locker.flush(Duration::from_secs(5)), 0);
    });
}

/// What a driver does in a turn, without a system call or an allocation. A node that is `paused` reads nothing, though
/// its machine accepts connections; the others answer each command with `reply`.
fn turn(world: &mut World, paused: Option<NodeId>, reply: &[u8]) {
    let World { engine, now, .. } = world;
    while engine.poll_close().is_some() {}
    while let Some(node) = engine.poll_connect() {
        engine.handle_connected(*now, node);
    }
    for node in engine.nodes().filter(|node| Some(*node) != paused) {
        let len = engine.outgoing(node).len();
        assert!(len > 0, "nothing was sent");
        engine.wrote(node, len);
        engine.handle_input(*now, node, reply);
    }
}

/// An acquire, an extension and the release, and then some time.
fn use_a_lock(world: &mut World, paused: Option<NodeId>, pause: Duration) {
    world.engine.acquire(world.now, spec("x"));
    turn(world, paused, b"+OK\r\n");
    let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() else {
        panic!("not acquired");
    };
    world.engine.extend(world.now, grant.lease, ttl(TTL), NODE_TIMEOUT).unwrap();
    turn(world, paused, b":2\r\n");
    assert!(matches!(world.engine.poll_event(), Some(Event::Extended { result: Ok(_), .. })));
    world.engine.release(world.now, grant.lease, true);
    turn(world, paused, b":1\r\n");
    assert!(matches!(world.engine.poll_event(), Some(Event::Released { result: Ok(()), .. })));
    world.now = world.now.after(pause);
    world.engine.handle_timeout(world.now);
}

/// From one holder to the next in line, with a third one behind.
#[test]
fn a_hand_over_sends_nothing_and_allocates_nothing() {
    const HOUR: Duration = Duration::from_secs(3600);
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let change = |settings: &mut Settings| settings.hand_overs = u32::MAX;
    let mut world = World::with_settings(World::greetings(5), change).connected();
    let request = Spec { deadline: Some(world.now.after(HOUR)), ..watched("x") };
    let mut lease = world.acquired_by(request).lease;
    for _ in 0..2 {
        world.acquire(request);
    }
    world.settle();
    assert_allocations(0, "handed over", || {
        world.engine.acquire(world.now, request);
        world.engine.release(world.now, lease, true);
        let released = world.engine.poll_event();
        assert!(matches!(released, Some(Event::Released { result: Ok(()), .. })));
        let Some(Event::Acquired { grant, .. }) = world.engine.poll_event() else {
            panic!("nobody has it");
        };
        lease = grant.lease;
        assert!(!world.engine.is_sending());
    });
}

/// One node of five is paused for a minute and comes back, and that again. What waits for it grows, and it is
/// connected to many times, but no lock costs an allocation. (A lock takes memory until every node has answered, and
/// that is kept: so the first pause costs two boxes for each lock that waited for it at a time, which is for as long
/// as a node has to answer.)
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_paused_node_costs_no_lock_an_allocation() {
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
        // A queue for each connection, which doubles until it is as long as the connect timeout.
        let most = 2 * waiting + 10 * SECONDS;
        assert!(allocations <= most, "{allocations}, which is more than {most}");
        world.live(Duration::from_secs(3));
        world.events.clear();
        assert_eq!(world.ready(), 5, "it is back");
        assert_allocations(0, "after", || use_a_lock(&mut world, None, EVERY));
    }
}

/// What a node did not read for a while is written in the end, and then its memory is free.
#[test]
fn what_waited_for_a_paused_node_is_given_back() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut world = World::new(5);
    let paused = world.id(4);
    for _ in 0..2000 {
        use_a_lock(&mut world, Some(paused), Duration::ZERO);
    }
    let waited = world.engine.outgoing(paused).len();
    assert!(waited > 500_000, "{waited}");
    let region = Region::new(ALLOCATOR);
    while let len @ 1.. = world.engine.outgoing(paused).len() {
        world.engine.wrote(paused, len.min(100_000));
    }
    let freed = region.change().bytes_deallocated;
    assert!(freed >= waited, "{freed} of {waited}");
}

/// A resource that somebody else has: the refusal says what each node said, in one box.
#[test]
fn a_refusal_allocates_its_record() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let locker = patient(&servers);
    let _guard = locker.lock("x").ttl(Duration::from_secs(3600)).try_acquire().unwrap();
    assert_allocations(PAIRS, "refused", || drop(locker.lock("x").try_acquire().unwrap_err()));
}

/// What a caller shares with whoever drives is used again, whoever that is and however a lock is waited for.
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

/// Who reads costs none. The names of several resources are put together, and what each node says of a permit's other holders is
/// kept until it is judged.
#[test]
#[ignore = "long: `make test-all`"]
fn long_locks_that_several_have_or_on_several_resources_allocate_little() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let (local, shared) = (patient(&servers), patient_shared(servers.tcp_urls()));
    let others = shared.lock("read by others").shared().try_acquire().unwrap();
    let other = shared.semaphore("had by another", 3).try_acquire().unwrap();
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
            for resource in ["p", "had by another"] {
                // One a node, of which the last may come in later.
                let least = allocations(5 * PAIRS, &mut || {
                    $locker.semaphore(resource, 3).try_acquire().unwrap().release().unwrap();
                });
                assert!((3 * PAIRS..=5 * PAIRS).contains(&least), "{resource}: {least}");
            }
        };
    }
    assert_pairs!(local);
    assert_pairs!(shared);
    drop((others, other));
}

/// Nor does the task that serves it in a runtime.
#[cfg(feature = "tokio")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_shared_locker_in_a_runtime_allocates_nothing() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let builder = support::unhurried().nodes(servers.tcp_urls());
    let locker = builder.runtime(runtime.handle().clone()).connect().unwrap();
    eventually("all are connected", || support::is_ready(&locker));
    let acquire = async || locker.lock("x").try_acquire_async().await.unwrap();
    assert_allocations(0, "released", || {
        runtime.block_on(async { acquire().await.release_async().await.unwrap() });
    });
    assert_allocations(0, "dropped", || runtime.block_on(async { drop(acquire().await) }));
}

/// The memory of a guard that is forgotten stays, of which its signal is a part, and nothing else. (Buffers grow by
/// what happens to be under way at a time.)
#[test]
fn forgotten_guards_keep_what_is_theirs() {
    const GUARDS: u64 = 2_500;
    const LOTS: u64 = 10;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let forget = |lot: u64| {
        let ttl = Duration::from_secs(2);
        let begin = |i: u64| locker.lock(i.to_string()).ttl(ttl).try_acquire_async();
        let begun: Vec<_> = (0..GUARDS).map(begin).collect();
        begun.into_iter().for_each(|lock| mem::forget(block_on(lock).unwrap()));
        eventually("all are lost", || locker.stats().unwrap().lost == lot * GUARDS);
    };
    forget(1);
    // Buffers grow in any lot that has more locks in flight than those before it. That growth is
    // bounded by the size of a lot, whereas a leak shows in every lot.
    let mut kept = Vec::new();
    let is_small = (2..=LOTS).any(|lot| {
        let region = Region::new(ALLOCATOR);
        forget(lot);
        let change = region.change();
        let bytes = change.bytes_allocated.saturating_sub(change.bytes_deallocated);
        let each = u64::try_from(bytes).unwrap() / GUARDS;
        kept.push(each);
        each < 400
    });
    assert!(is_small, "bytes per guard in each lot: {kept:?}");
}

/// Run as a child under `strace`: so many pairs, and no more than it takes to make them.
#[test]
#[ignore = "for system_calls_of_a_pair"]
fn pairs_for_strace() {
    let pairs: usize = std::env::var("QUORLOCK_TEST_PAIRS").unwrap().parse().unwrap();
    let urls = std::env::var("QUORLOCK_TEST_URLS").unwrap();
    let locker = support::unhurried().nodes(urls.split(',')).connect_local().unwrap();
    let pair = || locker.lock("x").try_acquire().unwrap().release().unwrap();
    let before = locker.io_counts();
    pair();
    let nodes = u64::try_from(urls.split(',').count()).unwrap();
    assert_eq!(locker.io_counts().writes - before.writes, 2 * nodes, "a node came late");
    for _ in 0..pairs {
        pair();
    }
}

/// The same through a `Locker`.
#[test]
#[ignore = "for long_a_caller_who_drives_wakes_nobody"]
fn shared_pairs_for_strace() {
    let pairs: usize = std::env::var("QUORLOCK_TEST_PAIRS").unwrap().parse().unwrap();
    let locker = patient_shared(std::env::var("QUORLOCK_TEST_URLS").unwrap().split(','));
    for _ in 0..pairs {
        locker.lock("x").try_acquire().unwrap().release().unwrap();
    }
}

/// The same for a lock that goes from hand to hand so often.
#[test]
#[ignore = "for writes_of_a_hand_over"]
fn hand_overs_for_strace() {
    const LONG: Duration = Duration::from_secs(3600);
    let count: usize = std::env::var("QUORLOCK_TEST_PAIRS").unwrap().parse().unwrap();
    let urls = std::env::var("QUORLOCK_TEST_URLS").unwrap();
    let locker = support::unhurried().nodes(urls.split(','));
    let locker = locker.retry(RetryPolicy::jittered(LONG, LONG)).hand_overs(u32::MAX);
    let locker = locker.ttl(LONG).connect().unwrap();
    eventually("all are connected", || support::is_ready(&locker));
    let mut guard = locker.lock("x").try_acquire().unwrap();
    let wait = |_| locker.lock("x").timeout(LONG).acquire_async();
    let waiters: Vec<_> = (0..count).map(wait).collect();
    eventually("the first is refused", || locker.stats().unwrap().contended == 1);
    for next in waiters {
        guard.release().unwrap();
        guard = block_on(next).unwrap();
    }
}

/// How often the system is called by a process that runs one of these so often, by the calls' names. None if it failed.
fn traced(test: &str, urls: &[String], pairs: usize) -> Option<BTreeMap<String, i64>> {
    let out = std::env::temp_dir().join(format!("quorlock-strace-{}", std::process::id()));
    let status = Command::new("strace")
        .args(["-f", "-c", "-U", "calls,name", "-o"])
        .arg(&out)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test, "--ignored"])
        .env("QUORLOCK_TEST_PAIRS", pairs.to_string())
        .env("QUORLOCK_TEST_URLS", urls.join(","))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    let text = std::fs::read_to_string(&out);
    let _ = std::fs::remove_file(&out);
    if !status.is_ok_and(|status| status.success()) {
        return None;
    }
    let line = |line: &str| {
        let (calls, name) = line.trim().split_once(' ')?;
        Some((name.trim().to_owned(), calls.parse().ok()?))
    };
    Some(text.unwrap().lines().filter_map(line).collect())
}

fn system_calls(test: &str, urls: &[String], pairs: usize) -> BTreeMap<String, i64> {
    // A node that is connected a moment later than the others spoils the count.
    (0..20).find_map(|_| traced(test, urls, pairs)).unwrap()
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

/// There are none, however often it is.
#[test]
fn writes_of_a_hand_over() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(5).unwrap();
    let writes = |count| {
        system_calls("hand_overs_for_strace", &servers.tcp_urls(), count).remove("sendto").unwrap()
    };
    assert_eq!(writes(200) - writes(30), 0);
}

#[test]
fn system_calls_of_a_pair() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(5).unwrap();
    assert_system_calls(&servers.tcp_urls());
}

/// Nor is it woken by anybody but the nodes.
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_caller_who_drives_wakes_nobody() {
    const NODES: i64 = 5;
    const MORE: i64 = 200;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    if cannot_trace() {
        return;
    }
    let servers = Servers::start(5).unwrap();
    let calls = |pairs| system_calls("shared_pairs_for_strace", &servers.tcp_urls(), pairs);
    let mut wakes = (0..20).map(|_| {
        let (few, many) = (calls(100), calls(300));
        let cost = |name: &str| many.get(name).unwrap_or(&0) - few.get(name).unwrap_or(&0);
        assert_eq!(cost("sendto"), 2 * NODES * MORE, "one write a node for each of the two");
        cost("futex") + cost("write")
    });
    // Where the machine is busy, the stand-by may relieve a caller now and then.
    assert!(wakes.any(|wakes| wakes < MORE / 10), "each pair wakes somebody");
}

/// One record a command, and one write a record.
#[cfg(feature = "tls-ring")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_system_calls_of_a_pair_by_tls() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let authority = support::authority::Authority::new();
    let servers = authority.servers(5);
    assert_system_calls(&authority.trusted_urls(&servers));
}

fn assert_system_calls(urls: &[String]) {
    const NODES: i64 = 5;
    const MORE: i64 = 200;
    if cannot_trace() {
        return;
    }
    // The baseline has no further pairs. A busy machine merges replies into fewer reads, and any
    // reads that the baseline saved would be charged to the longer run.
    let (few, many) =
        (system_calls("pairs_for_strace", urls, 0), system_calls("pairs_for_strace", urls, 200));
    // What 200 pairs more have cost.
    let cost = |name: &str| many.get(name).unwrap_or(&0) - few.get(name).unwrap_or(&0);
    let (writes, reads, polls) = (cost("sendto"), cost("recvfrom"), cost("epoll_wait"));
    assert_eq!(writes, 2 * NODES * MORE, "one write a node for each of the two");
    // What has come when a quorum is there may be read with the next reply, so a few may differ at the end.
    assert!(reads <= 2 * NODES * MORE + NODES, "{reads} reads: at most one for each reply");
    assert!(polls <= reads, "{polls} waits, {reads} reads: every wait has brought something");
    assert_eq!(cost("getpid"), 2 * MORE, "looks for a fork before each of the two");
    let known = ["sendto", "recvfrom", "epoll_wait", "getpid", "total"];
    for name in many.keys().filter(|name| !known.contains(&name.as_str())) {
        assert!(cost(name).abs() < MORE / 10, "{} {name} for {MORE} pairs", cost(name));
    }
}

/// What the servers have counted, and beside it what a look at their books costs.
struct Books<'a> {
    locker: &'a LocalLocker,
    servers: &'a Servers,
    looks: Vec<u64>,
}

/// Of one server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Entry {
    set: u64,
    /// Scripts, and the commands that take the place of one.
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

    /// What `work` makes of them, beside the look.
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

/// A `SET` and a run of the release script a pair on each server, or what takes its place, and not a byte besides.
#[test]
fn commands_and_bytes_of_a_pair() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let pair = || locker.lock("orders/42").try_acquire().unwrap().release().unwrap();
    pair();
    let set = 102;
    let release = match own_release(&servers[0]) {
        None => 133,
        Some("delex") => 87,
        Some(_) => 79,
    };
    let each = Entry { set: 100, scripts: 100, bytes: 100 * (set + release) };
    let cost = Books::new(&locker, &servers).of(|| (0..100).for_each(|_| pair()));
    assert_eq!(cost, [each; 3]);
}

fn counters(servers: &Servers) -> Vec<Answer> {
    let counter = ["HGET", "orders/42:fencing-counter", "count"];
    servers.iter().map(|server| server.command(&counter).unwrap()).collect()
}

/// Two scripts a pair on each server, and a third on the quorum that confirms the token. (The servers book the `SET` in
/// the script as one too.)
#[test]
fn commands_of_a_fenced_pair() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    for (fencing, runs) in [(Fencing::OneRoundTrip, 6), (Fencing::Confirmed, 6 + 2)] {
        let request = || locker.lock("orders/42").fencing(fencing);
        let pair = || request().try_acquire().unwrap().release().unwrap();
        // Until the counters, which begin at each server's own clock, are the same on all.
        while {
            pair();
            locker.flush(Duration::from_secs(5));
            counters(&servers).windows(2).any(|two| two[0] != two[1])
        } {}
        let books = Books::new(&locker, &servers);
        let cost = || {
            let cost = books.of(pair);
            assert!(cost.iter().all(|entry| entry.set == 1), "{cost:?}");
            cost.iter().map(|entry| entry.scripts).sum::<u64>()
        };
        // A node that is late to confirm on a busy machine is not waited for: others are asked too.
        let least = (0..100).map(|_| cost()).min();
        assert_eq!(least, Some(runs), "{fencing:?}");
    }
}
