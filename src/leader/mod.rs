//! Leader election, in which the process that holds a kept-alive lock is the leader.

mod campaign;

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    task::Poll,
    time::Duration,
};

use self::campaign::Campaign;
use crate::{
    driver::clock,
    error::{AcquireError, InvalidRequest, LostReason},
    lock_request::LockRequest,
    locker::{LockGuard, Locker, LostSignal},
    redlock::kind::LockKind,
    types::FencingToken,
};

/// A candidate in a leader election.
///
/// Created by [`LockRequest::campaign`]. Of all candidates for a resource, at most one leads at a
/// time. The candidate waits for the lock, keeps it alive, and campaigns again whenever it loses
/// the lock. The locker does this in the background, so you do not have to poll the candidate.
///
/// Dropping the `Leader` resigns, and another candidate normally takes over a few round trips
/// later. If the process is about to exit, call [`Locker::flush`] to wait until the nodes have
/// received the release.
///
/// # Takeover time
///
/// If a leader dies without resigning, for example from `kill -9`, its lock has to expire. The next
/// leader is normally elected within one TTL, plus the few milliseconds that servers need to expire
/// a key, plus one attempt. That attempt takes two round trips, each limited by the node timeout.
/// If the nodes do not send [notifications](crate::Builder::tracking), add one
/// [`retry`](crate::LockRequest::retry) delay.
///
/// A leader that is cut off from the nodes stops being the leader before another candidate is
/// elected. If its lock is deleted, its [`Term`] keeps the other candidates out while the work stops.
///
/// # Finding the leader
///
/// Any client can find the leader with [`Builder::status`](crate::Builder::status). A majority of
/// the nodes report the leader's [label](crate::Builder::label).
///
/// # Limitations
///
/// Like any lock holder, a leader can be paused past its lock's validity without noticing. Send the
/// term's [fencing token](Term::fencing_token) with every write.
///
/// # Examples
///
/// ```
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use std::time::Duration;
/// use quorlock::Locker;
///
/// let timeout = Duration::from_secs(10);
/// let ann = Locker::connect(&urls)?;
/// let bob = Locker::connect(&urls)?;
/// let ann = ann.lock("scheduler").ttl(Duration::from_secs(5)).campaign()?;
/// let first = ann.elected(timeout)?;
///
/// let bob = bob.lock("scheduler").ttl(Duration::from_secs(5)).campaign()?;
/// assert!(ann.is_leader() && !bob.is_leader());
///
/// drop(ann);
/// let second = bob.elected(timeout)?;
/// assert!(first.lost_signal().is_lost());
/// assert!(second.fencing_token() > first.fencing_token());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A task that does its work only while it is the leader. An error such as a refused login does not
/// end the campaign, so the task reports it and waits again.
///
/// ```
/// # async fn schedule(_: quorlock::FencingToken) {}
/// use quorlock::{AcquireError, Locker};
///
/// async fn lead(locker: Locker) -> Result<(), Box<dyn std::error::Error>> {
///     let leader = locker.lock("scheduler").campaign()?;
///     loop {
///         let term = match leader.elected_async().await {
///             Ok(term) => term,
///             Err(error @ AcquireError::Closed) => return Err(error.into()),
///             Err(error) => {
///                 eprintln!("cannot campaign: {error}"); // The candidate retries after a second.
///                 continue;
///             }
///         };
///         match term.lost_signal().run(schedule(term.fencing_token())).await {
///             Ok(()) => return Ok(()), // Dropping `leader` resigns.
///             Err(reason) => eprintln!("lost leadership: {reason}"),
///         }
///     }
/// }
/// ```
#[doc(alias("election", "Candidate"))]
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leader {
    campaign: Arc<Campaign>,
}

impl LockRequest<'static, Locker> {
    /// Enters a leader election for this request's resource.
    ///
    /// All candidates must use the same resource name. The request's [`timeout`](Self::timeout) is
    /// ignored. The lock is always [kept alive](Self::keep_alive) and always has a [fencing
    /// token](Self::fencing), even if the request did not enable them. A term has a [time
    /// limit](crate::KeepAlive::at_most) only if the request itself sets one.
    ///
    /// A [`slots`](Locker::slots) request elects one leader per slot, so several candidates can
    /// lead at once.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest`] if the request is invalid, for example because it is
    /// [shared](Self::shared). Node failures are reported later, by [`Leader::elected`].
    #[doc(alias("leader_election", "elect"))]
    pub fn campaign(self) -> Result<Leader, InvalidRequest> {
        if self.kind() == LockKind::Shared {
            return Err(InvalidRequest::NotShared);
        }
        let config = self.locker.config();
        let request = self.for_election(&config);
        request.single_attempt_spec(&request.locker.config())?;
        Ok(Leader { campaign: Campaign::begin(request) })
    }
}

