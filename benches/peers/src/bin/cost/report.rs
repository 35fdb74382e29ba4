//! The benchmark's section of the report.

use crate::{
    cell::Cell,
    contender::Contender,
    locks::Kind,
    node::{Layout, MASTERS, Usage},
    standby::{Costs, NAMES, STANDBYS, TTL},
    support::{
        report::{NO_FIGURE, Section},
        samples::{SAMPLES_MIN, format_figure, micros, millis, ratio},
    },
    workload::{TURNS, Tally},
};

/// Appends the method and the tables for the cells.
pub fn grants(section: &mut Section, contenders: &[Contender], results: &[(Cell, Vec<Tally>)]) {
    section.paragraph(format!(
        "Each contender has its own Redis server with one replica, on loopback. The contenders \
         alternate in {TURNS} turns, each after a warm-up. The run fails if a lock has too many \
         holders.\n\n\
         Each row names its load: clients × threads per client, locks, and hold time. A thread \
         awaits its release and requests the lock again at once. With {} locks, it first pauses \
         for {} ms on average and picks a random lock.",
        Cell::KEYS.keys,
        millis(Cell::KEYS.pause)
    ));
    section.paragraph(
        "A quorlock client's threads share one `Locker`. The ideal queue uses `BLPOP` and `RPUSH` \
         on a list with one token per permit or slot; it has no expiry and no fencing. rslock \
         polls with its default delay, and runs only the plain locks on a single server.",
    );
    let table = |section: &mut Section, title, figure: fn(&Tally) -> f64| {
        let mut columns = vec![title];
        columns.extend(contenders.iter().map(|contender| contender.title()));
        let row = |(cell, tallies): &(Cell, Vec<Tally>)| row(cell, contenders, tallies, figure);
        section.table(&columns, &Vec::from_iter(results.iter().map(row)));
    };
    table(section, "grants/s", |tally| tally.grants as f64 / tally.time.as_secs_f64());
    section.paragraph(format!(
        "The costs are the growth of the master's CPU time (`INFO cpu`) and of its \
         `master_repl_offset`. The cluster has {MASTERS} masters with one replica each, and its \
         costs are the sum over the masters."
    ));
    table(section, "server CPU per grant (µs)", |it| micros(it.usage.cpu) / it.grants as f64);
    table(section, "replicated bytes per grant", |it| it.usage.replicated / it.grants as f64);
    for (cell, tallies) in results {
        for tally in tallies.iter().filter(|tally| tally.failed_releases > 0) {
            let title = tally.contender.title();
            let count = tally.failed_releases;
            section.paragraph(format!("{title}, {}: {count} releases failed.", describe(cell)));
        }
    }
}

/// Appends the method and the table for the standbys.
pub fn standbys(section: &mut Section, costs: &Costs) {
    section.paragraph(format!(
        "A standby waits for a lock whose holder only extends it. One `Locker` holds {NAMES} plain \
         locks with keep-alive and a TTL of {} s, and {STANDBYS} others wait for each of them. The \
         rows run at the same time, each on its own server with one replica. The figures per \
         standby exclude the cost of the holders alone.",
        TTL.as_secs()
    ));
    let share = |usage: Usage| format_figure(100.0 * ratio(usage.cpu, costs.time));
    let standby_seconds = (NAMES * STANDBYS) as f64 * costs.time.as_secs_f64();
    let mut rows = vec![vec!["holders alone".into(), share(costs.holders_alone)]];
    for (title, usage) in [("wait queue", costs.queued), ("`wait_queue(false)`", costs.racing)] {
        let added = usage - costs.holders_alone;
        let cpu = format_figure(micros(added.cpu) / standby_seconds);
        // Without replicated writes of their own, the standbys' difference is noise around zero.
        let bytes = format!("{:.0}", added.replicated.max(0.0) / standby_seconds);
        rows.push(vec![title.into(), share(usage), cpu, bytes]);
    }
    let columns = [
        "standbys",
        "server CPU (% of a core)",
        "CPU per standby (µs/s)",
        "replicated per standby (bytes/s)",
    ];
    section.table(&columns, &rows);
}

/// Returns a cell's row, with one figure for each contender.
fn row(
    cell: &Cell,
    contenders: &[Contender],
    tallies: &[Tally],
    figure: fn(&Tally) -> f64,
) -> Vec<String> {
    let mut row = vec![describe(cell)];
    for contender in contenders {
        if let Some(tally) = tallies.iter().find(|tally| tally.contender == *contender)
            && tally.grants >= SAMPLES_MIN
        {
            row.push(format!("{:.0}", figure(tally)));
        } else {
            row.push(NO_FIGURE.into());
        }
    }
    row
}

/// Returns the title of a cell's row.
fn describe(cell: &Cell) -> String {
    let locks = match cell.kind {
        Kind::PLAIN if cell.keys > 1 => format!("{} locks", cell.keys),
        Kind::PLAIN => "one lock".into(),
        Kind::Exclusive(_) => "one fenced lock".into(),
        Kind::Permits(permits) => format!("{permits} permits"),
        Kind::Slots(slots) => format!("{slots} slots"),
    };
    let layout = match cell.layout {
        Layout::Single => "",
        Layout::Cluster => ", cluster",
    };
    format!("{} × {}, {locks}, {} ms{layout}", cell.clients, cell.workers, millis(cell.hold))
}
