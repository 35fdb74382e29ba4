//! Command-line definition and parsing.
//!
//! clap quotes arguments that it cannot parse, and a node URL may contain a password, so its error
//! messages are redacted before they are printed.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use clap::{
    ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind,
};

use crate::cli::{
    check,
    config::{
        NodeArgs, normalize_variable, warn_about_bare_ttl_options, warn_about_option_variables,
    },
    escape::{printable, truncated},
    exit::Failure,
    help, manual,
    output::redact_urls,
    parse, run, single_dash, status, steps,
};

/// Distributed locks on one or more independent Redis or Valkey servers.
#[derive(Debug, Parser)]
#[command(name = "quorlock", version, after_help = help::OVERVIEW)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // Only one value is ever created.
pub(crate) enum Command {
    /// Run a command while holding a lock, like flock(1) across machines.
    #[command(override_usage = run::options::USAGE, after_help = run::options::help())]
    #[command(args_override_self = true, version)]
    Run(run::Options),
    /// Acquire a lock, print its handle and exit without releasing it.
    #[command(after_help = steps::help(), args_override_self = true)]
    Acquire(steps::AcquireOptions),
    /// Extend a lock, given the handle that `acquire` printed.
    #[command(after_help = steps::help())]
    Extend(steps::extend::Options),
    /// Release a lock by handle, by token or by force.
    #[command(override_usage = steps::release::USAGE, after_help = steps::help())]
    Release(steps::release::Options),
    /// Hold a lock until standard input closes or a signal arrives.
    #[command(after_help = steps::help(), args_override_self = true)]
    Hold(steps::AcquireOptions),
    /// Show the holders and waiters of a lock on each node.
    #[command(after_help = status::help())]
    Status(status::Options),
    /// Print the state of a lock whenever it changes.
    #[command(after_help = status::watch::help())]
    Watch(status::watch::Options),
    /// Check the nodes for problems and suggest fixes.
    #[command(after_help = check::help())]
    Check(check::Options),
    /// Print the effective settings and the source of each.
    #[command(after_help = CONFIG_HELP)]
    Config(NodeArgs),
    /// Start local servers and show how locking behaves when they fail.
    Demo(Demo),
    /// Print a shell completion script.
    #[command(after_help = manual::COMPLETIONS_HELP)]
    Completions(manual::Completions),
    /// Write the man pages to a directory.
    Man(manual::Pages),
}

#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// The number of servers to start (3 to 15).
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
        if let Some(hint) = subcommand_hint(args) {
            return Err(Failure::usage(hint));
        }
        let mut definition =
            Self::command().mut_subcommands(|it| help::shorten(it).mut_args(normalize_variable));
        let partial = parse_run_leniently(definition.clone(), args);
        if partial.as_ref().is_some_and(has_resource_option) {
            // Turn the positional resource into a hidden option to free its position.
            definition = definition.mut_subcommand("run", |run| {
                run.mut_arg("resource", |resource| resource.long("resource-behind").hide(true))
            });
        }
        let parsed = definition.clone().try_get_matches_from(args);
        single_dash::reject(&definition, args, &parsed)?;
        let run = match &parsed {
            Ok(found) => found.subcommand_matches("run"),
            Err(error) if error.kind() == ErrorKind::MissingRequiredArgument => partial.as_ref(),
            Err(_) => None,
        };
        run.map_or(Ok(()), run::flock::reject_unsupported)?;
        if let Ok(Some((name, given))) = parsed.as_ref().map(ArgMatches::subcommand) {
            let cli = Self::command();
            let subcommand = cli.find_subcommand(name).expect("clap has matched the subcommand");
            warn_about_option_variables(subcommand, given);
            warn_about_bare_ttl_options(given);
        }
        let error = match parsed.and_then(|found| Self::from_arg_matches(&found)) {
            Ok(cli) => return Ok(Parsed::Command(cli.command)),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::DisplayHelp => Ok(Parsed::Message(error.to_string())),
            // For `run -V`, clap would name the program `quorlock-run`.
            ErrorKind::DisplayVersion => Ok(Parsed::Message(Self::command().render_version())),
            ErrorKind::MissingRequiredArgument
                if args.get(1).is_some_and(|name| name == "status") =>
            {
                Err(Failure::usage(format!(
                    "status needs a resource or --all; use one of:{STATUS_FORMS}"
                )))
            }
            _ => {
                let message = truncate_args(redact_urls(error.to_string(), args), args);
                Err(Failure::usage(message.trim_start_matches("error: ")))
            }
        }
    }
}

/// Returns the error message for a subcommand that users often guess.
fn subcommand_hint(args: &[OsString]) -> Option<String> {
    let name = args.get(1)?.to_str()?;
    let forms = match name {
        "list" | "ls" => STATUS_FORMS,
        "lock" => LOCK_FORMS,
        "unlock" => UNLOCK_FORMS,
        _ => return None,
    };
    Some(format!("unrecognized subcommand '{name}'; use one of:{forms}"))
}

