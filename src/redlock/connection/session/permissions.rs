//! Enforcement of the permission table on an open connection.
//!
//! The handshake probes the permissions first. The session probes again after a refused lock, a
//! denied command or a login, so an ACL change takes effect without a reconnect.

use super::{Session, expected::Asked};
use crate::{
    error::NodeError,
    redlock::wire::{
        acl::Permission,
        command::{By, Verb},
        kind::Kind,
        resp::encode,
    },
    types::time::Time,
};

impl Session {
    /// Returns an error if the user lacks a permission that this kind of lock needs.
    pub fn check_permissions(
        &mut self,
        now: Time,
        kind: Kind,
        verb: Verb,
    ) -> Result<(), NodeError> {
        match self.connection.handshake().denied().refusal(kind, verb) {
            Some(error) if self.is_ready() => {
                self.refresh_permissions(now);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Returns the permissions that the probes found missing.
    pub fn denied_permissions(&self) -> impl Iterator<Item = Permission> {
        self.connection.handshake().denied().iter()
    }

    /// Probes the permissions unless a probe is already in flight.
    pub(super) fn refresh_permissions(&mut self, now: Time) {
        if self.pending_probes == 0 {
            self.probe_permissions(now);
        }
    }

    /// Sends a probe for each permission that only some kinds of lock need.
    pub(super) fn probe_permissions(&mut self, now: Time) {
        if !self.accepts_optional_commands() {
            return;
        }
        let deadline = now.after(self.connect_timeout);
        for permission in Permission::kind_specific() {
            let Some(key) = self.connection.handshake().probe_key(permission).map(<[u8]>::to_vec)
            else {
                continue;
            };
            self.pending_probes += 1;
            self.expect(Asked::Permission(permission), By::Digest, deadline, |out| {
                encode::command(out, &permission.probe(&key));
            });
        }
    }

    /// Applies the reply to a permission probe. `is_denied` is `None` if it was inconclusive.
    pub(super) fn record_probe(&mut self, permission: Permission, is_denied: Option<bool>) {
        self.pending_probes -= 1;
        if let Some(is_denied) = is_denied {
            self.connection.handshake_mut().set_denied(permission, is_denied);
        }
    }
}
