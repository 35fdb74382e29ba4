//! The command with default settings on servers that have just started or restarted.

use test_support::{
    cluster::Cluster,
    features::{CLIENT_INFO, lacks, reports_clock},
    fleet::{monitor, service_url},
    info, secs,
};

use crate::*;

/// The uptime in seconds at which a start-up quarantine on loopback ends.
const QUARANTINE_END: u64 = 2;

/// A node whose master has just started.
struct NewNode {
    url: String,
    /// The master, then its sentinel if it has one.
    servers: Vec<Server>,
    /// The master's uptime at the end of its quarantine.
    end: u64,
}

impl NewNode {
    fn plain() -> Self {
        let server = Server::builder().start().expect("the server starts");
        Self { url: server.tcp_url(), servers: vec![server], end: QUARANTINE_END }
    }

    fn sentinel() -> Self {
        let mut node = Self::plain();
        let sentinel = monitor(&node.servers[0]);
        node.url = service_url(&[sentinel.port()]);
        node.servers.push(sentinel);
        node
    }

    /// A cluster's master rejects writes for two seconds, which its quarantine allows for.
    fn cluster() -> Self {
        let cluster = Cluster::patient(&Server::builder(), 1);
        Self { url: cluster.url_by(&[0]), servers: cluster.servers, end: QUARANTINE_END + 2 }
    }

    fn quorlock(&self, args: &[&str]) -> Command {
        let mut command = quorlock(args);
        command.env("QUORLOCK_NODES", &self.url);
        command.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "10s");
        command
    }

    fn uptime(&self) -> u64 {
        uptime(&self.servers[0])
    }

    fn has_client(&self) -> bool {
        format!("{:?}", self.servers[0].command(&["CLIENT", "LIST"])).contains("name=quorlock")
    }
}

/// Runs a job with `run -n` and `flags` on a new node, and returns its stderr. Asserts that it
/// waits for the quarantine, and that the next job does not.
///
/// Takes another node if less than a second of the quarantine was left when the command connected.
fn run_in_quarantine(start_node: fn() -> NewNode, flags: &[&str]) -> String {
    let args = [&["run", "-n"], flags, &["r", "--", "echo", "ran"]].concat();
    let mut told = String::new();
    eventually("a command that connects in time", || {
        let node = start_node();
        let mut job = start(&mut node.quorlock(&args));
        let child = job.child.as_mut().expect("a process");
        eventually("it connects", || node.has_client() || matches!(child.try_wait(), Ok(Some(_))));
        let is_in_time = node.uptime() + 1 < node.end;
        let first = job.output();
        assert!(node.uptime() >= node.end, "{first:?}");
        assert_eq!((first.status.code(), stdout(&first)), (Some(0), "ran\n"), "{first:?}");
        let next = output(&mut node.quorlock(&args));
        assert_eq!((next.status.code(), stdout(&next)), (Some(0), "ran\n"));
        // In whole seconds, the full quarantine can end later for the next command.
        if reports_clock(&node.servers[0]) {
            assert_eq!(stderr(&next), "");
        }
        told = stderr(&first).into();
        is_in_time
    });
    told
}

#[track_caller]
fn assert_explains_the_wait(told: &str) {
    assert_eq!(told.lines().count(), 1, "{told}");
    for words in ["waiting up to ", "a server has just started", "--restart-guard after-change"] {
        assert!(told.contains(words), "{told}");
    }
}

/// Repeats `steps` on new nodes until they end within the quarantine. Steps that wait never do.
fn assert_no_wait(steps: impl Fn(&NewNode)) {
    eventually("steps that end in the quarantine", || {
        let node = NewNode::plain();
        steps(&node);
        node.uptime() < node.end
    });
}

#[test]
fn no_wait_waits_for_a_new_server_and_says_why() {
    assert_explains_the_wait(&run_in_quarantine(NewNode::plain, &[]));
}

#[test]
fn no_wait_waits_for_a_new_sentinel_service() {
    assert_explains_the_wait(&run_in_quarantine(NewNode::sentinel, &[]));
}

#[test]
fn no_wait_waits_for_a_new_cluster() {
    assert_explains_the_wait(&run_in_quarantine(NewNode::cluster, &[]));
}

#[test]
fn wait_after_a_promotion_names_the_promotion() {
    eventually("a command that is still waiting when it explains that", || {
        let node = NewNode::plain();
        let master = Server::builder().config("repl-diskless-sync-delay", "0").start();
        let port = master.as_ref().expect("the server starts").port().to_string();
        let replica = &node.servers[0];
        replica.command(&["REPLICAOF", "127.0.0.1", &port]).expect("an answer");
        eventually("it has synchronized", || info(replica, "replication").contains("status:up"));
        replica.command(&["REPLICAOF", "NO", "ONE"]).expect("an answer");
        eventually("its start is too long ago to matter", || node.uptime() > node.end + 2);
        let job = output(&mut node.quorlock(&["run", "-n", "r", "true"]));
        assert_code(&job, 0);
        let told = stderr(&job);
        assert!(told.is_empty() || told.contains("because a server was promoted and"), "{told}");
        !told.is_empty()
    });
}

#[test]
fn quiet_command_waits_silently() {
    assert_eq!(run_in_quarantine(NewNode::plain, &["-q"]), "");
}

#[test]
fn strict_quarantine_does_not_return_for_the_next_command() {
    let node = NewNode::plain();
    if !reports_clock(&node.servers[0]) {
        return println!("skipped: this server's age is known only in whole seconds");
    }
    for wait in ["--wait=60", "-n", "-n"] {
        let args = ["run", "--restart-guard", "always", "-t", "3", wait, "r", "true"];
        assert_code(&output(&mut node.quorlock(&args)), 0);
        assert!(node.uptime() >= 3);
    }
}

