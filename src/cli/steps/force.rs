//! `quorlock release --force`: takes a lock from its holders, and waits until they have let go.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    io::{IsTerminal, Write, stderr, stdin},
    os::unix::ffi::OsStrExt,
    thread,
    time::{Duration, Instant},
};

use super::{connect_with, release::failure};
use crate::{
    Holder, KeyState, NodeStatus, ReleaseError, Token,
    cli::{
        config::Config,
        escape::quoted,
        exit::{self, Exit, Failure},
        output::log,
        resource::{Mode, Target},
        run::CLOSE_TIMEOUT,
        status::{
            outcome::{Outcome, quorum},
            text::Renderer,
        },
    },
    redlock::rules::stop::STOP_TIME_MAX,
    types::Ttl,
};

/// Runs `quorlock release --force`: shows the current holders, prompts for confirmation unless
/// `is_confirmed` is set, and releases their locks.
///
/// Only the holders that were found at the start are released, so a client that acquires the lock
/// in the meantime keeps it. Each is named by the first digits of its token, because the others
/// keep changing in an entry that readers share.
pub(super) fn force(
    config: &Config,
    resource: &OsStr,
    is_confirmed: bool,
) -> Result<Exit, Failure> {
    let bytes = resource.as_bytes();
    let nodes = config.status(bytes)?;
    log(format_args!("{}: {}", quoted(bytes), Renderer::new(false).line(&nodes)));
    let tokens = tokens(&nodes)?;
    if tokens.is_empty() {
        // The holder may use another key prefix.
        log(format_args!("nothing to release at the key {}", quoted(&config.key(bytes))));
        return Ok(Exit::Code(0));
    }
    if holders(&nodes).any(|holder| !NodeStatus::is_minimum_hold(&nodes, &holder.token)) {
        log(FORCE_WARNING);
    }
    if !is_confirmed && !confirm()? {
        return Err(not_released("cancelled"));
    }
    let forced = Forced { config, resource, tokens };
    if !forced.release(&nodes)? {
        return Err(not_released("that holder no longer has the lock"));
    }
    log("waiting for the holder to stop");
    if let Some(nodes) = forced.await_end(STOP_TIME_MAX + ROUND_TRIPS)? {
        // The holder may have died after it wrote its key back.
        forced.release(&nodes)?;
        if let Some(nodes) = forced.await_end(ROUND_TRIPS)? {
            let state = Renderer::new(false).line(&nodes);
            return Err(Failure::new(exit::CONFLICT, format_args!("{STILL_HELD}: {state}")));
        }
    }
    log("released the lock");
    Ok(Exit::Code(0))
}

/// The holders of one resource whose release the operator has confirmed.
struct Forced<'a> {
    config: &'a Config,
    resource: &'a OsStr,
    tokens: Vec<Token>,
}

