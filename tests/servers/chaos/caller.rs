//! One of many callers that share a locker. It checks each vote against the state of the server.

use std::{
    mem,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Acquire, AcquireError, Attempt, ExtendError, LockGuard, Locker, NodeError, ReleaseError, Vote,
    testing::{Server, Servers},
};
use test_support::{block_on, labelled, ms, pttl, random::Random, secs};

use super::counters::Seen;

pub(crate) const NODES: usize = 3;
const QUORUM: usize = 2;
/// The number of concurrent requests per caller.
const BATCH: usize = 8;
/// The resources that all callers compete for.
const SHARED: [&str; 4] = ["a", "b", "c", "d"];
/// Long enough that a lock cannot expire before it is checked.
const TTL: Duration = secs(60);
const TTL_SHORT: Duration = ms(40);

/// State shared by all callers.
pub(crate) struct Run {
    pub(crate) servers: Servers,
    /// Whether each resource in `SHARED` is currently held.
    held: [AtomicBool; SHARED.len()],
    pub(crate) over: AtomicBool,
    /// The sum over all callers, which they update after each batch.
    seen: Mutex<Seen>,
}

impl Run {
    pub(crate) fn new(servers: Servers) -> Self {
        Self {
            servers,
            held: Default::default(),
            over: AtomicBool::new(false),
            seen: Mutex::default(),
        }
    }

    pub(crate) fn seen(&self) -> Seen {
        *self.seen.lock().unwrap()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }
}

/// Ends the run for all threads when dropped, including during a panic.
pub(crate) struct Over<'a>(pub(crate) &'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// The parameters of one acquire.
struct Request {
    resource: String,
    /// The index in `SHARED`. `None` for a resource that is used only once, which no node may
    /// refuse.
    shared: Option<usize>,
    ttl: Duration,
    /// How long to wait for the lock. `None` makes a single attempt.
    timeout: Option<Duration>,
}

impl Request {
    fn start(&self, locker: &Locker) -> Acquire {
        let mut request = locker.lock(&self.resource).ttl(self.ttl);
        if self.ttl == TTL_SHORT {
            request = request.without_keep_alive();
        }
        match self.timeout {
            Some(timeout) => request.timeout(timeout).acquire_async(),
            None => request.try_acquire_async(),
        }
    }

    /// Asserts that every vote is possible for this request.
    fn check_votes(&self, attempt: &Attempt) {
        for (_, vote) in attempt.votes() {
            match vote {
                Vote::Refused => {
                    assert!(self.shared.is_some(), "nobody else wants it: {attempt:?}")
                }
                Vote::Granted | Vote::Pending | Vote::Unknown(NodeError::Timeout) => {}
                _ => panic!("{attempt:?}"),
            }
        }
    }
}

/// One of the threads that share a locker.
pub(crate) struct Caller<'a> {
    run: &'a Run,
    locker: Locker,
    /// Whether the locker hands locks to local waiters without deleting the keys.
    hands_over: bool,
    random: Random,
    name: u64,
    /// The number of requests so far, which makes the caller's own resource names unique.
    requests: u64,
    /// Observations since the last batch.
    seen: Seen,
}

impl<'a> Caller<'a> {
    pub(crate) fn new(
        run: &'a Run,
        (locker, hands_over): (Locker, bool),
        name: u64,
        random: Random,
    ) -> Self {
        Self { run, locker, hands_over, random, name, requests: 0, seen: Seen::default() }
    }

    pub(crate) fn work(mut self) {
        let _over = Over(&self.run.over);
        while !self.run.is_over() {
            self.batch();
            let mut total = self.run.seen.lock().unwrap();
            *total = total.and(mem::take(&mut self.seen));
        }
    }

