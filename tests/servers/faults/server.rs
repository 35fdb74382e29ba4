//! Rows S1 to S6, S10, S11 and S13: servers that are loading, demoted, full, busy or paused, or
//! that hold a key of another type.

use std::{fs, thread, time::Duration};

use quorlock::{
    AcquireError, Attempt, Builder, ExtendError, Fencing, KeyState, LocalGuard, LocalLocker,
    NodeError, ReleaseError, RestartGuard, Vote,
    testing::{Answer, Data, Server, ServerBuilder, Servers},
};
use test_support::{
    Address, all_have, connected_by, eventually, features::can, info, is_ready, ms, no_quorum,
    on_all, patient, patient_shared, pttl, said, secs, send, size, values, with_ttl,
};

/// Asserts that the first two of three nodes failed with a message that starts with `words`. The
/// third node's vote may still be pending.
#[track_caller]
pub(super) fn assert_two_say(attempt: &Attempt, words: &str) {
    assert_eq!((attempt.failed(), attempt.refused()), (2, 0), "{attempt}");
    let said = said(attempt);
    assert!(said[..2].iter().all(|said| said.starts_with(words)), "{words}: {said:?}");
}

/// Asserts that an acquire failed with `words` on the first two nodes.
#[track_caller]
fn assert_not_acquired(error: AcquireError, words: &str) {
    assert_two_say(&no_quorum(error), words);
}

/// Asserts that an extension failed with `words` on the first two nodes and left the lock valid.
#[track_caller]
fn assert_not_extended(error: ExtendError, words: &str) {
    let ExtendError::NoQuorum { attempt, validity } = error else { panic!("{error:?}") };
    assert_two_say(&attempt, words);
    assert!(validity > secs(1), "{validity:?}");
}

/// Asserts that a release failed with `words` on the first two nodes.
#[track_caller]
fn assert_not_released(error: ReleaseError, words: &str) {
    let ReleaseError::NoQuorum(attempt) = error else { panic!("{error:?}") };
    assert_two_say(&attempt, words);
}

/// Waits until only the first two nodes have the key.
fn assert_kept_by_two(servers: &[Server], key: &str) {
    eventually("the third node has released it", || {
        let there: Vec<_> = values(servers, key).iter().map(Option::is_some).collect();
        there == [true, true, false]
    });
}

/// Acquires a lock and waits until every node has it.
pub(super) fn held(locker: &LocalLocker, servers: &Servers) -> LocalGuard {
    let guard = locker.lock("held").ttl(secs(600)).try_acquire().unwrap();
    all_have(servers, "held");
    guard
}

/// Starts servers, or prints a `skipped:` line if they do not support the directives.
pub(super) fn started(count: usize, builder: ServerBuilder) -> Option<Servers> {
    match Servers::start_each(count, builder) {
        Err(error) if error.to_string().contains("failed to start") => {
            eprintln!("skipped: {error}");
            None
        }
        servers => Some(servers.unwrap()),
    }
}

