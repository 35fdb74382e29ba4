//! Runs the `quorlock` command with its default settings.

use std::{
    env,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, Instant},
};

/// The command, and the nodes that it uses.
#[derive(Clone, Copy)]
pub(super) struct Quorlock<'a> {
    pub(super) program: &'a Path,
    pub(super) urls: &'a [String],
}

/// A job of `quorlock run` that has its lock. It runs until [`end`](Self::end), or until this
/// process exits.
pub(super) struct Job {
    child: Child,
    /// Has a message for each line that [`SCRIPT`] prints.
    lines: Receiver<()>,
}

/// Prints a line at its start and another on `TERM`, and exits when its input is closed.
const SCRIPT: &str =
    r#"trap 'trap "" TERM; echo; read -r _; exit 0' TERM; echo; read -r _; exit 0"#;

impl Quorlock<'_> {
    /// Starts a job under the lock that `lock` describes, and waits until it runs.
    ///
    /// # Errors
    ///
    /// Returns the command's message if it does not get the lock within `timeout`.
    pub(super) fn run(self, lock: &[String], timeout: Duration) -> Result<Job, String> {
        let mut command = self.command("run");
        command.args(["--wait", &timeout.as_secs().to_string()]).args(lock);
        command.args(["--", "sh", "-c", SCRIPT]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        let stdout = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|_| sender.send(()))
        });
        match lines.recv() {
            Ok(()) => Ok(Job { child, lines }),
            Err(_) => Err(describe(&await_exit(child))),
        }
    }

    /// Starts a forced release of `resource`. [`await_success`] returns its result.
    pub(super) fn force(self, resource: &str) -> Child {
        let mut command = self.command("release");
        command.args(["--force", "--yes", resource]).stdin(Stdio::null()).stdout(Stdio::null());
        command.spawn().expect("the command starts")
    }

    fn command(self, subcommand: &str) -> Command {
        let mut command = Command::new(self.program);
        // The user's variables and configuration file would replace the defaults.
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        command.env("QUORLOCK_NODES", self.urls.join(" ")).arg(subcommand).stderr(Stdio::piped());
        command
    }
}

impl Job {
    /// Waits until the job is sent `TERM`, and returns `false` if `deadline` comes first.
    pub(super) fn await_term(&self, deadline: Instant) -> bool {
        self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok()
    }

    /// Lets the job exit, and waits for the command.
    pub(super) fn end(self) {
        await_exit(self.child);
    }
}

/// Waits for the command, and returns its status and message if it fails.
pub(super) fn await_success(child: Child) -> Result<(), String> {
    let output = await_exit(child);
    if output.status.success() { Ok(()) } else { Err(describe(&output)) }
}

/// Closes the command's input, and waits for it.
fn await_exit(child: Child) -> Output {
    child.wait_with_output().expect("the command is a child")
}

fn describe(output: &Output) -> String {
    format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim_end())
}
