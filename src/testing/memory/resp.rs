//! The server's side of RESP: parses commands and encodes replies.

use std::{io::Write, ops::Deref, str::FromStr};

use smallvec::SmallVec;

/// The name and arguments of one command, borrowed from the input.
#[derive(Clone, Debug)]
pub struct RawCommand<'a> {
    args: SmallVec<&'a [u8], 24>,
}

impl<'a> RawCommand<'a> {
    /// Parses one command, an array of bulk strings, and advances `bytes` past it. Returns `None`
    /// and consumes nothing if the command is incomplete. Panics if it is malformed.
    #[inline(always)] // Avoids copying the array out; the simulator calls this for every command.
    pub fn next(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut rest = *bytes;
        let mut args = SmallVec::new();
        for _ in 0..length(&mut rest, b'*')? {
            let len = length(&mut rest, b'$')?;
            args.push(rest.get(..len)?);
            assert!(
                b"\r\n".starts_with(&rest[len..rest.len().min(len + 2)]),
                "a bulk ends in CRLF"
            );
            rest = rest.get(len + 2..)?;
        }
        *bytes = rest;
        Some(Self { args })
    }

    #[cfg(feature = "internals")]
    pub fn to_vecs(&self) -> Vec<Vec<u8>> {
        self.iter().map(|arg| arg.to_vec()).collect()
    }
}

impl<'a> Deref for RawCommand<'a> {
    type Target = [&'a [u8]];

    fn deref(&self) -> &Self::Target {
        &self.args
    }
}

/// Parses a RESP length line that starts with `sign`.
fn length(bytes: &mut &[u8], sign: u8) -> Option<usize> {
    assert_eq!(*bytes.first()?, sign, "only arrays of bulks are ever sent");
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let value = parse(&bytes[1..end]).expect("a length should be a number");
    *bytes = &bytes[end + 2..];
    Some(value)
}

/// Parses a number.
pub(super) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The reply to a command.
#[derive(Debug)]
pub(in crate::testing) enum Reply {
    Array(Vec<Self>),
    Bulk(Vec<u8>),
    Error(String),
    Integer(i64),
    Null,
    Ok,
}

impl Reply {
    pub(in crate::testing) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out).expect("a vector should accept all bytes");
        out
    }

    fn write(&self, out: &mut Vec<u8>) -> std::io::Result<()> {
        match self {
            Self::Array(replies) => {
                write!(out, "*{}\r\n", replies.len())?;
                replies.iter().try_for_each(|reply| reply.write(out))
            }
            Self::Bulk(bytes) => {
                write!(out, "${}\r\n", bytes.len())?;
                out.write_all(bytes)?;
                out.write_all(b"\r\n")
            }
            Self::Error(text) => write!(out, "-{}\r\n", text.replace('\n', " ")),
            Self::Integer(number) => write!(out, ":{number}\r\n"),
            Self::Null => out.write_all(b"_\r\n"),
            Self::Ok => out.write_all(b"+OK\r\n"),
        }
    }
}

impl From<Option<&Vec<u8>>> for Reply {
    fn from(value: Option<&Vec<u8>>) -> Self {
        value.cloned().map_or(Self::Null, Self::Bulk)
    }
}

/// Encodes `text` as a bulk string.
pub fn bulk(text: impl AsRef<[u8]>) -> Vec<u8> {
    Reply::Bulk(text.as_ref().into()).encode()
}

/// Encodes the message that a connection with `CLIENT TRACKING` receives when `key` changes.
pub fn invalidation(key: &[u8]) -> Vec<u8> {
    [&b">2\r\n$10\r\ninvalidate\r\n*1\r\n"[..], &bulk(key)].concat()
}

/// The reply to `HELLO 3`.
pub const HELLO: &[u8] = b"%1\r\n$5\r\nproto\r\n:3\r\n";

/// The reply to `EVALSHA` for a script that is not loaded.
pub const NO_SCRIPT: &[u8] = b"-NOSCRIPT No matching script.\r\n";
