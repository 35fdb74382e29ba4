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

use super::processes::raw;

/// A process that has not exited.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ListedProcess {
    pub(crate) pid: Pid,
    pub(crate) parent: i32,
    pub(crate) group: i32,
    /// Whether the process leads a session that has no terminal.
    pub(crate) is_daemon: bool,
    /// Whether the process has the same terminal as this one, or both have none.
    pub(crate) shares_terminal: bool,
    /// Whether the process is in the same process group as this one.
    pub(crate) shares_group: bool,
}

/// The reason why the processes could not be listed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure {
    /// `ps` did not finish in time.
    Slow,
    /// `ps` is missing, has failed or lists the wrong processes.
    Unusable,
}

/// Returns all processes, if `ps` lists them within `timeout`.
pub(crate) fn list(timeout: Duration) -> Result<Vec<ListedProcess>, Failure> {
    let mut ps = Command::new("ps");
    // In POSIX, a column's title extends to the end of its argument.
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat=", "-o", "tty="]);
    // A group of its own keeps Ctrl-C from interrupting it.
    ps.env_remove("COLUMNS").process_group(0);
    ps.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut ps = ps.spawn().map_err(|_| Failure::Unusable)?;
    let Some(text) = ps.stdout.take().and_then(|output| read_in_time(output, timeout)) else {
        // The supervisor reaps it later, like every other child.
        let _ = ps.kill();
        return Err(Failure::Slow);
    };
    let all = parse(&text, getpid()).filter(|_| ps.wait().is_ok_and(|status| status.success()));
    // With the `/proc` of another PID namespace, the numbers would mean other processes.
    let is_ps =
        |entry: &ListedProcess| entry.pid == Pid::from_child(&ps) && entry.parent == raw(getpid());
    all.filter(|all| all.iter().any(is_ps)).ok_or(Failure::Unusable)
}

/// Reads `output` to its end. Returns `None` if that takes longer than `timeout`.
fn read_in_time(mut output: ChildStdout, timeout: Duration) -> Option<String> {
    let started = Instant::now();
    let (mut text, mut buffer) = (Vec::new(), [0; 4096]);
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

/// Parses lines of the form `PID PARENT GROUP STATE TERMINAL`, and omits zombies. Returns `None` if
/// the process `this` is not listed.
fn parse(text: &str, this: Pid) -> Option<Vec<ListedProcess>> {
    let columns = |line| <[&str; 5]>::try_from(Vec::from_iter(str::split_whitespace(line))).ok();
    let rows: Vec<_> = text.lines().filter_map(columns).collect();
    let &[_, _, our_group, _, our_terminal] =
        rows.iter().find(|[pid, ..]| pid.parse() == Ok(raw(this)))?;
    let living = rows.into_iter().filter(|[.., state, _]| !state.starts_with('Z'));
    let entries = living.filter_map(|[pid, parent, group, state, terminal]| {
        Some(ListedProcess {
            pid: Pid::from_raw(pid.parse().ok().filter(|pid| *pid > 0)?)?,
            parent: parent.parse().ok()?,
            group: group.parse().ok()?,
            is_daemon: state.contains('s') && NO_TERMINAL.contains(&terminal),
            shares_terminal: terminal == our_terminal,
            shares_group: group == our_group,
        })
    });
    Some(entries.collect())
}

/// The spellings of "no terminal" on Linux, macOS and FreeBSD.
const NO_TERMINAL: [&str; 3] = ["?", "??", "-"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemons_and_zombies_are_recognized() {
        let text = "    0     0     0 DLs  -\n    1     0     1 Ss   ??\n   20     1    20 S+   ttys000\n\
            21 20 20 Z+ ttys000\n22 20 22 Ss+ ttys001\n23 1 23 Is -\n24 23 23 S ?\n";
        let all = parse(text, Pid::from_raw(20).unwrap()).unwrap();
        let all: Vec<_> =
            all.iter().map(|it| (raw(it.pid), it.is_daemon, it.shares_terminal)).collect();
        let expected = [
            (1, true, false),
            (20, false, true),
            (22, false, false),
            (23, true, false),
            (24, false, false),
        ];
        assert_eq!(all, expected);
        assert_eq!(parse(text, Pid::from_raw(9).unwrap()), None);
    }
}
