//! `quorlock run`: get the lock, run the command, give the lock back, in this order and on every way out.

mod acquire;
mod child;
pub(crate) mod claim;
pub(crate) mod exec;
mod loss;
pub(crate) mod options;
pub(crate) mod patience;
pub(crate) mod report;
mod supervise;
mod terms;

use std::{
    future::Future,
    pin::pin,
    sync::mpsc::{Receiver, Sender, channel},
    task::Context,
    time::Duration,
};

use quorlock::{
    Attempt, KeepAlive, LockGuard, Locker, NodeError, NodeStats, ReleaseError, RestartGuard, Vote,
};

use self::{
    acquire::{acquire, connect, enclosing_lock, refuse_our_own},
    child::Child,
    loss::Loss,
    supervise::Supervisor,
    terms::{OnLost, Terms},
};
pub(crate) use self::{claim::Claim, options::Options, patience::Patience, report::Record};
use crate::{
    config::{Config, SECRETS, warn_of_open_secrets},
    exit::{self, End, Failure},
    say::{be_quiet, say},
    system::signals::{self, Event},
};

pub(crate) fn main(options: &Options) -> Result<End, Failure> {
    let wanted = options.claim.wanted()?;
    let file = options.report.as_deref().map(report::place).transpose()?;
    let mut record = Record::begin();
    let result = run(options, &mut record);
    let written = file.map(|file| record.write(&file, &wanted.resources, &result));
    if let Some(Err(error)) = written {
        say(format_args!("cannot write the report: {error}"));
    }
    result
}

fn run(options: &Options, record: &mut Record) -> Result<End, Failure> {
    let config = options.config()?;
    let settings = config.settings();
    options.check(&settings)?;
    let ttl = settings.ttl.unwrap_or_default();
    let keep_alive = Some(options.keep_alive(ttl));
    under_lock(&options.claim, &config, keep_alive, record, |locker, guard, signals, record| {
        hold(locker, guard, options, options.terms(ttl), signals, record)
    })
}

/// Gets the lock and does something under it. Does not return before the nodes have what they were sent, or not for long.
pub(crate) fn under_lock(
    claim: &Claim,
    config: &Config,
    keep_alive: Option<KeepAlive>,
    record: &mut Record,
    work: impl FnOnce(&Locker, LockGuard, Signals<'_>, &mut Record) -> Result<End, Failure>,
) -> Result<End, Failure> {
    let wanted = claim.wanted()?;
    if claim.quiet {
        be_quiet();
    }
    let builder = config.builder_of_all(&wanted.resources)?;
    let settings = config.settings();
    warn_of_open_secrets(&settings);
    // A bounded wait cannot deadlock, and lets a background job queue behind its parent's lock.
    let has_bounded_wait = settings.timeout.is_some_and(|timeout| !timeout.is_zero());
    if !has_bounded_wait {
        refuse_our_own(&builder, claim, &wanted, record)?;
    }
    let (sender, events) = channel();
    signals::listen(sender.clone())
        .map_err(|error| Failure::system(format_args!("cannot listen for signals: {error}")))?;
    let mut patience = Patience::new(settings.timeout, sender.clone(), &events);
    let longest = settings.connect_timeout.unwrap_or_default();
    let locker = connect(&builder, longest, &mut patience, record)?;
    config.sizes().into_iter().find(|nodes| nodes % 2 == 0).into_iter().for_each(warn_of_even);
    warn_of_nodes(&locker, settings.restart_guard.unwrap_or_default());
    let mut guard = acquire(&locker, claim, &wanted, keep_alive, &patience, record);
    if let Err(failure) = &mut guard {
        let timed_out = has_bounded_wait && record.is_taken;
        if timed_out && matches!(enclosing_lock(&builder, &wanted), Ok(Some(_))) {
            failure.message +=
                "; this runs under that lock, which the enclosing command still holds";
        }
    }
    let result = guard.and_then(|guard| {
        let waited = record.acquired();
        if claim.verbose {
            say(format_args!("locked in {waited:.1?}"));
            say_votes(guard.attempt());
        }
        work(&locker, guard, (sender, &events), record)
    });
    // Whatever was released is answered, or the system might discard it with our sockets.
    match locker.close(CLOSE_MAX) {
        Err(error) if claim.verbose => say(error),
        _ => {}
    }
    result
}

/// Where what happens comes from, and the way to add to it.
pub(crate) type Signals<'a> = (Sender<Event>, &'a Receiver<Event>);

