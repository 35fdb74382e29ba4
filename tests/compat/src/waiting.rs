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

/// The number of turns that each version must get.
const TURNS: usize = 15;

/// The number of turns in all after which a version that lacks its own counts as starved.
const TOTAL_MAX: usize = 60 * TURNS;

/// Runs clients of both versions in a loop, until each version has had [`TURNS`] turns.
fn assert_both_get_turns(
    release: &Build,
    deployment: &Deployment,
    clients: [usize; 2],
    kind: &str,
) {
    let lock = format!("{kind} {{{}}}job", unique());
    let (holders, ready) = (AtomicUsize::new(0), Barrier::new(clients.iter().sum()));
    let (turns, tokens) = (Mutex::new([0; 2]), Mutex::new(Vec::new()));
    let is_over = |turns: [usize; 2]| {
        turns.iter().all(|count| *count >= TURNS) || turns.iter().sum::<usize>() >= TOTAL_MAX
    };
    let run = |version: usize, mut probe: Probe| {
        ready.wait();
        while !is_over(*turns.lock().unwrap()) {
            let token = probe.acquire(&lock);
            let others = holders.fetch_add(1, SeqCst);
            tokens.lock().unwrap().extend(token);
            turns.lock().unwrap()[version] += 1;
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
    let ([old, new], tokens) = (turns.into_inner().unwrap(), tokens.into_inner().unwrap());
    let summary = format!("{kind}, {clients:?} clients: {release} had {old} turns, current {new}");
    println!("{summary}");
    assert!(old >= TURNS && new >= TURNS, "{summary}");
    assert!(tokens.is_sorted_by(|a, b| a < b), "{release}: tokens do not rise: {tokens:?}");
}

/// Covers the start and the end of an upgrade, when one version has a single client.
fn assert_turns_throughout_an_upgrade(deploy: impl Fn(&Build) -> Deployment) {
    for release in Build::releases(2) {
        let deployment = deploy(release);
        for clients in [[4, 1], [1, 4]] {
            for kind in ["exclusive", "fenced-exclusive"] {
                assert_both_get_turns(release, &deployment, clients, kind);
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
