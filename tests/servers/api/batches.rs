//! Batched releases and extensions on real servers.

use quorlock::{
    ExtendError, Fencing, LockGuard, Locker, ReleaseError,
    testing::{Server, Servers},
};
use test_support::{
    block_on, calls,
    cluster::Cluster,
    eventually,
    features::{ACL, REDIRECTION, lacks, own_release},
    is_ready, on_all, patient_shared, pttl, reset_calls, secs, size, unhurried,
};

const LOCKS: usize = 200;

fn hold_all(locker: &Locker) -> Vec<LockGuard> {
    let acquire = |number| locker.lock(format!("locks/{number}")).ttl(secs(60)).try_acquire_async();
    let acquires: Vec<_> = (0..LOCKS).map(acquire).collect();
    acquires.into_iter().map(|acquire| block_on(acquire).unwrap()).collect()
}

/// Returns requests that are granted but not polled, so that `close` releases their locks at once.
fn grant_all(locker: &Locker) -> Vec<impl Future + use<>> {
    let acquire = |number| locker.lock(format!("locks/{number}")).ttl(secs(60)).try_acquire_async();
    let acquires = (0..LOCKS).map(acquire).collect();
    eventually("all are granted", || {
        locker.stats().unwrap().acquired == u64::try_from(LOCKS).unwrap()
    });
    acquires
}

/// Extends all locks at once, and returns the indices and errors of those that fail.
fn extend_all(guards: &[LockGuard]) -> Vec<(usize, ExtendError)> {
    let extensions: Vec<_> = guards.iter().map(|guard| guard.extend_async(secs(600))).collect();
    let results = extensions.into_iter().map(block_on).enumerate();
    results.filter_map(|(index, result)| Some((index, result.err()?))).collect()
}

/// Releases all locks at once, and returns the indices and errors of those that fail.
fn release_all(guards: Vec<LockGuard>) -> Vec<(usize, ReleaseError)> {
    let releases: Vec<_> = guards.into_iter().map(LockGuard::release_async).collect();
    let results = releases.into_iter().map(block_on).enumerate();
    results.filter_map(|(index, result)| Some((index, result.err()?))).collect()
}

/// Connects as a user who has the permissions that every lock needs, and `rules`.
fn connect_as_user(server: &Server, rules: &str) -> Locker {
    let user = "ACL SETUSER u reset on >p ~locks/* +set +get +del +pexpire +eval +evalsha \
                +script|load +info +hello +client|getredir";
    let words: Vec<_> = user.split_whitespace().chain(rules.split_whitespace()).collect();
    on_all(std::slice::from_ref(server), &words);
    let url = server.tcp_url().replace("redis://", "redis://u:p@");
    unhurried().node(url).connect().unwrap()
}

#[test]
fn closing_releases_labelled_locks_in_a_few_calls_with_or_without_mget() {
    let server = Server::start().unwrap();
    if lacks(&server, REDIRECTION) {
        return;
    }
    for rules in ["+mget", ""] {
        drop(connect_as_user(&server, rules));
        let url = server.tcp_url().replace("redis://", "redis://u:p@");
        let locker = unhurried().node(url).label("me@here").connect().unwrap();
        let _grants = grant_all(&locker);
        reset_calls(std::slice::from_ref(&server));
        locker.close(secs(60)).unwrap();
        assert_eq!(size(&server), 0);
        let scripts = calls(&server, "evalsha") + calls(&server, "eval");
        assert!((4..=8).contains(&scripts), "{scripts} script calls");
    }
}

