//! `quorlock extend`: more time for a lock that another process took.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use quorlock::{AcquireError, NodeError, Settings, Vote};

use super::{connect, handle::Handle, lost, tell};
use crate::{
    config::{Config, Nodes},
    duration,
    exit::{self, End, Failure},
    number::number,
    resource::With,
    run::CLOSE_MAX,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: Nodes,

    /// How long the lock is to live from now on. Default: what it was taken for.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = duration::parse)]
    ttl: Option<Duration>,

    /// The semaphore's number of permits, if the handle is of a permit. Without it, extending fails
    /// unless some node lists all of the holders.
    #[arg(long, value_name = "N", value_parser = number::<1, 100>)]
    permits: Option<u8>,

    /// For programs: the handle, and how long the lock is valid, in an object of JSON.
    #[arg(long)]
    json: bool,

    /// What `quorlock acquire` has written.
    #[arg(value_name = "HANDLE")]
    handle: OsString,
}

pub(crate) fn main(options: &Options) -> Result<End, Failure> {
    let Handle { token, ttl, mut wanted } = Handle::parse(&options.handle)?;
    match (&mut wanted.with, options.permits) {
        (With::Permits(count), Some(permits)) => *count = permits.into(),
        (_, Some(_)) => return Err(Failure::usage("--permits needs the handle of a permit")),
        (_, None) => {}
    }
    let ttl = options.ttl.unwrap_or(ttl);
    let config = Config::gather(&options.nodes, Settings::default())?;
    let locker = connect(&config, &wanted)?;
    let guard = match wanted.request(&locker).ttl(ttl).adopt(&token) {
        Ok(guard) => guard,
        Err(AcquireError::NotHeld(_)) => return Err(lost(&config, &wanted)?),
        Err(AcquireError::InvalidRequest(error)) => return Err(Failure::usage(error)),
        Err(error) => {
            let is_crowded = error.attempt().is_some_and(|attempt| {
                attempt.votes().any(|(_, vote)| matches!(vote, Vote::Failed(NodeError::Joining)))
            });
            let hint = if is_crowded && options.permits.is_none() { PERMITS_HINT } else { "" };
            let message = format!("cannot extend the lock on {}: {error}{hint}", wanted.quoted());
            return Err(Failure::new(exit::NO_QUORUM, message));
        }
    };
    if options.json {
        tell(&guard, wanted, ttl, true)?;
    }
    guard.into_token();
    // The slower nodes are to have it too.
    let _ = locker.close(CLOSE_MAX);
    Ok(End::Code(0))
}

const PERMITS_HINT: &str = "; the nodes list different holders, so pass --permits N";
