//! Surges on every lock kind and node type: far more requests than the locks can serve.
//!
//! The demand goes from calm to a surge, in whose second half every other request is cancelled,
//! and back. The grants are compared with those of an ideal queue on one server. A surge must not
//! report outages or delay another client's reads.
//!
//! Some surges take their rate from the servers' measured cost of a timeout, so that they overload
//! any machine. `surge-full` fails without the join budget, and `surge-names` without its rule for
//! very late replies.

use std::time::Duration;

use quorlock::{
    Locker,
    testing::{Answer, Server},
};

use crate::{
    Result,
    nodes::{
        Deployment,
        Nodes::{self, Cluster, Single, Three},
    },
    phase, saturation,
    support::samples::millis,
    surge::{
        self, Figures, Phase, cores,
        ideal::Ideal,
        load::{KEYS, Kind, Load, ONE_LOCK, ORDERS, PATIENT_KEYS, PERMITS, SLOTS},
        lockers::{Lockers, resource},
        priority,
    },
    table::{Column, Row},
    targets::Target,
};

/// The limits are lower for three nodes and for a cluster, whose servers take turns on one core.
pub const SURGES: &[Target] = &[
    ("surge-plain-single-keys", |row| check(KEYS, Single, 0.85, row)),
    ("surge-plain-single-patient", |row| check(PATIENT_KEYS, Single, 0.85, row)),
    ("surge-plain-single-one", |row| check(ONE_LOCK, Single, 0.85, row)),
    ("surge-plain-single-full", full_core),
    ("surge-fenced-single", |row| check(FENCED, Single, 0.85, row)),
    ("surge-readers-single", |row| check(READERS, Single, 0.85, row)),
    ("surge-permits-single", |row| check(PERMITS, Single, 0.85, row)),
    ("surge-slots-single", |row| check(SLOTS, Single, 0.85, row)),
    ("surge-order-single", |row| check(ORDERS, Single, 0.65, row)),
    ("surge-plain-three", |row| check(on_three(KEYS), Three, 0.7, row)),
    ("surge-plain-three-names-short", |row| many_names(MANY_NAMES, row)),
    ("surge-plain-three-names-mixed", |row| many_names(MIXED_TIMEOUTS, row)),
    ("surge-plain-three-names-patient", |row| long_waits(PATIENT_NAMES, row)),
    ("surge-plain-three-names-default", |row| long_waits(DEFAULT_TIMEOUTS, row)),
    ("surge-fenced-three", |row| check(on_three(FENCED), Three, 0.7, row)),
    ("surge-readers-three", |row| check(on_three(READERS), Three, 0.7, row)),
    ("surge-permits-three", |row| check(on_three(PERMITS), Three, 0.7, row)),
    ("surge-slots-three", |row| check(on_three(SLOTS), Three, 0.7, row)),
    ("surge-order-three", |row| check(on_three(ORDERS), Three, 0.5, row)),
    ("surge-plain-cluster", |row| check(KEYS, Cluster, 0.6, row)),
    ("surge-fenced-cluster", |row| check(FENCED, Cluster, 0.7, row)),
    ("surge-readers-cluster", |row| check(READERS, Cluster, 0.7, row)),
    ("surge-permits-cluster", |row| check(PERMITS, Cluster, 0.7, row)),
    ("surge-slots-cluster", |row| check(SLOTS, Cluster, 0.7, row)),
    ("surge-order-cluster", |row| check(ORDERS, Cluster, 0.5, row)),
];

/// The surge for `--test`, which cannot overload a busy machine.
pub const SURGES_TEST: &[Target] = &[("surge-plain-single", |row| {
    check(Load { lockers: 2, names: 1, rate: 100.0, ..KEYS }, Single, 0.0, row)
})];

const FENCED: Load = Load { kind: Kind::Fenced, names: 20, rate: 4000.0, ..KEYS };
const READERS: Load = Load { kind: Kind::Readers, ..FENCED };
/// The hold gives these locks the capacity of the other surges on three nodes.
const MANY_NAMES: Load = Load { names: 500, hold: Duration::from_millis(500), ..KEYS };
const MIXED_TIMEOUTS: Load = Load {
    timeout: Duration::from_secs(1),
    timeout_spread: Duration::from_millis(950),
    ..MANY_NAMES
};
const PATIENT_NAMES: Load = Load { timeout: Duration::from_secs(3), rate: 2000.0, ..MANY_NAMES };
const DEFAULT_TIMEOUTS: Load = Load { timeout: Duration::from_secs(30), ..PATIENT_NAMES };

