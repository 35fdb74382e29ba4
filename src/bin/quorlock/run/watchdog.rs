//! Helper processes for systems without `/proc`: the watchdog that kills the job if quorlock dies,
//! and the leader of the job's process group.
//!
//! Each is a shell that waits for the end of a pipe, so neither can outlive quorlock.

use std::{
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{ChildStdin, Command, Stdio},
    thread,
};

use rustix::process::Pid;

/// A process that kills its targets if this process dies or panics. Dropping it spares them.
///
/// It has a process group of its own, so it survives a `KILL` for quorlock's whole group.
#[derive(Debug)]
pub(super) struct Watchdog {
    input: ChildStdin,
    targets: String,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (_, input) = start_shell(WATCHDOG)?;
        Ok(Self { input, targets: String::new() })
    }

    /// Replaces the targets. As for `kill`, a negative number is a process group.
    pub(super) fn aim(&mut self, targets: impl Iterator<Item = i32>) {
        let targets = targets.map(|target| target.to_string()).collect::<Vec<_>>().join(" ");
        if targets != self.targets {
            // A single write cannot leave half a number. It fails only if the watchdog is dead.
            let _ = self.input.write_all(format!("{targets}\n").as_bytes());
            self.targets = targets;
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.aim(std::iter::empty());
        }
    }
}

/// Creates a process group and returns its ID. Its leader exits when the pipe is dropped.
///
/// The command must not be the leader, because a leader cannot start a session. `setsid PROGRAM`
/// would then fork and exit at once, which releases the lock.
pub(super) fn create_group() -> io::Result<(Pid, ChildStdin)> {
    start_shell("read -r line")
}

/// Starts `script` in a new process group, and returns its PID and its standard input.
fn start_shell(script: &str) -> io::Result<(Pid, ChildStdin)> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script]).env_clear().process_group(0);
    let mut shell =
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let input = shell.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    Ok((Pid::from_child(&shell), input))
}

/// Kills the targets in the last line of its input. It ignores the usual signals, because an
/// enclosing `quorlock run` forwards them to all of its descendants.
const WATCHDOG: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2
while read -r line; do targets=$line; done
[ -z "$targets" ] || kill -s KILL -- $targets"#;
