//! The parent's side of the benchmark: starts each library as a child process and sends it
//! requests.

use std::{
    fmt,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use crate::{Result, usage::Pairs};

/// A library under comparison, identified by how its process is started.
#[derive(Clone, Copy)]
enum Kind {
    /// This executable, with the name of the client to run.
    Rust(&'static str),
    /// A Node.js script under `target/peers`.
    Node,
    Python(&'static str),
}

const ALL: [(&str, Kind); 6] = [
    ("quorlock", Kind::Rust("quorlock")),
    ("rslock", Kind::Rust("rslock")),
    ("redlock-rs", Kind::Rust("redlock-rs")),
    ("node-redlock", Kind::Node),
    ("Pottery", Kind::Python("pottery")),
    ("redlock-py", Kind::Python("redlock-py")),
];

pub struct Peer {
    pub name: &'static str,
    child: Child,
    stdin: ChildStdin,
    lines: Receiver<String>,
}

/// The reason why a request produced no measurement.
#[derive(Debug)]
pub enum Failure {
    /// The child reported an error.
    Failed(String),
    /// The child did not respond in time.
    Hung,
    /// The child exited or sent a malformed response.
    Gone(String),
}

impl Kind {
    fn command(self) -> Result<Command> {
        let mut command = match self {
            Self::Rust(client) => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["child", client]);
                command
            }
            Self::Node => {
                let mut command = Command::new("node");
                command.arg("target/peers/node/peer.mjs");
                command
            }
            Self::Python(client) => {
                let mut command = Command::new("target/peers/python/bin/python");
                command.args(["benches/peers/python/peer.py", client]);
                command
            }
        };
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        Ok(command)
    }

    fn is_installed(self) -> bool {
        match self {
            Self::Rust(_) => true,
            Self::Node => Path::new("target/peers/node/node_modules/redlock").exists(),
            Self::Python(_) => Path::new("target/peers/python/bin/python").exists(),
        }
    }
}

impl Peer {
    /// Starts every library that is installed.
    pub fn start_all(urls: &[String]) -> Result<Vec<Self>> {
        let installed = ALL.into_iter().filter(|(_, kind)| kind.is_installed());
        installed.map(|(name, kind)| Self::start(name, kind, urls)).collect()
    }

    /// Starts the child process, waits for it to connect, and warms it up.
    fn start(name: &'static str, kind: Kind, urls: &[String]) -> Result<Self> {
        let mut child = kind.command()?.arg(urls.join(",")).spawn()?;
        let stdin = child.stdin.take().ok_or("no stdin")?;
        let stdout = BufReader::new(child.stdout.take().ok_or("no stdout")?);
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in stdout.lines().map_while(std::result::Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let mut peer = Self { name, child, stdin, lines };
        let first_line =
            peer.line(Duration::from_secs(20)).map_err(|failure| format!("{name}: {failure}"))?;
        if first_line != "ready" {
            return Err(format!("{name} is not ready: {first_line}").into());
        }
        for _ in 0..20 {
            peer.pair("warm-up", Duration::from_secs(5))
                .map_err(|failure| format!("{name}: {failure}"))?;
        }
        Ok(peer)
    }

    /// Runs one acquire and release, and returns the duration of each.
    pub fn pair(
        &mut self,
        resource: &str,
        timeout: Duration,
    ) -> std::result::Result<(Duration, Duration), Failure> {
        self.send(&format!("pair {resource}"));
        let numbers = numbers(&self.line(timeout)?)?;
        match numbers[..] {
            [acquire, release] => {
                Ok((Duration::from_nanos(acquire), Duration::from_nanos(release)))
            }
            _ => Err(Failure::Gone(format!("malformed response {numbers:?}"))),
        }
    }

    /// Runs `callers` concurrent callers for `time`, and returns the pairs completed with their
    /// wall and CPU time.
    pub fn many(&mut self, callers: usize, time: Duration) -> std::result::Result<Pairs, Failure> {
        self.send(&format!("many {callers} {}", time.as_millis()));
        let numbers = numbers(&self.line(time + Duration::from_secs(20))?)?;
        match numbers[..] {
            [count, wall, cpu] => {
                let (wall, cpu) = (Duration::from_nanos(wall), Duration::from_nanos(cpu));
                Ok(Pairs { count, wall, cpu })
            }
            _ => Err(Failure::Gone(format!("malformed response {numbers:?}"))),
        }
    }

    fn send(&mut self, line: &str) {
        // If the child has exited, reading its response reports that.
        let _ = writeln!(self.stdin, "{line}");
    }

    fn line(&self, timeout: Duration) -> std::result::Result<String, Failure> {
        self.lines.recv_timeout(timeout).map_err(|error| match error {
            RecvTimeoutError::Timeout => Failure::Hung,
            RecvTimeoutError::Disconnected => Failure::Gone("process exited".into()),
        })
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn numbers(line: &str) -> std::result::Result<Vec<u64>, Failure> {
    match line.split_once(' ') {
        Some(("ok", numbers)) => {
            let numbers: std::result::Result<_, _> = numbers.split(' ').map(str::parse).collect();
            numbers.map_err(|_| Failure::Gone(format!("malformed response {line:?}")))
        }
        Some(("failed", reason)) => Err(Failure::Failed(reason.into())),
        _ => Err(Failure::Gone(format!("malformed response {line:?}"))),
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(reason) | Self::Gone(reason) => f.write_str(reason),
            Self::Hung => f.write_str("no response in time"),
        }
    }
}
