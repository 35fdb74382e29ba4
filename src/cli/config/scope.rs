//! The settings that each subcommand uses.
//!
//! The environment may be shared with other programs, so an unused variable must not be an error.

use crate::Settings;

/// The purpose for which a subcommand loads its settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// `run`, `acquire` and `hold`, which take a lock.
    Acquire,
    /// `extend` and `release`, which act on a lock that is already held.
    Held,
    /// `status` and `watch`, which only read keys.
    Observe,
    /// `config` and `check`, which report on all settings.
    Diagnose,
}

impl Scope {
    /// Returns `true` if the setting `key` is passed to the library.
    pub(super) fn uses(self, key: &str) -> bool {
        !self.clear_unused(&mut Settings::default()).contains(&key)
    }

    /// Unsets the unused settings, so that the library cannot reject them, and returns their keys.
    pub(super) fn clear_unused(self, settings: &mut Settings) -> Vec<&'static str> {
        let mut keys = Vec::new();
        macro_rules! clear {
            ($($key:ident),+) => {$(
                settings.$key = None;
                keys.push(stringify!($key));
            )+};
        }
        // A file may be shared with a service, but each subcommand decides how long its lock lasts.
        clear!(keep_alive, lease_cache);
        if matches!(self, Self::Held | Self::Observe) {
            clear!(hand_overs, retry_grows, retry_max, retry_min, timeout);
        }
        if self == Self::Observe {
            clear!(counter_ttl, drift_constant, drift_ppm, fencing, label, linger, node_timeout);
            clear!(repair, restart_guard, spin, ttl, ttl_max);
        }
        keys
    }
}
