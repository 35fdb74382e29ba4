//! `LocalLocker` behind proxies that randomly delay, stall and cut connections, so that many
//! acquires time out.
//!
//! The tests check three invariants: a lock has one holder; a node that granted a lock stores its
//! token; and no key remains whose connection survived.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime},
};

use quorlock::{
    AcquireError, Builder, LocalGuard, LocalLocker, NodeError, Token, Vote,
    testing::{Server, Servers},
};

#[cfg(feature = "tls-ring")]
use test_support::authority::Authority;
use test_support::{
    eventually, labelled, ms,
    proxy::{Chaos, Flow, Plan, Proxy},
    pttl,
    random::Random,
    with_ttl,
};

const CLIENTS: u64 = 3;
const RESOURCES: [&str; 3] = ["a", "b", "c"];
const TTL: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(600);

/// Outcome counts, summed over all clients.
#[derive(Default, Debug)]
struct Seen {
    granted: AtomicU64,
    contended: AtomicU64,
    no_quorum: AtomicU64,
    timed_out: AtomicU64,
    abandoned: AtomicU64,
    extended: AtomicU64,
}

impl Seen {
    /// Returns `true` once every outcome has occurred often enough for a run of `acquires` rounds.
    fn is_enough(&self, acquires: u64, proxies: &[Proxy]) -> bool {
        let at_least = |counter: &AtomicU64, bound| counter.load(Ordering::SeqCst) >= bound;
        at_least(&self.granted, acquires / 10)
            && at_least(&self.no_quorum, acquires / 100)
            && at_least(&self.timed_out, acquires / 20)
            && at_least(&self.abandoned, acquires / 50)
            && proxies.iter().map(Proxy::ended).sum::<usize>() > 10
    }
}

/// How a run treats its number of rounds.
#[derive(Clone, Copy, PartialEq)]
enum Rounds {
    /// Continue until every outcome has occurred often enough. This tolerates a busy machine.
    AtLeast,
    /// Stop after the given number, and fail if an outcome was too rare.
    Exactly,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::SeqCst);
}

#[test]
fn random_faults_cause_no_false_grants_or_leaked_keys() {
    hold(300, Rounds::AtLeast, Servers::start(5).unwrap(), &with_ttl());
}

/// The share of each outcome depends on the machine's load, so this test must run alone.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_fixed_number_of_rounds_reaches_every_outcome_share() {
    hold(10_200, Rounds::Exactly, Servers::start(5).unwrap(), &with_ttl());
}

/// The proxies cut TLS records instead of commands.
#[cfg(feature = "tls-ring")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_random_faults_over_tls_cause_no_false_grants_or_leaked_keys() {
    let authority = Authority::new();
    let builder = with_ttl().tls(quorlock::Tls::new().ca(authority.ca()));
    hold(3_000, Rounds::AtLeast, authority.servers(5), &builder);
}

/// Runs `acquires` rounds, divided among the clients, and checks the invariants.
fn hold(acquires: u64, mode: Rounds, servers: Servers, builder: &Builder) {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(|| {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
    });
    println!("SEED={seed}");
    let proxies: Vec<_> = servers.iter().map(|server| rough_proxy(server, seed)).collect();
    let (seen, held) = (Seen::default(), [const { AtomicBool::new(false) }; RESOURCES.len()]);
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (servers, proxies, seen, held) = (&servers, &proxies, &seen, &held);
            scope.spawn(move || {
                let locker = connect(builder, proxies);
                let mut random = Random(seed ^ client);
                let (mut rounds, mut abandoned_before) = (0, 0);
                // How often each outcome occurs depends on the machine's load.
                while rounds < acquires / CLIENTS
                    || (mode == Rounds::AtLeast && !seen.is_enough(acquires, proxies))
                {
                    assert!(begun.elapsed() < LIMIT, "too few of some outcome: {seen:?}");
                    round(&locker, servers, &mut random, seen, held);
                    rounds += 1;
                    let (abandoned, protocol_errors) = locker.reply_counts();
                    assert_eq!(protocol_errors, 0);
                    seen.abandoned.fetch_add(abandoned - abandoned_before, Ordering::SeqCst);
                    abandoned_before = abandoned;
                }
                proxies.iter().for_each(|proxy| proxy.set_live(Plan::default()));
                eventually("every release is answered", || locker.flush(ms(100)) == 0);
            });
        }
    });
    let ended: usize = proxies.iter().map(Proxy::ended).sum();
    println!("{seen:?}, {ended} connections ended");
    let left =
        servers.iter().zip(&proxies).map(|(server, proxy)| left(server, proxy)).sum::<usize>();
    println!("{left} keys left of connections that ended");
    assert!(seen.is_enough(acquires, &proxies), "too few of some outcome: {seen:?}, {ended} ended");
}

