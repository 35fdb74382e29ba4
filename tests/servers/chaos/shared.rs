//! Thousands of timeouts and cancellations among callers that share a `Locker`.
//!
//! Each one leaves a reply in flight that could be matched to the wrong command. To detect that,
//! callers read the key directly from every node that is reported to have granted, extended or
//! released a lock.
//!
//! No connection is cut here, so every reply arrives eventually. `local.rs` covers cut connections.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use quorlock::{Builder, Locker, RetryPolicy, testing::Servers};

use super::{
    caller::{Caller, NODES, Over, Run},
    counters::counted,
};
#[cfg(feature = "tls-ring")]
use test_support::authority::Authority;
use test_support::{
    eventually, is_ready, keys, ms, proxies,
    proxy::{Chaos, Flow, Plan, Proxy},
    random::Random,
    secs,
    watchdog::watch,
};

/// The node timeout and handoff limit of each locker.
const LOCKERS: [(Duration, u32); 2] = [(ms(1), 0), (ms(5), 7)];
const CALLERS: u64 = 8;
/// The time limit of a run.
const LIMIT: Duration = secs(900);

#[test]
fn late_replies_are_never_matched_to_another_command() {
    hold(200, || Servers::start(NODES).unwrap(), &Builder::new());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_late_replies_are_never_matched_to_another_command() {
    hold(2000, || Servers::start(NODES).unwrap(), &Builder::new());
}

#[cfg(feature = "tls-ring")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_late_replies_over_tls_are_never_matched_to_another_command() {
    let authority = Authority::new();
    let builder = Builder::new().tls(quorlock::Tls::new().ca(authority.ca()));
    hold(500, || authority.servers(NODES), &builder);
}

#[test]
#[ignore = "takes minutes: `make soak`"]
fn soak() {
    let timeouts = std::env::var("TIMEOUTS").expect("TIMEOUTS, please");
    let timeouts = timeouts.parse().expect("TIMEOUTS is a number");
    hold(timeouts, || Servers::start(NODES).unwrap(), &Builder::new());
}

/// Runs the callers until at least `injected` commands have timed out or been cancelled.
fn hold(injected: u64, servers: impl Fn() -> Servers + Send, builder: &Builder) {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(|| {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
    });
    println!("SEED={seed}");
    watch(2 * LIMIT, format!("SEED={seed}"), || hold_with(seed, injected, servers(), builder));
}

fn hold_with(seed: u64, injected: u64, servers: Servers, builder: &Builder) {
    let proxies = proxies(&servers);
    let lockers = LOCKERS.map(|(node_timeout, hand_overs)| {
        connect(&builder.clone().hand_overs(hand_overs), &proxies, node_timeout)
    });
    let run = Run::new(servers);
    let begun = Instant::now();
    thread::scope(|scope| {
        let _over = Over(&run.over);
        scope.spawn(|| run.make_trouble(&proxies, Random(seed)));
        let caller = |name| {
            let which = name as usize % LOCKERS.len();
            let (locker, hands_over) = (lockers[which].clone(), LOCKERS[which].1 > 0);
            let caller = Caller::new(&run, (locker, hands_over), name, Random(seed ^ name));
            scope.spawn(|| caller.work())
        };
        (1..=CALLERS).for_each(|name| drop(caller(name)));
        // How often each outcome occurs depends on the machine's load.
        let is_enough = || counted(&lockers).is_enough(injected) && run.seen().is_enough(injected);
        while !run.is_over() && !is_enough() {
            let (counted, seen) = (counted(&lockers), run.seen());
            assert!(begun.elapsed() < LIMIT, "it takes too long: {counted}\n{seen:?}");
            thread::sleep(ms(20));
        }
    });
    let seen = run.seen();
    let took = begun.elapsed();
    let counted = counted(&lockers);
    println!("{counted}\n{seen:?}");
    let done = counted.injected();
    println!(
        "{done} timeouts and cancels in {took:.1?}, {:.0}/s",
        done as f64 / took.as_secs_f64()
    );
    assert_eq!((counted.protocol_errors, counted.faults), (0, 0), "nothing else went wrong");
    assert_eq!(proxies.iter().map(Proxy::ended).sum::<usize>(), 0, "no connection was lost");
    for locker in lockers {
        locker.close(secs(30)).expect("every release is answered by every node");
    }
    for server in run.servers.iter() {
        assert_eq!(keys(server), Vec::<String>::new(), "nothing is left");
    }
    assert!(counted.late_replies > injected / 2, "{counted}");
}

/// Connects a locker and waits for every node.
fn connect(builder: &Builder, proxies: &[Proxy], node_timeout: Duration) -> Locker {
    let builder = builder.clone().nodes(proxies.iter().map(Proxy::url)).node_timeout(node_timeout);
    // A slow node must not be treated as dead.
    let builder = builder.connect_timeout(secs(60)).retry(RetryPolicy::jittered(ms(1), ms(5)));
    // A caller reads the votes of the latest extension, which must be its own. Keep-alive would
    // start another one after each repair.
    let locker = builder.without_keep_alive().connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

impl Run {
    /// Randomly delays, trickles and pauses nodes until the run ends, then restores them.
    fn make_trouble(&self, proxies: &[Proxy], mut random: Random) {
        let _over = Over(&self.over);
        while !self.is_over() {
            let node = random.below(NODES as u64) as usize;
            match random.below(4) {
                0 => proxies[node].set_live(Plan::default()),
                1 => proxies[node].set_live(rough(&mut random, None)),
                2 => proxies[node].set_live(rough(&mut random, Some(Duration::ZERO))),
                _ => {
                    self.servers[node].pause().unwrap();
                    thread::sleep(ms(1 + random.below(10)));
                    self.servers[node].resume().unwrap();
                }
            }
            thread::sleep(ms(random.below(40)));
        }
        proxies.iter().for_each(|proxy| proxy.set_live(Plan::default()));
    }
}

fn rough(random: &mut Random, trickle: Option<Duration>) -> Plan {
    let mut flow = |trickle| {
        let seed = random.below(u64::MAX);
        let chaos = Chaos { seed, delay_max: ms(2), stall: (5, ms(20)), cut: 0 };
        Flow { chaos: Some(chaos), trickle, ..Flow::default() }
    };
    Plan { up: flow(None), down: flow(trickle), ..Plan::default() }
}