/// Parses the arguments of `quorlock run` up to the first error. Returns `None` for other
/// subcommands.
fn parse_run_leniently(definition: clap::Command, args: &[OsString]) -> Option<ArgMatches> {
    // In `run -r a df -h`, this pass takes `df` for the resource and must not act on `-h`.
    let definition = definition
        .mut_subcommand("run", |run| run.disable_help_flag(true).disable_version_flag(true));
    let found = definition.ignore_errors(true).try_get_matches_from(args).ok()?;
    found.subcommand_matches("run").cloned()
}

/// Returns `true` if `-r` names the resources of `quorlock run`. The first positional argument is
/// then the command to execute instead of the resource.
fn has_resource_option(run: &ArgMatches) -> bool {
    let index = |id| run.contains_id(id).then(|| run.index_of(id)).flatten();
    index("resources").is_some_and(|first| index("resource").is_none_or(|other| first < other))
}

/// Shortens and escapes the command-line arguments that clap quotes in the error `message`.
fn truncate_args(message: String, args: &[OsString]) -> String {
    args.iter().fold(message, |message, arg| {
        let arg = String::from_utf8_lossy(arg.as_bytes());
        // The value may be attached to its option: --ttl=VALUE, -tVALUE.
        let (name, value) = arg.split_once('=').unwrap_or((&arg, &arg));
        [&*arg, name, value, arg.get(2..).unwrap_or_default()].into_iter().fold(
            message,
            |message, text| {
                // The closing quote tells an argument from clap's own line breaks.
                message.replace(&format!("{text}'"), &format!("{}'", printable(&*truncated(text))))
            },
        )
    })
}

const STATUS_FORMS: &str = "
  quorlock status --all  # list all locks
  quorlock status NAME   # show one lock";

const LOCK_FORMS: &str = "
  quorlock run NAME COMMAND    # hold a lock while a command runs
  quorlock acquire -t 5m NAME  # take a lock and print its handle";

const UNLOCK_FORMS: &str = "
  quorlock release HANDLE        # release a lock from `quorlock acquire`
  quorlock release --force NAME  # release a lock regardless of its holder";

const CONFIG_HELP: &str = r#"`config` warns on stderr about values that `run` would reject, but still exits
with 0.

Precedence:
  An argument overrides the environment, which overrides the configuration file,
  which overrides the default.

Environment:
  Each setting has a variable, which is QUORLOCK_ followed by its name in
  capitals, such as QUORLOCK_TTL. The setting for --wait is named timeout. An
  empty variable is ignored, and so is a trailing carriage return. A boolean may
  also be 1, 0, yes, no, on or off. These options have a variable too, but
  cannot be set in the file: --at-least, --clear-env, --conflict-exit-code,
  --forward-signals, --kill-after, --max-hold, --on-lost, --quiet,
  --release-on-failure, --report and --verbose.

  QUORLOCK_NODES       node URLs, separated by commas or white space
  QUORLOCK_NODES_FILE  a file that contains such a list; # starts a comment
  QUORLOCK_USER        the user for nodes whose URL has none
  QUORLOCK_PASSWORD    the password for nodes whose URL has none
  QUORLOCK_CA          a file of CA certificates to trust for rediss:// nodes
  QUORLOCK_PIN         SHA-256 fingerprints of server certificates to trust
  QUORLOCK_CONFIG      the configuration file, like --config
  QUORLOCK_GROUP       the group in that file, like --group

Durations:
  Write 500ms, 30s, 1m30s, 90 sec, 1.5h or 1d. A number without a unit is in
  seconds, except in a node URL, which requires the unit. Such a number causes a
  warning if it gives a TTL above an hour.

Configuration file:
  If --node or QUORLOCK_NODES lists the nodes, the file is used only if --group
  or QUORLOCK_GROUP selects a group, which then supplies the other settings.
  However, the arguments --group and --config replace QUORLOCK_NODES with the
  file's nodes. quorlock warns if it ignores a file that you named, or a default
  file whose key_prefix, restart_guard or ttl_max no other source sets.

  default = "billing"

  [group.billing]
  nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]
  password_file = "/run/secrets/redis"
  ttl = "1m"

  [group.orders.groups]   # sharding: each resource belongs to one of these
  a = ["redis://10.0.1.1", "redis://10.0.1.2", "redis://10.0.1.3"]
  b = ["redis://10.0.2.1", "redis://10.0.2.2", "redis://10.0.2.3"]"#;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::exit::{self, Exit};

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
            &["run", "-x", "--permits", "2", "r", "--", "x"],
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
            &["status", "r", "ann:hunter2@a:6379"],
            &["status", "r", "a:6379?password=hunter2"],
            &["status", "r", "unix:/a?pass=hunter2"],
            &["run", "-t", "redis://:hunter2@a", "r"],
            &["run", "-tredis://:hunter2@a", "r"],
        ] {
            let message = parse(args).map(drop).unwrap_err().message;
            assert!(!message.contains("hunter2"), "{args:?}: {message}");
        }
    }
}
