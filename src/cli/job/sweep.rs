//! The internal subcommand with which the watchdog kills the job of a quorlock that has died.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

pub(crate) use super::watchdog::SWEEP as SUBCOMMAND;
use super::{description::Description, with_proc, with_ps};
use crate::cli::exit::{Exit, Failure};

pub(crate) fn main(args: &[OsString]) -> Result<Exit, Failure> {
    match args.first().and_then(|job| serde_json::from_slice(job.as_bytes()).ok()) {
        Some(Description::Marked(job)) => with_proc::kill(&job),
        Some(Description::Tracked(job)) => with_ps::kill(&job),
        None => {
            return Err(Failure::usage(format_args!(
                "{SUBCOMMAND} is an internal subcommand; use `quorlock run`"
            )));
        }
    }
    Ok(Exit::Code(0))
}
