//! A helper process in quorlock's process group that reports the signals it receives.
//!
//! The kernel does not reveal whether a signal was sent to one process or to its group. If the
//! witness has received it too, so has the job. The witness is a shell, because `killall quorlock`
//! would reach a copy of quorlock without reaching the job.

use std::{
    io::{self, BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, TryRecvError, channel},
    task::Waker,
    thread,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::system::signals;

#[derive(Debug)]
pub(super) struct Witness {
    shell: Child,
    lines: Receiver<String>,
    /// The number of the last ping that was sent.
    pinged: u64,
    /// The number of the last ping that was answered, or `u64::MAX` if the shell has exited.
    answered: u64,
}

impl Witness {
    /// Starts the witness, which wakes `waker` whenever it has something to [read](Self::read).
    pub(super) fn start(waker: Waker) -> io::Result<Self> {
        let numbers = signals::relayed().map(|signal| signal.as_raw().to_string());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "sh"]).args(numbers).env_clear();
        let shell =
            shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let (sender, lines) = channel();
        let mut witness = Self { shell, lines, pinged: 0, answered: 0 };
        let pipes = witness.shell.stdin.as_ref().zip(witness.shell.stdout.take());
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        // A stopped witness must not block the supervisor.
        rustix::io::ioctl_fionbio(input, true)?;
        thread::Builder::new().name("quorlock-witness".into()).spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let _ = sender.send(line);
                waker.wake_by_ref();
            }
            drop(sender);
            waker.wake();
        })?;
        Ok(witness)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.shell)
    }

    /// Requests an answer, which follows the reports of all signals received so far. Signals before
    /// the first answer are not reported.
    pub(super) fn ping(&mut self) -> u64 {
        self.pinged += 1;
        if let Some(input) = &mut self.shell.stdin {
            let _ = input.write_all(format!("{}\n", self.pinged).as_bytes());
        }
        self.pinged
    }

    pub(super) fn has_answered(&self, ping: u64) -> bool {
        self.answered >= ping
    }

    /// Returns the next reported signal, without blocking.
    pub(super) fn read(&mut self) -> Option<Signal> {
        loop {
            let line = match self.lines.try_recv() {
                Ok(line) => line,
                Err(TryRecvError::Empty) => return None,
                Err(TryRecvError::Disconnected) => {
                    self.answered = u64::MAX;
                    return None;
                }
            };
            if let Some(ping) = line.strip_prefix('=') {
                self.answered = self.answered.max(ping.parse().unwrap_or(0));
            } else if self.answered > 0 {
                return line.parse().ok().and_then(Signal::from_named_raw);
            }
        }
    }

    /// Sends `signal` to the witness. Returns `false` if it has exited, and its PID may be reused.
    pub(super) fn signal(&mut self, signal: Signal) -> bool {
        matches!(self.shell.try_wait(), Ok(None)) && kill_process(self.pid(), signal).is_ok()
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        // A container may have no init process that reaps orphans.
        if self.signal(Signal::KILL) {
            let _ = self.shell.wait();
        }
    }
}

/// Prints the number of each signal, and echoes each line of input after `=`. It exits at the end
/// of its input, so it cannot outlive quorlock. `got` tells an interrupted `read` from that end.
const SCRIPT: &str = r#"for n do trap "got=1; echo $n" "$n"; done
while got=; read -r n && echo "=$n" || [ "$got" ]; do :; done"#;
