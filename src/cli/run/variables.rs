//! The environment variables that describe the lock to the command.

use std::{env, ffi::OsString, os::unix::ffi::OsStringExt};

use super::policy::HoldPolicy;
use crate::{LockGuard, cli::job::Variable};

/// The environment variable that passes the locked resources, one per line, to the child command
/// and to any nested `quorlock`.
pub(crate) const RESOURCE: &str = "QUORLOCK_RESOURCE";
/// The environment variable that passes the lock token to the child command.
pub(crate) const TOKEN: &str = "QUORLOCK_TOKEN";
/// The environment variable that passes the lock tokens of outer `quorlock run` processes to the
/// child command, separated by spaces. The innermost lock's token is in [`TOKEN`] instead.
pub(crate) const OUTER_TOKENS: &str = "QUORLOCK_OUTER_TOKENS";

/// Returns the lock tokens of all enclosing `quorlock run` processes, separated by spaces.
///
/// Returns `None` if the environment variable [`TOKEN`] is unset. A user can unset it to turn off
/// the detection of nested locks.
pub(crate) fn enclosing_tokens() -> Option<String> {
    let token = env::var(TOKEN).ok()?;
    let outer = env::var(OUTER_TOKENS).ok();
    Some(Vec::from_iter(outer.into_iter().chain([token])).join(" "))
}

/// Returns the variables for a command that runs under `guard`. Those that do not apply are
/// removed, so that the command does not inherit the values of an enclosing lock.
pub(super) fn describe_lock(guard: &LockGuard, policy: HoldPolicy) -> Vec<Variable> {
    let resources = guard.resources().collect::<Vec<_>>().join(&b'\n');
    vec![
        (RESOURCE, Some(OsString::from_vec(resources))),
        (TOKEN, Some(guard.token().as_str().into())),
        (OUTER_TOKENS, enclosing_tokens().map(OsString::from)),
        ("QUORLOCK_FENCING_TOKEN", guard.fencing_token().map(|it| it.get().to_string().into())),
        ("QUORLOCK_DEADLINE", policy.deadline().map(|secs| secs.to_string().into())),
    ]
}
