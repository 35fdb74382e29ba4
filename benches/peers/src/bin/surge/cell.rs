//! The loads under which the contenders are compared.

use crate::{
    support::samples::millis,
    surge::load::{KEYS, Kind, Load, ONE_LOCK, ORDERS, PATIENT_KEYS, PERMITS, SLOTS},
};

/// A load, which makes one row of each table.
#[derive(Clone, Copy)]
pub enum Cell {
    /// A point of the curve: [`KEYS`] with a demand of this many percent of its capacity.
    Demand(u8),
    Other(Load),
}

impl Cell {
    /// Each cell with its name on the command line.
    pub const ALL: [(&str, Self); 11] = [
        ("50", Self::Demand(50)),
        ("75", Self::Demand(75)),
        ("100", Self::Demand(100)),
        ("125", Self::Demand(125)),
        ("150", Self::Demand(150)),
        ("200", Self::Demand(200)),
        ("patient", Self::Other(PATIENT_KEYS)),
        ("one", Self::Other(ONE_LOCK)),
        ("permits", Self::Other(PERMITS)),
        ("slots", Self::Other(SLOTS)),
        ("order", Self::Other(ORDERS)),
    ];

    pub fn load(self) -> Load {
        match self {
            Self::Demand(percent) => {
                Load { rate: KEYS.capacity() * f64::from(percent) / 100.0, ..KEYS }
            }
            Self::Other(load) => load,
        }
    }

    /// Returns the title of the cell's row. `scripts/bench-curve.sh` and `scripts/bench-readme.sh`
    /// find rows by their titles.
    pub fn title(self) -> String {
        match self {
            Self::Demand(percent) => format!("{percent} % demand"),
            Self::Other(load) => describe(load),
        }
    }
}

fn describe(load: Load) -> String {
    let Load { lockers, names, hold, timeout, rate, .. } = load;
    let locks = match load.kind {
        Kind::Permits(permits) => format!("{permits} permits"),
        Kind::Slots(slots) => format!("{slots} slots"),
        Kind::Order => "`lock_all`".into(),
        Kind::Plain | Kind::Fenced | Kind::Readers if names == 1 => "one lock".into(),
        Kind::Plain | Kind::Fenced | Kind::Readers => format!("{names} locks"),
    };
    let title = format!("{lockers} clients, {locks}, {} ms, {rate}/s", millis(hold));
    if timeout == KEYS.timeout { title } else { format!("{title}, {timeout:?} timeout") }
}
