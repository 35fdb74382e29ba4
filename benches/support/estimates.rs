//! Reads criterion's results back from its output directory.

use std::{error::Error, fs};

use super::{
    report::NO_FIGURE,
    samples::{SAMPLES_MIN, format_figure},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Formats the median nanoseconds per item, where one iteration handles `items`. Returns
/// [`NO_FIGURE`] if criterion took too few samples.
pub fn format_median(group: &str, function: &str, items: usize) -> Result<String> {
    let samples = read(group, function, "sample")?["times"].as_array().map_or(0, Vec::len);
    let median = read(group, function, "estimates")?["median"]["point_estimate"].as_f64();
    let median = median.ok_or_else(|| format!("{group}/{function}: no median"))?;
    Ok(if samples < SAMPLES_MIN { NO_FIGURE.into() } else { format_figure(median / items as f64) })
}

fn read(group: &str, function: &str, file: &str) -> Result<serde_json::Value> {
    let path = format!("target/criterion/{group}/{function}/new/{file}.json");
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    Ok(serde_json::from_str(&text)?)
}
