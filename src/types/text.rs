//! Converts names and labels, which may be arbitrary bytes, to text.

/// Returns `bytes` unchanged if they are printable text. Otherwise escapes them like a Rust byte
/// string, so that the result is always safe to print.
pub(crate) fn readable(bytes: &[u8]) -> String {
    // `str::escape_debug` escapes quotes, backslashes and unprintable characters. It keeps a
    // combining mark unless that is the first character.
    let is_printable = |text: &&str| {
        let plain = format!(" {}", text.replace(['\'', '"', '\\'], ""));
        plain.escape_debug().eq(plain.chars())
    };
    let text = std::str::from_utf8(bytes).ok().filter(is_printable);
    text.map_or_else(|| bytes.escape_ascii().to_string(), String::from)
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
        assert_eq!(readable("\u{202e}".as_bytes()), r"\xe2\x80\xae");
        assert_eq!(quoted("it's b\u{fc}cher\n".as_bytes()), "\"it's b\u{fc}cher\\n\"");
    }
}
