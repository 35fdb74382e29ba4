//! Command-line definition and parsing.
//!
//! clap quotes arguments that it cannot parse, and a node URL may contain a password, so its error
//! messages are redacted before they are printed.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};

use crate::{
    check,
    config::{NodeArgs, normalize_variable},
    exit::Failure,
    manual,
    output::{redact_urls, truncated},
    parse, run, status, steps,
};

/// Distributed locks over N independent Redis or Valkey masters.
#[derive(Debug, Parser)]
#[command(name = "quorlock", version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // Only one value is ever created.
pub(crate) enum Command {
    /// Hold a lock while a command runs: flock(1) across machines.
    #[command(override_usage = run::options::USAGE, after_help = run::options::help())]
    Run(run::Options),
    /// Take a lock and leave it to other commands, for scripts whose steps are separate processes.
    #[command(after_help = steps::help())]
    Acquire(steps::AcquireOptions),
    /// Extend a lock that `acquire` took.
    #[command(after_help = steps::help())]
    Extend(steps::extend::Options),
    /// Release a lock that `acquire` took, or take it away from whoever has it.
    #[command(override_usage = steps::release::USAGE, after_help = steps::help())]
    Release(steps::release::Options),
    /// Hold a lock until standard input ends, or a signal comes.
    #[command(after_help = steps::help())]
    Hold(steps::AcquireOptions),
    /// Show who holds a lock, node by node.
    #[command(after_help = status::help())]
    Status(status::Options),
    /// Show how a lock changes hands, as the nodes tell it.
    #[command(after_help = status::watch::help())]
    Watch(status::watch::Options),
    /// Ask every node what it is, and say what is wrong and what to do.
    #[command(after_help = check::help())]
    Check(check::Options),
    /// Show the settings that hold, and where each comes from.
    #[command(after_help = CONFIG_HELP)]
    Config(NodeArgs),
    /// Start servers on this machine and show what the lock does when they fail.
    Demo(Demo),
    /// Print what a shell needs to complete what is typed.
    #[command(after_help = manual::COMPLETIONS_HELP)]
    Completions(manual::Completions),
    /// Write the man pages into a folder.
    Man(manual::Pages),
}

#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// How many servers to start.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = parse::number::<3, 15>)]
    pub(crate) nodes: u8,
}

/// The result of parsing the command line.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // Only one value is ever created.
pub(crate) enum Parsed {
    Command(Command),
    /// Help or version text to print instead of running a subcommand.
    Message(String),
}

impl Cli {
    pub(crate) fn parse_args(args: &[OsString]) -> Result<Parsed, Failure> {
        let parsed = definition(args).try_get_matches_from(args);
        let error = match parsed.and_then(|found| Self::from_arg_matches(&found)) {
            Ok(cli) => return Ok(Parsed::Command(cli.command)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
                Ok(Parsed::Message(error.to_string()))
            }
            _ => {
                let message = truncate_args(redact_urls(error.to_string(), args), args);
                Err(Failure::usage(message.trim_start_matches("error: ")))
            }
        }
    }
}

/// Returns the clap definition to use for `args`.
///
/// The first positional argument of `quorlock run` is normally the resource, but it is the command
/// to execute if `-r` names the resources. To detect that case, `args` is first parsed with errors
/// ignored.
fn definition(args: &[OsString]) -> clap::Command {
    let definition = Cli::command().mut_subcommands(|it| it.mut_args(normalize_variable));
    let lenient = definition.clone().ignore_errors(true);
    let has_resource_option = lenient.try_get_matches_from(args).is_ok_and(|found| {
        let run = found.subcommand_matches("run");
        let index = |id| run.filter(|run| run.contains_id(id))?.index_of(id);
        index("resources").is_some_and(|first| index("resource").is_none_or(|other| first < other))
    });
    match has_resource_option {
        // Turn the positional resource into a hidden option to free its position.
        true => definition.mut_subcommand("run", |run| {
            run.mut_arg("resource", |resource| resource.long("resource-behind").hide(true))
        }),
        false => definition,
    }
}

/// Shortens any very long command-line argument that appears in the error `message`.
fn truncate_args(message: String, args: &[OsString]) -> String {
    args.iter().fold(message, |message, arg| {
        let arg = String::from_utf8_lossy(arg.as_bytes());
        // The value may be attached to its option: --ttl=VALUE, -tVALUE.
        let value = arg.split_once('=').map_or(&*arg, |(_, value)| value);
        [&*arg, value, arg.get(2..).unwrap_or_default()]
            .into_iter()
            .filter(|text| truncated(text).len() < text.len())
            .fold(message, |message, text| message.replace(text, &truncated(text)))
    })
}

const CONFIG_HELP: &str = r#"A setting is what an argument says, else the environment, else the file, else its
default. Each has a variable: QUORLOCK_ and its name in capitals, as QUORLOCK_TTL;
--wait is called timeout. A variable is ignored if it is empty or an argument
overrides it. In a variable, a duration without a unit is in seconds, and a
boolean may also be 1, 0, yes, no, on or off. In the file, durations need a unit
("30s") and booleans are true or false. Options of a single command (--fencing,
--on-lost, ...) have a variable but cannot be set in the file.
QUORLOCK_NODES is a list of URLs, and QUORLOCK_NODES_FILE a file with one;
QUORLOCK_USER and QUORLOCK_PASSWORD are for nodes whose URL has none. Where --node
or QUORLOCK_NODES gives the nodes, the file counts only if its group is named
(--group, QUORLOCK_GROUP), and then for all but the nodes. Beside QUORLOCK_NODES,
the arguments --group and --config mean the file's nodes. A file that is named but
ignored causes a warning. A carriage return at the end of a variable is ignored.

A file:
  default = "billing"

  [group.billing]
  nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]
  password_file = "/run/secrets/redis"
  ttl = "1m"

  [group.orders.groups]   # each resource belongs to one of them
  a = ["redis://10.0.1.1", "redis://10.0.1.2", "redis://10.0.1.3"]
  b = ["redis://10.0.2.1", "redis://10.0.2.2", "redis://10.0.2.3"]"#;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::{self, Exit};

    fn parse(args: &[&str]) -> Result<Parsed, Failure> {
        let args: Vec<_> = ["quorlock"].iter().chain(args).map(OsString::from).collect();
        Cli::parse_args(&args)
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for args in [
            &["run", "r"][..],
            &["run", "--", "x"],
            &["run", "r", "-c", "x", "--", "y"],
            &["run", "-n", "-w", "1", "r", "--", "x"],
            &["run", "-t", "soon", "r", "--", "x"],
            &["run", "-E", "256", "r", "--", "x"],
            &["run", "--on-lost", "panic", "r", "--", "x"],
            &["demo", "--nodes", "1"],
            &["walk"],
            &[],
        ] {
            assert_eq!(parse(args).map(drop).unwrap_err().end, Exit::Code(exit::USAGE), "{args:?}");
        }
    }

    #[test]
    fn errors_do_not_contain_passwords() {
        for args in [
            &["status", "r", "redis://:hunter2@a"][..],
            &["run", "--nodes=redis://:hunter2@a", "r"],
            &["run", "-n=redis://:hunter2@a", "r"],
            &["redis://:hunter2@a"],
            &["status", "r", "unix:/a?pass=hunter2"],
            &["run", "-t", "redis://:hunter2@a", "r"],
            &["run", "-tredis://:hunter2@a", "r"],
        ] {
            let message = parse(args).map(drop).unwrap_err().message;
            assert!(!message.contains("hunter2"), "{args:?}: {message}");
        }
    }
}
