//! Error replies that the cluster router generates itself.
//!
//! The router presents a cluster to the session as one server, so it must answer every command. If
//! it cannot send a command, or must discard the master's reply, it substitutes one of these
//! errors. No real server sends them.

use std::{io, time::Duration};

use bytes::{BufMut, BytesMut};

use crate::{error::NodeError, redlock::wire::server_error::sanitize};

/// Appends the error reply for a command that was not sent to any server.
pub(crate) fn encode_not_sent(out: &mut BytesMut, cause: &NodeError) {
    encode(out, NOT_SENT, cause);
}

/// Appends the error reply for a command that was sent but whose result must not count. After
/// [`NodeError::Timeout`] the command may still run.
pub(crate) fn encode_sent(out: &mut BytesMut, cause: &NodeError) {
    encode(out, SENT, cause);
}

fn encode(out: &mut BytesMut, prefix: &[u8], cause: &NodeError) {
    out.put_slice(b"-");
    out.put_slice(prefix);
    match cause {
        NodeError::Restarted { stays_away } => {
            // Round up, so that the quarantine is never understated.
            let millis = stays_away.saturating_add(Duration::from_micros(999)).as_millis();
            out.put_slice(format!("restarted {millis}").as_bytes());
        }
        NodeError::Config(text) => out.put_slice(format!("config {text}").as_bytes()),
        NodeError::Timeout => out.put_slice(b"timeout -"),
        cause => {
            out.put_slice(format!("away {}", sanitize(cause.to_string().as_bytes())).as_bytes())
        }
    }
    out.put_slice(b"\r\n");
}

/// An error that the cluster router returned in place of a server's reply.
#[derive(Debug)]
pub(crate) enum RouterError {
    /// The command was sent and may have run, but its result does not count.
    Sent(NodeError),
    /// The command was not sent to any server.
    NotSent(NodeError),
}

/// Parses the text of an error reply. Returns `None` if the router did not generate it.
pub(crate) fn parse(text: &[u8]) -> Option<RouterError> {
    let cause = |prefix| parse_cause(text.strip_prefix(prefix)?);
    cause(NOT_SENT).map(RouterError::NotSent).or_else(|| cause(SENT).map(RouterError::Sent))
}

fn parse_cause(text: &[u8]) -> Option<NodeError> {
    let (kind, rest) = std::str::from_utf8(text).ok()?.split_once(' ')?;
    Some(match kind {
        "away" => io::Error::new(io::ErrorKind::NotConnected, rest).into(),
        "config" => NodeError::Config(rest.into()),
        "restarted" => {
            NodeError::Restarted { stays_away: Duration::from_millis(rest.parse().ok()?) }
        }
        "timeout" => NodeError::Timeout,
        _ => return None,
    })
}

const SENT: &[u8] = b"DONE ";
const NOT_SENT: &[u8] = b"UNSENT ";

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
            let encoders: [fn(&mut BytesMut, &NodeError); 2] = [encode_not_sent, encode_sent];
            for (encode, is_sent) in encoders.into_iter().zip([false, true]) {
                let mut reply = BytesMut::new();
                encode(&mut reply, &cause);
                let text = reply.strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
                let (was_sent, parsed) = match parse(text.unwrap()) {
                    Some(RouterError::NotSent(parsed)) => (false, parsed),
                    Some(RouterError::Sent(parsed)) => (true, parsed),
                    other => panic!("{other:?}"),
                };
                let summary = |error: &NodeError| (error.to_string(), error.is_permanent());
                assert_eq!((was_sent, summary(&parsed)), (is_sent, summary(&cause)));
            }
        }
        for text in
            [&b"UNSENT"[..], b"UNSENT away", b"UNSENT x y", b"DONE restarted x", b"ERR away x"]
        {
            assert!(parse(text).is_none());
        }
    }
}
