//! Leader election: there is one leader per term, and a leader that fails or resigns is replaced.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::Duration,
};

use quorlock::{
    AcquireError, Builder, InvalidRequest, KeyState, Leader, Locker, LostReason, Term,
    testing::Servers,
};
use test_support::{
    block_on,
    child::{again, is_child},
    eventually,
    features::{ACL, lacks},
    ms, on_all, patient_shared, polled_once, secs, unhurried,
};

fn campaign(locker: &Locker) -> Leader {
    locker.lock("leader").ttl(secs(60)).campaign().unwrap()
}

fn number(term: &Term) -> u64 {
    term.fencing_token().get()
}

#[test]
fn resigned_leader_is_replaced() {
    let servers = Servers::start(3).unwrap();
    let (first, second) = (patient_shared(servers.tcp_urls()), patient_shared(servers.tcp_urls()));
    // The lock must not pass on by expiring.
    let leader = first.lock("leader").ttl(secs(3600)).campaign().unwrap();
    let term = leader.elected(secs(60)).unwrap();
    let next = campaign(&second);
    assert!(leader.is_leader() && !next.is_leader());
    assert!(matches!(next.elected(ms(20)), Err(AcquireError::DeadlineExceeded(_))));
    drop(leader);
    assert_eq!(term.lost_signal().reason(), Some(LostReason::Released));
    let earlier = number(&term);
    drop(term);
    let election = thread::spawn(move || (block_on(next.elected_async()).unwrap(), next));
    eventually("the other candidate is elected", || election.is_finished());
    let (later, next) = election.join().unwrap();
    assert!(number(&later) > earlier);
    assert_eq!(next.term().map(|term| number(&term)), Some(number(&later)));
}

#[test]
fn election_timeout_tells_another_leader_from_an_outage() {
    let mut servers = Servers::start(1).unwrap();
    let (first, second) = (patient_shared(servers.tcp_urls()), patient_shared(servers.tcp_urls()));
    let leader = campaign(&first);
    leader.elected(secs(60)).unwrap();
    let next = campaign(&second);
    eventually("it is refused", || second.stats().unwrap().contended > 0);
    let error = next.elected(ms(1)).unwrap_err();
    assert!(error.is_contended() && !error.is_unavailable(), "{error}");
    servers[0].kill().unwrap();
    eventually("it is down", || !second.stats().unwrap().nodes[0].ready);
    let error = next.elected(ms(1)).unwrap_err();
    assert!(error.is_unavailable() && error.attempt().unwrap().failed() == 1, "{error}");
}

#[test]
fn leader_campaigns_again_after_losing_its_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let leader = locker.lock("leader").ttl(secs(3)).campaign().unwrap();
    let mut last = leader.elected(secs(60)).unwrap();
    for _ in 0..3 {
        // The next extension detects the loss.
        servers.take_away("leader").unwrap();
        assert_eq!(last.lost_signal().wait(), LostReason::Refused);
        let next = leader.elected(secs(60)).unwrap();
        assert!(number(&next) > number(&last));
        last = next;
    }
}

#[test]
fn election_wakes_waiters_and_drops_cancelled_wakers() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let holder = locker.lock("leader").ttl(secs(600)).try_acquire().unwrap();
    let leader = campaign(&locker);
    let gone: Vec<_> = (0..1000).map(|_| polled_once(leader.elected_async())).collect();
    assert!(leader.elected(Duration::ZERO).is_err());
    assert_eq!(gone.iter().filter(|task| task.strong_count() > 0).count(), 0);
    thread::scope(|scope| {
        let waiting: Vec<_> = (0..4).map(|_| scope.spawn(|| leader.elected(secs(60)))).collect();
        holder.release().unwrap();
        let released_at = std::time::Instant::now();
        let terms = waiting.into_iter().map(|thread| number(&thread.join().unwrap().unwrap()));
        assert_eq!(terms.collect::<Vec<_>>(), [number(&leader.term().unwrap()); 4]);
        assert!(released_at.elapsed() < secs(30), "a waiter woke only at its deadline");
    });
    locker.close(secs(60)).unwrap();
    assert!(!leader.is_leader());
    eventually("it is over", || matches!(leader.elected(secs(60)), Err(AcquireError::Closed)));
}