impl Leader {
    /// Returns `true` if this candidate is currently the leader.
    ///
    /// This checks the local clock and does not contact the nodes.
    pub fn is_leader(&self) -> bool {
        self.term().is_some()
    }

    /// Returns the current term of leadership, or `None` if this candidate is not the leader.
    ///
    /// This checks the local clock and does not contact the nodes.
    pub fn term(&self) -> Option<Term> {
        self.campaign.term()
    }

    /// Waits until this candidate is the leader, and returns its term.
    ///
    /// Returns immediately if it already leads. A term that ends before the caller receives it is
    /// skipped. Use [`Term::lost_signal`] to detect the end of the returned term.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::DeadlineExceeded`] if `timeout` expires. It is
    ///   [contended](AcquireError::is_contended) if another candidate leads, and otherwise
    ///   [unavailable](AcquireError::is_unavailable). The candidate stays in the election.
    /// - [`AcquireError::NoQuorum`] if [permanent errors](crate::NodeError::is_permanent), such as
    ///   rejected credentials, rule out a quorum. The candidate stays in the election, and tries
    ///   again after a second.
    /// - [`AcquireError::Closed`] if the locker is closed, which withdraws the candidate.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout`, plus the time that the event loop takes to report the cause.
    pub fn elected(&self, timeout: Duration) -> Result<Term, AcquireError> {
        let deadline = clock::now().after(timeout);
        loop {
            let outcome = self.campaign.outcome();
            let term = outcome.wait_for(deadline.since(clock::now())).unwrap_or_else(|| {
                // This comes first, so that an outcome that arrives meanwhile takes precedence.
                let error = self.campaign.timeout_error();
                match outcome.abandon() {
                    Poll::Pending => Err(error),
                    Poll::Ready(outcome) => outcome.unwrap_or(Err(AcquireError::Closed)),
                }
            })?;
            if !term.lost.is_lost() {
                return Ok(term);
            }
        }
    }

    /// Waits without a timeout until this candidate is the leader, and returns its term.
    ///
    /// This is the async version of [`elected`](Self::elected) and works on any executor.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not withdraw the candidate from the election.
    pub async fn elected_async(&self) -> Result<Term, AcquireError> {
        loop {
            let outcome = self.campaign.outcome();
            let polled = poll_fn(|context| outcome.poll(context)).await;
            let term = polled.unwrap_or(Err(AcquireError::Closed))?;
            if !term.lost.is_lost() {
                return Ok(term);
            }
        }
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.campaign.end();
    }
}

/// One uninterrupted period of leadership.
///
/// Returned by [`Leader::elected`] and [`Leader::term`]. Like a [`LockGuard`], a term that is lost
/// early keeps every candidate out until its last validity ends, or it and its clones are dropped.
/// Keep it until its work has stopped, and drop it before you wait for the next one. Resigning or
/// dropping the [`Leader`] frees the lock at once, so stop the work first.
#[derive(Clone, Debug)]
pub struct Term {
    fencing_token: FencingToken,
    lost: LostSignal,
    /// The lock's guard, once it is lost. It is only ever dropped, so no panic can expose its state.
    guard: Arc<AssertUnwindSafe<OnceLock<LockGuard>>>,
}

impl Term {
    fn from_guard(guard: &LockGuard) -> Self {
        let fencing_token = guard.fencing_token().expect("campaigns always enable fencing");
        Self { fencing_token, lost: guard.lost_signal(), guard: Arc::default() }
    }

    /// Keeps the lost `guard` until the last clone of this term is dropped.
    fn keep(self, guard: LockGuard) {
        // An expired lock keeps nobody out, so its remaining keys are released at once.
        if self.lost.reason() != Some(LostReason::Expired) {
            self.guard.get_or_init(|| guard);
        }
    }

    /// Returns the fencing token of this term of leadership. A store can use the token to reject
    /// writes from former leaders.
    ///
    /// The token is higher than those of all earlier terms, unless the request chose
    /// [`Fencing::OneRoundTrip`](crate::Fencing::OneRoundTrip). In that mode, if two candidates
    /// request the lock concurrently, the one that leads first may get the higher token.
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// Returns a signal that fires when this term of leadership ends.
    pub fn lost_signal(&self) -> LostSignal {
        self.lost.clone()
    }
}
