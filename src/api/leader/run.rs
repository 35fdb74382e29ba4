//! Runs a leader's work once in each term.

use std::time::Duration;

use super::{Leader, Term};
use crate::error::{AcquireError, LostReason};

impl Leader {
    /// Runs `work` in each term of this candidate, until it finishes.
    ///
    /// If a term's signal fires, the work is cancelled, and the lock keeps others out for the [stop
    /// time](crate::manual::lock_types#time-to-stop). `work` is called again in the next term. An
    /// error in the election, such as a refused login, only delays that term.
    /// [`elected`](Self::elected) can report it.
    ///
    /// If the work finishes or panics, the candidate [resigns](Self::resign). Concurrent calls on one
    /// candidate share its terms, so their work runs at the same time.
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Closed`] or [`AcquireError::Resigned`] if the campaign ends before the
    /// work finishes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the work, and then resigns.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// use quorlock::Locker;
    ///
    /// let leader = Locker::connect_async(urls).await?.lock("scheduler").campaign()?;
    /// let token = leader.run(|term| async move { term.fencing_token() }).await?;
    /// assert!(token.get() > 0 && !leader.is_leader());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run<F: Future>(
        &self,
        work: impl FnMut(Term) -> F,
    ) -> impl Future<Output = Result<F::Output, AcquireError>> {
        // The candidate also resigns if the future is never polled.
        let in_drop_order = (work, Resignation(self));
        async move {
            let (mut work, _resignation) = { in_drop_order };
            loop {
                if let Some(term) = unless_ended(self.elected_async().await)?
                    && let Ok(output) = term.lost_signal().run(work(term.clone())).await
                    && term.has_finished()
                {
                    return Ok(output);
                }
            }
        }
    }

    /// Calls `work` in each term of this candidate, until it finishes.
    ///
    /// This is the blocking version of [`run`](Self::run). A closure cannot be cancelled, so `work`
    /// must return once its [term's signal](Term::lost_signal) fires. The lock keeps others out until
    /// then, as in [`LockGuard::run_blocking`](crate::LockGuard::run_blocking).
    ///
    /// If the term was lost or could not be extended, the return value is dropped, and `work` is
    /// called again in the next term. In any other case, and if it panics, the candidate
    /// [resigns](Self::resign).
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::Closed`] or [`AcquireError::Resigned`] if the campaign ends between
    /// two terms.
    ///
    /// # Blocking
    ///
    /// Blocks without a timeout, until the work has finished or the campaign has ended.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let leader = Locker::connect(urls)?.lock("scheduler").campaign()?;
    /// let batches = leader.run_blocking(|term| {
    ///     let lost = term.lost_signal();
    ///     (0..42).take_while(|_| !lost.is_lost()).count()
    /// })?;
    /// assert_eq!(batches, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run_blocking<T>(&self, mut work: impl FnMut(Term) -> T) -> Result<T, AcquireError> {
        let _resignation = Resignation(self);
        loop {
            if let Some(term) = unless_ended(self.elected(Duration::MAX))? {
                let output = term.guard.attend(|| work(term.clone()));
                if term.has_finished() {
                    return Ok(output);
                }
            }
        }
    }
}

impl Term {
    /// Returns `true` if work that has just returned needs no further term: the lock is valid, and
    /// has not told the work to stop for a fault.
    fn has_finished(&self) -> bool {
        let news = self.guard.held().news();
        news.end.is_none() && news.signal != Some(LostReason::NotExtended)
    }
}

/// Makes a candidate resign when it is dropped.
struct Resignation<'a>(&'a Leader);

impl Drop for Resignation<'_> {
    fn drop(&mut self) {
        self.0.resign();
    }
}

/// Returns the term of an election's `outcome`, or `None` if the candidate goes on campaigning.
fn unless_ended(outcome: Result<Term, AcquireError>) -> Result<Option<Term>, AcquireError> {
    match outcome {
        Err(error @ (AcquireError::Closed | AcquireError::Resigned)) => Err(error),
        outcome => Ok(outcome.ok()),
    }
}
