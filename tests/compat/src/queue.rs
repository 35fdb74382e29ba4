//! One wait queue, shared by a release and the current build.

use std::time::Instant;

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
            fn independent_nodes() {
                for_each_pair(|release| Deployment::independent(release, 3), $check);
            }

            #[test]
            fn independent_nodes_without_pubsub() {
                for_each_pair(without_pubsub, $check);
            }

            #[test]
            fn sentinel() {
                for_each_pair(Deployment::sentinel, $check);
            }

            #[test]
            fn cluster() {
                for_each_pair(Deployment::cluster, $check);
            }

            #[test]
            fn cluster_with_shard_channels() {
                for_each_pair(with_shard_channels, $check);
            }
        }
    };
}

on_every_deployment!(waiters_are_served_in_arrival_order);
on_every_deployment!(waiters_for_two_slots_are_served_in_arrival_order);
on_every_deployment!(status_lists_the_waiters_of_both_versions);

#[test]
fn release_of_a_lock_grants_it_to_the_other_version() {
    for_each_pair(|release| Deployment::independent(release, 1), grant_reaches_a_paused_waiter);
    for_each_pair(Deployment::sentinel, grant_reaches_a_paused_waiter);
}

/// Format 3 clients see only the front of a long queue, and format 4 divides it elsewhere. Forty of
/// them in a row must neither pass the waiters in its tail nor strand them.
#[test]
fn mixed_queue_with_a_tail_is_served_in_arrival_order() {
    for release in Build::releases(3) {
        let deployment = Deployment::independent(Build::current(), 1);
        let is_old = |index: usize| (1..=40).contains(&index) || index > 75 && index % 2 == 1;
        let start = |index| {
            Probe::start(if is_old(index) { release } else { Build::current() }, &deployment.urls)
        };
        let mut probes: Vec<_> = (0..90).map(start).collect();
        let mut old_observer = Probe::start(release, &deployment.urls);
        repeat_if_stalled(|| {
            let resource = resource(false);
            let listed = |probe: &mut Probe| {
                probe.request(&format!("waiters {resource}")).matches("label").count()
            };
            probes[0].acquire(&lock("exclusive", &resource));
            for index in 1..probes.len() {
                probes[index].send(&format!("wait {}", lock("exclusive", &resource)));
                eventually(|| {
                    (listed(&mut probes[0]) == index)
                        .then_some(())
                        .ok_or(format!("{index} is not listed"))
                });
            }
            // Format 3 lists all of its own waiters, and the front of the others.
            let expected = if release.format == 3 { 47 + 32..89 } else { 89..90 };
            let count = listed(&mut old_observer);
            assert!(expected.contains(&count), "{release} lists {count}");
            probes[0].release();
            let serve_next = |_| {
                let next = eventually(|| {
                    probes.iter_mut().position(Probe::poll_held).ok_or("nobody is served".into())
                });
                probes[next].release();
                next
            };
            let order: Vec<_> = (1..90).map(serve_next).collect();
            assert_order(order.is_sorted(), order);
        });
    }
}

fn for_each_pair(deploy: impl Fn(&Build) -> Deployment, check: impl Fn(&Deployment, [&Build; 2])) {
    for release in Build::releases(3) {
        let deployment = deploy(release);
        release.pairs().into_iter().for_each(|pair| check(&deployment, pair.into()));
    }
}

fn without_pubsub(release: &Build) -> Deployment {
    let deployment = Deployment::independent(release, 3);
    for server in &deployment.servers {
        execute(server, &["ACL", "SETUSER", "quorlock", "-publish", "-subscribe"]);
    }
    deployment
}

/// A server before Redis 7 rejects the rules, and then has an ordinary cluster.
fn with_shard_channels(release: &Build) -> Deployment {
    let deployment = Deployment::cluster(release);
    for server in &deployment.servers {
        let rules = ["ACL", "SETUSER", "quorlock", "+spublish", "+ssubscribe", "&quorlock:wake:*"];
        server.command(&rules).unwrap();
    }
    deployment
}

/// The releases whose tickets lie in the future if the machine has delayed each of a locker's
/// readings of the nodes' clocks. Their request has arrived only once its ticket's time has passed.
const SLOW_CLOCK_RELEASES: [&str; 7] =
    ["50c4c6b6", "72e01de1", "d312f0f5", "fbc79b1d", "6a8aa611", "ee6e2986", "e0d4d592"];

/// A probe with a label, by which it is found in a queue.
struct Client {
    label: String,
    /// Whether the client is one of the [`SLOW_CLOCK_RELEASES`].
    trusts_slow_clock_readings: bool,
    probe: Probe,
    /// A second probe of the same version, which reads the queue while the first one is blocked.
    observer: Probe,
}

