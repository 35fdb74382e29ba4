//! Keeps the passwords of node URLs out of the process list, which every user can read.
//!
//! Safe code cannot overwrite its arguments. The process therefore executes itself with URLs that
//! lack their credentials, and passes the real arguments in its environment.

use std::{
    env,
    ffi::OsString,
    io,
    os::unix::process::CommandExt,
    process::{self, Command},
};

use serde::{Deserialize, Serialize};

use crate::{NodeConfig, cli::output::log};

/// The variable with the [`Secrets`], which the job must not inherit.
pub(crate) const VARIABLE: &str = "QUORLOCK_HIDDEN_ARGUMENTS";

/// The arguments with a password, by position, and the process that they belong to.
#[derive(Deserialize, Serialize)]
struct Secrets {
    pid: u32,
    args: Vec<(usize, String)>,
}

/// Returns the real arguments, given those in the process list. Replaces the process if the list
/// shows a password.
pub(crate) fn conceal(mut listed: Vec<OsString>) -> Vec<OsString> {
    if let Ok(text) = env::var(VARIABLE)
        && let Ok(secrets) = serde_json::from_str::<Secrets>(&text)
        && secrets.pid == process::id()
    {
        for (position, real) in secrets.args {
            if let Some(arg) = listed.get_mut(position) {
                *arg = real.into();
            }
        }
        return listed;
    }
    let mut secrets = Secrets { pid: process::id(), args: Vec::new() };
    let mut public = listed.clone();
    for (position, arg) in public.iter_mut().enumerate().skip(1) {
        if let Some(real) = arg.to_str()
            && let Some(harmless) = without_password(real)
        {
            secrets.args.push((position, real.into()));
            *arg = harmless.into();
        }
    }
    if !secrets.args.is_empty()
        && let Err(error) = execute(&public, &secrets)
    {
        log(format_args!("warning: cannot hide a password from the process list: {error}"));
    }
    listed
}

/// Returns `arg` without its credentials, if it is a node URL with a password or an option with one.
fn without_password(arg: &str) -> Option<String> {
    let url = match arg.strip_prefix('-') {
        Some(option) if option.starts_with('-') => option.split_once('=')?.1,
        Some(options) => options.split_once('N')?.1.trim_prefix('='),
        None => arg,
    };
    let node = url.parse().ok().filter(NodeConfig::has_password)?;
    Some(format!("{}{node}", arg.trim_suffix(url)))
}

/// Replaces this process, and so returns only an error. Unlike `/proc/self/exe`, the program's path
/// keeps the name of the process.
fn execute(args: &[OsString], secrets: &Secrets) -> io::Result<()> {
    let mut command = Command::new(env::current_exe()?);
    command.arg0(&args[0]).args(&args[1..]);
    Err(command.env(VARIABLE, serde_json::to_string(secrets)?).exec())
}
