//! Reads criterion's results back from its output directory.

use std::{error::Error, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Returns the median time of one iteration, in nanoseconds.
pub fn median_nanos(group: &str, function: &str) -> Result<f64> {
    let median = read(group, function, "estimates")?["median"]["point_estimate"].as_f64();
    median.ok_or_else(|| format!("{group}/{function}: no median").into())
}

/// Returns the number of samples, each of which times many iterations.
pub fn samples(group: &str, function: &str) -> Result<usize> {
    let count = read(group, function, "sample")?["times"].as_array().map(Vec::len);
    count.ok_or_else(|| format!("{group}/{function}: no samples").into())
}

fn read(group: &str, function: &str, file: &str) -> Result<serde_json::Value> {
    let path = format!("target/criterion/{group}/{function}/new/{file}.json");
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    Ok(serde_json::from_str(&text)?)
}
