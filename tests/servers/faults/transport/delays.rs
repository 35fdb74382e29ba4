//! Rows T3 to T6, T8 and T19: delayed, fragmented and coalesced data.

use std::time::Duration;

use quorlock::{Vote, testing::Servers};
use test_support::{
    all_vote,
    asked::{RELEASE, SET, asked},
    behind_proxies, calls, connected_by, deletes, eventually, labelled, ms, no_quorum, proxies,
    proxy::{Cut, Flow, Plan, Proxy},
    pttl, releases, reset_calls, said, secs, size, unhurried, values, with_ttl,
};

use super::{comes_to_rest, pair};

// T3: connected, and silent.

#[test]
fn t3_silent_peer_does_not_block_the_other_nodes() {
    let servers = Servers::start(3).unwrap();
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.set(Plan::silent());
    let urls = [proxy.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let locker = unhurried().nodes(urls).connect_timeout(secs(1)).connect_local().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    assert!(matches!(guard.attempt().votes().next().unwrap().1, Vote::Pending));
    guard.release().unwrap();
}

#[test]
fn t3_a_paused_node_is_not_waited_for_and_catches_up() {
    const ROUNDS: u64 = 20;
    let servers = Servers::start(3).unwrap();
    let builder = with_ttl().node_timeout(secs(30)).connect_timeout(secs(60));
    let locker = connected_by(builder, &servers);
    reset_calls(&servers);
    let before = locker.reply_counts();
    servers[0].pause().unwrap();
    for _ in 0..ROUNDS {
        let guard = locker.lock("r").try_acquire().unwrap();
        assert_eq!(said(guard.attempt()), ["not waited for", "granted", "granted"]);
        assert!(guard.attempt().elapsed() < secs(3), "a tenth of what a node is given");
        guard.extend(secs(20)).unwrap();
        guard.release().unwrap();
    }
    servers[0].resume().unwrap();
    comes_to_rest(&locker, &servers);
    assert_eq!(calls(&servers[0], "set"), ROUNDS);
    assert_eq!(releases(&servers[0]), 2 * ROUNDS);
    // Its replies to each SET and extension arrived after the release and were discarded.
    let after = locker.reply_counts();
    assert_eq!((after.0 - before.0, after.1), (2 * ROUNDS, 0));
}

// T4: slow.

#[test]
fn t4_a_slow_node_is_not_waited_for_and_its_late_grant_belongs_to_the_lock() {
    let builder = with_ttl().node_timeout(secs(20)).connect_timeout(secs(60));
    let (servers, proxies, locker) = behind_proxies(3, builder);
    let before = locker.reply_counts();
    proxies[0].set_live(Plan::delay(secs(2)));
    let guard = locker.lock("r").ttl(secs(30)).try_acquire().unwrap();
    assert_eq!(said(guard.attempt()), ["not waited for", "granted", "granted"]);
    assert!(guard.attempt().elapsed() < secs(2), "{}", guard.attempt());
    let token = guard.token().to_string();
    eventually("its key is there", || servers[0].get("r").unwrap() == Some(labelled(&token)));

    // The slow node's extension must count, because one of the faster nodes has lost the key.
    servers[1].take_away("r").unwrap();
    guard.extend(secs(300)).unwrap();
    let left = pttl(&servers[0], "r");
    assert!((200_000..=300_000).contains(&left), "{left}");
    guard.release().unwrap(); // Needs the slow node, because another one lost the key.
    comes_to_rest(&locker, &servers);
    let sent = asked(&proxies[0], "r");
    assert_eq!(sent.len(), 1, "one connection all along");
    let verbs: Vec<_> = sent[0].iter().map(|(verb, _)| *verb).collect();
    assert_eq!(verbs, [SET, "extend", RELEASE]);
    assert!(sent[0].iter().all(|(_, of)| *of == token));
    assert_eq!(locker.reply_counts(), before);
}

#[test]
fn t4_release_follows_the_set_on_a_slow_node_without_waiting() {
    let (servers, proxies, locker) = behind_proxies(3, unhurried());
    reset_calls(&servers);
    proxies[0].set_live(Plan::delay(secs(4)));
    let attempt = pair(&locker);
    assert_eq!(said(&attempt), ["not waited for", "granted", "granted"]);
    assert_eq!(calls(&servers[0], "set"), 0, "nothing has arrived there");
    comes_to_rest(&locker, &servers);
    assert_eq!((calls(&servers[0], "set"), releases(&servers[0])), (1, 1));
    assert_eq!(deletes(&servers[0]), 1, "it was set, and it was deleted");
}

// T5: byte by byte.

#[test]
fn t5_locks_work_when_bytes_arrive_one_at_a_time() {
    let servers = Servers::start(3).unwrap();
    let trickle = |pause| Flow { trickle: Some(pause), ..Flow::default() };
    let proxies = proxies(&servers);
    for proxy in proxies.iter() {
        // A pause takes milliseconds on a busy machine, and the commands carry many kilobytes of
        // scripts. Only the replies need pauses, so that the client reads them in pieces.
        let (up, down) = (trickle(Duration::ZERO), trickle(Duration::from_micros(100)));
        proxy.set(Plan { up, down, ..Plan::default() });
    }
    let builder = with_ttl().nodes(proxies.iter().map(Proxy::url));
    let builder = builder.connect_timeout(secs(60)).node_timeout(secs(60));
    let locker = builder.connect_local().unwrap();
    let guard = locker.lock("r").ttl(secs(600)).try_acquire().unwrap();
    guard.extend(secs(600)).unwrap();
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

// T6: a stall within a reply.

/// The rest of an abandoned reply must be consumed and not matched to the next command.
#[test]
fn t6_rest_of_a_stalled_reply_is_not_matched_to_the_next_command() {
    for held in ["first", "second"] {
        let servers = Servers::start(1).unwrap();
        let others = connected_by(unhurried(), &servers);
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let builder = with_ttl().node(proxy.url());
        let builder = builder.node_timeout(ms(1500)).connect_timeout(secs(60));
        let locker = builder.connect_local().unwrap();
        let holder = others.lock(held).try_acquire().unwrap();
        let stall_after = Some(proxy.replied() + 1);
        proxy.set_live(Plan::down(Flow { stall_after, ..Flow::default() }));
        let attempt = no_quorum(locker.lock("first").try_acquire().unwrap_err());
        assert_eq!(said(&attempt), ["timed out after sending"]);
        let second = std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(ms(50));
                proxy.set_live(Plan::default());
            });
            locker.lock("second").try_acquire()
        });
        match second {
            Ok(guard) => {
                assert_eq!(held, "first", "the OK was the first one's");
                let value = servers[0].get("second").unwrap();
                assert_eq!(value, Some(labelled(guard.token())));
                guard.release().unwrap();
            }
            Err(error) => assert!(error.is_contended() && held == "second", "{error}"),
        }
        assert_eq!(locker.flush(secs(5)), 0);
        assert_eq!(locker.reply_counts(), (1, 0));
        assert_eq!(proxy.connections(), 1, "nothing was wrong with it");
        assert_eq!(servers[0].get(held).unwrap(), Some(labelled(holder.token())));
        holder.release().unwrap();
        assert_eq!(size(&servers[0]), 0);
    }
}

