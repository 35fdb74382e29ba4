//! Every end of a hold serves the queue, although the holder has never met contention.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use quorlock::{
    Fencing, LockRequest, Locker,
    internal::script::Script,
    testing::{Answer, Server},
};
use test_support::{
    all_have, calls,
    fake::{Act, Command, Fake},
    features::{REDIRECTION, can},
    reset_calls, send,
};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, OTHER, PREFIX, QUEUE_KEY, RESOURCE, TTL, wait_until},
    passive::{Passive, TOKEN, Wish, append_entry},
    waiters::Holder,
};

/// Queues a passive waiter on the first server, once every server has the lock.
fn queue(nodes: &Nodes, key: &str, wish: Wish) -> Passive {
    all_have(nodes.servers(), key);
    Passive::join(&nodes.servers()[0], key, wish)
}

#[track_caller]
fn assert_granted(nodes: &Nodes, key: &str, waiter: &mut Passive) -> u64 {
    let count = waiter.expect_grant();
    assert_eq!(nodes.servers()[0].get(key).unwrap().as_deref(), Some(TOKEN));
    count
}

#[test]
fn release_grants_the_lock() {
    let nodes = Nodes::single();
    let holder = Holder::acquire(nodes.builder().label("me@here"), None);
    let mut waiter = queue(&nodes, KEY, Wish::Exclusive);
    holder.release();
    assert_granted(&nodes, KEY, &mut waiter);
}

#[test]
fn release_by_token_grants_the_lock() {
    let nodes = Nodes::single();
    let token = Holder::uncontended(&nodes).guard.into_token();
    let mut waiter = queue(&nodes, KEY, Wish::Exclusive);
    let locker = connect(nodes.builder());
    locker.lock(RESOURCE).release(&token).unwrap();
    assert_granted(&nodes, KEY, &mut waiter);
}

#[test]
fn release_one_grants_that_resource() {
    let nodes = Nodes::single();
    let locker = connect(nodes.builder());
    let mut guard = locker.lock_all([OTHER, RESOURCE]).acquire().unwrap();
    let mut waiter = queue(&nodes, KEY, Wish::Exclusive);
    guard.release_one(RESOURCE).unwrap();
    assert_granted(&nodes, KEY, &mut waiter);
}

#[test]
fn downgrade_calls_a_reader() {
    let nodes = Nodes::single();
    let mut holder = Holder::uncontended(&nodes);
    let mut waiter = queue(&nodes, KEY, Wish::Shared);
    holder.guard.downgrade(TTL).unwrap();
    assert_eq!(waiter.notice(), "turn 0 300 0");
}

/// Returns the value and the run ID of the fencing counter of the lock `key`.
fn counter(server: &Server, key: &str) -> (u64, String) {
    let read = |field| match server.command(&["HGET", &format!("{key}:fencing-counter"), field]) {
        Ok(Answer::Text(text)) => text,
        answer => panic!("{answer:?}"),
    };
    (read("count").parse().unwrap(), read("run"))
}

on_nodes!(single_and_batched_releases_grant_the_next_fencing_token: single, sentinel);

/// A script that assumed another run ID would restart the counter from the clock.
fn single_and_batched_releases_grant_the_next_fencing_token(nodes: &Nodes) {
    let server = &nodes.servers()[0];
    for count in [1, 8] {
        let locker = connect(nodes.builder());
        let hold = |index| {
            let resource = format!("{index}-of-{count}");
            let key = format!("{PREFIX}{resource}");
            // A closing locker releases all locks together if no caller has taken their guards.
            let request = locker.lock(resource).fencing(Fencing::OneRoundTrip).acquire_async();
            (request, queue(nodes, &key, Wish::Fenced), key)
        };
        let locks: Vec<_> = (0..count).map(hold).collect();
        wait_until("all are granted", || locker.stats().unwrap().acquired == count);
        let before: Vec<_> = locks.iter().map(|(.., key)| counter(server, key)).collect();
        reset_calls(nodes.servers());
        locker.close(LIMIT).unwrap();
        for ((_request, mut waiter, key), (last, run)) in locks.into_iter().zip(before) {
            assert_eq!(assert_granted(nodes, &key, &mut waiter), last + 1);
            assert_eq!(counter(server, &key), (last + 1, run));
        }
        if can(server, REDIRECTION) && nodes.servers().len() == 1 {
            assert_eq!(calls(server, "evalsha") + calls(server, "eval"), 1);
        }
    }
}

