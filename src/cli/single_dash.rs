//! Rejects long options that have only one dash, as those of `consul lock` do.
//!
//! Such a word is a valid group of short options more often than not. `-shell=false` would print
//! the help and succeed, and `-verbose` would lock the resource `bose`.

use std::ffi::OsString;

use clap::{ArgMatches, Command, error::ErrorKind};

use crate::cli::{
    escape::{printable, truncated},
    exit::Failure,
};

/// Fails if an option among `args`, which `definition` has `parsed`, is such a word.
pub(super) fn reject(
    definition: &Command,
    args: &[OsString],
    parsed: &Result<ArgMatches, clap::Error>,
) -> Result<(), Failure> {
    let word = match parsed {
        Ok(matches) => find_long_name(definition, args, matches),
        Err(error) if is_request(error) => find_hidden_request(definition, args),
        Err(_) => None,
    };
    let Some(word) = word else { return Ok(()) };
    // The value may be a secret.
    let name = word.split('=').next().unwrap_or_default();
    Err(Failure::usage(format_args!(
        "unexpected argument '{}' found; a long option needs two dashes (see --help)",
        printable(&*truncated(name))
    )))
}

/// Returns the first of quorlock's own arguments that is a dash and the name of a long option.
fn find_long_name(definition: &Command, args: &[OsString], found: &ArgMatches) -> Option<String> {
    let (name, found) = found.subcommand()?;
    let options = definition.find_subcommand(name)?.get_arguments();
    let names: Vec<_> = options.filter_map(|option| option.get_long()).collect();
    let job = found.try_get_raw("command").ok().flatten().map_or(0, Iterator::count);
    let own = args[..args.len() - job].iter().take_while(|arg| *arg != "--");
    let is_long = |word: &&str| {
        let name = word.split('=').next().and_then(|name| name.strip_prefix('-'));
        name.is_some_and(|name| names.contains(&name))
    };
    own.filter_map(|arg| arg.to_str()).find(is_long).map(Into::into)
}

/// Returns the argument that has asked for the help or the version, unless it has no other meaning.
fn find_hidden_request(definition: &Command, args: &[OsString]) -> Option<String> {
    let ends_parsing = |end: &usize| {
        definition.clone().try_get_matches_from(&args[..=*end]).is_err_and(|it| is_request(&it))
    };
    let word = args[(1..args.len()).find(ends_parsing)?].to_string_lossy();
    let is_group = word.starts_with('-') && !word.starts_with("--") && word.len() > 2;
    is_group.then(|| word.into())
}

fn is_request(error: &clap::Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
}
