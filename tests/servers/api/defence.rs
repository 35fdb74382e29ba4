//! With default settings, a guard keeps others out until its work has stopped.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Builder, Fencing, LockGuard, LockRequest, Locker, LostReason, LostSignal,
    ReleaseError, ShardedLocker,
    testing::{Server, Servers},
};
use test_support::{
    all_have, block_on, default_label, eventually,
    features::{REDIRECTION, lacks},
    info, is_ready, labelled, ms, on_all, proxies,
    proxy::{Plan, Proxy},
    secs,
    stalls::{assert_order, repeat_if_stalled},
    values,
};

/// The time that a holder needs to stop. It is several times what a waiter grants a write-back.
pub(super) const STOP_TIME: Duration = ms(500);

/// A TTL that a test can outlast, and that keep-alive can maintain on a busy machine.
pub(super) const SHORT_TTL: Duration = secs(3);

/// Returns a builder that differs from the defaults only in the timeouts of its nodes.
pub(super) fn builder(servers: &Servers) -> Builder {
    Builder::new().nodes(servers.patient_urls())
}

pub(super) fn connect(servers: &Servers) -> Locker {
    let locker = builder(servers).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

/// Starts two groups of one server, and returns their locker and one resource of each group.
pub(super) fn sharded() -> ([Servers; 2], ShardedLocker, [String; 2]) {
    let groups = [(); 2].map(|()| Servers::start(1).unwrap());
    let builder = ShardedLocker::builder().group("a", groups[0].patient_urls());
    let locker = builder.group("b", groups[1].patient_urls()).connect().unwrap();
    let names = ["a", "b"].map(|group| {
        let mut names = (0..100).map(|number| format!("r{number}"));
        names.find(|name| locker.group_of(name) == group).unwrap()
    });
    (groups, locker, names)
}

pub(super) fn is_kept_out(request: LockRequest<'_, Locker>) -> bool {
    request.try_acquire().is_err_and(|error| error.is_contended())
}

/// Waits until every server reports the changes of `keys` keys to a watch.
pub(super) fn await_watches(servers: &Servers, keys: usize) {
    eventually("all are watched", || {
        servers.iter().all(|server| test_support::tracked_names(server) >= keys)
    });
}

#[test]
fn work_may_outlast_the_ttl() {
    let servers = Servers::start(3).unwrap();
    let rival = connect(&servers);
    let explicit = connect(&servers).lock("explicit").ttl(SHORT_TTL).acquire().unwrap();
    let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
    let result = locker.lock("r").acquire().unwrap().run_blocking(|_| {
        thread::sleep(SHORT_TTL + STOP_TIME);
        [is_kept_out(rival.lock("r")), is_kept_out(rival.lock("explicit"))]
    });
    assert_eq!(result, Ok([true, true]));
    explicit.release().unwrap();
}

#[test]
fn work_may_outlast_the_ttl_in_every_shard() {
    let (groups, locker, names) = sharded();
    let guards = names.each_ref().map(|name| locker.lock(name).ttl(SHORT_TTL).acquire().unwrap());
    thread::sleep(SHORT_TTL + STOP_TIME);
    for ((servers, name), guard) in groups.iter().zip(&names).zip(guards) {
        assert_eq!(guard.run_blocking(|_| is_kept_out(connect(servers).lock(name))), Ok(true));
    }
}

/// Asserts that the lock of `request` expires under its guard, without any extension.
fn assert_fixed_lease(locker: &Locker, request: LockRequest<'_, Locker>) {
    let guard = request.ttl(secs(1)).acquire().unwrap();
    let reason = guard.lost_signal().wait_until(Instant::now() + secs(20));
    assert_eq!(reason, Some(LostReason::Expired));
    assert_eq!(locker.stats().unwrap().extended, 0);
    locker.lock(guard.resource()).acquire().unwrap().release().unwrap();
}

#[test]
fn request_opts_out_of_keep_alive() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    assert_fixed_lease(&locker, locker.lock("r").without_keep_alive());
}

#[test]
fn builder_opts_out_of_keep_alive() {
    let servers = Servers::start(1).unwrap();
    let locker = builder(&servers).without_keep_alive().connect().unwrap();
    assert_fixed_lease(&locker, locker.lock("r"));
}

