//! Compares libraries by the acquire latency of one caller, with healthy, distant and failed nodes.

use std::time::{Duration, Instant};

use quorlock::testing::{
    Servers,
    proxy::{Plan, Proxy},
};

use crate::{
    Result,
    peer::{Failure, Peer},
    report::Section,
    samples::{SAMPLES_MIN, Samples, millis},
    support::is_test,
};

/// The state of the nodes after all clients have connected and warmed up.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Scenario {
    Loopback,
    Distant,
    OneStopped,
    OneDown,
}

const SCENARIOS: [(Scenario, &str); 4] = [
    (Scenario::Loopback, "loopback"),
    (Scenario::Distant, "2 ms away"),
    (Scenario::OneStopped, "1 node stopped"),
    (Scenario::OneDown, "1 node down"),
];

/// The time after which a client that has not finished one pair is considered hung.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The time that each client gets per scenario. A slow one continues until it has enough samples.
const SHARE: Duration = Duration::from_secs(1);

pub fn measure(section: &mut Section) -> Result<()> {
    section.paragraph(format!(
        "One caller per library takes a free lock, in alternation, for at least {} s and \
         {SAMPLES_MIN} samples. The nodes fail on loopback. A library hangs if a pair takes more than \
         {} s, and fails if every attempt returns an error.",
        SHARE.as_secs_f64(),
        TIMEOUT.as_secs()
    ));
    let (mut columns, mut rows) = (vec!["acquire (ms)"], Vec::new());
    for (scenario, title) in SCENARIOS {
        columns.push(title);
        for (index, tally) in run(scenario)?.into_iter().enumerate() {
            if index == rows.len() {
                rows.push(vec![tally.peer.name.to_owned()]);
            }
            rows[index].push(tally.into_cell());
        }
    }
    section.table(&columns, &rows);
    Ok(())
}

fn run(scenario: Scenario) -> Result<Vec<Tally>> {
    let mut servers = Servers::start(5)?;
    let (mut urls, mut proxies) = (test_support::bare_urls(&servers), Vec::new());
    if scenario == Scenario::Distant {
        proxies = urls.iter().map(Proxy::start).collect::<std::io::Result<_>>()?;
        // Other libraries reject the parameter in `Proxy::url`.
        urls = proxies.iter().map(|it| format!("redis://127.0.0.1:{}", it.port())).collect();
    }
    let mut tallies: Vec<_> = Peer::start_all(&urls)?.into_iter().map(Tally::new).collect();
    match scenario {
        Scenario::Loopback => {}
        Scenario::Distant => {
            for proxy in &proxies {
                proxy.set_live(Plan::delay(Duration::from_millis(2)));
            }
        }
        Scenario::OneStopped => servers[4].pause()?,
        Scenario::OneDown => servers[4].kill()?,
    }
    let (count, mut round) = (tallies.len(), 0);
    while !tallies.iter().all(Tally::is_done) {
        // Rotate the order, and reverse it every other round, so that no peer always follows the
        // same one.
        for place in 0..count {
            let place = if round % 2 == 0 { place } else { count - 1 - place };
            let tally = &mut tallies[(place + round / 2) % count];
            if !tally.is_done() {
                tally.take_sample()?;
            }
        }
        round += 1;
    }
    Ok(tallies)
}

/// One library's results in one scenario.
struct Tally {
    peer: Peer,
    acquires: Samples,
    failures: usize,
    spent: Duration,
    has_hung: bool,
}

impl Tally {
    fn new(peer: Peer) -> Self {
        let (acquires, spent) = Default::default();
        Self { peer, acquires, failures: 0, spent, has_hung: false }
    }

    fn is_done(&self) -> bool {
        let has_enough = self.acquires.len().max(self.failures) >= SAMPLES_MIN;
        self.has_hung || (self.spent >= SHARE && (has_enough || is_test()))
    }

    fn take_sample(&mut self) -> Result<()> {
        let (name, started) = (self.peer.name, Instant::now());
        match self.peer.pair(name, TIMEOUT) {
            Ok((acquire, _)) => self.acquires.add(acquire),
            Err(Failure::Failed(_)) => self.failures += 1,
            Err(Failure::Hung) => self.has_hung = true,
            Err(Failure::Gone(reason)) => return Err(format!("{name}: {reason}").into()),
        }
        self.spent += started.elapsed();
        Ok(())
    }

    fn into_cell(self) -> String {
        let acquires = self.acquires.sorted();
        match (acquires.len(), self.failures) {
            _ if self.has_hung => "hangs".into(),
            (0, _) => "fails".into(),
            (_, 0) => acquires.format_median(millis),
            (_, failures) => format!("{} ({failures} failed)", acquires.format_median(millis)),
        }
    }
}
