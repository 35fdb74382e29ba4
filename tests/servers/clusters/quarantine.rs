//! Replies that must not count after a failover.

use quorlock::{
    AcquireError, Builder, Fencing, Locker, NodeError, RestartGuard, internal::hash_slot::slot_of,
};
use test_support::{cluster::Cluster, eventually, ms, secs, unhurried};

/// Uses a TTL that no test outlasts.
fn builder(cluster: &Cluster) -> Builder {
    unhurried().node(cluster.url_by(&[1, 2])).ttl(secs(600))
}

fn is_quarantine(error: &AcquireError) -> bool {
    let (_, vote) = error.attempt().unwrap().votes().next().unwrap();
    matches!(vote.error(), Some(NodeError::Restarted { .. }))
}

/// Asserts that no kind of lock is granted in the slot of `name`.
fn assert_quarantined(locker: &Locker, name: &str) {
    let names = ["a", "b", "c", "d", "e", "f"].map(|suffix| format!("{{{name}}}{suffix}"));
    eventually("every kind reports the quarantine", || {
        let requests = [
            locker.lock(&names[0]),
            locker.lock(&names[1]).shared(),
            locker.lock(&names[2]).fencing(Fencing::Confirmed),
            locker.semaphore(&names[3], 2),
            locker.lock_all(&names[4..]),
        ];
        requests.into_iter().all(|request| is_quarantine(&request.try_acquire().unwrap_err()))
    });
}

fn assert_available(locker: &Locker, name: &str) {
    locker.lock(name).timeout(secs(30)).acquire().unwrap().release().unwrap();
}

/// Returns a builder with `always`, after `cluster` has run for longer than its quarantine.
fn strict_when_old(cluster: &Cluster) -> Builder {
    std::thread::sleep(secs(11));
    builder(cluster).restart_guard(RestartGuard::Always).ttl(secs(3))
}

#[test]
fn unused_cluster_is_dated_by_its_uptime() {
    let cluster = Cluster::start(3, &[]);
    let builder = strict_when_old(&cluster);
    for master in 0..3 {
        let (locker, name) = (builder.clone().connect().unwrap(), cluster.name_at(master));
        locker.lock(&name).try_acquire().unwrap().release().unwrap();
        assert_eq!(locker.stats().unwrap().nodes[0].stays_away, None);
        let daily = locker.lock(format!("{{{name}}}daily")).ttl(secs(86_400)).try_acquire();
        assert!(is_quarantine(&daily.unwrap_err()));
        locker.lock(&name).try_acquire().unwrap().release().unwrap();
    }
    assert_eq!(builder.inspect().unwrap().nodes[0].stays_away, None);
}

/// An old master without a marker may have taken the place of a dead one.
#[test]
fn unmarked_master_of_a_used_cluster_is_not_dated_by_its_uptime() {
    let cluster = Cluster::start(3, &[]);
    let name = cluster.name_at(0);
    assert_available(&builder(&cluster).connect().unwrap(), &name);
    let builder = strict_when_old(&cluster);
    for words in [&["FLUSHALL"][..], &["CONFIG", "RESETSTAT"]] {
        cluster.servers[0].command(words).unwrap();
    }
    assert!(is_quarantine(&builder.connect().unwrap().lock(&name).try_acquire().unwrap_err()));
}

#[test]
fn flushed_cluster_is_not_dated_by_its_uptime() {
    let cluster = Cluster::start(3, &[]);
    let builder = strict_when_old(&cluster);
    cluster.servers.iter().for_each(|server| drop(server.command(&["FLUSHALL"]).unwrap()));
    assert!(is_quarantine(&builder.connect().unwrap().lock("r").try_acquire().unwrap_err()));
}

#[test]
fn quarantined_waiter_reserves_no_other_resource() {
    let cluster = Cluster::start(3, &[0]);
    let [long, free] = ["long", "free"].map(|it| format!("{{{}}}{it}", cluster.name_at(0)));
    cluster.promote(3);
    let locker = builder(&cluster).ttl(secs(3)).connect().unwrap();
    assert!(is_quarantine(&locker.lock(&long).ttl(secs(3600)).try_acquire().unwrap_err()));
    assert_available(&locker, &free);
    let queued = locker.stats().unwrap().queued;
    let error = locker.lock_all([&long, &free]).timeout(secs(1)).acquire().unwrap_err();
    assert!(is_quarantine(&error), "{error}");
    assert_eq!(locker.stats().unwrap().queued, queued);
}

/// Covers fault S25.
#[test]
fn idle_client_notices_a_failback() {
    let cluster = Cluster::start(3, &[0]);
    let (locker, name) = (builder(&cluster).connect().unwrap(), cluster.name_at(0));
    assert_available(&locker, &name);
    cluster.promote(3);
    // The guarantees exclude a faster failback.
    std::thread::sleep(ms(500));
    cluster.promote(0);
    assert_quarantined(&locker, &name);
}

#[test]
fn redirection_to_a_promoted_replica_grants_nothing() {
    let cluster = Cluster::start(3, &[0]);
    let locker = builder(&cluster).node_timeout(secs(1)).connect().unwrap();
    let name = cluster.name_at(0);
    assert_available(&locker, &name);
    cluster.promote(3);
    // Without a new slot map, only the redirection names the new master. Redis 5 has no ACLs.
    let set_rule = |rule| {
        for server in &cluster.servers {
            server.command(&["ACL", "SETUSER", "default", rule]).unwrap();
        }
    };
    set_rule("-cluster");
    locker.lock(&name).try_acquire().unwrap_err();
    set_rule("+cluster");
    assert_quarantined(&builder(&cluster).connect().unwrap(), &name);
}

