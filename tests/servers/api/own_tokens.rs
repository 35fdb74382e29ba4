//! A locker releases or adopts the token of one of its own guards.

use quorlock::{
    ExtendError, Fencing, KeepAlive, LockGuard, LostReason, ReleaseError, ShardedLocker, Token,
    testing::Servers,
};
use test_support::{block_on, eventually, patient, patient_shared, pttl, secs};

#[track_caller]
fn assert_ended(guard: LockGuard) {
    assert_eq!(guard.lost_signal().reason(), Some(LostReason::Released));
    assert!(!guard.is_valid());
    assert!(matches!(guard.extend(secs(60)), Err(ExtendError::Expired)));
    assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
}

#[test]
fn release_by_token_ends_a_guard_of_every_kind() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    for request in [
        locker.lock("plain"),
        locker.lock("read").shared(),
        locker.semaphore("permit", 1),
        locker.slots("slot", 1),
        locker.lock_all(["a", "b"]),
    ] {
        let request = request.ttl(secs(600));
        let guard = request.clone().acquire().unwrap();
        let waiter = request.clone().acquire_async();
        request.release(guard.token()).unwrap();
        assert!(!guard.is_valid());
        let next = block_on(waiter).unwrap();
        assert_ended(guard);
        next.release().unwrap();
    }
    assert_eq!(locker.stats().unwrap().lost, 0);
}

#[test]
fn release_by_token_ends_only_that_reader_of_a_group() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let read = || locker.lock("r").shared().ttl(secs(600));
    for guard in [(); 4].map(|()| read().acquire().unwrap()) {
        assert!(guard.is_valid());
        read().release(guard.token()).unwrap();
        assert_ended(guard);
    }
    drop(locker.lock("r").acquire().unwrap());
}

#[test]
fn release_of_one_resource_by_token_ends_the_guard_of_all() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock_all(["a", "b"]).acquire().unwrap();
    locker.lock("b").release(guard.token()).unwrap();
    assert_ended(guard);
    assert_eq!(servers[0].get("a").unwrap(), None);
}

#[test]
fn release_that_cannot_match_leaves_the_guard_valid() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("r").shared().ttl(secs(600)).acquire().unwrap();
    locker.lock("r").shared().release(&Token::NONE).unwrap_err();
    locker.lock("other").shared().release(guard.token()).unwrap_err();
    locker.lock("r").release(guard.token()).unwrap_err();
    assert!(guard.is_valid());
    guard.release().unwrap();
}

#[test]
fn sharded_locker_ends_its_guard() {
    let servers = Servers::start(1).unwrap();
    let locker = ShardedLocker::builder().group("a", servers.patient_urls()).connect().unwrap();
    let guard = locker.lock("r").acquire().unwrap();
    locker.lock("r").release(guard.token()).unwrap();
    assert_ended(guard);
}

#[test]
fn guards_of_one_token_end_together() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let local = patient(&servers);
    for released in [0, 1] {
        let first = locker.lock("r").acquire().unwrap();
        let mut guards = vec![locker.lock("r").adopt(first.token()).unwrap(), first];
        guards.remove(released).release().unwrap();
        assert_ended(guards.remove(0));

        let first = local.lock("local").acquire().unwrap();
        let mut guards = vec![local.lock("local").adopt(first.token()).unwrap(), first];
        guards.remove(released).release().unwrap();
        assert!(!guards[0].is_valid());
    }
}

/// Defines a test for each locker, because their guards have no common trait.
macro_rules! for_both_lockers {
    ($name:ident, |$locker:ident| $body:block) => {
        for_both_lockers!($name, |$locker, servers| $body);
    };
    ($name:ident, |$locker:ident, $servers:ident| $body:block) => {
        mod $name {
            use super::*;

            #[test]
            fn shared() {
                let $servers = Servers::start(3).unwrap();
                let $locker = patient_shared($servers.tcp_urls());
                $body
            }

            #[test]
            fn local() {
                let $servers = Servers::start(3).unwrap();
                let $locker = patient(&$servers);
                $body
            }
        }
    };
}

for_both_lockers!(shortening_limits_the_other_guard, |locker| {
    let _readers =
        [(); 2].map(|()| locker.lock("group").shared().ttl(secs(900)).acquire().unwrap());
    for request in [
        locker.lock("plain"),
        locker.lock("read").shared(),
        locker.lock("group").shared(),
        locker.semaphore("permit", 2),
        locker.lock_all(["a", "b"]),
    ] {
        let first = request.clone().ttl(secs(900)).acquire().unwrap();
        let second = request.ttl(secs(600)).adopt(first.token()).unwrap();
        assert!(first.validity() <= secs(600), "{first:?}");
        second.extend(secs(300)).unwrap();
        assert!(first.validity() <= secs(300), "{first:?}");
        first.extend(secs(100)).unwrap();
        assert!(second.validity() <= secs(100), "{second:?}");
        assert!(second.extend(secs(900)).unwrap() > secs(600));
        first.release().unwrap();
    }
});

