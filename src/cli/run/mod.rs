//! `quorlock run`: acquires the lock, runs the command, and releases the lock when the whole job
//! has ended.

mod acquire;
mod conflict;
mod destination;
pub(crate) mod flock;
mod interruption;
pub(crate) mod lock_args;
mod notice;
mod obstacle;
pub(crate) mod options;
pub(crate) mod passwords;
pub(crate) mod policy;
mod quarantine;
mod release;
pub(crate) mod report;
mod supervise;
mod variables;
pub(crate) mod wait;

use std::{
    sync::mpsc::channel,
    time::{Duration, Instant},
};

use self::{
    acquire::{acquire, connect},
    conflict::{Conflict, find_deadlock},
    destination::Destination,
    obstacle::Search,
    policy::{HoldPolicy, OnLost, after, time_until},
    report::Loss,
    supervise::{Ending, supervise},
};
pub(crate) use self::{
    lock_args::LockArgs,
    options::Options,
    release::{CLOSE_TIMEOUT, release},
    report::RunRecord,
    wait::Wait,
};
use crate::{
    CloseError, KeepAlive, LockGuard, Locker, NodeStats, ReleaseError, RestartGuard,
    cli::{
        config::{Config, SECRETS, warn_if_password_readable},
        exit::{self, Exit, Failure},
        job::Invocation,
        output::{log, set_quiet},
        secret_args,
        system::signals,
    },
};

pub(crate) fn main(options: &Options) -> Result<Exit, Failure> {
    let target = options.lock_args.target()?;
    let file = options.report.as_deref().map(Destination::open).transpose()?;
    let mut record = RunRecord::start();
    let result = run(options, &mut record);
    let written = file.map(|file| record.write(file, &target.resources, &result));
    if let Some(Err(error)) = written {
        log(format_args!("cannot write the report: {error}"));
    }
    result
}

fn run(options: &Options, record: &mut RunRecord) -> Result<Exit, Failure> {
    let config = options.config()?;
    let settings = config.settings();
    options.check()?;
    let ttl = settings.ttl.unwrap_or_default();
    let plan =
        Plan { keep_alive: Some(options.keep_alive(ttl)), runs_once: options.at_least.is_some() };
    with_lock(&options.lock_args, &config, plan, record, |locker, guard, wait, record| {
        hold(locker, guard, options, options.policy(ttl), wait, record)
    })
}

/// The way in which a subcommand will hold its lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) keep_alive: Option<KeepAlive>,
    /// Whether the lock gets a minimum hold.
    pub(crate) runs_once: bool,
}

/// Connects, acquires the lock and calls `work` with the guard.
///
/// Before returning, waits up to [`CLOSE_TIMEOUT`] for the nodes to reply to outstanding commands
/// such as the release.
pub(crate) fn with_lock(
    lock_args: &LockArgs,
    config: &Config,
    Plan { keep_alive, runs_once }: Plan,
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
    // A limited wait cannot deadlock. It admits a nested reader or permit holder, and lets a
    // background job queue behind its parent's lock.
    if settings.timeout.is_none()
        && let Some(failure) = find_deadlock(&builder, lock_args, &target)?
    {
        record.is_taken = true;
        return Err(failure);
    }
    let (sender, events) = channel();
    signals::listen(sender.clone()).map_err(|error| {
        Failure::system(format_args!("cannot install signal handlers: {error}"))
    })?;
    let wait = Wait::new(settings.timeout, sender, events);
    let connect_timeout = settings.connect_timeout.unwrap_or_default();
    let started = Instant::now();
    let locker = connect(&builder, &wait, record)
        .inspect_err(|failure| config.explain_rejected_password([&failure.message]))?;
    let connecting = started.elapsed();
    if let Some(nodes) = config.group_sizes().into_iter().find(|nodes| nodes % 2 == 0) {
        warn_about_even_count(nodes);
    }
    warn_about_nodes(&locker, settings.restart_guard.unwrap_or_default());
    let search = Search {
        locker: &locker,
        builder: &builder,
        config,
        target: &target,
        wait: &wait,
        runs_once,
    };
    let result = match acquire(&search, lock_args, keep_alive, record) {
        Ok(Ok(guard)) => {
            let waited = record.acquired();
            // A job is rarely short enough to do without its watch.
            if keep_alive.is_some() {
                guard.watch_deletion();
            }
            if lock_args.verbose {
                log(format_args!("locked in {waited:.1?}"));
                for (node, vote) in guard.attempt().votes() {
                    log(format_args!("  {node}: {vote}"));
                }
            }
            work(&locker, guard, &wait, record)
        }
        Ok(Err(error)) => {
            let conflict = Conflict::new(error, &locker, connecting, connect_timeout);
            // Close first, so that the nodes no longer list the failed attempt as a holder.
            close(locker, lock_args);
            return Err(conflict.into_failure(&builder, lock_args, &target, &wait));
        }
        Err(failure) => Err(failure),
    };
    close(locker, lock_args);
    result
}

