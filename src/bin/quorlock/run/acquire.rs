//! From no connection to a lock, for as long as the wait allows and nobody asks us to leave.

use std::{
    collections::BTreeSet, env, ffi::OsStr, os::unix::ffi::OsStrExt, pin::pin, time::Duration,
};

use quorlock::{
    AcquireError, Attempt, Builder, ConnectError, Fencing, Holder, KeepAlive, LockGuard,
    LockRequest, Locker, NodeError,
};
use rustix::process::Signal;

use super::{
    child::{OUTER_TOKENS, RESOURCE, TOKEN, tokens_around_us},
    claim::Claim,
    patience::{Patience, Rest, WHILE},
    report::Record,
};
use crate::{
    exit::{self, Failure},
    resource::Wanted,
    say::{quoted, say},
};

/// Connects to a quorum of nodes, for as long as the wait allows.
pub(super) fn connect(
    builder: &Builder,
    longest: Duration,
    patience: &mut Patience<'_>,
    record: &mut Record,
) -> Result<Locker, Failure> {
    let mut said = false;
    loop {
        // No time at all is that of one attempt, and not of one more.
        let left = patience.left().filter(|left| said || !left.is_zero());
        let timeout = left.map_or(longest, |left| left.max(CONNECT_MIN).min(longest));
        let mut connecting = pin!(builder.clone().connect_timeout(timeout).connect_async());
        let most = left.map_or(WHILE, |left| left + GRACE);
        let connected = loop {
            match patience.wait_a_while(connecting.as_mut(), most).map_err(left_by)? {
                Some(connected) => break connected,
                None if left.is_none() => {}
                None => return Err(Failure::new(exit::NO_QUORUM, STILL_CONNECTING)),
            }
        };
        let error = match connected {
            Ok(locker) => return Ok(locker),
            Err(ConnectError::Config(error)) => return Err(Failure::usage(error)),
            Err(error @ ConnectError::Io(_)) => return Err(Failure::system(error)),
            Err(error) => error,
        };
        if let ConnectError::NoQuorum(attempt) = &error {
            record.connected(attempt);
        }
        let failure = Failure::new(exit::NO_QUORUM, format_args!("no quorum: {error}"));
        if matches!(&error, ConnectError::NoQuorum(attempt) if is_hopeless(attempt)) {
            return Err(failure);
        }
        match patience.rest() {
            Rest::Again if said => {}
            Rest::Again => say(format_args!("{}; trying again", failure.message)),
            Rest::Over => return Err(failure),
            Rest::Signalled(signal) => return Err(left_by(signal)),
        }
        said = true;
    }
}

/// Acquires the lock, for as long as the wait allows. Leaving early cancels what is under way.
pub(super) fn acquire(
    locker: &Locker,
    claim: &Claim,
    wanted: &Wanted,
    keep_alive: Option<KeepAlive>,
    patience: &Patience<'_>,
    record: &mut Record,
) -> Result<LockGuard, Failure> {
    let fencing = if claim.fencing { Fencing::Confirmed } else { Fencing::Off };
    let request = wanted.request(locker).fencing(fencing);
    let request = match keep_alive {
        Some(keep_alive) => request.keep_alive(keep_alive),
        None => request,
    };
    let result = wait(locker, &request, patience).map_err(left_by)?;
    let attempt = result.as_ref().map_or_else(AcquireError::attempt, |guard| Some(guard.attempt()));
    attempt.into_iter().for_each(|attempt| record.voted(attempt));
    match result {
        // Asked to leave while the nodes were: the guard is dropped, which releases the lock.
        Ok(guard) => patience.signalled().map_or(Ok(guard), |by| Err(left_by(by))),
        Err(AcquireError::InvalidRequest(error)) => Err(Failure::usage(error)),
        Err(error) => {
            record.is_taken = error.is_contended();
            let code =
                if error.is_contended() { claim.conflict_exit_code } else { exit::NO_QUORUM };
            let hint = quarantine_hint(&error).unwrap_or_default();
            Err(Failure::new(code, format_args!("cannot lock {}: {error}{hint}", wanted.quoted())))
        }
    }
}

/// Suggests a `--wait` that outlasts the quarantine, if a quarantine caused the failure.
fn quarantine_hint(error: &AcquireError) -> Option<String> {
    let votes = error.attempt().filter(|_| !error.is_contended())?.votes();
    let remaining = votes.filter_map(|(_, vote)| match vote.error()? {
        NodeError::Restarted { stays_away } => Some(stays_away.as_secs() + 1),
        _ => None,
    });
    Some(format!(
        "; a node is quarantined for the longest ttl after a restart, and 5s longer after a failover, \
         which may be counted from the first client to connect: retry with --wait {}s",
        remaining.max()?
    ))
}

/// Fails if an enclosing `quorlock run` holds one of the resources, because waiting for it could
/// deadlock. That includes shared locks: a writer may be waiting between the two readers.
pub(super) fn refuse_our_own(
    builder: &Builder,
    claim: &Claim,
    wanted: &Wanted,
    record: &mut Record,
) -> Result<(), Failure> {
    let Some(resource) = enclosing_lock(builder, wanted)? else {
        return Ok(());
    };
    record.is_taken = true;
    let resource = quoted(resource.as_bytes());
    let message = format!(
        "cannot lock {resource}: this runs under that lock, and would wait for itself; to wait in the background, pass --wait or unset {TOKEN}"
    );
    Err(Failure::new(claim.conflict_exit_code, message))
}

