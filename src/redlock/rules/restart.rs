//! Detection of restarts and failovers, after which a node may have lost the locks that it granted.
//!
//! Redlock requires a crashed node to stay unavailable until every lock that existed at the crash
//! has expired ("delayed restart"). Servers do not do this themselves, so the client quarantines
//! them: it requests no new lock from a node whose process is younger than the longest TTL. Locks
//! that the node still holds are extended and released as usual.
//!
//! The age of a process is the uptime that it reported in its first handshake, plus the time since
//! then on the client's clock. The reported uptime is not fully trusted:
//!
//! - It is measured in whole seconds of the server's wall clock, so one second is subtracted.
//! - If it implies that the process was already running when its predecessor last replied, the age
//!   is taken to be zero.
//!
//! A new process is recognised by its `run_id`, or else by its replication ID or its uptime.
//!
//! After a failover, the new master lacks the locks that were not replicated, however long its
//! process has been running. The age of such a master comes from the failover marker that clients
//! store on it (see `wire/failover/marker.rs`). That includes a plain node whose address moves to
//! a promoted replica.

use std::time::Duration;

use super::Age;
use crate::{
    config::RestartGuard,
    redlock::wire::{
        failover::{marker::Marker, replication::Replication},
        handshake::Identity,
    },
    types::Time,
};

/// A tracker of one node's restarts and failovers. It also knows how long ago the current server
/// started or became the master.
#[derive(Debug, Default)]
pub struct Restarts {
    guard: RestartGuard,
    /// Whether the node's master can be replaced by a failover, as with Sentinel or a cluster.
    fails_over: bool,
    /// Whether any handshake has reported data that can reveal a later restart. This can be a run
    /// ID, an uptime, or the failover marker.
    is_identified: bool,
    /// The `run_id` of the current server process. For a node that can fail over, this is instead
    /// an ID for the server's current period as master. That ID is read from the failover marker.
    run_id: Option<Box<str>>,
    /// The replication IDs of a plain node's last master. `None` before the first handshake with
    /// a master, unless the node has led to a replica.
    replication: Option<Replication>,
    /// Time of the node's latest reply as a master.
    last_reply_at: Time,
    /// Number of restarts and failovers observed, including restarts that are only suspected.
    count: u64,
    /// The server's age, or `None` if it needs no quarantine, so that it may grant locks even right
    /// after a start.
    age: Option<Age>,
    /// The age that the latest handshake has reported, whatever the guard.
    reported_age: Option<Age>,
}

impl Restarts {
    pub fn new(guard: RestartGuard, now: Time) -> Self {
        Self { guard, last_reply_at: now, ..Self::default() }
    }

    /// Creates the state for a server that became the master in a failover, `age` before `now`.
    pub fn after_failover(guard: RestartGuard, age: Duration, now: Time) -> Self {
        Self::with_age(guard, Age::new(age, now), now)
    }

    /// Creates the state for a master of this `age`, in a node that can fail over.
    pub(crate) fn with_age(guard: RestartGuard, age: Age, now: Time) -> Self {
        Self { fails_over: true, age: Some(age), ..Self::new(guard, now) }
    }

    /// Returns `true` if the node's master is known to be replaceable by a failover. A node's
    /// handshake reveals this.
    pub fn fails_over(&self) -> bool {
        self.fails_over
    }

    /// Returns the number of restarts and failovers observed on this node. For a server without a
    /// run ID, this includes restarts that its uptime only suggests.
    pub fn restart_count(&self) -> u64 {
        self.count
    }

    /// Records that the node replied at `now`.
    pub fn record_reply(&mut self, now: Time) {
        self.last_reply_at = self.last_reply_at.max(now);
    }