// T8: partial writes.

/// A paused node's socket fills up in the middle of a command while attempts continue. When the
/// node resumes, the write continues where it stopped.
#[test]
fn t8_partly_written_command_is_finished_before_the_next() {
    let servers = Servers::start(3).unwrap();
    let rounds = 100;
    let builder = with_ttl().node_timeout(secs(30)).connect_timeout(secs(60));
    let locker = all_vote(builder.nodes(servers.unix_urls()).connect_local().unwrap(), &servers);
    reset_calls(&servers);
    servers[0].pause().unwrap();
    let long = "x".repeat(4000);
    for round in 0..rounds {
        let guard = locker.lock(format!("{round}{long}")).try_acquire().unwrap();
        assert_eq!(said(guard.attempt()), ["not waited for", "granted", "granted"]);
        guard.release().unwrap();
    }
    let before = locker.io_counts().writes;
    servers[0].resume().unwrap();
    assert_eq!(locker.flush(secs(30)), 0);
    let writes = locker.io_counts().writes - before;
    assert!(writes > 0, "all of it fitted into the socket");
    for server in servers.iter() {
        assert_eq!((calls(server, "set"), releases(server)), (rounds, rounds));
        assert_eq!(size(server), 0);
    }
    assert_eq!(locker.reply_counts().1, 0);
}

// T19: readiness events.

/// A reply and EOF arrive in one event, and the locker reconnects immediately. The reply must
/// count, and the EOF must not affect the new connection.
#[test]
fn t19_reply_that_arrives_with_eof_counts() {
    // On Redis 5, a release is followed by a queue call whose reply could shift the byte count.
    let (servers, proxies, mut locker) = behind_proxies(3, unhurried().wait_queue(false));
    for round in 1..=10 {
        locker.await_nudges();
        for proxy in proxies.iter() {
            let cut_after = Some((proxy.replied() + b"+OK\r\n".len(), Cut::Fin));
            proxy.set_live(Plan::down(Flow { cut_after, ..Flow::default() }));
            proxy.set(Plan::default());
        }
        let guard = locker.lock("r").try_acquire().unwrap();
        assert_eq!(guard.attempt().failed(), 0, "{}", guard.attempt());
        // The release may be sent before the EOF is seen. Its reply is then lost, and the retry
        // finds no lock.
        drop(guard);
        locker = all_vote(locker, &servers);
        comes_to_rest(&locker, &servers);
        let connections: Vec<_> = proxies.iter().map(Proxy::connections).collect();
        assert_eq!(connections, [round + 1; 3], "each ended once");
    }
    assert_eq!(locker.reply_counts().1, 0);
}