/// The cores that the futile requests of [`full_core`] would take. A server without the
/// budget survives somewhat more than one, because a backlog makes each request cheaper.
const FULL_CORE_WASTE: f64 = 1.5;
/// The same for [`many_names`], whose grants on three nodes take the rest of the core. The servers
/// survive 0.8 without the rule for very late replies.
const MANY_NAMES_WASTE: f64 = 1.2;
/// The share of its rate that a calibrated surge must reach, so that it is still an overload.
const DEMAND_MIN: f64 = 0.9;
/// The largest share of the requests that may report an outage.
const OUTAGES_MAX: f64 = 0.01;
/// The longest median time of a neighbour's read.
const NEIGHBOUR_MAX: Duration = Duration::from_millis(5);
/// The same for many names. The backlog must grow to this before the lockers hold back requests for
/// other locks.
const NEIGHBOUR_MAX_MANY_NAMES: Duration = Duration::from_millis(25);
/// The factor by which cancels may lower the grants of `lock_all`. Its first waiter is always about
/// to be cancelled, which it cannot foresee, and needs two round trips to use its turn.
const CANCELLED_CLAIMS: f64 = 0.75;
/// The longest time for which each half of a surge is measured. A patient request is sent only if it
/// must be served within that time.
const SURGE_MAX: Duration = Duration::from_secs(12);
/// A timeout with which every lock of a surge always has a waiter.
const IDEAL_TIMEOUT_MAX: Duration = Duration::from_millis(500);
/// The calm demand, as a share of the locks' capacity.
const CALM: f64 = 0.4;
/// The smallest share of the calm demand that must be served again after the surge.
const RECOVERY_MIN: f64 = 0.95;

/// What a surge must achieve.
#[derive(Clone, Copy)]
struct Limits {
    /// The smallest share of the ideal queue's grants.
    ratio_min: f64,
    neighbour_max: Duration,
    recovery_min: f64,
    /// The share of its rate that the surge must reach, if it proves nothing otherwise.
    demand_min: Option<f64>,
}

impl Limits {
    fn usual(ratio_min: f64) -> Self {
        Self {
            ratio_min,
            neighbour_max: NEIGHBOUR_MAX,
            recovery_min: RECOVERY_MIN,
            demand_min: None,
        }
    }

    fn calibrated(ratio_min: f64) -> Self {
        Self { demand_min: Some(DEMAND_MIN), ..Self::usual(ratio_min) }
    }
}

/// Reduces `load` for three nodes, which each run every command and share one core.
fn on_three(load: Load) -> Load {
    let names = (load.names * 2).div_ceil(5);
    Load { lockers: load.lockers.min(100), names, rate: load.rate * 0.4, ..load }
}

/// Checks a surge that overloads one server on any machine, unless the lockers hold it back.
fn full_core(row: &mut Row) -> Result<()> {
    // With this many names, few requests wait behind another of their locker, which costs less.
    // The hold keeps the grants' own share of the core small.
    let load = Load { names: 100, hold: Duration::from_millis(100), ..KEYS };
    let rate = saturation::rate(load, Single, FULL_CORE_WASTE)?;
    // A timeout lasts only two holds, so a few calm requests time out in any queue.
    let limits = Limits { recovery_min: 0.9, ..Limits::calibrated(0.85) };
    check_limits(Load { rate, ..load }, Single, limits, row)
}

/// Checks a surge in which a locker seldom asks for a lock again, so that its own timeouts do not
/// tell it which requests are futile. Only very late replies do.
fn many_names(load: Load, row: &mut Row) -> Result<()> {
    let rate = saturation::rate(load, Three, MANY_NAMES_WASTE)?;
    let limits = Limits {
        neighbour_max: NEIGHBOUR_MAX_MANY_NAMES,
        // A hold outlasts a timeout, so even an ideal queue serves only 0.8 of the calm demand.
        recovery_min: 0.75,
        ..Limits::calibrated(0.7)
    };
    check_limits(Load { rate, ..load }, Three, limits, row)
}

/// Checks a surge over many names that lasts for seconds before its first waiter gives up. No locker
/// holds back a request until then, so the servers must be able to queue the whole demand.
fn long_waits(load: Load, row: &mut Row) -> Result<()> {
    let limits = Limits { neighbour_max: NEIGHBOUR_MAX_MANY_NAMES, ..Limits::usual(0.8) };
    check_limits(on_three(load), Three, limits, row)
}

/// Checks that `load` on `nodes` gets `ratio_min` of the ideal queue's grants.
fn check(load: Load, nodes: Nodes, ratio_min: f64, row: &mut Row) -> Result<()> {
    check_limits(load, nodes, Limits::usual(ratio_min), row)
}