#[test]
fn s1_loading_server_does_not_vote_and_gets_pending_releases_later() {
    // The server replies once per KiB that it loads. Compressed data would leave too few such turns.
    let slow = Server::builder()
        .config("rdbcompression", "no")
        .config("key-load-delay", "10000")
        .config("loading-process-events-interval-bytes", "1024");
    let Some(mut servers) = started(3, slow) else { return };
    // A loading server serves its clients less often than the default node timeout allows.
    let builder = with_ttl().restart_guard(RestartGuard::Off).node_timeout(secs(5));
    let locker = connected_by(builder, &servers);
    let guard = held(&locker, &servers);
    let fill = "for i = 1, 250 do redis.call('SET', 'k' .. i, string.rep('x', 100)) end";
    on_all(&servers[..2], &["EVAL", fill, "0"]);
    on_all(&servers[..2], &["SAVE"]);
    thread::scope(|scope| {
        for server in &mut servers[..2] {
            scope.spawn(|| server.restart(Data::Keep).unwrap());
        }
        let mut last = None;
        eventually("both load", || match locker.lock("r").try_acquire() {
            Ok(_) => false,
            Err(error) => {
                let attempt = no_quorum(error);
                let loading = said(&attempt)[..2].iter().all(|said| said.starts_with("LOADING"));
                last = Some(attempt);
                loading
            }
        });
        assert_two_say(&last.unwrap(), "LOADING");
        assert_not_released(guard.release().unwrap_err(), "LOADING");
    });
    assert!(values(&servers, "held")[..2].iter().all(Option::is_some), "loaded with its ttl");
    eventually("what was put off is done", || {
        locker.flush(ms(50)) == 0 && values(&servers, "held") == [None, None, None]
    });
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    locker.flush(secs(1));
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// Returns the client ID of the locker's connection on each of the first two servers.
fn connections(servers: &[Server]) -> Vec<Option<String>> {
    let connection = |server: &Server| {
        let Answer::Text(list) = server.command(&["CLIENT", "LIST"]).unwrap() else { panic!() };
        let ours = list.lines().find(|line| line.contains(" name=quorlock"))?;
        Some(ours.split(' ').next()?.to_owned())
    };
    servers[..2].iter().map(connection).collect()
}

fn all_are_new(known: &[Option<String>], now: &[Option<String>]) -> bool {
    known.iter().zip(now).all(|(known, now)| now.is_some() && now != known)
}

#[test]
fn s2_demoted_server_is_reconnected_and_its_release_stays_pending() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("held").ttl(secs(60)).try_acquire().unwrap();
    all_have(&servers, "held");
    on_all(&servers[..2], &["REPLICAOF", "127.0.0.1", "1"]);

    let known = connections(&servers);
    assert_not_acquired(locker.lock("r").try_acquire().unwrap_err(), "READONLY");
    eventually("others are made", || {
        all_are_new(&known, &connections(&servers)) && is_ready(&locker)
    });
    for node in &locker.stats().unwrap().nodes[..2] {
        let Some(NodeError::Server(words)) = &node.last_error else { panic!("{node:?}") };
        assert!(words.starts_with("READONLY"), "{words}");
        assert_eq!(node.restarts, 0);
    }
    let known = connections(&servers);
    assert_not_extended(guard.extend(secs(60)).unwrap_err(), "READONLY");
    eventually("others are made", || {
        all_are_new(&known, &connections(&servers)) && is_ready(&locker)
    });
    assert_not_released(guard.release().unwrap_err(), "READONLY");
    assert_kept_by_two(&servers, "held");

    on_all(&servers[..2], &["REPLICAOF", "NO", "ONE"]);
    eventually("the releases are done", || values(&servers, "held") == [None, None, None]);
    // A promoted server may have lost locks.
    eventually("both promotions are seen", || {
        locker.stats().unwrap().nodes[..2].iter().all(|it| it.restarts == 1 && it.ready)
    });
    assert!(locker.lock("r").try_acquire().unwrap_err().to_string().contains("quarantined"));
    locker.close(secs(1)).unwrap();
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// As in managed services, the address moves to the new master and the old master becomes its
/// replica.
#[test]
fn s2_failover_behind_one_address_counts_as_a_restart() {
    let servers = Servers::start(3).unwrap();
    let promoted = Server::start().unwrap();
    let address = Address::of(&servers[0]);
    let urls = [address.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let locker = patient_shared(urls);
    let guard = locker.lock("held").ttl(secs(60)).try_acquire().unwrap();
    all_have(&servers, "held");
    address.lead_to(&promoted);
    let port = promoted.port().to_string();
    servers[0].command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
    eventually("it is followed", || {
        locker.lock("r").try_acquire().unwrap().release().unwrap();
        locker.stats().unwrap().nodes[0].restarts == 1
    });
    let other = locker.lock("other").try_acquire().unwrap();
    let (_, vote) = other.attempt().votes().next().unwrap();
    assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{vote:?}");
    guard.extend(secs(60)).unwrap();
    guard.release().unwrap();
    other.release().unwrap();
    locker.close(secs(60)).unwrap();
    // Only the record for the waiters that have seen the failover remains, and it expires.
    assert_eq!(size(&promoted), 1);
    assert!(pttl(&promoted, "held:wait-queue:released") > 0);
}

#[test]
fn s3_replica_that_replaces_its_master_counts_as_a_restart() {
    let mut servers = Servers::start(3).unwrap();
    let replica = Server::start().unwrap();
    let address = Address::of(&servers[0]);
    let urls = [address.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let locker = patient_shared(urls);
    // The lock is not replicated before the master dies.
    let guard = locker.lock("held").ttl(secs(10)).try_acquire().unwrap();
    all_have(&servers, "held");
    servers[0].kill().unwrap();
    address.lead_to(&replica);
    eventually("the replica is connected", || locker.stats().unwrap().nodes[0].restarts == 1);

    let other = locker.lock("other").try_acquire().unwrap();
    let (_, vote) = other.attempt().votes().next().unwrap();
    assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{vote:?}");
    assert!(locker.lock("held").try_acquire().unwrap_err().is_contended());
    guard.extend(secs(10)).unwrap();
    guard.release().unwrap();
    other.release().unwrap();
    locker.close(secs(1)).unwrap();
    assert_eq!(size(&replica), 0);
}

#[test]
fn s4_a_full_server_grants_nothing_and_still_extends_and_releases() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let guard = held(&locker, &servers);
    on_all(&servers[..2], &["CONFIG", "SET", "maxmemory", "1"]);
    assert_not_acquired(locker.lock("r").try_acquire().unwrap_err(), "OOM command not allowed");
    on_all(&servers, &["CONFIG", "SET", "maxmemory", "1"]);
    guard.extend(secs(5)).unwrap();
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(1)), 0);
    assert_eq!(values(&servers, "held"), [None, None, None]);
    on_all(&servers, &["CONFIG", "SET", "maxmemory", "0"]);
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

/// Fencing counters outlive their locks. If they fill the servers, held locks must still work.
#[test]
fn s4_servers_full_of_counters_still_extend_and_release() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let guard = held(&locker, &servers);
    let fenced = locker.lock("fenced").ttl(secs(600)).fencing(Fencing::Confirmed);
    let fenced = fenced.try_acquire().unwrap();
    for server in servers.iter() {
        let info = info(server, "memory");
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
        let most = used.parse::<u64>().unwrap() + (1 << 18);
        server.command(&["CONFIG", "SET", "maxmemory", &most.to_string()]).unwrap();
    }
    let full = (0..20_000).find_map(|i| {
        let resource = format!("{i}/{}", "x".repeat(1000));
        let request = locker.lock(&resource).fencing(Fencing::OneRoundTrip);
        request.try_acquire().map(|guard| guard.release().unwrap()).err()
    });
    let attempt = no_quorum(full.expect("they are never full"));
    assert!(
        said(&attempt).iter().any(|said| said.starts_with("OOM") && said.contains("maxmemory")),
        "{attempt}"
    );
    for guard in [guard, fenced] {
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
    }
    assert_eq!(locker.flush(secs(5)), 0);
    assert_eq!(values(&servers, "held"), [None, None, None]);
}