/// Covers fault S23.
#[test]
fn master_without_a_witness_cannot_extend() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.configure("cluster-node-timeout", "600000");
    let locker = builder(&cluster).node_timeout(secs(1)).connect().unwrap();
    let name = cluster.name_at(0);
    let guard = locker.lock(&name).timeout(secs(30)).acquire().unwrap();
    cluster.servers[1..].iter_mut().for_each(|server| server.kill().unwrap());
    // The last witness expires after five seconds.
    std::thread::sleep(secs(5));
    guard.extend(secs(600)).unwrap_err();
    locker.lock(&name).adopt(guard.token()).unwrap_err();
}

/// Covers fault S26.
#[test]
fn quarantine_follows_a_migrating_slot() {
    let cluster = Cluster::start(3, &[0]);
    let connect = || builder(&cluster).connect().unwrap();
    let (early, [name, other]) = (connect(), [0, 1].map(|master| cluster.name_at(master)));
    cluster.promote(3);
    for target in [1, 2] {
        cluster.move_slots(&[slot_of(name.as_bytes())], target);
        for locker in [&connect(), &early] {
            assert_quarantined(locker, &name);
            assert_available(locker, &other);
        }
    }
}

#[test]
fn quarantine_outlives_the_promoted_master() {
    let mut cluster = Cluster::start(3, &[0]);
    let [name, other] = [0, 1].map(|master| cluster.name_at(master));
    drop(builder(&cluster).connect().unwrap());
    cluster.promote(3);
    drop(builder(&cluster).connect().unwrap());
    cluster.servers[0].kill().unwrap();
    cluster.move_slots(&cluster.slots(3), 1);
    let locker = builder(&cluster).connect().unwrap();
    assert_quarantined(&locker, &name);
    assert_available(&locker, &other);
}

/// Unlike an extension, an adoption does not prove that the lock was held throughout.
#[test]
fn adoption_waits_for_the_whole_quarantine() {
    let cluster = Cluster::start(3, &[0]);
    let (locker, name) = (builder(&cluster).connect().unwrap(), cluster.name_at(0));
    let guard = locker.lock(&name).try_acquire().unwrap();
    cluster.promote(3);
    assert_quarantined(&locker, &name);
    eventually("extensions would count", || {
        locker.stats().unwrap().nodes[0].stays_away.is_some_and(|left| left < secs(605))
    });
    guard.extend(secs(600)).unwrap();
    assert!(is_quarantine(&locker.lock(&name).adopt(guard.token()).unwrap_err()));
}

#[test]
fn migrating_marker_does_not_restart_the_quarantine() {
    let cluster = Cluster::start(3, &[0]);
    let connect = || builder(&cluster).ttl(secs(1)).connect().unwrap();
    let name = cluster.name_at(0);
    assert_available(&connect(), &name);
    cluster.promote(3);
    assert_available(&connect(), &name);
    cluster.move_slots(&[cluster.marker_slot(3)], 1);
    drop(connect().lock(&name).try_acquire().unwrap());
}

#[test]
fn fencing_tokens_increase_across_a_failback() {
    let cluster = Cluster::start(3, &[0]);
    let locker = builder(&cluster).restart_guard(RestartGuard::Off).connect().unwrap();
    let name = cluster.name_at(0);
    let next_token = || {
        let request = locker.lock(&name).fencing(Fencing::Confirmed).timeout(secs(30));
        let guard = request.acquire().unwrap();
        let token = guard.fencing_token().unwrap();
        guard.release().unwrap();
        token
    };
    let (first, second) = (next_token(), next_token());
    cluster.promote(3);
    // Simulates that the second increment was not replicated.
    let counter = format!("{{{name}}}:fencing-counter");
    cluster.servers[3].command(&["HSET", &counter, "count", &first.get().to_string()]).unwrap();
    cluster.promote(0);
    assert!(first < second && second < next_token());
}

#[test]
fn minimum_hold_lengthens_the_quarantine_only_for_its_resource() {
    let cluster = Cluster::start(3, &[0]);
    let locker = builder(&cluster).connect().unwrap();
    let [held, other] = ["held", "other"].map(|it| format!("{{{}}}{it}", cluster.name_at(0)));
    let mut guard = locker.lock(&held).timeout(secs(30)).acquire().unwrap();
    guard.at_least(secs(7200)).unwrap();
    guard.release().unwrap();
    cluster.promote(3);
    let hours_left = |name: &str| {
        let mut hours = None;
        eventually("the quarantine is reported", || {
            let error = locker.lock(name).try_acquire().unwrap_err();
            let (_, vote) = error.attempt().unwrap().votes().next().unwrap();
            if let Some(NodeError::Restarted { stays_away }) = vote.error() {
                hours = Some((stays_away.as_secs() + 1800) / 3600);
            }
            hours.is_some()
        });
        hours
    };
    assert_eq!([hours_left(&held), hours_left(&other)], [Some(2), Some(0)]);
}
