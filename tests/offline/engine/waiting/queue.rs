//! The local queue for a key: when its head retries, and how the lock passes through it.

use std::time::Duration;

use quorlock::{
    AcquireError,
    internal::{
        engine::{Event, Reporting},
        ids::RequestId,
        request::Spec,
        script::Script,
    },
};
use test_support::world::{World, ms, secs, watched};

use super::{GRACE, in_both_modes, pass_grace, world_with};

/// Returns a request for "r" that waits for up to `timeout`.
fn patient(world: &World, timeout: Duration) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(timeout)), ..watched("r") }
}

fn attempts(world: &World) -> u64 {
    world.engine.counts().attempts
}

#[test]
fn waiter_retries_only_when_a_quorum_may_be_free() {
    in_both_modes(5, |mut world| {
        world.taken_until(world.now.after(secs(60)));
        world.acquire(patient(&world, secs(30)));
        world.live(ms(1));
        for node in [0, 1, 4] {
            assert!(world.nodes.iter().all(|node| node.inbox.is_empty()), "before node {node}");
            world.delete(node, "r");
            world.deliver(node);
            world.pass(Duration::ZERO);
        }
        world.settle();
        pass_grace(&mut world);
        assert_eq!(world.granted().attempt.number(), 2);
    });
}

#[test]
fn waiter_retries_when_the_keys_expire() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(ms(40)));
        world.acquire(patient(&world, secs(30)));
        world.settle();
        world.live(ms(40));
        assert_eq!(attempts(&world), 1);
        world.live(ms(7));
        assert_eq!(attempts(&world), 2);
        world.granted();
    });
}

#[test]
fn waiter_tolerates_unrelated_pushes_and_reacts_to_a_flush() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(secs(60)));
        world.acquire(patient(&world, secs(30)));
        world.live(ms(1));
        for push in [
            &b">2\r\n$10\r\ninvalidate\r\n*1\r\n$5\r\nother\r\n"[..],
            b">2\r\n+invalidate\r\n*2\r\n$5\r\nother\r\n$1\r\nx\r\n",
            b">1\r\n+tracking-redir-broken\r\n",
            b">3\r\n$7\r\nmessage\r\n_\r\n:1\r\n",
            b">0\r\n",
        ] {
            world.feed(0, push);
            assert!(world.nodes[0].connected, "{push:?}");
        }
        // Two nodes report that all keys were flushed.
        for node in 0..2 {
            world.flush(node);
            world.deliver(node);
        }
        world.pass(Duration::ZERO);
        world.settle();
        assert!(world.events.is_empty(), "{:?}", world.events);
        // A racing waiter adds a random delay of up to 5 ms.
        world.live(GRACE + ms(5));
        world.granted();
    });
}

#[test]
fn waiter_polls_servers_without_notifications() {
    in_both_modes(3, |mut world| {
        for node in &mut world.nodes {
            node.instead = Some(Box::new(|command| match &*command[0] {
                b"PTTL" => Some(b"-NOPERM this user has no permissions\r\n".into()),
                b"CLIENT" => Some(b"-ERR no\r\n".into()),
                _ => None,
            }));
        }
        world.taken_until(world.now.after(ms(600)));
        world.acquire(patient(&world, secs(30)));
        world.live(secs(1));
        world.granted();
        assert_eq!(world.ready(), 3);
    });
}

/// Without a quorum of nodes, only a reconnection can justify another attempt.
#[test]
fn an_outage_is_not_taken_for_a_free_lock() {
    in_both_modes(3, |mut world| {
        for node in 1..3 {
            world.nodes[node].up = false;
            world.cut(node);
        }
        world.live(ms(1));
        world.acquire(patient(&world, secs(30)));
        world.live(secs(1));
        assert_eq!(attempts(&world), 1);
        world.nodes[2].up = true;
        world.live(secs(3));
        world.granted();
    });
}

#[test]
fn request_can_delay_its_first_attempt() {
    let mut world = World::new(3);
    world.acquire(Spec { initial_delay: secs(1), ..patient(&world, secs(60)) });
    world.live(ms(999));
    assert!(world.take_logs().iter().all(Vec::is_empty), "it has asked");
    world.live(ms(2));
    world.granted();
}

#[test]
fn only_the_head_of_the_queue_makes_attempts() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(secs(60)));
        for _ in 0..100 {
            world.acquire(patient(&world, secs(30)));
        }
        world.live(ms(1));
        assert_eq!(attempts(&world), 1);
        (0..3).for_each(|node| world.delete(node, "r"));
        world.settle();
        world.pass(Duration::ZERO);
        world.settle();
        pass_grace(&mut world);
        assert_eq!(attempts(&world), 2);
        // Each waiter gets the lock with one attempt and one round trip.
        for served in 0..100 {
            let grant = world.granted();
            let before = attempts(&world);
            world.release(grant.lease);
            world.settle();
            world.events.retain(|event| !matches!(event, Event::Released { .. }));
            if served == 99 {
                break;
            }
            assert_eq!(attempts(&world), before + 1, "after {served}");
        }
        assert_eq!(world.holders("r"), [None, None, None]);
    });
}

/// The waiter's first attempt is still in flight when the local holder releases the lock.
#[test]
fn waiter_retries_in_the_same_write_as_a_local_release() {
    for is_refused in [false, true] {
        in_both_modes(3, |mut world| {
            let grant = world.acquired_by(watched("r"));
            world.acquire(patient(&world, secs(30)));
            if is_refused {
                (0..3).for_each(|node| world.serve(node));
            }
            let writes: Vec<_> = world.nodes.iter().map(|node| node.writes).collect();
            world.release(grant.lease);
            let more = world.nodes.iter().zip(writes).map(|(node, before)| node.writes - before);
            assert_eq!(more.collect::<Vec<_>>(), [1; 3]);
            (0..2).for_each(|node| world.answer(node));
            world.events.retain(|event| !matches!(event, Event::Released { .. }));
            assert_eq!(world.granted().attempt.number(), 2);
        });
    }
}

