//! Releases and extensions that leave in one write share a call of the batch script.

use std::{collections::HashMap, time::Duration};

use quorlock::{
    ExtendError, ReleaseError,
    internal::{
        engine::{Event, Grant, Reporting},
        script::Script,
    },
};
use test_support::world::{
    Command, NODE_TIMEOUT, TTL, WATCH_DELAY, World, kept, ms, secs, spec, ttl,
};

use crate::engine::{model::command::Command as Parsed, random::Random};

/// Acquires the locks "0", "1" and so on, and clears the nodes' logs.
fn hold(world: &mut World, count: usize) -> Vec<Grant> {
    for number in 0..count {
        world.engine.acquire(world.now, spec(&number.to_string()));
    }
    world.carry();
    world.settle();
    world.take_logs();
    take_grants(world)
}

fn take_grants(world: &mut World) -> Vec<Grant> {
    let grant = |event| match event {
        Event::Acquired { grant, .. } => grant,
        event => panic!("{event:?}"),
    };
    world.events.drain(..).map(grant).collect()
}

fn release_all(world: &mut World, grants: &[Grant]) {
    grants
        .iter()
        .for_each(|grant| world.engine.release(world.now, grant.lease, Reporting::Awaited));
    world.carry();
}

/// Returns the outcome of each release and extension in `grants`, as one letter each.
fn outcomes(world: &mut World, grants: &[Grant]) -> String {
    let outcome = |grant: &Grant| {
        let letter = world.events.iter().find_map(|event| match event {
            Event::Released { lease, result } if *lease == grant.lease => Some(match result {
                Ok(()) => 'r',
                Err(ReleaseError::NotHeld(_)) => 'n',
                Err(_) => '!',
            }),
            Event::Extended { lease, result, .. } if *lease == grant.lease => Some(match result {
                Ok(_) => 'e',
                Err(ExtendError::Lost(_)) => 'l',
                Err(_) => '!',
            }),
            _ => None,
        });
        letter.unwrap_or('-')
    };
    let letters = grants.iter().map(outcome).collect();
    world.events.clear();
    letters
}

fn parse(command: &Command) -> Parsed {
    Parsed::parse(&command.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

/// Returns the number of locks in each lock command that node 0 has run since the last call.
fn sizes(world: &mut World) -> Vec<usize> {
    let size = |command| match parse(command) {
        Parsed::Batch(members) => Some(members.len()),
        Parsed::Queue(_) => None,
        _ => Some(1),
    };
    world.take_logs()[0].iter().filter_map(size).collect()
}

fn is_batch(command: &Command) -> bool {
    command[0] == b"EVALSHA" && command[1] == Script::Batch.digest() && command[2] != b"1"
}

#[test]
fn each_lock_in_a_batch_gets_its_own_result() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 6);
    for node in 0..3 {
        ["1", "2"].iter().for_each(|resource| world.delete(node, resource));
    }
    for (number, grant) in (0..).zip(&grants) {
        match number % 2 {
            0 => world.engine.release(world.now, grant.lease, Reporting::Awaited),
            _ => {
                let ttl = ttl(secs(20 + number));
                world.engine.extend(world.now, grant.lease, ttl, NODE_TIMEOUT).unwrap();
            }
        }
    }
    world.carry();
    world.settle();
    assert_eq!(outcomes(&mut world, &grants), "rlnere");
    assert_eq!(sizes(&mut world), [6]);
    for node in &world.nodes {
        let left: Vec<_> = node.keys.values().map(|(_, until)| until.since(world.now)).collect();
        assert_eq!(left, [secs(23), secs(25)]);
    }
}

#[test]
fn lone_release_is_sent_at_once_by_itself() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 2);
    for grant in grants.chunks(1) {
        release_all(&mut world, grant);
        assert!(!world.engine.is_sending());
    }
    world.settle();
    assert_eq!(sizes(&mut world), [1, 1]);
}

