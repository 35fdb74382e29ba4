//! Error replies that the cluster router generates itself.
//!
//! The router presents a cluster to the session as one server, so it must answer every command. If
//! it cannot send a command, or must discard the master's reply, it substitutes one of these
//! errors. No real server sends them.

use std::{io, time::Duration};

use crate::{error::NodeError, redlock::wire::server_error::sanitize};

/// Whether a failed command may have run on a Redis Cluster, or is safe to send again. This crate's
/// cluster router includes it in the error replies that it generates itself.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fate {
    /// The command was sent and may have run. Its reply was late, or could not be trusted, for
    /// example because of a failover. After [`NodeError::Timeout`] the command may still run.
    Sent,
    /// The command is safe to send again. Either it was never sent, or the server only redirected
    /// it. This also covers a command that timed out but is harmless to repeat, such as a release.
    NotSent,
}

/// Returns a RESP error that this crate's Redis Cluster router uses in place of a server's reply.
/// The error encodes whether the command counts as sent (`fate`) and why it failed (`cause`).
pub(crate) fn encode(fate: Fate, cause: &NodeError) -> String {
    let prefix = match fate {
        Fate::Sent => "DONE",
        Fate::NotSent => "UNSENT",
    };
    match cause {
        NodeError::Restarted { stays_away } => {
            // Round up, so that the quarantine is never understated.
            let millis = stays_away.saturating_add(Duration::from_micros(999)).as_millis();
            format!("-{prefix} restarted {millis}\r\n")
        }
        NodeError::Config(text) => format!("-{prefix} config {text}\r\n"),
        NodeError::Timeout => format!("-{prefix} timeout -\r\n"),
        cause => format!("-{prefix} away {}\r\n", sanitize(cause.to_string().as_bytes())),
    }
}

/// Parses an error reply that this crate generated with [`encode`]. Returns `None` for any other
/// error, such as one from a real server.
pub(crate) fn parse(text: &[u8]) -> Option<(Fate, NodeError)> {
    match std::str::from_utf8(text).ok()?.split_once(' ')? {
        ("DONE", cause) => Some((Fate::Sent, parse_cause(cause)?)),
        ("UNSENT", cause) => Some((Fate::NotSent, parse_cause(cause)?)),
        _ => None,
    }
}

fn parse_cause(text: &str) -> Option<NodeError> {
    let (kind, rest) = text.split_once(' ')?;
    // A server can imitate the router. `sanitize` would escape the router's own text a second time.
    let message = || rest.replace(char::is_control, "?");
    Some(match kind {
        "away" => io::Error::new(io::ErrorKind::NotConnected, message()).into(),
        "config" => NodeError::Config(message().into()),
        "restarted" => {
            NodeError::Restarted { stays_away: Duration::from_millis(rest.parse().ok()?) }
        }
        "timeout" => NodeError::Timeout,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn router_errors_round_trip() {
        let refused = io::Error::new(io::ErrorKind::ConnectionRefused, "10.0.0.1:7001: refused");
        for cause in [
            NodeError::Restarted { stays_away: Duration::from_millis(1500) },
            NodeError::Config("two \"slots\"".into()),
            NodeError::Timeout,
            refused.into(),
        ] {
            for fate in [Fate::NotSent, Fate::Sent] {
                let reply = encode(fate, &cause);
                let text = reply.strip_circumfix('-', "\r\n");
                let (parsed_fate, parsed) = parse(text.unwrap().as_bytes()).unwrap();
                let summary = |error: &NodeError| (error.to_string(), error.is_permanent());
                assert_eq!((parsed_fate, summary(&parsed)), (fate, summary(&cause)));
            }
        }
        for text in
            [&b"UNSENT"[..], b"UNSENT away", b"UNSENT x y", b"DONE restarted x", b"ERR away x"]
        {
            assert!(parse(text).is_none());
        }
    }
}
