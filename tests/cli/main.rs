//! The command as its users meet it: the binary, its exit codes and what it prints, against real servers.
//!
//! What the tests have in common is here; each file has one side of the command.

#[path = "../support/authority.rs"]
#[allow(dead_code, unreachable_pub)]
mod authority;
mod check;
mod child;
mod config;
mod demo;
mod documented;
mod exclusion;
#[path = "../support/features.rs"]
mod features;
mod holds;
mod lost;
mod manual;
mod mistakes;
mod operating;
mod outcome;
#[path = "../support/preload.rs"]
#[allow(dead_code, unreachable_pub)]
mod preload;
mod report;
mod signals;
mod status;
mod steps;
mod terminal;
mod tls;
mod together;
mod upgrades;
mod usage;
mod watch;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc::{RecvTimeoutError, channel},
    },
    time::{Duration, Instant},
};

use quorlock::testing::{Answer, Data, Server, Servers};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process};

/// `quorlock` with these arguments, and no node.
fn quorlock(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorlock"));
    // No file of whoever runs the tests counts.
    command.env_remove("QUORLOCK_NODES").env("XDG_CONFIG_HOME", "/no/such/folder");
    command.args(args).stdin(Stdio::null());
    command
}

/// `quorlock run` with these arguments, on these servers, which have all the time that a busy machine may take.
fn run(servers: &Servers, args: &[&str]) -> Command {
    run_giving(servers, "10s", args)
}

