//! A client that randomly acquires, holds, extends and releases locks, and logs the intervals in
//! which it relies on them.
//!
//! A logged claim never exceeds what the locker reported: the client reads the clock before the
//! validity, and logs the end of a claim before it sends the release.

use std::{thread, time::Duration};

use quorlock::{
    AcquireError, Builder, CloseError, ConnectError, ExtendError, Fencing, FencingToken, KeepAlive,
    LocalGuard, LocalLocker, LockGuard, LockRequest, Locker, RestartGuard, RetryPolicy, Token,
    internal::clock,
};
use test_support::random::Random;
use test_support::with_ttl;

use super::{
    history::{Claim, Fenced, Line},
    ms,
    process::{Log, Orders, Phase, setting},
    secs,
};

/// The TTL of contended locks. It is shorter than many pauses and outages.
pub const TTL: Duration = ms(600);

/// The resources that all clients compete for.
pub const RESOURCES: [&str; 3] = ["a", "b", "c"];

/// The number of permits of the semaphore.
const PERMITS: u32 = 2;

/// Runs the client process through all phases.
pub fn run(orders: &Orders) {
    // Half of the clients use `LocalLocker` and half use `Locker`.
    let number: u64 = setting("NUMBER").parse().unwrap();
    if number.is_multiple_of(2) {
        Client::<LocalLocker>::new(number, orders).run();
    } else {
        Client::<Locker>::new(number, orders).run();
    }
}

struct Client<'a, L> {
    number: u64,
    orders: &'a Orders,
    log: Log,
    random: Random,
    locker: Option<L>,
    /// The number of private resources used so far.
    own: u64,
}

/// The resources of a request, and the maximum number of concurrent holders of each.
#[derive(Clone, Debug)]
struct Wanted {
    resources: Vec<String>,
    together: u32,
}

impl Wanted {
    fn alone(resource: &str) -> Self {
        Self { resources: vec![resource.into()], together: 1 }
    }

    fn draw(random: &mut Random) -> Self {
        let mut resources = RESOURCES.map(String::from).to_vec();
        resources.rotate_left(random.below(3) as usize);
        let (count, together) = match random.below(8) {
            0..4 => (1, 1),
            4..6 => (1, u32::MAX),
            6 => (2, 1),
            _ => return Self { resources: vec!["permits".into()], together: PERMITS },
        };
        resources.truncate(count);
        Self { resources, together }
    }
}

/// How a held lock ends.
enum End {
    Released,
    Dropped,
}

impl<'a, L: Locking> Client<'a, L> {
    fn new(number: u64, orders: &'a Orders) -> Self {
        let seed: u64 = setting("SEED").parse().unwrap();
        let random = Random(seed ^ number);
        Self { number, orders, log: Log::open(), random, locker: None, own: 0 }
    }

    fn run(mut self) {
        self.connect(Phase::Work);
        while self.orders.phase() == Phase::Work {
            self.round();
        }
        self.settle();
        self.orders.wait_for(Phase::Prove);
        if self.orders.phase() == Phase::Prove {
            self.prove();
        }
        self.orders.wait_for(Phase::End);
    }

    /// Retries connecting until there is a quorum or the phase `until` has passed.
    fn connect(&mut self, until: Phase) {
        let always = setting("GUARD") == "always";
        let guard = if always { RestartGuard::Always } else { RestartGuard::Off };
        let builder = with_ttl().nodes(setting("NODES").split(',')).restart_guard(guard);
        // A third of the clients repair their locks on nodes that lost them.
        // Each request decides on keep-alive, so that the other locks can expire.
        let builder = builder.without_keep_alive().repair(self.number.is_multiple_of(3));
        let builder = builder.retry(RetryPolicy::jittered(ms(5), ms(30)));
        let builder = if always { builder.ttl_max(TTL) } else { builder };
        while self.locker.is_none() && self.orders.phase() <= until {
            self.locker = L::connect(builder.clone().ttl(TTL)).ok();
        }
    }

    fn round(&mut self) {
        if setting("OWN") == "yes" && self.random.below(3) == 0 {
            return self.have_own();
        }
        let wanted = Wanted::draw(&mut self.random);
        let kept_alive = self.random.below(3) == 0;
        let fencing = if wanted.together == 1 { self.some_fencing() } else { Fencing::Off };
        let request = self.locker().ask(&wanted).timeout(ms(300)).fencing(fencing);
        let asked = clock::now().as_nanos();
        match if kept_alive { L::acquire_kept(request) } else { L::acquire(request) } {
            Ok(guard) => {
                self.fenced(&wanted, &guard, asked);
                self.hold(&wanted, &guard, kept_alive).end(self, guard);
            }
            Err(error) => self.failed(&error),
        }
    }

