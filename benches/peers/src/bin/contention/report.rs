//! The benchmark's section of the report: its text, tables and plots.

use crate::{
    Result,
    burst::{self, Bursts},
    cache::{self, Cache},
    calibration::RoundTrips,
    contender::Contender,
    crowd::Crowd,
    fencing::{self, Fenced},
    frozen::{self, Frozen},
    load::{HOLD, Load},
    network::{FAR, NEAR, Topology},
    options::Options,
    release::{self, Comparison, Spread},
    support::{
        plot::Plot,
        report::{NO_FIGURE, Section},
        samples::{millis, ratio},
    },
    targets,
    ties::{self, Ties},
    workload::Outcome,
    zipf,
};

pub struct Report {
    section: Section,
    draws_plots: bool,
}

impl Report {
    /// Starts the section with a description of the workload.
    pub fn new(options: &Options, measured: &RoundTrips) -> Self {
        let mut section = Section::new("contention", "Lock contention");
        let (far, near) = (millis(FAR), millis(NEAR));
        let links = match options.topology {
            Topology::Zones => format!(
                "Five nodes and the clients are spread over three simulated zones. A round trip takes \
                 {far} ms between zones and {near} ms within one (median `PING`: {:.2} and {:.2} ms)",
                millis(measured.far),
                millis(measured.near)
            ),
            Topology::Uniform => format!(
                "A round trip to any of the five nodes takes {far} ms (median `PING`: {:.2} ms)",
                millis(measured.far)
            ),
        };
        section.paragraph(format!(
            "{links}, with ±10 % jitter. Each client has its own connections and holds the one lock \
             for {} ms. At half load it then pauses for an exponentially distributed time with a mean \
             of {} ms. Each row runs for {} s.",
            HOLD.as_millis(),
            Load::Half.think_time().as_millis(),
            options.time.as_secs_f64()
        ));
        section.paragraph(format!(
            "The ideal queue (`BLPOP` and `RPUSH` on Redis), PostgreSQL (an advisory lock) and etcd \
             are single servers, {far} ms from every client. etcd runs without fsync behind its JSON gateway, so it does \
             not represent a tuned deployment. `Confirmed` is the fencing mode."
        ));
        section.paragraph(
            "Share is the lowest and highest lock count of a client or worker, divided by the mean. Commands \
             are per running node and acquired lock, without calls within scripts. Lag is the p99 \
             of the simulated network's excess delay.",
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

    pub fn load(&mut self, load: Load, outcomes: &[(Contender, Outcome)]) -> Result<()> {
        if let Load::Keys(keys) = load {
            self.section.paragraph(format!(
                "Each worker draws one of {keys} keys by Zipf's law with exponent {}, holds its lock for \
                 {} ms, and pauses for a mean of {} ms. A client's workers share one `Locker`; with the \
                 other contenders, each worker has its own connections. Five nodes and their network \
                 can saturate two cores at this rate, which shows as lag.",
                zipf::EXPONENT,
                load.hold().as_millis(),
                load.think_time().as_millis()
            ));
        }
        let title = load.title();
        let columns = [
            &title,
            "samples",
            "wait (ms)",
            "p99",
            "max",
            "locks/s",
            "share",
            "commands",
            "lag (µs)",
        ];
        self.section.table(&columns, &outcomes.iter().map(row).collect::<Vec<_>>());
        for (contender, outcome) in outcomes.iter().filter(|entry| entry.1.failed_releases > 0) {
            let (name, count) = (contender.title(), outcome.failed_releases);
            self.section.paragraph(format!("{name}: {count} releases returned an error."));
        }
        self.summarize(load, outcomes);
        if self.draws_plots { self.plot(load, outcomes) } else { Ok(()) }
    }

    fn summarize(&mut self, load: Load, outcomes: &[(Contender, Outcome)]) {
        let Some((_, ours)) = outcomes.iter().find(|entry| entry.0 == Contender::PLAIN) else {
            return;
        };
        let others = outcomes.iter().filter(|entry| !matches!(entry.0, Contender::Quorlock { .. }));
        let ratios = others.map(|(contender, outcome)| {
            (contender.title(), Some(ratio(outcome.waits.p99(), ours.waits.p99())))
        });
        self.section.summary_row(&format!("p99 wait, {}", load.title()), ratios);
    }

    fn plot(&mut self, load: Load, outcomes: &[(Contender, Outcome)]) -> Result<()> {
        // This order gives quorlock and rslock the same colours as in the other plots.
        let mut outcomes: Vec<_> = outcomes.iter().collect();
        outcomes.sort_by_key(|(contender, _)| match contender {
            Contender::Quorlock { .. } => 0,
            Contender::Rslock => 1,
            _ => 2,
        });
        let line = |(contender, outcome): &(Contender, Outcome)| {
            (contender.title().to_owned(), outcome.waits.curve())
        };
        let lines: Vec<_> = outcomes.into_iter().map(line).collect();
        let title = format!("Wait for a contended lock, {}", load.title());
        let plot = Plot::distribution(&title, "Wait (ms, log scale)", &lines);
        let name = match load {
            Load::Keys(keys) => format!("contention-keys-{keys}"),
            _ => format!("contention-{}", load.clients()),
        };
        let drawn = match load {
            Load::Half => self.section.summary_plot(&name, &plot),
            _ => self.section.plot(&name, &plot),
        };
        Ok(drawn.map_err(|error| error.to_string())?)
    }

    pub fn crowds(&mut self, crowds: &[Crowd]) {
        let row = |crowd: &Crowd| {
            let Crowd { lockers, locks, locks_per_second, commands } = crowd;
            let rates = [locks_per_second, commands].map(|rate| format!("{rate:.1}"));
            [[lockers.to_string(), locks.to_string()], rates].concat()
        };
        let rows: Vec<_> = crowds.iter().map(row).collect();
        self.section.paragraph(
            "Many lockers saturate one lock over loopback. They start 10 ms apart, and the measurement \
             begins after each has held the lock once. `SLOWLOG` counts the commands.",
        );
        self.section.table(&["lockers", "locks", "locks/s", "commands"], &rows);
    }

    pub fn bursts(&mut self, bursts: &Bursts) {
        let row = |(scene, it): (&burst::Scene, &burst::Burst)| {
            vec![
                scene.title.into(),
                it.grants.len().to_string(),
                format!("{:.2}", it.time.as_secs_f64()),
                it.cpu_per_waiter.as_micros().to_string(),
                it.unrelated_failures.to_string(),
            ]
        };
        let rows: Vec<_> = burst::SCENES.iter().zip(&bursts.scenes).map(row).collect();
        self.section.paragraph(format!(
            "Connected lockers ask for one lock at the same moment over loopback, and each holds it once \
             for 1 ms. Another locker keeps taking an unrelated lock, with a timeout of 2 s. One server \
             passes a `BLPOP` baton through 1,000 clients in {:.2} s. The baton and the first two rows \
             are the median of three runs, with the failures of all three. Recovery is the time from \
             the end of the pause until 100 consecutive grants have had 90 % of the undisturbed rate.",
            bursts.baton.as_secs_f64()
        ));
        let baton = [("ideal queue", Some(ratio(bursts.baton, bursts.scenes[1].time)))];
        self.section.summary_row("Time to serve a burst of 1,000 waiters", baton);
        let columns =
            ["burst", "served", "time (s)", "node CPU per waiter (µs)", "unrelated failures"];
        self.section.table(&columns, &rows);
    }

    pub fn ties(&mut self, ties: &[Ties]) {
        let row = |it: &Ties| {
            let times = [it.median, it.longest].map(|time| format!("{:.1}", millis(time)));
            [[it.running.to_string(), it.without_winner.to_string()], times].concat()
        };
        self.section.paragraph(format!(
            "A client beside each running node of three tries a free lock at the same moment, {} times. \
             A round trip to any other node takes {} ms.",
            ties::ROUNDS,
            ties::ROUND_TRIP.as_millis()
        ));
        let columns = ["running nodes", "rounds without one winner", "slowest try (ms)", "max"];
        self.section.table(&columns, &ties.iter().map(row).collect::<Vec<_>>());
    }

    pub fn cache(&mut self, Cache { comparisons, singles, .. }: &Cache) {
        self.section.paragraph(format!(
            "The lease cache, with an idle time of {} s and the many-key load on {} keys. Each locker owns \
             an equal share of the keys, and affinity is the share of its requests for those. Lockers \
             with and without the cache alternate, in {} turns each. The targets for hits and recalls \
             compare medians of {} rounds with a free acquire, which took {:.2} ms and counts as one \
             round trip.",
            cache::IDLE.as_secs(),
            cache::LOAD.keys(),
            cache::TURNS,
            cache::ROUNDS,
            millis(singles.free)
        ));
        let mut rows = Vec::new();
        for it in comparisons {
            self.section.summary_row(
                &format!("Mean wait with the lease cache, {}", it.title),
                [("cache off", Some(it.mean_ratio().recip()))],
            );
            for (state, Outcome { waits, commands, .. }) in
                [("off", &it.uncached), ("on", &it.cached)]
            {
                let figures = [millis(waits.mean()), millis(waits.p99()), commands.unwrap_or(0.0)];
                let figures = figures.map(|figure| format!("{figure:.2}"));
                rows.push([it.title.into(), state.into()].into_iter().chain(figures).collect());
            }
        }
        self.section.table(
            &["routing", "cache", "mean wait (ms)", "p99", "commands per node and lock"],
            &rows,
        );
    }

    pub fn fencing(&mut self, Fenced { names, half, .. }: &Fenced) {
        self.section.paragraph(format!(
            "The fencing modes alternate on the same nodes, in {} turns each: under the many-key load \
             on {} keys, and for twice as long on one lock at half load. The share of one-round \
             acquires comes from the nodes' command counts for {} new names.",
            fencing::TURNS,
            fencing::NAMES.keys(),
            fencing::NEW_NAMES
        ));
        let row = |(mode, (names, half)): (_, (&Outcome, &Outcome))| {
            let times =
                [names.waits.mean(), names.waits.p99(), half.waits.mean(), half.waits.p99()];
            let times = times.map(|time| format!("{:.2}", millis(time)));
            [format!("`{mode:?}`")].into_iter().chain(times).collect()
        };
        let rows = fencing::MODES.into_iter().zip(names.iter().zip(half)).map(row);
        let columns = ["fencing", "many names: mean wait (ms)", "p99", "one lock: mean", "p99"];
        self.section.table(&columns, &rows.collect::<Vec<_>>());
    }

    pub fn frozen(&mut self, Frozen { queued, idle }: &Frozen) {
        let pause = frozen::PAUSE.as_secs();
        self.section.paragraph(format!(
            "Waiting lockers freeze, and their connections stay open. A live waiter queues behind them \
             {pause} s later, and the holder releases the lock after another {pause} s. The lock is idle \
             until the live waiter has it."
        ));
        let idle = format!("{:.2}", idle.as_secs_f64());
        let row = vec![frozen::WAITERS.to_string(), queued.to_string(), idle];
        self.section.table(&["frozen waiters", "queue at release", "idle (s)"], &[row]);
    }

    pub fn release(&mut self, comparison: Option<&Comparison>) {
        let Some(Comparison { commit, rounds, rows }) = comparison else {
            let text = "Skipped because the git history is missing: the earlier release.";
            return self.section.paragraph(text);
        };
        self.section.paragraph(format!(
            "Without contention, the current code and release {commit} alternate on the same nodes over \
             loopback. Each of {rounds} rounds starts new processes, which take {} turns each of {} pairs, \
             or of {} ms with tasks. The ratio is the median of the rounds' ratios, with its 95 % \
             confidence interval. The repeat compares the release with itself.",
            release::ORDERS.len(),
            release::PAIRS,
            release::TURN.as_millis()
        ));
        let columns = ["uncontended", commit, "current", "ratio", "quartiles", "repeat"];
        self.section.table(&columns, &rows.iter().map(release_row).collect::<Vec<_>>());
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
    let wait = |percent| format!("{:.1}", millis(outcome.waits.at(percent)));
    vec![
        contender.title().to_owned(),
        outcome.waits.len().to_string(),
        wait(50.0),
        wait(99.0),
        wait(100.0),
        format!("{:.0}", outcome.locks_per_second),
        format!("{:.2}–{:.2}", outcome.shares.0, outcome.shares.1),
        outcome.commands.map_or_else(|| NO_FIGURE.into(), |commands| format!("{commands:.1}")),
        outcome.relay_lateness.as_micros().to_string(),
    ]
}

fn release_row(row: &release::Row) -> Vec<String> {
    let result = |result: f64| format!("{result:.*}", usize::from(result < 1000.0));
    let range = |[low, high]: [f64; 2]| format!("{low:.3}–{high:.3}");
    let ratio = |spread: &Spread| format!("{:.3} ({})", spread.median, range(spread.interval));
    vec![
        row.figure.title(),
        result(row.earlier),
        result(row.current),
        ratio(&row.ratio),
        range(row.ratio.quartiles),
        ratio(&row.repeat),
    ]
}
