//! Converts names and labels, which may be arbitrary bytes, to text.

#[cfg_attr(not(feature = "tracing"), allow(dead_code))] // Only traces need `printable`.
mod shared;

#[cfg(feature = "tracing")]
pub(crate) use self::shared::printable;
pub(crate) use self::shared::{percent_decoded, truncated};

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_escapes_only_unprintable_text() {
        assert_eq!(quoted("it's b\u{fc}cher\n".as_bytes()), "\"it's b\u{fc}cher\\n\"");
    }
}
