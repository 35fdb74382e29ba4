//! `quorlock run`: acquires the lock, runs the command, and releases the lock however the command
//! ends.

mod acquire;
mod child;
pub(crate) mod exec;
pub(crate) mod lock_args;
pub(crate) mod options;
mod policy;
pub(crate) mod report;
mod supervise;
pub(crate) mod wait;

use std::{future::Future, pin::pin, sync::mpsc::channel, task::Context, time::Duration};

use quorlock::{
    KeepAlive, LockGuard, Locker, NodeError, NodeStats, ReleaseError, RestartGuard, Vote,
};

use self::{
    acquire::{acquire, connect, enclosing_lock, reject_nested_lock},
    child::Child,
    policy::{HoldPolicy, OnLost},
    report::Loss,
    supervise::Supervisor,
};
pub(crate) use self::{lock_args::LockArgs, options::Options, report::RunRecord, wait::Wait};
use crate::{
    config::{Config, SECRETS, warn_if_password_readable},
    exit::{self, Exit, Failure},
    output::{log, set_quiet},
    system::signals,
};

pub(crate) fn main(options: &Options) -> Result<Exit, Failure> {
    let target = options.lock_args.target()?;
    let file = options.report.as_deref().map(report::resolve_path).transpose()?;
    let mut record = RunRecord::start();
    let result = run(options, &mut record);
    let written = file.map(|file| record.write(&file, &target.resources, &result));
    if let Some(Err(error)) = written {
        log(format_args!("cannot write the report: {error}"));
    }
    result
}

fn run(options: &Options, record: &mut RunRecord) -> Result<Exit, Failure> {
    let config = options.config()?;
    let settings = config.settings();
    options.check(&settings)?;
    let ttl = settings.ttl.unwrap_or_default();
    let keep_alive = Some(options.keep_alive(ttl));
    with_lock(&options.lock_args, &config, keep_alive, record, |locker, guard, wait, record| {
        hold(locker, guard, options, options.policy(ttl), wait, record)
    })
}

/// Connects, acquires the lock and calls `work` with the guard.
///
/// Before returning, waits up to [`CLOSE_TIMEOUT`] for the nodes to reply to outstanding commands
/// such as the release.
pub(crate) fn with_lock(
    lock_args: &LockArgs,
    config: &Config,
    keep_alive: Option<KeepAlive>,
    record: &mut RunRecord,
    work: impl FnOnce(&Locker, LockGuard, &Wait, &mut RunRecord) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let target = lock_args.target()?;
    if lock_args.quiet {
        set_quiet();
    }
    let builder = config.builder_for_all(&target.resources)?;
    let settings = config.settings();
    warn_if_password_readable(&settings);
    // A bounded wait cannot deadlock, and lets a background job queue behind its parent's lock.
    let has_bounded_wait = settings.timeout.is_some_and(|timeout| !timeout.is_zero());
    if !has_bounded_wait {
        reject_nested_lock(&builder, lock_args, &target, record)?;
    }
    let (sender, events) = channel();
    signals::listen(sender.clone())
        .map_err(|error| Failure::system(format_args!("cannot listen for signals: {error}")))?;
    let mut wait = Wait::new(settings.timeout, sender, events);
    let connect_timeout = settings.connect_timeout.unwrap_or_default();
    let locker = connect(&builder, connect_timeout, &mut wait, record)?;
    if let Some(nodes) = config.group_sizes().into_iter().find(|nodes| nodes % 2 == 0) {
        warn_about_even_count(nodes);
    }
    warn_about_nodes(&locker, settings.restart_guard.unwrap_or_default());
    let mut guard = acquire(&locker, lock_args, &target, keep_alive, &wait, record);
    if let Err(failure) = &mut guard {
        let timed_out = has_bounded_wait && record.is_taken;
        if timed_out && matches!(enclosing_lock(&builder, &target), Ok(Some(_))) {
            failure.message +=
                "; this runs under that lock, which the enclosing command still holds";
        }
    }
    let result = guard.and_then(|guard| {
        let waited = record.acquired();
        if lock_args.verbose {
            log(format_args!("locked in {waited:.1?}"));
            for (node, vote) in guard.attempt().votes() {
                log(format_args!("  {node}: {vote}"));
            }
        }
        work(&locker, guard, &wait, record)
    });
    // Wait for the replies to releases. The kernel may discard unsent data when the sockets close.
    match locker.close(CLOSE_TIMEOUT) {
        Err(error) if lock_args.verbose => log(error),
        _ => {}
    }
    result
}

/// Logs a warning for each node whose setup puts locks at risk. For example, the node may evict
/// keys, or the ACL user may lack a permission.
fn warn_about_nodes(locker: &Locker, guard: RestartGuard) {
    let nodes = locker.stats().unwrap_or_default().nodes;
    for node in nodes.iter().filter(|node| node.ready && node.evicts) {
        log(format_args!(
            "{} throws keys away when its memory is full (maxmemory-policy): a lock that is held may be among them",
            node.name
        ));
    }
    for node in &nodes {
        if let Some(warning) = &node.sentinel_warning {
            log(format_args!(
                "warning: {}: {warning}, which can give a lock two holders; list each sentinel once, by its own address",
                node.name
            ));
        }
    }
    for node in nodes.iter().filter(|node| node.missing_rights.contains(&"+asking".into())) {
        log(format_args!(
            "{}: the user lacks +asking, so the lock can be lost while its slot migrates",
            node.name
        ));
    }
    let unknown = |node: &&NodeStats| node.ready && !node.identified && guard != RestartGuard::Off;
    for node in nodes.iter().filter(unknown) {
        log(format_args!(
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
    policy: HoldPolicy,
    wait: &Wait,
    record: &mut RunRecord,
) -> Result<Exit, Failure> {
    // While this future is alive, losing the lock sends a wake-up event to the supervisor.
    let mut lost = pin!(guard.lost_signal().lost());
    let _ = lost.as_mut().poll(&mut Context::from_waker(&wait.waker));
    let hidden = if options.clear_env { &SECRETS[..] } else { &[] };
    let child = Child::start(&options.command(), &guard, policy, hidden)?;
    let (end, mut loss) = Supervisor::new(locker, &guard, child, policy, wait).supervise();
    if let (Some(hold), true) = (options.at_least, end.was_executed()) {
        guard.at_least(hold).unwrap_or_else(log);
    }
    match release(locker, guard) {
        Err(error @ ReleaseError::NotHeld(_)) if loss.is_none() => {
            log(format_args!("the lock was lost while the command ran: {error}"));
            loss = Some(Loss::Refused);
        }
        Err(error) if loss.is_none() || options.lock_args.verbose => log(error),
        _ => {}
    }
    record.released(loss);
    Ok(match (loss, options.on_lost) {
        (Some(_), OnLost::Kill) => Exit::Code(exit::LOST),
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
                && locker.flush(RESEND_TIMEOUT) == 0 =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Extra time to wait after a release has timed out, so that the locker can resend the release on
/// new connections. Up to half of this time is available for reconnecting.
const RESEND_TIMEOUT: Duration = Duration::from_secs(1);

fn warn_about_even_count(nodes: usize) {
    let failures = (nodes - 1) / 2;
    log(format_args!(
        "warning: {nodes} nodes outlive {failures} failed, no more than {} do: use an odd number",
        nodes - 1
    ));
}

/// The longest time to wait for outstanding replies when closing the locker before exit.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