fn rough_proxy(server: &Server, seed: u64) -> Proxy {
    let proxy = Proxy::start(server.tcp_url()).unwrap();
    let mut random = Random(seed ^ u64::from(server.port()));
    proxy.script(move |_| {
        let mut flow = || {
            let seed = random.below(u64::MAX);
            let chaos = Chaos { seed, delay_max: ms(2), stall: (15, ms(40)), cut: 2 };
            Flow { chaos: Some(chaos), ..Flow::default() }
        };
        Plan { up: flow(), down: flow(), ..Plan::default() }
    });
    proxy
}

fn connect(builder: &Builder, proxies: &[Proxy]) -> LocalLocker {
    let builder = || builder.clone().nodes(proxies.iter().map(Proxy::url)).node_timeout(ms(6));
    (0..20).find_map(|_| builder().connect_local().ok()).expect("a quorum, sooner or later")
}

fn round(
    locker: &LocalLocker,
    servers: &Servers,
    random: &mut Random,
    seen: &Seen,
    held: &[AtomicBool; 3],
) {
    let which = usize::try_from(random.below(3)).unwrap();
    let resource = RESOURCES[which];
    match locker.lock(resource).ttl(TTL).try_acquire() {
        Ok(guard) => {
            count(&seen.granted);
            assert!(!held[which].swap(true, Ordering::SeqCst), "two holders of {resource}");
            check(&guard, servers, resource);
            if random.below(4) == 0 && guard.extend(TTL).is_ok() {
                count(&seen.extended);
                check(&guard, servers, resource);
            }
            held[which].store(false, Ordering::SeqCst);
            if random.below(2) == 0 {
                drop(guard);
            } else {
                let _ = guard.release();
            }
        }
        Err(AcquireError::Contended(_)) => count(&seen.contended),
        Err(AcquireError::NoQuorum(attempt)) => {
            count(&seen.no_quorum);
            let timed_out = |vote: &Vote| matches!(vote, Vote::Unknown(NodeError::Timeout));
            if attempt.votes().any(|(_, vote)| timed_out(vote)) {
                count(&seen.timed_out);
            }
        }
        Err(error) => panic!("{error}"),
    }
}

/// Asserts that every node that granted the lock stores its token. Bypasses the proxies.
fn check(guard: &LocalGuard, servers: &Servers, resource: &str) {
    for (server, (_, vote)) in servers.iter().zip(guard.attempt().votes()) {
        if matches!(vote, Vote::Granted) {
            let value = server.get(resource).unwrap();
            assert_eq!(value, Some(labelled(guard.token())), "{}", guard.attempt());
        }
    }
}

/// Returns the number of remaining keys. Asserts that each has a TTL and was not sent on a
/// connection that survived.
fn left(server: &Server, proxy: &Proxy) -> usize {
    let tokens = RESOURCES.iter().filter_map(|resource| {
        let value = server.get(resource).unwrap()?;
        let left = pttl(server, resource);
        assert!((1..=60_000).contains(&left), "{left}");
        Some(value[..Token::NONE.as_str().len()].to_owned())
    });
    tokens
        .inspect(|token| assert!(!proxy.has_sent_on_open_connection(token.as_bytes()), "{token}"))
        .count()
}