/// Returns the first wanted resource that an enclosing `quorlock run` holds.
///
/// Compares tokens on the nodes, because the two commands may name the same nodes differently.
pub(super) fn enclosing_lock<'a>(
    builder: &Builder,
    wanted: &'a Wanted,
) -> Result<Option<&'a OsStr>, Failure> {
    let Some(tokens) = tokens_around_us() else {
        return Ok(None);
    };
    let is_ours = |holder: &Holder| tokens.split(' ').any(|ours| *ours == *holder.token);
    for resource in wanted.resources.iter().filter(|resource| may_be_ours(resource)) {
        let nodes = builder.clone().status(resource.as_bytes()).map_err(Failure::usage)?;
        if nodes.iter().flat_map(|node| node.state().holders()).any(|holder| is_ours(&holder)) {
            return Ok(Some(resource));
        }
    }
    Ok(None)
}

/// What locks around the innermost are called is not known here.
fn may_be_ours(resource: &OsStr) -> bool {
    let held = env::var_os(RESOURCE).unwrap_or_default();
    let mut lines = held.as_bytes().split(|byte| *byte == b'\n');
    let is_held = held == resource || lines.any(|line| line == resource.as_bytes());
    is_held || env::var_os(OUTER_TOKENS).is_some()
}

/// Waits for the lock, and says why where that is not for somebody else who has it.
fn wait(
    locker: &Locker,
    request: &LockRequest<'_, Locker>,
    patience: &Patience<'_>,
) -> Result<Result<LockGuard, AcquireError>, Signal> {
    let acquire = match patience.left() {
        Some(Duration::ZERO) => request.clone().try_acquire_async(),
        left => request.clone().timeout(left.unwrap_or(Duration::MAX)).acquire_async(),
    };
    let mut acquire = pin!(acquire);
    let mut failures = Failures::default();
    loop {
        if let Some(result) = patience.wait_a_while(acquire.as_mut(), WHILE)? {
            return Ok(result);
        }
        if !failures.are_more(locker) {
            continue;
        }
        // What we wait for tells nothing before its end, and keeps its place. One attempt beside it says why.
        match patience.wait_for(request.clone().try_acquire_async())? {
            Ok(guard) => return Ok(Ok(guard)),
            Err(error @ AcquireError::NoQuorum(_)) if failures.are_news(&error) => {
                say(format_args!("{error}; trying again"));
            }
            Err(_) => {}
        }
        // That one is no news.
        failures.are_more(locker);
    }
}

/// What keeps us from a lock that may not even be taken.
#[derive(Default)]
struct Failures {
    /// Attempts without a quorum.
    count: u64,
    /// Nodes that are connected. For those that are not a waiter waits without an attempt.
    ready: usize,
    /// Each is said once. They may take turns: an attempt ends with the first nodes that leave no quorum.
    said: BTreeSet<String>,
}

impl Failures {
    /// Whether any attempt has failed since this was last asked, or too few nodes are left for one.
    fn are_more(&mut self, locker: &Locker) -> bool {
        let Some(stats) = locker.stats() else {
            return false;
        };
        let ready = stats.nodes.iter().filter(|node| node.ready).count();
        let has_failed = stats.no_quorum > self.count;
        let has_lost_quorum = ready < self.ready && ready <= stats.nodes.len() / 2;
        (self.count, self.ready) = (stats.no_quorum, ready);
        has_failed || has_lost_quorum
    }

    /// Whether there is a reason among them that was not said.
    fn are_news(&mut self, error: &AcquireError) -> bool {
        let votes = error.attempt().into_iter().flat_map(Attempt::votes);
        let before = self.said.len();
        self.said.extend(votes.filter_map(|(_, vote)| vote.error()).map(reason));
        self.said.len() > before
    }
}

/// The kind of failure, without what changes from one attempt to the next.
fn reason(error: &NodeError) -> String {
    match error {
        NodeError::Server(text) => text.split(' ').next().unwrap_or_default().into(),
        NodeError::Restarted { .. } => "restarted".into(),
        // One that is away is so in many ways, one after another.
        _ => "away".into(),
    }
}

/// Whether waiting cannot help: too many nodes need a person.
fn is_hopeless(attempt: &Attempt) -> bool {
    let errors = attempt.votes().filter_map(|(_, vote)| vote.error());
    let hopeless = errors.filter(|error| error.is_permanent()).count();
    hopeless > attempt.votes().len() - attempt.quorum()
}

fn left_by(signal: Signal) -> Failure {
    let signal = signal.as_raw();
    Failure::signalled(signal, format_args!("gave up waiting for the lock: signal {signal}"))
}

/// The shortest there is, for a wait that is about to be over.
const CONNECT_MIN: Duration = Duration::from_millis(1);

/// Connecting that ends with the wait says why. Only nodes whose URLs give them longer are not waited for.
const GRACE: Duration = Duration::from_millis(200);

const STILL_CONNECTING: &str =
    "no quorum: the wait is over, and nodes that may take longer are still being connected to";
