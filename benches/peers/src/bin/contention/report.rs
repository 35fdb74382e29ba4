//! The benchmark's section of the report: its text, tables and plots.

use std::time::Duration;

use crate::{
    Result,
    calibration::RoundTrips,
    cell::{Cell, HOLD},
    contender::Contender,
    crowd::Crowd,
    network::{FAR, NEAR, Topology},
    options::Options,
    support::report::{Plot, Section},
    targets,
    workload::Outcome,
};

pub struct Report {
    section: Section,
    draws_plots: bool,
}

impl Report {
    /// Starts the section with a description of the workload.
    pub fn new(options: &Options, measured: &RoundTrips) -> Self {
        let question = "How long does a client wait for a contended lock?";
        let mut section = Section::new("contention", question, "make bench-contention");
        let links = match options.topology {
            Topology::Zones => format!(
                "Five Redis nodes and the clients are spread over three zones. A round trip takes {FAR:?} between zones \
                 and {NEAR:?} within one (a `PING` measured {:.2?} and {:.0?})",
                measured.far, measured.near
            ),
            Topology::Uniform => format!(
                "A round trip from any client to any of the five Redis nodes takes {FAR:?} (a `PING` measured {:.2?})",
                measured.far
            ),
        };
        section.paragraph(format!(
            "{links}, with ±10 % jitter. The ideal queue passes a baton through one Redis server with `BLPOP` and `RPUSH`. \
             It, PostgreSQL and etcd are single servers, {FAR:?} from every client. Each client has its own connections \
             and holds the lock for {HOLD:?}. At half load it then thinks for an exponentially distributed time with a \
             mean of {:?}. Each row is measured for {:?}. etcd is one member without fsync, reached through its JSON \
             gateway, so its rows do not show what a tuned deployment can do.",
            Cell::HalfLoad.think_time(),
            options.time
        ));
        section.paragraph(
            "Shares are the lowest and the highest number of locks of a client, over the mean. Commands are per running \
             node and handoff, where every acquired lock counts as a handoff. The delay relay counts the commands that \
             clients send, so calls within scripts are excluded. The last column is the p99 of the time by which the relay \
             exceeded a delay.",
        );
        for contender in options.contenders.iter().filter(|contender| !contender.is_available()) {
            section.paragraph(format!(
                "Skipped because its server is missing: {}.",
                contender.title()
            ));
        }
        let has_all = Contender::ALL.iter().all(|entry| options.contenders.contains(&entry.1));
        Self { section, draws_plots: has_all && options.topology == Topology::Zones }
    }

    pub fn cell(&mut self, cell: Cell, outcomes: &[(Contender, Outcome)]) -> Result<()> {
        let title = cell.title();
        let columns =
            [&title, "wait, p50", "p99", "max", "locks/s", "shares", "commands", "relay late"];
        self.section.table(&columns, &outcomes.iter().map(row).collect::<Vec<_>>());
        for (contender, outcome) in outcomes.iter().filter(|entry| entry.1.failed_releases > 0) {
            let (name, count) = (contender.title(), outcome.failed_releases);
            self.section.paragraph(format!("{name}: {count} releases returned an error."));
        }
        if self.draws_plots { self.plot(cell, outcomes) } else { Ok(()) }
    }

    fn plot(&mut self, cell: Cell, outcomes: &[(Contender, Outcome)]) -> Result<()> {
        let line = |(contender, outcome): &(Contender, Outcome)| {
            let points = outcome.waits.curve().into_iter();
            let points = points.map(|(micros, percent)| (micros / 1e3, percent));
            (contender.title().to_owned(), points.collect())
        };
        let lines: Vec<_> = outcomes.iter().map(line).collect();
        let title = format!("{}: acquires that complete within a time", cell.title());
        let plot = Plot { title: &title, x: "ms", y: "percent", lines: &lines };
        let name = format!("contention-{}", cell.clients());
        Ok(self.section.plot(&name, &plot).map_err(|error| error.to_string())?)
    }

    pub fn crowds(&mut self, crowds: &[Crowd]) {
        let row = |crowd: &Crowd| {
            let Crowd { lockers, locks_per_second, commands } = crowd;
            vec![lockers.to_string(), format!("{locks_per_second:.1}"), format!("{commands:.1}")]
        };
        let rows: Vec<_> = crowds.iter().map(row).collect();
        self.section.paragraph(
            "Saturated `Locker`s that connect to the nodes without the relay, measured after each has held the lock once. \
             They arrive 10 ms apart, because two cores cannot keep up with a faster arrival. Commands are per node and handoff, counted with `SLOWLOG` and without calls within scripts.",
        );
        self.section.table(&["waiting lockers", "locks/s", "commands"], &rows);
    }

    /// Appends the table of targets, if it has rows, and saves the section.
    pub fn finish(mut self, targets: &[Vec<String>]) -> Result<()> {
        if !targets.is_empty() {
            self.section.table(&targets::COLUMNS, targets);
        }
        Ok(self.section.finish().map_err(|error| error.to_string())?)
    }
}

fn row((contender, outcome): &(Contender, Outcome)) -> Vec<String> {
    let millis = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1e3);
    vec![
        contender.title().to_owned(),
        millis(outcome.waits.median()),
        millis(outcome.waits.p99()),
        millis(outcome.waits.at(100.0)),
        format!("{:.0}", outcome.locks_per_second),
        format!("{:.2} to {:.2}", outcome.shares.0, outcome.shares.1),
        outcome.commands.map_or_else(String::new, |commands| format!("{commands:.1}")),
        format!("{} µs", outcome.relay_lateness.as_micros()),
    ]
}
