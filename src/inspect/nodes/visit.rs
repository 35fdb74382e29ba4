//! Collects the facts for a report on every node.
//!
//! Each server gets two connections. The first reads its configuration and clock. The second runs a
//! locker's handshake and probes the user's permissions. If the server is not plain Redis or
//! Valkey, a third connection tests whether scripts are atomic. A node that has no error by then
//! gets a [`trial`] with real locks.

use std::time::{Duration, Instant, SystemTime};

use bytes::BytesMut;

use super::{
    GRACE, counters,
    masters::{Master, masters, on_each_master, seeds_as_masters},
    on_each_node, starts,
    trial::{self, Scratch},
};
use crate::{
    config::{Address, Config, Host, NodeConfig},
    error::NodeError,
    io::driver::{
        blocking::{BlockingConnection, basic_handshake, time_left_or_timeout},
        clock,
        connect::{handshake_config, probe_key},
        link::{files::credentials, resolve::resolve_within},
    },
    redlock::{
        rules::{ROLE_VALIDITY, Restarts, STALE_MASTER_WINDOW, restart::UPTIME_PRECISION},
        wire::{
            acl::{Permission, WAIT_QUEUE},
            atomicity_query,
            handshake::{Handshake, HandshakeConfig, Identity},
            node_query, pubsub_query,
            server_error::ServerError,
        },
    },
    types::{Clock, NodeReport, Reached},
};

/// Examines all nodes concurrently, and returns their reports in node order. Each connection is
/// limited by its node's connect timeout. There is also an overall time limit.
///
/// A cluster has one report per master, or one per seed address if its slot map is unavailable. A
/// cluster that exceeds the overall limit has a single report. So does every node that is not a
/// cluster.
pub(crate) fn visit(config: &Config) -> Vec<Vec<NodeReport>> {
    let visits = 2 + trial::TIMEOUTS + u32::from(config.nodes.iter().any(NodeConfig::is_cluster));
    let timeout = config.connect_timeout() * visits + GRACE;
    let reports = on_each_node(config, timeout, |config, node| {
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let masters = match masters(config, node, deadline) {
            Ok(masters) => masters,
            // Only a cluster can fail here. Report on its seeds instead of its masters.
            Err(error) => return Ok(reports(config, &seeds_as_masters(node), Some(&error)).0),
        };
        let (mut reports, scratches) = reports(config, &masters, None);
        reports.iter_mut().for_each(|report| report.masters = masters.len());
        if reports.iter().all(|report| report.error.is_none()) {
            trial::try_locks(config, node, &masters, &scratches, &mut reports);
        }
        Ok(reports)
    });
    let name = |(node, reports): (&NodeConfig, Result<_, _>)| {
        // For a node that fails over, an error here means that no master's address is known.
        let reached = if node.fails_over() { Reached::Nothing } else { Reached::Address };
        let failed =
            |error| vec![NodeReport { reached, error: Some(error), ..NodeReport::default() }];
        let mut reports: Vec<_> = reports.unwrap_or_else(failed);
        reports.iter_mut().for_each(|report| report.name = node.name().into());
        reports
    };
    config.nodes.iter().zip(reports).map(name).collect()
}

