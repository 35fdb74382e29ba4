//! Reads what a server's uptime shows: when it has started, and whether that quarantines it.
//!
//! Nothing is written, so the quarantine after a failover, which needs a marker, is not seen.

use std::time::{Duration, SystemTime};

use crate::{
    config::{Config, NodeConfig},
    io::driver::{blocking::BlockingConnection, clock},
    redlock::{
        rules::Restarts,
        wire::{notification, uptime},
    },
};

/// The start of a server's process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Start {
    /// The Unix time in seconds, by the server's clock if it reports that.
    pub(crate) second: u64,
    pub(crate) uptime: Duration,
    /// The time for which a new locker would not let the server vote.
    pub(crate) quarantine: Option<Duration>,
}

/// Returns the start of the connected server, unless its uptime is unknown or stands still.
pub(super) fn read(
    connection: &mut BlockingConnection,
    node: &NodeConfig,
    config: &Config,
) -> Option<Start> {
    if has_stuck_uptime(connection, config)? {
        return None;
    }
    let identity = &connection.handshake().capabilities().identity;
    let reading = identity.uptime()?;
    let server_time = match reading.clock_micros {
        Some(micros) => Duration::from_micros(micros),
        None => SystemTime::UNIX_EPOCH.elapsed().ok()?,
    };
    let now = clock::now();
    let mut restarts = Restarts::new(config.restart_guard_of(node), now);
    restarts.record_handshake(now, identity);
    Some(Start {
        second: server_time.as_secs().saturating_sub(reading.secs),
        uptime: Duration::from_secs(reading.secs),
        quarantine: restarts.quarantine_remaining(now, config.max_lock_lifetime()),
    })
}

/// Returns `true` if the server seems new, but a locker has recorded that its uptime stands still.
/// Returns `None` if the connection fails.
pub(super) fn has_stuck_uptime(
    connection: &mut BlockingConnection,
    config: &Config,
) -> Option<bool> {
    let identity = &connection.handshake().capabilities().identity;
    let is_new = identity.uptime_secs.is_some_and(|secs| secs <= uptime::YOUTH.as_secs());
    if !is_new {
        return Some(false);
    }
    let record = uptime::record_key(&config.key_prefix);
    connection.send(|out| notification::encode_pttl(out, &record)).ok()?;
    Some(connection.reply(uptime::has_record).ok()?.unwrap_or(false))
}
