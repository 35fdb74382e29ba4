//! A minimal blocking RESP2 client for sending commands directly to a test server.

use std::{
    io::{self, BufRead, BufReader, Write},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

/// A server's reply to [`Server::command`](super::Server::command).
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(clippy::exhaustive_enums)] // RESP2 has no other types
pub enum Answer {
    /// An array of replies.
    Array(Vec<Self>),
    /// An error reply, with its message.
    Error(String),
    /// An integer reply.
    Integer(i64),
    /// A null bulk string or a null array.
    Null,
    /// A bulk string or a simple string. Invalid UTF-8 in a bulk string is replaced with `U+FFFD`.
    Text(String),
}

impl Answer {
    /// Sends one command over a new connection to `socket` and returns the reply.
    pub(super) fn request(socket: &Path, args: &[&str]) -> io::Result<Self> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        let mut request = format!("*{}\r\n", args.len());
        for arg in args {
            request.push_str(&format!("${}\r\n{arg}\r\n", arg.len()));
        }
        stream.write_all(request.as_bytes())?;
        Self::read(&mut BufReader::new(stream))
    }

    /// Reads one RESP2 reply. Unlike the locker's decoder, this trusts the lengths that the server
    /// sends, so it is only suitable for tests.
    fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let bad = || io::Error::new(io::ErrorKind::InvalidData, "invalid RESP reply");
        let mut line = String::new();
        from.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or_else(bad)?;
        let (sign, text) = line.split_at_checked(1).ok_or_else(bad)?;
        let number = || text.parse::<i64>().map_err(|_| bad());
        match sign {
            "+" => Ok(Self::Text(text.into())),
            "-" => Ok(Self::Error(text.into())),
            ":" => Ok(Self::Integer(number()?)),
            "$" | "*" if text == "-1" => Ok(Self::Null),
            "$" => {
                let len = usize::try_from(number()?).map_err(|_| bad())?;
                let mut bytes = vec![0; len + 2];
                from.read_exact(&mut bytes)?;
                Ok(Self::Text(String::from_utf8_lossy(&bytes[..len]).into_owned()))
            }
            "*" => {
                Ok(Self::Array((0..number()?).map(|_| Self::read(from)).collect::<Result<_, _>>()?))
            }
            _ => Err(bad()),
        }
    }
}

const IO_TIMEOUT: Duration = Duration::from_secs(5);