#[test]
fn lost_lock_and_key_of_another_type_fail_alone() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], REDIRECTION) {
        return;
    }
    let locker = patient_shared(servers.tcp_urls());
    eventually("some extensions share a batch", || {
        let guards = hold_all(&locker);
        eventually("all nodes have the locks", || servers.iter().all(|it| size(it) == 200));
        on_all(&servers, &["DEL", "locks/70", "locks/130"]);
        on_all(&servers, &["HSET", "locks/130", "field", "value"]);
        let errors = extend_all(&guards);
        let is_expected =
            matches!(errors[..], [(70, ExtendError::Lost(_)), (130, ExtendError::Lost(_))]);
        assert!(is_expected, "{errors:?}");
        eventually("the TTL is set", || servers.iter().all(|it| pttl(it, "locks/131") > 60_000));
        let failed: Vec<_> = release_all(guards).into_iter().map(|(index, _)| index).collect();
        assert_eq!(failed, [70, 130]);
        assert_eq!(locker.flush(secs(60)), 0);
        on_all(&servers, &["DEL", "locks/130"]);
        // A repair may have restored the deleted lock, but its release follows.
        assert!(servers.iter().all(|server| size(server) == 0));
        calls(&servers[0], "mget") > 0
    });
}

#[test]
fn key_that_the_acl_no_longer_allows_fails_alone() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    let locker = connect_as_user(&server, "+mget");
    let guards = hold_all(&locker);
    let allowed = (0..LOCKS).filter(|number| *number != 100).map(|it| format!("~locks/{it}"));
    let allowed: Vec<_> = allowed.collect();
    let words =
        ["ACL", "SETUSER", "u", "resetkeys"].into_iter().chain(allowed.iter().map(|it| &**it));
    on_all(std::slice::from_ref(&server), &words.collect::<Vec<_>>());
    let failed: Vec<_> = extend_all(&guards).into_iter().map(|(index, _)| index).collect();
    assert_eq!(failed, [100]);
    let failed: Vec<_> = release_all(guards).into_iter().map(|(index, _)| index).collect();
    assert_eq!(failed, [100]);
    assert_eq!(size(&server), 1);
}

#[test]
fn without_the_queue_compare_and_delete_replaces_batched_releases() {
    let servers = Servers::start(1).unwrap();
    let Some(command) = own_release(&servers[0]) else {
        return println!("skipped: this server knows neither DELEX nor DELIFEQ");
    };
    let locker = unhurried().nodes(servers.tcp_urls()).wait_queue(false).connect().unwrap();
    let _grants = grant_all(&locker);
    reset_calls(&servers);
    locker.close(secs(60)).unwrap();
    assert_eq!((calls(&servers[0], command), calls(&servers[0], "mget")), (200, 0));
}

#[test]
fn locks_in_different_slots_are_extended_and_released_together() {
    let cluster = Cluster::start(1, &[]);
    // The only master of a cluster can also be used as a plain node.
    let url = cluster.url_by(&[0]);
    for url in [url.replace("redis+cluster", "redis"), url] {
        let locker = unhurried().node(url).connect().unwrap();
        eventually("the node is ready", || is_ready(&locker));
        let guards = hold_all(&locker);
        assert!(extend_all(&guards).is_empty());
        assert!(release_all(guards).is_empty());
        assert_eq!(cluster.get("locks/0"), None);
    }
}

#[test]
fn fenced_locks_use_hincrby_only_if_the_user_may() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    let mut last = None;
    for (rule, increments) in [("", 0), ("+hincrby", 3), ("", 0)] {
        let rules = format!("+exists +hget +hmget +hset +time +pttl +@sortedset {rule}");
        let locker = connect_as_user(&server, &rules);
        assert_eq!(locker.stats().unwrap().nodes[0].missing_rights, Vec::<Box<str>>::new());
        // This follows the read of the flush marker, which the user's key pattern does not cover.
        locker.lock("locks/r").try_acquire().unwrap().release().unwrap();
        on_all(std::slice::from_ref(&server), &["ACL", "LOG", "RESET"]);
        reset_calls(std::slice::from_ref(&server));
        for _ in 0..3 {
            let guard = locker.lock("locks/r").fencing(Fencing::Confirmed).try_acquire().unwrap();
            assert!(guard.fencing_token() > last);
            last = guard.fencing_token();
            guard.release().unwrap();
        }
        assert_eq!(calls(&server, "hincrby"), increments);
        assert_eq!(format!("{:?}", server.command(&["ACL", "LOG"]).unwrap()), "Array([])");
    }
}
