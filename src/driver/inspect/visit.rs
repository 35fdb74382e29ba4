//! Two visits to every node: one asks it what it is, and one comes as a locker does and tries what a lock takes.
//!
//! All that is left there is a key with a name of its own, which is deleted, and ends by itself where that fails.

use std::time::{Duration, Instant, SystemTime};

use bytes::BytesMut;

use super::{
    GRACE, at_once,
    blocking::{BlockingConnection, socket, time},
    masters::{Master, each, masters, named},
};
use crate::{
    config::{Address, Config, Host, NodeConfig},
    driver::{
        clock,
        connect::{greeting, nobodys_key},
        files::credentials,
        resolve::resolve_within,
    },
    error::NodeError,
    redlock::{
        rules::restart::{LEFT_WITHIN, Restarts},
        wire::{
            acl::Permission,
            handshake::{Greeting, Handshake, Identity},
            node_query,
            server_error::ServerError,
        },
    },
    types::node_report::{Clock, NodeReport, Reached},
};

/// Visits all nodes at once, each within its connect timeout for either visit. The reports are in the nodes' order: one of
/// each, but for a cluster, where there is one of each master, or else of a server that does not say which there are.
pub(crate) fn visit(config: &Config) -> Vec<Vec<NodeReport>> {
    let visits = 2 + u32::from(config.nodes.iter().any(NodeConfig::is_cluster));
    let reports = at_once(config, config.connect_timeout() * visits + GRACE, |config, node| {
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let masters = match masters(config, node, deadline) {
            Ok(masters) => masters,
            // Those that are named are no masters, or not reached. A node that is no cluster is its own.
            Err(error) => return Ok(reports(config, &named(node), Some(&error))),
        };
        Ok(reports(config, &masters, None))
    });
    let name = |(node, reports): (&NodeConfig, Result<_, _>)| {
        // Of one that fails over: nobody says where it is.
        let reached = if node.fails_over() { Reached::Nothing } else { Reached::Address };
        let lost =
            |error| vec![NodeReport { reached, error: Some(error), ..NodeReport::default() }];
        let mut reports: Vec<_> = reports.unwrap_or_else(lost);
        reports.iter_mut().for_each(|report| report.name = node.name().into());
        reports
    };
    config.nodes.iter().zip(reports).map(name).collect()
}

