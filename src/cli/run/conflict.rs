//! Failures caused by another holder of the lock, including an enclosing `quorlock run`.

use std::{env, ffi::OsStr, os::unix::ffi::OsStrExt, pin::pin, time::Duration};

use super::{
    lock_args::LockArgs,
    obstacle::read_status,
    variables::{OUTER_TOKENS, RESOURCE, TOKEN, enclosing_tokens},
    wait::Wait,
};
use crate::{
    AcquireError, Attempt, Builder, Locker, NodeStatus,
    cli::{
        escape::quoted,
        exit::Failure,
        resource::{Mode, Target},
        status::text::Renderer,
    },
};

/// An acquire that failed because another client holds the lock.
pub(super) struct Conflict {
    error: AcquireError,
    /// The time allowed for reading the holder from the nodes.
    lookup_timeout: Duration,
}

impl Conflict {
    /// `connecting` is the time that `locker` took to connect to a quorum.
    pub(super) fn new(
        error: AcquireError,
        locker: &Locker,
        connecting: Duration,
        connect_timeout: Duration,
    ) -> Self {
        // The lookup waits for every node, so cut it short if a node is likely to stay silent.
        let is_healthy = locker.stats().is_some_and(|it| it.nodes.iter().all(|node| node.ready));
        let limit = if is_healthy { Duration::MAX } else { connecting * 2 + LOOKUP_MARGIN };
        Self { error, lookup_timeout: limit.min(connect_timeout) }
    }

    /// Returns the failure to exit with. Its message names the holder if the nodes report one.
    pub(super) fn into_failure(
        self,
        builder: &Builder,
        lock_args: &LockArgs,
        target: &Target,
        wait: &Wait,
    ) -> Failure {
        failure(lock_args, || {
            let within = wait.limit.filter(|limit| !limit.is_zero());
            let within = within.map_or_default(|limit| format!(" within {limit:?}"));
            let reason = match self.describe_holder(builder, target, wait) {
                Some(holder) if lock_args.verbose => format!("{holder}; {}", self.error),
                Some(holder) => holder,
                None => self.error.to_string(),
            };
            format!("cannot lock {}{within}: {reason}", target.quoted())
        })
    }

    fn describe_holder(&self, builder: &Builder, target: &Target, wait: &Wait) -> Option<String> {
        let mut taken = self.error.attempt().into_iter().flat_map(Attempt::taken);
        let resource = match &target.resources[..] {
            [only] => only.as_bytes(),
            _ => taken.next()?.1,
        };
        let nodes = self.look_up(builder, resource, wait)?;
        let renderer = Renderer::new(false);
        let mut text = renderer.obstacle(&nodes)? + &renderer.queue_summary(&nodes);
        if target.resources.len() > 1 {
            text = format!("{}: {text}", quoted(resource));
        }
        if is_held_by_enclosing_run(&nodes) {
            text += "; this command runs under that lock";
        }
        Some(text)
    }

    /// Reads the state of `resource`. Returns `None` on a timeout or a signal.
    ///
    /// The query runs on its own thread, because a node's URL can set a longer connect timeout.
    fn look_up(&self, builder: &Builder, resource: &[u8], wait: &Wait) -> Option<Vec<NodeStatus>> {
        let builder = builder.clone().connect_timeout(self.lookup_timeout);
        let status = pin!(read_status(builder, resource, wait));
        wait.block_on_timeout(status, self.lookup_timeout + LOOKUP_MARGIN).ok()??
    }
}

/// Returns a failure if this process runs under a `quorlock run` that holds one of the requested
/// resources, because waiting for it without a time limit could deadlock. This applies to shared
/// locks too: a writer that waits for the outer reader would block the inner reader.
///
/// Looks for the enclosing commands' lock tokens on the nodes. Comparing node URLs would not be
/// enough, because two commands may name the same nodes differently.
pub(super) fn find_deadlock(
    builder: &Builder,
    lock_args: &LockArgs,
    target: &Target,
) -> Result<Option<Failure>, Failure> {
    for resource in target.resources.iter().filter(|resource| may_be_enclosing(resource)) {
        let nodes = builder.clone().status(resource.as_bytes()).map_err(Failure::usage)?;
        if is_held_by_enclosing_run(&nodes) {
            let remedy = match target.mode {
                Mode::Exclusive => {
                    format!(
                        "to wait in the background, use setsid, and pass --wait or unset {TOKEN}"
                    )
                }
                Mode::Shared | Mode::Permits(_) => "pass --no-wait or --wait".into(),
            };
            let resource = quoted(resource.as_bytes());
            return Ok(Some(failure(lock_args, || {
                format!(
                    "cannot lock {resource}: this command runs under that lock, so waiting without \
                     a time limit could deadlock; {remedy}"
                )
            })));
        }
    }
    Ok(None)
}

/// Returns a failure with the conflict exit code. Calls `message` only if it will be printed.
fn failure(lock_args: &LockArgs, message: impl FnOnce() -> String) -> Failure {
    // With `-E 0` a conflict is not an error. Print nothing, so that cron sends no mail.
    let is_silent = lock_args.quiet || lock_args.conflict_exit_code == 0 && !lock_args.verbose;
    Failure::new(lock_args.conflict_exit_code, if is_silent { String::new() } else { message() })
}

fn is_held_by_enclosing_run(nodes: &[NodeStatus]) -> bool {
    let mut holders = nodes.iter().flat_map(|node| node.state().holders());
    enclosing_tokens().is_some_and(|tokens| {
        holders.any(|holder| tokens.split(' ').any(|ours| *ours == *holder.token))
    })
}

/// Returns `true` if this process runs under a `quorlock run` that may hold `resource`.
///
/// Such commands can be nested, and `QUORLOCK_RESOURCE` names only the resources of the innermost
/// one. If this process runs under several, the result is therefore `true` for any resource.
fn may_be_enclosing(resource: &OsStr) -> bool {
    // A name can itself contain line feeds, so search for it instead of splitting the list.
    let as_lines = |text: &OsStr| [b"\n", text.as_bytes(), b"\n"].concat();
    let held = as_lines(&env::var_os(RESOURCE).unwrap_or_default());
    let name = as_lines(resource);
    let is_listed = held.windows(name.len()).any(|lines| lines == name);
    enclosing_tokens().is_some() && (is_listed || env::var_os(OUTER_TOKENS).is_some())
}

/// Extra time for the holder lookup on a busy machine, short enough that a user hardly notices it.
const LOOKUP_MARGIN: Duration = Duration::from_millis(200);
