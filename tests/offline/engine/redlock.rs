//! The Redlock algorithm, step by step, on five nodes. Read this file first.
//!
//! Nothing happens in a [`World`] by itself. `answer` lets one node run its commands and reply,
//! `settle` lets all nodes do so, and `pass` advances the clock.

use quorlock::internal::{request::Spec, script::Script};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, spec};

/// Returns five connected nodes. Wait queues and nudges are off, because Redlock has neither.
fn five_nodes() -> World {
    let mut world = World::with_settings(World::greetings(5), |it| it.wait_queue = false);
    for node in world.engine.node_ids() {
        world.engine.nodes_mut()[node].set_nudges(false);
    }
    world.connected()
}

/// Returns the bytes that each node has received and not yet run.
fn sent(world: &World) -> Vec<String> {
    world.nodes.iter().map(|node| String::from_utf8(node.inbox.clone()).unwrap()).collect()
}

/// Encodes a command, whose words are separated by spaces, in RESP.
fn resp(command: &str) -> String {
    let words: Vec<_> = command.split(' ').map(|it| format!("${}\r\n{it}\r\n", it.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

fn set(token: &str) -> String {
    resp(&format!("SET lock:r {token} NX PX 10000"))
}

fn call(script: Script, arguments: &str) -> String {
    resp(&format!("EVALSHA {} 1 lock:r {arguments}", String::from_utf8_lossy(script.digest())))
}

#[test]
fn lock_is_acquired_extended_and_released() {
    let mut world = five_nodes();

    // Steps 1 and 2: read the clock, and send one key and token to all nodes before any replies.
    let started = world.now;
    world.acquire(spec("r"));
    let commands = sent(&world);

    // Step 3: a majority has the lock. The other two nodes are not awaited.
    world.pass(ms(20));
    [0, 1].into_iter().for_each(|node| world.answer(node));
    assert!(world.events.is_empty());
    world.answer(2);
    let grant = world.granted();
    let token = grant.token.as_str();
    assert_eq!(commands, vec![set(token); 5]);

    // Step 4: the validity is the TTL, less the elapsed time and a drift of 1 % and 2 ms.
    assert_eq!(grant.valid_until.since(started), TTL - ms(102));
    assert_eq!(grant.valid_until.since(world.now), TTL - ms(20) - ms(102));
    world.live(secs(1));

    // An extension and a release change a key only if it still has the token.
    world.extend(grant.lease, TTL).unwrap();
    assert_eq!(sent(&world), vec![call(Script::Extend, &format!("{token} 10000")); 5]);
    world.settle();
    world.extended().unwrap();
    world.release(grant.lease);
    assert_eq!(sent(&world), vec![call(Script::Release, token); 5]);
    world.settle();
    assert_eq!(world.holders("r"), vec![None; 5]);
}

#[test]
fn failed_attempt_is_released_on_all_nodes() {
    let mut world = five_nodes();
    world.acquire(spec("r"));
    [0, 1].into_iter().for_each(|node| world.answer(node));
    let token = world.holders("r")[0].clone().unwrap();

    // Step 2: each node has a timeout that is short compared with the TTL.
    world.pass(NODE_TIMEOUT);
    assert_eq!(world.no_quorum().granted(), 2);

    // Step 5: the silent nodes may still run the SET, so the release follows it there too.
    let release = call(Script::Release, &token);
    assert_eq!(sent(&world)[..2], vec![release.clone(); 2]);
    assert_eq!(sent(&world)[2..], vec![set(&token) + &release; 3]);
    world.settle();
    assert_eq!(world.holders("r"), vec![None; 5]);
}

#[test]
fn waiter_retries_until_the_lock_has_expired() {
    let mut world = five_nodes();
    world.taken_until(world.now.after(secs(1)));
    world.acquire(Spec { deadline: Some(world.now.after(secs(5))), ..spec("r") });
    world.live(secs(1));
    assert!(world.events.is_empty());
    world.live(ms(10));
    assert_eq!(world.granted().attempt.number(), 2);
}

#[test]
fn restarted_node_gets_no_request_until_its_locks_have_expired() {
    let mut world = five_nodes();
    world.acquired("earlier");
    world.nodes[4].set_run_id("restarted");
    world.cut(4);
    world.live(secs(1));
    world.acquire(spec("r"));
    assert_eq!(sent(&world)[4], "");
    world.live(TTL);
    world.events.clear();
    world.acquire(spec("r"));
    assert!(sent(&world)[4].starts_with("*6\r\n$3\r\nSET\r\n"));
}
