//! Local readers that share one entry on the nodes.

use quorlock::{
    AcquireError, ReleaseError, Token,
    internal::{
        engine::{Event, Grant, Reporting, Settings},
        ids::LeaseId,
        kind::LockKind,
        lease::Ownership,
        request::Spec,
        script::Script,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, kept, ms, secs};

fn reader() -> Spec<'static> {
    Spec { kind: LockKind::Shared, max_holders: 100, ..kept("r", None) }
}

/// Returns three nodes that list only a group, and its `count` members.
fn group(count: usize) -> (World, Vec<Grant>) {
    let shares = |it: &mut Settings| (it.max_handoffs, it.repair) = (7, true);
    let mut world = World::with_settings(World::greetings(3), shares).connected();
    let lone = world.acquired_by(reader());
    let members: Vec<_> = (0..count).map(|_| world.acquired_by(reader())).collect();
    assert!(members.iter().all(|member| member.is_member));
    world.engine.release(world.now, lone.lease, Reporting::Unawaited);
    world.carry();
    world.live(ms(20));
    world.take_logs();
    (world, members)
}

/// Starts the awaited release of a guard, or of a bare token if `lease` is `None`.
fn release(world: &mut World, lease: Option<LeaseId>, token: Token) {
    let (kind, node_timeout) = (LockKind::Shared, NODE_TIMEOUT);
    let owner = Ownership { kind, resource: b"r", token, node_timeout, min_hold: None };
    match lease {
        Some(lease) => world.engine.release_owned(world.now, lease, owner, Reporting::Awaited),
        None => world.engine.release_token(world.now, owner, Reporting::Awaited),
    };
    world.carry();
}

/// Takes all events, and returns the results of the releases among them.
fn results(world: &mut World) -> Vec<&'static str> {
    let name = |event| match event {
        Event::Released { result: Ok(()), .. } => Some("ok"),
        Event::Released { result: Err(ReleaseError::NotHeld(_)), .. } => Some("not held"),
        Event::Released { .. } => Some("no quorum"),
        _ => None,
    };
    world.events.drain(..).filter_map(name).collect()
}

#[test]
fn simultaneous_releases_share_one_command_and_a_drop_needs_none() {
    let (mut world, members) = group(200);
    members[..99]
        .iter()
        .for_each(|it| world.engine.release(world.now, it.lease, Reporting::Unawaited));
    members[100..].iter().for_each(|it| release(&mut world, Some(it.lease), it.token));
    assert!(results(&mut world).is_empty());
    world.live(ms(1));
    assert_eq!(results(&mut world), ["ok"; 100]);
    assert_eq!(world.nodes[0].take_log().len(), 1);
    assert_eq!(world.engine.leases().releasing(), 0);
    world.extend(members[99].lease, TTL).unwrap();
    world.live(ms(1));
    world.extended().unwrap();
}

#[test]
fn release_does_not_rely_on_a_command_that_was_sent_before_it() {
    let (mut world, members) = group(3);
    release(&mut world, Some(members[0].lease), members[0].token);
    world.pass(ms(1));
    (0..3).for_each(|node| world.serve(node));
    (0..3).for_each(|node| world.delete(node, "r"));
    release(&mut world, Some(members[1].lease), members[1].token);
    world.live(ms(1));
    assert_eq!(results(&mut world), ["ok", "not held"]);
}

#[test]
fn release_is_sent_before_that_of_its_entry() {
    let (mut world, members) = group(2);
    release(&mut world, Some(members[0].lease), members[0].token);
    world.engine.release(world.now, members[1].lease, Reporting::Unawaited);
    world.carry();
    world.live(ms(1));
    assert_eq!(results(&mut world), ["ok"]);
    assert_eq!(world.holders("r"), [None, None, None]);
}

/// The nodes lack the script for the member's release, and get it from another client before they
/// run that of the entry.
#[test]
fn resent_release_takes_the_result_of_the_entry_that_has_overtaken_it() {
    for (is_lost, expected) in [(false, "ok"), (true, "not held")] {
        for is_moved in [false, true] {
            let (mut world, members) = group(3);
            // This release loads the script, which the nodes then lose.
            release(&mut world, Some(members[2].lease), members[2].token);
            world.live(ms(1));
            assert_eq!(results(&mut world), ["ok"]);
            if is_lost {
                (0..3).for_each(|node| world.delete(node, "r"));
            }
            if is_moved {
                world.acquire(reader());
                (0..3).for_each(|node| world.serve(node));
            }
            release(&mut world, Some(members[0].lease), members[0].token);
            world.pass(ms(0));
            for node in 0..3 {
                let scripts = std::mem::take(&mut world.nodes[node].scripts);
                world.serve(node);
                world.nodes[node].scripts = scripts;
            }
            if is_moved {
                // The grant arrives before the `NOSCRIPT`, and the old entry is released.
                assert!(world.nodes[0].outbox.windows(8).any(|bytes| bytes == b"NOSCRIPT"));
            } else {
                world.engine.release(world.now, members[1].lease, Reporting::Unawaited);
                world.carry();
            }
            world.live(ms(1));
            assert_eq!(results(&mut world), [expected], "moved: {is_moved}");
        }
    }
}

