//! Converts names, labels and paths, which may be arbitrary bytes, to text.

use std::{borrow::Cow, path::Path};

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Converts a stored label to the form of [`Holder::label`](crate::Holder::label), in which every
/// byte that is not printable ASCII is escaped. A valid label is unchanged.
pub(crate) fn ascii(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        match byte {
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text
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
                // Many scripts need combining marks, which `escape_debug` would escape.
                _ if c.general_category_group() == GeneralCategoryGroup::Mark => shown.push(c),
                _ => shown.extend(c.escape_debug()),
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// Returns a [`printable`] name in double quotes. Also escapes its own, and its backslashes.
pub(crate) fn quoted(name: &[u8]) -> String {
    let mut escaped = Vec::new();
    for &byte in name {
        escaped.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
        escaped.push(byte);
    }
    format!("\"{}\"", printable(escaped))
}

/// Returns a [`printable`] path.
pub(crate) fn printable_path(path: &Path) -> String {
    printable(path.as_os_str().as_encoded_bytes())
}

/// Truncates user input to [`DISPLAY_CHARS_MAX`] characters for use in a message.
pub(crate) fn truncated(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(DISPLAY_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Decodes percent-encoded `text`. Returns `None` if a `%` lacks its two hexadecimal digits.
pub(crate) fn percent_decoded(text: &str) -> Option<Vec<u8>> {
    let decoded: Vec<u8> = percent_encoding::percent_decode_str(text).collect();
    // A valid escape becomes two bytes shorter, and an invalid one is copied.
    (decoded.len() + 2 * text.matches('%').count() == text.len()).then_some(decoded)
}

/// Enough for any realistic host name.
const DISPLAY_CHARS_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_escapes_only_unprintable_bytes_and_quotes() {
        for (resource, expected) in [
            (&b"it's"[..], r#""it's""#),
            ("b\u{fc}cher/4 2".as_bytes(), "\"b\u{fc}cher/4 2\""),
            (b"a\n\x1b\xff", r#""a\n\x1b\xff""#),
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
            ("हिन्दी น้ำ".as_bytes(), "हिन्दी น้ำ"),
            (b"a\n\x1b[2J\x7f\xfe", r"a\n\x1b[2J\x7f\xfe"),
            ("\u{9b}\u{202e}".as_bytes(), r"\u{9b}\u{202e}"),
        ] {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
    }
}
