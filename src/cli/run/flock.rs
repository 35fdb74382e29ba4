//! The options of `flock(1)` that concern its file descriptor.
//!
//! A lock is a lease that quorlock must keep extending, and no descriptor represents it. `--close`
//! has the same effect as in flock, and the other forms fail with an error that names the
//! alternative.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use clap::{ArgMatches, Args, parser::ValueSource};

use crate::cli::{escape::truncated, exit::Failure};

#[derive(Args, Debug)]
pub(crate) struct DescriptorArgs {
    /// Release the lock as soon as the command exits, even if it was killed. Its background
    /// processes then run on without the lock.
    #[arg(short = 'o', long)]
    pub(crate) close: bool,

    #[arg(short = 'F', long, hide = true)]
    no_fork: bool,

    #[arg(short, long, hide = true)]
    unlock: bool,
}

/// Fails if the arguments of `quorlock run` use a form of `flock(1)` that cannot work with a lease.
///
/// `run` may be incomplete, because `flock -u 9` and `flock 9` have no command.
pub(crate) fn reject_unsupported(run: &ArgMatches) -> Result<(), Failure> {
    let is_given = |id| run.value_source(id) == Some(ValueSource::CommandLine);
    if is_given("no_fork") {
        return Err(Failure::usage(NO_FORK));
    }
    if is_given("unlock") {
        return Err(Failure::usage(UNLOCK));
    }
    // As with flock, a number is an ordinary name if a command follows it.
    let has_more = ["command", "shell", "resources"].into_iter().any(is_given);
    let is_number = |name: &&OsString| name.as_bytes().iter().all(u8::is_ascii_digit);
    match run.get_one::<OsString>("resource").filter(is_number) {
        Some(number) if !has_more => Err(Failure::usage(format_args!(
            "no command follows {}, and quorlock cannot lock a file descriptor; use `quorlock run \
             NAME COMMAND`, or `lock=$(quorlock acquire -t 5m NAME)` and later \
             `quorlock release \"$lock\"`",
            truncated(&number.to_string_lossy())
        ))),
        _ => Ok(()),
    }
}

const NO_FORK: &str = "-F (--no-fork) is not supported, because quorlock must keep running to \
    extend the lock; omit it, and quorlock forwards signals to the command and returns its exit status";

const UNLOCK: &str = "-u (--unlock) is not supported, because `quorlock run` releases the lock \
    when the job exits; to release it earlier, use `quorlock acquire` and `quorlock release`";