#[test]
fn releases_fail_without_a_quorum() {
    let (mut world, members) = group(3);
    members.iter().for_each(|it| release(&mut world, Some(it.lease), it.token));
    world.live_on(&[0], secs(1));
    assert_eq!(results(&mut world), ["no quorum"; 3]);
}

/// The slowest node decides that the old entry was lost, after the others confirm the new one.
#[test]
fn release_right_after_a_move_reports_the_loss_of_the_old_entry() {
    let (mut world, mut members) = group(2);
    (1..3).for_each(|node| world.delete(node, "r"));
    world.acquire(reader());
    (0..2).for_each(|node| world.answer(node));
    members.push(world.granted());
    members.iter().for_each(|it| release(&mut world, Some(it.lease), it.token));
    world.live_on(&[0, 1], ms(1));
    world.live(ms(1));
    assert_eq!(results(&mut world), ["not held", "not held", "ok"]);
}

/// A try is granted before each reply to an extension, as on distant nodes.
#[test]
fn tries_do_not_starve_an_extension() {
    let (mut world, members) = group(1);
    let end = world.now.after(TTL * 2);
    while world.now < end {
        world.acquire(reader());
        (0..3).for_each(|node| world.deliver(node));
        (0..3).for_each(|node| world.serve(node));
        world.pass(ms(20));
        assert_eq!(world.lost(members[0].lease), None);
        for event in std::mem::take(&mut world.events) {
            if let Event::Acquired { grant, .. } = event {
                world.engine.release(world.now, grant.lease, Reporting::Unawaited);
            }
        }
    }
}

#[test]
fn token_can_be_used_before_its_entry_arrives() {
    let (mut world, members) = group(3);
    world.acquire(Spec { token: Some(members[0].token), ..reader() });
    release(&mut world, None, members[1].token);
    world.live(ms(200));
    assert!(members[..2].iter().all(|it| world.engine.reveal_token(world.now, it.lease)));
    world.carry();
    world.live(ms(200));
    assert!(world.events.iter().any(|event| matches!(event, Event::Acquired { .. })));
    assert_eq!(results(&mut world), ["ok"]);
}

#[test]
fn release_reports_that_the_token_was_released_during_its_separation() {
    for count in [1, 2] {
        let (mut world, members) = group(count);
        assert!(world.engine.reveal_token(world.now, members[0].lease));
        release(&mut world, None, members[0].token);
        members.iter().for_each(|it| release(&mut world, Some(it.lease), it.token));
        world.live(ms(1));
        assert_eq!(results(&mut world), ["ok", "not held", "ok"][..=count]);
        assert_eq!(world.holders("r"), [None, None, None]);
    }
}

#[test]
fn burst_of_token_reads_has_100_commands_in_flight() {
    let (mut world, members) = group(250);
    assert!(members.iter().all(|it| world.engine.reveal_token(world.now, it.lease)));
    world.carry();
    for expected in [100, 100, 50] {
        (0..3).for_each(|node| world.answer(node));
        let log = world.nodes[0].take_log();
        let copies = log.iter().filter(|it| it[1] == Script::ExtendListed.digest());
        assert_eq!(copies.count(), expected);
        world.pass(ms(1));
    }
    let is_separated = |it: &&Event| matches!(it, Event::Extended { result: Ok(_), .. });
    assert_eq!(world.events.iter().filter(is_separated).count(), 250);
}

#[test]
fn only_the_token_of_a_member_is_tried_again() {
    let (mut world, members) = group(1);
    for (token, commands) in [(Token::NONE, 1), (members[0].token, 6)] {
        world.acquire(Spec { token: Some(token), ..reader() });
        world.live(ms(350));
        assert!(matches!(world.not_acquired(), AcquireError::NotHeld(_)));
        assert_eq!(world.nodes[0].take_log().len(), commands);
        release(&mut world, None, token);
        world.live(ms(350));
        assert_eq!(results(&mut world), ["not held"]);
        world.take_logs();
    }
}

/// Node 2 loses the group's entry twice, and node 1 makes every separation fail.
#[test]
fn node_that_refuses_a_separation_is_repaired_before_it_is_asked_again() {
    let (mut world, members) = group(1);
    world.delete(2, "r");
    world.live(secs(3));
    assert!(world.holders("r")[2].is_some(), "the node was not repaired");

    world.delete(2, "r");
    world.nodes[1].instead = Some(Box::new(|_| Some(b"-ERR not now\r\n".into())));
    world.take_logs();
    assert!(world.engine.reveal_token(world.now, members[0].lease));
    world.carry();
    world.live(ms(350));
    let log = world.nodes[2].take_log();
    let unrepaired = log.iter().take_while(|it| it[1] != Script::RepairListed.digest());
    assert_eq!(unrepaired.count(), 1);
}