for_both_lockers!(downgrade_ends_the_other_guard, |locker| {
    let request = || locker.lock("r").ttl(secs(600));
    let first = request().acquire().unwrap();
    let mut second = request().adopt(first.token()).unwrap();
    second.downgrade(secs(600)).unwrap();
    assert!(!first.is_valid());
    drop(first);
    second.release().unwrap();
});

for_both_lockers!(adoption_as_a_reader_ends_the_exclusive_guard, |locker| {
    let request = || locker.lock("r").ttl(secs(600));
    let first = request().acquire().unwrap();
    let second = request().shared().adopt(first.token()).unwrap();
    assert!(!first.is_valid());
    drop(first);
    second.release().unwrap();
});

for_both_lockers!(adoption_that_weakens_nothing_leaves_the_guard, |locker| {
    let first = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    locker.lock("other").shared().adopt(first.token()).unwrap_err();
    locker.semaphore("r", 2).adopt(first.token()).unwrap_err();
    let second = locker.lock("r").ttl(secs(900)).adopt(first.token()).unwrap();
    second.extend(secs(700)).unwrap();
    second.into_token();
    assert!(first.validity() > secs(300));
    first.extend(secs(600)).unwrap();
    first.release().unwrap();
});

for_both_lockers!(ended_guard_leaves_the_longer_minimum_hold, |locker, servers| {
    for (round, holds) in [[900, 900], [900, 0], [900, 50], [50, 900]].into_iter().enumerate() {
        let name = |kind| format!("{kind}-{round}");
        for request in [
            locker.lock(name("plain")),
            locker.lock(name("fenced")).fencing(Fencing::Confirmed),
            locker.lock(name("read")).shared(),
            locker.semaphore(name("permit"), 2),
            locker.slots(name("slot"), 1),
            locker.lock_all([name("a"), name("b")]),
        ] {
            let request = request.ttl(secs(100));
            let mut first = request.clone().acquire().unwrap();
            let mut second = request.adopt(first.token()).unwrap();
            let keys: Vec<_> = first.resources().map(|it| it.escape_ascii().to_string()).collect();
            second.at_least(secs(holds[0])).unwrap();
            first.at_least(secs(holds[1])).unwrap();
            second.release().unwrap();
            first.release().unwrap();
            assert_eq!(locker.flush(secs(60)), 0);
            for (server, key) in servers.iter().zip(keys.iter().cycle()) {
                assert!(pttl(server, key) > 600_000, "{key}");
            }
        }
    }
});

#[test]
fn release_by_token_leaves_the_hold_of_other_resources() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let mut guard = locker.lock_all(["a", "b"]).ttl(secs(100)).acquire().unwrap();
    guard.at_least(secs(900)).unwrap();
    locker.lock("a").release(guard.token()).unwrap();
    drop(guard);
    assert_eq!(locker.flush(secs(60)), 0);
    for server in servers.iter() {
        assert_eq!(server.get("a").unwrap(), None);
        assert!(pttl(server, "b") > 600_000);
    }
}

#[test]
fn ended_member_of_a_group_leaves_the_minimum_hold() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let read = || locker.lock("r").shared().ttl(secs(100));
    let [lone, member, other] = [(); 3].map(|()| read().acquire().unwrap());
    let mut second = read().adopt(member.token()).unwrap();
    second.at_least(secs(900)).unwrap();
    drop((second, member, lone, other));
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(pttl(&servers[0], "r") > 600_000);
}

#[test]
fn shortened_guard_is_lost_before_the_next_holder() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let first = locker.lock("r").ttl(secs(600)).without_keep_alive().acquire().unwrap();
    locker.lock("r").ttl(secs(2)).adopt(first.token()).unwrap().into_token();
    let _next = patient(&servers).lock("r").timeout(secs(60)).acquire().unwrap();
    assert!(!first.is_valid());
    assert_eq!(first.lost_signal().wait(), LostReason::Expired);
}

#[test]
fn keep_alive_restores_a_shortened_guard() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let first = locker.lock("r").ttl(secs(600)).keep_alive(KeepAlive::default()).acquire().unwrap();
    let _second = locker.lock("r").ttl(secs(6)).adopt(first.token()).unwrap();
    eventually("the lock is extended", || {
        first.extended_ago().is_some() && first.validity() > secs(300)
    });
}

#[test]
fn late_node_does_not_undo_a_later_extension() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let first = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    eventually("the node has the lock", || servers[2].get("r").unwrap().is_some());
    servers[2].pause().unwrap();
    let _second = locker.lock("r").ttl(secs(100)).adopt(first.token()).unwrap();
    first.extend(secs(600)).unwrap();
    servers[2].resume().unwrap();
    drop(locker.lock("other").acquire().unwrap());
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(first.validity() > secs(300));
}

#[test]
fn release_fails_an_adoption_in_progress() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let first = locker.lock("r").ttl(secs(300)).acquire().unwrap();
    // The server must know the script, or the adoption would be repeated after the release.
    first.extend(secs(300)).unwrap();
    servers[0].pause().unwrap();
    let adoption = locker.lock("r").ttl(secs(600)).adopt_async(first.token());
    let release = first.release_async();
    servers[0].resume().unwrap();
    block_on(release).unwrap();
    assert!(!block_on(adoption).is_ok_and(|second| second.is_valid()));
}