fn check_limits(load: Load, nodes: Nodes, limits: Limits, row: &mut Row) -> Result<()> {
    let Limits { ratio_min, neighbour_max, recovery_min, demand_min } = limits;
    let calm_rate = load.capacity() * CALM;
    // A surge reaches its steady state, and is gone, after about one timeout.
    let transition = load.timeout + phase(0.3);
    let onset = steady(load.rate, transition);
    // A patient request can rank behind as many others as wait at any time.
    let longest_wait = load.timeout.mul_f64(load.rate / load.capacity());
    let has_patient = longest_wait <= SURGE_MAX;
    let surge = steady(load.rate, phase(2.0).max(longest_wait.min(SURGE_MAX)));
    let ideal = measure_ideal(load)?;
    let phases = [
        steady(calm_rate, phase(0.5)),
        onset,
        Phase { starts_patiently: has_patient, ..surge },
        Phase { cancels: true, ..surge },
        steady(calm_rate, transition),
        steady(calm_rate, phase(1.0)),
    ];
    let io = if demand_min.is_some() { Io::OwnThreads } else { Io::Runtime };
    let figures = measure_lockers(load, nodes, io, &phases)?;
    let [_, _, timeouts, cancels, _, calm] = &figures[..] else {
        unreachable!("each phase has its figures");
    };
    row.set(Column::Peak, format!("{:.0}", timeouts.rate));
    row.at_least("of ideal", timeouts.rate / ideal, ratio_min);
    let allowance = if load.kind == Kind::Order { CANCELLED_CLAIMS } else { 1.0 };
    row.at_least("with cancels", cancels.rate / ideal, ratio_min * allowance);
    row.at_most("outages in %", 100.0 * timeouts.outages.max(cancels.outages), 100.0 * OUTAGES_MAX);
    let neighbour = timeouts.neighbour.median().max(cancels.neighbour.median());
    row.at_most("neighbour in ms", millis(neighbour), millis(neighbour_max));
    row.at_least("calm", calm.rate / calm_rate, recovery_min);
    if let Some(share) = demand_min {
        row.at_least(
            "requests/s",
            timeouts.demand.min(cancels.demand).round(),
            (load.rate * share).round(),
        );
    }
    row.note(format!("server CPU {:.2}", timeouts.cpu));
    let patient_grants = timeouts.patient_grants + cancels.patient_grants;
    row.require(patient_grants == u32::from(has_patient), "patient request");
    Ok(())
}

fn steady(rate: f64, length: Duration) -> Phase {
    Phase { rate, length, cancels: false, starts_patiently: false }
}

/// Returns the grants per second of an ideal queue. Each of its waiters needs a connection, so they
/// give up after [`IDEAL_TIMEOUT_MAX`].
fn measure_ideal(load: Load) -> Result<f64> {
    let timeout = load.timeout.min(IDEAL_TIMEOUT_MAX);
    let load = Load { timeout, timeout_spread: Duration::ZERO, ..load };
    let phases = [steady(load.rate, timeout + phase(0.3)), steady(load.rate, phase(2.0))];
    let figures = cores::apart(
        || Ok([Server::start()?]),
        |servers| surge::run(load, &servers, &phases, Ideal::connect(load, &servers[0])),
    )?;
    Ok(figures[1].rate)
}

fn is_owner(server: &Server) -> bool {
    matches!(server.command(&["EXISTS", &resource(0)]), Ok(Answer::Integer(_)))
}

/// Where the lockers do their I/O.
#[derive(Clone, Copy)]
enum Io {
    /// On the callers' thread, as in the README.
    Runtime,
    /// On a thread per locker. The I/O of a calibrated surge would fill the callers' one thread.
    OwnThreads,
}

fn measure_lockers(load: Load, nodes: Nodes, io: Io, phases: &[Phase]) -> Result<Vec<Figures>> {
    cores::apart(
        || Deployment::start(nodes),
        |mut deployment| {
            // The neighbour uses the master of the first lock. The others reply with a redirection.
            deployment.servers.sort_by_key(|server| !is_owner(server));
            let connect = async {
                let mut lockers = Vec::new();
                for _ in 0..load.lockers {
                    let urls = deployment.zones[0].split(' ');
                    lockers.push(match io {
                        Io::Runtime => Locker::connect_async(urls).await?,
                        Io::OwnThreads => Locker::connect(urls)?,
                    });
                }
                priority::lower_locker_threads()?;
                Ok(Lockers { kind: load.kind, lockers })
            };
            surge::run(load, &deployment.servers, phases, connect)
        },
    )
}