#[test]
fn batch_is_bounded_by_its_locks_and_by_its_bytes() {
    let mut world = World::new(1);
    let grants = hold(&mut world, 150);
    grants
        .iter()
        .for_each(|grant| world.engine.release(world.now, grant.lease, Reporting::Unawaited));
    world.carry();
    world.settle();
    let sizes_of_short = sizes(&mut world);
    assert_eq!(sizes_of_short.iter().max(), Some(&64));
    assert!(sizes_of_short.len() <= 5, "{sizes_of_short:?}");

    for letter in 'a'..='h' {
        world.engine.acquire(world.now, spec(&letter.to_string().repeat(4000)));
    }
    world.carry();
    world.settle();
    world.take_logs();
    let grants = take_grants(&mut world);
    grants
        .iter()
        .for_each(|grant| world.engine.release(world.now, grant.lease, Reporting::Unawaited));
    world.carry();
    world.settle();
    assert_eq!(sizes(&mut world), [4, 4]);
    assert!(world.nodes[0].keys.is_empty());
}

#[test]
fn locks_can_be_retaken_in_the_write_that_releases_them() {
    let mut world = World::new(3);
    for (number, grant) in hold(&mut world, 4).iter().enumerate() {
        world.engine.release(world.now, grant.lease, Reporting::Unawaited);
        world.engine.acquire(world.now, spec(&number.to_string()));
    }
    world.carry();
    world.settle();
    assert_eq!(take_grants(&mut world).len(), 4);
    assert_eq!(sizes(&mut world), [4, 1, 1, 1, 1]);
}

/// The socket of node 0 accepts nothing while the others grant the locks.
#[test]
fn release_does_not_overtake_its_unwritten_acquire() {
    let mut world = World::new(3);
    let earlier = hold(&mut world, 2);
    world.nodes[0].connected = false;
    release_all(&mut world, &earlier[..1]);
    world.engine.acquire(world.now, spec("late"));
    world.carry();
    world.settle();
    world.events.retain(|event| matches!(event, Event::Acquired { .. }));
    let late = take_grants(&mut world);
    release_all(&mut world, &earlier[1..]);
    release_all(&mut world, &late);
    world.nodes[0].connected = true;
    world.carry();
    world.settle();
    assert_eq!(sizes(&mut world), [2, 1, 1]);
    assert!(world.nodes.iter().all(|node| node.keys.is_empty()));
}

/// Node 0 is written to rarely, so it gets large batches. Node 1 gets each command by itself.
#[test]
fn commands_for_one_key_keep_their_order() {
    let mut batched = 0;
    for seed in 0..100 {
        let (mut world, mut random) = (World::new(3), Random(seed));
        let mut held: Vec<Grant> = Vec::new();
        for _ in 0..200 {
            world.nodes[0].connected = random.below(30) == 0;
            let index = usize::try_from(random.below(1000)).unwrap() % (held.len() + 1);
            match (held.get(index), random.below(4)) {
                (Some(_), 0) => {
                    world.engine.release(world.now, held.remove(index).lease, Reporting::Unawaited)
                }
                (Some(grant), 1) => {
                    world.engine.extend(world.now, grant.lease, ttl(TTL), NODE_TIMEOUT).unwrap();
                }
                _ => _ = world.engine.acquire(world.now, spec(&random.below(40).to_string())),
            }
            world.carry();
            world.settle();
            world.events.retain(|event| matches!(event, Event::Acquired { .. }));
            held.extend(take_grants(&mut world));
        }
        world.nodes[0].connected = true;
        world.carry();
        world.settle();
        let logs = world.take_logs();
        batched += logs[0].iter().filter(|command| is_batch(command)).count();
        assert_eq!(by_key(&logs[0]), by_key(&logs[1]), "seed {seed}");
        assert_eq!(world.nodes[0].keys, world.nodes[1].keys, "seed {seed}");
    }
    assert!(batched > 100, "only {batched} batches");
}

/// Returns the commands for each key in order, with batches replaced by their members.
fn by_key(log: &[Command]) -> HashMap<Vec<u8>, Vec<Parsed>> {
    let mut by_key = HashMap::<_, Vec<_>>::new();
    for command in log.iter().map(parse) {
        let members = if let Parsed::Batch(members) = command { members } else { vec![command] };
        for mut member in members {
            // The undo of an attempt serves the queue only where it is not known to be refused.
            if let Parsed::Release { serves, .. } = &mut member {
                *serves = true;
            }
            by_key.entry(member.key().unwrap().into()).or_default().push(member);
        }
    }
    by_key
}

