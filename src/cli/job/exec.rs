//! The trampoline that starts the command.
//!
//! Setting a mark or the parent-death signal between `fork` and `exec` would need unsafe code.
//! Instead, quorlock spawns a copy of itself, which sets one and then executes the command. This
//! module also chooses the exit code for a command that cannot be executed.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::Path,
    process::Command,
};

use rustix::process::{Pid, Signal, getpid, getppid};

use super::mark::Mark;
use crate::cli::{
    escape::quoted,
    exit::{self, Exit, Failure},
    output::redact_urls,
};

/// The path of the running executable. It stays valid if an upgrade replaces the file.
pub(super) const SELF_EXE: &str = "/proc/self/exe";

/// The name of the internal subcommand: `quorlock __exec PARENT_PID MARK COMMAND [ARG]…`.
pub(crate) const SUBCOMMAND: &str = "__exec";

/// The name of an environment variable, and its value or `None` to remove it.
pub(crate) type Variable = (&'static str, Option<OsString>);

/// A command with the changes to its environment.
pub(crate) struct Invocation {
    /// The program, followed by its arguments.
    pub(crate) command: Vec<OsString>,
    pub(crate) variables: Vec<Variable>,
}

impl Invocation {
    /// Returns the `Command` to spawn, which is [bound to this process](bound_to_parent).
    pub(super) fn prepare(&self, mark: Option<Mark>) -> Command {
        let mut command = bound_to_parent(&self.command, mark);
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

/// Returns a `Command` that runs `command` so that it is killed if this process dies: by the
/// watchdog that knows `mark`, or else by the kernel. The kernel would orphan the descendants
/// before the watchdog could find them. Without `/proc/self/exe`, `command` is run directly.
fn bound_to_parent(command: &[OsString], mark: Option<Mark>) -> Command {
    if !Path::new(SELF_EXE).exists() {
        return plain(command);
    }
    let mut bound = Command::new(SELF_EXE);
    bound.arg0("quorlock").arg(SUBCOMMAND).arg(std::process::id().to_string());
    bound.arg(mark.map_or_default(|mark| mark.0.to_string())).args(command);
    bound
}

/// Runs the internal `__exec` subcommand in the child process: sets the mark or the parent-death
/// signal, and then executes the user's command. Returns only on an error, or if the parent has
/// already exited.
pub(crate) fn main(args: &[OsString]) -> Result<Exit, Failure> {
    let [parent, mark, command @ ..] = args else {
        return Err(Failure::usage(format_args!(
            "{SUBCOMMAND} is an internal subcommand; use `quorlock run`"
        )));
    };
    match mark.to_string_lossy().parse() {
        Ok(mark) => Mark(mark).apply(getpid()),
        Err(_) => die_with_parent().map_err(|error| {
            Failure::system(format_args!("cannot set the parent-death signal: {error}"))
        })?,
    }
    // Nothing would kill the command if the parent has exited by now.
    if *parent != *Pid::as_raw(getppid()).to_string() {
        return Ok(Exit::Signal(Signal::KILL.as_raw()));
    }
    let error = plain(command).exec();
    Err(cannot_execute(command, &error))
}

pub(crate) fn cannot_execute(command: &[OsString], error: &io::Error) -> Failure {
    let code = match error.kind() {
        io::ErrorKind::NotFound => exit::NOT_FOUND,
        _ => exit::NOT_EXECUTABLE,
    };
    let name = command.first().map_or_default(OsString::as_os_str);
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

/// Makes the kernel kill this process when its parent exits. A set-user-ID program loses that
/// setting.
#[cfg(target_os = "linux")]
fn die_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

#[cfg(not(target_os = "linux"))]
fn die_with_parent() -> io::Result<()> {
    Ok(())
}
