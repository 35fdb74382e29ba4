//! Compares libraries by handoff latency: the time from a release to the next acquire when two
//! processes compete for one lock.

use std::time::Duration;

use quorlock::testing::Servers;

use crate::{
    Result,
    child::HOLD,
    peer::{ALL, Kind, Peer},
    report::{NO_FIGURE, Section},
    samples::{Samples, millis},
};

pub fn measure(scale: u32) -> Result<()> {
    let mut section = Section::new("peers-hand-over", "Handoff compared with other libraries");
    let time = (Duration::from_secs(8) * scale / 100).max(Duration::from_secs(1));
    section.paragraph(format!(
        "Two processes contend for one resource for {:.1} s with the library's own waiting strategy, \
         and hold it for {} ms each time. Only a change of holder is a sample. An overlap would \
         violate mutual exclusion.",
        time.as_secs_f64(),
        HOLD.as_millis()
    ));
    let mut rows = Vec::new();
    for (name, kind) in ALL {
        // `LocalLocker` is not notified of releases; `Locker` is the API for waiting.
        if kind != Kind::Rust("quorlock-local") && kind.missing().is_none() {
            rows.push(row(name, kind, time)?);
        }
    }
    let columns = ["library", "samples", "handoff (ms)", "p99", "max", "locks", "overlaps"];
    section.table(&columns, &rows);
    section.finish()
}

fn row(name: &'static str, kind: Kind, time: Duration) -> Result<Vec<String>> {
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    let mut pair = [Peer::start(name, kind, &urls)?, Peer::start(name, kind, &urls)?];
    for peer in &mut pair {
        peer.take_turns("contended", time);
    }
    let mut holds = Vec::new();
    for (index, peer) in pair.iter_mut().enumerate() {
        match peer.holds(time + Duration::from_secs(30)) {
            Ok(own) => holds.extend(own.into_iter().map(|(from, to)| (from, to, index))),
            Err(failure) => return Ok(vec![name.to_string(), format!("0 ({failure})")]),
        }
    }
    holds.sort_unstable();
    let overlaps = holds.windows(2).filter(|two| two[1].0 < two[0].1).count();
    let mut gaps = Samples::default();
    for two in holds.windows(2).filter(|two| two[0].2 != two[1].2) {
        gaps.add(Duration::from_nanos(two[1].0.saturating_sub(two[0].1)));
    }
    let count = gaps.len();
    let mut row = vec![name.to_string(), count.to_string()];
    if count > 0 {
        let gaps = gaps.sorted();
        let cell = |gap: Duration| format!("{:.1}", millis(gap));
        row.extend([cell(gaps.median()), gaps.format_p99(cell), cell(gaps.at(100.0))]);
    } else {
        row.extend([NO_FIGURE; 3].map(String::from));
    }
    row.extend([holds.len().to_string(), overlaps.to_string()]);
    Ok(row)
}
