//! What lockers, guards and futures hold on to: the way to whoever drives. The last one to go closes the locker.

use std::{
    fmt, io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    thread::{self, JoinHandle, ThreadId},
    time::Duration,
};

#[cfg(feature = "tokio")]
use super::drive::in_runtime;
use super::{
    completion::{Completion, Promise},
    core::Core,
    drive::Drive,
    message::{Flush, Message, WaitFor},
};
use crate::{
    config::{Config, Credentials},
    driver::{Driver, clock},
    types::time::Time,
};

pub(crate) struct Handle {
    config: Config,
    /// What nodes are logged in to with since that was changed, by their places.
    credentials: Mutex<Vec<Option<Credentials>>>,
    pub(super) drive: Arc<Drive>,
    thread: ThreadId,
    /// Taken by whoever waits for the thread's end.
    join: Mutex<Option<JoinHandle<()>>>,
    /// In a child of a fork there is no thread, and a lock may be held by nobody.
    process: u32,
}

/// Who is going to wait for an answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Asker {
    /// This one, which does nothing else until it has it.
    Thread,
    Task,
    /// As a task, and on its own behalf, whatever the thread is at.
    Apart,
}

/// A flush that is under way and not waited for yet.
#[derive(Debug)]
pub(crate) struct Flushing {
    deadline: Time,
    answer: Arc<Completion<usize>>,
}

impl Handle {
    /// Starts the thread.
    pub(crate) fn start(config: Config, driver: Driver) -> io::Result<Arc<Self>> {
        let (chair, watch) = (driver.watch()?, driver.watch()?);
        // It fails where the runtime has ended, and then there is the thread.
        #[cfg(feature = "tokio")]
        let arrivals = config.runtime.as_ref().and_then(|runtime| driver.arrivals(&runtime.0).ok());
        let core = Core::new(driver, config.release_timeout());
        let drive = Arc::new(Drive::new(core, chair, &watch)?);
        let stand_by = drive.clone();
        let thread = thread::Builder::new().name("quorlock".into());
        let join = thread.spawn(move || stand_by.stand_by(watch))?;
        #[cfg(feature = "tokio")]
        if let (Some(runtime), Some(arrivals)) = (&config.runtime, arrivals) {
            in_runtime::spawn(drive.clone(), arrivals, &runtime.0);
        }
        Ok(Arc::new(Self {
            credentials: Mutex::new(vec![None; config.nodes.len()]),
            config,
            drive,
            thread: join.thread().id(),
            join: Mutex::new(Some(join)),
            process: std::process::id(),
        }))
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// With the credentials of now.
    pub(crate) fn config_of_now(&self) -> Config {
        let mut config = self.config.clone();
        let changed = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        for (node, credentials) in config.nodes.iter_mut().zip(&*changed) {
            if let Some(credentials) = credentials {
                (node.credentials, node.password_file) = (credentials.clone(), None);
            }
        }
        config
    }

    /// Logs in anew, to one node or to all.
    pub(crate) fn set_credentials(&self, node: Option<usize>, credentials: Credentials) {
        let mut changed = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
        let is_meant = |place| node.is_none_or(|node| node == place);
        for (_, of) in changed.iter_mut().enumerate().filter(|(place, _)| is_meant(*place)) {
            *of = Some(credentials.clone());
        }
        self.send(Message::Credentials { node, credentials });
    }

    /// Whether this is a copy in a forked child.
    pub(crate) fn is_foreign(&self) -> bool {
        std::process::id() != self.process
    }

    /// Whoever waits for an answer is told if there will be none.
    pub(crate) fn send(&self, message: Message) {
        if !self.is_foreign() {
            self.drive.send(message);
        }
    }

    /// The same for a message with an answer. A thread that is going to wait for it may do so here already: it turns
    /// the loop meanwhile, if nobody else does.
    pub(crate) fn ask<T>(&self, message: Message, answer: &Completion<T>, by: Asker) {
        match by {
            _ if self.is_foreign() => {}
            Asker::Thread => self.drive.call(message, || answer.is_over()),
            Asker::Task | Asker::Apart => self.drive.pass(message),
        }
    }

    pub(crate) fn begin_flush(
        &self,
        close: bool,
        wait_for: WaitFor,
        timeout: Duration,
    ) -> Flushing {
        let (promise, answer) = Promise::new();
        let deadline = clock::now().after(timeout);
        self.send(Message::Flush(Flush { close, wait_for, deadline, answer: promise }));
        Flushing { deadline, answer }
    }

    /// `None` if the locker was closed before.
    pub(crate) fn end_flush(&self, flushing: &Flushing) -> Option<usize> {
        let unconfirmed = flushing.answer.wait();
        self.join_if_over();
        unconfirmed
    }

    /// The same for whoever does not need the answer, and must not wait for a thread that is late with it.
    pub(super) fn linger(&self, flushing: &Flushing) {
        let left = flushing.deadline.since(clock::now());
        flushing.answer.wait_for(left.saturating_add(ANSWER_SLACK));
        self.join_if_over();
    }

    fn join_if_over(&self) {
        if self.is_foreign() || !self.drive.inbox.is_closed() {
            return;
        }
        // The thread has nothing more to do.
        let join = self.join.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(join) = join {
            let _ = join.join();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let closing = self.begin_flush(true, WaitFor::Connected, self.config.linger);
        // The locker's own thread sees to it, and cannot wait for itself.
        if thread::current().id() != self.thread {
            self.linger(&closing);
        }
    }
}

/// As [`Handle::end_flush`], for a task, which does not wait for the thread's end.
impl Future for Flushing {
    type Output = Option<usize>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<usize>> {
        self.answer.poll(context)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handle")
    }
}

/// How late the thread may be to answer.
const ANSWER_SLACK: Duration = Duration::from_millis(100);