/// Waits for the replies to releases and closes the locker. The kernel may discard unsent data when
/// the sockets close.
fn close(locker: Locker, lock_args: &LockArgs) {
    match locker.close(CLOSE_TIMEOUT) {
        // A failed release has closed the locker, and has been reported.
        Err(CloseError::Closed) => {}
        Err(error) if lock_args.verbose => log(error),
        _ => {}
    }
}

/// Logs a warning for each node whose setup puts locks at risk. For example, the node may evict
/// keys, or the ACL user may lack a permission.
fn warn_about_nodes(locker: &Locker, guard: RestartGuard) {
    let nodes = locker.stats().unwrap_or_default().nodes;
    for node in nodes.iter().filter(|node| node.ready && node.evicts) {
        log(format_args!(
            "warning: {} evicts keys when its memory is full, which can delete a held lock; see `quorlock check`",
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
            "warning: {}: the ACL user lacks +asking, so the lock can be lost while its slot migrates; grant that permission",
            node.name
        ));
    }
    let unknown = |node: &&NodeStats| node.ready && !node.identified && guard != RestartGuard::Off;
    for node in nodes.iter().filter(unknown) {
        log(format_args!(
            "warning: {} rejects INFO, so quorlock cannot detect its restarts; grant +info to the ACL user",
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
    let mut variables = variables::describe_lock(&guard, policy);
    variables.push((secret_args::VARIABLE, None));
    if options.clear_env {
        variables.extend(SECRETS.map(|name| (name, None)));
    } else if !options.inherit_passwords {
        variables.extend(passwords::withhold());
    }
    let hold_end = options.at_least.map(after);
    let invocation = Invocation { command: options.command(), variables };
    let Ending { exit: end, mut loss, is_exit_requested } =
        supervise(locker, &guard, &invocation, policy, wait)?;
    let exit_with = |loss: Option<Loss>| match (loss, options.on_lost) {
        (Some(_), OnLost::Kill) => Exit::Code(exit::LOST),
        _ => end,
    };
    let is_done = match options.release_on_failure {
        true => exit_with(loss) == Exit::Code(0),
        false => end.was_executed(),
    };
    if is_done && let Some(hold) = options.at_least {
        guard.at_least_on_release(hold).unwrap_or_else(log);
    }
    // The lock outlasts a shorter minimum hold anyway.
    let outlasts_lock = hold_end.is_some_and(|end| time_until(end) > guard.validity());
    // Without its minimum hold, another host would repeat the job.
    let needs_hold = is_done && outlasts_lock && !is_exit_requested;
    let patience = if needs_hold { guard.validity() } else { Duration::ZERO };
    match release(locker, guard, wait, patience) {
        Err(error @ ReleaseError::NotHeld(_)) if loss.is_none() => {
            log(format_args!("the lock was lost while the command ran: {error}"));
            loss = Some(Loss::Refused);
        }
        Err(error) if loss.is_none() || options.lock_args.verbose => log(error),
        _ => {}
    }
    record.released(loss);
    Ok(exit_with(loss))
}

fn warn_about_even_count(nodes: usize) {
    log(format_args!(
        "warning: {nodes} nodes tolerate no more failures than {} would; use an odd number of nodes",
        nodes - 1
    ));
}