impl Forced<'_> {
    /// Tells the holders that the release is forced, and replaces them with stand-ins. `nodes` is
    /// the latest state. Returns `true` if any node still had one of them.
    fn release(&self, nodes: &[NodeStatus]) -> Result<bool, Failure> {
        // The release script for shared locks forces out holders of every kind.
        let target = Target { resources: vec![self.resource.into()], mode: Mode::Shared };
        // The stand-ins leave no place for a waiter.
        let builder = self.config.builder_for_all(&target.resources)?.wait_queue(false);
        let locker = connect_with(self.config, builder)?;
        // A holder without notifications looks at its next extension, which precedes its expiry.
        let longest =
            holders(nodes).filter_map(|holder| holder.remaining).max().unwrap_or_default();
        let record_ttl = longest.clamp(RECORD_TTL_MIN, *Ttl::RANGE.end());
        for token in
            self.tokens.iter().filter(|it| !NodeStatus::is_minimum_hold(nodes, it.as_str()))
        {
            locker.record_force(self.resource.as_bytes(), *token, record_ttl);
        }
        let results: Vec<_> = self
            .tokens
            .iter()
            .map(|token| target.request(&locker).release(&token.group_pattern()))
            .collect();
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
        Ok(is_released)
    }

    /// Waits until each stand-in has expired or was replaced by its holder, and then up to `timeout`
    /// for the holders to let go. Returns the state of the nodes if a holder is still there.
    fn await_end(&self, timeout: Duration) -> Result<Option<Vec<NodeStatus>>, Failure> {
        let mut deadline = Instant::now() + timeout;
        loop {
            let nodes = self.config.status(self.resource.as_bytes())?;
            if holders(&nodes).any(|holder| self.is_forced(&holder) && is_stand_in(&holder)) {
                deadline = Instant::now() + timeout;
            }
            let is_over = deadline <= Instant::now();
            if self.are_gone(&nodes) {
                return Ok(None);
            } else if is_over && matches!(Outcome::of(&nodes), Outcome::Unknown(_)) {
                return Err(Failure::new(exit::NO_QUORUM, UNCONFIRMED));
            } else if is_over {
                return Ok(Some(nodes));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns `true` if a quorum of `nodes` has none of the holders. A waiter may have the lock.
    fn are_gone(&self, nodes: &[NodeStatus]) -> bool {
        let is_clear = |node: &&NodeStatus| match node.state() {
            KeyState::Unknown(_) => false,
            state => !state.holders().iter().any(|holder| self.is_forced(holder)),
        };
        nodes.iter().filter(is_clear).count() >= quorum(nodes)
    }

    /// Returns `true` if `holder` is one of those that are forced out, or its stand-in.
    fn is_forced(&self, holder: &Holder) -> bool {
        self.tokens.iter().any(|token| holder.token.as_bytes().starts_with(token.group_digits()))
    }
}

fn is_stand_in(holder: &Holder) -> bool {
    holder.token.ends_with(&"0".repeat(32))
}

/// Iterates over the holders on all `nodes`, with repetitions.
fn holders(nodes: &[NodeStatus]) -> impl Iterator<Item = Holder> {
    nodes.iter().flat_map(|node| node.state().holders())
}

/// Returns the lock tokens of all holders on any node. Fails if a token is not in quorlock's
/// format.
///
/// If no node reports a holder, a quorum must report the lock as free. The list is then empty.
/// Without such a quorum, the function fails.
fn tokens(nodes: &[NodeStatus]) -> Result<Vec<Token>, Failure> {
    let held: BTreeSet<_> = holders(nodes).map(|holder| holder.token).collect();
    let parse = |text: Box<str>| text.parse().map_err(|_| not_released(NOT_A_QUORLOCK_KEY));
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

fn not_released(reason: &str) -> Failure {
    Failure::new(exit::CONFLICT, format_args!("nothing was released: {reason}"))
}

/// The time that a holder gets beyond its stop time, to read the record and to send its release.
const ROUND_TRIPS: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest life of the record. A holder that is cut off may return after its key has expired.
const RECORD_TTL_MIN: Duration = Duration::from_mins(2);

const STILL_HELD: &str = "the holder keeps writing its key back, as one of release 0.2.0 does, or one whose ACL user lacks +getrange; stop that process, or wait for the key to expire";

const UNCONFIRMED: &str = "the holder was forced out, but too few nodes could be read to confirm that the lock is free; run `quorlock check` to test them";

const FORCE_WARNING: &str = "warning: a live holder is told to stop, and keeps others out for up to 5s, even if it needs longer; a script with a handle is not told, so two clients may run at once";

const NO_TERMINAL: &str =
    "cannot ask for confirmation without a terminal; pass --yes to release the lock";

const TOO_FEW_REPLIES: &str =
    "nothing was released: too few nodes could be read; run `quorlock check` to test them";

const NOT_A_QUORLOCK_KEY: &str = "the key does not hold a quorlock lock; if it is unused, delete it on each node with redis-cli DEL";