#[test]
fn one_release_skips_all_disconnected_waiters_despite_a_pattern_subscriber() {
    let nodes = Nodes::single();
    let (server, holder) = (&nodes.servers()[0], Holder::uncontended(&nodes));
    let _operator = send(server, &["PSUBSCRIBE", "*"]);
    wait_until("the operator has subscribed", || {
        server.command(&["PUBSUB", "NUMPAT"]).unwrap() == Answer::Integer(1)
    });
    for wish in [Wish::Shared, Wish::Exclusive].repeat(10) {
        append_entry(server, KEY, wish);
    }
    let mut waiter = queue(&nodes, KEY, Wish::Exclusive);
    holder.release();
    assert_granted(&nodes, KEY, &mut waiter);
    assert!(server.get(QUEUE_KEY).unwrap().is_none_or(|queue| !queue.contains('\n')));
}

/// The requests for each kind of lock on the key `r:0`.
const KINDS: [fn(&Locker) -> LockRequest<'static, Locker>; 5] = [
    |it| it.lock("r:0"),
    |it| it.lock("r:0").shared(),
    |it| it.semaphore("r:0", 2),
    |it| it.slots("r", 1),
    |it| it.lock_all(["other", "r:0"]),
];

/// Releases each kind of lock through `proxy`, and asserts that the first waiter is then called.
fn assert_release_calls_the_waiter(server: &Server, proxy: &Fake) {
    let locker = connect(test_support::unhurried().node(proxy.url()));
    for (index, request) in KINDS.into_iter().enumerate() {
        let guard = request(&locker).acquire().unwrap();
        let queue = format!("queue:1 0 - -\n{:040} x1 pull waits 1 0 - ", 1);
        server.command(&["SET", "r:0:wait-queue", &queue, "PX", "60000"]).unwrap();
        guard.release().unwrap();
        // This read follows any second command of the release.
        locker.is_locked("r:0").unwrap();
        let queue = server.get("r:0:wait-queue").unwrap().unwrap();
        assert!(queue.contains(" called "), "{index}: {queue}");
        server.command(&["DEL", "r:0", "r:0:wait-queue"]).unwrap();
    }
}

/// A proxy can run a newcomer's acquire between two commands, so the release must need no second one.
#[test]
fn release_of_every_kind_serves_the_queue_itself() {
    for is_direct in [true, false] {
        let server = Server::start().unwrap();
        let proxy = Fake::start(server.tcp_url(), move |command| {
            let is_serving = command.iter().any(|word| word == b"leave");
            match is_serving || !is_direct && command.last().unwrap() == b"GETREDIR" {
                true => Act::Reply(b"-ERR unknown command\r\n".into()),
                false => Act::Forward,
            }
        });
        assert_release_calls_the_waiter(&server, &proxy.unwrap());
    }
}

/// Releases locks until one release takes a single script.
fn wait_until_release_takes_one_script(server: &Server, locker: &Locker, fault: &str) {
    // On newer servers, the first of two commands is a native delete.
    let commands = || ["evalsha", "delex", "delifeq"].map(|name| calls(server, name));
    wait_until(&format!("a release takes one script after {fault}"), || {
        let guard = locker.lock("r").acquire().unwrap();
        let [scripts, delex, delifeq] = commands();
        guard.release().unwrap();
        // This read follows any second command of the release.
        locker.is_locked("r").unwrap();
        commands() == [scripts + 1, delex, delifeq]
    });
}