    /// Records the run ID, uptime or failover information that the server reported in the handshake
    /// of a new connection.
    ///
    /// Returns `true` only if the server has certainly restarted or been replaced.
    ///
    /// If a restart is merely suspected, the server is quarantined as after a restart, but the
    /// result is `false`. The server may still be the old process, which may still run commands
    /// from the previous connection.
    pub fn record_handshake(&mut self, now: Time, identity: &Identity) -> bool {
        self.reported_age = Age::reported_by(identity, now);
        if let Some(marker) = &identity.marker {
            return self.record_marker(now, marker, identity);
        }
        if identity.replication.is_replica {
            // A replica grants nothing, and its promotion leads to another handshake.
            let hides_failback = |it: &Replication| it.id().is_none() || it.sole_id().is_some();
            if self.replication.as_ref().is_none_or(hides_failback) {
                self.replication = Some(identity.replication.clone());
            }
            return false;
        }
        let known = self.replication.replace(identity.replication.clone());
        let is_replaced = known.as_ref().is_some_and(|known| identity.replication.replaces(known));
        let is_promoted = known.is_some_and(|known| identity.replication.is_promoted_since(&known));
        let is_new_master = is_promoted || is_replaced;
        if !identity.can_detect_restart() && !is_new_master && identity.promotion_age.is_none() {
            // Restarts of this server cannot be detected, so it is trusted.
            return false;
        }
        let uptime = Duration::from_secs(identity.uptime_secs.unwrap_or(0));
        let unknown = Age::new(Duration::ZERO, now);
        let mut age = identity.uptime().map_or(unknown, |uptime| Age::of_process(uptime, now));
        let silence = now.since(self.last_reply_at);
        self.record_reply(now);
        let changed = match (&self.run_id, &identity.run_id) {
            (Some(known), Some(run_id)) => known != run_id,
            _ if is_replaced => true,
            // Without a run ID on both sides, assume a restart if the process may have started
            // after the node's latest reply.
            _ => self.is_identified && uptime.saturating_sub(UPTIME_PRECISION) < silence,
        };
        if self.is_identified && !changed && !is_promoted {
            if self.run_id.is_none() {
                self.run_id.clone_from(&identity.run_id);
            }
            return false;
        }
        self.is_identified = true;
        // Without a marker, only a promotion that this client has noticed can be given a time.
        let promotion_age =
            identity.promotion_age.or_else(|| is_promoted.then_some(Duration::ZERO));
        age = promotion_age.map_or(age, |it| Age::new(it, now));
        if changed || is_promoted {
            self.count += 1;
            // The server cannot have been the master when its predecessor last replied as one, so
            // such an age is wrong. A demotion is noticed a little late.
            let slack = promotion_age.map_or(Duration::ZERO, |_| ROLE_VALIDITY);
            age.min = if age.min > silence + slack { Duration::ZERO } else { age.min.min(silence) };
        }
        let needs_quarantine = match self.guard {
            RestartGuard::Off => false,
            RestartGuard::AfterChange | RestartGuard::AfterStart => self.count > 0,
            RestartGuard::Always => true,
            RestartGuard::TrustPersisted => !identity.persisted || promotion_age.is_some(),
        };
        self.age = if needs_quarantine { Some(age) } else { self.startup(now, identity) };
        let has_both_run_ids = self.run_id.is_some() && identity.run_id.is_some();
        self.run_id.clone_from(&identity.run_id);
        changed && (has_both_run_ids || uptime + UPTIME_PRECISION < silence)
    }

    /// Records the failover marker that a handshake read. Returns `true` if the master has
    /// restarted or been replaced.
    fn record_marker(&mut self, now: Time, marker: &Marker, identity: &Identity) -> bool {
        self.record_reply(now);
        self.is_identified = true;
        let had_marker = std::mem::replace(&mut self.fails_over, true);
        let known = self.run_id.replace(marker.run.clone());
        let is_same = |known: &str| match had_marker {
            true => *known == *marker.run,
            false => marker.belongs_to(known),
        };
        let changed = known.as_deref().is_some_and(|known| !is_same(known));
        if had_marker && known.is_some() && !changed {
            return false;
        }
        // A renamed run is not counted as a restart, but its marker still decides the quarantine.
        let restarted = changed && !known.is_some_and(|known| marker.is_renamed_from(&known));
        self.count += u64::from(restarted);
        let needs_quarantine = match self.guard {
            RestartGuard::Off => false,
            RestartGuard::AfterChange | RestartGuard::AfterStart => marker.is_successor || changed,
            // An append-only file cannot restore writes that were never replicated.
            RestartGuard::Always | RestartGuard::TrustPersisted => true,
        };
        let age = Age::new(marker.age, now);
        self.age = if needs_quarantine { Some(age) } else { self.startup(now, identity) };
        restarted
    }

