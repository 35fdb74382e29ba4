//! Nodes that may have forgotten what they granted: those that were restarted a short while ago.
//!
//! The page of the algorithm asks that a node which crashed stay away until every lock that was live then has expired
//! ("delayed restart"). Servers do not do that, so we do it for them: a node whose process is younger than the
//! longest ttl is asked for no new lock. What it holds is extended and released all the same.
//!
//! A node's age is by our own clock, from what it said of its uptime when it first answered. It speaks of whole
//! seconds of its wall clock, so one of them is not believed; and nothing is, where it claims to be older than the
//! time since another process answered in its place. A server without a `run_id` is known by its age alone.
//!
//! A node that fails over from one server to another has forgotten what was not copied, however old the process is that
//! answers then: there the age is what its clients have noted of it (`wire/failover/marker.rs`).

use std::time::Duration;

use crate::{
    config::RestartGuard,
    redlock::wire::{failover::marker::Marker, handshake::Identity},
    types::time::Time,
};

/// One node's restarts, as far as they can be seen.
#[derive(Debug)]
pub struct Restarts {
    guard: RestartGuard,
    /// Whether the node fails over from one server to another.
    fails_over: bool,
    /// Whether a process has said who it is, or for how long it has been up.
    met: bool,
    run_id: Option<Box<str>>,
    /// When that process last answered.
    heard: Time,
    /// How often another process answered than before.
    seen: u64,
    /// How old the process was at the least, and when.
    age: Option<(Duration, Time)>,
}

impl Restarts {
    pub fn new(guard: RestartGuard, now: Time) -> Self {
        Self { guard, fails_over: false, met: false, run_id: None, heard: now, seen: 0, age: None }
    }

    /// Creates the state of a master that took over `age` before `now`.
    pub fn after_failover(guard: RestartGuard, age: Duration, now: Time) -> Self {
        Self { fails_over: true, age: Some((age, now)), ..Self::new(guard, now) }
    }

    pub fn fails_over(&self) -> bool {
        self.fails_over
    }

    /// How often another process answered than before.
    pub fn seen(&self) -> u64 {
        self.seen
    }

    pub fn heard(&mut self, now: Time) {
        self.heard = now;
    }

    /// A new connection's first words. Says whether another process answers than before, for sure.
    pub fn connected(&mut self, now: Time, identity: &Identity) -> bool {
        if let Some(marker) = &identity.marker {
            return self.led_by(now, marker);
        }
        if !identity.is_told() {
            return false; // It may not say, and is believed.
        }
        let uptime = Duration::from_secs(identity.uptime_secs.unwrap_or(0));
        let mut age = uptime.saturating_sub(PRECISION);
        let silence = now.since(self.heard);
        let changed = match (&self.run_id, &identity.run_id) {
            (Some(known), Some(run_id)) => known != run_id,
            // Without a name it may be another one if it may not have been up when the one before was last heard.
            _ => self.met && age < silence,
        };
        if self.met && !changed {
            if self.run_id.is_none() {
                self.run_id.clone_from(&identity.run_id);
            }
            self.heard(now);
            return false;
        }
        self.met = true;
        if changed {
            self.seen += 1;
            if age > silence {
                age = Duration::ZERO;
            }
        }
        let forgetful = match self.guard {
            RestartGuard::Off => false,
            RestartGuard::AfterChange => self.seen > 0,
            RestartGuard::Always => true,
            RestartGuard::TrustPersisted => !identity.persisted,
        };
        self.age = forgetful.then_some((age, now));
        let is_named = self.run_id.is_some() && identity.run_id.is_some();
        self.run_id.clone_from(&identity.run_id);
        self.heard(now);
        changed && (is_named || uptime + PRECISION < silence)
    }

    /// The same of a node that fails over.
    fn led_by(&mut self, now: Time, marker: &Marker) -> bool {
        self.heard(now);
        self.met = true;
        let was_led = std::mem::replace(&mut self.fails_over, true);
        let known = self.run_id.replace(marker.run.clone());
        let is_same = |known: &str| match was_led {
            true => *known == *marker.run,
            false => marker.is_of(known),
        };
        let changed = known.as_deref().is_some_and(|known| !is_same(known));
        if was_led && known.is_some() && !changed {
            return false;
        }
        // A renamed run is not counted as a restart, but its marker still decides the quarantine.
        let restarted = changed && !known.is_some_and(|known| marker.is_renamed_from(&known));
        self.seen += u64::from(restarted);
        let forgetful = match self.guard {
            RestartGuard::Off => false,
            RestartGuard::AfterChange => marker.is_heir || changed,
            // No file has what was not copied.
            RestartGuard::Always | RestartGuard::TrustPersisted => true,
        };
        self.age = forgetful.then_some((marker.age, now));
        restarted
    }

