//! The section of BENCHMARKS.md, and on stderr every figure with its ratio over rslock's.

use crate::{
    Result,
    case::{Case, Condition},
    contender::{Contender, PAYMENT_TTL},
    process::Totals,
    support::{
        report::Section,
        samples::{Sorted, format_figure, micros, millis, ratio},
    },
};

#[derive(Default)]
pub struct Report {
    acquire_rows: Vec<Vec<String>>,
    cpu_rows: Vec<Vec<String>>,
    /// One sentence for each case and contender with failed requests.
    failures: Vec<String>,
    /// The medians of the distant node over rslock's, which the table shows too coarsely.
    distant_ratios: Vec<String>,
}

impl Report {
    /// Adds a case. The first of `results` is that of the service without a lock.
    pub fn case(&mut self, case: &Case, results: &[(Contender, Totals)]) -> Result<()> {
        let ((_, unlocked), locked) = results.split_first().ok_or("nothing was measured")?;
        let all = locked.iter().map(|(it, totals)| Figures::new(*it, totals, unlocked));
        let all = all.collect::<Result<Vec<_>>>()?;
        let rslock = all.iter().find(|figures| figures.contender == Contender::Rslock);
        let [cpu, wake_ups] = costs(unlocked);
        eprintln!(
            "  {} requests each; subtracted: CPU {cpu:.1} µs, wake-ups {wake_ups:.2}",
            unlocked.requests
        );
        for figures in &all {
            figures.print(rslock);
            if figures.errors > 0 {
                self.failures.push(format!(
                    "Failed requests of {} ({}): {}.",
                    figures.contender.name(),
                    case.label(),
                    figures.errors
                ));
            }
            if let Some(rslock) = rslock
                && case.condition == Condition::Distant
                && matches!(figures.contender, Contender::Default | Contender::Thread)
            {
                let ratio = ratio(figures.acquires.median(), rslock.acquires.median());
                self.distant_ratios.push(format!("{ratio:.2} for {}", figures.contender.name()));
            }
        }
        self.add_rows(case, &all);
        Ok(())
    }

    pub fn section(self, contenders: &[Contender]) -> Section {
        let columns = |title| {
            let mut columns = vec![title];
            columns.extend(contenders.iter().skip(1).map(|contender| contender.name()));
            columns
        };
        let mut section = Section::new("service", "A tokio service");
        section.paragraph(
            "Requests reach two tokio workers at random times. Each locks a new name for 2 ms and \
             awaits the release. Packet loss affects every node, and TCP then uses CUBIC. The \
             contenders take turns:",
        );
        section.paragraph(format!(
            "- **floor** uses no library, and gives each request its own tokio sockets.\n\
             - **rslock** is another Redlock crate, with its default settings.\n\
             - **default** is quorlock's `Locker` with its default settings and the `tokio` feature.\n\
             - **thread** leaves the I/O to its background thread, as without that feature.\n\
             - **payment** is a `Locker` with keep-alive, fencing, `RestartGuard::Always` and a \
             {} s TTL.",
            PAYMENT_TTL.as_secs()
        ));
        section.table(&columns("acquire (ms)"), &self.acquire_rows);
        for failure in &self.failures {
            section.paragraph(failure);
        }
        if !self.distant_ratios.is_empty() {
            section.paragraph(format!(
                "The node that is 0.3 ms away shares a separate core with its relay. There, the \
                 ratio of the median to rslock's is {}. On loopback, work that would overlap a \
                 round trip counts as latency.",
                self.distant_ratios.join(" and ")
            ));
        }
        section.paragraph("The CPU time excludes that of the same service without a lock.");
        section.table(&columns("client CPU per pair (µs)"), &self.cpu_rows);
        section
    }

    /// Adds the median, the p99 for a distant or stopped node, and the CPU time without a fault. The
    /// tail under packet loss needs more samples, so `tail.rs` measures it.
    ///
    /// `scripts/bench-chart.sh` and `scripts/bench-readme.sh` find rows by their labels.
    fn add_rows(&mut self, case: &Case, all: &[Figures]) {
        let row = |suffix: &str, cell: fn(&Figures) -> String| {
            let mut row = vec![case.label() + suffix];
            row.extend(all.iter().map(cell));
            row
        };
        self.acquire_rows.push(row(": median", |it| it.acquires.format_median(millis)));
        if matches!(case.condition, Condition::Distant | Condition::Stopped) {
            self.acquire_rows.push(row(": p99", |it| it.acquires.format_p99(millis)));
        }
        if matches!(case.condition, Condition::Healthy | Condition::Distant) {
            self.cpu_rows.push(row("", |it| format!("{:.0}", it.cpu)));
        }
    }
}

/// Returns the microseconds of CPU time and the wake-ups per request.
fn costs(totals: &Totals) -> [f64; 2] {
    [micros(totals.cpu), totals.wake_ups as f64].map(|total| total / totals.requests as f64)
}

struct Figures {
    contender: Contender,
    acquires: Sorted,
    cpu: f64,
    wake_ups: f64,
    errors: usize,
}

impl Figures {
    fn new(contender: Contender, totals: &Totals, unlocked: &Totals) -> Result<Self> {
        let errors = totals.requests - totals.acquires.len();
        if errors == totals.requests {
            return Err(format!("every request of {} failed", contender.name()).into());
        }
        let [cpu, wake_ups] = [0, 1].map(|index| costs(totals)[index] - costs(unlocked)[index]);
        Ok(Self { contender, acquires: totals.acquires.clone().sorted(), cpu, wake_ups, errors })
    }

    fn values(&self) -> [f64; 4] {
        [micros(self.acquires.median()), micros(self.acquires.p99()), self.cpu, self.wake_ups]
    }

    /// Prints every figure, however few the samples, with its ratio over rslock's.
    fn print(&self, rslock: Option<&Self>) {
        eprint!("  {:8}", self.contender.name());
        for (index, name) in ["p50 µs", "p99 µs", "CPU µs", "wake-ups"].iter().enumerate() {
            let value = self.values()[index];
            let ratio = rslock.map(|rslock| format!(" ({:.2}x)", value / rslock.values()[index]));
            eprint!("{name} {:>6}{}  ", format_figure(value), ratio.unwrap_or_default());
        }
        eprintln!("errors {}", self.errors);
    }
}
