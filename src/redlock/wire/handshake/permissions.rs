//! The results of the handshake's permission probes, and the errors that follow from them.

use super::{Handshake, refusal::Refusal, steps::Step};
use crate::{
    error::NodeError,
    redlock::wire::{
        acl::{Denied, FAILOVER, LACKS, LOCKS, Permission, rules},
        server_error::ServerError,
    },
};

impl Handshake {
    /// Returns the permissions that the probes found missing.
    pub fn denied(&self) -> &Denied {
        &self.denied
    }

    /// Records the result of a probe that was sent after the handshake.
    pub fn set_denied(&mut self, permission: Permission, is_denied: bool) {
        self.denied.set(permission, is_denied);
    }

    /// Returns the key on which to probe `permission`, or `None` if the peer does not support that.
    pub fn probe_key(&self, permission: Permission) -> Option<&[u8]> {
        let is_skipped = self.skipped.iter().any(|step| step.permission() == Some(permission));
        self.config.nobodys_key.as_deref().filter(|_| !is_skipped)
    }

    /// Returns an error if no lock on this server could be extended and released.
    ///
    /// A denied probe key is not an error, because the user may have access to other keys.
    pub fn unusable_reason(&self) -> Option<NodeError> {
        let lacks = |permission| self.denied.contains(permission);
        let is_loaded = !lacks(Permission::ScriptLoad) && !self.skipped.contains(&Step::Load);
        if lacks(Permission::Eval) && (lacks(Permission::Evalsha) || !is_loaded) {
            let text = "runs no scripts for us (EVAL, EVALSHA): a lock could not be released";
            return Some(NodeError::Config(text.into()));
        }
        let refused: Vec<_> = self.denied.of(&LOCKS).map(Permission::command).collect();
        let what = match &refused[..] {
            [] if self.is_read_denied && self.is_write_allowed => {
                "read the keys that it may write".into()
            }
            [] => return None,
            refused => format!("use {} ({})", refused.join(", "), rules(self.denied.of(&LOCKS))),
        };
        let text = format!("the user may not {what}: a lock could not be kept or released");
        Some(NodeError::Auth(text.into()))
    }

    /// Returns a refusal if the error `text` from the marker script was caused by the ACL.
    pub(super) fn marker_denial(&self, text: &[u8]) -> Option<Refusal> {
        self.marker_error(text).map(Refusal::Node)
    }

    /// Names the missing permissions if the marker script failed because of the ACL.
    pub fn marker_error(&self, text: &[u8]) -> Option<NodeError> {
        let known = rules(self.denied.of(&LOCKS).chain(self.denied.of(&FAILOVER)));
        let cause = match ServerError::of(text) {
            ServerError::KeyDenied => format!("{LACKS} a key pattern that covers it"),
            ServerError::Denied | ServerError::NoSource if !known.is_empty() => {
                format!("{LACKS} {known}")
            }
            // `SET` is the only command of the script that is not probed.
            ServerError::Denied => format!("{LACKS} +set, or scripts cannot call INFO or TIME"),
            _ => return None,
        };
        let text = format!("may not keep the marker of failovers (quorlock:run): {cause}");
        Some(NodeError::Auth(text.into()))
    }
}
