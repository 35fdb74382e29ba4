//! One wait queue, shared by the release and the current build.

use std::{
    sync::{Barrier, Mutex},
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::{Answer, Server};
use serde_json::Value;

use crate::{
    stalls::{assert_order, repeat_if_stalled},
    support::{Build, Cli, Deployment, Probe, assert_granted, eventually, execute, unique},
};

/// Defines a module that runs a check on each type of deployment, with each version as the first
/// holder in turn.
macro_rules! on_every_deployment {
    ($check:ident) => {
        mod $check {
            use super::{Deployment, for_each_pair, with_shard_channels, without_pubsub, $check};

            #[test]
            fn one_node() {
                for_each_pair(Deployment::independent(1), $check);
            }

            #[test]
            fn three_nodes() {
                for_each_pair(Deployment::independent(3), $check);
            }

            #[test]
            fn three_nodes_without_pubsub() {
                for_each_pair(without_pubsub(), $check);
            }

            #[test]
            fn sentinel() {
                for_each_pair(Deployment::sentinel(), $check);
            }

            #[test]
            fn cluster() {
                for_each_pair(Deployment::cluster(), $check);
            }

            #[test]
            fn cluster_with_shard_channels() {
                for_each_pair(with_shard_channels(), $check);
            }
        }
    };
}

on_every_deployment!(waiters_are_served_in_arrival_order);
on_every_deployment!(waiters_for_two_slots_are_served_in_arrival_order);
on_every_deployment!(long_queue_is_served_in_arrival_order);
on_every_deployment!(busy_clients_get_equal_shares);
on_every_deployment!(status_lists_the_waiters_of_both_versions);

#[test]
fn release_of_a_lock_grants_it_to_the_other_version() {
    for_each_pair(Deployment::independent(1), grant_reaches_a_paused_waiter);
    for_each_pair(Deployment::sentinel(), grant_reaches_a_paused_waiter);
}

fn for_each_pair(deployment: Deployment, check: impl Fn(&Deployment, [Build; 2])) {
    Build::PAIRS.into_iter().for_each(|builds| check(&deployment, builds));
}

fn without_pubsub() -> Deployment {
    let deployment = Deployment::independent(3);
    for server in &deployment.servers {
        execute(server, &["ACL", "SETUSER", "quorlock", "-publish", "-subscribe"]);
    }
    deployment
}

/// A server before Redis 7 rejects the rules, and then has an ordinary cluster.
fn with_shard_channels() -> Deployment {
    let deployment = Deployment::cluster();
    for server in &deployment.servers {
        let rules = ["ACL", "SETUSER", "quorlock", "+spublish", "+ssubscribe", "&quorlock:wake:*"];
        server.command(&rules).unwrap();
    }
    deployment
}

/// A probe with a label, by which it is found in a queue.
struct Client {
    label: String,
    probe: Probe,
    /// A second probe of the same version, which reads the queue while the first one is blocked.
    observer: Probe,
}

impl Client {
    fn start(build: Build, deployment: &Deployment) -> Self {
        let label = format!("{build}-{}", unique());
        let args = [&["--label".into(), label.clone()], &deployment.urls[..]].concat();
        let probe = Probe::start(build, &args);
        let observer = Probe::start(build, &args);
        Self { label, probe, observer }
    }

    /// Requests a lock on `resource`, and waits until the client's own version lists the request.
    fn join(&mut self, kind: &str, resource: &str) {
        self.probe.send(&format!("wait {}", lock(kind, resource)));
        eventually(|| {
            let reply = self.observer.request(&format!("waiters {resource}"));
            let waiters: Vec<Value> = serde_json::from_str(&reply).unwrap();
            let is_listed = waiters.iter().any(|waiter| waiter["label"] == *self.label);
            is_listed.then_some(()).ok_or(format!("{kind} of {} is not in {reply}", self.label))
        });
    }
}

/// Returns an unused name that is also the first slot of another, so that all kinds share its key.
/// In a cluster, the key of the queue depends on whether the name has a hash tag.
fn resource(has_hash_tag: bool) -> String {
    match has_hash_tag {
        true => format!("{{{}}}job:0", unique()),
        false => format!("{}job:0", unique()),
    }
}

/// Returns the probe's description of a lock that competes for `resource`.
fn lock(kind: &str, resource: &str) -> String {
    match kind {
        "only-slot" | "slot" => format!("{kind} {}", resource.strip_suffix(":0").unwrap()),
        "multi" => format!("{kind} {resource} {resource}-other"),
        _ => format!("{kind} {resource}"),
    }
}

/// The kinds of a holder and of its four waiters. No two neighbours can hold the lock together.
const LINES: &[[&str; 5]] = &[
    ["exclusive"; 5],
    ["fenced-exclusive"; 5],
    ["fenced-leader"; 5],
    ["only-permit"; 5],
    ["only-slot"; 5],
    ["exclusive", "shared", "exclusive", "fenced-shared", "exclusive"],
    ["shared", "only-permit", "fenced-leader", "only-slot", "shared"],
    // A multi-resource request can stand aside for others, so it comes last.
    ["multi", "exclusive", "shared", "exclusive", "multi"],
];

/// The versions alternate, so every handoff passes from one to the other.
fn waiters_are_served_in_arrival_order(deployment: &Deployment, builds: [Build; 2]) {
    let mut clients = [0, 1, 0, 1, 0].map(|version| Client::start(builds[version], deployment));
    let lines = LINES.iter().map(|kinds| (kinds, true)).chain([(&LINES[0], false)]);
    for (kinds, has_hash_tag) in lines {
        repeat_if_stalled(|| {
            let resource = resource(has_hash_tag);
            let order = serve(&mut clients, kinds, &resource);
            assert_order(order.is_sorted(), (kinds, resource, builds[0].to_string(), order));
        });
    }
}

/// A client joins only the queue of slot 1, and the node copies its entry to that of slot 0.
fn waiters_for_two_slots_are_served_in_arrival_order(deployment: &Deployment, builds: [Build; 2]) {
    let mut clients = [0, 1, 0, 1, 0].map(|version| Client::start(builds[version], deployment));
    for kinds in [
        ["exclusive", "slot", "slot", "slot", "slot"],
        ["shared", "slot", "exclusive", "slot", "slot"],
    ] {
        repeat_if_stalled(|| {
            let resource = resource(true);
            occupy(deployment, &resource.replace(":0", ":1"));
            let order = serve(&mut clients, &kinds, &resource);
            assert_order(order.is_sorted(), (kinds, resource, builds[0].to_string(), order));
        });
    }
}

/// Locks `resource` on every node, for longer than any test.
fn occupy(deployment: &Deployment, resource: &str) {
    let command = ["SET", &format!("locks/{resource}"), &"a".repeat(40), "EX", "3600"];
    // A sentinel and the other masters of a cluster reject the key.
    let is_stored =
        |server: &&Server| !matches!(server.command(&command).unwrap(), Answer::Error(_));
    assert_eq!(deployment.servers.iter().filter(is_stored).count(), deployment.urls.len());
}

/// Queues all other clients behind the first, and returns their indices in the order of service.
fn serve(clients: &mut [Client; 5], kinds: &[&str; 5], resource: &str) -> Vec<usize> {
    clients[0].probe.acquire(&lock(kinds[0], resource));
    for (client, kind) in clients.iter_mut().zip(kinds).skip(1) {
        client.join(kind, resource);
    }
    clients[0].probe.release();
    let mut order = Vec::new();
    for _ in 1..clients.len() {
        let next = eventually(|| {
            let next = clients.iter_mut().position(|client| client.probe.poll_held());
            next.ok_or_else(|| format!("{kinds:?}: no waiter is served after {order:?}"))
        });
        clients[next].probe.release();
        order.push(next);
    }
    order
}

/// Queues 14 waiters of the first version, 14 of the second, and 12 that alternate. With their long
/// labels, they exceed the string of either version, and the last ones are in the sorted set.
fn long_queue_is_served_in_arrival_order(deployment: &Deployment, builds: [Build; 2]) {
    // Several such queues at once would saturate a small machine, and waiters would miss turns.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _running = ONE_AT_A_TIME.lock();

    let blocks = builds.into_iter().flat_map(|build| [build; 14]);
    let versions = blocks.chain(builds.into_iter().cycle());
    let labels: Vec<_> = (0..40).map(|index| format!("{index:064}")).collect();
    let start = |(build, label): (Build, &String)| {
        Probe::start(build, &[&["--label".into(), label.clone()], &deployment.urls[..]].concat())
    };
    let mut waiters: Vec<_> = versions.zip(&labels).map(start).collect();
    // The first observer also holds the lock.
    let mut observers = builds.map(|build| Probe::start(build, &deployment.urls));
    // Returns each waiter in the order of service, with the time for which the lock was free before.
    let mut serve_all = || {
        let resource = resource(false);
        let lock = lock("exclusive", &resource);
        observers[0].acquire(&lock);
        for (index, waiter) in waiters.iter_mut().enumerate() {
            waiter.send(&format!("wait {lock}"));
            eventually(|| {
                let reply = observers[index % 2].request(&format!("waiters {resource}"));
                let listed: Vec<Value> = serde_json::from_str(&reply).unwrap();
                (listed.len() == index + 1)
                    .then_some(())
                    .ok_or(format!("{index} is not in {reply}"))
            });
        }
        let pattern = format!("locks/{resource}:wait-queue*:tail");
        let has_tail = |server: &&Server| {
            let keys = server.command(&["KEYS", &pattern]).unwrap();
            matches!(keys, Answer::Array(keys) if !keys.is_empty())
        };
        assert_eq!(deployment.servers.iter().filter(has_tail).count(), deployment.urls.len());

        let mut freed_at = Instant::now();
        observers[0].release();
        let mut turns = Vec::new();
        while turns.len() < waiters.len() {
            let next = eventually(|| {
                let next = waiters.iter_mut().position(Probe::poll_held);
                next.ok_or_else(|| format!("no waiter is served after {turns:?}"))
            });
            turns.push((next, freed_at.elapsed()));
            assert!(!waiters.iter_mut().any(Probe::poll_held), "two waiters hold the lock");
            freed_at = Instant::now();
            waiters[next].release();
        }
        turns
    };
    // A waiter without pub/sub pauses after a late reply, and can then miss its turn without a stall.
    for remaining in (0..4).rev() {
        let turns = serve_all();
        let mut indexed = turns.iter().enumerate();
        let Some((_, (_, idle))) = indexed.find(|(index, (waiter, _))| index != waiter) else {
            return;
        };
        assert!(*idle >= CALL && remaining > 0, "out of order, {} first: {turns:?}", builds[0]);
    }
}

/// How long a node reserves the lock for a waiter that it has called.
const CALL: Duration = Duration::from_millis(300);

/// One client of the first version and three of the second keep a lock saturated, as at the start
/// and the end of an upgrade. Each must get at least two thirds of an equal share of the turns.
fn busy_clients_get_equal_shares(deployment: &Deployment, builds: [Build; 2]) {
    const SHARE: usize = 30;
    let mut probes = [0, 1, 1, 1].map(|version| Probe::start(builds[version], &deployment.urls));
    let total = SHARE * probes.len();
    repeat_if_stalled(|| {
        let lock = lock("exclusive", &resource(false));
        let ready = Barrier::new(probes.len());
        let turns = Mutex::new(Vec::new());
        let work = |index: usize, probe: &mut Probe| {
            ready.wait();
            while turns.lock().unwrap().len() < total {
                probe.acquire(&lock);
                turns.lock().unwrap().push(index);
                thread::sleep(Duration::from_millis(5));
                probe.release();
            }
        };
        thread::scope(|scope| {
            for (index, probe) in probes.iter_mut().enumerate() {
                scope.spawn(move || work(index, probe));
            }
        });
        let mut shares = [0; 4];
        turns.into_inner().unwrap().into_iter().for_each(|index| shares[index] += 1);
        println!("one client of {} and three of {}: {shares:?}", builds[0], builds[1]);
        assert_order(shares.iter().all(|share| *share >= SHARE * 2 / 3), shares);
    });
}

fn status_lists_the_waiters_of_both_versions(deployment: &Deployment, builds: [Build; 2]) {
    // The probe's kinds, and the modes that `status` reports for them.
    let kinds = [("exclusive", "exclusive"), ("shared", "shared"), ("only-permit", "permit")];
    let cli = Cli::with_nodes(builds[0], &deployment.urls);
    let mut holder = Probe::start(builds[0], &deployment.urls);
    for has_hash_tag in [true, false] {
        let resource = resource(has_hash_tag);
        holder.acquire(&lock("exclusive", &resource));
        let (mut waiters, mut expected) = (Vec::new(), Vec::new());
        for ((kind, mode), version) in kinds.into_iter().cycle().zip([1, 1, 0, 1, 0, 1]) {
            let mut waiter = Client::start(builds[version], deployment);
            waiter.join(kind, &resource);
            expected.push(serde_json::json!([waiter.label, mode]));
            waiters.push(waiter);
        }
        eventually(|| {
            let status = cli.stdout(&["status", "--json", "--key-prefix", "locks/", &resource]);
            let status: Value = serde_json::from_str(&status).unwrap();
            let queue = status["queue"].as_array().unwrap().iter();
            let listed: Vec<_> =
                queue.map(|it| serde_json::json!([it["label"], it["mode"]])).collect();
            let error = format!("{} lists {listed:?}, not {expected:?}", builds[0]);
            (listed == expected).then_some(()).ok_or(error)
        });
    }
}

/// A paused waiter cannot take the lock itself. It becomes the holder only if the other version
/// reads its offer and finds its channel.
fn grant_reaches_a_paused_waiter(deployment: &Deployment, builds: [Build; 2]) {
    let [mut holder, mut waiter] = builds.map(|build| Client::start(build, deployment));
    assert_granted(|| {
        let resource = resource(true);
        let before = holder.probe.acquire(&lock("fenced-exclusive", &resource)).unwrap();

        let offered_at = Instant::now();
        waiter.join("fenced-exclusive", &resource);
        waiter.probe.pause();
        holder.probe.release();
        // The round trip of this request ends after the commands of the release.
        let is_taken = holder.probe.request(&format!("try exclusive {resource}")) == "taken";
        let age = offered_at.elapsed();
        holder.probe.release();
        let cli = Cli::with_nodes(builds[0], &deployment.urls);
        let status = cli.run(&["status", "--json", "--key-prefix", "locks/", &resource]).stdout;
        waiter.probe.resume();

        let after = waiter.probe.expect_held().unwrap();
        waiter.probe.release();
        assert!(before < after, "fencing token {after} follows {before}");
        let label = &serde_json::from_str::<Value>(&status).unwrap()["holder"]["label"];
        let error = format!("{} did not grant the lock to {}: {status}", builds[0], waiter.label);
        (is_taken && *label == *waiter.label).then_some(()).ok_or((error, age))
    });
}

/// The idle time outlasts the waiter's timeout, so only a recall frees the lock.
#[test]
fn waiter_of_the_release_recalls_a_cached_lock() {
    for deployment in [Deployment::independent(3), Deployment::cluster()] {
        let long = Duration::from_secs(3600);
        let builder = quorlock::Builder::new().nodes(&deployment.urls).key_prefix("locks/");
        let builder = builder.ttl(long).lease_cache(long).connect_timeout(long / 60);
        let locker = builder.node_timeout(long / 60).connect().unwrap();
        let (mut old, resource) = (Probe::start(Build::Release, &deployment.urls), resource(false));
        (0..2).for_each(|_| locker.lock(&resource).acquire().unwrap().release().unwrap());
        old.send(&format!("wait {}", lock("exclusive", &resource)));
        old.expect_held();
        let stats = locker.stats().unwrap();
        assert_eq!((stats.cache_hits, stats.cache_recalls), (1, 1));
    }
}
