//! The table that compares quorlock's results with its targets.

use crate::{
    burst::{Bursts, SCENES},
    cache::{Cache, HOT_THREADS},
    contender::Contender,
    crowd::Crowd,
    fencing::Fenced,
    frozen::{self, Frozen},
    load::Load,
    release::{self, Comparison},
    ties::Ties,
    workload::Outcome,
};

pub const COLUMNS: [&str; 4] = ["quorlock's design targets", "result", "target", "met"];

#[derive(Default)]
pub struct Results {
    pub loads: Vec<(Load, Vec<(Contender, Outcome)>)>,
    /// The results with few and with many lockers.
    pub crowds: Option<[Crowd; 2]>,
    pub bursts: Option<Bursts>,
    pub ties: Option<[Ties; 2]>,
    pub frozen: Option<Frozen>,
    pub cache: Option<Cache>,
    pub fenced: Option<Fenced>,
    pub release: Option<Comparison>,
}

#[derive(Clone, Copy)]
enum Figure {
    P99Wait,
    LocksPerSecond,
}

/// The limits on the ratio of a figure to that of the ideal queue.
const TARGETS: [(Figure, Load, Contender, f64); 5] = [
    (Figure::P99Wait, Load::Half, Contender::PLAIN, 1.5),
    (Figure::P99Wait, Load::Saturated(8), Contender::PLAIN, 1.25),
    (Figure::P99Wait, Load::Saturated(32), Contender::PLAIN, 1.25),
    (Figure::LocksPerSecond, Load::Saturated(32), Contender::PLAIN, 0.95),
    (Figure::P99Wait, Load::Saturated(8), Contender::CONFIRMED, 2.0),
];
/// The factor by which two stopped nodes may worsen a figure.
const STOPPED_LIMIT: f64 = 1.3;
/// The factor by which many lockers may increase the commands per node and handoff.
const CROWD_LIMIT: f64 = 1.5;
/// The limit on the ratio of the p99 wait to that of PostgreSQL, with many keys.
const MANY_KEYS_LIMIT: f64 = 1.3;
/// The seconds for which frozen waiters may keep a free lock idle.
const IDLE_LIMIT: f64 = 6.0;
/// The factor by which an uncontended pair may be slower than in the earlier release.
const LATENCY_LIMIT: f64 = 1.03;
/// The part of the earlier release's throughput that must remain.
const THROUGHPUT_LIMIT: f64 = 0.93;

/// Returns a row for each target whose inputs were measured.
pub fn rows(results: &Results) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (figure, load, contender, limit) in TARGETS {
        if let Some(ratio) = results.ratio(figure, load, contender, Contender::Ideal) {
            let title = format!("{}: quorlock/ideal", title(figure, load, contender));
            rows.push(match figure {
                Figure::P99Wait => at_most(title, ratio, limit),
                Figure::LocksPerSecond => at_least(title, ratio, limit),
            });
        }
    }
    for (figure, load, healthy, _) in TARGETS {
        if let Some(ratio) = results.ratio(figure, load, healthy.with_stopped_nodes(), healthy) {
            let (order, ratio) = match figure {
                Figure::P99Wait => ("stopped/healthy", ratio),
                Figure::LocksPerSecond => ("healthy/stopped", ratio.recip()),
            };
            let title = format!("{}: {order}", title(figure, load, healthy));
            rows.push(at_most(title, ratio, STOPPED_LIMIT));
        }
    }
    if let Some([few, many]) = &results.crowds {
        let title = format!("commands: {}/{} lockers", many.lockers, few.lockers);
        rows.push(at_most(title, many.commands / few.commands, CROWD_LIMIT));
    }
    rows.extend(results.bursts.iter().flat_map(burst_rows));
    if let Some(ties) = &results.ties {
        let count: usize = ties.iter().map(|it| it.without_winner).sum();
        rows.push(at_most("ties without one winner".into(), count as f64, 0.0));
    }
    let (figure, load, ours) = (Figure::P99Wait, Load::MANY_KEYS, Contender::PLAIN);
    if let Some(ratio) = results.ratio(figure, load, ours, Contender::Postgres) {
        let title = format!("{}: quorlock/PostgreSQL", title(figure, load, ours));
        rows.push(at_most(title, ratio, MANY_KEYS_LIMIT));
    }
    if let Some(Frozen { idle, .. }) = results.frozen {
        let title = format!("idle time (s), {} frozen waiters", frozen::WAITERS);
        rows.push(at_most(title, idle.as_secs_f64(), IDLE_LIMIT));
    }
    rows.extend(results.cache.iter().flat_map(cache_rows));
    rows.extend(results.fenced.iter().flat_map(fencing_rows));
    rows.extend(results.release.iter().flat_map(release_rows));
    rows
}

