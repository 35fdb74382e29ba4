//! Escaping of user-supplied text, such as resource names and labels.
//!
//! Text stays raw bytes until it is written, and is then escaped once for its destination:
//!
//! | Destination | Form |
//! | --- | --- |
//! | messages and text output | [`quoted`] or [`printable`] |
//! | JSON | [`JsonText`], which the serializer escapes |
//! | a lock handle | percent-encoded |
//! | the command's environment | unchanged |

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

/// Quotes a name for display. Escapes unprintable bytes, double quotes and backslashes.
pub(crate) fn quoted(name: &[u8]) -> String {
    format!("{:?}", OsStr::from_bytes(name))
}

/// Escapes control characters and invalid UTF-8, so that `text` stays on one line and cannot
/// control the terminal.
///
/// Quotes and backslashes are unchanged, so text that is already escaped is not escaped again.
pub(crate) fn printable(text: impl AsRef<[u8]>) -> String {
    let mut shown = String::new();
    for chunk in text.as_ref().utf8_chunks() {
        for c in chunk.valid().chars() {
            match u8::try_from(c) {
                Ok(b' '..=b'~') => shown.push(c),
                Ok(byte) if byte.is_ascii() => shown.extend(byte.escape_ascii().map(char::from)),
                // `str::escape_debug` keeps a combining mark unless it is the first character.
                _ => shown.extend(format!(" {c}").escape_debug().skip(1)),
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// Returns the stored bytes of a token, which the library reports in the form of
/// `escape_ascii`.
pub(crate) fn unescape(escaped: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = escaped.bytes();
    while let Some(byte) = rest.next() {
        bytes.extend(if byte == b'\\' { read_escape(&mut rest) } else { Some(byte) });
    }
    bytes
}

/// Reads the part of an escape sequence that follows the backslash.
fn read_escape(rest: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match rest.next()? {
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b'x' => {
            let digits = [rest.next()?, rest.next()?];
            u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()
        }
        byte => Some(byte),
    }
}

/// The values of the JSON fields `NAME` and `NAME_hex` for text that may not be UTF-8.
pub(crate) struct JsonText {
    /// The text, with U+FFFD in place of invalid UTF-8.
    pub(crate) text: String,
    /// The exact bytes in hexadecimal, or `None` if `text` is exact.
    pub(crate) hex: Option<String>,
}

impl JsonText {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes).into_owned();
        Self { hex: (text.as_bytes() != bytes).then(|| hex(bytes)), text }
    }
}

/// Formats `bytes` as lowercase hexadecimal.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_escapes_only_unprintable_bytes_and_quotes() {
        for (resource, expected) in [
            (&b"it's"[..], r#""it's""#),
            ("b\u{fc}cher/4 2".as_bytes(), "\"b\u{fc}cher/4 2\""),
            (b"a\n\x1b\xff", r#""a\n\u{1b}\xFF""#),
            // An unescaped quote would end the string.
            (b"a\"b", r#""a\"b""#),
        ] {
            assert_eq!(quoted(resource), expected);
        }
    }

    #[test]
    fn printable_text_is_unchanged_and_escaping_is_idempotent() {
        for (text, expected) in [
            (&br#"o'brien CORP\ann "x""#[..], r#"o'brien CORP\ann "x""#),
            ("b\u{fc}cher e\u{301}".as_bytes(), "b\u{fc}cher e\u{301}"),
            (b"a\n\x1b[2J\x7f\xfe", r"a\n\x1b[2J\x7f\xfe"),
            ("\u{9b}\u{202e}".as_bytes(), r"\u{9b}\u{202e}"),
        ] {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
    }

    #[test]
    fn unescape_restores_every_byte() {
        for byte in 0..=u8::MAX {
            let bytes = [b'\\', byte, byte, b'x', b'4', b'1', b'\\'];
            assert_eq!(unescape(&bytes.escape_ascii().to_string()), bytes);
        }
    }
}
