//! Compares quorlock with an ideal queue and rslock while more requests arrive than the locks can
//! serve. The server has one core, and the clients have another.
//!
//! Run `scripts/bench.sh surge`, or the program that it builds, with these arguments:
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | the demands `50`, `75`, `100`, `125`, `150`, `200`, and `patient`, `one`, `permits`, `slots`, `order` | all |
//! | `contenders=` | `ideal`, `rslock`, `quorlock` | all |
//! | `seconds=` | the measured time per cell and contender | 4 |
//!
//! Lists are separated by commas. The run fails if a lock has more holders than it admits.

mod cell;
#[allow(dead_code)] // The load check uses the rest.
#[path = "../../../../load/generator/holders.rs"]
mod holders;
mod report;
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
    cell::Cell,
    report::Row,
    rslock::Rslock,
    support::arguments::Selection,
    surge::{
        Figures, Phase, cores,
        ideal::Ideal,
        load::{Kind, Load},
        lockers::Lockers,
        priority,
    },
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Library {
    Ideal,
    Rslock,
    Quorlock,
}

impl Library {
    fn title(self) -> &'static str {
        match self {
            Self::Ideal => "ideal queue",
            Self::Rslock => "rslock",
            Self::Quorlock => "quorlock",
        }
    }
}

const LIBRARIES: [(&str, Library); 3] =
    [("ideal", Library::Ideal), ("rslock", Library::Rslock), ("quorlock", Library::Quorlock)];
const TIME: Duration = Duration::from_secs(4);

fn main() -> Result<()> {
    let selection = Selection::parse(std::env::args().skip(1), &Cell::ALL, &LIBRARIES)?;
    // Each request that waits in the ideal queue has its own connection.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let time = selection.time.unwrap_or(TIME);
    let mut rows = Vec::new();
    for cell in selection.cells {
        let mut figures = Vec::new();
        for &library in &selection.contenders {
            if library != Library::Rslock || cell.load().kind == Kind::Plain {
                figures.push((library, measure(cell.load(), library, time)?));
            }
        }
        rows.push(Row { cell, figures });
    }
    report::section(&selection.contenders, &rows, time).finish()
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
            Library::Quorlock => surge::run(load, &servers, &phases, connect(load, &urls)),
        }
    };
    Ok(cores::apart(|| Ok([Server::start()?]), run)?.remove(1))
}

/// Connects each locker as the README does, so that it uses the current runtime.
async fn connect(load: Load, urls: &[String]) -> Result<Lockers> {
    let mut lockers = Vec::new();
    for _ in 0..load.lockers {
        lockers.push(test_support::eager().nodes(urls).connect_async().await?);
    }
    priority::lower_locker_threads()?;
    Ok(Lockers { kind: load.kind, lockers })
}
