//! The mark that keeps the token of a lost guard from being adopted.
//!
//! A lost guard writes its keys back while its work stops, but another client may have held the lock
//! in between. Those keys therefore have [`LOST_MARK`] after the token, and refuse an adoption. For
//! every other command, the mark is part of the label.
//!
//! A key that was written back before the loss was known is marked by another repair. The remaining
//! keys have been held throughout, and are too few for a quorum if the nodes have denied the lock.

/// The text that follows the token. A label has no spaces, so it cannot be mistaken for the mark.
pub const LOST_MARK: &str = include_str!(concat!(env!("OUT_DIR"), "/lost_mark.txt"));

/// Returns the label in `text`, which is what follows a stored token, any stamp and a space. Returns
/// `None` if `text` is only the mark.
pub fn strip_lost_mark(text: &[u8]) -> Option<&[u8]> {
    match text.strip_prefix(LOST_MARK.trim_start().as_bytes()) {
        Some([]) => None,
        Some([b' ', label @ ..]) => Some(label),
        _ => Some(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_is_not_part_of_the_label() {
        for (text, label) in [
            ("was lost", None),
            ("was lost me@here:1", Some("me@here:1")),
            ("was lost was", Some("was")),
            ("was", Some("was")),
        ] {
            assert_eq!(strip_lost_mark(text.as_bytes()), label.map(str::as_bytes), "{text}");
        }
    }
}
