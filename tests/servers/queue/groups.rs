//! Readers of one locker that share an entry. Each guard must behave as if it had its own.

use std::{
    pin::pin,
    sync::{Arc, Mutex, mpsc},
    task::{Context, Wake, Waker},
    thread,
};

use quorlock::{
    ExtendError, KeepAlive, LockGuard, LockRequest, Locker, LostReason, ReleaseError, Token,
};
use test_support::{
    block_on,
    features::{require_replicas, scripts_ignore_min_replicas},
    ms, on_all, secs,
};

use crate::queue::{
    client::{Kind, connect},
    nodes::{KEY, LIMIT, Nodes, RESOURCE, TTL, wait_until},
    waiters::{Holder, Waiters},
};

fn read(locker: &Locker) -> LockRequest<'static, Locker> {
    locker.lock(RESOURCE).shared()
}

/// Returns `count` readers that have waited for the same writer.
fn readers(nodes: &Nodes, locker: &Locker, count: usize) -> Vec<LockGuard> {
    let writer = Holder::uncontended(nodes);
    let requests: Vec<_> = (0..count).map(|_| read(locker).acquire_async()).collect();
    locker.stats().unwrap();
    writer.release();
    requests.into_iter().map(|request| block_on(request).unwrap()).collect()
}

/// Returns the largest number of readers that a node lists.
fn entries(nodes: &Nodes) -> usize {
    let status = nodes.builder().status(RESOURCE).unwrap();
    status.iter().map(|node| node.state().holders().len()).max().unwrap()
}

/// Returns the token of the first reader that a node lists.
fn listed_token(nodes: &Nodes) -> Token {
    let status = nodes.builder().status(RESOURCE).unwrap();
    status.iter().flat_map(|node| node.state().holders()).next().unwrap().token.parse().unwrap()
}

fn blocks_writers(nodes: &Nodes) -> bool {
    connect(nodes.builder()).lock(RESOURCE).try_acquire().is_err_and(|error| error.is_contended())
}

on_nodes!(thousands_of_readers_need_one_entry: plain, old_acl; long: sentinel, cluster);
fn thousands_of_readers_need_one_entry(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut guards = readers(nodes, &locker, 5000);
    assert_eq!(entries(nodes), 1);
    let last = guards.swap_remove(17);
    drop(guards);
    locker.flush(LIMIT);
    assert!(blocks_writers(nodes));
    last.release().unwrap();
    nodes.assert_keys(&[]);
    let stats = locker.stats().unwrap();
    assert_eq!((stats.acquired, stats.released), (5000, 5000));
}

on_nodes!(later_readers_take_their_group_along: single);
fn later_readers_take_their_group_along(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let next = |_| {
        thread::sleep(ms(12));
        read(&locker).try_acquire().unwrap()
    };
    let guards: Vec<_> = (0..120).map(next).collect();
    locker.flush(LIMIT);
    assert_eq!(entries(nodes), 2, "the first reader and the group");
    for guard in guards {
        guard.extend(TTL).unwrap();
    }
    nodes.assert_keys(&[]);
}

on_nodes!(waiting_writer_drains_a_group: plain);
fn waiting_writer_drains_a_group(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let guards = readers(nodes, &locker, 3);
    let wanted: Vec<_> = guards.iter().map(LockGuard::wanted).collect();
    let writer = Waiters::queued(nodes, &[Kind::Exclusive]);
    wait_until("each reader hears of the writer", || wanted.iter().all(|it| it.is_wanted()));
    thread::sleep(ms(20));
    assert!(read(&locker).try_acquire().unwrap_err().is_contended());
    writer.assert_waiting();
    drop(guards);
    writer.assert_served_in_order();
}

on_nodes!(token_affects_only_its_own_reader: plain, old_acl; long: cluster);
fn token_affects_only_its_own_reader(nodes: &Nodes) {
    let [locker, other] = [(); 2].map(|()| connect(nodes.builder()));
    let [released, passed, kept] = readers(nodes, &locker, 3).try_into().unwrap();
    let writer = Waiters::queued(nodes, &[Kind::Exclusive]);
    let validity = released.validity();
    let token = *released.token();
    assert!(released.validity() <= validity);
    locker.flush(LIMIT);
    read(&other).release(&token).unwrap();
    assert!(released.extend(TTL).is_err());
    let adopted = read(&other).adopt(&passed.into_token()).unwrap();
    kept.extend(TTL).unwrap();
    drop((kept, released));
    locker.close(LIMIT).unwrap();
    adopted.extend(TTL).unwrap();
    writer.assert_waiting();
    drop(adopted);
    writer.assert_served_in_order();
}

