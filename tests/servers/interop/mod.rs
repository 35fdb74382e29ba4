//! Interoperation with other Redlock libraries on the same servers.
//!
//! Locks exclude each other with or without a label, and neither side releases or extends a lock
//! that the other has since taken. `make interop` installs the libraries.

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use quorlock::{
    ExtendError, LocalGuard, LocalLocker, ReleaseError,
    testing::{Answer, Servers},
};
use test_support::files::ROOT;
use test_support::with_ttl;

const TTL: Duration = Duration::from_secs(30);

#[test]
fn rslock() {
    exclude_each_other("rslock", Program::Rust, "");
}

#[test]
fn redlock_py() {
    exclude_each_other("redlock-py", Program::Python, "");
}

/// Pottery prefixes all of its keys with `redlock:`.
#[test]
fn pottery() {
    exclude_each_other("pottery", Program::Python, "redlock:");
}

#[test]
fn node_redlock() {
    exclude_each_other("node-redlock", Program::Node, "");
}

fn exclude_each_other(name: &str, program: Program, key_prefix: &str) {
    if !program.installation().exists() {
        println!("skipped: {name} is not installed, which `make interop` does");
        return;
    }
    for label in ["", "ann@web-2:4711"] {
        let servers = Servers::start(3).unwrap();
        let hello = servers[0].command(&["HELLO", "2"]).unwrap();
        if program == Program::Python && matches!(hello, Answer::Error(_)) {
            println!("skipped: {name} wants servers that know HELLO");
            return;
        }
        let builder = with_ttl().nodes(servers.tcp_urls()).key_prefix(key_prefix).label(label);
        let locker = builder.node_timeout(TTL).connect_local().unwrap();
        let mut peer = Peer::start(program.command(name), &servers);
        let forget =
            || servers.iter().for_each(|server| drop(server.command(&["FLUSHALL"]).unwrap()));

        let ours = take(&locker).unwrap();
        assert!(!peer.does("take r"), "{name} takes a lock that we have");
        ours.release().unwrap();
        assert!(peer.does("take r"), "{name} does not get a lock that is free");
        assert!(take(&locker).is_none(), "we take a lock that {name} has");
        assert!(peer.does("leave r"));

        let lost = take_on_every_node(&locker, &servers, key_prefix);
        forget();
        assert!(peer.does("take r"));
        let extended = lost.extend(TTL);
        assert!(matches!(extended, Err(ExtendError::Lost(_))), "{extended:?}");
        assert!(matches!(lost.release(), Err(ReleaseError::NotHeld(_))));
        assert!(take(&locker).is_none(), "we have ended {name}'s lock");

        forget();
        for request in
            [locker.lock("r").shared(), locker.semaphore("r", 2), locker.lock_all(["r", "s"])]
        {
            let request = request.ttl(TTL);
            let ours = request.clone().try_acquire().unwrap();
            assert!(!peer.does("take r"), "{name} takes a lock that we have with others");
            ours.extend(TTL).unwrap();
            ours.release().unwrap();
            assert!(peer.does("take r"), "{name} does not get a lock that is free");
            assert!(request.try_acquire().unwrap_err().is_contended());
            assert!(peer.does("leave r"));
        }

        let ours = take(&locker).unwrap();
        assert!(!peer.does("extend r"), "{name} extends our lock");
        peer.does("leave r");
        ours.extend(TTL).unwrap();
        ours.release().unwrap();
    }
}

/// Tries to acquire the lock, and returns `None` if it is held.
fn take(locker: &LocalLocker) -> Option<LocalGuard> {
    match locker.lock("r").ttl(TTL).try_acquire() {
        Ok(guard) => Some(guard),
        Err(error) => {
            assert!(error.is_contended(), "{error}");
            None
        }
    }
}

/// Acquires the lock on all nodes.
///
/// Pottery returns at a quorum, so its key can linger on one node. An extension would repair that
/// node, and could then fail before a quorum has denied the lock.
fn take_on_every_node(locker: &LocalLocker, servers: &Servers, key_prefix: &str) -> LocalGuard {
    let key = format!("{key_prefix}r");
    for _ in 0..1000 {
        let guard = take(locker).unwrap();
        let is_ours =
            |value| matches!(value, Answer::Text(text) if text.starts_with(guard.token().as_str()));
        if servers.iter().all(|server| is_ours(server.command(&["GET", &key]).unwrap())) {
            return guard;
        }
        guard.release().unwrap();
        servers.iter().for_each(|server| drop(server.command(&["DEL", &key]).unwrap()));
    }
    panic!("a node never granted the lock");
}

/// The program that drives another library.
#[derive(Clone, Copy, PartialEq)]
enum Program {
    Node,
    Python,
    Rust,
}

impl Program {
    /// Returns the path that `make interop` creates for this program.
    fn installation(self) -> PathBuf {
        Path::new(ROOT).join(match self {
            Self::Node => "target/peers/node/node_modules",
            Self::Python => "target/peers/python/bin/python",
            Self::Rust => "target/packages/debug/rslock-peer",
        })
    }

    fn command(self, library: &str) -> Command {
        let scripts = Path::new(ROOT).join("tests/servers/interop");
        match self {
            Self::Node => {
                let mut command = Command::new("node");
                command.env("NODE_PATH", self.installation());
                command.arg(scripts.join("peer.cjs")).arg(library);
                command
            }
            Self::Python => {
                let mut command = Command::new(self.installation());
                command.arg(scripts.join("peer.py")).arg(library);
                command
            }
            Self::Rust => Command::new(self.installation()),
        }
    }
}

/// Another library in its own process.
struct Peer {
    process: Child,
    asked: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Peer {
    fn start(mut command: Command, servers: &Servers) -> Self {
        command.arg(test_support::bare_urls(servers).join(","));
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let asked = process.stdin.take().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Self { process, asked, answers }
    }

    fn does(&mut self, what: &str) -> bool {
        writeln!(self.asked, "{what}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        match answer.split_whitespace().next() {
            Some("yes") => true,
            Some("no") => false,
            _ => panic!("{what}: {answer:?}"),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
