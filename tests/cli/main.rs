//! Tests of the `quorlock` binary against real servers: exit codes, output and process handling.
//!
//! This file holds the shared helpers.

mod check;
mod child;
mod command_line;
mod config;
mod conflicts;
mod deleted;
mod demo;
mod descendants;
mod exclusion;
mod exit_codes;
mod flock;
mod forced;
mod group_signals;
mod hidden_processes;
mod hints;
mod hold_limits;
mod holder_ages;
mod idle_job;
mod invalid_input;
mod invisible;
mod json_examples;
mod killed;
mod left_behind;
mod lock_kinds;
mod lost;
mod manual;
mod obstacles;
mod operating;
mod passwords;
mod quarantine;
mod queue_status;
mod recipes;
mod releases;
mod report;
mod signals;
mod startup;
mod status;
mod steps;
mod switched_user;
mod terminal;
mod tls;
mod unused_settings;
mod upgrades;
mod usage;
mod user_text;
mod variables;
mod waiting;
mod watch;
mod without_proc;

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
use test_support::{eventually, features};

/// Returns a `quorlock` command with these arguments and no nodes.
fn quorlock(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorlock"));
    // Ignore the configuration of the user who runs the tests.
    command.env_remove("QUORLOCK_NODES").env("XDG_CONFIG_HOME", "/no/such/folder");
    command.args(args).stdin(Stdio::null());
    command
}

/// Returns `quorlock run` for these servers, with a node timeout that suits a busy machine.
fn run(servers: &Servers, args: &[&str]) -> Command {
    run_giving(servers, "10s", args)
}

/// Returns `quorlock run` for these servers, with the given node timeout.
fn run_giving(servers: &Servers, node_timeout: &str, args: &[&str]) -> Command {
    let mut command = quorlock(&["run", "--node-timeout", node_timeout]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(args);
    command
}

/// Returns a `quorlock` command for these servers, with timeouts that suit a busy machine.
fn quorlock_on(servers: &Servers, args: &[&str]) -> Command {
    with_nodes(servers, quorlock(args))
}

/// Returns a command that runs `script` in `scratch`, with `quorlock` and the programs in `scratch`
/// on the `PATH`.
fn shell(servers: &Servers, scratch: &Scratch, script: &str) -> Command {
    let ours = Path::new(env!("CARGO_BIN_EXE_quorlock")).parent().expect("a folder");
    let path = std::env::var("PATH").expect("a path");
    let mut shell = with_nodes(servers, Command::new("sh"));
    shell.env("PATH", format!("{}:{}:{path}", ours.display(), scratch.text("")));
    shell.env("XDG_CONFIG_HOME", "/no/such/folder").current_dir(scratch.path(""));
    shell.args(["-c", script]).stdin(Stdio::null());
    shell
}

/// Sets the nodes of `command`, with timeouts that suit a busy machine.
fn with_nodes(servers: &Servers, mut command: Command) -> Command {
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(","));
    command.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "10s");
    command
}

fn servers(n: usize) -> Servers {
    Servers::start(n).expect("servers start")
}

/// Runs `command` to completion and returns its output.
#[track_caller]
fn output(command: &mut Command) -> Output {
    start(command).output()
}

/// Starts `command` in the background and captures stdout and stderr.
fn start(command: &mut Command) -> Running {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    Running { child: Some(child.expect("quorlock starts")) }
}

/// Starts `command` in the background with stderr in a file, which [`Scratch::told`] can read while
/// it runs.
fn start_telling(command: &mut Command, scratch: &Scratch) -> Running {
    let told = fs::File::create(scratch.path(TOLD)).expect("a file");
    let child = command.stdout(Stdio::piped()).stderr(told).spawn();
    Running { child: Some(child.expect("quorlock starts")) }
}

/// Starts `quorlock run` for a held lock and waits until every server has refused it.
fn start_waiting(servers: &Servers, args: &[&str]) -> Running {
    let asked = || servers.iter().map(|server| calls(server, &["set"])).collect::<Vec<_>>();
    let before = asked();
    let waiter = start(&mut run(servers, args));
    eventually("its refusal", || before.iter().zip(asked()).all(|(before, now)| now > *before));
    waiter
}

/// The time after which a command counts as hung.
const HANGS_AFTER: Duration = Duration::from_secs(300);

const TOLD: &str = "told";

/// A background command that is killed on drop.
struct Running {
    child: Option<Child>,
}

