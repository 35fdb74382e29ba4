//! `quorlock release`: releases a lock that another process acquired, by handle, by token or by
//! force.

use std::ffi::OsString;

use clap::Args;

use super::{connect, force::force, handle::Handle, lost_error};
use crate::{
    ReleaseError, Settings, Token,
    cli::{
        config::{Config, NodeArgs, Scope},
        exit::{self, Exit, Failure},
        resource::{self, Mode, Target},
        run::CLOSE_TIMEOUT,
    },
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// Release the lock only if it is held with this token (see `quorlock status --full-token`).
    #[arg(long, value_name = "TOKEN", conflicts_with = "force")]
    token: Option<String>,

    /// Release the lock regardless of its holder. Shows the holder and asks for confirmation first.
    /// A live holder is told to stop, and keeps others out for up to 5s. The command succeeds once
    /// that holder is gone from the lock.
    #[arg(long)]
    force: bool,

    /// With --force, do not ask for confirmation.
    #[arg(short, long, requires = "force")]
    yes: bool,

    /// The handle that `quorlock acquire` printed or, with --token or --force, the resource name.
    #[arg(value_name = "HANDLE")]
    lock: OsString,

    /// The fencing token, if any. This is a list so that clap never quotes a surplus handle.
    #[arg(value_name = "FENCING_TOKEN", hide = true)]
    rest: Vec<OsString>,
}

pub(crate) const USAGE: &str = "quorlock release [OPTIONS] <HANDLE>
       quorlock release [OPTIONS] --token <TOKEN> <RESOURCE>
       quorlock release [OPTIONS] --force [--yes] <RESOURCE>";

pub(crate) fn main(options: &Options) -> Result<Exit, Failure> {
    let resource = || match options.rest.is_empty() {
        true => resource::parse(options.lock.clone()).map_err(Failure::usage),
        false => Err(Failure::usage("--force and --token take one resource")),
    };
    let config = || Config::load(&options.nodes, Settings::default(), Scope::Held);
    if options.force {
        return force(&config()?, &resource()?, options.yes);
    }
    if let Some(token) = &options.token {
        let invalid = |error| Failure::usage(format_args!("{error}\n  {FULL_TOKEN_HINT}"));
        let token = token.parse().map_err(invalid)?;
        let resources = vec![resource()?];
        // A bare token does not identify the kind of lock, so try both.
        let kinds = [Mode::Exclusive, Mode::Shared];
        let kinds = kinds.map(|mode| Target { resources: resources.clone(), mode });
        return release(&config()?, &token, &kinds);
    }
    let Handle { token, target, .. } =
        Handle::from_args(&options.lock, &options.rest).map_err(|failure| {
            Failure::usage(format_args!(
                "{}, or use --force to release a lock by name",
                failure.message
            ))
        })?;
    release(&config()?, &token, &[target])
}

/// Releases the lock that is held with `token`. A token does not show whether the lock is, for
/// example, exclusive or shared, so `candidates` may list several kinds. If releasing the first
/// candidate fails with `NotHeld`, the others are tried in turn.
fn release(config: &Config, token: &Token, candidates: &[Target]) -> Result<Exit, Failure> {
    let locker = connect(config, &candidates[0])?;
    let mut results = candidates.iter().map(|target| target.request(&locker).release(token));
    let first = results.next().unwrap_or(Ok(()));
    let released = match first {
        Err(ReleaseError::NotHeld(_)) => results.find(Result::is_ok).unwrap_or(first),
        first => first,
    };
    // Let the nodes outside the quorum finish the release too.
    let _ = locker.close(CLOSE_TIMEOUT);
    match released {
        Ok(()) => Ok(Exit::Code(0)),
        Err(ReleaseError::NotHeld(_)) => Err(lost_error(config, &candidates[0], token)?),
        Err(error) => Err(failure(error)),
    }
}

/// Returns the failure for a release error other than `NotHeld`.
pub(super) fn failure(error: ReleaseError) -> Failure {
    match error {
        ReleaseError::InvalidRequest(invalid) => Failure::usage(invalid),
        error => Failure::new(exit::NO_QUORUM, error),
    }
}

const FULL_TOKEN_HINT: &str = "`quorlock status --full-token NAME` shows the whole token";