    /// Starts a batch of requests, cancels some at random times and checks the results of the rest.
    fn batch(&mut self) {
        let requests: Vec<_> = (0..BATCH).map(|_| self.request()).collect();
        let mut acquires: Vec<_> =
            requests.iter().map(|request| Some(request.start(&self.locker))).collect();
        for acquire in &mut acquires {
            if self.random.below(3) == 0 {
                thread::sleep(Duration::from_micros(self.random.below(800)));
                drop(acquire.take());
            }
        }
        for (request, acquire) in requests.iter().zip(acquires) {
            if let Some(acquire) = acquire {
                self.settled(request, block_on(acquire));
            }
        }
    }

    fn request(&mut self) -> Request {
        self.requests += 1;
        let kind = self.random.below(16);
        let shared = (kind < 6).then(|| self.random.below(SHARED.len() as u64) as usize);
        let own = || format!("{}-{}", self.name, self.requests);
        Request {
            resource: shared.map_or_else(own, |which| SHARED[which].into()),
            shared,
            ttl: if kind == 15 { TTL_SHORT } else { TTL },
            timeout: (kind < 2).then(|| ms(2 + self.random.below(20))),
        }
    }

    fn settled(&mut self, request: &Request, result: Result<LockGuard, AcquireError>) {
        match result {
            Ok(guard) if request.ttl == TTL_SHORT => self.outlive(request, guard),
            Ok(guard) => self.hold(request, guard),
            Err(AcquireError::DeadlineExceeded(None)) => self.seen.refused += 1,
            Err(AcquireError::DeadlineExceeded(Some(attempt))) => {
                // Flow control holds a request back from all nodes or from none.
                let is_held_back = |vote: &Vote| matches!(vote, Vote::NotSent(NodeError::Backlog));
                if !attempt.votes().all(|(_, vote)| is_held_back(vote)) {
                    request.check_votes(&attempt);
                }
                self.seen.refused += 1;
            }
            Err(AcquireError::NoQuorum(attempt) | AcquireError::Contended(attempt)) => {
                request.check_votes(&attempt);
                self.seen.refused += 1;
            }
            Err(AcquireError::Expired(_)) if request.ttl == TTL_SHORT => self.seen.refused += 1,
            Err(error) => panic!("{error}"),
        }
    }

    fn hold(&mut self, request: &Request, guard: LockGuard) {
        let held = request.shared.map(|which| &self.run.held[which]);
        let others = held.is_some_and(|held| held.swap(true, Ordering::SeqCst));
        assert!(!others, "two holders of {}", request.resource);
        self.check_granted(request, &guard);
        let mut ttl = TTL;
        for _ in 0..self.random.below(3) {
            let longer = ttl + TTL;
            if self.random.below(4) == 0 {
                // The extension still runs eventually.
                drop(guard.extend_async(longer));
            } else {
                self.extend(request, &guard, ttl, longer);
            }
            ttl = longer;
        }
        if let Some(held) = held {
            held.store(false, Ordering::SeqCst);
        }
        match self.random.below(4) {
            0 => drop(guard),
            1 => drop(guard.release_async()),
            _ => self.release(request, guard),
        }
    }

