//! Parser for durations with a unit, such as `500ms`, `0.5s`, `30s`, `5m`, `1h` or `1d`.

use std::time::Duration;

/// Parses a decimal number followed by a unit. Accepts fractions but not signs or exponents.
pub(crate) fn parse(text: &str) -> Result<Duration, &'static str> {
    let digits_end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits_end);
    let number: f64 = number.parse().map_err(|_| BAD_DURATION)?;
    let unit_secs = match unit {
        "ns" => 1e-9,
        "us" | "\u{b5}s" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86400.0,
        "" => return Err(NO_UNIT),
        _ => return Err(BAD_DURATION),
    };
    Duration::try_from_secs_f64(number * unit_secs).map_err(|_| BAD_DURATION)
}

const BAD_DURATION: &str = "a duration is written as in 500ms, 0.5s, 30s, 5m, 1h or 1d";
const NO_UNIT: &str = "the unit of a duration is missing: write 10s, or 10ms";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_units_and_fractions() {
        for (text, ms) in [
            ("0s", 0),
            ("2000us", 2),
            (".5s", 500),
            ("500ms", 500),
            ("30s", 30_000),
            ("1.5m", 90_000),
            ("24h", 86_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", ".", "s", "-1s", "1e3s", "1.2.3s", "inf", "5 s", "1S", "\u{e9}"] {
            assert_eq!(parse(text), Err(BAD_DURATION), "{text}");
        }
        assert_eq!(parse(&format!("{}d", "9".repeat(30))), Err(BAD_DURATION));
        assert_eq!(parse("10"), Err(NO_UNIT));
    }
}