/// An evicting server can drop a held lock. A client can only warn about that.
#[test]
fn s5_eviction_is_reported_and_the_loss_is_detected() {
    let servers = Servers::start(3).unwrap();
    for (server, policy) in servers.iter().zip(["volatile-ttl", "allkeys-lru", "noeviction"]) {
        server.command(&["CONFIG", "SET", "maxmemory-policy", policy]).unwrap();
    }
    let evicting = || {
        let locker = patient_shared(servers.tcp_urls());
        let nodes = locker.stats().unwrap().nodes;
        nodes.iter().map(|node| node.evicts).collect::<Vec<_>>()
    };
    assert_eq!(evicting(), [false; 3], "none of them is ever full");
    on_all(&servers, &["CONFIG", "SET", "maxmemory", "8mb"]);
    assert_eq!(evicting(), [true, true, false]);

    let locker = patient(&servers);
    let guard = held(&locker, &servers);
    let value = "x".repeat(100_000);
    for server in &servers[..2] {
        for i in 0.. {
            if server.get("held").unwrap().is_none() {
                break;
            }
            assert!(i < 20_000, "it is not evicted");
            server.command(&["SET", &format!("k{i}"), &value, "EX", "1000"]).unwrap();
        }
    }
    assert!(guard.is_valid());
    assert!(matches!(guard.extend(secs(60)), Err(ExtendError::Lost(_))));
    assert!(!guard.is_valid());
}

/// Breaks or restores saving. A directory in place of the dump file makes saves fail even for root.
fn break_disk(server: &Server, broken: bool) {
    let file = server.socket_path().with_file_name("dump.rdb");
    if broken {
        fs::create_dir(&file).unwrap();
    } else {
        fs::remove_dir(&file).unwrap();
    }
    on_all(std::slice::from_ref(server), &["CONFIG", "SET", "save", "3600 1"]);
    on_all(std::slice::from_ref(server), &["BGSAVE"]);
    let status = if broken { "rdb_last_bgsave_status:err" } else { "rdb_last_bgsave_status:ok" };
    eventually("it has tried to save", || info(server, "persistence").contains(status));
}

