//! The message that names the holder while a command waits for the lock.

use std::{
    os::unix::ffi::OsStrExt,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use super::lock_args::LockArgs;
use crate::{
    Builder, Locker,
    cli::{escape::quoted, output::log, resource::Target, status::text::Renderer},
};

/// A message that is printed at most once, and never after this value is dropped.
///
/// The holder is read on a separate thread and separate connections, so a slow node does not delay
/// the pending request.
pub(super) struct WaitNotice {
    /// The builder for the lookup, or `None` if the lookup has started or is not wanted.
    builder: Option<Builder>,
    /// Locked while the message is printed, so that it precedes the command's output.
    is_waiting: Arc<Mutex<bool>>,
}

impl WaitNotice {
    pub(super) fn new(builder: &Builder, lock_args: &LockArgs) -> Self {
        let builder = lock_args.shows_progress().then(|| builder.clone());
        Self { builder, is_waiting: Arc::new(Mutex::new(true)) }
    }

    /// Starts the lookup on the first call after `locker` has found the lock taken.
    pub(super) fn start_if_blocked(&mut self, locker: &Locker, target: &Target) {
        let is_blocked = || locker.stats().is_some_and(|it| it.contended > 0 || it.queued > 0);
        if self.builder.is_some() && !is_blocked() {
            return;
        }
        let Some(builder) = self.builder.take() else { return };
        let target = target.clone();
        let is_waiting = self.is_waiting.clone();
        let announce = move || {
            let subject = describe_obstacle(&builder, &target).unwrap_or_else(|| target.quoted());
            let is_waiting = is_waiting.lock().unwrap_or_else(PoisonError::into_inner);
            if *is_waiting {
                log(format_args!("waiting for {subject}"));
            }
        };
        // The wait works without the message.
        let _ = thread::Builder::new().name("quorlock-status".into()).spawn(announce);
    }
}

impl Drop for WaitNotice {
    fn drop(&mut self) {
        *self.is_waiting.lock().unwrap_or_else(PoisonError::into_inner) = false;
    }
}

/// Names the first resource of `target` that is taken, and its holders. Omits the queue, in which
/// this waiter cannot tell its own entry from the others.
fn describe_obstacle(builder: &Builder, target: &Target) -> Option<String> {
    target.resources.iter().map(|resource| resource.as_bytes()).find_map(|resource| {
        let nodes = builder.clone().status(resource).ok()?;
        Some(format!("{}: {}", quoted(resource), Renderer::new(false).obstacle(&nodes)?))
    })
}
