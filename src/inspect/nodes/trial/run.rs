//! Takes the locks of a trial through their steps. All of them share each round trip.

use std::time::Duration;

use super::lock::TrialLock;
use crate::{
    config::Config,
    error::{Attempt, ConnectError, NodeError, ReleaseError},
    io::driver::{Driver, clock, connect},
    redlock::{
        engine::{Engine, Event, Reporting},
        kind::{LockKind, slots},
        lease::Ownership,
        request::Spec,
        util::{LeaseId, RequestId},
    },
    types::{Time, Token, Ttl},
};

/// Acquires and extends each lock, makes a second request wait for it, and releases both in turn.
///
/// Fails if `timeout` passes or the connection ends. The results up to then stay in `locks`.
pub(super) fn run(
    config: &Config,
    locks: &mut [TrialLock],
    timeout: Duration,
) -> Result<(), NodeError> {
    let started = clock::now();
    let deadline = started.after(timeout);
    let mut driver = connect::unobserved_driver(config, started).map_err(connect_error)?;
    driver.await_quorum(started, timeout).map_err(connect_error)?;
    let terms = Spec {
        ttl: Ttl::round_up(config.ttl),
        node_timeout: timeout,
        // A second reader or permit has to wait too.
        max_holders: 1,
        ..Spec::default()
    };
    let start = |lock| Progress::start(lock, terms, driver.engine());
    let mut locks: Vec<_> = locks.iter_mut().map(start).collect();
    drive(&mut driver, &mut locks, deadline)
}

fn drive(driver: &mut Driver, locks: &mut [Progress<'_>], deadline: Time) -> Result<(), NodeError> {
    loop {
        let engine = driver.engine();
        while let Some(event) = engine.poll_event() {
            locks.iter_mut().for_each(|lock| lock.handle(&event, engine));
        }
        if clock::now() >= deadline {
            return Err(NodeError::Timeout);
        }
        if !engine.node_ids().all(|node| engine.nodes().is_ready(node)) {
            return Err(NodeError::Closed);
        }
        // Once no reply is outstanding, each waiter has joined its queue or begun to poll.
        if !engine.nodes().is_awaiting() {
            if locks.iter().all(|it| it.lock.result.is_some()) {
                return Ok(());
            }
            locks.iter_mut().for_each(|lock| lock.release_holder(engine));
        }
        if !engine.has_events() {
            driver.run_once(Some(deadline));
        }
    }
}

/// The state of one lock during the trial.
struct Progress<'a> {
    lock: &'a mut TrialLock,
    /// The parameters that all requests share.
    terms: Spec<'static>,
    step: Step,
    /// The latest request.
    request: RequestId,
    /// The lease of the latest extension or release.
    lease: Option<LeaseId>,
}

#[derive(Clone, Copy)]
enum Step {
    Acquiring,
    Extending(Token),
    /// The second request is joining the queue behind the holder of the token.
    Queueing(Token),
    ReleasingHolder,
    ReleasingWaiter,
}

impl<'a> Progress<'a> {
    fn start(lock: &'a mut TrialLock, terms: Spec<'static>, engine: &mut Engine) -> Self {
        let request = engine.acquire(clock::now(), spec(lock, terms));
        Self { lock, terms, step: Step::Acquiring, request, lease: None }
    }

    /// Takes the next step if `event` concerns this lock.
    fn handle(&mut self, event: &Event, engine: &mut Engine) {
        let now = clock::now();
        let is_own = match event {
            Event::Acquired { request, .. } | Event::NotAcquired { request, .. } => {
                *request == self.request
            }
            Event::Extended { lease, .. } | Event::Released { lease, .. } => {
                Some(*lease) == self.lease
            }
            _ => false,
        };
        match (event, self.step) {
            _ if !is_own || self.lock.result.is_some() => {}
            (Event::Acquired { grant, .. }, Step::Acquiring) => {
                self.step = Step::Extending(grant.token);
                self.lease = Some(grant.lease);
                let Spec { ttl, node_timeout, .. } = self.terms;
                if let Err(error) = engine.extend(now, grant.lease, ttl, node_timeout) {
                    self.fail(error.attempt(), engine);
                }
            }
            (Event::Extended { lease, result: Ok(_), .. }, Step::Extending(token)) => {
                // Behind a local holder, the request would wait without asking the node.
                engine.detach(now, *lease);
                // The trial ends before this deadline.
                let deadline = Some(now.after(self.terms.ttl.duration()));
                let terms = Spec { deadline, ..self.terms };
                self.request = engine.acquire(now, spec(self.lock, terms));
                self.step = Step::Queueing(token);
            }
            (Event::Acquired { grant, .. }, _) => {
                self.step = Step::ReleasingWaiter;
                self.lease = Some(grant.lease);
                engine.release(now, grant.lease, Reporting::Awaited);
            }
            (Event::Released { result: Ok(()), .. }, Step::ReleasingWaiter) => {
                self.lock.result = Some(Ok(()));
            }
            (Event::NotAcquired { error, .. }, _) => self.fail(error.attempt(), engine),
            (Event::Extended { result: Err(error), .. }, _) => self.fail(error.attempt(), engine),
            (Event::Released { result: Err(error), .. }, _) => match error {
                ReleaseError::NoQuorum(it) | ReleaseError::NotHeld(it) => {
                    self.fail(Some(it), engine)
                }
                _ => self.fail(None, engine),
            },
            _ => {}
        }
    }

    /// Releases the first holder if the second request waits for it.
    fn release_holder(&mut self, engine: &mut Engine) {
        let (Step::Queueing(token), None) = (self.step, &self.lock.result) else { return };
        let slot = (self.lock.kind == LockKind::AnySlot).then_some(0);
        let (kind, resource) = slots::select(self.lock.kind, &self.lock.resource, slot);
        let node_timeout = self.terms.node_timeout;
        let owner = Ownership { kind, resource, token, node_timeout, min_hold: None };
        let lease = engine.release_token(clock::now(), owner, Reporting::Awaited);
        self.step = Step::ReleasingHolder;
        self.lease = Some(lease);
    }

    fn fail(&mut self, attempt: Option<&Attempt>, engine: &mut Engine) {
        engine.cancel(clock::now(), self.request);
        let error = match attempt {
            Some(it) if it.refused() > 0 => {
                NodeError::Server("the server refused a free lock, or lost a held one".into())
            }
            _ => attempt.map_or(NodeError::Timeout, cause),
        };
        self.lock.result = Some(Err(error));
    }
}

fn spec<'a>(lock: &'a TrialLock, terms: Spec<'static>) -> Spec<'a> {
    Spec { kind: lock.kind, resource: &lock.resource, fencing: lock.fencing, ..terms }
}

/// Returns the error of the only node.
fn cause(attempt: &Attempt) -> NodeError {
    attempt.votes().find_map(|(_, vote)| vote.error().cloned()).unwrap_or(NodeError::Timeout)
}

fn connect_error(error: ConnectError) -> NodeError {
    match error {
        ConnectError::NoQuorum(attempt) => cause(&attempt),
        _ => NodeError::Connecting,
    }
}
