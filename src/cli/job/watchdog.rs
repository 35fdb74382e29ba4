//! The helper process that kills the job if quorlock dies.
//!
//! It is a shell, so that `killall -KILL quorlock` misses it. It waits for the end of a pipe, and
//! then runs the sweep. It has a process group of its own, so it survives a `KILL` for
//! quorlock's whole group. The witness must be in that group, and therefore cannot do this work.

use std::{
    env,
    fs::File,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, ChildStdin, Command, Stdio},
    thread,
};

use rustix::process::Pid;

use super::{description::Description, exec::SELF_EXE, mark::Mark};
use crate::cli::system::{processes, signals};

/// The name of the internal subcommand: `quorlock __sweep JOB`, with a [`Description`] in JSON.
pub(crate) const SWEEP: &str = "__sweep";

/// A process that kills a job if this process dies or panics. Dropping it spares the job.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// The process, unless it has left the process tree.
    shell: Option<Child>,
    input: ChildStdin,
    line: String,
}

impl Watchdog {
    /// Starts the watchdog. Without `/proc`, this process must not be a subreaper yet.
    pub(super) fn start() -> io::Result<Self> {
        // An enclosing run must spare the watchdog. Without `/proc` it can read no mark, so the
        // watchdog leaves the process tree. A container may have no init process to reap it then.
        let has_proc = processes::is_proc_usable();
        let call = if has_proc { "guard" } else { "{ guard <&3 & } 3<&0" };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("{SCRIPT}\n{call}"), "sh"]);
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
        Ok(Self { shell: has_proc.then_some(shell), input, line: String::new() })
    }

    /// Returns the watchdog's PID if it is a child of this process.
    pub(super) fn pid(&self) -> Option<Pid> {
        self.shell.as_ref().map(Pid::from_child)
    }

    /// Replaces the description of the job.
    pub(super) fn aim(&mut self, job: &Description) {
        let mut words = vec![serde_json::to_string(job).expect("a job has only numbers")];
        words.extend(job.targets().iter().map(ToString::to_string));
        self.send(words.join(" "));
    }

    fn send(&mut self, line: String) {
        if line != self.line {
            // The write fails only if the watchdog is dead.
            let _ = self.input.write_all(format!("{line}\n").as_bytes());
            self.line = line;
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        self.send(String::new());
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

/// Ignores the signals in its arguments, which a service manager may send to every process. `guard`
/// acts on the last whole line of its input: a job, and the targets to kill if the sweep fails.
const SCRIPT: &str = r#"trap '' "$@"
guard() {
  while read -r first rest; do job=$first targets=$rest; done
  [ -z "$job" ] || "$PROGRAM" "$SWEEP" "$job" || kill -s KILL -- $targets
}"#;
