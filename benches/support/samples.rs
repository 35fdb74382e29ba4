//! Latency samples, percentiles and their formatting.

use std::time::Duration;

use super::report::NO_FIGURE;

/// The fewest samples from which a mean or a median is published.
pub const SAMPLES_MIN: usize = 30;
/// The fewest samples from which a p99 is published. Ten of them lie beyond it.
pub const P99_SAMPLES_MIN: usize = 1000;

/// The durations of repeated runs of one operation.
#[derive(Clone, Debug, Default)]
pub struct Samples(Vec<Duration>);

impl Samples {
    pub fn add(&mut self, time: Duration) {
        self.0.push(time);
    }

    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn sorted(mut self) -> Sorted {
        self.0.sort_unstable();
        Sorted(self.0)
    }
}

/// Samples in ascending order.
///
/// Tables use the `format` methods, which return [`NO_FIGURE`] if there are too few samples.
#[derive(Clone, Debug)]
pub struct Sorted(Vec<Duration>);

impl Sorted {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn median(&self) -> Duration {
        self.at(50.0)
    }

    pub fn p99(&self) -> Duration {
        self.at(99.0)
    }

    pub fn format_mean(&self, unit: Unit) -> String {
        let mean = || self.0.iter().sum::<Duration>().div_f64(self.len() as f64);
        self.format(SAMPLES_MIN, || unit(mean()))
    }

    pub fn format_median(&self, unit: Unit) -> String {
        self.format(SAMPLES_MIN, || unit(self.median()))
    }

    pub fn format_p99(&self, unit: Unit) -> String {
        self.format(P99_SAMPLES_MIN, || unit(self.p99()))
    }

    pub fn format_p999(&self, unit: Unit) -> String {
        self.format(10 * P99_SAMPLES_MIN, || unit(self.at(99.9)))
    }

    fn format(&self, samples_min: usize, figure: impl Fn() -> f64) -> String {
        if self.len() < samples_min { NO_FIGURE.into() } else { format_figure(figure()) }
    }

    fn at(&self, percent: f64) -> Duration {
        let last = self.len().checked_sub(1).expect("nothing was measured");
        self.0[(last as f64 * percent / 100.0).round() as usize]
    }
}

/// A conversion to the unit in a table's header: [`micros`] or [`millis`].
pub type Unit = fn(Duration) -> f64;

pub fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

pub fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

pub fn ratio(time: Duration, to: Duration) -> f64 {
    time.as_secs_f64() / to.as_secs_f64()
}

/// Formats `figure` with two decimals below 10, one below 100, and otherwise none.
pub fn format_figure(figure: f64) -> String {
    let decimals = usize::from(figure < 10.0) + usize::from(figure < 100.0);
    format!("{figure:.decimals$}")
}

#[test]
fn latency_from_too_few_samples_is_withheld() {
    let figures = |count| {
        let times = Samples(vec![Duration::from_millis(2); count]).sorted();
        [times.format_mean(millis), times.format_median(millis), times.format_p99(millis)]
    };
    assert_eq!(figures(0), [NO_FIGURE; 3]);
    assert_eq!(figures(29), [NO_FIGURE; 3]);
    assert_eq!(figures(30), ["2.00", "2.00", NO_FIGURE]);
    assert_eq!(figures(999), ["2.00", "2.00", NO_FIGURE]);
    assert_eq!(figures(1000), ["2.00"; 3]);
}
