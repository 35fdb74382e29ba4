//! The number of commands that waiting costs.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, internal::script::Script};
use test_support::{
    all_have, block_on, calls,
    features::{TRACKING, lacks},
    ms, reset_calls, secs,
};

use crate::queue::{
    client::{Api, Client, Kind, connect, request},
    monitor::Monitor,
    nodes::{KEY, LIMIT, Nodes, QUEUE_KEY, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

on_nodes!(uncontended_locks_at_most_serve_the_queue: plain, sentinel, cluster, old_acl);
on_nodes!(crowd_for_permits_costs_few_calls_per_job: plain; long: old_acl);

/// Returns the commands for the lock that any server has received since the previous call.
fn lock_commands(nodes: &Nodes) -> Vec<String> {
    let commands = (0..nodes.servers().len()).flat_map(|server| nodes.take_commands(server));
    commands.filter(|command| command.contains(KEY)).collect()
}

fn uncontended_locks_at_most_serve_the_queue(nodes: &Nodes) {
    let is_cluster = nodes.urls[0].contains("+cluster");
    for (index, kind) in Kind::ALL.into_iter().chain([Kind::Exclusive; 2]).enumerate() {
        let client = Client::connect(nodes.builder(), Api::alternating(index, kind));
        client.acquire(kind).release();
        nodes.assert_keys(&[]);
        drop(client);
        let commands = lock_commands(nodes);
        assert!(commands.len() >= 2, "{kind:?}: {commands:#?}");
        let calls: Vec<_> = commands.iter().filter(|it| it.contains(QUEUE_KEY)).collect();
        let is_one_script = !is_cluster
            && !matches!(kind, Kind::Shared | Kind::Permit(_) | Kind::Multi | Kind::Slot(_));
        let most = if is_one_script { 0 } else { nodes.urls.len() };
        assert!(calls.len() <= most, "{kind:?}: {calls:#?}");
        assert!(calls.iter().all(|it| it.contains(" \"leave\" ")), "{kind:?}: {calls:#?}");
    }
}

/// A rewrite copies the whole queue, also to the server's replicas and its append-only file.
#[test]
fn call_that_changes_no_entry_does_not_rewrite_the_queue() {
    let nodes = Nodes::single();
    let _holder = Holder::uncontended(&nodes);
    let server = &nodes.servers()[0];
    // The ticket lies in the future, so the waiter does not count as overtaken.
    let queue = format!("queue:1 0 - -\n{} x1 pull waits 0 0 - other", "9".repeat(40));
    server.command(&["SET", QUEUE_KEY, &queue, "PX", "600000"]).unwrap();
    reset_calls(nodes.servers());
    let serve = ["EVAL", Script::Queue.source(), "2", KEY, QUEUE_KEY, "leave", &"0".repeat(40), ""];
    server.command(&serve).unwrap();
    assert_ne!(calls(server, "pexpire"), 0, "the call has not served the queue");
    assert_eq!(calls(server, "set"), 0);
    assert_eq!(server.get(QUEUE_KEY).unwrap(), Some(queue));
}

#[test]
fn locker_stops_using_the_queue_after_a_second_or_one_free_lock() {
    for is_idle in [true, false] {
        let nodes = Nodes::single();
        let Holder { guard, locker } = Holder::from_queue(&nodes);
        let lock_once = || {
            locker.lock(RESOURCE).acquire().unwrap().release().unwrap();
            locker.flush(LIMIT);
        };
        guard.release().unwrap();
        if is_idle {
            thread::sleep(secs(1))
        } else {
            lock_once()
        }
        nodes.take_commands(0);
        lock_once();
        let commands = lock_commands(&nodes);
        assert!(commands[0].contains("] \"SET\" "), "{commands:#?}");
        assert_eq!(commands.len(), 2, "{commands:#?}");
    }
}

/// The queue's rules cost several times as much as a release, and always read the clock.
#[test]
fn release_of_the_last_waiter_skips_the_queue_rules() {
    let nodes = Nodes::single();
    let server = &nodes.servers()[0];
    let holder = Holder::from_queue(&nodes);
    holder.locker.flush(LIMIT);
    let monitor = Monitor::start(server);
    holder.release();
    let commands = monitor.take_all(server).concat();
    assert!(commands.contains("lua] \"DEL\"") && !commands.contains("\"TIME\""), "{commands}");
    nodes.assert_keys(&[]);
}

on_nodes!(waiters_are_silent_while_the_lock_is_unchanged: plain, cluster, old_acl);

fn waiters_are_silent_while_the_lock_is_unchanged(nodes: &Nodes) {
    if lacks(&nodes.servers()[0], TRACKING) {
        return;
    }
    let holder = Holder::uncontended(nodes);
    let kinds: Vec<_> = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Multi).collect();
    let waiters = Waiters::queued(nodes, &kinds);
    wait_until("the waiters are silent for a second", || {
        thread::sleep(secs(1));
        lock_commands(nodes).is_empty()
    });
    holder.release();
    waiters.assert_served_in_order();
}

/// The commands that one node received from waiters while a holder kept extending the lock.
struct Checks {
    commands: Vec<String>,
    extensions: usize,
    elapsed: Duration,
}

fn checks_during_extensions(nodes: &Nodes, holder: Holder, waiters: &Waiters) -> Checks {
    let extended = || holder.locker.stats().unwrap().extended;
    let wait_for = |count: u64| {
        let target = extended() + count;
        wait_until("the lock is extended", || extended() >= target);
    };
    wait_for(4);
    let (start, before) = (Instant::now(), extended());
    nodes.take_commands(0);
    wait_for(10);
    let mut commands = nodes.take_commands(0);
    let (elapsed, extensions) = (start.elapsed(), (extended() - before).try_into().unwrap());
    let token = holder.guard.token().to_string();
    // The holder's watch reads the key after each extension.
    let extension = commands.iter().find(|it| it.contains(&token)).unwrap();
    let sender = format!("[{}]", extension.split(['[', ']']).nth(1).unwrap());
    commands.retain(|it| it.contains(KEY) && !it.contains(&token) && !it.contains(&sender));
    holder.release();
    waiters.assert_served_in_order();
    println!("{} commands during {extensions} extensions", commands.len());
    Checks { commands, extensions, elapsed }
}

on_nodes!(waiters_further_back_check_a_kept_alive_lock_less_often: single);

fn waiters_further_back_check_a_kept_alive_lock_less_often(nodes: &Nodes) {
    if lacks(&nodes.servers()[0], TRACKING) {
        return;
    }
    let keep_alive = Some(KeepAlive::default().every(ms(100)));
    let queue = || Waiters::queued(nodes, &[Kind::Exclusive; 5]);
    let (holder, waiters) = Holder::ahead_of(nodes, nodes.builder(), keep_alive, queue);
    let Checks { commands, extensions, elapsed } =
        checks_during_extensions(nodes, holder, &waiters);
    for (position, label) in waiters.labels().iter().enumerate() {
        let checks = commands.iter().filter(|it| it.contains(&format!("\"{label}\""))).count();
        let most = match position {
            0 => extensions + 2,
            _ => 1 + usize::try_from(elapsed.as_millis()).unwrap() / (150 * position),
        };
        assert!(checks <= most, "{label}: {checks} checks, {extensions} extensions in {elapsed:?}");
    }
}

on_nodes!(waiters_check_at_most_once_per_extension: plain);

fn waiters_check_at_most_once_per_extension(nodes: &Nodes) {
    if lacks(&nodes.servers()[0], TRACKING) {
        return;
    }
    let holder = Holder::acquire(nodes.builder(), Some(KeepAlive::default().every(ms(100))));
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive; 5]);
    let checks = checks_during_extensions(nodes, holder, &waiters);
    assert!(checks.commands.len() <= 6 * checks.extensions);
}

