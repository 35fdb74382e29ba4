//! Fuzzes the duration parser. It must not panic, must agree with a floating-point reference on a
//! single number and unit, must add the parts of a compound duration, and must read back every
//! duration that it can return. A URL must agree with it, except that a URL requires a unit.

use std::time::Duration;

use quorlock::{NodeConfig, parse_duration};

pub fn check(data: &[u8]) {
    let text = &*String::from_utf8_lossy(data);
    let parsed = parse_duration(text).ok();
    if let Some(expected) = reference(text).filter(|seconds| *seconds < 1e19) {
        let found = parsed.expect("a number with a short unit is valid").as_secs_f64();
        assert!((found - expected).abs() <= 1e-9 + expected * 1e-14, "{found} != {expected}");
    }
    let has_unit = text.contains(char::is_alphabetic);
    let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let node = format!("redis://a?node_timeout={escaped}").parse::<NodeConfig>();
    let expected = parsed.filter(|_| has_unit);
    assert_eq!(
        node.ok().map(|node| node.to_string()),
        expected.map(|time| format!("redis://a:6379?node_timeout={time:?}")),
    );
    let Some(time) = parsed else {
        return;
    };
    assert!(!text.contains(['-', '+', ',', ':']), "{text:?} was accepted");
    assert_eq!(parse_duration(&format!("{time:?}")), Ok(time));
    assert_eq!(parse_duration(&format!(" {text}\t")), Ok(time));
    let sum = time.checked_add(Duration::from_secs(60)).filter(|_| has_unit);
    assert_eq!(parse_duration(&format!("1m{text}")).ok(), sum);
}

/// Returns the seconds in a number that has a short unit or none.
fn reference(text: &str) -> Option<f64> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number: f64 = text.strip_suffix(unit)?.parse().ok()?;
    let (_, seconds) = UNITS.iter().find(|(name, _)| *name == unit)?;
    Some(number * seconds)
}

const UNITS: [(&str, f64); 9] = [
    ("ns", 1e-9),
    ("us", 1e-6),
    ("\u{b5}s", 1e-6),
    ("ms", 1e-3),
    ("", 1.0),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3600.0),
    ("d", 86_400.0),
];