/// The same where a node may take no longer than this to answer: for nodes that will not.
fn run_giving(servers: &Servers, node_timeout: &str, args: &[&str]) -> Command {
    let mut command = quorlock(&["run", "--node-timeout", node_timeout]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(args);
    command
}

fn servers(n: usize) -> Servers {
    Servers::start(n).expect("servers start")
}

/// Runs it to its end.
#[track_caller]
fn output(command: &mut Command) -> Output {
    start(command).output()
}

/// Starts it in the background, with both its outputs kept.
fn start(command: &mut Command) -> Running {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    Running { child: Some(child.expect("quorlock starts")) }
}

/// The same with what it says in a file, where it can be read while it runs.
fn start_telling(command: &mut Command, scratch: &Scratch) -> Running {
    let told = fs::File::create(scratch.path(TOLD)).expect("a file");
    let child = command.stdout(Stdio::piped()).stderr(told).spawn();
    Running { child: Some(child.expect("quorlock starts")) }
}

/// Starts one that waits for a lock that somebody holds on every server, and has been refused it by each.
fn start_waiting(servers: &Servers, args: &[&str]) -> Running {
    let asked = || servers.iter().map(|server| calls(server, &["set"])).collect::<Vec<_>>();
    let before = asked();
    let waiter = start(&mut run(servers, args));
    wait_until("its refusal", || before.iter().zip(asked()).all(|(before, now)| now > *before));
    waiter
}

/// Longer than anything here takes.
const HANGS_AFTER: Duration = Duration::from_secs(300);

const TOLD: &str = "told";

/// A command in the background, which does not outlive its test.
struct Running {
    child: Option<Child>,
}

impl Running {
    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("it was not waited for");
        kill_process(Pid::from_child(child), signal).expect("it runs");
    }

    /// Waits for its end, which must come: one that hangs is killed, and fails its test.
    #[track_caller]
    fn output(mut self) -> Output {
        let child = self.child.take().expect("it was not waited for");
        let pid = Pid::from_child(&child);
        let (ended, end) = channel::<()>();
        let watch = std::thread::spawn(move || {
            let hangs = end.recv_timeout(HANGS_AFTER) == Err(RecvTimeoutError::Timeout);
            if hangs {
                // Its outputs may be held open by others of its group, which are not its own.
                let _ = kill_process(pid, Signal::KILL);
            }
            hangs
        });
        let output = child.wait_with_output().expect("it ends");
        drop(ended);
        assert!(!watch.join().expect("no panic"), "it did not end by itself: {output:?}");
        output
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn stdout(output: &Output) -> &str {
    std::str::from_utf8(&output.stdout).expect("stdout is text")
}

fn stderr(output: &Output) -> &str {
    std::str::from_utf8(&output.stderr).expect("stderr is text")
}

/// Fails with all there is to know if the exit code is another.
#[track_caller]
fn assert_code(output: &Output, expected: i32) {
    assert_eq!(output.status.code(), Some(expected), "{output:?}");
}

/// The same if no signal, or another, ended it.
#[track_caller]
fn assert_ended_by(output: &Output, expected: Signal) {
    assert_eq!(ended_by(output.status), Some(expected.as_raw()), "{output:?}");
}

/// A directory of a test's own, empty, and removed with it.
struct Scratch(PathBuf);

impl Scratch {
    fn new(test: &str) -> Self {
        // Two tests may have called theirs the same.
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(format!("quorlock-{test}-{process}-{number}"));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir(&path).expect("a scratch directory");
        Self(path)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// A copy of a program, to be run as another user may. It is made by another process: a file that this one has
    /// written may still be open in a child of another test, and cannot be run for that long.
    fn copy(&self, program: &str, name: &str) -> String {
        let copy = self.text(name);
        let copied = Command::new("cp").args([program, &copy]).status();
        assert!(copied.is_ok_and(|status| status.success()), "no copy of {program}");
        copy
    }

    /// What a command wrote into the file, once it has written a whole line.
    fn line(&self, name: &str) -> String {
        let path = self.path(name);
        let mut text = String::new();
        wait_until(&format!("a line in {name}"), || {
            text = fs::read_to_string(&path).unwrap_or_default();
            text.ends_with('\n')
        });
        text.trim_end().into()
    }

    /// What one that was started telling has said so far.
    fn told(&self) -> String {
        fs::read_to_string(self.path(TOLD)).expect("text")
    }

    #[track_caller]
    fn wait_until_told(&self, words: &str) {
        wait_until(words, || self.told().contains(words));
    }

    /// A shell line that waits until [`end`](Self::end) is called.
    fn until_end(&self) -> String {
        format!("while ! [ -e {} ]; do sleep 0.05; done", self.text("end"))
    }

    fn end(&self) {
        fs::write(self.path("end"), "").expect("a file");
    }

    fn pid(&self, name: &str) -> Pid {
        self.line(name).parse().ok().and_then(Pid::from_raw).expect("a process number")
    }

    /// For a shell line.
    fn text(&self, name: &str) -> String {
        self.path(name).to_str().expect("a printable path").into()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[track_caller]
fn wait_until(what: &str, mut is: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Whether a process runs. A zombie does not.
fn is_running(pid: Pid) -> bool {
    if !Path::new("/proc/self").exists() {
        return test_kill_process(pid).is_ok();
    }
    state(pid).is_some_and(|state| state != 'Z')
}

/// A process's state, by the letter that `ps` has for it.
fn state(pid: Pid) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", Pid::as_raw(Some(pid)))).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Whether a process has asked for `TERM`, as we do first of all.
fn listens(pid: Pid) -> bool {
    let path = format!("/proc/{}/status", Pid::as_raw(Some(pid)));
    let status = fs::read_to_string(path).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let mask = caught.map(|mask| u64::from_str_radix(mask.trim(), 16).expect("a mask"));
    mask.is_some_and(|mask| mask >> (Signal::TERM.as_raw() - 1) & 1 == 1)
}

/// How many keys all the servers have together.
fn keys(servers: &Servers) -> usize {
    let count = |answer| match answer {
        Answer::Integer(count) => usize::try_from(count).expect("a count"),
        answer => panic!("DBSIZE: {answer:?}"),
    };
    servers.iter().map(|server| count(server.command(&["DBSIZE"]).expect("an answer"))).sum()
}

/// Until somebody holds something on each of the servers. Some may be connected to later than others.
#[track_caller]
fn wait_until_held(servers: &Servers) {
    wait_until("the lock on every server", || keys(servers) == servers.len());
}

/// How often a server has run these commands, all together.
fn calls(server: &Server, commands: &[&str]) -> u64 {
    let Ok(Answer::Text(info)) = server.command(&["INFO", "commandstats"]) else {
        panic!("no statistics")
    };
    let calls = |command| {
        let line =
            info.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:calls=")));
        line.and_then(|line| line.split(',').next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    commands.iter().map(calls).sum()
}

/// Until each server was asked so often to extend a lock, from now on.
#[track_caller]
fn wait_until_extended(servers: &[Server], times: u64) {
    let asked = |server| calls(server, &["eval", "evalsha"]);
    let before: Vec<_> = servers.iter().map(asked).collect();
    wait_until("extensions", || {
        servers.iter().zip(&before).all(|(server, before)| asked(server) >= before + times)
    });
}

fn ended_by(status: ExitStatus) -> Option<i32> {
    std::os::unix::process::ExitStatusExt::signal(&status)
}
