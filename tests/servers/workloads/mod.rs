//! Workloads in the style of [Jepsen](https://jepsen.io). Client processes use locks on real
//! servers while a nemesis injects faults into servers, connections and processes. The tests then
//! check the logs of the clients.
//!
//! `make soak SECONDS=…` runs them for longer.

mod client;
mod history;
mod nemesis;
mod process;
mod set;
mod store;
mod tokens;

use std::time::{Duration, Instant, SystemTime};

use history::History;
use nemesis::{Fault, Nemesis};
use process::{Orders, Process};
use quorlock::testing::{Answer, Data, Server, Servers};
use store::{Counts, Store};
use test_support::{ms, secs};

/// The entry point of the workload's child processes. It does nothing in a normal test run.
#[test]
fn process() {
    match process::part().as_deref() {
        None => {}
        Some("client") => client::run(&Orders::follow()),
        Some("set") => set::run(&Orders::follow()),
        Some(other) => panic!("{other}"),
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_lock_is_exclusive_on_persistent_servers() {
    contend(SHORT, Memory::Kept).assert_right();
}

#[test]
fn lock_is_exclusive_on_wiped_servers_with_quarantine() {
    contend(SHORT, Memory::Guarded).assert_right();
}

/// Shows that the checker can detect a violation.
#[test]
#[ignore = "long: `make test-all`"]
fn long_checker_finds_two_holders_on_wiped_servers_without_quarantine() {
    let seen = (0..50).any(|_| {
        let outcome = contend(secs(3), Memory::Lost);
        !history::overlaps(&outcome.history.claims).is_empty()
    });
    assert!(seen, "no two holders");
}

/// Covers fault P2.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_set_without_fencing_loses_elements() {
    add_to_sets(SHORT, Protection::Lock).assert_right();
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_set_with_fencing_tokens_loses_nothing() {
    add_to_sets(SHORT, Protection::FencingTokens).assert_right();
}

/// Covers fault C3.
#[test]
fn no_token_repeats_after_aof_truncation() {
    tokens::lose_tails(300);
}

/// Runs for `SECONDS` seconds. `make soak` starts it.
#[test]
#[ignore = "runs for SECONDS: `make soak`"]
fn soak() {
    let all = secs(std::env::var("SECONDS").expect("SECONDS, please").parse().unwrap());
    let begun = Instant::now();
    tokens::lose_tails(TOKENS.max(25 * all.as_secs()));
    // Run in rounds, so that logs and sets stay bounded.
    let rounds = |until_percent: u32, run: &dyn Fn(Duration)| loop {
        let left = (all * until_percent / 100).saturating_sub(begun.elapsed());
        run(left.clamp(SHORT, ROUND));
        if left < ROUND + SHORT {
            break;
        }
    };
    rounds(18, &|time| add_to_sets(time, Protection::Lock).assert_right());
    rounds(45, &|time| add_to_sets(time, Protection::FencingTokens).assert_right());
    rounds(72, &|time| contend(time, Memory::Kept).assert_right());
    rounds(100, &|time| contend(time, Memory::Guarded).assert_right());
}

/// The minimum number of fencing tokens that a soak takes while nodes lose their counters.
const TOKENS: u64 = 10_000;

/// Whether killed servers keep their data, and whether clients use the restart guard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Memory {
    Kept,
    /// Data is lost, and clients quarantine restarted servers.
    Guarded,
    Lost,
}

/// The result of a contention workload.
struct Outcome {
    memory: Memory,
    time: Duration,
    history: History,
    /// The number of keys that should have been released.
    left: usize,
    nemesis: Nemesis,
}

/// Runs clients under faults for at least `time`, then undoes the faults and lets the clients
/// settle.
fn contend(time: Duration, memory: Memory) -> Outcome {
    let seed = fresh_seed();
    let (data, guard, own) = match memory {
        Memory::Kept => (Data::Keep, "off", "yes"),
        Memory::Guarded => (Data::Wipe, "always", "no"),
        Memory::Lost => (Data::Wipe, "off", "no"),
    };
    let faults = if memory == Memory::Lost { &[Fault::KillMajority][..] } else { FAULTS };
    let start = move |number, nodes: &str| {
        let seed = seed.to_string();
        let settings = [("NODES", nodes), ("SEED", &seed), ("GUARD", guard), ("OWN", own)];
        Process::start("client", number, &settings)
    };
    let mut nemesis = Nemesis::new(seed, CLIENTS, data, faults, start);
    nemesis.wait_for("claim", 1);
    nemesis.rage(time);
    nemesis.rage_until(|nemesis| {
        nemesis.strikes() >= time.as_secs() && nemesis.history().has_enough(time)
    });
    nemesis.heal();
    nemesis.next_phase("settled", 1);
    let left = left(&nemesis.servers, &nemesis.history());
    nemesis.next_phase("proved", client::RESOURCES.len());
    nemesis.end();
    Outcome { memory, time, history: nemesis.history(), left, nemesis }
}

impl Nemesis {
    /// Advances all clients to the next phase, and waits until each has logged `word` `times`
    /// times.
    fn next_phase(&mut self, word: &str, times: usize) {
        self.clients.iter_mut().for_each(Process::next_phase);
        self.wait_for(word, times);
    }

    fn wait_for(&mut self, word: &str, times: usize) {
        let end = Instant::now() + PHASE_TIMEOUT;
        for client in &mut self.clients {
            while client.log().lines().filter(|line| line.starts_with(word)).count() < times {
                assert!(client.is_running(), "a client has ended before it said {word}");
                assert!(Instant::now() < end, "a client has not said {word}");
                std::thread::sleep(ms(10));
            }
        }
    }

    fn end(&mut self) {
        let ends = self.clients.iter_mut().map(Process::end);
        assert!(ends.into_iter().all(|status| status.success()), "a client has failed");
    }

    fn history(&self) -> History {
        let mut history = History::default();
        for process in self.clients.iter().chain(&self.fallen) {
            history.add(History::read(&process.log()));
        }
        history
    }
}

/// Returns the number of keys that should have been released.
fn left(servers: &Servers, history: &History) -> usize {
    let text = |answer| match answer {
        Answer::Text(text) => Some(text),
        // `GET` fails on fencing counters, which are hashes.
        _ => None,
    };
    let of_server = |server: &Server| {
        // The queue of a killed waiter outlives it, and its heading names the last holder.
        let keys =
            test_support::keys(server).into_iter().filter(|key| !key.ends_with(":wait-queue"));
        let values = keys.filter_map(|key| {
            let value = text(server.command(&["GET", &key]).unwrap());
            value.map(|value| (key, value))
        });
        let left = |(key, value): &(_, String)| {
            history.own.contains(key)
                || value.split([' ', '\n']).any(|word| history.released.contains(word))
        };
        values.filter(left).count()
    };
    servers.iter().map(of_server).sum()
}

impl Outcome {
    fn assert_right(&self) {
        let Self { memory, time, history, left, nemesis } = self;
        let (locks, extensions, released) =
            (history.locks(), history.extensions(), history.released.len());
        println!(
            "{memory:?} for {time:?}: {locks} locks, {extensions} extensions, {released} released"
        );
        println!("  {:?}\n  {:?}", nemesis.tally, history.counts);
        let overlaps = history::overlaps(&history.claims);
        assert!(
            overlaps.is_empty(),
            "{} times two holders: {:#?}",
            overlaps.len(),
            overlaps.first()
        );
        let disorders = history::disorders(&history.fenced);
        assert!(disorders.is_empty(), "{} in disorder: {:#?}", disorders.len(), disorders.first());
        assert_eq!(*left, 0, "keys that should be gone");
        assert_eq!(history.counts.get("unsettled"), None);
        assert_eq!(history.proved, CLIENTS * client::RESOURCES.len(), "all is well again");
        assert!(released > 0);
        assert!(nemesis.strikes() >= time.as_secs(), "{} strikes", nemesis.strikes());
    }
}

/// The mechanism that protects a set from concurrent writers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Protection {
    /// Only a lock, which is insufficient for writers that outlive its validity.
    Lock,
    /// A lock and a store that checks fencing tokens, which is sufficient even if servers lose
    /// data.
    FencingTokens,
}