#[test]
fn s6_release_is_retried_until_the_server_can_save() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let guard = held(&locker, &servers);
    servers[..2].iter().for_each(|server| break_disk(server, true));
    assert_not_acquired(locker.lock("r").try_acquire().unwrap_err(), "MISCONF");
    assert_not_extended(guard.extend(secs(60)).unwrap_err(), "MISCONF");
    assert_not_released(guard.release().unwrap_err(), "MISCONF");
    assert_kept_by_two(&servers, "held");
    servers[..2].iter().for_each(|server| break_disk(server, false));
    eventually("the releases are done", || {
        locker.flush(ms(50)) == 0 && values(&servers, "held") == [None, None, None]
    });
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

#[test]
fn s10_busy_server_gets_the_release_after_its_script_ends() {
    let servers = Servers::start_each(3, Server::builder().config("lua-time-limit", "20")).unwrap();
    let locker = patient(&servers);
    let guard = held(&locker, &servers);
    let busy = |server: &Server| match server.command(&["PING"]).unwrap() {
        Answer::Error(text) => text.starts_with("BUSY"),
        _ => false,
    };
    let _running: Vec<_> = servers[..2]
        .iter()
        .map(|server| send(server, &["EVAL", "while true do end", "0"]))
        .collect();
    eventually("both are busy", || servers[..2].iter().all(busy));
    assert_not_acquired(locker.lock("r").try_acquire().unwrap_err(), "BUSY");
    assert_not_extended(guard.extend(secs(60)).unwrap_err(), "BUSY");
    assert_not_released(guard.release().unwrap_err(), "BUSY");
    // The locker must not kill the scripts.
    assert!(servers[..2].iter().all(busy));
    on_all(&servers[..2], &["SCRIPT", "KILL"]);
    eventually("the releases are done", || {
        locker.flush(ms(50)) == 0 && values(&servers, "held") == [None, None, None]
    });
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// Returns the number of `SET` commands that the server has run.
fn sets(server: &Server) -> usize {
    let stats = info(server, "commandstats");
    let calls = stats.lines().find_map(|line| line.strip_prefix("cmdstat_set:calls="));
    calls.map_or(0, |calls| calls.split(',').next().unwrap().parse().unwrap())
}

#[test]
fn s11_paused_server_runs_the_set_and_its_release_late() {
    let debugged = Server::builder().config("enable-debug-command", "yes");
    // Versions before 7 do not have this directive.
    let servers = Servers::start_each(3, debugged).or_else(|_| Servers::start(3)).unwrap();
    // The pause must not time out the connections.
    let builder = with_ttl().connect_timeout(secs(20)).node_timeout(ms(200));
    let locker = connected_by(builder, &servers);
    // Before 6.2 a pause applies to all commands.
    let writes = can(&servers[0], &["CLIENT", "PAUSE", "0", "WRITE"]);
    let clients = &["CLIENT", "PAUSE", "1500", "WRITE"][..if writes { 4 } else { 3 }];
    for pause in [clients, &["DEBUG", "SLEEP", "1.5"]] {
        let before: Vec<_> = servers.iter().map(sets).collect();
        let _streams: Vec<_> = servers[..2].iter().map(|server| send(server, pause)).collect();
        let mut tries = 0;
        eventually("the pause begins", || {
            tries += 1;
            let error = locker.lock("r").ttl(secs(3600)).try_acquire().map(drop).err();
            error.is_some_and(|error| {
                assert_not_acquired(error, "timed out after sending");
                true
            })
        });
        eventually("all is done and undone", || {
            locker.flush(ms(50)) == 0 && values(&servers, "r") == [None, None, None]
        });
        let ran: Vec<_> =
            servers.iter().zip(before).map(|(of, before)| sets(of) - before).collect();
        assert_eq!(ran, [tries; 3], "{pause:?}");
    }
}

#[test]
fn s13_key_of_another_type_is_contention_and_is_left_untouched() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    on_all(&servers, &["RPUSH", "r", "x"]);
    let error = locker.lock("r").try_acquire().unwrap_err();
    let AcquireError::Contended(attempt) = &error else { panic!("{error:?}") };
    assert_eq!(attempt.failed(), 0, "{attempt}");
    eventually("each node is counted once", || {
        locker.stats().unwrap().nodes.iter().all(|node| node.not_locks == 1)
    });
    for server in servers.iter() {
        assert_eq!(server.command(&["TYPE", "r"]).unwrap(), Answer::Text("list".into()));
    }
    let states = Builder::new().nodes(servers.tcp_urls()).status("r").unwrap();
    assert!(states.iter().all(|node| matches!(node.state(), KeyState::NotALock)), "{states:?}");
    // Locks on other resources still work.
    locker.lock("other").try_acquire().unwrap().release().unwrap();
    assert!(locker.lock("r").timeout(Duration::from_millis(1)).acquire().is_err());
}