    /// Returns the age of a server whose start this client has not seen, if it needs a quarantine.
    fn startup(&self, now: Time, identity: &Identity) -> Option<Age> {
        if self.guard != RestartGuard::AfterStart {
            return None;
        }
        let marked = identity.marker.as_ref().map(|marker| marker.age);
        Age::at_startup(identity, marked, now)
    }

    /// Returns the restart guard of the node.
    pub fn guard(&self) -> RestartGuard {
        self.guard
    }

    /// Turns off the start-up quarantine, unless the guard is a stricter one.
    pub fn skip_startup(&mut self) {
        self.guard = self.guard.without_startup();
    }

    /// Returns `true` if the server is subject only to a start-up quarantine.
    pub fn is_starting(&self) -> bool {
        self.age.is_some_and(|age| age.is_at_startup())
    }

    /// Returns `true` if the time of the server's first write could shorten its quarantine.
    pub fn awaits_writes(&self) -> bool {
        self.age.is_some_and(|age| age.awaits_writes())
    }

    /// Records that the server has accepted writes for the time `writable_for` before `now`.
    pub fn record_writable(&mut self, now: Time, writable_for: Duration) {
        if let Some(age) = &mut self.age {
            age.record_writable(now, writable_for);
        }
    }

    /// Ends the server's start-up quarantine, if it has one.
    pub fn end_startup(&mut self) {
        self.age.take_if(|age| age.is_at_startup());
    }

    /// Returns `true` if the server has reported that it has been the master for less than `time`.
    pub fn is_younger(&self, now: Time, time: Duration) -> bool {
        self.reported_age.is_some_and(|age| age.at(now) < time)
    }

    /// Returns `true` if the server's quarantine may have begun within `time` before `now`.
    pub fn has_started_within(&self, now: Time, time: Duration) -> bool {
        self.age.is_some_and(|age| age.at(now) < time)
    }

    /// Returns `true` if the server is quarantined at `now` for a TTL that is long enough.
    #[inline]
    pub fn may_be_quarantined(&self, now: Time) -> bool {
        self.age.as_ref().is_some_and(|age| !age.is_past_limit(now))
    }

    /// Returns the time left in the node's quarantine, or `None` if it is not quarantined.
    ///
    /// `longest` is how long a lock that the node has lost can stay valid.
    pub fn quarantine_remaining(&self, now: Time, longest: Duration) -> Option<Duration> {
        self.age?.remaining(now, longest)
    }
}

/// Returns `true` if a quarantine of this `age` was started a moment ago by a client's arrival. The
/// server has been the master for at most `bound`, which would otherwise have dated it.
pub fn is_dated_on_arrival(age: Duration, bound: Option<Duration>) -> bool {
    age <= ARRIVAL_WINDOW && bound.is_none_or(|bound| bound > age + UPTIME_PRECISION * 2)
}

/// The time within which clients count as having arrived together.
const ARRIVAL_WINDOW: Duration = Duration::from_secs(5);

/// The longest time for which a client may keep using a master after its sentinels or its cluster
/// have named another one.
///
/// During this time the old master can still grant locks that the new master does not know about.
pub const STALE_MASTER_WINDOW: Duration = Duration::from_secs(5);

/// How long a check of a replicated server's role remains valid. A failover goes unnoticed only if
/// a master is replaced, resynchronized and promoted again within this time, plus the time for which
/// a command to a plain node is on its way.
pub const ROLE_VALIDITY: Duration = Duration::from_millis(500);