impl Protection {
    /// Returns `true` if the run had enough writes. Stale writes can be counted only with fencing
    /// tokens.
    fn has_seen_enough(self, seen: Counts, time: Duration) -> bool {
        let late = self == Self::Lock || seen.stale_writes >= STALE_WRITES_PER_SEC * time.as_secs();
        late && seen.writes >= 10 * time.as_secs()
    }
}

/// The result of a set workload.
struct Sum {
    protection: Protection,
    time: Duration,
    added: usize,
    lost: usize,
    counts: Counts,
}

/// Runs clients that add to sets for at least `time`, under faults that suit `protection`.
fn add_to_sets(time: Duration, protection: Protection) -> Sum {
    let (seed, fenced) = (fresh_seed(), protection != Protection::Lock);
    let store = Store::start(set::SETS, fenced);
    let address = store.address();
    let start = move |number, nodes: &str| {
        let (seed, fenced) = (seed.to_string(), fenced.to_string());
        let settings =
            [("NODES", nodes), ("SEED", &seed), ("STORE", &address), ("FENCED", &fenced)];
        Process::start("set", number, &settings)
    };
    // Without fencing, client pauses alone lose elements, even with healthy servers.
    let faults = if fenced { FAULTS } else { &[Fault::PauseClient][..] };
    let mut nemesis = Nemesis::new(seed, WRITERS, Data::Wipe, faults, start);
    nemesis.wait_for("added", 1);
    nemesis.rage(time);
    nemesis.rage_until(|_| protection.has_seen_enough(store.counts(), time));
    nemesis.heal();
    nemesis.end();
    nemesis.clients.append(&mut nemesis.fallen);
    let (added, lost) = set::added_and_lost(&nemesis.clients, &store);
    Sum { protection, time, added, lost, counts: store.counts() }
}

impl Sum {
    fn assert_right(&self) {
        let Self { protection, time, added, lost, counts } = self;
        println!(
            "{protection:?} for {time:?}: {added} elements added, {lost} of them lost, {counts:?}"
        );
        match protection {
            Protection::Lock => assert!(*lost > 0, "what the pauses should have lost is there"),
            Protection::FencingTokens => assert_eq!(*lost, 0),
        }
    }
}

fn fresh_seed() -> u64 {
    let seed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos() as u64;
    println!("seed {seed}");
    seed
}

/// The faults to inject. Repeated entries occur more often.
const FAULTS: &[Fault] = &[
    Fault::CutConnections,
    Fault::CutConnections,
    Fault::DelayBytes,
    Fault::DelayBytes,
    Fault::KillClient,
    Fault::KillMajority,
    Fault::KillServer,
    Fault::PauseClient,
    Fault::PauseClient,
    Fault::PauseServer,
    Fault::PauseServer,
];

const CLIENTS: usize = 5;
const WRITERS: usize = 4;

/// The required rate of stale writes. It gives more than a thousand in a ten-minute soak.
const STALE_WRITES_PER_SEC: u64 = 10;

/// The length of a workload outside a soak.
const SHORT: Duration = secs(5);

/// The length of one round of a soak.
const ROUND: Duration = secs(30);

/// Longer than the clients' own timeouts.
const PHASE_TIMEOUT: Duration = secs(120);