on_nodes!(token_gets_its_entry_after_an_outage: single);
fn token_gets_its_entry_after_an_outage(nodes: &Nodes) {
    let server = &nodes.servers()[0];
    if scripts_ignore_min_replicas(server) {
        return;
    }
    let locker = connect(nodes.builder());
    let [passed, kept] = readers(nodes, &locker, 2).try_into().unwrap();
    require_replicas(server, "1");
    let tokens = [passed.into_token(), *kept.token()];
    assert!(!nodes.all_list(&tokens[..1]));
    require_replicas(server, "0");
    wait_until("both have their entries", || nodes.all_list(&tokens));
    drop((read(&connect(nodes.builder())).adopt(&tokens[0]).unwrap(), kept));
    nodes.assert_keys(&[]);
}

/// A waker that detaches a guard, and sends its token.
struct Detacher(Mutex<Option<LockGuard>>, mpsc::Sender<Token>);

impl Wake for Detacher {
    fn wake(self: Arc<Self>) {
        let guard = self.0.lock().unwrap().take();
        guard.into_iter().for_each(|guard| self.1.send(guard.into_token()).unwrap());
    }
}

on_nodes!(token_can_be_taken_on_the_event_loop: single);
fn token_can_be_taken_on_the_event_loop(nodes: &Nodes) {
    let (locker, (sender, tokens)) = (connect(nodes.builder()), mpsc::channel());
    let guard = readers(nodes, &locker, 2).pop();
    let waker = Waker::from(Arc::new(Detacher(guard.into(), sender)));
    let writer = pin!(locker.lock(RESOURCE).timeout(secs(2)).acquire_async());
    assert!(writer.poll(&mut Context::from_waker(&waker)).is_pending());
    let token = tokens.recv_timeout(LIMIT).unwrap();
    wait_until("it has its entry", || nodes.all_list(&[token]));
    read(&connect(nodes.builder())).release(&token).unwrap();
    nodes.assert_keys(&[]);
}

on_nodes!(only_frequent_token_reads_stop_the_sharing: single);
fn only_frequent_token_reads_stop_the_sharing(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for (reads, expected) in [(1, 1), (40, 1), (0, 40)] {
        let guards = readers(nodes, &locker, 40);
        assert_eq!(entries(nodes), expected);
        guards.iter().take(reads).for_each(|guard| _ = guard.token());
    }
}

on_nodes!(each_reader_ends_at_its_own_time: single);
fn each_reader_ends_at_its_own_time(nodes: &Nodes) {
    let locker = connect(nodes.builder().without_keep_alive());
    let [short, usual, long] = readers(nodes, &locker, 3).try_into().unwrap();
    long.extend(TTL * 2).unwrap();
    short.extend(secs(2)).unwrap();
    assert!(short.validity() < secs(2) && long.validity() > TTL);
    assert!((TTL / 2..TTL).contains(&usual.validity()));
    assert!(test_support::pttl(&nodes.servers()[0], KEY) > 600_000);
    drop(long);
    wait_until("the entry is shortened", || {
        test_support::pttl(&nodes.servers()[0], KEY) <= 600_001
    });
    drop(usual);
    // The forgotten guard must not block writers for the others' TTL.
    nodes.assert_keys(&[]);
    assert_eq!(short.lost_signal().reason(), Some(LostReason::Expired));
}

on_nodes!(minimum_hold_outlasts_the_group: single);
fn minimum_hold_outlasts_the_group(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut guards = readers(nodes, &locker, 2);
    guards[0].at_least(TTL).unwrap();
    drop(guards);
    locker.close(LIMIT).unwrap();
    assert!(blocks_writers(nodes));
}

on_nodes!(minimum_hold_is_stored_while_the_group_goes_on: single);
fn minimum_hold_is_stored_while_the_group_goes_on(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let [longer, shorter, other] = readers(nodes, &locker, 3).try_into().unwrap();
    for (mut ended, hold) in [(longer, TTL * 3), (shorter, TTL)] {
        ended.at_least(hold).unwrap();
        ended.release().unwrap();
    }
    other.extend(TTL / 2).unwrap();
    assert_eq!(entries(nodes), 1);
    assert!(test_support::pttl(&nodes.servers()[0], KEY) > 1_200_000);
}

