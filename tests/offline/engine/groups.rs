//! Local readers that share one entry on the nodes.

use quorlock::internal::{engine::Settings, kind::LockKind, request::Spec, script::Script};
use test_support::world::{World, kept, ms, secs};

/// Node 2 loses the group's entry twice, and node 1 makes every separation fail.
#[test]
fn node_that_refuses_a_separation_is_repaired_before_it_is_asked_again() {
    let shares = |it: &mut Settings| (it.max_handoffs, it.repair) = (7, true);
    let mut world = World::with_settings(World::greetings(3), shares).connected();
    let reader = Spec { kind: LockKind::Shared, max_holders: 100, ..kept("r", None) };
    world.acquired_by(reader);
    let member = world.acquired_by(reader);
    assert!(member.is_member);
    world.delete(2, "r");
    world.live(secs(3));
    assert!(world.holders("r")[2].is_some(), "the node was not repaired");

    world.delete(2, "r");
    world.nodes[1].instead = Some(Box::new(|_| Some(b"-ERR not now\r\n".into())));
    world.take_logs();
    assert!(world.engine.reveal_token(world.now, member.lease));
    world.carry();
    world.live(ms(350));
    let log = world.nodes[2].take_log();
    let unrepaired = log.iter().take_while(|it| it[1] != Script::RepairListed.digest());
    assert_eq!(unrepaired.count(), 1);
}
