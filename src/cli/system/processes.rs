//! The process tree, read from `/proc`.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use procfs_core::{
    FromRead,
    process::{Stat, Status},
};
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, getpgid, getpgrp, getpid, getsid, getuid, test_kill_process,
        test_kill_process_group,
    },
};

use super::signals;

/// An entry of the process table, from `/proc` or from `ps`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// The name of the program, possibly truncated.
    pub(crate) name: Vec<u8>,
    /// The parent's PID. Like `group` and `session`, it is zero if it lies outside this PID
    /// namespace.
    pub(crate) parent: i32,
    pub(crate) group: i32,
    /// The Unix session. `ps` reveals it only for the session's leader.
    pub(crate) session: Option<i32>,
    /// The number or name of the controlling terminal, if the process has one.
    pub(crate) terminal: Option<String>,
    pub(super) state: u8,
    /// The time from boot to the start of the process. `ps` does not reveal it.
    pub(super) started: Option<Duration>,
}

/// Returns all processes, or an empty list if `/proc` is not usable.
pub(crate) fn all() -> Vec<Process> {
    if !is_proc_usable() {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let stats = entries.filter_map(|entry| {
        Process::read(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?)
    });
    reread_orphans(stats.collect(), find)
}

/// Returns [`all`] processes, and those of `children` and their descendants that `/proc` hides. With
/// `hidepid`, it hides even a user's own process if that protects its memory.
pub(crate) fn all_with_hidden(children: Vec<Pid>) -> Vec<Process> {
    let mut all = all();
    let visible: BTreeSet<_> = all.iter().map(|process| raw(process.pid)).collect();
    for (pid, parent) in descend(getpid(), children) {
        if !visible.contains(&raw(pid)) {
            all.extend(find_child(pid, parent));
        }
    }
    all
}

/// Updates the stale entries in `all`, a scan of the process table. Calls `reread` for each process
/// whose parent is missing from the scan. Such a parent has usually exited during the scan, so its
/// child now has a new parent or has exited too.
fn reread_orphans(all: Vec<Process>, reread: impl Fn(Pid) -> Option<Process>) -> Vec<Process> {
    let mut pids: Vec<_> = all.iter().map(|process| raw(process.pid)).collect();
    pids.sort_unstable();
    let has_parent =
        |process: &Process| process.parent == 0 || pids.binary_search(&process.parent).is_ok();
    let read = |process| if has_parent(&process) { Some(process) } else { reread(process.pid) };
    all.into_iter().filter_map(read).collect()
}

/// Returns the process with this PID, or `None` if it does not exist or `/proc` is not usable.
pub(crate) fn find(pid: Pid) -> Option<Process> {
    if !is_proc_usable() {
        return None;
    }
    Process::read(pid)
}

/// Returns the children of the main thread, which include adopted orphans, without a scan of all
/// processes. Returns `None` if the kernel does not list them.
pub(crate) fn listed_children() -> Option<Vec<Pid>> {
    children_of_main_thread("self", getpid())
}

/// Returns `root` and its descendants without a scan of all processes, or `None` if the kernel does
/// not list children. It can miss a process whose parent or sibling exits meanwhile.
pub(crate) fn tree_of(root: Pid) -> Option<Vec<Process>> {
    let children = children_of_main_thread(raw(root), root)?;
    let mut tree = vec![find(root)?];
    tree.extend(
        descend(root, children).into_iter().filter_map(|(pid, parent)| find_child(pid, parent)),
    );
    Some(tree)
}

/// Returns the child `pid` of `parent`, even if `/proc` hides it.
fn find_child(pid: Pid, parent: Pid) -> Option<Process> {
    find(pid).or_else(|| Process::hidden(pid, parent))
}

/// Returns the `children` of `root` and the descendants that the kernel lists for them, each with
/// its parent.
fn descend(root: Pid, children: Vec<Pid>) -> Vec<(Pid, Pid)> {
    let mut pending: Vec<_> = children.into_iter().map(|child| (child, root)).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((pid, parent)) = pending.pop() {
        if seen.insert(raw(pid)) {
            found.push((pid, parent));
            let threads = fs::read_dir(format!("/proc/{}/task", raw(pid)));
            for thread in threads.into_iter().flatten().flatten() {
                let children = children_of_thread(&thread.path()).unwrap_or_default();
                pending.extend(children.into_iter().map(|child| (child, pid)));
            }
        }
    }
    found
}

/// Returns the children of the main thread of `pid`, whose `entry` in `/proc` is a PID or `self`.
fn children_of_main_thread(entry: impl Display, pid: Pid) -> Option<Vec<Pid>> {
    children_of_thread(Path::new(&format!("/proc/{entry}/task/{}", raw(pid))))
}

fn children_of_thread(directory: &Path) -> Option<Vec<Pid>> {
    let list = fs::read_to_string(directory.join("children")).ok()?;
    list.split_whitespace().map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}

/// Returns `true` if `pid` runs as another user and ignores `INT`, as a process does that a script
/// has started with `&`. Returns `false` if `/proc` is not usable.
pub(crate) fn is_background_of_other_user(pid: Pid) -> bool {
    if !is_proc_usable() {
        return false;
    }
    status(raw(pid)).is_some_and(|status| {
        status.ruid != getuid().as_raw() && status.sigign & signals::bit(Signal::INT.as_raw()) != 0
    })
}

/// Reads `/proc/ENTRY/status`, where `entry` is a PID or `self`.
pub(super) fn status(entry: impl Display) -> Option<Status> {
    let status = fs::read(format!("/proc/{entry}/status")).ok()?;
    // The parser needs UTF-8, but the program's name may contain any bytes.
    Status::from_read(String::from_utf8_lossy(&status).as_bytes()).ok()
}

/// Returns the PID that was last given to a process or thread in this PID namespace, or `None` if
/// the kernel does not reveal it.
pub(crate) fn last_pid() -> Option<i32> {
    fs::read_to_string("/proc/sys/kernel/ns_last_pid").ok()?.trim_end().parse().ok()
}

/// Returns this process's group ID, or zero if the group was created outside this PID namespace. On
/// Linux, also returns zero if `/proc` is not usable.
///
/// The ID is read from `/proc`, because `getpgrp` cannot represent a group outside the namespace.
pub(crate) fn own_group() -> i32 {
    match find(getpid()) {
        Some(process) => process.group,
        None if cfg!(target_os = "linux") => 0,
        None => raw(getpgrp()),
    }
}

/// Returns the time since boot, on the clock of the processes' start times.
pub(crate) fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().ok();
    #[cfg(not(target_os = "linux"))]
    let time = None;
    time.unwrap_or(Duration::MAX)
}

