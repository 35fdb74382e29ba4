
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use crate::{
    driver::{
        clock,
        connect::{Connected, Names, Quorum, no_quorum},
    },
    error::{ConnectError, Vote},
    service::{Completion, Handle, Message, Promise},
    telemetry::Step,
    types::time::Time,
};

/// A pending wait for a quorum of connected nodes, which can be awaited or blocked on.
#[derive(Debug)]
pub(crate) struct Connecting {
    /// Keeps the locker open during the wait.
    _handle: Arc<Handle>,
    started: Time,
    timeout: Duration,
    answer: Arc<Completion<Connected>>,
    step: Step,
}

impl Connecting {
    /// Starts waiting up to `timeout` for a quorum. Once a quorum is connected, the wait continues
    /// for at most `straggler_timeout` so that the remaining nodes can connect too.
    pub(super) fn begin(handle: &Arc<Handle>, timeout: Duration, others: Duration) -> Self {
        let (step, (promise, answer)) = (Step::connect(), Promise::new());
        let started = clock::now();
        let quorum = Quorum::new(started, started.after(timeout), others);
        handle.send(Message::Ready { quorum, answer: promise });
        Self { _handle: handle.clone(), started, timeout, answer, step }
    }

    pub(crate) fn wait(mut self) -> Result<(), ConnectError> {
        let answer = self.answer.wait();
        self.result(answer)
    }

    /// Ends the telemetry span and returns the outcome of the wait. A `result` of `None` means that
    /// the locker is closed.
    fn result(&mut self, answer: Option<Connected>) -> Result<(), ConnectError> {
        let connected = answer.ok_or(ConnectError::Closed);
        let result = connected.and_then(|connected| connected.map_err(|why| self.why(why)));
        self.step.end(&result);
        result
    }

    fn why(&self, why: (Names, Vec<Vote>)) -> ConnectError {
        no_quorum(clock::now().since(self.started), self.timeout, why)
    }
}

impl Future for Connecting {
    type Output = Result<(), ConnectError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = self.answer.poll(context);
        answer.map(|answer| self.result(answer))
    }
}
