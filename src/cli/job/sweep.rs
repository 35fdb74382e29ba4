//! The internal subcommand with which the watchdog kills the job of a quorlock that has died or
//! missed its deadline.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, BufRead, BufReader},
    os::{fd::AsFd, unix::ffi::OsStrExt},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    process::{Pid, getppid},
};

pub(crate) use super::watchdog::SWEEP as SUBCOMMAND;
use super::{
    description::{Alarm, Description},
    with_proc, with_ps,
};
use crate::cli::exit::{Exit, Failure};

pub(crate) fn main(args: &[OsString]) -> Result<Exit, Failure> {
    if let Some(job) = args.first() {
        let job = serde_json::from_slice(job.as_bytes()).map_err(|_| {
            Failure::usage(format_args!(
                "{SUBCOMMAND} is an internal subcommand; use `quorlock run`"
            ))
        })?;
        kill(&job, None);
    } else if let Some(job) = await_alarm().map_err(Failure::system)? {
        // The timer is a child of quorlock, which is still alive at an alarm.
        kill(&job, getppid());
    }
    Ok(Exit::Code(0))
}

fn kill(job: &Description, reaper: Option<Pid>) {
    match job {
        Description::Marked(job) => with_proc::kill(job, reaper),
        Description::Tracked(job) => with_ps::kill(job),
    }
}

/// Reads alarms from standard input, each of which replaces the previous one. Returns the job of
/// the first that comes due, or `None` at any other line and at the end of the input.
fn await_alarm() -> io::Result<Option<Description>> {
    let mut input = BufReader::new(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    loop {
        let mut line = String::new();
        input.read_line(&mut line)?;
        let Ok(alarm) = serde_json::from_str::<Alarm>(&line) else { return Ok(None) };
        // `poll` reports waiting input even after the deadline, as when this process was stopped.
        let timeout = Timespec::try_from(alarm.remaining()).map_err(io::Error::other)?;
        let wait = || poll(&mut [PollFd::new(input.get_ref(), PollFlags::IN)], Some(&timeout));
        if input.buffer().is_empty() && retry_on_intr(wait)? == 0 {
            return Ok(Some(alarm.job));
        }
    }
}
