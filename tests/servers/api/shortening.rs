//! Only a timely command shortens a lock on real servers.

use quorlock::{
    Builder, KeyState, LockGuard, LockRequest, Locker,
    testing::{Answer, Fault, Proxy, Server, Servers},
};
use test_support::{
    all_have, eventually,
    features::{ACL, lacks},
    is_ready,
    model::command::RawCommand,
    ms, on_all, proxies, pttl, secs, size, unhurried,
};

type Kind = for<'a> fn(&'a Locker) -> LockRequest<'a, Locker>;

/// Requests that lock the key "r".
const EXCLUSIVE: [Kind; 2] = [|it| it.lock("r"), |it| it.lock_all(["q", "r"])];
const LISTED: [Kind; 2] = [|it| it.lock("r").shared(), |it| it.semaphore("r", 2)];

/// The ways in which a caller comes to rely on a lock for 6,000 s.
const PROLONGATIONS: [fn(LockGuard, LockRequest<'_, Locker>); 3] = [
    |guard, _| {
        guard.extend(secs(6000)).unwrap();
        guard.into_token();
    },
    |guard, request| {
        request.ttl(secs(6000)).adopt(&guard.into_token()).unwrap().into_token();
    },
    |mut guard, _| {
        guard.at_least(secs(6000)).unwrap();
        guard.release().unwrap();
    },
];

fn builder(url: String) -> Builder {
    unhurried().label("me@here:1").ttl(secs(600)).node(url)
}

/// Returns the script calls with the argument `word` that the proxy's first client has sent.
fn calls_with(proxy: &Proxy, word: &str) -> Vec<Vec<String>> {
    let sent = proxy.sent().remove(0);
    let mut rest = &sent[..];
    let text = |word: &&[u8]| String::from_utf8_lossy(word).into_owned();
    std::iter::from_fn(|| RawCommand::next(&mut rest))
        .filter(|words| words[0] == b"EVALSHA" && words.contains(&word.as_bytes()))
        .map(|words| words.iter().map(text).collect())
        .collect()
}

fn replay(server: &Server, call: &[String]) {
    let reply = server.command(&Vec::from_iter(call.iter().map(String::as_str))).unwrap();
    assert!(!matches!(&reply, Answer::Error(text) if text.starts_with("NOSCRIPT")), "{call:?}");
}

#[track_caller]
fn assert_seconds_left(server: &Server, expected: u64) {
    let Answer::Integer(left) = server.command(&["TTL", "r"]).unwrap() else { panic!() };
    assert!((expected / 2..=expected + 1).contains(&left.try_into().unwrap()), "{left} s");
}

fn assert_late_commands_are_harmless(server: &Server, kind: Kind) {
    for prolong in PROLONGATIONS {
        let proxy = Proxy::start(server.tcp_url()).unwrap();
        let locker = builder(proxy.url()).connect().unwrap();
        let guard = kind(&locker).try_acquire().unwrap();
        guard.extend(secs(200)).unwrap();
        assert_seconds_left(server, 200);
        guard.extend(secs(700)).unwrap();
        assert_seconds_left(server, 700);
        let (shortening, extension) = (calls_with(&proxy, "200000"), calls_with(&proxy, "700000"));

        // This restores the state in which only the last step of the shortening is under way.
        replay(server, &shortening[0]);
        prolong(guard, kind(&locker));
        assert!(!server.get("r").unwrap().unwrap().contains("stamp"));
        for call in shortening.iter().rev().chain(extension.iter().rev()) {
            replay(server, call);
            assert_seconds_left(server, 6000);
        }
        server.command(&["FLUSHALL"]).unwrap();
    }
}

#[test]
fn late_commands_shorten_no_lock_and_no_minimum_hold() {
    let server = Server::start().unwrap();
    for kind in EXCLUSIVE.into_iter().chain(LISTED) {
        assert_late_commands_are_harmless(&server, kind);
    }
}

#[test]
fn late_commands_shorten_nothing_without_pttl_and_time() {
    let servers = [Server::start().unwrap()];
    if !lacks(&servers[0], ACL) {
        on_all(&servers, &["ACL", "SETUSER", "default", "-pttl", "-time"]);
        for kind in EXCLUSIVE {
            assert_late_commands_are_harmless(&servers[0], kind);
        }
    }
}

#[test]
fn lock_is_shortened_on_a_server_whose_memory_is_full() {
    let servers = [Server::start().unwrap()];
    let shorten = |kind: Kind| {
        let locker = builder(servers[0].tcp_url()).connect().unwrap();
        let guard = kind(&locker).try_acquire().unwrap();
        on_all(&servers, &["CONFIG", "SET", "maxmemory", "1"]);
        guard.extend(secs(200)).unwrap();
        assert_seconds_left(&servers[0], 200);
        guard.release().unwrap();
        on_all(&servers, &["CONFIG", "SET", "maxmemory", "0"]);
    };
    EXCLUSIVE.into_iter().chain(LISTED).for_each(shorten);
    if !lacks(&servers[0], ACL) {
        on_all(&servers, &["ACL", "SETUSER", "default", "-pttl"]);
        EXCLUSIVE.into_iter().for_each(shorten);
    }
}

#[test]
fn stamp_changes_neither_the_status_nor_the_release() {
    let server = Server::start().unwrap();
    for kind in EXCLUSIVE.into_iter().chain(LISTED) {
        let proxy = Proxy::start(server.tcp_url()).unwrap();
        // Without the queue, a release may compare the whole value.
        let locker = builder(proxy.url()).wait_queue(false).connect().unwrap();
        let guard = kind(&locker).try_acquire().unwrap();
        guard.extend(secs(200)).unwrap();
        guard.extend(secs(700)).unwrap();
        replay(&server, &calls_with(&proxy, "prepare")[0]);
        assert!(server.get("r").unwrap().unwrap().contains(" stamp "));

        let label = match builder(server.tcp_url()).status("r").unwrap()[0].state().clone() {
            KeyState::Held { label, .. } => label,
            KeyState::Shared { holders, .. } | KeyState::Permits { holders, .. } => {
                holders[0].label.clone()
            }
            state => panic!("{state:?}"),
        };
        assert_eq!(label.as_deref(), Some("me@here:1"));
        guard.release().unwrap();
        assert_eq!(size(&server), 0);
    }
}

#[test]
fn flush_waits_until_a_distant_node_has_shortened_the_lock() {
    let servers = Servers::start(3).unwrap();
    let network = proxies(&servers);
    let locker = unhurried().nodes(network.urls()).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    let guard = locker.lock("r").ttl(secs(6000)).try_acquire().unwrap();
    all_have(&servers, "r");
    network[2].cause(Fault::Delay(ms(200))).unwrap();

    guard.extend(secs(600)).unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(pttl(&servers[2], "r") <= 600_000);

    let _guard = locker.lock("r").ttl(secs(200)).adopt(&guard.into_token()).unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(pttl(&servers[2], "r") <= 200_000);
}

/// Beside another holder, the adoption of a permit has a confirmation round.
#[test]
fn distant_node_shortens_an_adopted_permit() {
    let servers = Servers::start(3).unwrap();
    let network = proxies(&servers);
    let locker = unhurried().ttl(secs(200)).nodes(network.urls()).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    let token = locker.semaphore("r", 2).ttl(secs(6000)).try_acquire().unwrap().into_token();
    let _other = locker.semaphore("r", 2).try_acquire().unwrap();
    network[2].cause(Fault::Delay(ms(200))).unwrap();

    let _adopted = locker.semaphore("r", 2).adopt(&token).unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert!((1..=200_001).contains(&pttl(&servers[2], "r")));
}
