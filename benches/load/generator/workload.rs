//! The description of a generator's callers, and the requests that they make.

use std::{
    fmt,
    str::FromStr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use quorlock::{Fencing, LockRequest, Locker};

use super::Result;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Lock {
    Plain,
    Fenced,
    Readers,
    Permits,
    Slots,
    /// `lock_all` of [`RESOURCES`] resources.
    Multi,
    /// `lock_all` of [`RESOURCES_BATCH`] resources.
    Batch,
    /// `lock_all` of a new resource and the named one, so that no two requests share a local queue.
    Order,
}

impl Lock {
    const ALL: [Self; 8] = [
        Self::Plain,
        Self::Fenced,
        Self::Readers,
        Self::Permits,
        Self::Slots,
        Self::Multi,
        Self::Batch,
        Self::Order,
    ];
}

/// A typical size for `lock_all`, which every release accepts.
const RESOURCES: u32 = 4;
/// A size at which waiters overload the nodes if they join the queue of every resource.
const RESOURCES_BATCH: u32 = 200;

/// The number in the name of the next order's own resource.
static NEXT_ORDER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
pub struct Workload {
    pub lock: Lock,
    /// The number of holders that one name admits.
    pub places: u32,
    pub lockers: usize,
    /// The number of tasks in all lockers together.
    pub tasks: usize,
    pub has_new_names: bool,
    /// The mean time for which a caller holds the lock.
    pub hold: Duration,
    /// The largest deviation of a hold from the mean, as a fraction of the mean.
    pub spread: f64,
    /// The pause before each request of a writer with its own locker, or zero for no writer.
    pub writer_pause: Duration,
    /// The timeout of a caller's request, or `None` for the default.
    pub timeout: Option<Duration>,
}

impl Workload {
    /// Returns a caller's request for the name with this number.
    pub fn request(&self, locker: &Locker, number: u64) -> LockRequest<'static, Locker> {
        let name = self.name(number);
        let request = match self.lock {
            Lock::Plain | Lock::Multi | Lock::Batch => self.exclusive_request(locker, number),
            Lock::Fenced => locker.lock(name).fencing(Fencing::Confirmed),
            Lock::Readers => locker.lock(name).shared(),
            Lock::Permits => locker.semaphore(name, self.places),
            Lock::Slots => locker.slots(name, self.places),
            Lock::Order => {
                let own = format!("order-{:08}", NEXT_ORDER.fetch_add(1, Relaxed));
                locker.lock_all([own, name])
            }
        };
        if let Some(timeout) = self.timeout { request.timeout(timeout) } else { request }
    }

    /// Returns a request that excludes all callers from the name with this number.
    pub fn exclusive_request(&self, locker: &Locker, number: u64) -> LockRequest<'static, Locker> {
        let name = self.name(number);
        let parts = match self.lock {
            Lock::Slots => self.places,
            Lock::Multi => RESOURCES,
            Lock::Batch => RESOURCES_BATCH,
            _ => return locker.lock(name),
        };
        locker.lock_all((0..parts).map(|part| format!("{name}:{part}")))
    }

    /// Returns a name of constant length. Keys that are locked together get a cluster hash tag.
    fn name(&self, number: u64) -> String {
        match self.lock {
            Lock::Slots | Lock::Multi | Lock::Batch => format!("{{load-{number:08}}}"),
            _ => format!("load-{number:08}"),
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lock, places, lockers, tasks, has_new_names, spread, .. } = self;
        let (hold, pause) = (self.hold.as_millis(), self.writer_pause.as_millis());
        write!(f, "{lock:?} {places} {lockers} {tasks} {has_new_names} {hold} {spread} {pause}")?;
        if let Some(timeout) = self.timeout {
            write!(f, " {}", timeout.as_millis())?;
        }
        Ok(())
    }
}

impl FromStr for Workload {
    type Err = Box<dyn std::error::Error>;

    fn from_str(text: &str) -> Result<Self> {
        let mut fields = text.split(' ');
        let mut next = || fields.next().ok_or("the workload is incomplete");
        let name = next()?;
        let lock = Lock::ALL.into_iter().find(|lock| format!("{lock:?}") == name);
        Ok(Self {
            lock: lock.ok_or("unknown lock kind")?,
            places: next()?.parse()?,
            lockers: next()?.parse()?,
            tasks: next()?.parse()?,
            has_new_names: next()?.parse()?,
            hold: Duration::from_millis(next()?.parse()?),
            spread: next()?.parse()?,
            writer_pause: Duration::from_millis(next()?.parse()?),
            timeout: fields.next().map(str::parse).transpose()?.map(Duration::from_millis),
        })
    }
}
