//! Percent-encoding and decimal numbers in URLs.

use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

pub(super) fn percent_decoded(text: &str) -> Result<Vec<u8>, &'static str> {
    crate::text::percent_decoded(text).ok_or(BAD_ESCAPE)
}

/// Percent-encodes `bytes`. This is the inverse of [`percent_decoded`].
pub(super) fn escaped(bytes: &[u8]) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'/').remove(b'_').remove(b'~');
    percent_encode(bytes, ENCODED).to_string()
}

/// Parses a decimal number. Unlike `str::parse`, this rejects a leading `+`.
pub(super) fn parse_digits<T: FromStr>(text: &str) -> Option<T> {
    if is_digits(text) { text.parse().ok() } else { None }
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) const BAD_ESCAPE: &str =
    "% must be followed by two hexadecimal digits; write a percent sign as %25";