/// Returns a report for each of `masters`, and the places for trial locks. A server without an
/// error of its own gets `fallback_error`.
fn reports(
    config: &Config,
    masters: &[Master<'_>],
    fallback_error: Option<&NodeError>,
) -> (Vec<NodeReport>, Vec<Scratch>) {
    let examined = on_each_master(masters, |master| {
        let mut report = NodeReport::default();
        let mut result = examine(config, master, &mut report);
        let is_migrating = matches!(&result, Err(NodeError::Server(it)) if it.starts_with("ASK"));
        if is_migrating && master.is_in_cluster() {
            result = master.avoiding_migrations(config).and_then(|master| {
                report = NodeReport::default();
                examine(config, &master, &mut report)
            });
        }
        let error = result.as_ref().err().or(fallback_error).cloned();
        (NodeReport { error, master: master.node.master(), ..report }, result.ok().flatten())
    });
    let (reports, scratches): (_, Vec<_>) = examined.into_iter().unzip();
    (reports, scratches.into_iter().flatten().collect())
}

/// Fills in `report` for one server. Returns the place for its trial locks, if it has one, or the
/// error that keeps it from voting.
fn examine(
    config: &Config,
    master: &Master<'_>,
    report: &mut NodeReport,
) -> Result<Option<Scratch>, NodeError> {
    let node = &*master.node;
    let auth_error = |error: NodeError| NodeError::Auth(error.to_string().into());
    let settings = handshake_config(node, config, probe_key(config)?);
    let credentials = credentials(node).map_err(auth_error)?;
    let settings = master.adapt_handshake(HandshakeConfig { credentials, ..settings });
    let key = settings.probe_key.clone();
    let follows_redirects = settings.is_cluster_member;
    let mut handshake = Handshake::new(settings);
    handshake.set_tenure(node.tenure);
    let mut connection = BlockingConnection::new(handshake);
    let timeout = config.connect_timeout_of(node);
    match query_server(node, &mut connection, Instant::now() + timeout, report) {
        Err(error) if report.reached < Reached::Channel => return Err(error),
        Err(error @ NodeError::Timeout) if report.reached < Reached::Server => return Err(error),
        // A locker does not need these queries, so other failures do not stop the examination.
        _ => {}
    }
    let deadline = Instant::now() + timeout;
    let connected = connection.connect(node, deadline);
    identify(report, &connection.handshake().capabilities().identity, config);
    connected?;
    report.reached = Reached::Server;
    if let Some(is_stuck) = starts::has_stuck_uptime(&mut connection, config) {
        report.has_stuck_uptime = is_stuck;
    } else {
        // A proxy may disconnect at this query and still be usable.
        connection.connect(node, deadline)?;
    }
    report.tells =
        config.tracking.then_some(connection.handshake().capabilities().supports_tracking);
    // Without a probe key in the master's slots there is nothing to lock.
    let probed = key.as_ref().map_or(Ok(false), |key| {
        probe_permissions(&mut connection, key, &config.key_prefix, follows_redirects, report)
    });
    // A full server fails the probes, so this comes before their error is returned.
    if report.is_nearly_full() {
        report.counters = counters::estimate(config, master, deadline);
    }
    let is_writable = probed?;
    connection.handshake().unusable_reason().map_or(Ok(()), Err)?;
    if config.wait_queue {
        let may_queue = connection.handshake().capabilities().denied.allows(&WAIT_QUEUE);
        // The test runs in any case, so that the report names all missing permissions at once.
        let shard_key = if follows_redirects { key.as_deref() } else { None };
        let can_notify = test_fast_handoff(&mut connection, shard_key, report);
        report.fast_handoff = if may_queue { can_notify } else { Some(false) };
    } else {
        // Only the wait queue uses the sorted-set commands.
        report.missing_rights.retain(|rule| !rule.starts_with("+z"));
    }
    // Redis and Valkey, which run one script at a time, count as direct from version 6 on.
    if let Some(key) = key.as_ref()
        && !connection.handshake().is_direct()
    {
        let rival = basic_handshake(node, config).and_then(|settings| {
            BlockingConnection::open(node, master.adapt_handshake(settings), deadline)
        });
        report.interleaves_scripts =
            rival.ok().and_then(|mut rival| test_atomicity([&mut connection, &mut rival], key));
    }
    let is_cluster_mode = connection.is_cluster_mode();
    match key {
        Some(key) if is_writable => Ok(Some(Scratch { key, is_cluster_mode })),
        _ => Ok(None),
    }
}

/// Runs a script on `key` over both connections at once, up to [`SCRIPT_RACES`] times. Returns
/// whether one call saw a write of the other, or `None` if the test failed.
fn test_atomicity(mut connections: [&mut BlockingConnection; 2], key: &[u8]) -> Option<bool> {
    for _ in 0..SCRIPT_RACES {
        for (connection, value) in connections.iter_mut().zip([b"0", b"1"]) {
            connection.send(|out| atomicity_query::encode(out, key, value)).ok()?;
        }
        let replies = connections.each_mut().map(|it| it.reply(atomicity_query::parse).ok()?);
        if replies != [Some(false); 2] {
            return replies.contains(&Some(true)).then_some(true);
        }
    }
    Some(false)
}

/// Tests whether the server can wake a waiter by pub/sub, and records missing permissions in
/// `report`. Returns `None` if the result is unknown. Leaves the connection subscribed.
///
/// `shard_key` is a key in the server's slots, if it is a master of a cluster node.
fn test_fast_handoff(
    connection: &mut BlockingConnection,
    shard_key: Option<&[u8]>,
    report: &mut NodeReport,
) -> Option<bool> {
    if !connection.handshake().can_subscribe() {
        return Some(false);
    }
    if connection.is_cluster_mode() {
        return shard_key.map_or(Some(false), |key| test_shard_channel(connection, key));
    }
    connection.send(pubsub_query::encode_publish).ok()?;
    // A script sends the real `PUBLISH`, so it does not matter if a proxy rejects this one.
    let is_denied = connection
        .reply(node_query::parse_probe)
        .ok()?
        .is_err_and(|error| pubsub_query::record_denial(report, Permission::Publish, &error));
    connection.send(pubsub_query::encode_subscribe).ok()?;
    match connection.reply_unless_pushed(node_query::parse_probe) {
        Ok(None) => Some(!is_denied),
        Ok(Some(Err(error))) => {
            pubsub_query::record_denial(report, Permission::Subscribe, &error);
            Some(false)
        }
        Ok(Some(Ok(()))) | Err(NodeError::Closed) => Some(false),
        Err(_) => None,
    }
}

/// Tests whether the user can publish and subscribe to a shard channel in the slot of `key`.
fn test_shard_channel(connection: &mut BlockingConnection, key: &[u8]) -> Option<bool> {
    connection.send(|out| pubsub_query::encode_shard_publish(out, key)).ok()?;
    let can_publish = connection.reply(node_query::parse_probe).ok()?.is_ok();
    connection.send(|out| pubsub_query::encode_shard_subscribe(out, key)).ok()?;
    Some(connection.reply_unless_pushed(node_query::parse_probe).ok()?.is_none() && can_publish)
}

/// Connects without a handshake and reads the server's information, persistence settings and
/// clock. Records in `report` how far the connection got.
fn query_server(
    node: &NodeConfig,
    connection: &mut BlockingConnection,
    deadline: Instant,
    report: &mut NodeReport,
) -> Result<(), NodeError> {
    if let Address::Tcp { host: Host::Name(name), .. } = node.address() {
        resolve_within(time_left_or_timeout(deadline)?, name)?;
    }
    report.reached = Reached::Address;
    connection.open_socket(node, deadline)?;
    report.reached = Reached::Port;
    report.tls = connection.start_tls(node)?;
    connection.skip_handshake();
    report.reached = Reached::Channel;
    let mut commands = BytesMut::new();
    let logs_in = connection.handshake().encode_login(&mut commands);
    node_query::encode(&mut commands);
    connection.send(|out| out.extend_from_slice(&commands))?;
    if logs_in {
        connection.reply(|_| ())?;
    }
    connection.reply(|reply| node_query::record_info(reply, report))?;
    report.reached = Reached::Server;
    report.read_at = SystemTime::UNIX_EPOCH.elapsed().ok();
    for name in node_query::SYNC_SETTINGS {
        connection.reply(|reply| node_query::record_setting(name, reply, report))?;
    }
    measure(connection, report);
    Ok(())
}

/// Copies the server's run ID and replication ID from the handshake into `report`.
///
/// Also records the remaining quarantine, which is how long a new locker would ignore the server's
/// votes. A server is quarantined because it may have lost locks in a restart or failover.
fn identify(report: &mut NodeReport, identity: &Identity, config: &Config) {
    report.replication_id.clone_from(&identity.replication_id);
    report.run_ids.extend(identity.run_id.clone());
    report.run_ids.dedup();
    report.has_undated_promotion =
        identity.replication.is_promoted() && identity.promotion_age.is_none();
    report.hides_promotions =
        !identity.replication.reports_promotions() && !identity.can_use_plain_marker;
    let marker = identity.marker.as_ref().filter(|marker| marker.is_unflushed);
    report.first_marker_age = marker.map(|marker| marker.age);
    let now = clock::now();
    let mut restarts = Restarts::new(config.restart_guard, now);
    restarts.record_handshake(now, identity);
    // A locker waits for a start-up quarantine as it connects, so that costs the node no vote.
    restarts.end_startup();
    let failover_window = if restarts.fails_over() { STALE_MASTER_WINDOW } else { Duration::ZERO };
    report.stays_away =
        restarts.quarantine_remaining(now, config.max_lock_lifetime() + failover_window);
}

/// Counts the quarantine of a cluster's `masters` from the start of the youngest, if clients first
/// met them all together. `redlock/cluster/dating.rs` has the rule.
pub(crate) fn date_by_uptime(masters: &mut [NodeReport], config: &Config) {
    // A master that lacks the value makes the minimum `None`.
    let ages = || masters.iter().map(|master| master.first_marker_age);
    let uptime = masters.iter().map(|master| master.uptime).min().flatten();
    let (Some(newest), Some(oldest), Some(uptime)) =
        (ages().min().flatten(), ages().max().flatten(), uptime)
    else {
        return;
    };
    if oldest - newest <= ROLE_VALIDITY {
        let length = config.max_lock_lifetime() + STALE_MASTER_WINDOW;
        let left = length.checked_sub(uptime.saturating_sub(UPTIME_PRECISION));
        masters.iter_mut().for_each(|master| master.stays_away = master.stays_away.min(left));
    }
}

/// Records in `report` which permissions the user lacks. A failed lock would reveal only the first,
/// and none of the optional ones. Returns `true` if the user may write `key`.
fn probe_permissions(
    connection: &mut BlockingConnection,
    key: &[u8],
    prefix: &[u8],
    follows_redirects: bool,
    report: &mut NodeReport,
) -> Result<bool, NodeError> {
    let is_cluster_mode = connection.is_cluster_mode();
    connection.send(|out| node_query::encode_write_probe(out, key))?;
    let written = connection.reply(node_query::parse_probe)?;
    // If the write succeeded, a later key denial means that read access is missing.
    let key_rule = if written.is_ok() { "%R~" } else { "~" };
    let keys = format!("{key_rule}{}*", prefix.escape_ascii());
    node_query::record_probe(report, Permission::Set, prefix, &keys, &written);
    let permissions = connection.send(|out| {
        node_query::probe_permissions(out, key, prefix, is_cluster_mode, follows_redirects)
    })?;
    for permission in permissions {
        let Ok(tried) = connection.reply(node_query::parse_probe) else {
            break; // A proxy may not know the command, and plain locks work without it.
        };
        node_query::record_probe(report, permission, prefix, &keys, &tried);
    }
    match written {
        // The ACL may deny the test key and still allow the keys of real locks.
        Err(error) if ServerError::from_node_error(&error) == Some(ServerError::KeyDenied) => {
            Ok(false)
        }
        written => written.map(|()| true),
    }
}

/// Sends `TIME` up to [`ROUND_TRIPS`] times. Records the median round-trip time, and the clock
/// offset from the fastest round trip, which is the most accurate.
fn measure(connection: &mut BlockingConnection, report: &mut NodeReport) {
    let mut trip = || {
        let sent_at = SystemTime::now();
        let started = Instant::now();
        connection.send(node_query::encode_time)?;
        let time = connection.reply(node_query::parse_time)?;
        Ok::<_, NodeError>((started.elapsed(), sent_at, time))
    };
    let mut trips: Vec<_> = (0..ROUND_TRIPS).map_while(|_| trip().ok()).collect();
    trips.sort_unstable();
    report.round_trip = trips.get(trips.len() / 2).map(|(trip, ..)| *trip);
    report.clock = trips.first().and_then(|(trip, sent_at, time)| {
        let ours = sent_at.duration_since(SystemTime::UNIX_EPOCH).ok()? + *trip / 2;
        let ahead_secs = time.as_ref()?.as_secs_f64() - ours.as_secs_f64();
        Some(Clock { ahead_secs, uncertainty_secs: trip.as_secs_f64() / 2.0 })
    });
}

const ROUND_TRIPS: usize = 10;

/// The number of tries to make two script calls overlap. Each try occupies a server with atomic
/// scripts for a few milliseconds.
const SCRIPT_RACES: usize = 3;