/// Nodes that may forget, by what they say or because they may not be asked.
fn warn_of_nodes(locker: &Locker, guard: RestartGuard) {
    let nodes = locker.stats().unwrap_or_default().nodes;
    for node in nodes.iter().filter(|node| node.ready && node.evicts) {
        say(format_args!(
            "{} throws keys away when its memory is full (maxmemory-policy): a lock that is held may be among them",
            node.name
        ));
    }
    for node in &nodes {
        if let Some(warning) = &node.sentinel_warning {
            say(format_args!(
                "warning: {}: {warning}, which can give a lock two holders; list each sentinel once, by its own address",
                node.name
            ));
        }
    }
    for node in nodes.iter().filter(|node| node.missing_rights.contains(&"+asking".into())) {
        say(format_args!(
            "{}: the user lacks +asking, so the lock can be lost while its slot migrates",
            node.name
        ));
    }
    let unknown = |node: &&NodeStats| node.ready && !node.identified && guard != RestartGuard::Off;
    for node in nodes.iter().filter(unknown) {
        say(format_args!(
            "{} does not say when it was started (INFO is refused): a restart of it goes unnoticed",
            node.name
        ));
    }
}

/// Runs the command under the lock, and releases the lock.
fn hold(
    locker: &Locker,
    mut guard: LockGuard,
    options: &Options,
    terms: Terms,
    (sender, events): Signals<'_>,
    record: &mut Record,
) -> Result<End, Failure> {
    // Its loss comes as an event, for as long as this is here.
    let mut lost = pin!(guard.lost_signal().lost());
    let _ = lost.as_mut().poll(&mut Context::from_waker(&signals::waker(sender.clone())));
    let hidden = if options.clear_env { &SECRETS[..] } else { &[] };
    let mut child = Child::start(&options.command(), &guard, terms, hidden)?;
    let supervisor = Supervisor::new(locker, &guard, &mut child, terms, sender);
    let (end, mut loss) = supervisor.supervise(events);
    if let (Some(hold), true) = (options.at_least, end.has_run()) {
        guard.at_least(hold).unwrap_or_else(say);
    }
    match release(locker, guard) {
        Err(error @ ReleaseError::NotHeld(_)) if loss.is_none() => {
            say(format_args!("the lock was lost while the command ran: {error}"));
            loss = Some(Loss::Refused);
        }
        Err(error) if loss.is_none() || options.claim.verbose => say(error),
        _ => {}
    }
    record.released(loss);
    Ok(match (loss, options.on_lost) {
        (Some(_), OnLost::Kill) => End::Code(exit::LOST),
        _ => end,
    })
}

/// Releases the lock. If nodes time out, allows time to resend the release on new connections.
pub(crate) fn release(locker: &Locker, guard: LockGuard) -> Result<(), ReleaseError> {
    let may_succeed = |vote: &Vote| {
        matches!(vote, Vote::Granted | Vote::Pending | Vote::Unknown(NodeError::Timeout))
    };
    match guard.release() {
        Err(ReleaseError::NoQuorum(attempt))
            if attempt.votes().all(|(_, vote)| may_succeed(vote))
                && locker.flush(RESEND_MAX) == 0 =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Extra wait for a release that timed out. Half of it is available for reconnecting.
const RESEND_MAX: Duration = Duration::from_secs(1);

fn warn_of_even(nodes: usize) {
    let failures = (nodes - 1) / 2;
    say(format_args!(
        "warning: {nodes} nodes outlive {failures} failed, no more than {} do: use an odd number",
        nodes - 1
    ));
}

fn say_votes(attempt: &Attempt) {
    for (node, vote) in attempt.votes() {
        say(format_args!("  {node}: {vote}"));
    }
}

/// How long the slowest node may keep us from ending.
pub(crate) const CLOSE_MAX: Duration = Duration::from_millis(500);