/// Covers fault R11.
#[test]
fn denied_key_fails_only_its_own_lock_and_pauses_batching() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 8);
    for node in &mut world.nodes {
        node.instead = Some(Box::new(|command| {
            let is_denied = command.iter().any(|word| word == b"lock:1");
            is_denied.then(|| b"-NOPERM no permissions to access a key\r\n".to_vec())
        }));
    }
    release_all(&mut world, &grants[..3]);
    world.settle();
    assert_eq!(outcomes(&mut world, &grants[..3]), "r!r");
    assert_eq!(sizes(&mut world), [3, 1, 1, 1]);

    release_all(&mut world, &grants[3..5]);
    world.settle();
    assert_eq!(sizes(&mut world), [1, 1]);

    // The denied release is retried in the same write as three others.
    world.now = world.now.after(secs(1));
    grants[5..]
        .iter()
        .for_each(|grant| world.engine.release(world.now, grant.lease, Reporting::Awaited));
    world.pass(Duration::ZERO);
    world.settle();
    assert_eq!(sizes(&mut world), [3, 1]);
    assert_eq!(outcomes(&mut world, &grants[3..]), "rrrrr");
}

#[test]
fn unreadable_key_is_sent_again_by_itself() {
    let mut world = World::new(1);
    let grants = hold(&mut world, 3);
    world.nodes[0].instead = Some(Box::new(|command| match &command[0][..] {
        b"EVALSHA" if is_batch(command) => Some(b"$9\r\nbatch 1?0\r\n".to_vec()),
        b"EVALSHA" => Some(b"-WRONGTYPE not a string\r\n".to_vec()),
        _ => None,
    }));
    release_all(&mut world, &grants);
    world.settle();
    assert_eq!(outcomes(&mut world, &grants), "rnn");
    assert_eq!(sizes(&mut world), [3, 1]);
}

#[test]
fn batch_script_is_loaded_again_after_a_flush() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 6);
    release_all(&mut world, &grants[..2]);
    world.settle();
    world.nodes.iter_mut().for_each(|node| node.scripts.clear());
    release_all(&mut world, &grants[2..4]);
    world.settle();
    world.pass(secs(1));
    release_all(&mut world, &grants[4..]);
    world.settle();
    assert_eq!(outcomes(&mut world, &grants), "rrrrrr");
    assert_eq!(sizes(&mut world), [2, 2, 1, 1, 2]);
}

#[test]
fn batch_that_is_lost_with_its_connection_is_sent_again() {
    let mut world = World::new(3);
    let grants = hold(&mut world, 4);
    release_all(&mut world, &grants);
    world.nodes[0].inbox.clear();
    world.cut(0);
    world.live(secs(1));
    assert_eq!(outcomes(&mut world, &grants), "rrrr");
    assert!(world.nodes.iter().all(|node| node.keys.is_empty()));
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn reply_for_another_command_closes_the_connection() {
    for reply in [":1\r\n", "+OK\r\n", "$7\r\nbatch 1\r\n"] {
        let mut world = World::new(1);
        let grants = hold(&mut world, 2);
        release_all(&mut world, &grants);
        world.feed(0, format!("$2\r\nab\r\n{reply}").as_bytes());
        assert_eq!(world.engine.counts().protocol_errors, 1, "{reply:?}");
        assert_eq!(outcomes(&mut world, &grants), "--");
    }
}

#[test]
fn proxy_and_user_who_cannot_load_scripts_get_no_batches() {
    for rejected in [&b"GETREDIR"[..], b"LOAD"] {
        let mut world = World::unconnected(1);
        world.nodes[0].instead = Some(Box::new(move |command| {
            (command.get(1)? == rejected).then(|| b"-ERR unknown subcommand\r\n".to_vec())
        }));
        let mut world = world.connected();
        let grants = hold(&mut world, 3);
        release_all(&mut world, &grants);
        world.settle();
        assert_eq!(outcomes(&mut world, &grants), "rrr");
        assert!(sizes(&mut world).iter().all(|size| *size == 1));
    }
}

#[test]
fn keep_alive_extensions_that_are_nearly_due_share_a_batch() {
    let mut world = World::new(3);
    let started = world.now;
    for (resource, offset) in [("a", 0), ("b", 3), ("c", 8), ("d", 9)] {
        world.pass(started.after(ms(offset)).since(world.now));
        world.engine.acquire(world.now, kept(resource, None));
        world.carry();
        world.settle();
    }
    // The watches start first.
    world.live(2 * WATCH_DELAY);
    world.take_logs();
    let first = world.engine.poll_timeout().unwrap();
    world.live(first.since(world.now));
    assert_eq!(sizes(&mut world), [3]);
    world.live(ms(9));
    assert_eq!(sizes(&mut world), [1]);
}