/// The amount to subtract from a server's reported uptime. The uptime can be up to one second too
/// high, because it is the difference of two whole-second timestamps.
pub const UPTIME_PRECISION: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    fn identity(run_id: &str, uptime: u64) -> Identity {
        Identity {
            run_id: Some(run_id.into()),
            uptime_secs: Some(uptime),
            clock_micros: Some(0),
            ..Identity::default()
        }
    }

    fn tracker(guard: RestartGuard) -> Restarts {
        Restarts::new(guard, at(0))
    }

    /// Returns the seconds of restart quarantine that remain at second `now`, if locks live for up
    /// to ten seconds.
    fn remaining(node: &Restarts, now: u64) -> Option<u64> {
        let left = node.quarantine_remaining(at(now), secs(10))?;
        assert_eq!(left.subsec_nanos(), 0);
        Some(left.as_secs())
    }

    #[test]
    fn new_node_is_quarantined_only_if_configured() {
        let mut node = tracker(RestartGuard::AfterChange);
        node.record_handshake(at(0), &identity("a", 0));
        assert_eq!((node.restart_count(), remaining(&node, 0)), (0, None));
        let mut node = tracker(RestartGuard::Always);
        node.record_handshake(at(0), &identity("a", 0));
        // The TTL counts from the end of the server's first second.
        assert_eq!(remaining(&node, 0), Some(11));
        assert_eq!(remaining(&node, 10), Some(1));
        assert_eq!(remaining(&node, 11), None);
    }

    #[test]
    fn restarted_node_is_quarantined_until_old_locks_expire() {
        let mut node = tracker(RestartGuard::AfterChange);
        node.record_handshake(at(0), &identity("a", 1000));
        node.record_reply(at(50));
        node.record_handshake(at(60), &identity("b", 4));
        assert_eq!(node.restart_count(), 1);
        // A reported uptime of four seconds guarantees only three.
        assert_eq!(remaining(&node, 60), Some(7));
        assert_eq!(remaining(&node, 67), None);
        // Reconnecting to the same process does not change its age.
        node.record_handshake(at(61), &identity("b", 900));
        assert_eq!(node.restart_count(), 1);
        assert_eq!(remaining(&node, 61), Some(6));
        // If the longest TTL grows, the quarantine grows with it.
        assert_eq!(node.quarantine_remaining(at(67), secs(20)), Some(secs(10)));
    }

    /// Uptimes are whole seconds, so they cannot always show whether a server has restarted. In
    /// such a case, the node is quarantined, as after a restart. But `record_handshake` returns
    /// `false`, because the old process may still run commands that it received earlier.
    #[test]
    fn uncertain_restart_is_quarantined_but_not_reported() {
        let unnamed = |uptime| Identity { run_id: None, ..identity("", uptime) };
        let millis = |millis| Time::from_nanos(0).after(Duration::from_millis(millis));
        let mut node = tracker(RestartGuard::AfterChange);
        node.record_handshake(millis(1000), &unnamed(1));
        assert!(!node.record_handshake(millis(2100), &unnamed(2)));
        assert!(node.quarantine_remaining(millis(2100), secs(10)).is_some());
        assert!(
            !node.record_handshake(millis(6100), &unnamed(3)),
            "may have started by the latest reply"
        );
        assert!(
            node.record_handshake(millis(12_000), &unnamed(3)),
            "started after the latest reply"
        );
        // A run ID proves no restart if the previous handshake reported none.
        let mut node = tracker(RestartGuard::AfterChange);
        node.record_handshake(millis(1000), &unnamed(1));
        assert!(!node.record_handshake(millis(2100), &identity("b", 2)));
    }

    #[test]
    fn impossible_uptime_counts_as_zero() {
        let mut node = tracker(RestartGuard::AfterChange);
        node.record_handshake(at(0), &identity("a", 1000));
        node.record_reply(at(50));
        // The previous process replied ten seconds ago, so an uptime of 30 seconds is impossible.
        node.record_handshake(at(60), &identity("b", 30));
        assert_eq!(remaining(&node, 60), Some(10));
        // This process may have started right after the previous reply, so its uptime is plausible.
        node.record_handshake(at(70), &identity("c", 11));
        assert_eq!(node.quarantine_remaining(at(70), secs(15)), Some(secs(5)));
    }

    #[test]
    fn restart_is_detected_by_uptime_without_a_run_id() {
        let with_uptime = |uptime| Identity { uptime_secs: Some(uptime), ..Identity::default() };
        let mut node = tracker(RestartGuard::AfterChange);
        assert!(!node.record_handshake(at(0), &with_uptime(1000)));
        node.record_reply(at(50));
        assert!(!node.record_handshake(at(60), &with_uptime(1060)));
        node.record_reply(at(70));
        // This process was already running at the latest reply, so it is the same one.
        assert!(!node.record_handshake(at(80), &with_uptime(11)));
        assert!(node.record_handshake(at(90), &with_uptime(5)));
        assert_eq!((node.restart_count(), remaining(&node, 90)), (1, Some(6)));
        assert_eq!(remaining(&node, 96), None);
    }

    #[test]
    fn server_without_identity_is_not_quarantined() {
        let mut node = tracker(RestartGuard::Always);
        node.record_handshake(at(0), &Identity::default());
        assert_eq!(remaining(&node, 0), None);
    }

    fn marker(run: &str, age: u64, is_successor: bool) -> Identity {
        let marker = Marker { run: run.into(), age: secs(age), is_successor, is_unflushed: false };
        // A promoted replica has a long uptime.
        Identity { marker: Some(marker), ..identity("a", 1000) }
    }

    #[test]
    fn promoted_server_takes_its_age_from_the_marker() {
        let mut node = tracker(RestartGuard::AfterChange);
        assert!(!node.record_handshake(at(0), &marker("a", 500, false)));
        assert_eq!(remaining(&node, 0), None);
        assert!(node.record_handshake(at(10), &marker("b", 3, true)));
        assert_eq!((node.restart_count(), remaining(&node, 10)), (1, Some(7)));
        // Reconnecting to the same run changes nothing. A failback to the first server starts a new
        // quarantine.
        assert!(!node.record_handshake(at(12), &marker("b", 5, true)));
        assert_eq!(remaining(&node, 12), Some(5));
        assert!(node.record_handshake(at(20), &marker("a2", 0, true)));
        assert_eq!(remaining(&node, 20), Some(10));
    }

    #[test]
    fn first_marker_of_a_known_process_is_not_a_restart() {
        let process = "a".repeat(40);
        let run = "a".repeat(20) + &"b".repeat(20);
        for (is_successor, quarantine) in [(false, None), (true, Some(7))] {
            let mut node = tracker(RestartGuard::AfterChange);
            node.record_handshake(at(0), &identity(&process, 1000));
            assert!(!node.record_handshake(at(1), &marker(&run, 3, is_successor)));
            assert_eq!((node.restart_count(), remaining(&node, 1)), (0, quarantine));
            assert!(node.record_handshake(at(2), &marker(&"c".repeat(40), 0, is_successor)));
        }
    }

    #[test]
    fn new_client_learns_of_a_failover_from_the_marker() {
        let quarantine = |guard, is_successor| {
            let mut node = tracker(guard);
            node.record_handshake(at(0), &marker("b", 4, is_successor));
            remaining(&node, 0)
        };
        assert_eq!([false, true].map(|it| quarantine(RestartGuard::Off, it)), [None; 2]);
        assert_eq!(
            [false, true].map(|it| quarantine(RestartGuard::AfterChange, it)),
            [None, Some(6)]
        );
        for guard in [RestartGuard::Always, RestartGuard::TrustPersisted] {
            assert_eq!([false, true].map(|it| quarantine(guard, it)), [Some(6); 2]);
        }
    }

    #[test]
    fn disabled_guard_counts_restarts_without_quarantine() {
        let mut node = tracker(RestartGuard::Off);
        node.record_handshake(at(0), &identity("a", 0));
        node.record_handshake(at(1), &identity("b", 0));
        assert_eq!((node.restart_count(), remaining(&node, 1)), (1, None));
    }

    #[test]
    fn trust_persisted_exempts_nodes_with_an_append_only_file() {
        let mut node = tracker(RestartGuard::TrustPersisted);
        node.record_handshake(at(0), &Identity { persisted: true, ..identity("a", 0) });
        assert_eq!(remaining(&node, 0), None);
        node.record_handshake(at(1), &identity("b", 0));
        assert_eq!(remaining(&node, 1), Some(11));
    }
}
