//! A release and the current build that keep one lock saturated, as in a rolling upgrade.

use std::{
    sync::{
        Barrier, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::support::{Build, Deployment, Probe, execute, unique};

/// The number of times that the lock must pass from one version to the other. Counting each
/// version's turns would not do, because one lucky client can keep retaking the lock.
const CHANGES: usize = 20;

/// The number of turns in all within which those changes must happen.
const TURNS_MAX: usize = 900;

/// Runs clients of both versions in a loop, until the lock has changed sides [`CHANGES`] times.
fn assert_both_get_turns(
    release: &Build,
    deployment: &Deployment,
    clients: [usize; 2],
    (kind, resource): (&str, &str),
) {
    let lock = format!("{kind} {resource}");
    let (holders, ready) = (AtomicUsize::new(0), Barrier::new(clients.iter().sum()));
    let (turns, tokens) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let changes = |turns: &[usize]| turns.windows(2).filter(|pair| pair[0] != pair[1]).count();
    let is_over = |turns: &[usize]| changes(turns) >= CHANGES || turns.len() >= TURNS_MAX;
    let run = |version: usize, mut probe: Probe| {
        if version == 0 && release.format == 2 && deployment.urls[0].contains("+cluster") {
            start_tracking(release, deployment, kind, &mut probe);
        }
        ready.wait();
        while !is_over(&turns.lock().unwrap()) {
            let token = probe.acquire(&lock);
            let others = holders.fetch_add(1, SeqCst);
            tokens.lock().unwrap().extend(token);
            turns.lock().unwrap().push(version);
            thread::sleep(Duration::from_millis(5));
            holders.fetch_sub(1, SeqCst);
            probe.release();
            assert_eq!(others, 0, "{kind}: two clients held the lock");
        }
    };
    let builds = [release, Build::current()];
    let versions = (0..2).flat_map(|version| vec![version; clients[version]]);
    let probes: Vec<_> =
        versions.map(|it| (it, Probe::start(builds[it], &deployment.urls))).collect();
    thread::scope(|scope| {
        for (version, probe) in probes {
            scope.spawn(move || run(version, probe));
        }
    });
    let (turns, tokens) = (turns.into_inner().unwrap(), tokens.into_inner().unwrap());
    let old = turns.iter().filter(|version| **version == 0).count();
    let (changes, new) = (changes(&turns), turns.len() - old);
    let summary = format!(
        "{kind}, {clients:?} clients of {release} and current: {changes} changes, {old} and {new} turns"
    );
    println!("{summary}");
    assert!(changes >= CHANGES, "{summary}");
    assert!(tokens.is_sorted_by(|a, b| a < b), "{release}: tokens do not rise: {tokens:?}");
}

/// Makes `probe` wait once, which turns on key tracking in the mode that locks of `kind` need.
///
/// A format 2 client sends that command to every master of a cluster. It ignores an invalidation
/// that arrives before the last master has replied, and then sleeps for five seconds. Later
/// versions deliver replies and invalidations in order.
fn start_tracking(release: &Build, deployment: &Deployment, kind: &str, probe: &mut Probe) {
    let lock = format!("{kind} {{{}}}", unique());
    let mut holder = Probe::start(release, &deployment.urls);
    holder.acquire(&lock);
    let reply = probe.request(&format!("brief {lock}"));
    assert!(reply.contains("deadline"), "{release}: {reply}");
}

/// Covers the start and the end of an upgrade, when one version has a single client.
fn assert_turns_throughout_an_upgrade(deploy: impl Fn(&Build) -> Deployment) {
    for release in Build::releases(2) {
        let deployment = deploy(release);
        for clients in [[4, 1], [1, 1], [1, 4]] {
            // In a cluster, only a fenced lock needs a hash tag.
            let (plain, tagged) = (format!("{}job", unique()), format!("{{{}}}job", unique()));
            for lock in [("exclusive", &*plain), ("fenced-exclusive", &*tagged)] {
                assert_both_get_turns(release, &deployment, clients, lock);
            }
        }
    }
}

#[test]
fn both_versions_get_turns_under_the_old_acl() {
    assert_turns_throughout_an_upgrade(|release| Deployment::independent(release, 3));
}

#[test]
fn both_versions_get_turns_with_pubsub() {
    assert_turns_throughout_an_upgrade(|release| {
        let deployment = Deployment::independent(release, 3);
        for server in &deployment.servers {
            let rules = ["&quorlock:wake:*", "+publish", "+subscribe"];
            execute(server, &[&["ACL", "SETUSER", "quorlock"], &rules[..]].concat());
        }
        deployment
    });
}

#[test]
fn both_versions_get_turns_with_sentinel() {
    assert_turns_throughout_an_upgrade(Deployment::sentinel);
}

#[test]
fn both_versions_get_turns_in_a_cluster() {
    assert_turns_throughout_an_upgrade(Deployment::cluster);
}

#[test]
fn release_that_keeps_retaking_a_lock_lets_a_waiter_in() {
    for release in Build::releases(2) {
        for deployment in [Deployment::independent(release, 3), Deployment::cluster(release)] {
            let [mut old, mut new] =
                [release, Build::current()].map(|build| Probe::start(build, &deployment.urls));
            let resource = unique();
            old.expect(&format!("loop {resource}"), "ok");
            for _ in 0..5 {
                new.acquire(&format!("exclusive {resource}"));
                new.release();
                thread::sleep(Duration::from_millis(100));
            }
        }
    }
}
