//! Leader election: of many processes one has a lock for as long as it can, and each knows whether it is the one.

mod campaign;
mod term;

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use self::campaign::Campaign;
pub use self::term::Term;
use crate::{
    error::{AcquireError, InvalidRequest},
    lock_request::LockRequest,
    locker::Locker,
    redlock::wire::kind::Kind,
};

/// One candidate of an election: of all who campaign for a name, one leads at a time. Made by
/// [`LockRequest::campaign`].
///
/// It waits for the lock of that name, keeps it alive, and campaigns again whenever it has lost it. All of that is done by the
/// locker's thread, or whoever else drives the locker, and goes on until this is dropped. That resigns: the next one leads
/// about a round trip later. [`Locker::flush`] waits until the nodes have heard of it, as before a process ends.
///
/// # When the next one leads
///
/// A leader that dies without a word, as by `kill -9`, leaves its lock to its ttl. So the next one leads at the latest after one
/// ttl, the milliseconds that servers take to expire a key, and one attempt: two round trips, each of them at most as long as
/// the node timeout. (Where nodes do not [tell](crate::Builder::tracking) of it, there is a pause of
/// [`retry`](crate::LockRequest::retry) before that.) A leader that is cut off from the nodes knows that it is none before
/// anybody else leads.
///
/// # Who leads
///
/// That is for everybody to see, with [`Builder::status`](crate::Builder::status): the holder's
/// [label](crate::Builder::label), on a majority of the nodes.
///
/// # What it cannot promise
///
/// As with any lock, a leader that is paused past its validity does not know it. Send the term's
/// [fencing token](Term::fencing_token) with all that it writes.
///
/// # Examples
///
/// ```
/// # let servers = quorlock::testing::Servers::start(3)?;
/// # let urls = servers.patient_urls();
/// use std::time::Duration;
/// use quorlock::Locker;
///
/// let patience = Duration::from_secs(10);
/// let (ann, bob) = (Locker::connect(&urls)?, Locker::connect(&urls)?);
/// let ann = ann.lock("scheduler").ttl(Duration::from_secs(5)).campaign()?;
/// let first = ann.elected(patience)?;
///
/// let bob = bob.lock("scheduler").ttl(Duration::from_secs(5)).campaign()?;
/// assert!(ann.is_leader() && !bob.is_leader());
///
/// drop(ann);
/// let second = bob.elected(patience)?;
/// assert!(first.lost_signal().is_lost());
/// assert!(second.fencing_token() > first.fencing_token());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// As a task that does its work only while it leads:
///
/// ```
/// # async fn serve(_: quorlock::FencingToken) {}
/// # async fn example(leader: quorlock::Leader) -> Result<(), quorlock::AcquireError> {
/// loop {
///     let term = leader.elected_async().await?;
///     let work = serve(term.fencing_token());
///     if let Err(reason) = term.lost_signal().run(work).await {
///         eprintln!("leads no longer: {reason}");
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it resigns"]
pub struct Leader {
    campaign: Arc<Campaign>,
}

impl LockRequest<'static, Locker> {
    /// Campaigns for the name of this request, which all candidates must be given alike.
    ///
    /// A [`timeout`](Self::timeout) means nothing here. The lock is [kept alive](Self::keep_alive) and has a
    /// [fencing token](Self::fencing), whether or not that was asked for.
    ///
    /// # Errors
    ///
    /// A mistake in the request, as that the lead would be [shared](Self::shared). What keeps nodes from electing anybody,
    /// [`Leader::elected`] tells.
    pub fn campaign(self) -> Result<Leader, InvalidRequest> {
        if self.released_as() == Kind::Shared {
            return Err(InvalidRequest::NotShared);
        }
        let request = self.for_good();
        request.single(&request.locker.config())?;
        Ok(Leader { campaign: Campaign::begin(request) })
    }
}

impl Leader {
    /// Whether this candidate leads now, by our own clock. Asks nobody.
    pub fn is_leader(&self) -> bool {
        self.term().is_some()
    }

    /// The term for which this candidate leads, if it does. Asks nobody.
    pub fn term(&self) -> Option<Term> {
        self.campaign.term()
    }

    /// Waits until this candidate leads, which may be now. That it no longer does, [`Term::lost_signal`] tells.
    ///
    /// # Errors
    ///
    /// [`DeadlineExceeded`](AcquireError::DeadlineExceeded) after `timeout`, [`NoQuorum`](AcquireError::NoQuorum) if too many
    /// nodes need a person's help (refused credentials, for one), and [`Closed`](AcquireError::Closed) once the locker is
    /// closed. But for the last, the campaign goes on.
    ///
    /// # Blocking
    ///
    /// Until then.
    pub fn elected(&self, timeout: Duration) -> Result<Term, AcquireError> {
        let outcome = self.campaign.outcome();
        outcome.wait_for(timeout).unwrap_or_else(|| match outcome.abandon() {
            Poll::Pending => Err(AcquireError::DeadlineExceeded(None)),
            Poll::Ready(outcome) => outcome.unwrap_or(Err(AcquireError::Closed)),
        })
    }

    /// As [`elected`](Self::elected), for a task of any executor, and without a timeout.
    ///
    /// # Cancel safety
    ///
    /// Dropping it changes nothing: the campaign goes on.
    pub async fn elected_async(&self) -> Result<Term, AcquireError> {
        let outcome = self.campaign.outcome();
        poll_fn(|context| outcome.poll(context)).await.unwrap_or(Err(AcquireError::Closed))
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.campaign.end();
    }
}
