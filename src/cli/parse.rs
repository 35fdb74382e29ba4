//! Parsers for the durations and numbers in command-line arguments.

use std::time::Duration;

pub(crate) use crate::parse_duration as duration;

/// Parses a duration like [`duration`], but rejects zero.
pub(crate) fn nonzero_duration(text: &str) -> Result<Duration, String> {
    match duration(text) {
        Ok(Duration::ZERO) => Err(String::from("the duration must be greater than zero")),
        result => result.map_err(|error| error.to_string()),
    }
}

/// Parses an integer in the range `MIN..=MAX`.
pub(crate) fn number<const MIN: u8, const MAX: u8>(text: &str) -> Result<u8, String> {
    let number = text.parse().ok().filter(|number| (MIN..=MAX).contains(number));
    number.ok_or_else(|| format!("expected a number from {MIN} to {MAX}"))
}