    fn servers(&self) -> std::slice::Iter<'a, Server> {
        self.run.servers.iter()
    }

    fn holds(server: &Server, request: &Request, token: &str) -> bool {
        server.get(&request.resource).unwrap() == Some(labelled(token))
    }

    /// Asserts that every node that has granted the lock stores its token.
    fn check_granted(&mut self, request: &Request, guard: &LockGuard) {
        let Some((claim, _)) = guard.votes() else {
            return assert!(!guard.is_valid(), "nothing is known of it: {guard:?}");
        };
        request.check_votes(&claim);
        assert!(claim.granted() >= QUORUM, "{claim:?}");
        for (server, (_, vote)) in self.servers().zip(claim.votes()) {
            if matches!(vote, Vote::Granted) {
                let holds = Self::holds(server, request, guard.token().as_str());
                assert!(holds || !guard.is_valid(), "not granted: {claim:?}");
                self.seen.grants_read += u64::from(holds);
            }
        }
        self.seen.granted += 1;
    }

    /// Lets a lock expire, and asserts that its keys exist while it is valid and are gone
    /// afterwards.
    fn outlive(&mut self, request: &Request, guard: LockGuard) {
        let granted = Instant::now();
        self.check_granted(request, &guard);
        thread::sleep((TTL_SHORT + ms(5)).saturating_sub(granted.elapsed()));
        for (server, (_, vote)) in self.servers().zip(guard.attempt().votes()) {
            let over = matches!(vote, Vote::Granted);
            assert!(!over || server.get(&request.resource).unwrap().is_none(), "its time is over");
        }
        self.seen.outlived += 1;
        drop(guard);
    }

    /// Extends the lock, and asserts that the TTL increased on every node that confirmed.
    fn extend(&mut self, request: &Request, guard: &LockGuard, before: Duration, ttl: Duration) {
        let attempt = match block_on(guard.extend_async(ttl)) {
            Ok(_) => {
                let attempt = guard.votes().unwrap().1.unwrap();
                assert!(attempt.granted() >= QUORUM, "{attempt:?}");
                attempt
            }
            Err(ExtendError::NoQuorum { attempt, .. }) => *attempt,
            Err(error) => panic!("{error}"),
        };
        let (claim, _) = guard.votes().unwrap();
        let votes = claim.votes().zip(attempt.votes());
        for (server, ((_, claim), (_, vote))) in self.servers().zip(votes) {
            if matches!(vote, Vote::Failed(NodeError::Joining | NodeError::LeftOut)) {
                // No connection is lost here, so only a node that refused the lock can have got it
                // later, from a repair or from its wait queue.
                let was_contended = request.shared.is_some() && !matches!(claim, Vote::Granted);
                assert!(was_contended, "needless repair after {claim:?}: {attempt:?}");
            }
            match vote {
                Vote::Granted | Vote::Failed(NodeError::Joining | NodeError::LeftOut) => {
                    let left = pttl(server, &request.resource);
                    let longer = Duration::from_millis(left.max(0) as u64) > before;
                    assert!(longer, "not extended: {left} ms are left, {attempt:?}");
                    self.seen.extensions_read += 1;
                }
                Vote::Refused => {
                    assert!(!matches!(claim, Vote::Granted), "it holds it: {attempt:?}")
                }
                Vote::Unknown(NodeError::Timeout) => self.seen.changes_late += 1,
                Vote::Pending | Vote::NotSent(NodeError::LeftOut) => {}
                _ => panic!("{attempt:?}"),
            }
        }
    }

    /// Releases the lock, and asserts that the token is gone from every node that confirmed.
    fn release(&mut self, request: &Request, guard: LockGuard) {
        let token = guard.token().to_string();
        let (claim, _) = guard.votes().unwrap();
        let attempt = match block_on(guard.release_async()) {
            Ok(()) if self.hands_over => return,
            Ok(()) => {
                let held = self.servers().filter(|server| Self::holds(server, request, &token));
                assert!(held.count() <= NODES - QUORUM, "not released");
                self.seen.releases_read += QUORUM as u64;
                return;
            }
            Err(ReleaseError::NoQuorum(attempt)) => attempt,
            Err(error) => panic!("{error}"),
        };
        let votes = claim.votes().zip(attempt.votes());
        for (server, ((_, claim), (_, vote))) in self.servers().zip(votes) {
            match vote {
                Vote::Granted => {
                    assert!(!Self::holds(server, request, &token), "not released: {attempt:?}");
                    self.seen.releases_read += 1;
                }
                Vote::Refused => {
                    assert!(!matches!(claim, Vote::Granted), "it held it: {attempt:?}")
                }
                Vote::Unknown(NodeError::Timeout) => self.seen.changes_late += 1,
                _ => panic!("{attempt:?}"),
            }
        }
    }
}