impl Running {
    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("it was not waited for");
        kill_process(Pid::from_child(child), signal).expect("it runs");
    }

    /// Waits for the command to exit. Kills it and fails the test if it hangs.
    #[track_caller]
    fn output(mut self) -> Output {
        let child = self.child.take().expect("it was not waited for");
        let pid = Pid::from_child(&child);
        let (ended, end) = channel::<()>();
        let watch = std::thread::spawn(move || {
            let hangs = end.recv_timeout(HANGS_AFTER) == Err(RecvTimeoutError::Timeout);
            if hangs {
                // Other members of its process group may be holding its pipes open.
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

/// Asserts the exit code, and prints the whole output on failure.
#[track_caller]
fn assert_code(output: &Output, expected: i32) {
    assert_eq!(output.status.code(), Some(expected), "{output:?}");
}

/// Asserts that the process was terminated by the signal `expected`.
#[track_caller]
fn assert_ended_by(output: &Output, expected: Signal) {
    assert_eq!(ended_by(output.status), Some(expected.as_raw()), "{output:?}");
}

/// A temporary directory that is removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new(test: &str) -> Self {
        // Two tests may use the same name.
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

    /// Copies a program so that another user can run it, and returns the new path.
    ///
    /// `cp` makes the copy. A file written by this process could still be open in another test's
    /// forked child, and could not be executed until that closes it.
    #[cfg(target_os = "linux")]
    fn copy(&self, program: &str, name: &str) -> String {
        let copy = self.text(name);
        let copied = Command::new("cp").args([program, &copy]).status();
        assert!(copied.is_ok_and(|status| status.success()), "no copy of {program}");
        copy
    }

    /// Waits until the file `name` ends in a newline, and returns its trimmed contents.
    fn line(&self, name: &str) -> String {
        let path = self.path(name);
        let mut text = String::new();
        eventually(&format!("a line in {name}"), || {
            text = fs::read_to_string(&path).unwrap_or_default();
            text.ends_with('\n')
        });
        text.trim_end().into()
    }

    /// Returns the stderr so far of a command started with [`start_telling`].
    fn told(&self) -> String {
        fs::read_to_string(self.path(TOLD)).expect("text")
    }

    #[track_caller]
    fn wait_until_told(&self, words: &str) {
        eventually(words, || self.told().contains(words));
    }

    /// A shell line that waits until [`end`](Self::end) is called.
    fn until_end(&self) -> String {
        format!("while ! [ -e {} ]; do sleep 0.05; done", self.text("end"))
    }

    /// A shell line that appends `first` to the file `log`, and `stopped` at `delay` after `SIGTERM`.
    fn slow_to_stop(&self, delay: Duration) -> String {
        let log = self.text("log");
        let stop = format!("sleep {}; echo stopped >> {log}; exit", delay.as_secs());
        format!("trap '{stop}' TERM; echo first >> {log}; while :; do sleep 0.05; done")
    }

    fn end(&self) {
        fs::write(self.path("end"), "").expect("a file");
    }

    fn pid(&self, name: &str) -> Pid {
        self.line(name).parse().ok().and_then(Pid::from_raw).expect("a process number")
    }

    /// Returns the path of `name` as a string, for use in a shell line.
    fn text(&self, name: &str) -> String {
        self.path(name).to_str().expect("a printable path").into()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns `true` if the process exists and is not a zombie.
fn is_running(pid: Pid) -> bool {
    if !Path::new("/proc/self").exists() {
        return test_kill_process(pid).is_ok();
    }
    state(pid).is_some_and(|state| state != 'Z')
}

/// Returns the state letter of a process, as shown by `ps`.
fn state(pid: Pid) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", Pid::as_raw(Some(pid)))).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Returns `true` if the process handles `SIGTERM`, which quorlock sets up first.
#[cfg(target_os = "linux")]
fn listens(pid: Pid) -> bool {
    let path = format!("/proc/{}/status", Pid::as_raw(Some(pid)));
    let status = fs::read_to_string(path).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let mask = caught.map(|mask| u64::from_str_radix(mask.trim(), 16).expect("a mask"));
    mask.is_some_and(|mask| mask >> (Signal::TERM.as_raw() - 1) & 1 == 1)
}

/// Returns the total number of keys on all servers, apart from the records of forced releases.
fn keys_after_force(servers: &Servers) -> usize {
    let records = |server: &Server| match server.command(&["KEYS", "*:quorlock-forced:*"]) {
        Ok(Answer::Array(records)) => records.len(),
        answer => panic!("KEYS: {answer:?}"),
    };
    keys(servers) - servers.iter().map(records).sum::<usize>()
}

/// Returns the total number of keys on all servers.
fn keys(servers: &Servers) -> usize {
    servers.iter().map(|server| test_support::keys(server).len()).sum()
}

/// Waits until there is one key per server. Some servers may be connected later than others.
#[track_caller]
fn wait_until_held(servers: &Servers) {
    eventually("the lock on every server", || keys(servers) == servers.len());
}

/// Returns the server's uptime in seconds.
fn uptime(server: &Server) -> u64 {
    let info = test_support::info(server, "server");
    let uptime = info.lines().find_map(|line| line.strip_prefix("uptime_in_seconds:"));
    uptime.expect("an uptime").parse().expect("a number")
}

/// Returns `true` if the lock `r` has a wait queue on the server.
fn is_queued(server: &Server) -> bool {
    server.get("r:wait-queue").expect("an answer").is_some()
}

/// Returns the total number of times that the server ran these commands.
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

/// Waits until each server has run `times` more scripts, that is, extensions.
#[track_caller]
fn wait_until_extended(servers: &[Server], times: u64) {
    let asked = |server| calls(server, &["eval", "evalsha"]);
    let before: Vec<_> = servers.iter().map(asked).collect();
    eventually("extensions", || {
        servers.iter().zip(&before).all(|(server, before)| asked(server) >= before + times)
    });
}

fn ended_by(status: ExitStatus) -> Option<i32> {
    std::os::unix::process::ExitStatusExt::signal(&status)
}
