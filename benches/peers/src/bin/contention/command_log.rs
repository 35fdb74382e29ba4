//! Counting of the commands that clients send to a node, without a relay.
//!
//! `INFO commandstats` includes the calls that scripts make. `MONITOR` marks those, but it escapes
//! every argument, which overloads the server if a script writes a long queue. The slow log with a
//! threshold of zero names each command's client and truncates the arguments.

use quorlock::testing::Server;
use redis::{Connection, Value};

use crate::Result;

/// A log of all commands that a server runs from now on.
pub struct CommandLog(Connection);

impl CommandLog {
    pub fn start(server: &Server) -> Result<Self> {
        let mut connection = redis::Client::open(server.tcp_url())?.get_connection()?;
        for setting in [["slowlog-max-len", "10000000"], ["slowlog-log-slower-than", "0"]] {
            redis::cmd("CONFIG").arg("SET").arg(&setting).exec(&mut connection)?;
        }
        Ok(Self(connection))
    }

    /// Stops logging.
    pub fn stop(&mut self) -> Result<()> {
        let arguments = ["SET", "slowlog-log-slower-than", "-1"];
        Ok(redis::cmd("CONFIG").arg(&arguments).exec(&mut self.0)?)
    }

    /// Returns the number of logged commands that clients sent, apart from `CONFIG`.
    pub fn commands(&mut self) -> Result<usize> {
        // An entry has an ID, a time, a duration, the arguments, and the client's address and name.
        type Entry = (Value, Value, Value, Vec<Vec<u8>>, String, Value);
        let entries: Vec<Entry> = redis::cmd("SLOWLOG").arg("GET").arg(-1).query(&mut self.0)?;
        let is_sent = |(.., arguments, address, _): &&Entry| {
            address.starts_with("127.") && !arguments[0].eq_ignore_ascii_case(b"CONFIG")
        };
        Ok(entries.iter().filter(is_sent).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_counts_as_one_command() {
        let server = Server::start().unwrap();
        let mut client = redis::Client::open(server.tcp_url()).unwrap().get_connection().unwrap();
        let mut log = CommandLog::start(&server).unwrap();
        let script = "redis.call('GET', 'a')\nredis.call('GET', 'b')";
        redis::cmd("EVAL").arg(script).arg(0).exec(&mut client).unwrap();
        assert_eq!(log.commands().unwrap(), 1);
    }
}
