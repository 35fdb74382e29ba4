//! Converts names and labels, which may be arbitrary bytes, to text.

/// Escapes unprintable characters and invalid UTF-8, so that the result is always safe to print.
/// Printable text is unchanged, including quotes and backslashes.
#[cfg(any(feature = "tracing", test))]
pub(crate) fn readable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match u8::try_from(c) {
                Ok(byte) if byte.is_ascii() => text += &ascii(&[byte]),
                // `str::escape_debug` keeps a combining mark unless it is the first character.
                _ => text.extend(format!(" {c}").escape_debug().skip(1)),
            }
        }
        text += &ascii(chunk.invalid());
    }
    text
}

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
    fn only_unprintable_text_is_escaped() {
        for text in [r#"o'brien CORP\ann "x""#, "b\u{fc}cher e\u{301}"] {
            assert_eq!(readable(text.as_bytes()), text);
        }
        assert_eq!(readable(b"a\n\x1b\xff"), r"a\n\x1b\xff");
        assert_eq!(readable("\u{202e}".as_bytes()), r"\u{202e}");
        assert_eq!(quoted("it's b\u{fc}cher\n".as_bytes()), "\"it's b\u{fc}cher\\n\"");
    }
}