#[test]
fn campaign_reports_invalid_requests_and_permission_errors() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let mistake = locker.lock("").campaign().unwrap_err();
    assert_eq!(mistake, InvalidRequest::EmptyResource);
    if lacks(&servers[0], ACL) {
        return;
    }
    // The nodes can still grant locks but cannot update fencing counters.
    on_all(&servers, &["ACL", "SETUSER", "default", "-hset"]);
    let leader = campaign(&locker);
    for _ in 0..2 {
        let error = leader.elected(secs(60)).unwrap_err();
        // The script fails first; after that the probe refuses the request.
        let messages = ["the script needs +del +exists +hmget +hset", "the user lacks +hset"];
        assert!(messages.iter().any(|text| error.to_string().contains(text)), "{error}");
    }
    on_all(&servers, &["ACL", "SETUSER", "default", "+hset"]);
    eventually("it goes on", || leader.elected(secs(60)).is_ok());
}

#[test]
fn status_shows_the_leader() {
    let servers = Servers::start(3).unwrap();
    let locker = Builder::new().nodes(servers.tcp_urls()).label("ann@web-2").connect().unwrap();
    let leader = campaign(&locker);
    leader.elected(secs(60)).unwrap();
    eventually("all say so", || {
        let nodes = Builder::new().nodes(servers.tcp_urls()).status("leader").unwrap();
        let is_ann = |state: &KeyState| matches!(state, KeyState::Held { label: Some(label), .. } if **label == *"ann@web-2");
        nodes.iter().all(|node| is_ann(node.state()))
    });
}

// Killed leaders.

/// The time for which a dead leader's lock remains.
const TTL: Duration = Duration::from_millis(300);

/// The longest wait for a new leader, in TTLs. It allows for slow process starts on a busy machine.
const TTLS_MAX: u32 = 100;

const NODES: &str = "QUORLOCK_TEST_NODES";

#[test]
fn killed_leader_is_replaced() {
    kill_leaders(8);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_hundred_killed_leaders_are_replaced() {
    kill_leaders(100);
}

/// Runs three candidate processes under background load, and kills and replaces the leader `times`
/// times.
fn kill_leaders(times: usize) {
    if is_child() {
        return lead();
    }
    let servers = Servers::start(3).unwrap();
    let (elected, elections) = channel();
    let start = || Candidate::start(&servers, elected.clone());
    let mut candidates: HashMap<u32, Candidate> =
        (0..3).map(|_| start()).map(|candidate| (candidate.0.id(), candidate)).collect();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let locker = patient_shared(servers.tcp_urls());
            while !is_over.load(Ordering::Relaxed) {
                drop(locker.lock("another").try_acquire());
            }
        });
        let mut terms = HashMap::new();
        let mut last = 0;
        for _ in 0..times {
            let (leader, term) = next(&elections, &mut terms, last);
            candidates.remove(&leader).expect("a leader that lives");
            let candidate = start();
            candidates.insert(candidate.0.id(), candidate);
            last = term;
        }
        next(&elections, &mut terms, last);
        is_over.store(true, Ordering::Relaxed);
    });
}

/// Waits for a term after `last` and returns its leader and number. Asserts that no term has two
/// leaders.
fn next(elections: &Receiver<(u32, u64)>, terms: &mut HashMap<u64, u32>, last: u64) -> (u32, u64) {
    loop {
        let (leader, term) = elections.recv_timeout(TTL * TTLS_MAX).expect("somebody leads");
        assert_eq!(*terms.entry(term).or_insert(leader), leader, "two leaders for {term}");
        if term > last {
            return (leader, term);
        }
    }
}

/// A process that is killed when this is dropped.
struct Candidate(Child);

impl Candidate {
    fn start(servers: &Servers, elected: Sender<(u32, u64)>) -> Self {
        let mut command = again();
        command.env(NODES, servers.tcp_urls().join(",")).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (id, output) = (child.id(), BufReader::new(child.stdout.take().unwrap()));
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Some((_, term)) = line.split_once("leads for ") {
                    // Fails once the test has ended.
                    let _ = elected.send((id, term.parse().unwrap()));
                }
            }
        });
        Self(child)
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Campaigns and prints each term until the process is killed.
fn lead() {
    let nodes = std::env::var(NODES).unwrap();
    let locker = unhurried().nodes(nodes.split(',')).connect().unwrap();
    let leader = locker.lock("leader").ttl(TTL).campaign().unwrap();
    loop {
        let term = leader.elected(secs(600)).unwrap();
        println!("leads for {}", number(&term));
        term.lost_signal().wait();
    }
}
