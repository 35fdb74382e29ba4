//! Workload processes, which rerun this test binary with a role.
//!
//! Each byte on stdin advances a process to its next phase, and EOF ends it. A process appends to
//! its log with one write per line, so a killed process leaves only whole lines. It does not
//! outlive its parent.

use std::{
    any::type_name_of_val,
    fs::{self, File, OpenOptions},
    io::{Read, Seek, Write},
    path::PathBuf,
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use quorlock::internal::clock;
use rustix::process::{Pid, Signal, kill_process};

/// The parent's handle to a child process. Dropping it kills the child.
pub struct Process {
    child: Child,
    orders: Option<ChildStdin>,
    log: File,
    /// The path of the log. The child unlinks it after opening it.
    path: PathBuf,
}

/// The phases of a process, in order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Phase {
    Work,
    /// Release all locks and wait for confirmation.
    Settle,
    /// Acquire every resource to show that the system has recovered.
    Prove,
    End,
}

/// The current phase of this process, as set by its parent.
#[derive(Clone)]
pub struct Orders(Arc<AtomicU8>);

/// The log of a process. Several threads may write to it.
pub struct Log(File);

impl Process {
    /// Starts a process in the role `part`. It reads `settings` with [`setting`].
    pub fn start(part: &str, number: usize, settings: &[(&str, &str)]) -> Self {
        let name = format!("quorlock-log-{}-{:016x}", std::process::id(), clock::now().as_nanos());
        let path = std::env::temp_dir().join(name);
        let log = OpenOptions::new().read(true).append(true).create_new(true).open(&path).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        let (_program, test) = type_name_of_val(&super::process).split_once("::").unwrap();
        command.args(["--exact", test, "--nocapture"]).env(PART, part);
        command.env(of_setting("LOG"), &path).env(of_setting("NUMBER"), number.to_string());
        command.envs(settings.iter().map(|(name, value)| (of_setting(name), value)));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        let orders = child.stdin.take();
        Self { child, orders, log, path }
    }

    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the process, which releases none of its locks.
    pub fn kill(&mut self) {
        self.orders = None;
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Advances the process to its next phase.
    pub fn next_phase(&mut self) {
        self.orders.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    /// Closes the stdin of the process and waits for it to exit.
    pub fn end(&mut self) -> ExitStatus {
        self.orders = None;
        self.child.wait().unwrap()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Returns the log so far.
    pub fn log(&self) -> String {
        let (mut file, mut text) = (&self.log, String::new());
        file.rewind().unwrap();
        file.read_to_string(&mut text).unwrap();
        text
    }

    /// Sends a signal. The PID cannot be reused before the child has been waited for.
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns the role of this process, if it is a workload child.
pub fn part() -> Option<String> {
    std::env::var(PART).ok()
}

/// Returns a setting that the parent passed to this process.
pub fn setting(name: &str) -> String {
    std::env::var(of_setting(name)).expect(name)
}

fn of_setting(name: &str) -> String {
    format!("{PART}_{name}")
}

impl Orders {
    /// Starts reading phase changes from stdin. Call it once, in the child.
    pub fn follow() -> Self {
        die_with_parent();
        let phase = Arc::new(AtomicU8::new(0));
        let told = phase.clone();
        std::thread::spawn(move || {
            while std::io::stdin().read_exact(&mut [0]).is_ok() {
                told.fetch_add(1, Ordering::SeqCst);
            }
            told.store(u8::MAX, Ordering::SeqCst);
        });
        Self(phase)
    }

    pub fn phase(&self) -> Phase {
        match self.0.load(Ordering::SeqCst) {
            0 => Phase::Work,
            1 => Phase::Settle,
            2 => Phase::Prove,
            _ => Phase::End,
        }
    }

    pub fn wait_for(&self, phase: Phase) {
        while self.phase() < phase {
            std::thread::sleep(super::ms(2));
        }
    }
}

/// Makes the kernel kill this process when its parent dies. A stopped process would otherwise
/// remain forever.
fn die_with_parent() {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
}

impl Log {
    /// Opens the log. Call it in the child.
    pub fn open() -> Self {
        let path = setting("LOG");
        let log = OpenOptions::new().append(true).open(&path).unwrap();
        fs::remove_file(path).unwrap();
        Self(log)
    }

    pub fn line(&self, line: &str) {
        (&self.0).write_all(format!("{line}\n").as_bytes()).unwrap();
    }
}

const PART: &str = "QUORLOCK_WORKLOAD";
