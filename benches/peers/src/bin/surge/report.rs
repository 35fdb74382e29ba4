//! The benchmark's section of the report.

use std::time::Duration;

use crate::{
    Library,
    cell::Cell,
    support::{
        report::{NO_FIGURE, Section},
        samples::millis,
    },
    surge::{Figures, load::KEYS},
};

/// The figures of each library that has run one cell.
pub struct Row {
    pub cell: Cell,
    pub figures: Vec<(Library, Figures)>,
}

/// Returns the section for `rows`, each of which was measured for `time` per library.
pub fn section(libraries: &[Library], rows: &[Row], time: Duration) -> Section {
    let mut section = Section::new("surge", "Surges");
    section.paragraph(format!(
        "Requests arrive at random times, whether or not earlier ones were served, and give up \
         after {} ms. One server on loopback has one core, and all clients share another. The \
         lockers' background threads have the lowest priority, or they would starve the one thread \
         of all callers. Each figure covers {} s after a warm-up. The contenders are those of \
         [Server cost of waiting](#server-cost-of-waiting), and the run fails if a lock has more \
         holders than it admits.",
        millis(KEYS.timeout),
        time.as_secs_f64(),
    ));
    section.paragraph(format!(
        "In the curve and the first rows, {} clients ask for {} locks and hold one for {} ms. A \
         demand of 100 % is {:.0} requests a second, which the locks could serve if they changed \
         hands in no time. The other rows name their clients, locks, hold time and requests a \
         second. `lock_all` takes a new name together with one busy lock.",
        KEYS.lockers,
        KEYS.names,
        millis(KEYS.hold),
        KEYS.capacity(),
    ));
    section.paragraph(
        "![Grants a second of the three contenders as the demand rises](docs/surge.svg)",
    );
    let table = |section: &mut Section, title, figure: fn(&Figures) -> String| {
        let mut columns = vec![title];
        columns.extend(libraries.iter().map(|library| library.title()));
        section.table(&columns, &Vec::from_iter(rows.iter().map(|it| it.cells(libraries, figure))));
    };
    table(&mut section, "grants/s in a surge", |it| format!("{:.0}", it.rate));
    table(&mut section, "server CPU in a surge (% of a core)", |it| {
        format!("{:.0}", 100.0 * it.cpu)
    });
    section.paragraph("A neighbour is another client of the server, such as a cache's.");
    table(&mut section, "neighbour's `GET` (ms)", |it| it.neighbour.format_median(millis));
    let own = rows.iter().filter_map(|row| row.of(Library::Quorlock));
    if let Some(outages) = own.map(|figures| figures.outages).reduce(f64::max) {
        section.paragraph(format!(
            "In the worst row, {:.1} % of quorlock's requests reported an outage instead of a busy \
             lock.",
            100.0 * outages
        ));
    }
    section
}

impl Row {
    fn of(&self, library: Library) -> Option<&Figures> {
        self.figures.iter().find(|(of, _)| *of == library).map(|(_, figures)| figures)
    }

    /// Returns the row's title, and one `figure` for each of `libraries`.
    fn cells(&self, libraries: &[Library], figure: fn(&Figures) -> String) -> Vec<String> {
        let mut cells = vec![self.cell.title()];
        for library in libraries {
            cells.push(self.of(*library).map_or(NO_FIGURE.into(), figure));
        }
        cells
    }
}