#[test]
fn extend_and_release_do_not_wait() {
    assert_no_wait(|node| {
        let succeed = |args: &[&str]| {
            let output = output(&mut node.quorlock(args));
            assert_eq!((output.status.code(), stderr(&output)), (Some(0), ""), "{args:?}");
            stdout(&output).trim_end().to_owned()
        };
        let handle = succeed(&["acquire", "--restart-guard", "after-change", "-t", "10m", "r"]);
        succeed(&["extend", &handle]);
        succeed(&["release", &handle]);
        assert_eq!(node.servers[0].get("r").expect("an answer"), None);
    });
}

/// The commands that follow the check wait for the quarantine, so they do not fail.
#[test]
fn check_accepts_a_new_server() {
    assert_no_wait(|node| assert_code(&output(&mut node.quorlock(&["check"])), 0));
}

#[test]
fn new_job_waits_until_the_holder_has_stopped_after_a_restart() {
    let mut node = NewNode::plain();
    let scratch = Scratch::new("restart");
    let first = start(&mut node.quorlock(&["run", "r", "-c", &scratch.slow_to_stop(secs(3))]));
    assert_eq!(scratch.line("log"), "first");
    node.servers[0].restart(Data::Wipe).expect("it restarts");
    let second = format!("echo second >> {}", scratch.text("log"));
    assert_code(&output(&mut node.quorlock(&["run", "r", "-c", &second])), 0);
    assert_code(&first.output(), 75);
    assert_eq!(scratch.line("log"), "first\nstopped\nsecond");
}

/// A script with a handle cannot write its key back.
#[test]
fn waiter_respects_a_forgotten_lock_until_its_release() {
    assert_forgotten_lock_lasts_until_its_release(NewNode::plain(), "forgotten");
}

#[test]
fn waiter_on_a_cluster_respects_a_forgotten_lock_until_its_release() {
    assert_forgotten_lock_lasts_until_its_release(NewNode::cluster(), "forgotten-in-cluster");
}

fn assert_forgotten_lock_lasts_until_its_release(mut node: NewNode, name: &str) {
    let scratch = Scratch::new(name);
    let acquired = output(&mut node.quorlock(&["acquire", "-t", "10m", "r"]));
    assert_code(&acquired, 0);
    let job = format!("echo ran > {}", scratch.text("log"));
    let waiter = start(&mut node.quorlock(&["run", "-t", "2", "r", "-c", &job]));
    let queues = || format!("{:?}", node.servers[0].command(&["KEYS", "*"]));
    eventually("it waits", || queues().contains("wait-queue"));
    // The reply to the join must reach the waiter before the server dies.
    node.servers[0].command(&["PING"]).expect("an answer");
    node.servers[0].restart(Data::Keep).expect("it restarts");
    eventually("the quarantine for the waiter's own TTL is over", || node.uptime() > 5);
    assert!(!scratch.path("log").exists());
    assert_code(&output(&mut node.quorlock(&["release", stdout(&acquired).trim_end()])), 75);
    assert_eq!(scratch.line("log"), "ran");
    assert_code(&waiter.output(), 0);
}

#[test]
fn extend_and_release_name_a_restart_since_the_acquire() {
    let mut node = NewNode::plain();
    let acquired = output(&mut node.quorlock(&["acquire", "-t", "10m", "r"]));
    let taken_at = node.uptime();
    eventually("the next second", || node.uptime() > taken_at);
    node.servers[0].restart(Data::Wipe).expect("it restarts");
    let later = output(&mut node.quorlock(&["acquire", "-t", "10m", "r"]));
    assert_code(&output(&mut node.quorlock(&["release", stdout(&later)])), 0);
    for step in ["extend", "release"] {
        for (handle, cause) in
            [(&acquired, "is gone after a restart of 127.0.0.1:"), (&later, "has expired or was")]
        {
            let lost = output(&mut node.quorlock(&[step, stdout(handle)]));
            assert_code(&lost, 75);
            assert!(stderr(&lost).contains(cause), "{lost:?}");
        }
    }
}

#[test]
fn status_names_the_startup_quarantine_while_it_lasts() {
    if lacks(&NewNode::plain().servers[0], CLIENT_INFO) {
        return;
    }
    let status = |node: &NewNode| stdout(&output(&mut node.quorlock(&["status", "r"]))).to_owned();
    eventually("a status in time", || {
        let node = NewNode::plain();
        let early = status(&node);
        if node.uptime() >= node.end {
            return false;
        }
        assert!(early.contains("free on 1 of 1 nodes, but quarantined for another"), "{early}");
        eventually("its end", || node.uptime() >= node.end);
        assert!(!status(&node).contains("quarantined"));
        true
    });
}

#[test]
fn status_follows_the_configured_restart_guard() {
    let servers =
        Servers::start_each(3, Server::builder().persistent(true)).expect("servers start");
    for (guard, is_quarantined) in [("always", true), ("trust-persisted", false), ("off", false)] {
        let mut status = quorlock_on(&servers, &["status", "r"]);
        let free =
            output(status.env("QUORLOCK_RESTART_GUARD", guard).env("QUORLOCK_TTL_MAX", "1h"));
        assert_code(&free, 1);
        let lines = stdout(&free).matches("quarantined for another").count();
        assert_eq!(lines, if is_quarantined { 4 } else { 0 }, "{free:?}");
    }
}
