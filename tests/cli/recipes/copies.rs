//! Copies of the manual's Rust recipes, each with a function that runs it.

/// Connects a new locker, which stands for another host.
pub(super) type Connect<'a> = &'a (dyn Fn() -> quorlock::Locker + Sync);

pub(super) const ALL: [fn(Connect<'_>); 6] =
    [once::run, cache::run, gpus::run, takeover::run, passing::run, election::run];

pub(super) mod once {
    use std::{error::Error, thread::sleep, time::{Duration, Instant}};
    use quorlock::Locker;

    /// Returns `true` if this host ran the job.
    fn nightly(locker: &Locker, job: fn() -> std::io::Result<()>) -> Result<bool, Box<dyn Error>> {
        let deadline = Instant::now() + Duration::from_secs(120);
        let mut guard = loop {
            match locker.lock("nightly").timeout(Duration::from_secs(1)).acquire() {
                Err(error) if error.is_contended() => return Ok(false),
                Err(error) if error.is_unavailable() && Instant::now() < deadline => sleep(Duration::from_secs(1)),
                result => break result?, // After a longer outage, no host may have run the job.
            }
        };
        job()?; // A failure frees the lock for another host.
        guard.at_least(Duration::from_secs(3600))?;
        Ok(true)
    }

    pub(super) fn run(connect: super::Connect<'_>) {
        assert!(nightly(&connect(), || Err(std::io::Error::other("failed"))).is_err());
        connect().wait_until_free("nightly", Duration::from_secs(60)).expect("success");
        let ran = [(); 3].map(|()| nightly(&connect(), || Ok(())).expect("success"));
        assert_eq!(ran, [true, false, false]);
    }

    /// Returns `true` if this host ran a job that succeeds.
    pub(in crate::recipes) fn run_host(locker: &Locker) -> bool {
        nightly(locker, || Ok(())).expect("the job runs here or elsewhere")
    }
}

mod cache {
    use std::{thread::sleep, time::{Duration, Instant}};
    use quorlock::{Error, Locker};

    fn report(locker: &Locker, read: impl Fn() -> Option<u64>, fill: impl Fn() -> u64) -> Result<u64, Error> {
        let (start, timeout) = (Instant::now(), Duration::from_secs(120));
        loop {
            if let Some(entry) = read() {
                return Ok(entry);
            }
            match locker.lock("fill/report").try_acquire() {
                // Another process may have finished since the read above.
                Ok(_guard) => return Ok(read().unwrap_or_else(fill)),
                Err(error) if error.is_contended() => locker.wait_until_free("fill/report", timeout)?,
                Err(error) if error.is_unavailable() && start.elapsed() < timeout => sleep(Duration::from_secs(1)),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) fn run(connect: super::Connect<'_>) {
        let entry = std::sync::OnceLock::new();
        let fill = || {
            sleep(Duration::from_millis(200));
            entry.set(7).expect("one fill");
            7
        };
        let read = || assert_eq!(report(&connect(), || entry.get().copied(), fill).expect("success"), 7);
        std::thread::scope(|scope| (0..3).for_each(|_| drop(scope.spawn(read))));
    }
}

pub(super) mod gpus {
    use std::time::{Duration, Instant};
    use quorlock::{AcquireError, LockGuard, Locker};

    const GPUS: u32 = 8;

    fn take_gpus(locker: &Locker, count: u32, timeout: Duration) -> Result<Vec<LockGuard>, AcquireError> {
        assert!(count <= GPUS, "this job would only block the others");
        let _gate = locker.lock("gpus/gate").timeout(timeout).acquire()?;
        let start = Instant::now();
        let mut permits = Vec::new();
        for _ in 0..count {
            let left = timeout.saturating_sub(start.elapsed());
            permits.push(locker.semaphore("gpus", GPUS).timeout(left).acquire()?);
        }
        Ok(permits)
    }

    async fn take_gpus_async(locker: &Locker, count: u32, timeout: Duration) -> Result<Vec<LockGuard>, AcquireError> {
        assert!(count <= GPUS, "this job would only block the others");
        let _gate = locker.lock("gpus/gate").timeout(timeout).await?;
        let start = Instant::now();
        let mut permits = Vec::new();
        for _ in 0..count {
            let left = timeout.saturating_sub(start.elapsed());
            permits.push(locker.semaphore("gpus", GPUS).timeout(left).await?);
        }
        Ok(permits)
    }

    pub(in crate::recipes) type Take = fn(&Locker, u32, Duration) -> Result<Vec<LockGuard>, AcquireError>;

    /// The recipe, and the same for async code.
    pub(in crate::recipes) const FORMS: [Take; 2] =
        [take_gpus, |locker, count, timeout| test_support::block_on(take_gpus_async(locker, count, timeout))];

    pub(super) fn run(connect: super::Connect<'_>) {
        let locker = connect();
        for take in FORMS {
            assert_eq!(take(&locker, GPUS, Duration::MAX).expect("success").len(), 8);
        }
    }
}

/// The page describes this recipe in prose.
mod takeover {
    use std::time::Duration;
    use quorlock::{Error, LockGuard, Locker};

    fn become_active(locker: &Locker) -> Result<LockGuard, Error> {
        Ok(locker.lock("active").ttl(Duration::from_secs(2)).timeout(Duration::MAX).acquire()?)
    }

    pub(super) fn run(connect: super::Connect<'_>) {
        let abandoned = become_active(&connect()).expect("success").into_token();
        assert_ne!(become_active(&connect()).expect("success").token(), &abandoned);
    }
}

/// The page describes this recipe in prose.
mod passing {
    use std::{thread::sleep, time::{Duration, Instant}};
    use quorlock::Locker;

    fn pass(first: &Locker, second: &Locker) -> Result<(), Box<dyn std::error::Error>> {
        let (start, timeout) = (Instant::now(), Duration::from_secs(120));
        let token = first.lock("deploy").timeout(timeout).acquire()?.into_token();
        loop {
            match second.lock("deploy").adopt(&token) {
                // A quarantine can end a little later for the second locker.
                Err(error) if error.is_unavailable() && start.elapsed() < timeout => sleep(Duration::from_millis(100)),
                result => return Ok(result?.release()?),
            }
        }
    }

    pub(super) fn run(connect: super::Connect<'_>) {
        pass(&connect(), &connect()).expect("success");
    }
}

pub(super) mod election {
    use quorlock::{Locker, Term};

    async fn lead(locker: Locker) -> Result<(), Box<dyn std::error::Error>> {
        let leader = locker.lock("scheduler").campaign()?;
        leader.run(schedule).await?;
        Ok(())
    }

    async fn schedule(term: Term) {
        println!("leading with token {}", term.fencing_token());
    }

    pub(super) fn run(connect: super::Connect<'_>) {
        run_on(connect()).expect("success");
    }

    /// Runs the recipe, and returns the error that ends it.
    pub(in super::super) fn run_on(locker: Locker) -> Result<(), String> {
        test_support::block_on(lead(locker)).map_err(|error| error.to_string())
    }
}
