//! Escaping of user-supplied text, such as resource names and labels.
//!
//! Text stays raw bytes until it is written, and is then escaped once for its destination:
//!
//! | Destination | Form |
//! | --- | --- |
//! | messages and text output | [`quoted`], [`printable`] or [`printable_path`] |
//! | JSON | [`JsonText`], which the serializer escapes |
//! | a lock handle | percent-encoded |
//! | the command's environment | unchanged |

use bstr::ByteVec;

pub(crate) use crate::text::{percent_decoded, printable, printable_path, quoted, truncated};

/// Returns the stored bytes of a token, which the library reports in the form of
/// `escape_ascii`.
pub(crate) fn unescape(escaped: &str) -> Vec<u8> {
    // Every quote has its own backslash, which `unescape_bytes` would keep.
    Vec::unescape_bytes(escaped.replace("\\'", "'").replace("\\\"", "\""))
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
    fn unescape_restores_every_byte() {
        for byte in 0..=u8::MAX {
            let bytes = [b'\\', byte, byte, b'x', b'4', b'1', b'\\'];
            assert_eq!(unescape(&bytes.escape_ascii().to_string()), bytes);
        }
    }
}