    fn some_fencing(&mut self) -> Fencing {
        match self.random.below(4) {
            0 => Fencing::Confirmed,
            1 => Fencing::OneRoundTrip,
            _ => Fencing::Off,
        }
    }

    /// Takes and releases an uncontended lock with a long TTL. A remaining key then reveals a lost
    /// release.
    fn have_own(&mut self) {
        self.own += 1;
        let resource = format!("own-{}-{}", self.number, self.own);
        self.log.line(&Line::Own { resource: resource.clone() }.to_string());
        let wanted = Wanted::alone(&resource);
        match L::acquire(self.locker().ask(&wanted).ttl(secs(300)).timeout(ms(50))) {
            Ok(guard) => {
                self.claim(&wanted, &guard, 0);
                // Hold it either not at all or long enough for connections to break.
                thread::sleep(ms(self.random.below(2) * self.random.below(60)));
                self.some_end().end(self, guard);
            }
            Err(error) => self.failed(&error),
        }
    }

    /// Holds the lock for a random time, possibly extends it, and chooses how to end it.
    fn hold(&mut self, wanted: &Wanted, guard: &L::Guard, kept_alive: bool) -> End {
        let until = self.claim(wanted, guard, 0);
        let for_ms = match self.random.below(10) {
            0..7 => self.random.below(10),
            7..9 => 50 + self.random.below(200),
            // This often outlasts a lock that is not kept alive.
            _ => 300 + self.random.below(700),
        };
        let until = self.rely(wanted, guard, ms(for_ms), until);
        if !kept_alive && self.random.below(3) == 0 {
            let until = self.extend(wanted, guard, until);
            let for_ms = self.random.below(60);
            self.rely(wanted, guard, ms(for_ms), until);
        }
        self.some_end()
    }

    fn some_end(&mut self) -> End {
        if self.random.below(2) == 0 { End::Released } else { End::Dropped }
    }

    /// Checks the lock every few milliseconds for `time`. Returns the end of the claim, or 0 if the
    /// lock was lost.
    fn rely(&self, wanted: &Wanted, guard: &L::Guard, time: Duration, claimed: u64) -> u64 {
        let (end, mut claimed) = (clock::now().after(time), claimed);
        while clock::now() < end {
            thread::sleep(ms(5).min(end.since(clock::now())));
            claimed = self.claim(wanted, guard, claimed);
            if guard.validity().is_zero() {
                self.let_go(guard);
                self.count("lost");
                return 0;
            }
        }
        claimed
    }

    fn extend(&mut self, wanted: &Wanted, guard: &L::Guard, claimed: u64) -> u64 {
        let shorter = self.random.below(3) == 0;
        let ttl = if shorter { TTL / 3 } else { TTL };
        if shorter {
            self.let_go(guard);
        }
        match guard.extend(ttl) {
            Ok(_) => self.count("extended"),
            Err(ExtendError::Lost(_) | ExtendError::Expired) => self.count("too-late-to-extend"),
            Err(ExtendError::NoQuorum { .. }) => self.count("not-extended"),
            Err(error) => panic!("{error}"),
        }
        self.claim(wanted, guard, if shorter { 0 } else { claimed })
    }

    /// Logs a claim if the validity now ends after `claimed`, and returns the end of the latest
    /// claim.
    fn claim(&self, wanted: &Wanted, guard: &L::Guard, claimed: u64) -> u64 {
        let from = clock::now();
        let until = from.after(guard.validity()).as_nanos();
        if until <= claimed + SAME || until == from.as_nanos() {
            return claimed;
        }
        for resource in &wanted.resources {
            let (resource, token) = (resource.clone(), guard.token().as_str().into());
            let claim =
                Claim { resource, token, from: from.as_nanos(), until, together: wanted.together };
            self.log.line(&Line::Claim(claim).to_string());
        }
        until
    }

    fn fenced(&self, wanted: &Wanted, guard: &L::Guard, asked: u64) {
        let (numbers, given) = (guard.fencing_token().into_iter(), clock::now().as_nanos());
        for (number, resource) in
            numbers.flat_map(|it| wanted.resources.iter().map(move |to| (it.get(), to)))
        {
            let fenced = Fenced { resource: resource.clone(), number, asked, given };
            self.log.line(&Line::Fenced(fenced).to_string());
        }
    }

    fn let_go(&self, guard: &L::Guard) {
        let at = clock::now().as_nanos();
        self.log.line(&Line::LetGo { token: guard.token().as_str().into(), at }.to_string());
    }

    fn failed(&self, error: &AcquireError) {
        self.count(match error {
            AcquireError::Contended(_) => "contended",
            AcquireError::DeadlineExceeded(_) => "deadline-exceeded",
            AcquireError::Expired(_) => "expired",
            AcquireError::NoQuorum(_) => "no-quorum",
            error => panic!("{error}"),
        });
    }

