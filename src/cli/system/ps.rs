//! The process table as `ps` prints it, for systems without Linux's `/proc`.
//!
//! The native interfaces of macOS and the BSDs need unsafe code.

use std::{
    io::Read,
    os::unix::process::CommandExt,
    process::{ChildStdout, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    process::{Pid, getpid},
};

use super::{
    children,
    processes::{Process, raw},
};

/// The reason why the processes could not be listed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure {
    /// `ps` did not finish in time.
    Slow,
    /// `ps` is missing, has failed or lists the wrong processes.
    Unusable,
}

/// Returns all processes, if `ps` lists them within `timeout`.
pub(crate) fn list(timeout: Duration) -> Result<Vec<Process>, Failure> {
    let mut ps = Command::new("ps");
    // In POSIX, a column's title extends to the end of its argument.
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat=", "-o", "tty="]);
    ps.args(["-o", "comm="]);
    // A group of its own keeps Ctrl-C from interrupting it.
    ps.env_remove("COLUMNS").process_group(0);
    ps.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut ps = ps.spawn().map_err(|_| Failure::Unusable)?;
    let Some(text) = ps.stdout.take().and_then(|output| read_in_time(output, timeout)) else {
        // A process that hangs in the kernel does not exit at once.
        let _ = ps.kill();
        children::abandon(&ps);
        return Err(Failure::Slow);
    };
    let has_succeeded = ps.wait().is_ok_and(|status| status.success());
    let all: Vec<_> = text.lines().filter_map(parse).collect();
    // With the `/proc` of another PID namespace, the numbers would mean other processes.
    let is_ps =
        |entry: &Process| entry.pid == Pid::from_child(&ps) && entry.parent == raw(getpid());
    let is_complete = all.iter().any(is_ps) && all.iter().any(|entry| entry.pid == getpid());
    if has_succeeded && is_complete { Ok(all) } else { Err(Failure::Unusable) }
}

/// Returns the process with this PID, if `ps` lists it within `timeout`.
pub(crate) fn find(pid: Pid, timeout: Duration) -> Option<Process> {
    list(timeout).ok()?.into_iter().find(|process| process.pid == pid)
}

/// Reads `output` to its end. Returns `None` if that takes longer than `timeout`.
fn read_in_time(mut output: ChildStdout, timeout: Duration) -> Option<String> {
    let started = Instant::now();
    let mut text = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let timeout = Timespec::try_from(timeout.checked_sub(started.elapsed())?).ok()?;
        let wait = || poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&timeout));
        retry_on_intr(wait).ok().filter(|ready| *ready > 0)?;
        match output.read(&mut buffer).ok()? {
            0 => return Some(String::from_utf8_lossy(&text).into_owned()),
            len => text.extend_from_slice(&buffer[..len]),
        }
    }
}

/// Parses a line of the form `PID PARENT GROUP STATE TERMINAL NAME`.
pub(crate) fn parse(line: &str) -> Option<Process> {
    let columns: Vec<_> = line.split_whitespace().collect();
    let [pid, parent, group, state, terminal, ref name @ ..] = columns[..] else { return None };
    let pid = Pid::from_raw(pid.parse().ok().filter(|pid| *pid > 0)?)?;
    Some(Process {
        pid,
        // macOS prints the whole path.
        name: name.join(" ").rsplit('/').next()?.into(),
        parent: parent.parse().ok()?,
        group: group.parse().ok()?,
        session: state.contains('s').then_some(raw(pid)),
        terminal: (!NO_TERMINAL.contains(&terminal)).then(|| terminal.into()),
        state: *state.as_bytes().first()?,
        started: None,
    })
}

/// The spellings of "no terminal" on Linux, macOS and FreeBSD.
const NO_TERMINAL: [&str; 3] = ["?", "??", "-"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_terminals_and_zombies_are_recognized() {
        let text = "    0     0     0 DLs  -\n    1     0     1 Ss   ??\n   20     1    20 S+   ttys000\n\
            21 20 20 Z+ ttys000\n22 20 22 Ss+ ttys001\n23 1 23 Is -\n24 23 23 S ?\n";
        let facts = |it: Process| (raw(it.pid), it.session, it.terminal.is_some(), it.is_zombie());
        let expected = [
            (1, Some(1), false, false),
            (20, None, true, false),
            (21, None, true, true),
            (22, Some(22), true, false),
            (23, Some(23), false, false),
            (24, None, false, false),
        ];
        assert_eq!(Vec::from_iter(text.lines().filter_map(parse).map(facts)), expected);
    }
}
