//! The benchmark's section of the report.

use std::error::Error;

use crate::{
    burst,
    cell::{AFFINITY, Cell},
    contender::{Contender, IDLE},
    network::{FAR, NEAR, Topology},
    support::{
        report::{NO_FIGURE, Section},
        samples::{Samples, micros, millis},
    },
    workload::{TURNS, Tally},
    zipf,
};

/// The columns that every table has after its title.
const WAIT_COLUMNS: [&str; 3] = ["samples", "mean wait (ms)", "p99 (ms)"];

pub struct Report(Section);

impl Report {
    /// Starts the section with the method that all cells share.
    pub fn new(contenders: &[Contender]) -> Self {
        let mut section = Section::new("contention", "Contended locks");
        section.paragraph(format!(
            "Every client is {} ms from every server, with ±10 % jitter, unless a case states \
             otherwise. The rows of a table alternate in {TURNS} turns, with the same random pauses \
             and keys. The run fails if two holders overlap.",
            millis(FAR)
        ));
        section.paragraph(
            "The ideal queue (`BLPOP` and `RPUSH` on Redis), PostgreSQL (an advisory lock) and etcd \
             are single servers. etcd runs without fsync behind its JSON gateway, so it does not \
             represent a tuned deployment. rslock polls with its default delay.",
        );
        section.paragraph(
            "Commands are per running node and acquired lock, without calls within scripts. Lag is \
             the p99 of the simulated network's excess delay, which grows when the cores are busy.",
        );
        for contender in contenders.iter().filter(|contender| !contender.is_available()) {
            let title = contender.title();
            section.paragraph(format!("Skipped because its server is missing: {title}."));
        }
        Self(section)
    }

    pub fn cell(&mut self, cell: &Cell, contenders: &[Contender], tallies: Vec<Tally>) {
        let (mut rows, mut notes) = (Vec::new(), Vec::new());
        for (contender, tally) in contenders.iter().zip(tallies) {
            let Tally { waits, locks, errors, commands, lateness } = tally;
            let mut row = wait_row(*contender, waits);
            row.push(format!("{:.0}", locks as f64 / cell.time.as_secs_f64()));
            let commands = Some(commands / locks as f64).filter(|it| it.is_normal());
            row.push(commands.map_or_else(|| NO_FIGURE.into(), |it| format!("{it:.1}")));
            row.push(lateness.sorted().format_p99(micros));
            rows.push(row);
            if errors > 0 {
                notes.push(format!("{}: {errors} releases failed.", contender.title()));
            }
        }
        self.0.paragraph(describe(cell));
        let columns = [&[cell.title][..], &WAIT_COLUMNS, &["locks/s", "commands", "lag (µs)"]];
        self.0.table(&columns.concat(), &rows);
        for note in notes {
            self.0.paragraph(note);
        }
    }

    pub fn burst(&mut self, contenders: &[Contender], tallies: Vec<Tally>) {
        self.0.paragraph(format!(
            "{} connected clients ask for one lock at the same moment, over loopback. Each holds it \
             once, for {} ms. Errors count failed requests. A failed acquire is repeated. While \
             all clients join the queue, the shared cores can delay a release beyond its timeout.",
            burst::CLIENTS,
            millis(burst::HOLD)
        ));
        let row = |(contender, tally): (&Contender, Tally)| {
            [wait_row(*contender, tally.waits), vec![tally.errors.to_string()]].concat()
        };
        let rows: Vec<_> = contenders.iter().zip(tallies).map(row).collect();
        self.0.table(&[&["burst"][..], &WAIT_COLUMNS, &["errors"]].concat(), &rows);
    }

    pub fn finish(self) -> Result<(), Box<dyn Error>> {
        self.0.finish()
    }
}

fn wait_row(contender: Contender, waits: Samples) -> Vec<String> {
    let waits = waits.sorted();
    let (mean, p99) = (waits.format_mean(millis), waits.format_p99(millis));
    vec![contender.title().into(), waits.len().to_string(), mean, p99]
}

/// Returns the paragraph above a cell's table.
fn describe(cell: &Cell) -> String {
    let Cell { clients, workers, keys, .. } = cell;
    let (hold, pause) = (millis(cell.hold), millis(cell.pause));
    if cell.topology == Topology::Zones {
        format!(
            "The half load runs again with clients and servers spread over three zones. A round trip \
             within a zone takes {} ms. A single server is in one of the zones.",
            millis(NEAR)
        )
    } else if cell.is_sticky {
        format!(
            "With sticky routing, each client owns an equal share of those keys and sends {AFFINITY} % \
             of its requests for them."
        )
    } else if cell.contenders.contains(&Contender::Cached) {
        format!(
            "The [lease cache](src/manual/lease-cache.md) has an idle time of {} s, under the \
             many-key load on {keys} keys.",
            IDLE.as_secs()
        )
    } else if *keys > 1 {
        format!(
            "{clients} clients have {workers} workers each. A worker draws one of {keys} keys by Zipf's \
             law with exponent {}, holds it for {hold} ms, and pauses for a mean of {pause} ms. A \
             client's workers share one `Locker`; with the other contenders, each has its own \
             connections.",
            zipf::EXPONENT
        )
    } else if cell.pause.is_zero() {
        format!("{clients} clients hold one lock for {hold} ms and ask again at once.")
    } else {
        format!(
            "{clients} clients hold one lock for {hold} ms, and then pause for an exponentially \
             distributed time with a mean of {pause} ms."
        )
    }
}
