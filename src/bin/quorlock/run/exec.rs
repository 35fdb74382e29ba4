//! The trampoline that starts the command.
//!
//! Setting the parent-death signal between `fork` and `exec` would need unsafe code. Instead,
//! quorlock spawns a copy of itself, which sets the signal and then executes the command. This
//! module also chooses the exit code for a command that cannot be executed.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::Path,
    process::Command,
};

use rustix::process::getpid;

use super::mark::Mark;
use crate::{
    escape::quoted,
    exit::{self, Exit, Failure},
    output::redact_urls,
};

/// The path of the running executable. It stays valid if an upgrade replaces the file.
pub(super) const SELF_EXE: &str = "/proc/self/exe";

/// The name of the internal subcommand: `quorlock __exec PARENT_PID MARK COMMAND [ARG]…`.
pub(crate) const SUBCOMMAND: &str = "__exec";

/// Returns a `Command` that runs `command` so that the kernel kills it if this process dies. It
/// starts a copy of quorlock, which sets the parent-death signal and `mark`, and then executes
/// `command`. Without `/proc/self/exe`, `command` is run directly and lacks both. A set-user-ID
/// program loses the signal.
pub(super) fn bound_to_parent(command: &[OsString], mark: Option<Mark>) -> Command {
    if !Path::new(SELF_EXE).exists() {
        return plain(command);
    }
    let mut bound = Command::new(SELF_EXE);
    bound.arg0("quorlock").arg(SUBCOMMAND).arg(std::process::id().to_string());
    bound.arg(mark.map(|mark| mark.0.to_string()).unwrap_or_default()).args(command);
    bound
}

/// Runs the internal `__exec` subcommand in the child process: sets the parent-death signal, and
/// then executes the user's command. Returns only on an error, or if the parent has already exited.
pub(crate) fn main(args: &[OsString]) -> Result<Exit, Failure> {
    let [parent, mark, command @ ..] = args else {
        return Err(Failure::usage(format_args!(
            "{SUBCOMMAND} is an internal subcommand; use `quorlock run`"
        )));
    };
    let is_parent_alive = die_with_parent(parent).map_err(|error| {
        Failure::system(format_args!("cannot set the parent-death signal: {error}"))
    })?;
    if !is_parent_alive {
        return Ok(Exit::Signal(rustix::process::Signal::KILL.as_raw()));
    }
    if let Ok(mark) = mark.to_string_lossy().parse() {
        Mark(mark).apply(getpid());
    }
    let error = plain(command).exec();
    Err(cannot_execute(command, &error))
}

pub(crate) fn cannot_execute(command: &[OsString], error: &io::Error) -> Failure {
    let code = match error.kind() {
        io::ErrorKind::NotFound => exit::NOT_FOUND,
        _ => exit::NOT_EXECUTABLE,
    };
    let name = command.first().map(OsString::as_os_str).unwrap_or_default();
    // The name may be a node URL that was given without `--node`.
    let redacted = redact_urls(name.to_string_lossy().into_owned(), command);
    let name = if redacted == name.to_string_lossy() { name } else { redacted.as_ref() };
    Failure::new(code, format_args!("cannot execute {}: {error}", quoted(name.as_bytes())))
}

fn plain(command: &[OsString]) -> Command {
    let (name, args) = command.split_first().unzip();
    let mut plain = Command::new(name.map_or_else(|| OsStr::new(""), OsString::as_os_str));
    plain.args(args.unwrap_or_default());
    plain
}

/// Makes the kernel kill this process when its parent exits. Returns `false` if the process with
/// the PID `parent` has already exited, in which case the signal would never arrive.
#[cfg(target_os = "linux")]
fn die_with_parent(parent: &OsStr) -> io::Result<bool> {
    use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

    set_parent_process_death_signal(Some(Signal::KILL))?;
    let now = getppid().map(|pid| Pid::as_raw(Some(pid)).to_string());
    Ok(now.is_some_and(|now| parent == OsStr::new(&now)))
}

#[cfg(not(target_os = "linux"))]
fn die_with_parent(_parent: &OsStr) -> io::Result<bool> {
    Ok(true)
}
