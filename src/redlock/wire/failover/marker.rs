//! The marker of a node that fails over: what its clients have noted there of the run that is its master.

use std::time::Duration;

/// What the marker's key is called, behind the prefix.
pub const MARKER: &[u8] = b"quorlock:run";

/// Keeps it, and says what is in it.
pub const MARK: &str = include_str!("../../../../lua/mark.lua");

/// One run of one server as a node's master.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Marker {
    /// No other run is called so, of this server or another.
    pub run: Box<str>,
    /// How long ago its clients have met it, at the least.
    pub age: Duration,
    /// Whether there was another one before, whose locks it may have forgotten.
    pub is_heir: bool,
}

impl Marker {
    /// Whether it is a run of this process.
    pub fn is_of(&self, run_id: &str) -> bool {
        run_id.get(..PROCESS_LEN).is_some_and(|process| self.run.starts_with(process))
    }

    /// Returns `true` if this is `run` under the name it gets when `master_replid2` is cleared.
    pub fn is_renamed_from(&self, run: &str) -> bool {
        self.is_of(run) && self.run.bytes().skip(PROCESS_LEN).all(|digit| digit == b'0')
    }

    /// Reads what the script replies.
    pub(in crate::redlock::wire) fn read(reply: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(reply).ok()?.split(' ');
        let (run, age, kind) = (words.next()?, words.next()?, words.next()?);
        let is_heir = match kind {
            "again" => true,
            "first" => false,
            _ => return None,
        };
        let is_whole = !run.is_empty() && words.next().is_none();
        let age = Duration::from_millis(age.parse().ok()?);
        is_whole.then(|| Self { run: run.into(), age, is_heir })
    }
}

/// How much of its name the script takes over.
const PROCESS_LEN: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_replies_are_read() {
        let age = Duration::from_millis(1500);
        let marker = |is_heir| Some(Marker { run: "ab12".into(), age, is_heir });
        assert_eq!(Marker::read(b"ab12 1500 first"), marker(false));
        assert_eq!(Marker::read(b"ab12 1500 again"), marker(true));
        for reply in [
            "",
            "ab12",
            "ab12 1500",
            "ab12 -1 again",
            "ab12 1500 never",
            " 1500 first",
            "a 1 first b",
        ] {
            assert_eq!(Marker::read(reply.as_bytes()), None, "{reply}");
        }
    }
}
