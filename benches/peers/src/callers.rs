//! Compares libraries by throughput and client CPU per acquire/release pair, with many callers
//! sharing one client.

use std::time::Duration;

use quorlock::testing::Servers;

use crate::{
    Result,
    peer::{ALL, Kind, Peer, is_in_summary},
    plot::{Line, Plot, Scale},
    report::{NO_FIGURE, Section},
    usage::Pairs,
};

const CALLERS: [usize; 4] = [1, 16, 64, 256];

pub fn measure(scale: u32) -> Result<()> {
    let rounds = (5 * scale).div_ceil(100);
    let mut section = Section::new("peers-callers", "Throughput compared with other libraries");
    section.paragraph(format!(
        "Concurrent callers share one client and lock distinct resources. Each figure covers \
         {rounds} × 1 s, alternating between the libraries."
    ));
    let columns = CALLERS.into_iter().map(|callers| measure_callers(callers, rounds));
    let columns = columns.collect::<Result<Vec<_>>>()?;
    tabulate(&mut section, "pairs/s", &columns, |pairs| format!("{:.0}", pairs.rate()));
    tabulate(&mut section, "client CPU per pair (µs)", &columns, |pairs| {
        format!("{:.1}", pairs.cost())
    });
    for (callers, column) in CALLERS.iter().zip(&columns) {
        for (name, total) in column {
            if let Some(reason) = &total.failed {
                section.paragraph(format!("{name} failed with {callers} callers: `{reason}`."));
            }
        }
    }
    summarize(&mut section, &columns);
    let plot = Plot {
        title: "Throughput of one client, 5 nodes",
        x: "Concurrent callers (log scale)",
        y: "Acquire/release pairs per second",
        y_scale: Scale::Linear,
        lines: &lines(&columns),
    };
    section.summary_plot("peers-callers", &plot)?;
    section.finish()
}

/// Each library's name and result for one number of callers. All columns have the same order.
type Column = Vec<(&'static str, Total)>;

#[derive(Default)]
struct Total {
    pairs: Pairs,
    failed: Option<String>,
}

impl Total {
    fn result(&self) -> Option<Pairs> {
        self.failed.is_none().then_some(self.pairs)
    }
}

fn measure_callers(callers: usize, rounds: u32) -> Result<Column> {
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    let mut peers = Vec::new();
    for (name, kind) in ALL {
        // `LocalLocker` supports only one caller.
        if kind != Kind::Rust("quorlock-local") && kind.missing().is_none() {
            peers.push((Peer::start(name, kind, &urls)?, Total::default()));
        }
    }
    for _ in 0..rounds {
        for (peer, total) in &mut peers {
            if total.failed.is_some() {
                continue;
            }
            match peer.many(callers, Duration::from_secs(1)) {
                Ok(pairs) => total.pairs.add(pairs),
                Err(failure) => total.failed = Some(failure.to_string()),
            }
        }
    }
    Ok(peers.into_iter().map(|(peer, total)| (peer.name, total)).collect())
}

fn tabulate(section: &mut Section, figure: &str, columns: &[Column], format: fn(Pairs) -> String) {
    let row = |i: usize| {
        let cell = |column: &Column| column[i].1.result().map_or(NO_FIGURE.into(), format);
        [columns[0][i].0.to_string()].into_iter().chain(columns.iter().map(cell)).collect()
    };
    let titles = CALLERS.map(|n| format!("{n} caller{}", if n == 1 { "" } else { "s" }));
    let header: Vec<_> = [figure].into_iter().chain(titles.iter().map(String::as_str)).collect();
    section.table(&header, &(0..columns[0].len()).map(row).collect::<Vec<_>>());
}

/// Adds the results with the most callers to the summary.
fn summarize(section: &mut Section, columns: &[Column]) {
    let (callers, column) = (CALLERS[CALLERS.len() - 1], &columns[CALLERS.len() - 1]);
    let Some(ours) = column[0].1.result() else { return };
    let others = column.iter().filter(|(name, _)| is_in_summary(name));
    let ratios =
        others.map(|(name, total)| (*name, total.result().map(|it| it.rate() / ours.rate())));
    section.summary_row(&format!("Throughput, {callers} callers (higher is better)"), ratios);
}

fn lines(columns: &[Column]) -> Vec<Line> {
    let line = |i: usize| {
        let point = |(callers, column): (usize, &Column)| {
            Some((callers as f64, column[i].1.result()?.rate()))
        };
        (columns[0][i].0.to_string(), CALLERS.into_iter().zip(columns).filter_map(point).collect())
    };
    (0..columns[0].len()).map(line).collect()
}
