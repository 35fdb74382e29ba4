//! Converts names and labels, which may be arbitrary bytes, to text.

use std::borrow::Cow;

/// Escapes every byte that is not printable ASCII. A valid label is therefore unchanged.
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

/// Quotes a name for a message. Escapes unprintable bytes, double quotes and backslashes.
pub(crate) fn quoted(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", name.escape_ascii()),
    }
}

/// Escapes control characters and invalid UTF-8, so that `text` stays on one line and cannot
/// control the terminal.
///
/// Quotes and backslashes are unchanged, so text that is already escaped is not escaped again.
#[cfg(any(feature = "cli", feature = "tracing"))]
pub(crate) fn printable(text: impl AsRef<[u8]>) -> String {
    use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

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
    fn quoting_escapes_only_unprintable_text() {
        assert_eq!(quoted("it's b\u{fc}cher\n".as_bytes()), "\"it's b\u{fc}cher\\n\"");
    }
}
