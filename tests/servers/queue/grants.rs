//! The queue grants every lock on one key itself, and reports when it cannot serve.

use quorlock::{Fencing, LockRequest, Locker};
use test_support::{
    block_on, calls,
    features::{ACL, SHARD_CHANNELS, lacks},
    on_all,
};

use crate::queue::{
    client::{Kind, connect},
    nodes::{Nodes, QUEUE_KEY, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(every_kind_is_granted_without_a_claim: single, cluster; long: plain, sentinel, old_acl_cluster);
fn every_kind_is_granted_without_a_claim(nodes: &Nodes) {
    let requests: [fn(&Locker) -> LockRequest<'static, Locker>; 6] = [
        |it| it.lock("job:0"),
        |it| it.lock("job:0").shared(),
        |it| it.semaphore("job:0", 2),
        |it| it.slots("job", 1),
        |it| it.lock(RESOURCE).fencing(Fencing::Confirmed),
        |it| it.lock(RESOURCE).shared().fencing(Fencing::Confirmed),
    ];
    for (index, request) in requests.into_iter().enumerate() {
        let resource = if index < 4 { "job:0" } else { RESOURCE };
        let [holder, waiter] = ["holder", "waiter"].map(|it| connect(nodes.builder().label(it)));
        let held = holder.lock(resource).acquire().unwrap();
        let waiting = request(&waiter).acquire_async();
        nodes.wait_until_queued(resource, "waiter");
        held.release().unwrap();
        let guard = block_on(waiting).unwrap();
        assert_eq!(waiter.stats().unwrap().queue_grants, 1, "{index}");
        assert!(holder.lock(resource).try_acquire().unwrap_err().is_contended());
        guard.release().unwrap();
        nodes.assert_keys(&[]);
    }
}

#[test]
fn cluster_grant_continues_the_counter_of_a_key_without_a_hash_tag() {
    let nodes = Nodes::cluster();
    let builder = nodes.builder().fencing(Fencing::Confirmed).hand_overs(0);
    let [holder, waiter] = ["holder", "waiter"].map(|it| connect(builder.clone().label(it)));
    let held = holder.lock("job").acquire().unwrap();
    let waiting = waiter.lock("job").acquire_async();
    nodes.wait_until_queued("job", "waiter");
    let first = held.fencing_token();
    held.release().unwrap();
    let second = block_on(waiting).unwrap().fencing_token();
    let third = holder.lock("job").acquire().unwrap().fencing_token();
    assert!(first < second && second < third, "{first:?} {second:?} {third:?}");
    assert_eq!(waiter.stats().unwrap().queue_grants, 1);
}

on_nodes!(shard_channels_follow_a_migration_and_a_disconnect: cluster);
fn shard_channels_follow_a_migration_and_a_disconnect(nodes: &mut Nodes) {
    if lacks(&nodes.servers()[0], SHARD_CHANNELS) {
        return;
    }
    nodes.stop_monitors();
    let disconnect = |it: &Nodes| {
        it.servers().iter().for_each(|it| drop(it.command(&["CLIENT", "KILL", "TYPE", "pubsub"])))
    };
    for fault in [Nodes::move_slot, disconnect] {
        let holder = Holder::uncontended(nodes);
        let waiters = Waiters::queued(nodes, &[Kind::Exclusive, Kind::Shared, Kind::Permit(1)]);
        let queue = nodes.servers().iter().find_map(|it| it.get(QUEUE_KEY).ok()?).unwrap();
        assert_eq!(queue.matches(" shard ").count(), 3, "{queue}");
        fault(nodes);
        holder.release();
        assert_eq!(waiters.serve_all().len(), 3);
        waiters.finish();
    }
    assert!(nodes.servers().iter().all(|it| calls(it, "publish") == 0), "a broadcast");
}

#[test]
fn error_in_serving_is_counted_and_the_release_succeeds() {
    let nodes = Nodes::single();
    if lacks(&nodes.servers()[0], ACL) {
        return;
    }
    let locker = connect(nodes.builder());
    let guards = [locker.lock("a").acquire(), locker.lock("b").shared().acquire()];
    on_all(nodes.servers(), &["ACL", "SETUSER", "default", "-time"]);
    for (count, (guard, name)) in (1..).zip(guards.into_iter().zip(["a", "b"])) {
        on_all(nodes.servers(), &["SET", &format!("locks/{name}:wait-queue"), "queue:1 0 - -\n"]);
        guard.unwrap().release().unwrap();
        wait_until("it is counted", || locker.stats().unwrap().nodes[0].queue_errors == count);
    }
}