#[cfg(feature = "serde")]
#[test]
fn settings_opt_out_of_keep_alive() {
    let servers = Servers::start(1).unwrap();
    let text = format!("nodes = {:?}\nkeep_alive = false", servers.patient_urls());
    let settings: quorlock::Settings = toml::from_str(&text).unwrap();
    let locker = Builder::from(settings).connect().unwrap();
    assert_fixed_lease(&locker, locker.lock("r"));
}

#[test]
fn locks_name_their_host_and_process_unless_the_label_is_empty() {
    let (groups, sharded, names) = sharded();
    let servers = &groups[0];
    let value = |key: &str| servers[0].get(key).unwrap().unwrap();
    let guard = sharded.lock(&names[0]).acquire().unwrap();
    assert_eq!(value(&names[0]), format!("{} {}", guard.token(), default_label()));
    let guard = connect(servers).lock("shared").acquire().unwrap();
    assert_eq!(value("shared"), labelled(guard.token()));
    let guard =
        builder(servers).ttl(SHORT_TTL).connect_local().unwrap().lock("local").acquire().unwrap();
    assert_eq!(value("local"), labelled(guard.token()));
    let guard = builder(servers).label("").connect().unwrap().lock("bare").acquire().unwrap();
    assert_eq!(value("bare"), guard.token().as_str());
}