/// Returns the process groups that have a member from before the [`uptime`] `time`.
pub(crate) fn groups_from_before<'a>(
    processes: impl Iterator<Item = &'a Process>,
    time: Duration,
) -> BTreeSet<i32> {
    let old = processes.filter(|process| process.predates(time));
    old.map(|process| process.group).collect()
}

/// Returns `true` if `group` is an orphaned process group, which no shell could resume. The kernel
/// does not let terminal signals stop such a group.
pub(crate) fn is_orphaned(all: &[Process], group: i32) -> bool {
    let members = all.iter().filter(|process| process.group == group);
    let mut parents = members.filter_map(|member| {
        let parent = all.iter().find(|process| raw(process.pid) == member.parent)?;
        Some((member, parent))
    });
    !parents.any(|(member, parent)| parent.session == member.session && parent.group != group)
}

/// Returns `true` if Linux's `/proc` is mounted and belongs to this process's PID namespace.
pub(crate) fn is_proc_usable() -> bool {
    let is_ours = |link: PathBuf| link == Path::new(&raw(getpid()).to_string());
    cfg!(target_os = "linux") && fs::read_link("/proc/self").is_ok_and(is_ours)
}

pub(crate) fn raw(pid: Pid) -> i32 {
    pid.as_raw_nonzero().get()
}

impl Process {
    pub(crate) fn leads_session(&self) -> bool {
        self.session == Some(raw(self.pid))
    }

    /// Reads the process again. Returns `true` if it still runs, with the same session and terminal.
    pub(crate) fn is_still_in_session(&self) -> bool {
        let Some(current) = find(self.pid) else { return false };
        !current.is_zombie()
            && current.started == self.started
            && current.session == self.session
            && current.terminal == self.terminal
    }

