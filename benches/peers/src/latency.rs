//! Compares libraries by acquire and release latency for one caller, with healthy, slow and failed
//! nodes.

use std::time::{Duration, Instant};

use quorlock::testing::{
    Servers,
    proxy::{Plan, Proxy},
};

use crate::{
    Result,
    peer::{ALL, Failure, Peer},
    report::{Plot, Section},
    samples::{Samples, Sorted, micros, ratio},
};

/// The fault to inject after all clients have connected and warmed up.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Scenario {
    Healthy,
    OneSlow,
    OneStopped,
    OneDown,
    AllFar,
}

const SCENARIOS: [(Scenario, &str); 5] = [
    (Scenario::Healthy, "five nodes, all well"),
    (Scenario::OneSlow, "one of five answers 20 ms late"),
    (Scenario::OneStopped, "one of five is stopped (SIGSTOP)"),
    (Scenario::OneDown, "one of five is down"),
    (Scenario::AllFar, "all five answer 1 ms late"),
];

/// The time after which a client that has not finished one pair is considered hung.
const TIMEOUT: Duration = Duration::from_secs(4);

pub fn measure(scale: u32) -> Result<()> {
    let command = "cargo run --release --manifest-path benches/peers/Cargo.toml -- latency";
    let question = "How long does a lock take, beside other libraries?";
    let mut section = Section::new("peers-latency", question, command);
    section.paragraph(
        "One caller takes and releases a lock, everyone in turns on the same five servers, each library with its own \
         defaults and a single attempt. In brackets the median as a multiple of `LocalLocker`'s. Each client measures \
         itself in its own process.",
    );
    let missing: Vec<_> =
        ALL.iter().filter_map(|(name, kind)| Some((name, kind.missing()?))).collect();
    for (name, reason) in missing {
        section.paragraph(format!("Not measured: {name} ({reason})."));
    }
    section.paragraph(
        "Not measured: redlock-cpp, which no package registry has, and whose source cannot be had where this was run.",
    );
    for (scenario, name) in SCENARIOS {
        let runs = run(scenario, Duration::from_secs(15) * scale / 100)?;
        tabulate(&mut section, name, &runs);
        if matches!(scenario, Scenario::Healthy | Scenario::OneSlow) {
            plot(&mut section, &format!("peers-{scenario:?}").to_lowercase(), name, &runs)?;
        }
    }
    section.finish()
}

struct Run {
    name: &'static str,
    times: Option<(Sorted, Sorted)>,
    failed: usize,
    /// The reason why the client was dropped from the measurement, if it was.
    gone: Option<String>,
}

fn run(scenario: Scenario, time: Duration) -> Result<Vec<Run>> {
    let mut servers = Servers::start(5)?;
    let proxies: Vec<_> = servers
        .iter()
        .map(|server| Proxy::start(server.tcp_url()))
        .collect::<std::io::Result<_>>()?;
    let mut urls = servers.tcp_urls();
    match scenario {
        Scenario::OneSlow => urls[4] = proxies[4].url(),
        Scenario::AllFar => urls = proxies.iter().map(Proxy::url).collect(),
        _ => {}
    }
    let mut peers = Vec::new();
    for (name, kind) in ALL {
        if kind.missing().is_none() {
            peers.push(Peer::start(name, kind, &urls)?);
        }
    }
    match scenario {
        Scenario::Healthy => {}
        Scenario::OneSlow => proxies[4].set_live(Plan::delay(Duration::from_millis(20))),
        Scenario::OneStopped => servers[4].pause()?,
        Scenario::OneDown => servers[4].kill()?,
        Scenario::AllFar => {
            for proxy in &proxies {
                proxy.set_live(Plan::delay(Duration::from_millis(1)));
            }
        }
    }
    interleave(&mut peers, time)
}

/// Measures the peers in interleaved rounds until each has used its share of `time`. Slower peers
/// complete fewer rounds.
fn interleave(peers: &mut [Peer], time: Duration) -> Result<Vec<Run>> {
    struct Tally {
        acquire: Samples,
        release: Samples,
        failed: usize,
        spent: Duration,
        gone: Option<String>,
    }
    let tally = || Tally {
        acquire: Samples::default(),
        release: Samples::default(),
        failed: 0,
        spent: Duration::ZERO,
        gone: None,
    };
    let mut tallies: Vec<_> = peers.iter().map(|_| tally()).collect();
    let share = time / u32::try_from(peers.len())?;
    for round in 0.. {
        // Rotate the order, and reverse it every other round, so that no peer always follows the
        // same one.
        let mut asked: Vec<_> = (0..peers.len()).map(|i| (i + round / 2) % peers.len()).collect();
        if round % 2 == 1 {
            asked.reverse();
        }
        let mut busy = false;
        for i in asked {
            let tally = &mut tallies[i];
            if tally.gone.is_some() || tally.spent > share {
                continue;
            }
            busy = true;
            let asked = Instant::now();
            match peers[i].pair(&format!("latency-{i}"), TIMEOUT) {
                Ok((acquire, release)) => {
                    tally.acquire.add(acquire);
                    tally.release.add(release);
                }
                Err(Failure::Failed(_)) => tally.failed += 1,
                Err(Failure::Gone(reason)) => tally.gone = Some(reason),
            }
            tally.spent += asked.elapsed();
        }
        if !busy {
            break;
        }
    }
    let runs = peers.iter().zip(tallies).map(|(peer, tally)| Run {
        name: peer.name,
        times: (tally.acquire.len() > 0).then(|| (tally.acquire.sorted(), tally.release.sorted())),
        failed: tally.failed,
        gone: tally.gone,
    });
    Ok(runs.collect())
}

fn tabulate(section: &mut Section, name: &str, runs: &[Run]) {
    let (acquire, release) = runs[0].times.as_ref().expect("ours has acquired");
    let (acquire, release) = (acquire.median(), release.median());
    let cell = |time: Duration, to| format!("{:.0} µs ({:.2}x)", micros(time), ratio(time, to));
    let p99 = |time: &Sorted| format!("{:.0} µs", micros(time.p99()));
    let rows: Vec<_> = runs
        .iter()
        .map(|run| {
            let mut row = vec![run.name.to_string()];
            match &run.times {
                Some(times) => row.extend([
                    cell(times.0.median(), acquire),
                    p99(&times.0),
                    cell(times.1.median(), release),
                    p99(&times.1),
                ]),
                None => row.extend(["", "", "", ""].map(String::from)),
            }
            row.push(match (&run.gone, run.failed) {
                (Some(reason), _) => reason.clone(),
                (None, 0) => String::new(),
                (None, failed) => format!("{failed} failed"),
            });
            row
        })
        .collect();
    section.table(&[name, "acquire, median", "p99", "release, median", "p99", "remarks"], &rows);
}

fn plot(section: &mut Section, file: &str, name: &str, runs: &[Run]) -> Result<()> {
    let lines: Vec<_> = runs
        .iter()
        .filter_map(|run| Some((run.name.to_string(), run.times.as_ref()?.0.curve())))
        .collect();
    let title = format!("Acquire, {name}: how many are done within a time");
    section.plot(file, &Plot { title: &title, x: "µs", y: "percent", lines: &lines })
}
