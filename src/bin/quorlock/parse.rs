//! Parsers for the durations and numbers in command-line arguments.

use std::time::Duration;

/// Parses a duration such as `10`, `0.5`, `500ms`, `30s`, `5m`, `1h` or `1d`.
///
/// A number without a unit is in seconds. Fractions are accepted; signs and exponents are not.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let digits_end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits_end);
    let unit_secs = match unit {
        "ms" => 0.001,
        "" | "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86_400.0,
        _ if !number.is_empty() && unit.chars().all(char::is_alphabetic) => {
            return Err(format!("there is no unit {unit:?}, but ms, s, m, h and d"));
        }
        _ => return Err(String::from(EXPECTED)),
    };
    let number: f64 = number.parse().map_err(|_| String::from(EXPECTED))?;
    Duration::try_from_secs_f64(number * unit_secs).map_err(|_| String::from("too long"))
}

/// Parses a duration like [`duration`], but rejects zero.
pub(crate) fn nonzero_duration(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if time.is_zero() { Err(String::from("that is no time at all")) } else { Ok(time) }
}

const EXPECTED: &str = "not a duration such as 10 (seconds), 0.5, 500ms, 30s, 5m, 1h or 1d";

/// Parses an integer in the range `MIN..=MAX`.
pub(crate) fn number<const MIN: u8, const MAX: u8>(text: &str) -> Result<u8, String> {
    let number = text.parse().ok().filter(|number| (MIN..=MAX).contains(number));
    number.ok_or_else(|| format!("not a number from {MIN} to {MAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_accept_units_and_fractions() {
        for (text, ms) in [
            ("0", 0),
            ("10", 10_000),
            ("0.5", 500),
            (".5", 500),
            ("0.1", 100),
            ("500ms", 500),
            ("30s", 30_000),
            ("1.5m", 90_000),
            ("24h", 86_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in ["", ".", "s", "-1", "+1", "1e3", "1.2.3", "inf", "NaN", "5 s", "é"] {
            assert_eq!(duration(text), Err(EXPECTED.into()), "{text}");
        }
        for (text, unit) in [("5w", "w"), ("1S", "S"), ("2min", "min")] {
            let expected = format!("there is no unit \"{unit}\", but ms, s, m, h and d");
            assert_eq!(duration(text), Err(expected), "{text}");
        }
        assert_eq!(duration(&"9".repeat(30)), Err("too long".into()));
    }
}
