//! A common interface for the locker APIs and the baseline, so that benchmarks can interleave them.

use std::{
    error::Error,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use quorlock::{LocalGuard, LocalLocker, LockGuard, LockRequest, Locker};

use super::baseline::Baseline;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A client that alternately acquires and releases one lock.
pub trait Contender {
    fn acquire(&mut self) -> Result<()>;
    fn release(&mut self) -> Result<()>;
}

impl Contender for Baseline {
    fn acquire(&mut self) -> Result<()> {
        Ok(self.acquire()?)
    }

    fn release(&mut self) -> Result<()> {
        Ok(self.release()?)
    }
}

/// A function that describes the lock to acquire.
pub type Request = fn(&LocalLocker) -> LockRequest<'static, LocalLocker>;

/// The default TTL of the other contenders. A `LocalLocker` has none.
const LOCAL_TTL: Duration = Duration::from_secs(15);

pub struct Local {
    locker: LocalLocker,
    request: Request,
    guard: Option<LocalGuard>,
}

impl Local {
    pub fn new(locker: LocalLocker, request: Request) -> Self {
        Self { locker, request, guard: None }
    }
}

impl Contender for Local {
    fn acquire(&mut self) -> Result<()> {
        self.guard = Some((self.request)(&self.locker).ttl(LOCAL_TTL).try_acquire()?);
        Ok(())
    }

    fn release(&mut self) -> Result<()> {
        Ok(self.guard.take().ok_or("not acquired")?.release()?)
    }
}

pub struct Blocking {
    locker: Locker,
    guard: Option<LockGuard>,
}

impl Blocking {
    pub fn new(locker: Locker) -> Self {
        Self { locker, guard: None }
    }
}

impl Contender for Blocking {
    fn acquire(&mut self) -> Result<()> {
        self.guard = Some(self.locker.lock("blocking").try_acquire()?);
        Ok(())
    }

    fn release(&mut self) -> Result<()> {
        Ok(self.guard.take().ok_or("not acquired")?.release()?)
    }
}

/// A contender that uses the async API on a minimal executor.
pub struct Future {
    locker: Locker,
    guard: Option<LockGuard>,
}

impl Future {
    pub fn new(locker: Locker) -> Self {
        Self { locker, guard: None }
    }
}

impl Contender for Future {
    fn acquire(&mut self) -> Result<()> {
        self.guard = Some(block_on(self.locker.lock("future").try_acquire_async())?);
        Ok(())
    }

    fn release(&mut self) -> Result<()> {
        Ok(block_on(self.guard.take().ok_or("not acquired")?.release_async())?)
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl std::future::Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