on_nodes!(keep_alive_extends_all_readers_and_finds_their_loss: plain);
fn keep_alive_extends_all_readers_and_finds_their_loss(nodes: &Nodes) {
    let builder = nodes.builder().ttl(secs(4)).node_timeout(secs(1));
    let locker = connect(builder.keep_alive(KeepAlive::default()).repair(false));
    let guards = readers(nodes, &locker, 200);
    thread::sleep(secs(5));
    assert!(guards.iter().all(|guard| !guard.lost_signal().is_lost()));
    on_all(nodes.servers(), &["DEL", KEY]);
    wait_until("all are lost", || guards.iter().all(|guard| guard.lost_signal().is_lost()));
    assert!(guards.iter().all(|guard| guard.lost_signal().reason() == Some(LostReason::Refused)));
}

on_nodes!(new_entry_does_not_hide_the_loss_of_the_old_one: single);
fn new_entry_does_not_hide_the_loss_of_the_old_one(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let guards = readers(nodes, &locker, 2);
    on_all(nodes.servers(), &["DEL", KEY]);
    thread::sleep(ms(20));
    let later = read(&locker).acquire().unwrap();
    assert!(guards.iter().all(|guard| matches!(guard.extend(TTL), Err(ExtendError::Lost(_)))));
    later.extend(TTL).unwrap();
}

on_nodes!(every_release_reports_a_deleted_entry: plain, old_acl; long: sentinel, cluster);
fn every_release_reports_a_deleted_entry(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut guards = readers(nodes, &locker, 8);
    guards.pop().unwrap().release().unwrap();
    locker.flush(LIMIT);
    read(&connect(nodes.builder())).release(&listed_token(nodes)).unwrap();
    let first = guards.pop().unwrap().release();
    let others: Vec<_> = guards.into_iter().map(LockGuard::release_async).collect();
    for result in others.into_iter().map(block_on).chain([first]) {
        assert!(matches!(result, Err(ReleaseError::NotHeld(_))), "{result:?}");
    }
}

on_nodes!(first_extension_of_each_reader_reports_the_loss: plain);
fn first_extension_of_each_reader_reports_the_loss(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for reads_token in [false, true] {
        let guards = readers(nodes, &locker, 3);
        on_all(nodes.servers(), &["DEL", KEY]);
        if reads_token {
            guards[0].token();
        }
        for guard in guards {
            assert!(matches!(guard.extend(TTL), Err(ExtendError::Lost(_))));
            assert!(guard.failed_extension().is_some());
            assert!(matches!(guard.extend(TTL), Err(ExtendError::Expired)));
        }
        locker.flush(LIMIT);
    }
}

on_nodes!(token_and_minimum_hold_need_no_reply: single);
fn token_and_minimum_hold_need_no_reply(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let [logged, mut kept] = readers(nodes, &locker, 2).try_into().unwrap();
    nodes.servers()[0].pause().unwrap();
    let token = *logged.token();
    kept.at_least(TTL).unwrap();
    assert!(logged.failed_extension().is_none() && kept.failed_extension().is_none());
    nodes.servers()[0].resume().unwrap();
    locker.flush(LIMIT);
    assert!(nodes.all_list(&[token]));
    assert_eq!(locker.stats().unwrap().extended, 0);
}

on_nodes!(debug_output_matches_the_listed_token_after_moves: single);
fn debug_output_matches_the_listed_token_after_moves(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let mut guards = readers(nodes, &locker, 2);
    for _ in 0..3 {
        thread::sleep(ms(12));
        guards.push(read(&locker).acquire().unwrap());
        locker.flush(LIMIT);
        let listed = format!("{:?}", listed_token(nodes));
        assert!(guards.iter().all(|guard| format!("{guard:?}").contains(&listed)), "{listed}");
    }
}

on_nodes!(readers_without_handoffs_have_their_own_entries: single);
fn readers_without_handoffs_have_their_own_entries(nodes: &Nodes) {
    let locker = connect(nodes.builder().hand_overs(0));
    let _guards = readers(nodes, &locker, 100);
    assert_eq!(entries(nodes), 100);
    let error = read(&locker).try_acquire().unwrap_err();
    assert!(error.is_contended());
    assert!(error.to_string().contains("too many readers (the limit is 100)"), "{error}");
}
