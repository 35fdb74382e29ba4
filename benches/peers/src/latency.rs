//! Compares libraries by acquire and release latency for one caller, with healthy, slow and failed
//! nodes.

use std::time::{Duration, Instant};

use quorlock::testing::{
    Servers,
    proxy::{Plan, Proxy},
};

use crate::{
    Result,
    peer::{ALL, Failure, Peer, is_in_summary},
    plot::{Line, Plot},
    report::Section,
    samples::{Samples, Sorted, format_micros, format_with_ratio, ratio},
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
    (Scenario::Healthy, "5 healthy nodes"),
    (Scenario::OneSlow, "1 of 5 nodes delayed 20 ms"),
    (Scenario::OneStopped, "1 of 5 nodes stopped"),
    (Scenario::OneDown, "1 of 5 nodes down"),
    (Scenario::AllFar, "all 5 nodes delayed 1 ms"),
];

/// The time after which a client that has not finished one pair is considered hung.
const TIMEOUT: Duration = Duration::from_secs(4);

pub fn measure(scale: u32) -> Result<()> {
    let time = Duration::from_secs(15) * scale / 100;
    let mut section = Section::new("peers-latency", "Latency compared with other libraries");
    section.paragraph(format!(
        "One caller makes single attempts with each library's default settings. Each client runs in \
         its own process and gets an equal share of {:.1} s per table, so slow clients have few \
         samples. The p99 is omitted below 100 samples.",
        time.as_secs_f64()
    ));
    section.paragraph(
        "The libraries are rslock 0.10 on tokio, redlock-rs (the redlock crate, 2.0), node-redlock \
         5.0 beta on ioredis, Pottery 3.0 and redlock-py 1.0. \"redis crate\" is a minimal Redlock \
         client on that crate, which sends to all nodes concurrently and waits for every reply.",
    );
    let missing: Vec<_> =
        ALL.iter().filter_map(|(name, kind)| Some((name, kind.missing()?))).collect();
    for (name, reason) in missing {
        section.paragraph(format!("Not measured: {name} ({reason})."));
    }
    for (scenario, name) in SCENARIOS {
        let runs = run(scenario, time)?;
        let (acquire, release) = runs[0].times.as_ref().ok_or("quorlock acquired no lock")?;
        tabulate(&mut section, name, &runs, (acquire.median(), release.median()));
        summarize(&mut section, name, &runs, acquire.median());
        let (title, lines) = (format!("Acquire latency, {name}"), curves(&runs));
        let plot = Plot::distribution(&title, "Latency (ms, log scale)", &lines);
        match scenario {
            Scenario::Healthy => section.plot("peers-healthy", &plot)?,
            Scenario::OneSlow => section.summary_plot("peers-oneslow", &plot)?,
            _ => {}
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

/// Appends a table of `runs`, with ratios to the median acquire and release in `ours`.
fn tabulate(section: &mut Section, name: &str, runs: &[Run], ours: (Duration, Duration)) {
    let row = |run: &Run| {
        let mut samples = run.times.as_ref().map_or(0, |times| times.0.len()).to_string();
        if run.failed > 0 {
            samples += &format!(" ({} failed)", run.failed);
        }
        if let Some(reason) = &run.gone {
            samples += &format!(" ({reason})");
        }
        let mut row = vec![run.name.to_string(), samples];
        if let Some((acquire, release)) = &run.times {
            for (times, ours) in [(acquire, ours.0), (release, ours.1)] {
                row.push(format_with_ratio(times.median(), ours));
                row.push(times.format_p99(format_micros));
            }
        }
        row
    };
    let rows: Vec<_> = runs.iter().map(row).collect();
    section.table(&[name, "samples", "acquire (µs)", "p99", "release (µs)", "p99"], &rows);
}

fn summarize(section: &mut Section, name: &str, runs: &[Run], ours: Duration) {
    let entry =
        |run: &Run| (run.name, run.times.as_ref().map(|times| ratio(times.0.median(), ours)));
    let ratios = runs.iter().filter(|run| is_in_summary(run.name)).map(entry);
    section.summary_row(&format!("Median acquire, {name}"), ratios);
}

fn curves(runs: &[Run]) -> Vec<Line> {
    let line = |run: &Run| Some((run.name.to_string(), run.times.as_ref()?.0.curve()));
    runs.iter().filter_map(line).collect()
}
