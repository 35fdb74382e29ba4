//! `quorlock extend`: extends a lock that another process acquired.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use quorlock::{AcquireError, NodeError, Settings, Vote};

use super::{connect, handle::Handle, lost_error, print_handle};
use crate::{
    config::{Config, NodeArgs, Scope},
    exit::{self, Exit, Failure},
    parse,
    resource::Mode,
    run::CLOSE_TIMEOUT,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// The lock's new time to live, counted from now. Default: the TTL in the handle.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl: Option<Duration>,

    /// The semaphore's number of permits, if the handle refers to a permit. Needed only if an older
    /// version acquired the permit without storing that number, and no node lists all holders.
    #[arg(long, value_name = "N", value_parser = parse::number::<1, 100>)]
    permits: Option<u8>,

    /// Print the handle and the new validity as JSON.
    #[arg(long)]
    json: bool,

    /// The handle that `quorlock acquire` printed.
    #[arg(value_name = "HANDLE")]
    handle: OsString,

    /// The fencing token, if any. This is a list so that clap never quotes a surplus handle.
    #[arg(value_name = "FENCING_TOKEN", hide = true)]
    rest: Vec<OsString>,
}

pub(crate) fn main(options: &Options) -> Result<Exit, Failure> {
    let Handle { token, ttl, mut target } = Handle::from_args(&options.handle, &options.rest)?;
    match (&mut target.mode, options.permits) {
        (Mode::Permits(count), Some(permits)) => *count = permits.into(),
        (_, Some(_)) => return Err(Failure::usage(NOT_A_PERMIT)),
        (_, None) => {}
    }
    let ttl = options.ttl.unwrap_or(ttl);
    let config = Config::load(&options.nodes, Settings::default(), Scope::Held)?;
    let locker = connect(&config, &target)?;
    let guard = match target.request(&locker).ttl(ttl).adopt(&token) {
        Ok(guard) => guard,
        Err(AcquireError::NotHeld(_)) => return Err(lost_error(&config, &target, &token)?),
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
    // A node shortens the lock only while this process has its guard.
    locker.flush(CLOSE_TIMEOUT);
    guard.into_token();
    // Let the nodes outside the quorum finish the extension too.
    let _ = locker.close(CLOSE_TIMEOUT);
    Ok(Exit::Code(0))
}

const NOT_A_PERMIT: &str = "the handle does not refer to a semaphore permit; omit --permits";

const PERMITS_HINT: &str = "; the nodes list different holders, so pass --permits N";
