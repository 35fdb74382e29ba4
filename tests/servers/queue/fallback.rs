//! Waiting if the queue is restricted, unusable or disabled.

use std::time::SystemTime;

use quorlock::{Severity, testing::Answer};
use test_support::{all_have, on_all, pttl, values};

use crate::queue::{
    client::Kind,
    fairness::saturate,
    nodes::{KEY, Nodes, QUEUE_KEY, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(inspection_names_the_missing_permissions: old_acl);

fn inspection_names_the_missing_permissions(nodes: &Nodes) {
    let findings = nodes.builder().inspect().unwrap().findings;
    let text = format!("{findings:?}");
    assert!(text.contains("+publish") && text.contains("+subscribe"), "{text}");
    assert!(
        findings.iter().all(|it| matches!(it.severity, Severity::Remark | Severity::Warning)),
        "{text}"
    );
}

on_nodes!(user_without_the_sorted_set_commands_waits_outside_the_queue: no_sorted_sets);

fn user_without_the_sorted_set_commands_waits_outside_the_queue(nodes: &Nodes) {
    let text = format!("{:?}", nodes.builder().inspect().unwrap().findings);
    assert!(text.contains("+zadd +zlexcount +zrangebylex +zremrangebylex"), "{text}");
    let holder = Holder::uncontended(nodes);
    nodes.take_commands(0);
    let mut waiters = Waiters::new();
    waiters.start(nodes.builder(), Kind::Exclusive);
    let mut commands = Vec::new();
    wait_until("the waiter watches the lock", || {
        commands.extend(nodes.take_commands(0));
        commands.iter().any(|command| command.contains(&format!("\"PTTL\" \"{KEY}\"")))
    });
    assert!(!commands.iter().any(|command| command.contains("\"join\"")), "{commands:?}");
    holder.release();
    waiters.expect(&[0]);
}

on_nodes!(subscribed_waiters_are_served_after_holders_without_channel_rights: old_acl);

/// A script publishes with the rights of its caller, so nobody is told of these releases. The
/// subscribed waiters are not at the front when they join.
fn subscribed_waiters_are_served_after_holders_without_channel_rights(nodes: &mut Nodes) {
    let restricted = nodes.builder();
    nodes.urls = nodes.observed.clone();
    let (holder, waiters) = Holder::ahead_of(nodes, restricted.clone(), None, || {
        let mut waiters = Waiters::new();
        for kind in [Kind::Exclusive, Kind::Shared] {
            waiters.queue(nodes, restricted.clone(), Kind::Exclusive);
            waiters.queue(nodes, nodes.builder(), kind);
        }
        waiters
    });
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

fn wait_until_refused_by_the_queue(nodes: &Nodes) {
    let mut commands = Vec::new();
    wait_until("the waiter has tried the queue and then checked the lock", || {
        commands.extend(nodes.take_commands(0));
        // Without tracking, a waiter checks a full queue by joining again.
        commands.iter().skip_while(|it| !it.contains(QUEUE_KEY)).any(|it| !it.contains(QUEUE_KEY))
            || commands.iter().any(|it| it.contains("\"rejoin\""))
    });
}

/// Checks that a waiter of `kind` that cannot join the queue leaves the held lock alone, and gets
/// it after the release.
fn assert_races(nodes: &Nodes, kind: Kind, spoil_queue: impl FnOnce()) {
    let holder = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    let held = values(nodes.servers(), KEY);
    spoil_queue();
    nodes.take_commands(0);
    let mut waiters = Waiters::new();
    waiters.start(nodes.builder(), kind);
    wait_until_refused_by_the_queue(nodes);
    assert_eq!(values(nodes.servers(), KEY), held);
    assert!(nodes.servers().iter().all(|server| pttl(server, KEY) > 500_000));
    waiters.assert_waiting();
    holder.release();
    waiters.assert_served_in_order();
    waiters.finish();
}

on_nodes!(foreign_value_under_the_queue_key_is_left_alone: plain);

fn foreign_value_under_the_queue_key_is_left_alone(nodes: &Nodes) {
    let dumps = || -> Vec<Answer> {
        nodes.servers().iter().map(|it| it.command(&["DUMP", QUEUE_KEY]).unwrap()).collect()
    };
    for write in [&["SET", QUEUE_KEY, "not a queue"][..], &["HSET", QUEUE_KEY, "field", "value"]] {
        on_all(nodes.servers(), write);
        let before = dumps();
        for kind in Kind::ALL {
            println!("{write:?}, {kind:?}");
            assert_races(nodes, kind, || ());
            nodes.assert_keys(&[QUEUE_KEY]);
        }
        assert_eq!(dumps(), before);
        assert!(nodes.servers().iter().all(|server| pttl(server, QUEUE_KEY) == -1));
        on_all(nodes.servers(), &["DEL", QUEUE_KEY]);
    }
}

on_nodes!(foreign_value_on_a_minority_keeps_the_order: plain);

fn foreign_value_on_a_minority_keeps_the_order(nodes: &mut Nodes) {
    on_all(&nodes.servers()[2..], &["SET", QUEUE_KEY, "not a queue"]);
    nodes.observed.truncate(2);
    let holder = Holder::uncontended(nodes);
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive, Kind::Permit(1)].repeat(3));
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[QUEUE_KEY]);
    assert_eq!(nodes.servers()[2].get(QUEUE_KEY).unwrap().unwrap(), "not a queue");
}

