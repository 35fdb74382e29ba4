//! Chooses the `CLIENT TRACKING` mode, in which the server notifies the client once when a key that
//! the connection has read changes.
//!
//! Tracking is off until the first waiter sends a TTL query. It then covers all reads, so each
//! query is a single command. Scripts also read keys, and tracking those adds up to 10% to the
//! server's cost of an acquire and release. A connection that runs more scripts than queries
//! therefore switches to `OPTIN` mode, in which each query needs an extra `CLIENT CACHING YES`.

use crate::redlock::wire::notification::TRACK_READS;

/// The name and arguments of one command.
pub(super) type Args = &'static [&'static [u8]];

/// The `CLIENT TRACKING` state of one connection.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    reads: Reads,
    /// Whether the server rejected the last tracking command, which leaves its mode unknown.
    pub(super) is_refused: bool,
}

/// The `CLIENT TRACKING` mode: which read commands are tracked. After a tracked read, the server
/// notifies the client when the key changes.
#[derive(Clone, Copy, Debug, Default)]
enum Reads {
    /// Tracking is off.
    #[default]
    None,
    /// All reads are tracked. `scripts` counts the script calls since the last `PTTL` query.
    All { scripts: u8 },
    /// Only reads that follow `CLIENT CACHING YES` are tracked.
    OptIn,
}

impl Tracking {
    /// Returns the commands to send before a `PTTL` query, so that the server notifies the client
    /// when the queried key changes.
    pub(super) fn before_query(&mut self) -> &'static [Args] {
        let (reads, commands): (_, &[Args]) = match self.reads {
            _ if self.is_refused => (Reads::All { scripts: 0 }, &[OFF, TRACK_READS]),
            Reads::None => (Reads::All { scripts: 0 }, &[TRACK_READS]),
            Reads::All { .. } => (Reads::All { scripts: 0 }, &[]),
            Reads::OptIn => (Reads::OptIn, &[&[b"CLIENT", b"CACHING", b"YES"]]),
        };
        self.reads = reads;
        commands
    }

    /// Returns the commands to send before a script call. They switch `CLIENT TRACKING` to `OPTIN`
    /// mode if scripts have become frequent, because tracking their reads slows the server. The
    /// switch does not cancel the notifications for keys that are already tracked.
    pub(super) fn before_script(&mut self) -> &'static [Args] {
        match &mut self.reads {
            Reads::All { scripts } if *scripts < SCRIPTS_MAX => *scripts += 1,
            Reads::All { .. } => {
                self.reads = Reads::OptIn;
                return &[OFF, &[b"CLIENT", b"TRACKING", b"ON", b"OPTIN", b"NOLOOP"]];
            }
            Reads::None | Reads::OptIn => {}
        }
        &[]
    }
}

/// The command that turns tracking off, which servers require before a change of mode.
const OFF: Args = &[b"CLIENT", b"TRACKING", b"OFF"];

/// The number of script calls allowed between two `PTTL` queries before `CLIENT TRACKING` switches
/// to `OPTIN` mode.
///
/// A client that only waits for a lock calls one script between queries, to clean up after a
/// refused acquire. It calls that script twice if the server has not cached it.
const SCRIPTS_MAX: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tracking commands that are sent for `events`. Each character is one event: `?`
    /// is a `PTTL` query, `s` is a script call, and `!` is a `PTTL` query after the server has
    /// rejected a tracking command.
    fn transcript(events: &str) -> String {
        let mut tracking = Tracking::default();
        let transcript = events.chars().map(|event| {
            tracking.is_refused = event == '!';
            let commands = match event {
                's' => tracking.before_script(),
                _ => tracking.before_query(),
            };
            let args = commands.iter().flat_map(|args| &args[1..]);
            let args: Vec<_> = args.map(|arg| String::from_utf8_lossy(arg)).collect();
            args.join(" ") + &event.to_string()
        });
        transcript.collect()
    }

    #[test]
    fn waiter_needs_one_command_per_query() {
        assert_eq!(transcript("sss?s?ss??"), "sssTRACKING ON NOLOOP?s?ss??");
    }

    #[test]
    fn frequent_scripts_switch_tracking_to_opt_in() {
        let switch = "TRACKING OFF TRACKING ON OPTIN NOLOOP";
        let expected = format!("TRACKING ON NOLOOP?ss{switch}ssCACHING YES?CACHING YES?s");
        assert_eq!(transcript("?ssss??s"), expected);
    }

    #[test]
    fn tracking_restarts_after_a_rejection() {
        let expected = "TRACKING ON NOLOOP?TRACKING OFF TRACKING ON NOLOOP!?";
        assert_eq!(transcript("?!?"), expected);
    }
}
