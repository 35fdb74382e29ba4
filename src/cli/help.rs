//! The short help (`-h`): common options and examples, in at most 45 lines of 80 columns.
//!
//! The doc comments of the options supply `--help` and the man pages.

use clap::{Arg, Command};

pub(crate) const OVERVIEW: &str = "\
Examples:
  export QUORLOCK_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3
  quorlock run backup -- ./backup
  quorlock status --all";

/// Limits the `-h` of a subcommand to its common options and examples.
pub(crate) fn shorten(command: Command) -> Command {
    let Some(examples) = examples(command.get_name()) else { return command };
    let examples = format!("Examples:\n  {}", examples.join("\n  "));
    let Some(notes) = command.get_after_help().cloned() else {
        return command.after_help(examples);
    };
    let pointer =
        format!("See `quorlock {} --help` for all options and details.", command.get_name());
    let is_extend = command.get_name() == "extend";
    command.after_help(format!("{examples}\n\n{pointer}")).after_long_help(notes).mut_args(|arg| {
        match arg.get_id().as_str() {
            // These two options have another meaning for a lock that is already held.
            "permits" if is_extend => arg.hide_short_help(true),
            "ttl" if is_extend => arg.display_order(0),
            _ => summarize(arg),
        }
    })
}

/// Gives `arg` its place and summary from [`COMMON`]. Hides other options from `-h`.
fn summarize(arg: Arg) -> Arg {
    let Some(place) = COMMON.iter().position(|(id, _)| arg.get_id() == id) else {
        let is_option = !arg.is_positional();
        let place = COMMON.len() + arg.get_display_order();
        return arg.hide_short_help(is_option).display_order(place);
    };
    let details = arg.get_long_help().or_else(|| arg.get_help()).cloned().unwrap_or_default();
    arg.long_help(details).help(COMMON[place].1).display_order(place)
}

fn examples(subcommand: &str) -> Option<&'static [&'static str]> {
    Some(match subcommand {
        "run" => &[
            "quorlock run -N redis://10.0.0.1 --wait 2m import -- ./import-data",
            "quorlock run -w 2m -E 0 --at-least 1h --release-on-failure backup ./backup",
        ],
        "acquire" => &[
            "lock=$(quorlock acquire -t 5m backup) || exit",
            "./backup",
            "quorlock release \"$lock\" || exit",
        ],
        "extend" => &["quorlock extend -t 5m \"$lock\" || exit"],
        "release" => &["quorlock release \"$lock\"", "quorlock release --force backup"],
        "hold" => &["quorlock hold backup  # until Ctrl-D"],
        "status" => &["quorlock status backup", "quorlock status --all"],
        "watch" => &["quorlock watch backup"],
        "check" => &["quorlock check -N redis://10.0.0.1"],
        "config" => &["quorlock config --group billing"],
        "demo" => &["quorlock demo --nodes 3"],
        "man" => &["quorlock man ~/.cargo/share/man/man1"],
        _ => return None,
    })
}

/// The clap ID and summary of each common argument, in the order of display.
const COMMON: &[(&str, &str)] = &[
    ("resource", "The name of the lock"),
    ("no_wait", "Fail if the lock is held"),
    ("wait", "Limit the wait"),
    ("conflict_exit_code", "Exit code if the lock is held"),
    ("shell", "Run a shell command"),
    ("ttl", "The lock's time to live (run and hold: 15s by default)"),
    ("shared", "Take a shared (read) lock"),
    ("permits", "Take one of N semaphore permits"),
    ("resources", "Repeat to lock several resources"),
    ("at_least", "Keep the lock for at least this long"),
    ("release_on_failure", "Apply --at-least only after success"),
    ("max_hold", "Treat the lock as lost after this long"),
    ("fencing", "Get a fencing token"),
    ("force", "Release the lock regardless of its holder"),
    ("yes", "With --force, do not ask for confirmation"),
    ("token", "Release the lock if it has this token"),
    ("all", "List all locks, or those that start with PREFIX"),
    ("full_token", "Show whole tokens, which can release a lock"),
    ("watch", "Repeat the check at this interval"),
    ("json", "Print JSON"),
    ("verbose", "Report the holder, the wait and the votes"),
    ("quiet", "Print only usage and execution errors"),
    ("urls", "Repeat for each node (default: QUORLOCK_NODES)"),
    ("key_prefix", "Prefix for all keys on the nodes"),
    ("config", "Configuration file"),
    ("group", "Group to use from the configuration file"),
];

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn every_summary_belongs_to_an_argument() {
        let cli = Cli::command();
        for (id, _) in COMMON {
            let mut args = cli.get_subcommands().flat_map(Command::get_arguments);
            assert!(args.any(|arg| arg.get_id() == id), "{id}");
        }
    }
}
