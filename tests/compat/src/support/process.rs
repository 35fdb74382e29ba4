//! Child processes whose output is read with a timeout.

use std::{
    io::{self, BufRead, BufReader, Write},
    os::unix::process::{CommandExt, ExitStatusExt},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use super::{Build, TIMEOUT, eventually};

/// A child process that is killed on drop.
pub struct Process {
    description: String,
    child: Child,
    stdout: Receiver<String>,
    stderr: Receiver<String>,
}

pub struct Output {
    description: String,
    /// The exit status as a shell reports it: 128 + N after signal N.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Process {
    pub fn spawn(mut command: Command, description: String) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A separate process group keeps `quorlock run` from taking over the terminal.
        let child = command.process_group(0).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{description}: {error}"));
        let stdout = lines(child.stdout.take().unwrap());
        let stderr = lines(child.stderr.take().unwrap());
        Self { description, child, stdout, stderr }
    }

    #[track_caller]
    pub fn read_line(&mut self) -> String {
        match self.stdout.recv_timeout(TIMEOUT) {
            Ok(line) => line,
            Err(error) => {
                let _ = self.child.kill();
                panic!("{}: {error}\n{}", self.description, collect(&self.stderr));
            }
        }
    }

    /// Returns the output of a process that must succeed. The timeout applies to each line.
    #[track_caller]
    pub fn read_to_end(self) -> String {
        collect(&self.stdout) + &self.finish().expect_code(0).stdout
    }

    /// Closes standard input and waits for the process to exit.
    pub fn finish(mut self) -> Output {
        drop(self.child.stdin.take());
        let running = format!("{} is still running", self.description);
        let status = eventually(|| self.child.try_wait().unwrap().ok_or_else(|| running.clone()));
        Output {
            description: self.description.clone(),
            code: status.code().or(status.signal().map(|signal| 128 + signal)).unwrap(),
            stdout: collect(&self.stdout),
            stderr: collect(&self.stderr),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Output {
    #[track_caller]
    pub fn expect_code(self, expected: i32) -> Self {
        let Self { description, code, stdout, stderr } = &self;
        assert_eq!(*code, expected, "exit code of {description}\n{stdout}{stderr}");
        self
    }
}

fn lines(pipe: impl io::Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    let lines = BufReader::new(pipe).lines().map_while(Result::ok);
    thread::spawn(move || lines.into_iter().try_for_each(|line| sender.send(line)));
    receiver
}

fn collect(lines: &Receiver<String>) -> String {
    std::iter::from_fn(|| lines.recv_timeout(TIMEOUT).ok()).map(|line| line + "\n").collect()
}

/// A running library client. `probe/main.rs` describes its commands.
pub struct Probe {
    process: Process,
    /// The commands since the last release, for failure messages.
    history: Vec<String>,
}

impl Probe {
    pub fn start(build: Build, args: &[String]) -> Self {
        let mut command = Command::new(build.path("probe"));
        command.env_clear().args(args);
        let mut process = Process::spawn(command, format!("probe ({build})"));
        assert_eq!(process.read_line(), "ready");
        Self { process, history: Vec::new() }
    }

    pub fn send(&mut self, command: &str) {
        self.history.push(command.into());
        writeln!(self.process.child.stdin.as_ref().unwrap(), "{command}").unwrap();
    }

    #[track_caller]
    pub fn request(&mut self, command: &str) -> String {
        self.send(command);
        self.process.read_line()
    }

    #[track_caller]
    pub fn expect(&mut self, command: &str, expected: &str) {
        let reply = self.request(command);
        assert_eq!(reply, expected, "{}: {:?}", self.process.description, self.history);
    }

    /// Reads the reply to a `wait` command, which must succeed, and returns its fencing token.
    #[track_caller]
    pub fn expect_held(&mut self) -> Option<u64> {
        let reply = self.process.read_line();
        let Some(token) = reply.strip_prefix("held") else {
            panic!("{}: {:?}: {reply}", self.process.description, self.history);
        };
        token.trim().parse().ok()
    }

    /// Returns `true` if the reply to a `wait` command has arrived. That command must succeed.
    #[track_caller]
    pub fn poll_held(&mut self) -> bool {
        let Ok(reply) = self.process.stdout.try_recv() else { return false };
        let description = &self.process.description;
        assert!(reply.starts_with("held"), "{description}: {:?}: {reply}", self.history);
        true
    }

    /// Stops the process, and waits until all of its threads have stopped.
    pub fn pause(&self) {
        let pid = Pid::from_child(&self.process.child);
        kill_process(pid, Signal::STOP).unwrap();
        let (_, status) = waitpid(Some(pid), WaitOptions::UNTRACED).unwrap().unwrap();
        assert!(status.stopped(), "{}: {status:?}", self.process.description);
    }

    pub fn resume(&self) {
        kill_process(Pid::from_child(&self.process.child), Signal::CONT).unwrap();
    }

    /// Waits for a lock, given as `KIND RESOURCE...`, and returns its fencing token.
    #[track_caller]
    pub fn acquire(&mut self, lock: &str) -> Option<u64> {
        self.send(&format!("wait {lock}"));
        self.expect_held()
    }

    #[track_caller]
    pub fn expect_taken(&mut self, lock: &str) {
        self.expect(&format!("try {lock}"), "taken");
    }

    #[track_caller]
    pub fn release(&mut self) {
        self.expect("release", "ok");
        self.history.clear();
    }

    /// Lets the probe exit normally, so that its releases reach every node. A release returns after
    /// a quorum, so a probe that is killed on drop can leave its key on a slow node.
    #[track_caller]
    pub fn exit(self) {
        self.process.finish().expect_code(0);
    }
}
