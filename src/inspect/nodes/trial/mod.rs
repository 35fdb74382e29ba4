//! Finds out which features work on a node, by using a lock of each kind on each of its masters.
//!
//! The locks have random names and go through a locker's engine. Their keys are deleted afterwards,
//! and expire if that fails.

mod lock;
mod run;

use std::time::{Duration, Instant};

use self::lock::TrialLock;
use super::masters::{Master, on_each_master};
use crate::{
    config::{Builder, Config, NodeConfig, RestartGuard},
    error::NodeError,
    io::driver::blocking::{BlockingConnection, basic_handshake},
    redlock::wire::{
        acl::Permission, command::Invocation, node_query, resp::encode::command,
        server_error::ServerError,
    },
    types::{NodeReport, node_report::LockFeature},
};

/// The place for the trial locks of one master.
pub(super) struct Scratch {
    /// An unused key that the master owns and the user may write. The locks' keys start with it.
    pub(super) key: Box<[u8]>,
    pub(super) is_cluster_mode: bool,
}

/// The longest duration of a trial, in connect timeouts. The last one is for deleting the keys.
/// The others allow about twenty round trips to a node whose handshake just fits in one.
pub(super) const TIMEOUTS: u32 = 5;

/// Runs the trial on `node`, and records the results in the report of each of its `masters`.
pub(super) fn try_locks(
    config: &Config,
    node: &NodeConfig,
    masters: &[Master<'_>],
    scratches: &[Scratch],
    reports: &mut [NodeReport],
) {
    let timeout = config.connect_timeout_of(node);
    if scratches.is_empty() {
        return;
    }
    let Some(config) = &trial_config(config, node) else {
        return;
    };
    let mut locks: Vec<_> = scratches.iter().flat_map(|it| TrialLock::all(it, config)).collect();
    let result = run::run(config, &mut locks, timeout * (TIMEOUTS - 1));
    let locks_of = |master: &Master<'_>| -> Vec<_> {
        locks.iter().filter(|lock| master.owns(&lock.keys[0])).collect()
    };
    let deadline = Instant::now() + timeout;
    let queue_errors = on_each_master(masters, |master| {
        finish(config, master, &locks_of(master), deadline).ok().flatten()
    });
    for ((master, report), queue_error) in masters.iter().zip(reports).zip(queue_errors) {
        report.is_trial_late = matches!(result, Err(NodeError::Timeout));
        report.error = result.clone().err().filter(NodeError::is_permanent);
        for lock in locks_of(master) {
            record(report, lock);
        }
        let queue_error = queue_error.filter(is_lasting);
        report.failures.extend(queue_error.map(|error| (LockFeature::Queue, error)));
    }
}

/// Returns the settings of a locker that has only `node`, and sends every request to it.
fn trial_config(config: &Config, node: &NodeConfig) -> Option<Config> {
    let timeout = config.connect_timeout_of(node);
    let name = config.client_name_of(node);
    // The check judges a node's speed separately.
    let node = node.clone().client_name(name).connect_timeout(timeout).node_timeout(timeout);
    let ttl = timeout * TIMEOUTS + Duration::from_secs(1);
    let builder = Builder::new()
        .node_config(node.clone())
        .key_prefix(&*config.key_prefix)
        .tracking(config.tracking)
        .wait_queue(config.wait_queue)
        .fencing(config.fencing)
        .label("quorlock-check")
        .hand_overs(0)
        .ttl(ttl)
        .counter_ttl(ttl + Duration::from_secs(60))
        // A quarantined node cannot have forgotten a lock whose name is new.
        .restart_guard(RestartGuard::Off);
    let mut config = builder.parse().ok()?;
    // Parsing drops the TLS settings that the node has inherited from its original builder.
    config.nodes = vec![node];
    Some(config)
}

/// Records the outcome of `lock`. The node has no vote if it rejects a plain lock.
fn record(report: &mut NodeReport, lock: &TrialLock) {
    let has_failed = |feature| report.failures.iter().any(|(failed, _)| *failed == feature);
    match (&lock.result, lock.features()) {
        (Some(Ok(())), _) => report.scripts = Some(true),
        (Some(Err(error)), [None, None]) if ServerError::from_node_error(error).is_some() => {
            report.error = Some(error.clone());
        }
        // A fenced lock adds nothing if its kind or fencing has failed alone.
        (_, features) if features.into_iter().flatten().any(has_failed) => {}
        (Some(Err(error)), [kind, fencing]) if is_lasting(error) => {
            report.failures.extend(kind.or(fencing).map(|feature| (feature, error.clone())));
        }
        _ => {}
    }
}

/// Returns `true` if `error` is a rejection that another try would meet too.
fn is_lasting(error: &NodeError) -> bool {
    ServerError::from_node_error(error)
        .is_some_and(|error| !error.is_transient() && error != ServerError::NoScript)
}

/// Deletes all that `locks` can have stored on `master`.
///
/// A waiter falls back to polling if the queue script fails, and discards the error. This function
/// therefore calls that script once more before the deletion, and returns its error.
fn finish(
    config: &Config,
    master: &Master<'_>,
    locks: &[&TrialLock],
    deadline: Instant,
) -> Result<Option<NodeError>, NodeError> {
    let Some(first) = locks.first() else { return Ok(None) };
    let handshake = master.adapt_handshake(basic_handshake(&master.node, config)?);
    let mut connection = BlockingConnection::open(&master.node, handshake, deadline)?;
    let lacks_eval = connection.handshake().capabilities().denied.contains(Permission::Eval);
    let by = if lacks_eval { Invocation::Digest } else { Invocation::Source };
    let keys: Vec<_> = locks.iter().flat_map(|lock| lock.stored_keys()).collect();
    let has_joined = connection.send(|out| {
        let has_joined = config.wait_queue
            && node_query::encode_join(out, &first.keys[0], first.is_cluster_mode, by);
        // The keys can be in different hash slots.
        keys.iter().for_each(|key| command(out, &[b"DEL", key]));
        has_joined
    })?;
    let joined = if has_joined { connection.reply(node_query::parse_probe)? } else { Ok(()) };
    keys.iter().try_for_each(|_| connection.reply(|_| ()))?;
    Ok(joined.err())
}
