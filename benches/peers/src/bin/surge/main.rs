//! Compares quorlock with an ideal queue and rslock while far more requests arrive than the locks
//! can serve. The server has one core, and the clients have another.
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | `keys`, `patient`, `one`, `permits`, `slots`, `order` | all |
//! | `contenders=` | `ideal`, `rslock`, `quorlock` | all |
//! | `seconds=` | the measured time per cell and contender | 4 |
//!
//! Lists are separated by commas. The run fails if a lock has more holders than it admits.

#[allow(dead_code)] // The load check uses the rest.
#[path = "../../../../load/generator/holders.rs"]
mod holders;
mod rslock;
#[path = "../../../../support/mod.rs"]
mod support;
#[allow(dead_code)] // The load check uses the rest.
#[path = "../../../../load/surge/mod.rs"]
mod surge;

use std::time::Duration;

use quorlock::testing::Server;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    rslock::Rslock,
    support::{arguments::Selection, report::Section, samples::millis},
    surge::{
        Figures, Phase, cores,
        ideal::Ideal,
        load::{KEYS, Kind, Load, ONE_LOCK, ORDERS, PATIENT_KEYS, PERMITS, SLOTS},
        lockers::Lockers,
    },
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Library {
    Ideal,
    Rslock,
    Quorlock,
}

const LIBRARIES: [(&str, Library); 3] =
    [("ideal", Library::Ideal), ("rslock", Library::Rslock), ("quorlock", Library::Quorlock)];
const LOADS: [(&str, Load); 6] = [
    ("keys", KEYS),
    ("patient", PATIENT_KEYS),
    ("one", ONE_LOCK),
    ("permits", PERMITS),
    ("slots", SLOTS),
    ("order", ORDERS),
];
const HEADINGS: [&str; 6] =
    ["load", "lock", "grants/s", "outages (%)", "server CPU (cores)", "median GET (ms)"];
const TIME: Duration = Duration::from_secs(4);

fn main() -> Result<()> {
    let cells = LOADS.map(|cell| (cell.0, cell));
    let selection = Selection::parse(std::env::args().skip(1), &cells, &LIBRARIES)?;
    // Each request that waits in the ideal queue has its own connection.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let mut rows = Vec::new();
    for (name, load) in selection.cells {
        for &library in &selection.contenders {
            if library == Library::Rslock && load.kind != Kind::Plain {
                continue;
            }
            let figures = measure(load, library, selection.time.unwrap_or(TIME))?;
            rows.push(vec![
                name.to_owned(),
                format!("{library:?}").to_lowercase(),
                format!("{:.0}", figures.rate),
                format!("{:.1}", 100.0 * figures.outages),
                format!("{:.2}", figures.cpu),
                figures.neighbour.format_median(millis),
            ]);
        }
    }
    Section::default().table(&HEADINGS, &rows);
    Ok(())
}

/// Returns the figures of a surge of `length`, once it has reached its steady state.
fn measure(load: Load, library: Library, length: Duration) -> Result<Figures> {
    let phase = |length| Phase { rate: load.rate, length, cancels: false, starts_patiently: false };
    let phases = [phase(load.timeout + Duration::from_secs(1)), phase(length)];
    let run = |servers: [Server; 1]| {
        let urls = [servers[0].tcp_url()];
        match library {
            Library::Ideal => {
                surge::run(load, &servers, &phases, Ideal::connect(load, &servers[0]))
            }
            Library::Rslock => {
                surge::run(load, &servers, &phases, async { Ok(Rslock::new(load, &urls)) })
            }
            Library::Quorlock => surge::run(load, &servers, &phases, Lockers::connect(load, &urls)),
        }
    };
    Ok(cores::apart(|| Ok([Server::start()?]), run)?.remove(1))
}