on_nodes!(waiter_that_finds_the_queue_full_still_gets_the_lock: plain);

/// The entries belong to dead waiters without pub/sub, which stay until their turn.
fn waiter_that_finds_the_queue_full_still_gets_the_lock(nodes: &Nodes) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let entry = |id: u32| {
        let (micros, millis) = (now.as_micros(), now.as_millis());
        format!("\n{micros:016}{id:018}000001 x1 pull waits {millis} 0 - dead")
    };
    let queue = format!("queue:1 0 - -{}", (0..3600).map(entry).collect::<String>());
    assert!(queue.len() > 256 * 1024);
    for kind in [Kind::Exclusive, Kind::Shared] {
        assert_races(nodes, kind, || {
            on_all(nodes.servers(), &["SET", QUEUE_KEY, &queue, "PX", "600000"]);
        });
    }
}

on_nodes!(disabled_queue_is_never_used: plain);

fn disabled_queue_is_never_used(nodes: &Nodes) {
    let builder = nodes.builder().wait_queue(false);
    for kind in Kind::ALL {
        println!("{kind:?}");
        let (holder, mut waiters) = (Holder::acquire(builder.clone(), None), Waiters::new());
        let mut commands = nodes.take_commands(0);
        let before = commands.len();
        let label = waiters.start(builder.clone(), kind);
        wait_until("the waiter is refused", || {
            commands.extend(nodes.take_commands(0));
            commands[before..].iter().any(|it| it.contains(&label))
        });
        waiters.assert_waiting();
        holder.release();
        waiters.assert_served_in_order();
        nodes.assert_keys(&[]);
        commands.extend(nodes.take_commands(0));
        commands.retain(|it| it.contains(QUEUE_KEY));
        assert_eq!(commands, [""; 0]);
    }
}

on_nodes!(clients_without_the_queue_exclude_each_other_and_all_get_turns: plain);

fn clients_without_the_queue_exclude_each_other_and_all_get_turns(nodes: &Nodes) {
    let kinds = [Kind::Exclusive, Kind::Confirmed, Kind::Exclusive];
    let order = saturate(&nodes.builder().wait_queue(false), &kinds, 5);
    assert!((0..3).all(|client| order.contains(&client)), "{order:?}");
    nodes.assert_keys(&[]);
}

on_nodes!(waiter_joins_once_the_queue_is_usable: plain);

fn waiter_joins_once_the_queue_is_usable(nodes: &Nodes) {
    let (holder, mut waiters) = (Holder::uncontended(nodes), Waiters::new());
    on_all(nodes.servers(), &["SET", QUEUE_KEY, "not a queue"]);
    let label = waiters.start(nodes.builder(), Kind::Exclusive);
    wait_until_refused_by_the_queue(nodes);
    on_all(nodes.servers(), &["DEL", QUEUE_KEY]);
    nodes.wait_until_queued(RESOURCE, &label);
    holder.release();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}