/// What each of these is. They have no vote for this reason, if there is one, or else for their own.
fn reports(config: &Config, masters: &[Master<'_>], why: Option<&NodeError>) -> Vec<NodeReport> {
    each(masters, |master| {
        let mut report = NodeReport::default();
        let mut result = look_at(config, master, &mut report);
        let is_migrating = matches!(&result, Err(NodeError::Server(it)) if it.starts_with("ASK"));
        if is_migrating && master.is_in_cluster() {
            result = master.avoiding_migrations(config).and_then(|master| {
                report = NodeReport::default();
                look_at(config, &master, &mut report)
            });
        }
        let error = result.err().or_else(|| why.cloned());
        NodeReport { error, master: master.node.master(), ..report }
    })
}

/// Says what keeps it from voting.
fn look_at(config: &Config, master: &Master<'_>, report: &mut NodeReport) -> Result<(), NodeError> {
    let node = &*master.node;
    let unread = |error: NodeError| NodeError::Auth(error.to_string().into());
    let greeting = greeting(node, config, nobodys_key(config)?);
    let credentials = credentials(node).map_err(unread)?;
    let greeting = master.greeting(Greeting { credentials, ..greeting });
    let key = greeting.nobodys_key.clone();
    let follows_redirects = greeting.is_part;
    let mut handshake = Handshake::new(greeting);
    handshake.set_tenure(node.tenure);
    let mut connection = BlockingConnection::new(handshake);
    let timeout = config.connect_timeout_of(node);
    match ask(node, &mut connection, Instant::now() + timeout, report) {
        Err(error) if report.reached < Reached::Channel => return Err(error),
        Err(error @ NodeError::Timeout) if report.reached < Reached::Server => return Err(error),
        // What it does not take here a locker may do without.
        _ => {}
    }
    let deadline = Instant::now() + timeout;
    let connected = connection.connect(node, deadline);
    identify(report, connection.handshake().identity(), config);
    connected?;
    report.reached = Reached::Server;
    report.tells = config.tracking.then_some(connection.handshake().tells());
    // No lock of ours can be on a master that has no such key.
    key.map_or(Ok(()), |key| {
        lock(&mut connection, &key, &config.key_prefix, follows_redirects, report)
    })?;
    connection.handshake().unfit().map_or(Ok(()), Err)
}

/// Asks what the node is, for as long as it answers.
fn ask(
    node: &NodeConfig,
    connection: &mut BlockingConnection,
    deadline: Instant,
    report: &mut NodeReport,
) -> Result<(), NodeError> {
    if let Address::Tcp { host: Host::Name(name), .. } = node.address() {
        resolve_within(time(deadline)?, name)?;
    }
    report.reached = Reached::Address;
    let socket = socket(node, deadline)?;
    report.reached = Reached::Port;
    report.tls = connection.connect_without_handshake(socket, node)?;
    report.reached = Reached::Channel;
    let mut questions = BytesMut::new();
    let logs_in = connection.handshake().log_in_again(&mut questions);
    node_query::ask(&mut questions);
    connection.send(|out| out.extend_from_slice(&questions))?;
    if logs_in {
        connection.reply(|_| ())?;
    }
    connection.reply(|reply| node_query::info(reply, report))?;
    report.reached = Reached::Server;
    connection.reply(|reply| node_query::appendfsync(reply, report))?;
    measure(connection, report);
    Ok(())
}

/// Says who answered the second time, and what a locker that begins now would make of it.
fn identify(report: &mut NodeReport, identity: &Identity, config: &Config) {
    report.replication_id.clone_from(&identity.replication_id);
    report.run_ids.extend(identity.run_id.clone());
    report.run_ids.dedup();
    let now = clock::now();
    let mut restarts = Restarts::new(config.restart_guard, now);
    restarts.connected(now, identity);
    let left_within = if restarts.fails_over() { LEFT_WITHIN } else { Duration::ZERO };
    report.stays_away = restarts.stays_away(now, config.longest() + left_within);
}

/// Takes a lock that nobody else wants, and tries on it what else locks take.
fn lock(
    connection: &mut BlockingConnection,
    key: &[u8],
    prefix: &[u8],
    follows_redirects: bool,
    report: &mut NodeReport,
) -> Result<(), NodeError> {
    connection.send(|out| node_query::lock(out, key))?;
    let locked = connection.reply(node_query::tried)?;
    // What may be written and not be read is of no use.
    let lacks = if locked.is_ok() { "%R~" } else { "~" };
    let keys = format!("{lacks}{}*", prefix.escape_ascii());
    node_query::record_probe(report, Permission::Set, (prefix, &keys), &locked);
    let rights = connection
        .send(|out| node_query::probe_permissions(out, key, prefix, report, follows_redirects))?;
    for right in rights {
        let Ok(tried) = connection.reply(node_query::tried) else {
            break; // It may be a proxy that does not know it, and locks get along without.
        };
        node_query::record_probe(report, right, (prefix, &keys), &tried);
    }
    match locked {
        // The user may have the right to the keys of locks all the same.
        Err(error) if ServerError::told(&error) == Some(ServerError::KeyDenied) => Ok(()),
        locked => locked,
    }
}

/// As many round trips as there is time for, up to ten. The shortest says most of the clock.
fn measure(connection: &mut BlockingConnection, report: &mut NodeReport) {
    let mut trip = || {
        let (sent_at, started) = (SystemTime::now(), Instant::now());
        connection.send(node_query::ask_time)?;
        let time = connection.reply(node_query::time)?;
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
