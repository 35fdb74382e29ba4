//! Timeouts and cancels by the thousand, on real servers and among callers that share their connections: each leaves
//! replies on the way that could be taken for another command's. That none is shows in what the servers hold. Where a
//! node is said to have granted, extended or released a lock, the lock's key says the same, asked past the proxies.
//!
//! No connection is lost here, so that every reply comes, late or not; the test that cuts them is in `local.rs`.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use quorlock::{
    Builder, Locker, RetryPolicy,
    testing::{Answer, Server, Servers},
};

use super::{
    caller::{Caller, NODES, Over, Run},
    seen::counted,
};
#[cfg(feature = "tls-ring")]
use crate::support::authority::Authority;
use crate::support::{
    eventually, is_ready, ms, proxies,
    proxy::{Chaos, Flow, Plan, Proxy},
    random::Random,
    secs,
    watchdog::watch,
};

/// Each locker has its own connections, and its own patience with a node; and one hands locks over among its callers.
const LOCKERS: [(Duration, u32); 2] = [(ms(1), 0), (ms(5), 7)];
const CALLERS: u64 = 8;
/// Longer than anything here takes, and far from what a node is given before it counts as dead.
const LIMIT: Duration = secs(900);

#[test]
fn late_replies_are_credited_to_nobody_else() {
    hold(200, || Servers::start(NODES).unwrap(), &Builder::new());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_late_replies_are_credited_to_nobody_else() {
    hold(2000, || Servers::start(NODES).unwrap(), &Builder::new());
}

#[cfg(feature = "tls-ring")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_late_replies_by_tls_are_credited_to_nobody_else() {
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

/// Goes on until so many commands have timed out or were cancelled, and looks at what the servers hold all the while.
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
        assert_eq!(locks(server), Vec::<String>::new(), "nothing is left");
    }
    assert!(counted.late_replies > injected / 2, "{counted}");
}

/// All keys but the word of those who waited in vain, which ends by itself.
fn locks(server: &Server) -> Vec<String> {
    let Answer::Array(keys) = server.command(&["KEYS", "*"]).unwrap() else {
        panic!("keys are an array");
    };
    let keys = keys.into_iter().map(|key| match key {
        Answer::Text(key) => key,
        other => panic!("{other:?}"),
    });
    keys.filter(|key| !key.ends_with(":somebody-waits")).collect()
}

/// With all nodes, and before there is trouble.
fn connect(builder: &Builder, proxies: &[Proxy], node_timeout: Duration) -> Locker {
    let builder = builder.clone().nodes(proxies.iter().map(Proxy::url)).node_timeout(node_timeout);
    // A node that is slow is not to be taken for dead.
    let builder = builder.connect_timeout(secs(60)).retry(RetryPolicy::jittered(ms(1), ms(5)));
    let locker = builder.connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

impl Run {
    /// Nodes that are slow in either direction, that answer byte by byte, or that stop for a while; and at last none.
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