    /// Whether it was ever to stay away for some time.
    pub fn is_held_back(&self) -> bool {
        self.age.is_some()
    }

    /// How long it is still to stay away, where a lock may live for `longest`.
    pub fn stays_away(&self, now: Time, longest: Duration) -> Option<Duration> {
        let (age, then) = self.age?;
        let left = longest.checked_sub(age)?.checked_sub(now.since(then))?;
        (!left.is_zero()).then_some(left)
    }
}

/// For how long a client may use a master at most when its sentinels name another one. So long it may still be given locks, of
/// which the next one knows nothing.
pub const LEFT_WITHIN: Duration = Duration::from_secs(5);

/// Of uptimes: whole seconds of a clock, less whole seconds of a clock.
const PRECISION: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn at(at: u64) -> Time {
        Time::from_nanos(0).after(secs(at))
    }

    fn identity(run_id: &str, uptime: u64) -> Identity {
        Identity { run_id: Some(run_id.into()), uptime_secs: Some(uptime), ..Identity::default() }
    }

    fn watched(guard: RestartGuard) -> Restarts {
        Restarts::new(guard, at(0))
    }

    #[test]
    fn a_fresh_cluster_starts_at_once_unless_told_otherwise() {
        let mut node = watched(RestartGuard::AfterChange);
        node.connected(at(0), &identity("a", 0));
        assert_eq!((node.seen(), node.stays_away(at(0), secs(10))), (0, None));
        let mut node = watched(RestartGuard::Always);
        node.connected(at(0), &identity("a", 0));
        assert_eq!(node.stays_away(at(0), secs(10)), Some(secs(10)));
        assert_eq!(node.stays_away(at(9), secs(10)), Some(secs(1)));
        assert_eq!(node.stays_away(at(10), secs(10)), None);
    }

    #[test]
    fn another_process_stays_away_until_every_lock_of_the_one_before_is_over() {
        let mut node = watched(RestartGuard::AfterChange);
        node.connected(at(0), &identity("a", 1000));
        node.heard(at(50));
        node.connected(at(60), &identity("b", 4));
        assert_eq!(node.seen(), 1);
        // Four seconds may be three.
        assert_eq!(node.stays_away(at(60), secs(10)), Some(secs(7)));
        assert_eq!(node.stays_away(at(67), secs(10)), None);
        // Another connection to the same process makes it no younger and no older.
        node.connected(at(61), &identity("b", 900));
        assert_eq!(node.seen(), 1);
        assert_eq!(node.stays_away(at(61), secs(10)), Some(secs(6)));
        // A longer ttl than was known of before counts from then on.
        assert_eq!(node.stays_away(at(67), secs(20)), Some(secs(10)));
    }

    /// It speaks of whole seconds: what may be another process is kept away, and what is not surely one may still run
    /// what it was sent before.
    #[test]
    fn a_young_process_without_a_name_is_not_surely_another() {
        let unnamed = |uptime| Identity { run_id: None, ..identity("", uptime) };
        let millis = |millis| Time::from_nanos(0).after(Duration::from_millis(millis));
        let mut node = watched(RestartGuard::AfterChange);
        node.connected(millis(1000), &unnamed(1));
        assert!(!node.connected(millis(2100), &unnamed(2)));
        assert!(node.stays_away(millis(2100), secs(10)).is_some());
        assert!(!node.connected(millis(6100), &unnamed(3)), "it may have begun with the silence");
        assert!(node.connected(millis(12_000), &unnamed(3)), "it is younger than the silence");
        // A name tells nothing where the one before had none.
        let mut node = watched(RestartGuard::AfterChange);
        node.connected(millis(1000), &unnamed(1));
        assert!(!node.connected(millis(2100), &identity("b", 2)));
    }

    #[test]
    fn an_uptime_that_cannot_be_true_is_not_believed() {
        let mut node = watched(RestartGuard::AfterChange);
        node.connected(at(0), &identity("a", 1000));
        node.heard(at(50));
        // The one before it has answered ten seconds ago.
        node.connected(at(60), &identity("b", 30));
        assert_eq!(node.stays_away(at(60), secs(10)), Some(secs(10)));
        // This one may have begun right after that.
        node.connected(at(70), &identity("c", 11));
        assert_eq!(node.stays_away(at(70), secs(15)), Some(secs(5)));
    }

    #[test]
    fn without_a_name_a_process_is_known_by_its_age() {
        let said = |uptime| Identity { uptime_secs: Some(uptime), ..Identity::default() };
        let mut node = watched(RestartGuard::AfterChange);
        assert!(!node.connected(at(0), &said(1000)));
        node.heard(at(50));
        assert!(!node.connected(at(60), &said(1060)));
        node.heard(at(70));
        // It would have been up when the other was last heard.
        assert!(!node.connected(at(80), &said(11)));
        assert!(node.connected(at(90), &said(5)));
        assert_eq!((node.seen(), node.stays_away(at(90), secs(10))), (1, Some(secs(6))));
        assert_eq!(node.stays_away(at(96), secs(10)), None);
    }

    #[test]
    fn who_does_not_say_is_believed() {
        let mut node = watched(RestartGuard::Always);
        node.connected(at(0), &Identity::default());
        assert_eq!(node.stays_away(at(0), secs(10)), None);
    }

    fn marker(run: &str, age: u64, is_heir: bool) -> Identity {
        let marker = Marker { run: run.into(), age: secs(age), is_heir };
        // A promoted replica has been up for long.
        Identity { marker: Some(marker), ..identity("a", 1000) }
    }

    #[test]
    fn a_promoted_server_is_as_old_as_its_clients_have_noted() {
        let mut node = watched(RestartGuard::AfterChange);
        assert!(!node.connected(at(0), &marker("a", 500, false)));
        assert_eq!(node.stays_away(at(0), secs(10)), None);
        assert!(node.connected(at(10), &marker("b", 3, true)));
        assert_eq!((node.seen(), node.stays_away(at(10), secs(10))), (1, Some(secs(7))));
        // Another connection to the same run changes nothing, and the first server may come back.
        assert!(!node.connected(at(12), &marker("b", 5, true)));
        assert_eq!(node.stays_away(at(12), secs(10)), Some(secs(5)));
        assert!(node.connected(at(20), &marker("a2", 0, true)));
        assert_eq!(node.stays_away(at(20), secs(10)), Some(secs(10)));
    }

    #[test]
    fn who_was_met_before_it_was_a_master_is_the_same() {
        let (process, heir) = ("a".repeat(40), "a".repeat(20) + &"b".repeat(20));
        for (is_heir, away) in [(false, None), (true, Some(secs(7)))] {
            let mut node = watched(RestartGuard::AfterChange);
            node.connected(at(0), &identity(&process, 1000));
            assert!(!node.connected(at(1), &marker(&heir, 3, is_heir)));
            assert_eq!((node.seen(), node.stays_away(at(1), secs(10))), (0, away));
            assert!(node.connected(at(2), &marker(&"c".repeat(40), 0, is_heir)));
        }
    }

    #[test]
    fn who_comes_after_a_failover_learns_of_it_from_the_marker() {
        let away = |guard, is_heir| {
            let mut node = watched(guard);
            node.connected(at(0), &marker("b", 4, is_heir));
            node.stays_away(at(0), secs(10)).map(|left| left.as_secs())
        };
        assert_eq!([false, true].map(|it| away(RestartGuard::Off, it)), [None; 2]);
        assert_eq!([false, true].map(|it| away(RestartGuard::AfterChange, it)), [None, Some(6)]);
        for guard in [RestartGuard::Always, RestartGuard::TrustPersisted] {
            assert_eq!([false, true].map(|it| away(guard, it)), [Some(6); 2]);
        }
    }

    #[test]
    fn off_is_off() {
        let mut node = watched(RestartGuard::Off);
        node.connected(at(0), &identity("a", 0));
        node.connected(at(1), &identity("b", 0));
        assert_eq!((node.seen(), node.stays_away(at(1), secs(10))), (1, None));
    }

    #[test]
    fn a_node_that_keeps_its_keys_is_trusted_where_that_is_asked_for() {
        let mut node = watched(RestartGuard::TrustPersisted);
        node.connected(at(0), &Identity { persisted: true, ..identity("a", 0) });
        assert_eq!(node.stays_away(at(0), secs(10)), None);
        node.connected(at(1), &identity("b", 0));
        assert_eq!(node.stays_away(at(1), secs(10)), Some(secs(10)));
    }
}
