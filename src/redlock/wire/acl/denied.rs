//! Records the permissions that a connection lacks, and refuses the locks that need them.

use super::{Feature, LOCKS, Permission, SCRIPTS, features_of, rules};
use crate::{
    error::NodeError,
    redlock::kind::{LockKind, Verb},
};

/// The permissions that a server has denied to the user.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Denied {
    by_acl: Vec<Permission>,
    /// The permissions in `by_acl` for which the server has replied `NOPERM`. If another one is
    /// rejected, the server or proxy may lack its command.
    by_noperm: Vec<Permission>,
    /// The commands that no user's scripts can call. They are not reported as missing ACL rules.
    hidden: Vec<Permission>,
}

impl Denied {
    pub fn is_empty(&self) -> bool {
        self.by_acl.is_empty() && self.hidden.is_empty()
    }

    pub fn contains(&self, permission: Permission) -> bool {
        self.by_acl.contains(&permission)
    }

    pub fn iter(&self) -> impl Iterator<Item = Permission> {
        self.by_acl.iter().copied()
    }

    pub fn set(&mut self, permission: Permission, is_denied: bool) {
        self.by_acl.retain(|known| *known != permission);
        self.by_acl.extend(is_denied.then_some(permission));
        self.by_noperm.retain(|known| *known != permission);
    }

    /// Records that the server has rejected the command of `permission` with the error `text`.
    pub fn record_rejection(&mut self, permission: Permission, text: &[u8]) {
        self.set(permission, true);
        if text.starts_with(b"NOPERM") {
            self.by_noperm.push(permission);
        }
    }

    /// Returns the error for a server that runs no scripts. It names the missing ACL rules if the
    /// server has replied `NOPERM`.
    pub fn scripts_error(&self) -> NodeError {
        let forbidden: Vec<_> =
            self.of(&SCRIPTS).filter(|it| self.by_noperm.contains(it)).collect();
        let cause = if forbidden.is_empty() {
            "it may be an unsupported proxy".into()
        } else {
            let rules = rules(forbidden.into_iter().chain(self.of(&LOCKS)));
            format!("{LACKS} {rules}{}", self.untested_hint())
        };
        let what = "the server rejects scripts (EVAL, EVALSHA), which are needed to release a lock";
        NodeError::Config(format!("{what}; {cause}").into())
    }

    /// Returns the end of a message about a user that lacks some of [`LOCKS`]. The handshake does
    /// not test `SET`, which would create a key.
    pub fn untested_hint(&self) -> &'static str {
        if self.of(&LOCKS).next().is_some() { "; it may also lack +set" } else { "" }
    }

    /// Records the commands in an error reply of `lua/hidden.lua`. Ignores any other error.
    pub fn read_hidden(&mut self, text: &[u8]) {
        let names = text.split(|byte| *byte == b' ').skip_while(|word| *word != b"HIDDEN");
        let is_named = |it: &Permission| names.clone().any(|name| name == it.command().as_bytes());
        self.hidden = Permission::probed().filter(is_named).collect();
    }

    fn hidden_of(&self, feature: &Feature) -> impl Iterator<Item = Permission> {
        feature.needs.iter().copied().filter(|permission| self.hidden.contains(permission))
    }

    /// Adds the denials of another server of the same cluster.
    pub fn merge(&mut self, other: &Self) {
        for permission in other.iter() {
            if !self.contains(permission) {
                self.by_acl.push(permission);
            }
        }
        self.by_noperm.extend(&other.by_noperm);
        self.hidden.extend(&other.hidden);
    }

    /// Returns the denied permissions that `feature` needs.
    pub fn of(&self, feature: &Feature) -> impl Iterator<Item = Permission> {
        feature.needs.iter().copied().filter(|permission| self.contains(*permission))
    }

    /// Returns `true` if no permission that `feature` needs is known to be denied.
    pub fn allows(&self, feature: &Feature) -> bool {
        self.of(feature).chain(self.hidden_of(feature)).next().is_none()
    }

    /// Returns an error if the ACL user lacks a permission that is specific to locks of this
    /// `kind`. This keeps the user from taking a lock that it may be unable to extend or release.
    ///
    /// The check applies only if `verb` acquires, adopts or repairs a lock. For a fenced acquire,
    /// it also covers the permissions for fencing. It does not cover the permissions that all locks
    /// need.
    pub fn refusal(&self, kind: LockKind, verb: Verb) -> Option<NodeError> {
        let is_checked = !self.is_empty() && (verb.takes_lock() || verb == Verb::Repair);
        if is_checked { self.missing_for(kind, verb) } else { None }
    }

    #[cold]
    fn missing_for(&self, kind: LockKind, verb: Verb) -> Option<NodeError> {
        features_of(kind, verb == Verb::AcquireFenced).find_map(|feature| {
            let rules = rules(self.of(feature));
            let name = feature.name;
            if let Some(command) = self.hidden_of(feature).next().map(Permission::command) {
                let text =
                    format!("the server does not let scripts call {command}, which {name} need");
                return Some(NodeError::Config(text.into()));
            }
            let error = || NodeError::Auth(format!("{LACKS} {rules}, which {name} need").into());
            (!rules.is_empty()).then(error)
        })
    }
}

/// The phrase that precedes the missing ACL rules in an error message.
pub const LACKS: &str = "the user lacks";
