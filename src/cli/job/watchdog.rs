//! The helper processes that kill the job if quorlock dies, or cannot act before the lock expires.
//!
//! The *guard* is a shell, so that `killall -KILL quorlock` misses it. It waits for the end of a
//! pipe, and then runs the sweep. A shell has no timeout for that wait, so the *timer* is a sweep
//! that starts early and waits for the deadline.
//!
//! Each has a process group of its own, so it survives a signal for quorlock's whole group. The
//! witness must be in that group, and therefore cannot do this work.

use std::{
    env,
    fs::File,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, ChildStdin, Command, Stdio},
    thread,
    time::Instant,
};

use rustix::{io::ioctl_fionbio, process::Pid};

use super::{
    description::{Alarm, Description},
    exec::SELF_EXE,
    mark::Mark,
};
use crate::cli::system::{processes, signals};

/// The name of the internal subcommand: `quorlock __sweep [JOB]`, with a [`Description`] in JSON.
/// Without one, it reads [`Alarm`]s.
pub(crate) const SWEEP: &str = "__sweep";

/// The processes that kill a job if this process dies, panics or misses the deadline. Dropping them
/// spares the job.
#[derive(Debug)]
pub(super) struct Watchdog {
    guard: Helper,
    timer: Option<Timer>,
    job: Option<Description>,
}

/// The helper that kills the job at a deadline.
#[derive(Debug)]
struct Timer {
    helper: Helper,
    deadline: Instant,
}

/// A shell script that reads lines from this process.
#[derive(Debug)]
struct Helper {
    /// The process, unless it has left the process tree.
    shell: Option<Child>,
    input: ChildStdin,
}

impl Watchdog {
    /// Starts the watchdog. Without `/proc`, this process must not be a subreaper yet.
    pub(super) fn start(deadline: Option<Instant>) -> io::Result<Self> {
        let guard = Helper::start(GUARD)?;
        let timer = deadline.and_then(|deadline| Timer::start(deadline).ok());
        Ok(Self { guard, timer, job: None })
    }

    /// Returns the time at which the timer kills the job.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timer.as_ref().map(|timer| timer.deadline)
    }

    /// Lets the job run until at least `deadline`, unless the previous one has passed.
    pub(super) fn postpone(&mut self, deadline: Instant) {
        if let Some(timer) = &mut self.timer
            && (Instant::now()..deadline).contains(&timer.deadline)
        {
            timer.deadline = deadline;
            self.set_alarm();
        }
    }

    /// Returns the PIDs of the helpers that are children of this process.
    pub(super) fn pids(&self) -> impl Iterator<Item = Pid> {
        let helpers = self.timer.iter().map(|timer| &timer.helper).chain([&self.guard]);
        helpers.filter_map(|helper| helper.shell.as_ref().map(Pid::from_child))
    }

    /// Replaces the description of the job.
    pub(super) fn aim(&mut self, job: Description) {
        if self.job.as_ref() != Some(&job) {
            let mut words = vec![serde_json::to_string(&job).expect("a job has only numbers")];
            words.extend(job.targets().iter().map(ToString::to_string));
            self.guard.send(&words.join(" "));
            self.job = Some(job);
            self.set_alarm();
        }
    }

    /// Sends the timer the current job and deadline.
    fn set_alarm(&mut self) {
        if let Some(Timer { helper, deadline }) = &mut self.timer
            && let Some(job) = self.job.clone()
        {
            let alarm = Alarm::new(job, *deadline);
            helper.send(&serde_json::to_string(&alarm).expect("an alarm has only numbers"));
        }
    }
}

impl Timer {
    fn start(deadline: Instant) -> io::Result<Self> {
        let helper = Helper::start(TIMER)?;
        // A timer that is stopped must not block this process.
        ioctl_fionbio(&helper.input, true)?;
        Ok(Self { helper, deadline })
    }
}

impl Helper {
    fn start(script: &str) -> io::Result<Self> {
        // An enclosing run must spare the helper. Without `/proc` it can read no mark, so the
        // helper leaves the process tree. A container may have no init process to reap it then.
        let has_proc = processes::is_proc_usable();
        let call = if has_proc { "main" } else { "{ main <&3 & } 3<&0" };
        let mut shell = Command::new("/bin/sh");
        // A service manager may send these signals to every process.
        shell.args(["-c", &format!("trap '' \"$@\"\nmain() {{\n{script}\n}}\n{call}"), "sh"]);
        shell.args(signals::relayed().map(|signal| signal.as_raw().to_string()));
        shell.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        shell.env("SWEEP", SWEEP).process_group(0);
        pass_program(&mut shell);
        let mut shell = shell.stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let input = shell.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        if has_proc {
            Mark::WATCHDOG.apply(Pid::from_child(&shell));
        } else {
            shell.wait()?;
        }
        Ok(Self { shell: has_proc.then_some(shell), input })
    }

    fn send(&mut self, line: &str) {
        // The write fails only if the helper is dead, or is a timer that has long been stopped.
        let _ = self.input.write_all(format!("{line}\n").as_bytes());
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        self.send("");
        if let Some(shell) = &mut self.shell {
            // If the supervisor has reaped the shell, its PID may have been reused.
            if matches!(shell.try_wait(), Ok(None)) && shell.kill().is_ok() {
                let _ = shell.wait();
            }
        }
    }
}

/// Passes this program to `shell` as `$PROGRAM`. An argument would match `pkill -f quorlock`.
fn pass_program(shell: &mut Command) {
    // An open file outlasts an upgrade. Safe code can pass it only as a standard stream.
    if let Ok(program) = File::open(SELF_EXE) {
        shell.env("PROGRAM", "/proc/self/fd/1").stdout(program);
    } else {
        let name = env::args_os().next().unwrap_or_default().into();
        shell.env("PROGRAM", env::current_exe().unwrap_or(name)).stdout(Stdio::null());
    }
}

/// Acts on the last whole line of its input: a job, and the targets to kill if the sweep fails.
const GUARD: &str = r#"while read -r first rest; do job=$first targets=$rest; done
[ -z "$job" ] || "$PROGRAM" "$SWEEP" "$job" || kill -s KILL -- $targets"#;

const TIMER: &str = r#"exec "$PROGRAM" "$SWEEP""#;
