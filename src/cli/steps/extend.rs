//! `quorlock extend`: extends a lock that another process acquired.

use std::{ffi::OsString, time::Duration};

use clap::Args;

use super::{connect, handle::Handle, lost_error, print_handle};
use crate::{
    AcquireError, Settings,
    cli::{
        config::{Config, NodeArgs, Scope},
        exit::{self, Exit, Failure},
        parse,
        run::CLOSE_TIMEOUT,
    },
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// The lock's new time to live, counted from now. Default: the TTL in the handle.
    #[arg(short, long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    ttl: Option<Duration>,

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
    let Handle { token, ttl, target } = Handle::from_args(&options.handle, &options.rest)?;
    let ttl = options.ttl.unwrap_or(ttl);
    let config = Config::load(&options.nodes, Settings::default(), Scope::Held)?;
    let locker = connect(&config, &target)?;
    let guard = match target.request(&locker).ttl(ttl).adopt(&token) {
        Ok(guard) => guard,
        Err(AcquireError::NotHeld(_)) => return Err(lost_error(&config, &target, &token)?),
        Err(AcquireError::InvalidRequest(error)) => return Err(Failure::usage(error)),
        Err(error) => {
            let message = format!("cannot extend the lock on {}: {error}", target.quoted());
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