    /// Returns the session. If that is unknown, returns the group, which has the same ID unless the
    /// process has left the group of the session's leader.
    pub(crate) fn session_or_group(&self) -> i32 {
        self.session.unwrap_or(self.group)
    }

    /// Returns `false` if the process is known to have started at the [`uptime`] `time` or later.
    pub(crate) fn predates(&self, time: Duration) -> bool {
        self.started.is_none_or(|started| started < time)
    }

    /// Returns `true` if the process is running, or waits only for a CPU or a disk.
    pub(crate) fn is_busy(&self) -> bool {
        self.state == b'R' || self.is_uninterruptible()
    }

    pub(crate) fn is_zombie(&self) -> bool {
        self.state == b'Z'
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state == b'T'
    }

    /// Returns `true` if the process is in uninterruptible sleep. A parent is in that state, and
    /// cannot be stopped, until its `vfork` child calls `exec`.
    pub(crate) fn is_uninterruptible(&self) -> bool {
        self.state == b'D'
    }

    /// Describes a process of the job without its entry. Returns `None` if it has exited.
    fn hidden(pid: Pid, parent: Pid) -> Option<Self> {
        let this = find(getpid())?;
        let mut process = Self {
            pid,
            name: b"?".into(),
            parent: raw(parent),
            terminal: None,
            state: b'S',
            started: None,
            ..this
        };
        // These calls cannot represent an ID from outside the PID namespace, which it may inherit.
        if process.session != Some(0) {
            process.group = raw(getpgid(Some(pid)).ok()?);
            process.session = Some(raw(getsid(Some(pid)).ok()?));
        } else if test_kill_process_group(pid) != Err(Errno::SRCH) {
            // It leads a group, and so probably a session too.
            process.group = raw(pid);
            process.session = Some(raw(pid));
        }
        (test_kill_process(pid) != Err(Errno::SRCH)).then_some(process)
    }

    /// Reads `/proc/PID/stat`.
    fn read(pid: Pid) -> Option<Self> {
        let stat = Stat::from_file(format!("/proc/{}/stat", raw(pid))).ok()?;
        Some(Self {
            pid,
            name: stat.comm.into_bytes(),
            parent: stat.ppid,
            group: stat.pgrp,
            session: Some(stat.session),
            terminal: (stat.tty_nr != 0).then(|| stat.tty_nr.to_string()),
            state: stat.state.try_into().ok()?,
            // The start time is in hundredths of a second.
            started: Some(Duration::from_millis(stat.starttime) * 10),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: i32, parent: i32, group: i32, session: i32) -> Process {
        let pid = Pid::from_raw(pid).unwrap();
        Process {
            pid,
            name: b"sh".into(),
            parent,
            group,
            session: Some(session),
            terminal: Some("34816".into()),
            state: b'S',
            started: None,
        }
    }

    #[test]
    fn group_is_as_old_as_its_oldest_member() {
        let all = [(10, 10, 990), (11, 10, 1010), (12, 12, 1000)].map(|(pid, group, ms)| Process {
            started: Some(Duration::from_millis(ms)),
            ..process(pid, 1, group, 7)
        });
        assert_eq!(groups_from_before(all.iter(), Duration::from_secs(1)), [10].into());
    }

    #[test]
    fn process_reparented_during_scan_is_reread() {
        let all = vec![process(1, 0, 1, 1), process(3, 2, 1, 1), process(5, 4, 1, 1)];
        let reread = |pid| (raw(pid) == 3).then(|| process(3, 1, 1, 1));
        assert_eq!(reread_orphans(all, reread), [process(1, 0, 1, 1), process(3, 1, 1, 1)]);
    }

    #[test]
    fn a_group_is_orphaned_without_a_parent_in_another_group_of_its_session() {
        let shell = process(2, 1, 2, 2);
        let all = [process(1, 0, 1, 1), shell, process(3, 2, 3, 2), process(4, 3, 3, 2)];
        assert!(!is_orphaned(&all, 3));
        assert!(is_orphaned(&all, 2), "its parent is in another session");
        let all = [all[0].clone(), process(3, 1, 3, 2), all[3].clone()];
        assert!(is_orphaned(&all, 3), "the shell has gone");
    }
}
