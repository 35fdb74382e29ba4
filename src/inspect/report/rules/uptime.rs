//! The rule for an uptime that cannot be that of the server's process.

use std::time::Duration;

use super::{Config, DAY, Finding, Kind, NodeReport, RestartGuard, Severity, finding};

/// Reports a false uptime. It is a warning if the [`RestartGuard`] promises to cover every restart.
pub(super) fn finding_for(node: &NodeReport, config: &Config) -> Option<Finding> {
    let what = if node.has_stuck_uptime {
        "the uptime does not advance"
    } else if predates_release(node)? {
        "the uptime is longer than this server version has existed"
    } else {
        return None;
    };
    let severity = match config.restart_guard {
        RestartGuard::Always | RestartGuard::TrustPersisted => Severity::Warning,
        RestartGuard::Off | RestartGuard::AfterChange | RestartGuard::AfterStart => {
            Severity::Remark
        }
    };
    Some(finding(
        severity,
        Kind::FalseUptime,
        what,
        "A new client cannot tell when the server has restarted, and can get a lock that is still held.",
        "Use fencing tokens, or independent nodes that report their own uptime.",
    ))
}

/// Returns whether the uptime dates the server's start before its release, if that is known.
fn predates_release(node: &NodeReport) -> Option<bool> {
    // Either clock may be wrong, so the later one counts.
    let ahead = node.clock.and_then(|clock| Duration::try_from_secs_f64(clock.ahead_secs).ok());
    let now = node.read_at?.saturating_add(ahead.unwrap_or_default());
    let server = node.server.as_deref().unwrap_or_default();
    let release = RELEASE_YEARS.iter().find(|(name, _)| server.starts_with(name));
    let year = release.map_or(FIRST_RELEASE_YEAR, |(_, year)| *year);
    Some(now.saturating_sub(node.uptime?) < DAY * 365 * (year - 1970))
}

/// The year in which each server or major version was first released.
const RELEASE_YEARS: [(&str, u32); 5] = [
    ("redis 5.", 2018),
    ("redis 6.", 2020),
    ("redis 7.", 2022),
    ("redis 8.", 2025),
    ("valkey ", 2024),
];

/// The year of the first release of Redis, which no compatible server precedes.
const FIRST_RELEASE_YEAR: u32 = 2009;