#[test]
fn refused_write_in_the_handshake_has_no_lasting_cost() {
    let server = Server::start().unwrap();
    let proxy = Fake::start(server.tcp_url(), |command| match &command[..] {
        [_, name] if name == b"GETREDIR" => Act::Reply(b"-ERR unknown command\r\n".into()),
        _ => Act::Forward,
    });
    server.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    let proxy = proxy.unwrap();
    let locker = connect(test_support::unhurried().node(proxy.url()));
    server.command(&["CONFIG", "SET", "min-replicas-to-write", "0"]).unwrap();
    wait_until_release_takes_one_script(&server, &locker, "NOREPLICAS");
    assert_eq!(proxy.connections(), 1);
}

/// The server refuses the test of undeclared keys in the handshake, and its first repetition.
#[test]
fn refused_script_in_the_handshake_has_no_lasting_cost() {
    let server = Server::start().unwrap();
    for code in ["BUSY", "LOADING", "MISCONF", "NOPERM", "OOM", "READONLY"] {
        let probes = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&probes);
        let proxy = Fake::start(server.tcp_url(), move |command| match &command[..] {
            [_, name] if name == b"GETREDIR" => Act::Reply(b"-ERR unknown command\r\n".into()),
            _ if is_probe(command) && seen.fetch_add(1, Ordering::SeqCst) < 2 => {
                Act::Reply(format!("-{code} not now\r\n").into())
            }
            _ => Act::Forward,
        });
        let proxy = proxy.unwrap();
        let locker = connect(test_support::unhurried().node(proxy.url()));
        wait_until_release_takes_one_script(&server, &locker, code);
        assert_eq!((probes.load(Ordering::SeqCst), proxy.connections()), (3, 1), "{code}");
    }
}

#[test]
fn test_of_undeclared_keys_is_repeated_rarely_and_only_without_an_answer() {
    for (reply, is_repeated) in [(":1", false), ("-HIDDEN HGET", false), ("-NOPERM no", true)] {
        let server = Server::start().unwrap();
        let probes = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&probes);
        let proxy = Fake::start(server.tcp_url(), move |command| match &command[..] {
            [_, name] if name == b"GETREDIR" => Act::Reply(b"-ERR unknown command\r\n".into()),
            _ if is_probe(command) => {
                seen.fetch_add(1, Ordering::SeqCst);
                Act::Reply(format!("{reply}\r\n").into())
            }
            _ => Act::Forward,
        });
        let proxy = proxy.unwrap();
        let locker = connect(test_support::unhurried().node(proxy.url()));
        let started = Instant::now();
        for _ in 0..50 {
            locker.lock("r").acquire().unwrap().release().unwrap();
        }
        let probes = u64::try_from(probes.load(Ordering::SeqCst)).unwrap();
        let repeats = probes - test_support::handshake_passes(&server);
        assert_eq!(repeats > 0, is_repeated, "{reply}");
        assert!(repeats <= 1 + started.elapsed().as_secs(), "{reply}: {repeats}");
    }
}

/// Returns `true` if `command` calls `lua/hidden.lua`.
fn is_probe(command: &Command) -> bool {
    command.get(1).is_some_and(|script| script.windows(6).any(|it| it == b"HIDDEN"))
}

#[test]
fn second_command_serves_the_queue_if_scripts_cannot_reach_undeclared_keys() {
    let server = Server::start().unwrap();
    let proxy = Fake::start(server.tcp_url(), |command| match &command[..] {
        [_, name] if name == b"GETREDIR" => Act::Reply(b"-ERR unknown command\r\n".into()),
        _ if is_probe(command) => Act::Reply(b":1\r\n".into()),
        [_, script, _, _, ..] if script == Script::Batch.digest() => {
            Act::Reply(b"-ERR script tried accessing undeclared key\r\n".into())
        }
        _ => Act::Forward,
    });
    assert_release_calls_the_waiter(&server, &proxy.unwrap());
}
