//! Job control and standard input.
//!
//! quorlock shares its terminal with the command, with the rest of a pipeline (`| less`), and with
//! the shell, which may suspend and resume all of them.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, stdin},
    os::{fd::AsFd, unix::fs::FileTypeExt},
    thread,
    time::Duration,
};

use rustix::{
    process::{Signal, getpid, kill_process},
    termios::{LocalModes, tcgetattr, tcgetpgrp},
};

use super::processes;

/// Returns `true` if `signal` is a job-control stop signal.
pub(crate) fn is_stop(signal: Signal) -> bool {
    matches!(signal, Signal::TSTP | Signal::TTIN | Signal::TTOU)
}

/// Returns `true` if a shell could resume this process group after the group is stopped. Also
/// returns `true` if `/proc` is not usable.
pub(crate) fn has_job_control() -> bool {
    let all = processes::all();
    all.is_empty() || !processes::is_orphaned(&all, processes::own_group())
}

/// Returns `true` if this process has a controlling terminal.
pub(crate) fn is_attached() -> bool {
    // A `chroot` may lack the device.
    File::open("/dev/tty").is_ok() || tcgetpgrp(stdin()).is_ok()
}

/// Stops this process, and returns once it has been continued.
pub(crate) fn stop_self() {
    // A process always has permission to signal itself.
    let _ = kill_process(getpid(), Signal::STOP);
}

/// Returns `true` if this process group is in the foreground of `terminal`, or if `terminal` is not
/// the controlling terminal.
pub(crate) fn is_foreground(terminal: impl AsFd) -> bool {
    tcgetpgrp(terminal).map_or(true, |group| processes::raw(group) == processes::own_group())
}

/// Returns `true` if a write to `output` would send `TTOU` to the whole process group, because the
/// group is in the background and `stty tostop` is set. quorlock handles that signal, so the write
/// would be retried forever.
pub(crate) fn would_stop_on_write(output: impl AsFd) -> bool {
    !is_foreground(&output)
        && tcgetattr(&output).is_ok_and(|modes| modes.local_modes.contains(LocalModes::TOSTOP))
}

/// Calls `callback` on a new thread when standard input ends.
///
/// Standard input must be a pipe, socket or terminal. Otherwise `callback` is never called, because
/// a file or `/dev/null` would end immediately. Cron jobs and background commands have that kind of
/// standard input.
pub(crate) fn on_stdin_eof(callback: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let input = File::from(stdin().as_fd().try_clone_to_owned()?);
    let kind = input.metadata()?.file_type();
    if kind.is_fifo() || kind.is_socket() || input.is_terminal() {
        let wait = move || {
            read_to_end(input);
            callback();
        };
        thread::Builder::new().name("quorlock-input".into()).spawn(wait)?;
    }
    Ok(())
}

fn read_to_end(mut input: File) {
    let mut ignored = [0; 1024];
    loop {
        // Reading from the terminal while in the background would stop the process.
        if input.is_terminal() && !is_foreground(&input) {
            thread::sleep(FOREGROUND_POLL);
            continue;
        }
        match input.read(&mut ignored) {
            Ok(0) => return,
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return,
            _ => {}
        }
    }
}

/// The interval for checking whether the process is in the foreground again.
const FOREGROUND_POLL: Duration = Duration::from_millis(200);