    fn count(&self, what: &str) {
        self.log.line(&Line::Count { what: what.into() }.to_string());
    }

    fn settle(&mut self) {
        let unconfirmed = self.locker.take().map_or(0, L::settle);
        self.log.line(&Line::Settled { unconfirmed }.to_string());
    }

    /// Acquires every contended resource, to show that the system has recovered.
    fn prove(&mut self) {
        self.connect(Phase::Prove);
        for resource in RESOURCES {
            let wanted = Wanted::alone(resource);
            let guard = L::acquire(self.locker().ask(&wanted).timeout(PROOF_TIMEOUT)).unwrap();
            self.claim(&wanted, &guard, 0);
            End::Released.end(self, guard);
            self.log.line(&Line::Proved { resource: resource.into() }.to_string());
        }
    }

    fn locker(&self) -> &L {
        self.locker.as_ref().expect("connected")
    }
}

impl End {
    fn end<L: Locking>(self, client: &Client<'_, L>, guard: L::Guard) {
        let token = guard.token().as_str().into();
        client.let_go(&guard);
        match self {
            Self::Released if guard.release() => client.count("release-confirmed"),
            Self::Released => client.count("release-not-confirmed"),
            Self::Dropped => client.count("dropped"),
        }
        client.log.line(&Line::Released { token }.to_string());
    }
}

/// The common interface of `LocalLocker` and `Locker`.
trait Locking: Sized {
    type Guard: Holding;

    fn connect(builder: Builder) -> Result<Self, ConnectError>;
    fn ask(&self, wanted: &Wanted) -> LockRequest<'static, Self>;
    fn acquire(request: LockRequest<'_, Self>) -> Result<Self::Guard, AcquireError>;
    /// Acquires a lock with keep-alive, if the locker supports that.
    fn acquire_kept(request: LockRequest<'_, Self>) -> Result<Self::Guard, AcquireError>;
    /// Shuts down the locker and returns the number of unconfirmed releases.
    fn settle(self) -> usize;
}

trait Holding {
    fn validity(&self) -> Duration;
    fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError>;
    /// Releases the lock and returns `true` if that was confirmed.
    fn release(self) -> bool;
    fn token(&self) -> &Token;
    fn fencing_token(&self) -> Option<FencingToken>;
}

macro_rules! locking {
    ($locker:ty, $guard:ty, $connect:ident, $($own:tt)*) => {
        impl Locking for $locker {
            type Guard = $guard;

            fn connect(builder: Builder) -> Result<Self, ConnectError> {
                builder.$connect()
            }

            fn ask(&self, wanted: &Wanted) -> LockRequest<'static, Self> {
                match (&wanted.resources[..], wanted.together) {
                    ([resource], 1) => self.lock(resource.clone()),
                    ([resource], PERMITS) => self.semaphore(resource.clone(), PERMITS),
                    ([resource], _) => self.lock(resource.clone()).shared(),
                    (resources, _) => self.lock_all(resources),
                }
            }

            fn acquire(request: LockRequest<'_, Self>) -> Result<$guard, AcquireError> {
                request.acquire()
            }

            $($own)*
        }

        impl Holding for $guard {
            fn validity(&self) -> Duration {
                self.validity()
            }

            fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError> {
                self.extend(ttl)
            }

            fn release(self) -> bool {
                self.release().is_ok()
            }

            fn token(&self) -> &Token {
                self.token()
            }

            fn fencing_token(&self) -> Option<FencingToken> {
                self.fencing_token()
            }
        }
    };
}

locking! {
    LocalLocker, LocalGuard, connect_local,
    fn acquire_kept(request: LockRequest<'_, Self>) -> Result<LocalGuard, AcquireError> {
        request.try_acquire()
    }

    fn settle(self) -> usize {
        self.flush(SETTLE_TIMEOUT)
    }
}

locking! {
    Locker, LockGuard, connect,
    fn acquire_kept(request: LockRequest<'_, Self>) -> Result<LockGuard, AcquireError> {
        request.keep_alive(KeepAlive::default()).acquire()
    }

    fn settle(self) -> usize {
        match self.close(SETTLE_TIMEOUT) {
            Ok(()) => 0,
            Err(CloseError::Unconfirmed { releases }) => releases,
            Err(error) => panic!("{error}"),
        }
    }
}

/// The tolerance, in nanoseconds, within which two computed end times count as equal.
const SAME: u64 = 1_000_000;

/// The timeout for releases after all faults are undone. Like `PROOF_TIMEOUT`, it is generous even
/// for a busy machine.
const SETTLE_TIMEOUT: Duration = secs(20);
const PROOF_TIMEOUT: Duration = secs(20);