/// Runs `jobs` jobs with their own lockers on five permits, and checks the calls per job and node.
fn run_crowd(nodes: &mut Nodes, jobs: usize, work: Duration) {
    const PERMITS: Kind = Kind::Permit(5);
    nodes.stop_monitors();
    let owner = connect(nodes.builder());
    let permits = [(); 5].map(|()| request(&owner, PERMITS).acquire().unwrap());
    let lockers: Vec<_> = (0..jobs).map(|_| nodes.builder().connect().unwrap()).collect();
    let (running, peak) = (AtomicUsize::new(0), AtomicUsize::new(0));
    reset_calls(nodes.servers());
    thread::scope(|scope| {
        for locker in &lockers {
            let (future, running, peak) =
                (request(locker, PERMITS).acquire_async(), &running, &peak);
            scope.spawn(move || {
                let guard = block_on(future).unwrap();
                peak.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
                thread::sleep(work);
                running.fetch_sub(1, SeqCst);
                guard.release().unwrap();
            });
        }
        nodes.wait_for_queue_len(jobs);
        drop(permits);
    });
    let calls = calls(&nodes.servers()[0], "eval") + calls(&nodes.servers()[0], "evalsha");
    let calls = usize::try_from(calls).unwrap();
    println!("{calls} script calls for {jobs} jobs");
    assert!((2..=5).contains(&peak.into_inner()));
    assert!(
        (jobs..=CALLS_PER_JOB_MAX * jobs).contains(&calls),
        "{calls} script calls for {jobs} jobs"
    );
    nodes.assert_keys(&[]);
}

/// Racing for the permits took about 400 calls per job in a crowd of 250.
const CALLS_PER_JOB_MAX: usize = 40;

fn crowd_for_permits_costs_few_calls_per_job(nodes: &mut Nodes) {
    run_crowd(nodes, 30, ms(50));
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_crowd_of_250_for_permits_costs_few_calls_per_job() {
    let mut nodes = Nodes::plain();
    if !lacks(&nodes.servers()[0], TRACKING) {
        run_crowd(&mut nodes, 250, ms(200));
    }
}

on_nodes!(waiters_do_not_spin_beside_a_holder_on_a_bare_quorum: plain, without_tracking);

/// The free node calls the first waiter whenever it asks, although that waiter cannot get a quorum.
fn waiters_do_not_spin_beside_a_holder_on_a_bare_quorum(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    nodes.servers()[2].command(&["DEL", KEY]).unwrap();
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive, Kind::Confirmed, Kind::Shared]);
    let start = Instant::now();
    nodes.take_commands(0);
    thread::sleep(secs(2));
    let count = nodes.take_commands(0).iter().filter(|it| it.contains(KEY)).count();
    println!("{count} commands in {:?}", start.elapsed());
    // This allows a few commands per waiter for each call that lapses.
    assert!(count as u128 <= start.elapsed().as_millis() / 15, "{count} commands");
    holder.release();
    waiters.serve_all();
    nodes.assert_keys(&[]);
}
