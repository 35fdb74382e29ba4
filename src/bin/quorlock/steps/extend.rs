//! `quorlock extend`: extends a lock that another process acquired.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use quorlock::{AcquireError, NodeError, Settings, Vote};

use super::{connect, handle::Handle, lost_error, print_handle};
use crate::{
    config::{Config, NodeArgs},
    exit::{self, Exit, Failure},
    parse,
    resource::Mode,
    run::CLOSE_TIMEOUT,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// How long the lock is to live from now on. Default: what it was taken for.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl: Option<Duration>,

    /// The semaphore's number of permits, if the handle is of a permit. Without it, extending fails
    /// unless some node lists all of the holders.
    #[arg(long, value_name = "N", value_parser = parse::number::<1, 100>)]
    permits: Option<u8>,

    /// For programs: the handle, and how long the lock is valid, in an object of JSON.
    #[arg(long)]
    json: bool,

    /// What `quorlock acquire` has written.
    #[arg(value_name = "HANDLE")]
    handle: OsString,
}

pub(crate) fn main(options: &Options) -> Result<Exit, Failure> {
    let Handle { token, ttl, mut target } = Handle::parse(&options.handle)?;
    match (&mut target.mode, options.permits) {
        (Mode::Permits(count), Some(permits)) => *count = permits.into(),
        (_, Some(_)) => return Err(Failure::usage("--permits needs the handle of a permit")),
        (_, None) => {}
    }
    let ttl = options.ttl.unwrap_or(ttl);
    let config = Config::load(&options.nodes, Settings::default())?;
    let locker = connect(&config, &target)?;
    let guard = match target.request(&locker).ttl(ttl).adopt(&token) {
        Ok(guard) => guard,
        Err(AcquireError::NotHeld(_)) => return Err(lost_error(&config, &target)?),
        Err(AcquireError::InvalidRequest(error)) => return Err(Failure::usage(error)),
        Err(error) => {
            let holders_differ = error.attempt().is_some_and(|attempt| {
                attempt.votes().any(|(_, vote)| matches!(vote, Vote::Failed(NodeError::Joining)))
            });
            let hint = if holders_differ && options.permits.is_none() { PERMITS_HINT } else { "" };
            let message = format!("cannot extend the lock on {}: {error}{hint}", target.quoted());
            return Err(Failure::new(exit::NO_QUORUM, message));
        }
    };
    if options.json {
        print_handle(&guard, target, ttl, true)?;
    }
    guard.into_token();
    // Let the nodes outside the quorum finish the extension too.
    let _ = locker.close(CLOSE_TIMEOUT);
    Ok(Exit::Code(0))
}

const PERMITS_HINT: &str = "; the nodes list different holders, so pass --permits N";
