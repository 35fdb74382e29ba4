//! What a cluster says in place of the master that has the key, where no reply of that one counts.
//!
//! It stands where a reply does, and no server says it.

use std::{io, time::Duration};

use bytes::{BufMut, BytesMut};

use crate::{error::NodeError, redlock::wire::server_error::words};

/// Appends the reply to a command of which no server was told anything.
pub(crate) fn not_sent(out: &mut BytesMut, why: &NodeError) {
    say(out, NOT_SENT, why);
}

/// Appends the reply to a command that was sent and does not count. After
/// [`NodeError::Timeout`] the command may still run.
pub(crate) fn done(out: &mut BytesMut, why: &NodeError) {
    say(out, DONE, why);
}

fn say(out: &mut BytesMut, word: &[u8], why: &NodeError) {
    out.put_slice(b"-");
    out.put_slice(word);
    match why {
        NodeError::Restarted { stays_away } => {
            // Not less than it is.
            let millis = stays_away.saturating_add(Duration::from_micros(999)).as_millis();
            out.put_slice(format!("restarted {millis}").as_bytes());
        }
        NodeError::Config(text) => out.put_slice(format!("config {text}").as_bytes()),
        NodeError::Timeout => out.put_slice(b"timeout -"),
        why => out.put_slice(format!("away {}", words(why.to_string().as_bytes())).as_bytes()),
    }
    out.put_slice(b"\r\n");
}

/// Why no reply of a server counts.
#[derive(Debug)]
pub(crate) enum Instead {
    Done(NodeError),
    NotSent(NodeError),
}

/// Reads an error, if it is one of these.
pub(crate) fn heard(text: &[u8]) -> Option<Instead> {
    let why = |word| why(text.strip_prefix(word)?);
    why(NOT_SENT).map(Instead::NotSent).or_else(|| why(DONE).map(Instead::Done))
}

fn why(text: &[u8]) -> Option<NodeError> {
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

const DONE: &[u8] = b"DONE ";
const NOT_SENT: &[u8] = b"UNSENT ";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_heard() {
        let refused = io::Error::new(io::ErrorKind::ConnectionRefused, "10.0.0.1:7001: refused");
        for why in [
            NodeError::Restarted { stays_away: Duration::from_millis(1500) },
            NodeError::Config("two \"slots\"".into()),
            NodeError::Timeout,
            refused.into(),
        ] {
            let ways: [fn(&mut BytesMut, &NodeError); 2] = [not_sent, done];
            for (say, says_done) in ways.into_iter().zip([false, true]) {
                let mut reply = BytesMut::new();
                say(&mut reply, &why);
                let text = reply.strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
                let (was_done, heard) = match heard(text.unwrap()) {
                    Some(Instead::NotSent(heard)) => (false, heard),
                    Some(Instead::Done(heard)) => (true, heard),
                    other => panic!("{other:?}"),
                };
                let is = |error: &NodeError| (error.to_string(), error.is_permanent());
                assert_eq!((was_done, is(&heard)), (says_done, is(&why)));
            }
        }
        for text in
            [&b"UNSENT"[..], b"UNSENT away", b"UNSENT x y", b"DONE restarted x", b"ERR away x"]
        {
            assert!(heard(text).is_none());
        }
    }
}
