//! `quorlock release`: releases a lock that another process acquired, by handle, by token or by
//! force.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    io::{IsTerminal, Write, stderr, stdin},
    os::unix::ffi::OsStrExt,
};

use clap::Args;

use super::{connect, connect_with, handle::Handle, lost_error};
use crate::{
    KeyState, NodeStatus, ReleaseError, Settings, Token,
    cli::{
        config::{Config, NodeArgs, Scope},
        escape::quoted,
        exit::{self, Exit, Failure},
        output::log,
        resource::{self, Mode, Target},
        run::CLOSE_TIMEOUT,
        status::{
            outcome::{Outcome, has_holder_list},
            text::Renderer,
        },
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
    /// A live holder is told to stop, and can keep others out for up to its TTL.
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
fn failure(error: ReleaseError) -> Failure {
    match error {
        ReleaseError::InvalidRequest(invalid) => Failure::usage(invalid),
        error => Failure::new(exit::NO_QUORUM, error),
    }
}

/// Runs `quorlock release --force`: shows the current holders, prompts for confirmation unless
/// `is_confirmed` is set, and releases their locks.
///
/// Only the holders that were found at the start are released, each by its lock token. A client
/// that acquires the lock with a new token in the meantime therefore keeps it. The token of an
/// entry that readers share keeps changing, so a reader is released by the digits that stay.
fn force(config: &Config, resource: &OsStr, is_confirmed: bool) -> Result<Exit, Failure> {
    let bytes = resource.as_bytes();
    let nodes = config.status(bytes)?;
    log(format_args!("{}: {}", quoted(bytes), Renderer::new(false).line(&nodes)));
    let tokens = tokens(&nodes)?;
    if tokens.is_empty() {
        // The holder may use another key prefix.
        log(format_args!("nothing to release at the key {}", quoted(&config.key(bytes))));
    } else {
        let mut holders = nodes.iter().flat_map(|node| node.state().holders());
        if holders.any(|holder| !NodeStatus::is_minimum_hold(&nodes, &holder.token)) {
            log(FORCE_WARNING);
        }
        if !is_confirmed && !confirm()? {
            return Err(not_released("cancelled"));
        }
        // The release script for shared locks also works on exclusive ones, but needs more ACL
        // permissions.
        let mode = if nodes.iter().any(has_holder_list) { Mode::Shared } else { Mode::Exclusive };
        release_tokens(config, &Target { resources: vec![resource.into()], mode }, &tokens)?;
    }
    Ok(Exit::Code(0))
}

/// Returns the lock tokens of all holders on any node. Fails if a token is not in quorlock's
/// format.
///
/// If no node reports a holder, a quorum must report the lock as free. The list is then empty.
/// Without such a quorum, the function fails.
fn tokens(nodes: &[NodeStatus]) -> Result<Vec<Token>, Failure> {
    let mut held = BTreeSet::new();
    for state in nodes.iter().map(NodeStatus::state) {
        let is_reader = matches!(state, KeyState::Shared { .. });
        held.extend(state.holders().into_iter().map(|holder| (holder.token, is_reader)));
    }
    let parse = |(text, is_reader): (Box<str>, bool)| {
        let token: Token = text.parse().map_err(|_| not_released(NOT_A_QUORLOCK_KEY))?;
        Ok(if is_reader { token.reader_group_pattern() } else { token })
    };
    match Outcome::of(nodes) {
        Outcome::Unknown(_) if held.is_empty() => {
            Err(Failure::new(exit::NO_QUORUM, TOO_FEW_REPLIES))
        }
        Outcome::Split if held.is_empty() => Err(not_released(NOT_A_QUORLOCK_KEY)),
        _ => held.into_iter().map(parse).collect(),
    }
}

/// Prompts for confirmation. Fails if stdin or stderr is not a terminal.
fn confirm() -> Result<bool, Failure> {
    if !stdin().is_terminal() || !stderr().is_terminal() {
        return Err(Failure::usage(NO_TERMINAL));
    }
    let mut reply = String::new();
    write!(stderr(), "Release the lock? [y/N] ")
        .and_then(|()| stdin().read_line(&mut reply))
        .map_err(|error| Failure::system(format_args!("cannot ask for confirmation: {error}")))?;
    Ok(matches!(reply.trim(), "y" | "Y" | "yes"))
}

fn release_tokens(config: &Config, target: &Target, tokens: &[Token]) -> Result<(), Failure> {
    // Serving the queue would start the next job before a live holder can write its key back.
    let builder = config.builder_for_all(&target.resources)?.wait_queue(false);
    let locker = connect_with(config, builder)?;
    let results: Vec<_> =
        tokens.iter().map(|token| target.request(&locker).release(token)).collect();
    let _ = locker.close(CLOSE_TIMEOUT);
    let mut is_released = false;
    for result in results {
        match result {
            // The token may have been on only a minority of the nodes.
            Err(ReleaseError::NotHeld(attempt)) => is_released |= attempt.granted() > 0,
            Err(error) => return Err(failure(error)),
            Ok(()) => is_released = true,
        }
    }
    match is_released {
        true => log("released the lock"),
        false => return Err(not_released("that holder no longer has the lock")),
    }
    Ok(())
}

fn not_released(reason: &str) -> Failure {
    Failure::new(exit::CONFLICT, format_args!("nothing was released: {reason}"))
}

const FULL_TOKEN_HINT: &str = "`quorlock status --full-token NAME` shows the whole token";

const FORCE_WARNING: &str = "warning: a live holder is told to stop, and can keep others out for up to its TTL; a script with a handle is not told, so two clients may run at once";

const NO_TERMINAL: &str =
    "cannot ask for confirmation without a terminal; pass --yes to release the lock";

const TOO_FEW_REPLIES: &str =
    "nothing was released: too few nodes could be read; run `quorlock check` to test them";

const NOT_A_QUORLOCK_KEY: &str = "the key does not hold a quorlock lock; if it is unused, delete it on each node with redis-cli DEL";
