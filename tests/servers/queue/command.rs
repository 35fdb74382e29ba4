//! Processes that wait with `quorlock run`, including killed and paused ones.

use std::{
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    KeepAlive,
    testing::{Answer, Server},
};
use rustix::process::{Pid, Signal, kill_process};
use test_support::{all_have, ms, pttl, secs, stalls::assert_order};

use crate::queue::{
    client::{Kind, connect},
    nodes::{KEY, Nodes, OTHER, PREFIX, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

/// A `quorlock` process that is killed on drop.
struct Process(Child);

fn quorlock(nodes: &Nodes, subcommand: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorlock"));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.env("QUORLOCK_RESTART_GUARD", "after-change");
    command.env("QUORLOCK_NODES", nodes.urls.join(" ")).env("QUORLOCK_KEY_PREFIX", PREFIX);
    command.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "30s");
    command.env("QUORLOCK_TTL", "600s").env("QUORLOCK_RECHECK", "1h");
    command.arg(subcommand).stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// Returns a command that prints the time while it holds the lock.
fn run(nodes: &Nodes, label: &str, options: &[&str]) -> Command {
    let mut command = quorlock(nodes, "run");
    command.args(["--label", label]).args(options).args(["--resource", RESOURCE, "--"]);
    if cfg!(target_os = "linux") {
        command.args(["date", "+%s%N"]);
    } else {
        // `%N` is a GNU extension.
        command.args([
            "perl",
            "-MTime::HiRes=gettimeofday",
            "-e",
            "printf '%d%06d000', gettimeofday",
        ]);
    }
    command
}

impl Process {
    fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    /// Starts `quorlock run` and waits until it is in the queue.
    fn queued(nodes: &Nodes, label: &str, options: &[&str]) -> Self {
        let process = Self::start(&mut run(nodes, label, options));
        nodes.wait_until_queued(RESOURCE, label);
        process
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
        // The threads of a process go on until one of them has taken the signal.
        let is_stopped = || {
            let threads = std::fs::read_dir(format!("/proc/{}/task", self.0.id()));
            threads.into_iter().flatten().flatten().all(|thread| {
                let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
                stat.contains(") T ") || stat.is_empty()
            })
        };
        test_support::eventually("it has stopped", || signal != Signal::STOP || is_stopped());
    }

    #[track_caller]
    fn wait(&mut self) -> ExitStatus {
        wait_until("the process exits", || self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap()
    }

    /// Waits until the process has succeeded, and returns when it held the lock.
    #[track_caller]
    fn ran_at(&mut self) -> u128 {
        assert!(self.wait().success());
        text(self.0.stdout.take()).trim().parse().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn text(pipe: Option<impl Read>) -> String {
    io::read_to_string(pipe.unwrap()).unwrap()
}

on_nodes!(ten_processes_run_in_order: plain;
    long: sentinel, cluster, old_acl, old_acl_cluster);

fn ten_processes_run_in_order(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    let options = [&[][..], &["--fencing"], &["--shared"], &[], &["--permits", "1"]];
    let start = |index: usize| Process::queued(nodes, &format!("job-{index}"), options[index % 5]);
    let mut processes: Vec<_> = (0..10).map(start).collect();
    holder.release();
    let times: Vec<_> = processes.iter_mut().map(Process::ran_at).collect();
    assert_order(times.is_sorted(), times);
    nodes.assert_keys(&[]);
}

on_nodes!(interrupted_or_timed_out_process_leaves_no_key: plain);

fn interrupted_or_timed_out_process_leaves_no_key(nodes: &Nodes) {
    let _holder = Holder::uncontended(nodes);
    for options in [&[][..], &["--shared"], &["--permits", "2"], &["--resource", OTHER]] {
        for signal in [Signal::INT, Signal::TERM] {
            let mut process = Process::queued(nodes, "job", options);
            process.signal(signal);
            assert_eq!(process.wait().signal(), Some(signal.as_raw()), "{options:?}");
            nodes.assert_keys(&[KEY]);
        }
        let mut process =
            Process::start(&mut run(nodes, "job", &[options, &["-w", "0.2"]].concat()));
        assert_eq!(process.wait().code(), Some(1), "{options:?}");
        nodes.assert_keys(&[KEY]);
    }
}

on_nodes!(waiter_warns_about_another_number_of_permits: plain);

fn waiter_warns_about_another_number_of_permits(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let permits = [(); 2].map(|()| locker.semaphore(RESOURCE, 2).acquire().unwrap());
    let mut process = Process::start(run(nodes, "job", &["--permits", "1"]).stderr(Stdio::piped()));
    nodes.wait_until_queued(RESOURCE, "job");
    drop(permits);
    process.ran_at();
    let warning = text(process.0.stderr.take());
    assert!(warning.contains("but this command uses --permits 1"), "{warning}");
}

on_nodes!(check_names_what_would_make_waiting_faster: old_acl);

fn check_names_what_would_make_waiting_faster(nodes: &Nodes) {
    let output = quorlock(nodes, "check").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    for rule in ["+publish", "+subscribe", "quorlock:wake:"] {
        assert!(report.contains(rule), "{report}");
    }
}

on_nodes!(waiters_killed_before_the_live_one_joins_are_skipped: old_acl; long: plain);
on_nodes!(waiters_killed_after_the_live_one_joins_are_skipped: plain; long: old_acl);

fn waiters_killed_before_the_live_one_joins_are_skipped(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let holder = Holder::uncontended(nodes);
    kill(nodes, hundred_waiters(nodes));
    assert_served_promptly(nodes, holder, &Waiters::queued(nodes, &[Kind::Exclusive]));
}

fn waiters_killed_after_the_live_one_joins_are_skipped(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let (holder, (processes, live)) = Holder::ahead_of(nodes, nodes.builder(), None, || {
        (hundred_waiters(nodes), Waiters::queued(nodes, &[Kind::Exclusive]))
    });
    kill(nodes, processes);
    assert_served_promptly(nodes, holder, &live);
}

fn hundred_waiters(nodes: &Nodes) -> Vec<Process> {
    let options = |index: usize| if index % 10 == 5 { &["--shared"][..] } else { &[] };
    let start = |index| Process::start(&mut run(nodes, "doomed", options(index)));
    let processes = (0..100).map(start).collect();
    wait_until("all are queued", || {
        thread::sleep(ms(100));
        let count = |queue: &Vec<String>| queue.iter().filter(|label| *label == "doomed").count();
        nodes.queues(RESOURCE).iter().filter(|queue| count(queue) == 100).count() >= 2
    });
    processes
}

/// Kills `processes` and waits until the servers have noticed.
fn kill(nodes: &Nodes, processes: Vec<Process>) {
    processes.iter().for_each(|process| process.signal(Signal::KILL));
    drop(processes);
    for server in nodes.servers() {
        wait_until("the connections are closed", || {
            let Answer::Text(clients) = server.command(&["CLIENT", "LIST"]).unwrap() else {
                panic!("no list");
            };
            // The holder and the live waiter may remain.
            clients.lines().filter(|client| client.contains(" addr=127.0.0.1:")).count() <= 2
        });
    }
}

/// Checks that the `live` waiter does not wait for each dead one in turn.
fn assert_served_promptly(nodes: &Nodes, holder: Holder, live: &Waiters) {
    let start = Instant::now();
    holder.release();
    live.assert_served_in_order();
    println!("served after {:?}", start.elapsed());
    // One reservation for each dead waiter would take 30 s.
    assert!(start.elapsed() < secs(10), "{:?}", start.elapsed());
    expire_killed_pollers(nodes);
    expire_killed_minority(nodes);
    nodes.assert_keys(&[]);
}

/// Deletes the token of a killed waiter from at most one node, where it would expire. A node that
/// the holder lacks grants the lock to waiters, and one may be killed before it gives that back.
fn expire_killed_minority(nodes: &Nodes) {
    let is_killed =
        |server: &&Server| server.get(KEY).unwrap().is_some_and(|value| value.ends_with(" doomed"));
    if let Some(server) = nodes.servers().iter().find(is_killed) {
        assert!(pttl(server, KEY) != -1, "the key never expires");
        server.take_away(KEY).unwrap();
    }
}

on_nodes!(killed_pollers_expire_on_a_node_that_sees_the_release_late: old_acl);

fn killed_pollers_expire_on_a_node_that_sees_the_release_late(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    let doomed = Process::queued(nodes, "doomed", &[]);
    wait_until("every node lists it", || nodes.queues(RESOURCE).iter().all(|it| it.len() == 1));
    kill(nodes, vec![doomed]);
    let (live, late) = (Waiters::queued(nodes, &[Kind::Exclusive]), &nodes.servers()[2]);
    late.pause().unwrap();
    holder.guard.release().unwrap();
    live.assert_served_in_order();
    late.resume().unwrap();
    let expired = expire_killed_pollers(nodes);
    assert_order(expired == Some(late.port()), expired);
    nodes.assert_keys(&[]);
}

/// Deletes a queue that only has killed waiters without a subscription, and would expire. Returns
/// the port of its node.
///
/// A node drops such waiters at the first call after their turn has lapsed. The live waiter needs
/// only a quorum, so it may leave before the turn lapses on the last node.
fn expire_killed_pollers(nodes: &Nodes) -> Option<u16> {
    let is_killed = |label: &String| label == "doomed";
    wait_until("the live waiter has left", || {
        nodes.queues(RESOURCE).iter().flatten().all(is_killed)
    });
    let key = format!("{KEY}:wait-queue");
    let has_pollers = |server: &&Server| {
        let queue = server.get(&key).unwrap().unwrap_or_default();
        queue.contains('\n') && queue.lines().skip(1).all(|entry| entry.contains(" pull "))
    };
    let server = nodes.servers().iter().find(has_pollers)?;
    assert!(pttl(server, &key) > 0, "the queue never expires");
    server.take_away(&key).unwrap();
    let tail = key + ":tail";
    assert!(pttl(server, &tail) != -1, "the tail never expires");
    server.command(&["DEL", &tail]).unwrap();
    Some(server.port())
}

on_nodes!(live_waiter_notices_the_expiry_of_a_dead_holder_behind_killed_waiters: plain);

fn live_waiter_notices_the_expiry_of_a_dead_holder_behind_killed_waiters(nodes: &Nodes) {
    let builder = nodes.builder().ttl(secs(3)).node_timeout(secs(1));
    let keep_alive = Some(KeepAlive::default());
    let (holder, (processes, live)) = Holder::ahead_of(nodes, builder, keep_alive, || {
        // A late node may grant a process a minority, which stays for its TTL once it is killed.
        let queue = |label| Process::queued(nodes, label, &["--ttl", "3s"]);
        (["first", "second"].map(queue), Waiters::queued(nodes, &[Kind::Exclusive]))
    });
    holder.guard.into_token();
    kill(nodes, processes.into());
    live.assert_served_in_order();
    nodes.assert_abandoned_entries_go();
}

/// The time after which a node no longer grants the lock to a waiter that has not responded.
const OFFER_LIFETIME: Duration = ms(500);

/// Queues `count` processes, and a waiter behind them.
fn queue_processes(nodes: &Nodes, count: usize) -> (Vec<Process>, Waiters) {
    let start = |index| Process::queued(nodes, &format!("paused-{index}"), &[]);
    ((0..count).map(start).collect(), Waiters::queued(nodes, &[Kind::Exclusive]))
}

/// Checks that the `live` waiter passes the `paused` ones, and that those run after they resume.
fn assert_passes_paused(
    nodes: &Nodes,
    holder: Holder,
    (mut paused, live): (Vec<Process>, Waiters),
) {
    let count = paused.len();
    paused.iter().for_each(|process| process.signal(Signal::STOP));
    thread::sleep(OFFER_LIFETIME * 2);
    let released_at = Instant::now();
    holder.release();
    let grant = live.next();
    println!("passed {count} after {:?}", released_at.elapsed());
    paused.iter().for_each(|process| process.signal(Signal::CONT));
    nodes.wait_for_queue_len(count);
    assert!(paused.iter_mut().all(|process| process.0.try_wait().unwrap().is_none()));
    drop(grant);
    let times: Vec<_> = paused.iter_mut().map(Process::ran_at).collect();
    assert_order(times.is_sorted(), times);
    nodes.assert_keys(&[]);
}

on_nodes!(paused_waiter_costs_only_a_reservation: plain, old_acl; long: cluster);
on_nodes!(paused_waiters_behind_an_uncontended_holder_are_passed: plain, old_acl);
on_nodes!(paused_waiters_behind_a_holder_from_the_queue_are_passed: plain, old_acl);

fn paused_waiter_costs_only_a_reservation(nodes: &Nodes) {
    let (holder, waiters) =
        Holder::ahead_of(nodes, nodes.builder(), None, || queue_processes(nodes, 1));
    assert_passes_paused(nodes, holder, waiters);
}

fn paused_waiters_behind_an_uncontended_holder_are_passed(nodes: &Nodes) {
    assert_passes_paused(nodes, Holder::uncontended(nodes), queue_processes(nodes, 4));
}

fn paused_waiters_behind_a_holder_from_the_queue_are_passed(nodes: &Nodes) {
    let (holder, waiters) =
        Holder::ahead_of(nodes, nodes.builder(), None, || queue_processes(nodes, 4));
    assert_passes_paused(nodes, holder, waiters);
}

on_nodes!(waiter_that_is_paused_just_after_joining_costs_at_most_its_ttl: plain);

fn waiter_that_is_paused_just_after_joining_costs_at_most_its_ttl(nodes: &Nodes) {
    let holder = Holder::from_queue(nodes);
    let mut command = run(nodes, "paused", &["--ttl", "2s"]);
    let mut paused = Process::start(command.env("QUORLOCK_NODE_TIMEOUT", "900ms"));
    nodes.wait_until_queued(RESOURCE, "paused");
    paused.signal(Signal::STOP);
    holder.release();
    let mut live = Waiters::new();
    live.start(nodes.builder(), Kind::Exclusive);
    let grant = live.next();
    // The grant that it finds has expired, so it must wait again.
    paused.signal(Signal::CONT);
    nodes.wait_until_queued(RESOURCE, "paused");
    assert!(paused.0.try_wait().unwrap().is_none());
    drop(grant);
    paused.ran_at();
    nodes.assert_keys(&[]);
}
