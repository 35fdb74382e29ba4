//! Measures the overhead of the `metrics` and `tracing` features: with nothing installed, with a
//! metrics recorder, and with a tracing subscriber.
//!
//! Run with `cargo bench --bench telemetry --features metrics,tracing [ROUNDS]`. Rounds are
//! interleaved as in the `latency` benchmark, which gives the figures without these features.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::error::Error;

use metrics::with_local_recorder;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use quorlock::{LocalLocker, testing::Servers};
use support::{
    baseline::{Baseline, Variant},
    contenders::{Contender, Local},
    report::Section,
    rounds::{Contenders, measure, tabulate},
};
use tracing::{
    Dispatch, Event, Metadata, Subscriber,
    dispatcher::with_default,
    span::{Attributes, Id, Record},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new("telemetry", "Metrics and tracing");
    section.paragraph(format!(
        "`LocalLocker` with the `metrics` and `tracing` features. The recorder is \
         metrics-exporter-prometheus; the subscriber enables and discards everything. {rounds} \
         samples per row."
    ));
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    let locker = || Ok::<_, Box<dyn Error>>(Local::new(LocalLocker::connect(&urls)?));
    let baseline =
        || Ok::<_, Box<dyn Error>>(Box::new(Baseline::connect(&urls, "floor", Variant::Plain)?));
    let contenders: Contenders = vec![
        ("baseline", baseline()?),
        ("no recorder", Box::new(locker()?)),
        ("recorder", Box::new(Instrumented(locker()?, PrometheusBuilder::new().build_recorder()))),
    ];
    tabulate(&mut section, "metrics", &measure(contenders, rounds)?);
    // Measure tracing separately: once any thread has a subscriber, every call site has to look for
    // one.
    let contenders: Contenders = vec![
        ("baseline", baseline()?),
        ("subscriber", Box::new(Instrumented(locker()?, Dispatch::new(NoopSubscriber)))),
    ];
    tabulate(&mut section, "tracing", &measure(contenders, rounds)?);
    section.finish()
}

/// A contender that runs with a metrics recorder or tracing subscriber installed.
struct Instrumented<Sink>(Local, Sink);

impl Contender for Instrumented<PrometheusRecorder> {
    fn acquire(&mut self) -> Result<()> {
        with_local_recorder(&self.1, || self.0.acquire())
    }

    fn release(&mut self) -> Result<()> {
        with_local_recorder(&self.1, || self.0.release())
    }
}

impl Contender for Instrumented<Dispatch> {
    fn acquire(&mut self) -> Result<()> {
        with_default(&self.1, || self.0.acquire())
    }

    fn release(&mut self) -> Result<()> {
        with_default(&self.1, || self.0.release())
    }
}

struct NoopSubscriber;

impl Subscriber for NoopSubscriber {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
