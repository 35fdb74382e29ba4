//! Leader election, in which the process that holds a kept-alive lock is the leader.

mod campaign;
mod run;
mod term;

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use self::campaign::Campaign;
pub use self::term::Term;
use crate::{
    api::{locker::Locker, request::LockRequest},
    error::{AcquireError, InvalidRequest},
    io::driver::clock,
    redlock::kind::LockKind,
};

/// A candidate in a leader election.
///
/// Created by [`LockRequest::campaign`]. Of all candidates for a resource, at most one leads at a
/// time. The candidate waits for the lock, keeps it alive, and campaigns again whenever it loses
/// the lock. The locker does this in the background, so you do not have to poll the candidate.
///
/// [`run`](Self::run) and [`run_blocking`](Self::run_blocking) do the leader's work in each [`Term`].
///
/// Dropping the `Leader` [resigns](Self::resign). If the process is about to exit, call
/// [`Locker::flush`] to wait until the nodes have received the release.
///
/// # Takeover time
///
/// If a leader dies without resigning, for example from `kill -9`, its lock has to expire. The next
/// leader is normally elected within one TTL, plus the few milliseconds that servers need to expire
/// a key, plus one attempt. That attempt takes two round trips, each limited by the node timeout.
/// If the nodes do not send [notifications](crate::Builder::tracking), add one
/// [`retry`](crate::LockRequest::retry) delay.
///
/// A leader that is cut off from the nodes stops being the leader one [stop
/// time](crate::manual::lock_types#time-to-stop) before another candidate can be elected. If its lock
/// is deleted, its [`Term`] keeps the other candidates out while the work stops.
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
/// ann.resign();
/// assert!(first.lost_signal().is_lost());
/// let old_token = first.fencing_token();
/// drop(first); // The work has stopped.
/// assert!(bob.elected(timeout)?.fencing_token() > old_token);
/// # Ok::<(), Box<dyn std::error::Error>>(())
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
    /// - [`AcquireError::Resigned`] after [`resign`](Self::resign).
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
            if !term.lost_signal().is_lost() {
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
            if !term.lost_signal().is_lost() {
                return Ok(term);
            }
        }
    }

    /// Withdraws this candidate from the election for good, and returns at once.
    ///
    /// If the candidate leads, its term's signal fires with [`LostReason::Released`]. The lock is
    /// released when the last clone of that [`Term`] is dropped, and another candidate normally takes
    /// over a few round trips later. To stand again, start a new [campaign](LockRequest::campaign).
    ///
    /// [`LostReason::Released`]: crate::LostReason::Released
    #[doc(alias = "step_down")]
    pub fn resign(&self) {
        self.campaign.resign();
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.resign();
    }
}
