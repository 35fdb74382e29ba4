//! The `quorlock` command.
//!
//! It is part of the library, so that what only the command needs stays private. No code exits the
//! process before [`main`] is about to return, so a held lock is released on every path.

// The comments of arguments are help text, with brackets that rustdoc would misread.
#![allow(rustdoc::broken_intra_doc_links, rustdoc::invalid_html_tags)]

mod args;
mod check;
mod config;
mod demo;
mod escape;
mod exit;
mod help;
mod job;
mod manual;
mod output;
mod parse;
mod resource;
mod run;
mod secret_args;
mod single_dash;
mod status;
mod steps;
mod system;

use std::{ffi::OsString, process::ExitCode};

use clap::CommandFactory;

use self::{
    args::{Cli, Command, Parsed},
    exit::{Exit, Failure},
    job::{exec, sweep},
    output::{log, log_always, print},
    run::passwords,
};

/// Runs the command with the arguments of this process. Not a stable API.
pub fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let end = dispatch(&args).map_err(passwords::explain_failure).unwrap_or_else(|failure| {
        let log = if failure.is_invocation_error() { log_always } else { log };
        if !failure.message.is_empty() {
            log(failure.message.trim_end());
        }
        failure.end
    });
    ExitCode::from(end.finish())
}

fn dispatch(args: &[OsString]) -> Result<Exit, Failure> {
    // `run` re-executes this program with internal subcommands that clap does not know about.
    if args.get(1).is_some_and(|arg| arg == exec::SUBCOMMAND) {
        return exec::main(&args[2..]);
    }
    if args.get(1).is_some_and(|arg| arg == sweep::SUBCOMMAND) {
        return sweep::main(&args[2..]);
    }
    let command = match Cli::parse_args(&secret_args::conceal(args.into()))? {
        Parsed::Command(command) => command,
        Parsed::Message(text) => return print(text).map(|()| Exit::Code(0)),
    };
    match command {
        Command::Run(options) => run::main(&options),
        Command::Acquire(options) => steps::acquire::acquire(&options),
        Command::Extend(options) => steps::extend::main(&options),
        Command::Release(options) => steps::release::main(&options),
        Command::Hold(options) => steps::acquire::hold(&options),
        Command::Status(options) => status::main(&options).map(passwords::explain_code),
        Command::Watch(options) => status::watch::main(&options).map(Exit::Code),
        Command::Check(options) => check::main(&options).map(passwords::explain_code),
        Command::Config(nodes) => config::main(&nodes),
        Command::Demo(options) => demo::main(&options),
        Command::Completions(options) => manual::complete(&options, Cli::command()).map(Exit::Code),
        Command::Man(options) => manual::write_pages(&options, Cli::command()).map(Exit::Code),
    }
}