impl Client {
    fn start(build: &Build, deployment: &Deployment) -> Self {
        let label = format!("{build}-{}", unique());
        let args = [&["--label".into(), label.clone()], &deployment.urls[..]].concat();
        let trusts_slow_clock_readings = SLOW_CLOCK_RELEASES.contains(&build.name);
        let probe = Probe::start(build, &args);
        let observer = Probe::start(build, &args);
        Self { label, trusts_slow_clock_readings, probe, observer }
    }

    /// Requests a lock on `resource`, and waits until the client's own version lists the request.
    fn join(&mut self, kind: &str, resource: &str) {
        self.probe.send(&format!("wait {}", lock(kind, resource)));
        eventually(|| {
            let reply = self.observer.request(&format!("waiters {resource}"));
            let waiters: Vec<Value> = serde_json::from_str(&reply).unwrap();
            let has_arrived = |waiter: &Value| {
                !self.trusts_slow_clock_readings || waiter["waited_secs"].as_f64().unwrap() > 0.0
            };
            let is_listed = waiters.iter().any(|it| it["label"] == *self.label && has_arrived(it));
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
    // An older multi-resource request stands aside after a second, so it must come last.
    ["multi", "exclusive", "shared", "exclusive", "multi"],
];

/// The versions alternate, so every handoff passes from one to the other.
fn waiters_are_served_in_arrival_order(deployment: &Deployment, builds: [&Build; 2]) {
    let mut clients = [0, 1, 0, 1, 0].map(|version| Client::start(builds[version], deployment));
    let lines = LINES.iter().map(|kinds| (kinds, true)).chain([(&LINES[0], false)]);
    for (kinds, has_hash_tag) in lines {
        repeat_if_stalled(|| {
            let resource = resource(has_hash_tag);
            let order = serve(&mut clients, kinds, &resource);
            assert_order(order.is_sorted(), (kinds, resource, builds[0].name, order));
        });
    }
}

/// The current build joins only the queue of slot 1, and the node copies its entry to that of slot 0.
fn waiters_for_two_slots_are_served_in_arrival_order(deployment: &Deployment, builds: [&Build; 2]) {
    let mut clients = [0, 1, 0, 1, 0].map(|version| Client::start(builds[version], deployment));
    for kinds in [
        ["exclusive", "slot", "slot", "slot", "slot"],
        ["shared", "slot", "exclusive", "slot", "slot"],
    ] {
        repeat_if_stalled(|| {
            let resource = resource(true);
            occupy(deployment, &resource.replace(":0", ":1"));
            let order = serve(&mut clients, &kinds, &resource);
            assert_order(order.is_sorted(), (kinds, resource, builds[0].name, order));
        });
    }
}

/// Locks `resource` on every node, without an expiry.
///
/// A waiter that reads a TTL late concludes that the key has changed, and tries that slot. Up to
/// 0.1.10, it leaves the other slots' queues meanwhile, so a later waiter can pass it.
fn occupy(deployment: &Deployment, resource: &str) {
    let (key, token) = (format!("locks/{resource}"), "a".repeat(40));
    // A sentinel and the other masters of a cluster reject the key.
    let is_stored = |server: &&Server| {
        execute(server, &["ACL", "SETUSER", "default", "allkeys"]);
        let answer = server.command(&["SET", &key, &token]).unwrap();
        execute(server, &["ACL", "SETUSER", "default", "resetkeys"]);
        !matches!(answer, Answer::Error(_))
    };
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

fn status_lists_the_waiters_of_both_versions(deployment: &Deployment, builds: [&Build; 2]) {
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
fn grant_reaches_a_paused_waiter(deployment: &Deployment, builds: [&Build; 2]) {
    let [mut holder, mut waiter] = builds.map(|build| Client::start(build, deployment));
    assert_granted(|| {
        let resource = resource(true);
        // An older holder serves the queue only if it has waited.
        waiter.probe.acquire(&lock("exclusive", &resource));
        holder.join("fenced-exclusive", &resource);
        waiter.probe.release();
        let before = holder.probe.expect_held().unwrap();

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
fn older_waiter_recalls_a_cached_lock() {
    for release in Build::releases(3) {
        for deployment in [Deployment::independent(release, 3), Deployment::cluster(release)] {
            let long = std::time::Duration::from_secs(3600);
            let builder = quorlock::Builder::new().nodes(&deployment.urls).key_prefix("locks/");
            let builder = builder.ttl(long).lease_cache(long).connect_timeout(long / 60);
            let locker = builder.node_timeout(long / 60).connect().unwrap();
            let (mut old, resource) = (Probe::start(release, &deployment.urls), resource(false));
            (0..2).for_each(|_| locker.lock(&resource).acquire().unwrap().release().unwrap());
            old.send(&format!("wait {}", lock("exclusive", &resource)));
            old.expect_held();
            let stats = locker.stats().unwrap();
            assert_eq!((stats.cache_hits, stats.cache_recalls), (1, 1));
        }
    }
}
