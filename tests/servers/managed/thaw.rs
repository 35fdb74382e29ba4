//! The first operation of a process that was frozen, as serverless functions are between requests.

use std::{
    env,
    io::{self, BufRead, BufReader, Read},
    process::{self, Child, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use test_support::{
    child::{again, is_child},
    secs,
};

use super::node::{Node, builder};

/// Longer than a locker trusts what it knows about a master.
const FREEZE: Duration = secs(6);
/// Long enough for a lock to outlast the test on a busy machine.
const TTL: Duration = secs(120);
const OPERATIONS: [&str; 4] = ["try", "extend", "local-try", "local-extend"];

cases!(first_operation_succeeds: plain = Node::plain, endpoint = Node::endpoint,
    sentinel = Node::sentinel, cluster = Node::cluster);
fn first_operation_succeeds(start: fn() -> Node) {
    if is_child() {
        return run_client();
    }
    let node = start();
    let freeze = || OPERATIONS.map(|operation| (operation, Frozen::start(&node, operation)));
    let closed = freeze();
    node.close_connections();
    let open = freeze();
    thread::sleep(FREEZE);

    let mut failures = Vec::new();
    for (connection, clients) in [("closed", closed), ("open", open)] {
        for (operation, client) in clients {
            failures
                .extend(client.thaw().err().map(|it| format!("{operation}, {connection}: {it}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.concat());
}

/// The reply to that query is too old to be trusted when the client reads it.
#[test]
fn first_operation_succeeds_after_a_freeze_during_a_sentinel_query() {
    if is_child() {
        return run_client();
    }
    let node = Node::sentinel();
    let Node::Sentinel { sentinel, .. } = &node else { unreachable!() };
    // The outcome depends on which of a client's threads wakes first.
    let clients = Vec::from_iter(OPERATIONS.repeat(4).iter().map(|it| Frozen::start(&node, it)));
    sentinel.pause().unwrap();
    clients.iter().for_each(Frozen::resume);
    // A client queries the sentinel every two seconds.
    thread::sleep(secs(2));
    clients.iter().for_each(Frozen::stop);
    sentinel.resume().unwrap();
    thread::sleep(FREEZE);
    node.close_connections();

    let failures: Vec<_> = clients.into_iter().filter_map(|client| client.thaw().err()).collect();
    assert!(failures.is_empty(), "{}", failures.concat());
}

/// Takes a lock, and runs one more operation when stdin closes.
fn run_client() {
    let [url, operation] = ["THAW_URL", "THAW_OPERATION"].map(|name| env::var(name).unwrap());
    let [held, free] = ["held", "free"].map(|name| format!("{{k}}{name}-{}", process::id()));
    macro_rules! run {
        ($locker:expr) => {{
            let locker = $locker.unwrap();
            let guard = locker.lock(held).acquire().unwrap();
            eprintln!("ready");
            io::stdin().read_line(&mut String::new()).unwrap();
            if operation.ends_with("try") {
                locker.lock(free).try_acquire().unwrap().release().unwrap();
            } else {
                guard.extend(TTL).unwrap();
            }
        }};
    }
    match operation.starts_with("local") {
        true => run!(builder(url).ttl(TTL).connect_local()),
        false => run!(builder(url).ttl(TTL).connect()),
    }
}

/// A stopped client process, which is killed on drop.
struct Frozen(Child);

impl Frozen {
    fn start(node: &Node, operation: &str) -> Self {
        let mut command = again();
        command.env("THAW_URL", node.url()).env("THAW_OPERATION", operation);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut client = Self(command.spawn().unwrap());
        let lines = BufReader::new(client.0.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
        let errors: Vec<_> = lines.take_while(|line| line != "ready").collect();
        assert!(errors.is_empty(), "{errors:?}");
        client.stop();
        client
    }

    fn stop(&self) {
        let pid = Pid::from_child(&self.0);
        kill_process(pid, Signal::STOP).unwrap();
        waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
    }

    fn resume(&self) {
        kill_process(Pid::from_child(&self.0), Signal::CONT).unwrap();
    }

    /// Lets the client run its operation. The error is its output.
    fn thaw(mut self) -> Result<(), String> {
        drop(self.0.stdin.take());
        self.resume();
        let mut output = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut output).unwrap();
        if self.0.wait().unwrap().success() { Ok(()) } else { Err(output) }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