#[test]
fn default_wait_outlasts_the_lock_of_a_crashed_holder() {
    let servers = Servers::start(1).unwrap();
    // The key outlives the default TTL, as a quarantine after a failover does.
    on_all(&servers, &["SET", "r", "crashed", "PX", "17000"]);
    connect(&servers).lock("r").acquire().unwrap().release().unwrap();
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_default_wait_ends_after_45_seconds() {
    let servers = Servers::start(1).unwrap();
    let _guard = connect(&servers).lock("r").acquire().unwrap();
    let rival = connect(&servers);
    let started = Instant::now();
    assert!(rival.lock("r").acquire().unwrap_err().is_contended());
    assert!((secs(44)..secs(75)).contains(&started.elapsed()), "{:?}", started.elapsed());
}

/// The keys of [`hold_every_kind`], besides those of its slots.
const KEYS: [&str; 9] =
    ["plain", "confirmed", "one-trip", "a", "b", "written", "read", "permit", "adopted"];

/// Acquires locks of every kind, so that none of [`rival_requests`] can succeed. Returns the guards
/// and their keys.
pub(super) fn hold_every_kind(locker: &Locker) -> (Vec<LockGuard>, Vec<String>) {
    let requests = [
        locker.lock("plain"),
        locker.lock("confirmed").fencing(Fencing::Confirmed),
        locker.lock("one-trip").fencing(Fencing::OneRoundTrip),
        locker.lock_all(["a", "b"]),
        locker.lock("written"),
        locker.lock("read").shared(),
        locker.lock("read").shared(),
        locker.semaphore("permit", 2),
        locker.semaphore("permit", 2),
    ];
    let mut guards = Vec::from(requests.map(|request| request.acquire().unwrap()));
    let mut keys = Vec::from(KEYS.map(String::from));
    for _ in 0..2 {
        let guard = locker.slots("slot", 2).acquire().unwrap();
        keys.push(String::from_utf8(guard.resource().into()).unwrap());
        guards.push(guard);
    }
    let token = locker.lock("adopted").acquire().unwrap().into_token();
    locker.flush(secs(10));
    guards.push(locker.lock("adopted").adopt(&token).unwrap());
    (guards, keys)
}

pub(super) fn rival_requests(locker: &Locker) -> [LockRequest<'static, Locker>; 9] {
    [
        locker.lock("plain"),
        locker.lock("confirmed").fencing(Fencing::Confirmed),
        locker.lock("one-trip").fencing(Fencing::OneRoundTrip),
        locker.lock_all(["a", "b"]),
        locker.lock("written").shared(),
        locker.lock("read"),
        locker.semaphore("permit", 2),
        locker.slots("slot", 2),
        locker.lock("adopted"),
    ]
}

/// Lets `remove` take the keys of every lock kind from each of `count` servers. Asserts that the
/// holders are told to stop, and that their rivals get the locks only once they have.
fn assert_defended(count: usize, remove: fn(&Server, &[String])) {
    repeat_if_stalled(|| {
        let servers = Servers::start(count).unwrap();
        if lacks(&servers[0], REDIRECTION) {
            return;
        }
        let [holder, rival, newcomer] = [(); 3].map(|()| connect(&servers));
        let (guards, keys) = hold_every_kind(&holder);
        await_watches(&servers, keys.len());
        let waiters = rival_requests(&rival).map(LockRequest::acquire_async);
        eventually("all are refused", || rival.stats().unwrap().contended >= 9);
        thread::sleep(STOP_TIME);

        servers.iter().for_each(|server| remove(server, &keys));
        for guard in &guards {
            assert_eq!(guard.lost_signal().wait(), LostReason::Refused, "{guard:?}");
        }
        thread::sleep(STOP_TIME);
        let overlaps = rival.stats().unwrap().acquired;
        assert_order(overlaps == 0, overlaps);
        let kept_out = rival_requests(&newcomer).map(is_kept_out);
        assert_order(kept_out == [true; 9], kept_out);

        let tokens: Vec<_> = guards.iter().map(|guard| guard.token().to_string()).collect();
        for guard in guards {
            assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
        }
        assert_eq!(holder.flush(secs(60)), 0);
        for value in keys.iter().flat_map(|key| values(&servers, key)).flatten() {
            assert!(!tokens.iter().any(|token| value.contains(token)), "{value}");
        }
        for waiter in waiters {
            block_on(waiter).unwrap().release().unwrap();
        }
    });
}

fn flush(server: &Server, _: &[String]) {
    server.command(&["FLUSHALL"]).unwrap();
}

fn delete(server: &Server, keys: &[String]) {
    keys.iter().for_each(|key| server.take_away(key).unwrap());
}

#[test]
fn holders_keep_waiters_out_after_a_flush_of_one_node() {
    assert_defended(1, flush);
}

#[test]
fn holders_keep_waiters_out_after_a_flush_of_three_nodes() {
    assert_defended(3, flush);
}

#[test]
fn holders_keep_waiters_out_after_a_deletion_on_one_node() {
    assert_defended(1, delete);
}

#[test]
fn holders_keep_waiters_out_after_a_deletion_on_three_nodes() {
    assert_defended(3, delete);
}

#[test]
fn term_keeps_other_candidates_out_after_a_flush() {
    repeat_if_stalled(|| {
        let servers = Servers::start(1).unwrap();
        if lacks(&servers[0], REDIRECTION) {
            return;
        }
        let leader = connect(&servers).lock("r").campaign().unwrap();
        let term = leader.elected(secs(60)).unwrap();
        await_watches(&servers, 1);
        let rival = connect(&servers).lock("r").campaign().unwrap();
        all_have(&servers, "r:wait-queue");
        let written = servers[0].get("r").unwrap();

        on_all(&servers, &["FLUSHALL"]);
        assert_eq!(term.lost_signal().wait(), LostReason::Refused);
        let clone = term.clone();
        drop(term);
        thread::sleep(STOP_TIME);
        let leaders = [leader.is_leader(), rival.is_leader()];
        assert_order(leaders == [false, false], leaders);
        let marked = written.map(|value| value.replacen(' ', " was lost ", 1));
        assert_eq!(servers[0].get("r").unwrap(), marked);

        drop((clone, leader));
        rival.elected(secs(60)).unwrap();
    });
}

type Work<'a> = &'a dyn Fn(LostSignal) -> u8;
type Runner = fn(LockGuard, Work<'_>) -> Result<u8, LostReason>;

/// Functions that do some work under a guard, with `run` and with `run_blocking`.
const RUNNERS: [Runner; 2] = [
    |guard, work| {
        let lost = guard.lost_signal();
        block_on(guard.run(async { work(lost) }))
    },
    |guard, work| guard.run_blocking(work),
];

#[test]
fn run_fails_if_only_the_release_shows_the_loss() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    for run in RUNNERS {
        // On a busy machine, the work may last until the watch reports the loss.
        eventually("the work ends unaware", || {
            let lost_before = locker.stats().unwrap().lost;
            let result = run(locker.lock("r").acquire().unwrap(), &|_| {
                servers.take_away("r").unwrap();
                7
            });
            assert_eq!(result, Err(LostReason::Refused));
            locker.stats().unwrap().lost == lost_before
        });
    }
}

#[test]
fn run_succeeds_if_the_release_is_unconfirmed() {
    let servers = Servers::start(1).unwrap();
    for run in RUNNERS {
        let builder = Builder::new().nodes(servers.tcp_urls()).node_timeout(secs(1));
        let locker = builder.connect().unwrap();
        let result = run(locker.lock("r").acquire().unwrap(), &|lost| {
            servers[0].pause().unwrap();
            assert!(!lost.is_lost());
            7
        });
        assert_eq!(result, Ok(7));
        assert_eq!(locker.flush(ms(10)), 1);
        servers[0].resume().unwrap();
    }
}

/// The holder's link is slow, so an adoption would overtake the release of the written-back keys.
#[test]
fn lost_lock_cannot_be_passed_on() {
    for count in [1, 3] {
        let servers = Servers::start(count).unwrap();
        if lacks(&servers[0], REDIRECTION) {
            return;
        }
        let proxies = proxies(&servers);
        let urls = proxies.iter().map(Proxy::url);
        let holder = Builder::new().nodes(urls).node_timeout(secs(10)).connect().unwrap();
        let heir = connect(&servers);
        eventually("all are connected", || is_ready(&holder));
        let guard = holder.lock("r").acquire().unwrap();
        await_watches(&servers, 1);
        servers.iter().for_each(|server| _ = server.command(&["DEL", "r"]).unwrap());
        let reason = guard.lost_signal().wait_until(Instant::now() + secs(20));
        assert_eq!(reason, Some(LostReason::Refused));
        let keys = || servers.iter().filter_map(|server| server.get("r").unwrap()).count();
        eventually("the keys are written back", || keys() == count);

        proxies.iter().for_each(|proxy| proxy.set_live(Plan::delay(STOP_TIME)));
        let adoption = heir.lock("r").adopt(&guard.into_token());
        assert!(matches!(adoption, Err(AcquireError::NotHeld(_))), "{adoption:?}");
        eventually("the keys are released", || keys() == 0);
    }
}

#[test]
fn token_of_a_lost_guard_cannot_be_adopted() {
    let kinds: [fn(&Locker) -> LockRequest<'static, Locker>; 5] = [
        |locker| locker.lock("r"),
        |locker| locker.lock("r").fencing(Fencing::Confirmed),
        |locker| locker.lock_all(["r", "s"]),
        |locker| locker.lock("r").shared(),
        |locker| locker.semaphore("r", 2),
    ];
    for count in [1, 3] {
        let servers = Servers::start(count).unwrap();
        if lacks(&servers[0], REDIRECTION) {
            return;
        }
        let [holder, heir] = [(); 2].map(|()| connect(&servers));
        for request in kinds {
            let guard = request(&holder).acquire().unwrap();
            let token = *guard.token();
            all_have(&servers, "r");
            // On three nodes, the first key is written back before the lock is lost.
            for server in servers.iter().take(count / 2 + 1) {
                server.take_away("r").unwrap();
                all_have(&servers, "r");
            }
            assert_eq!(guard.lost_signal().wait(), LostReason::Refused);
            for locker in [&holder, &heir] {
                let adoption = request(locker).adopt(&token);
                assert!(matches!(adoption, Err(AcquireError::NotHeld(_))), "{adoption:?}");
            }
            assert!(is_kept_out(heir.lock("r")));
            drop(guard);
            eventually("it is released", || values(&servers, "r").iter().all(Option::is_none));
        }
    }
}

#[test]
fn multi_resource_lock_keeps_the_keys_that_no_other_client_has_taken() {
    for take in [["SET", "a", "theirs"], ["LPUSH", "a", "theirs"]] {
        let servers = Servers::start(1).unwrap();
        if lacks(&servers[0], REDIRECTION) {
            return;
        }
        let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
        let guard = locker.lock_all(["a", "b"]).acquire().unwrap();
        let script = "redis.call('DEL', unpack(KEYS)) redis.call(unpack(ARGV))";
        on_all(&servers, &[&["EVAL", script, "2", "a", "b"][..], &take].concat());
        let result = guard.run_blocking(|lost| {
            lost.wait();
            all_have(&servers, "b");
            let is_kept = || info(&servers[0], "stats").contains("expired_keys:0");
            thread::sleep(SHORT_TTL + STOP_TIME);
            assert!(is_kept(), "the key should last as long as the work");
        });
        assert_eq!(result, Err(LostReason::Refused));
        eventually("it is released", || values(&servers, "b") == [None]);
    }
}
