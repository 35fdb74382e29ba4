//! The section of BENCHMARKS.md, and the ratios over rslock on stderr.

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
    rows: Vec<Vec<String>>,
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
        let mut row = vec![case.label()];
        for figures in &all {
            figures.print(rslock);
            row.push(figures.cell());
            if let Some(rslock) = rslock
                && case.condition == Condition::Distant
                && matches!(figures.contender, Contender::Default | Contender::Runtime)
            {
                let ratio = ratio(figures.acquires.median(), rslock.acquires.median());
                self.distant_ratios.push(format!("{ratio:.2} for {}", figures.contender.name()));
            }
        }
        self.rows.push(row);
        Ok(())
    }

    pub fn section(self, contenders: &[Contender]) -> Section {
        let mut section = Section::new("service", "A tokio service");
        section.paragraph(format!(
            "Requests reach two tokio workers at random times. Each locks a new name for 2 ms and \
             awaits the release. The floor gives each request bare tokio sockets. The `Locker`s \
             use the defaults, `Builder::runtime`, or the recommended payment settings with a {} s \
             TTL. Contenders alternate. Loss affects every node's packets.\n\n\
             Cells show **median/p99 acquire (ms); CPU (µs)/thread wake-ups** per lock, and any \
             errors. The last two figures exclude those of the service without a lock.",
            PAYMENT_TTL.as_secs()
        ));
        let mut columns = vec!["nodes, rate"];
        columns.extend(contenders.iter().skip(1).map(|contender| contender.name()));
        section.table(&columns, &self.rows);
        if !self.distant_ratios.is_empty() {
            section.paragraph(format!(
                "The node that is 0.3 ms away shares a separate core with its relay. There, the \
                 median over rslock's is {}. On loopback, work that would overlap a round trip \
                 counts as latency.",
                self.distant_ratios.join(" and ")
            ));
        }
        section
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

    fn cell(&self) -> String {
        let Self { acquires, cpu, wake_ups, errors, .. } = self;
        let (median, p99) = (acquires.format_median(millis), acquires.format_p99(millis));
        let cell = format!("{median}/{p99}; {cpu:.0}/{wake_ups:.1}");
        if *errors == 0 { cell } else { format!("{cell}; {errors} failed") }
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
