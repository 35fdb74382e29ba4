//! What the server remembers of a connection's reads, to tell of each key once when it changes.
//!
//! Nothing, until somebody waits here; then all of them, so that a question is one command. Scripts read keys as well,
//! though, and to remember those costs a server up to a tenth of what a lock and its release do. So a connection with
//! more of them than of questions goes over to naming the reads that matter, at a second command for each question.

use crate::redlock::wire::notification::TRACK_READS;

/// One command.
pub(super) type Words = &'static [&'static [u8]];

#[derive(Debug, Default)]
pub(super) struct Tracking {
    reads: Reads,
    /// Whether the server would not do what it was last told. Then nobody knows what it remembers.
    pub(super) is_refused: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Reads {
    #[default]
    None,
    /// So many of them by scripts since the last question.
    All { scripts: u8 },
    /// What stands behind `CLIENT CACHING YES`.
    Named,
}

impl Tracking {
    /// What has to go out before a question, for the server to remember it.
    pub(super) fn before_question(&mut self) -> &'static [Words] {
        let (reads, commands): (_, &[Words]) = match self.reads {
            _ if self.is_refused => (Reads::All { scripts: 0 }, &[OFF, TRACK_READS]),
            Reads::None => (Reads::All { scripts: 0 }, &[TRACK_READS]),
            Reads::All { .. } => (Reads::All { scripts: 0 }, &[]),
            Reads::Named => (Reads::Named, &[&[b"CLIENT", b"CACHING", b"YES"]]),
        };
        self.reads = reads;
        commands
    }

    /// What has to go out before a script. What the server remembers already it does not forget by that.
    pub(super) fn before_script(&mut self) -> &'static [Words] {
        match &mut self.reads {
            Reads::All { scripts } if *scripts < SCRIPTS_MAX => *scripts += 1,
            Reads::All { .. } => {
                self.reads = Reads::Named;
                return &[OFF, &[b"CLIENT", b"TRACKING", b"ON", b"OPTIN", b"NOLOOP"]];
            }
            Reads::None | Reads::Named => {}
        }
        &[]
    }
}

/// Servers go from one way to another only by this.
const OFF: Words = &[b"CLIENT", b"TRACKING", b"OFF"];

/// Who only waits sends one between two questions at most, the release of an attempt that was refused, and that twice
/// where the server had not the script.
const SCRIPTS_MAX: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    /// What goes out with questions (`?`) and scripts (`s`). At `!` the server refuses something.
    fn said(events: &str) -> String {
        let mut tracking = Tracking::default();
        let said = events.chars().map(|event| {
            tracking.is_refused = event == '!';
            let commands = match event {
                's' => tracking.before_script(),
                _ => tracking.before_question(),
            };
            let words = commands.iter().flat_map(|words| &words[1..]);
            let words: Vec<_> = words.map(|word| String::from_utf8_lossy(word)).collect();
            words.join(" ") + &event.to_string()
        });
        said.collect()
    }

    #[test]
    fn who_only_waits_asks_by_one_command() {
        assert_eq!(said("sss?s?ss??"), "sssTRACKING ON NOLOOP?s?ss??");
    }

    #[test]
    fn who_has_more_locks_than_questions_names_what_matters() {
        let over = "TRACKING OFF TRACKING ON OPTIN NOLOOP";
        let expected = format!("TRACKING ON NOLOOP?ss{over}ssCACHING YES?CACHING YES?s");
        assert_eq!(said("?ssss??s"), expected);
    }

    #[test]
    fn after_a_refusal_it_begins_anew() {
        let expected = "TRACKING ON NOLOOP?TRACKING OFF TRACKING ON NOLOOP!?";
        assert_eq!(said("?!?"), expected);
    }
}