/// Without the nodes' queues, only a pause gives other processes a chance.
#[test]
fn local_holders_pause_every_fifty_milliseconds_only_if_they_race() {
    for wait_queue in [true, false] {
        let mut world = world_with(3, wait_queue);
        let mut grant = world.acquired_by(watched("r"));
        let mut pauses = Vec::new();
        for holder in 1..=12 {
            world.acquire(patient(&world, secs(30)));
            world.live(ms(13));
            world.engine.release(world.now, grant.lease, Reporting::Unawaited);
            world.carry();
            world.settle();
            if world.events.is_empty() {
                assert_eq!(world.holders("r"), [None, None, None]);
                pauses.push(holder);
                world.live(ms(5));
            }
            grant = world.granted();
        }
        assert_eq!(pauses, if wait_queue { vec![] } else { vec![4, 8, 12] });
    }
}

/// The engine is not polled until after the deadline. A new attempt could only time out, and would
/// hide the contention from the error.
#[test]
fn waiter_that_wakes_after_its_deadline_reports_contention() {
    let mut world = World::new(3);
    world.taken_until(world.now.after(secs(60)));
    world.acquire(patient(&world, secs(1)));
    world.settle();
    world.take_logs();
    world.now = world.now.after(secs(2));
    world.engine.handle_timeout(world.now);
    world.carry();
    let Event::NotAcquired { error, .. } = &world.events[0] else { panic!("{:?}", world.events) };
    assert!(error.is_contended(), "{error}");
    assert!(world.take_logs().iter().all(Vec::is_empty));
}

/// The second waiter becomes the head when the first gets the lock, so no node ever refuses it.
#[test]
fn waiter_behind_a_local_holder_reports_contention() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(ms(40)));
        for timeout in [secs(30), secs(2)] {
            world.acquire(patient(&world, timeout));
        }
        world.live(ms(50));
        world.granted();
        world.live(secs(2));
        let error = world.not_acquired();
        assert!(error.is_contended(), "{error}");
    });
}

#[test]
fn each_waiter_keeps_its_own_deadline() {
    in_both_modes(3, |mut world| {
        world.taken_until(world.now.after(secs(60)));
        let ids: Vec<RequestId> = [secs(9), secs(1), secs(5)]
            .map(|timeout| world.acquire(patient(&world, timeout)))
            .into();
        let mut ended = Vec::new();
        for second in 1..=10 {
            world.live(secs(1));
            for event in world.events.drain(..) {
                let Event::NotAcquired { request, error: AcquireError::DeadlineExceeded(_) } =
                    event
                else {
                    panic!("{event:?}")
                };
                ended.push((second, ids.iter().position(|id| *id == request).unwrap()));
            }
        }
        assert_eq!(ended, [(1, 1), (5, 2), (9, 0)]);
    });
}

/// Cancels each of three waiters after each possible number of steps. The other two must get the
/// lock.
#[test]
fn cancelled_waiter_neither_blocks_the_queue_nor_leaves_keys() {
    for cancelled in 0..3 {
        for steps in 0..=7 {
            in_both_modes(3, |mut world| {
                world.taken_until(world.now.after(secs(60)));
                let ids: Vec<_> =
                    (0..3).map(|_| world.acquire(patient(&world, secs(30)))).collect();
                for step in 0..steps {
                    match step {
                        0 => world.serve(0),
                        1 => world.deliver(0),
                        2 => world.live(ms(1)),
                        3 => (0..2).for_each(|node| world.delete(node, "r")),
                        4 => world.deliver(0),
                        5 => world.deliver(1),
                        _ => world.pass(Duration::ZERO),
                    }
                }
                world.engine.cancel(world.now, ids[cancelled]);
                world.carry();
                world.nodes.iter_mut().for_each(|node| {
                    node.keys.retain(|_, (token, _)| token != b"theirs");
                });
                let mut served = 0;
                for _ in 0..20 {
                    world.live(ms(300));
                    while let Some(position) = world
                        .events
                        .iter()
                        .position(|event| matches!(event, Event::Acquired { .. }))
                    {
                        let Event::Acquired { grant, request } = world.events.remove(position)
                        else {
                            unreachable!()
                        };
                        assert_ne!(request, ids[cancelled], "{cancelled} after {steps}");
                        served += 1;
                        world.release(grant.lease);
                        world.settle();
                    }
                }
                assert_eq!(served, 2, "{cancelled} after {steps}");
                assert_eq!(world.holders("r"), [None, None, None]);
                assert_eq!(world.engine.leases().releasing(), 0);
            });
        }
    }
}

#[test]
fn lost_script_is_sent_once_for_all_calls_in_flight() {
    let mut world = World::new(1);
    let wait_for = |world: &mut World, name: &str| {
        let theirs = (b"theirs".to_vec(), world.now.after(secs(60)));
        world.nodes[0].keys.insert(format!("lock:{name}").into(), theirs);
        world.acquire(Spec { resource: name.as_bytes(), ..patient(world, secs(30)) });
    };
    wait_for(&mut world, "r");
    world.live(ms(1));
    world.nodes[0].scripts.clear();
    world.nodes[0].sources.clear();
    (0..12).for_each(|name| wait_for(&mut world, &name.to_string()));
    world.live(ms(1));
    assert_eq!(world.entries(0).len(), 13);
    assert_eq!(world.nodes[0].sources.iter().filter(|it| **it == Script::Queue).count(), 1);
}