fn burst_rows(bursts: &Bursts) -> [Vec<String>; 5] {
    let [few, many, ..] = &bursts.scenes;
    let unserved: usize =
        SCENES.iter().zip(&bursts.scenes).map(|(scene, it)| scene.lockers - it.grants.len()).sum();
    [
        ("bursts: lockers not served", unserved as f64, 0.0),
        ("burst of 1,000: time/baton", many.time.div_duration_f64(bursts.baton), 3.5),
        (
            "node CPU per waiter: burst of 1,000/100",
            many.cpu_per_waiter.div_duration_f64(few.cpu_per_waiter),
            1.5,
        ),
        ("burst of 1,000: unrelated failures", many.unrelated_failures as f64, 0.0),
        ("burst of 1,000: recovery from a pause (s)", bursts.recovery(), 3.0),
    ]
    .map(|(title, result, limit)| at_most(title.into(), result, limit))
}

fn cache_rows(Cache { comparisons, singles, hot_per_second }: &Cache) -> Vec<Vec<String>> {
    let trips = |time: std::time::Duration| time.div_duration_f64(singles.free);
    let mut rows =
        vec![at_most("cache hit: % of a free acquire".into(), 100.0 * trips(singles.hit), 0.2)];
    for (it, limit) in comparisons.iter().zip([0.4, 0.6, 1.1]) {
        rows.push(at_most(
            format!("mean wait, {}: cached/uncached", it.title),
            it.mean_ratio(),
            limit,
        ));
    }
    let [sticky, ..] = comparisons;
    if let Some((cached, uncached)) = sticky.cached.commands.zip(sticky.uncached.commands) {
        rows.push(at_most(
            format!("commands, {}: cached/uncached", sticky.title),
            cached / uncached,
            0.5,
        ));
    }
    rows.push(at_most("recall: round trips".into(), trips(singles.recall), 3.3));
    if let Some((commit, time)) = &singles.old_recall {
        rows.push(at_most(format!("recall by {commit}: round trips"), trips(*time), 3.3));
    }
    let title = format!("{HOT_THREADS} threads on one lock: locks per round trip");
    rows.push(at_least(title, hot_per_second * singles.free.as_secs_f64(), 50.0));
    rows
}

fn fencing_rows(Fenced { names, half, one_round_share }: &Fenced) -> [Vec<String>; 3] {
    let mean = names[1].waits.mean().div_duration_f64(names[0].waits.mean());
    let p99 = half[1].waits.p99().div_duration_f64(half[0].waits.p99());
    [
        at_least("`OneRoundTrip`, new names: % in one round".into(), 100.0 * one_round_share, 99.0),
        at_most("mean wait, many names: `OneRoundTrip`/plain".into(), mean, 1.2),
        at_most("p99 wait, half load: `OneRoundTrip`/plain".into(), p99, 1.3),
    ]
}

fn release_rows(comparison: &Comparison) -> impl Iterator<Item = Vec<String>> {
    use release::Figure::{LocalLatency, LockerLatency, Throughput};
    comparison.rows.iter().map(|row| {
        let title = format!("uncontended {}: current/{}", row.figure.title(), comparison.commit);
        match row.figure {
            LockerLatency | LocalLatency => at_most(title, row.ratio.median, LATENCY_LIMIT),
            Throughput => at_least(title, row.ratio.median, THROUGHPUT_LIMIT),
        }
    })
}

impl Results {
    fn ratio(&self, figure: Figure, load: Load, of: Contender, to: Contender) -> Option<f64> {
        let (_, outcomes) = self.loads.iter().find(|entry| entry.0 == load)?;
        let value = |contender| {
            let (_, outcome) = outcomes.iter().find(|entry| entry.0 == contender)?;
            Some(match figure {
                Figure::P99Wait => outcome.waits.p99().as_secs_f64(),
                Figure::LocksPerSecond => outcome.locks_per_second,
            })
        };
        Some(value(of)? / value(to)?)
    }
}

fn title(figure: Figure, load: Load, contender: Contender) -> String {
    let figure = match figure {
        Figure::P99Wait => "p99 wait",
        Figure::LocksPerSecond => "locks/s",
    };
    let fencing = if contender == Contender::CONFIRMED { " with `Confirmed`" } else { "" };
    format!("{figure}{fencing}, {}", load.title())
}

fn at_most(title: String, result: f64, limit: f64) -> Vec<String> {
    row(title, result, format!("≤{limit}"), result <= limit)
}

fn at_least(title: String, result: f64, limit: f64) -> Vec<String> {
    row(title, result, format!("≥{limit}"), result >= limit)
}

fn row(title: String, result: f64, target: String, is_met: bool) -> Vec<String> {
    vec![title, format!("{result:.2}"), target, if is_met { "yes" } else { "no" }.into()]
}
