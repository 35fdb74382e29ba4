//! The stamp, which keeps a delayed command from shortening a lock of any kind.
//!
//! A command that was given up can still run at any later time, even after another process has
//! adopted the lock. No single command therefore lowers an expiry:
//!
//! 1. A *prepare* writes a random number, the *stamp*, after the lock token.
//! 2. The client sends a *commit* if it reads the reply before it has released the lock or passed
//!    it on. The commit lowers the expiry if the stamp is still there.
//!
//! Any later extension, adoption or minimum hold runs after the prepare and removes the stamp, so
//! it either follows the commit or makes it void. Each sending of a prepare has a new stamp, so a
//! delayed prepare cannot revive a commit. The rule needs no clock.

/// The effect of an extension on a lock that already lasts longer than the extension's TTL.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ExtendStep {
    /// Keeps the expiry.
    #[default]
    Raise,
    /// Keeps the expiry, and writes this stamp.
    Prepare(u64),
    /// Lowers the expiry if the lock has this stamp.
    Commit(u64),
}

/// Returns the label in `text`, which is what follows a stored token and a space. Returns `None` if
/// `text` is only a stamp.
pub fn strip_stamp(text: &[u8]) -> Option<&[u8]> {
    let Some(rest) = text.strip_prefix(b"stamp ") else {
        return Some(text);
    };
    match rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count()) {
        ([_, ..], []) => None,
        ([_, ..], [b' ', label @ ..]) => Some(label),
        _ => Some(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_is_not_part_of_the_label() {
        for (text, label) in [
            ("stamp 12", None),
            ("stamp 12 me@here:1", Some("me@here:1")),
            ("stamp 12 stamp", Some("stamp")),
            ("stamp", Some("stamp")),
            ("stamp 1x", Some("stamp 1x")),
        ] {
            assert_eq!(strip_stamp(text.as_bytes()), label.map(str::as_bytes), "{text}");
        }
    }
}
