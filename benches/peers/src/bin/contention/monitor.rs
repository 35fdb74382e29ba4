//! Counting of the commands that clients send to a node, without a relay.
//!
//! `INFO commandstats` includes the calls that scripts make. `MONITOR` marks them, so that they can
//! be excluded.

use std::{
    io::{BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
};

use quorlock::testing::Server;

use crate::Result;

/// A command counter whose thread runs until the server stops.
pub struct Monitor(Arc<AtomicU64>);

impl Monitor {
    pub fn start(server: &Server) -> Result<Self> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port()))?;
        stream.write_all(b"MONITOR\r\n")?;
        let mut lines = BufReader::new(stream).lines();
        if lines.next().transpose()?.as_deref() != Some("+OK") {
            return Err("the node refused MONITOR".into());
        }
        let commands = Arc::new(AtomicU64::new(0));
        let monitor = Self(commands.clone());
        thread::spawn(move || {
            // A line has the form `+TIME [DATABASE CLIENT] "COMMAND" ...`.
            for line in lines.map_while(std::io::Result::ok) {
                if line.split(' ').nth(2) != Some("lua]") {
                    commands.fetch_add(1, Relaxed);
                }
            }
        });
        Ok(monitor)
    }

    pub fn commands(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn script_counts_as_one_command() {
        let server = Server::start().unwrap();
        let monitor = Monitor::start(&server).unwrap();
        server.command(&["EVAL", "redis.call('GET', 'a')\nredis.call('GET', 'b')", "0"]).unwrap();
        thread::sleep(Duration::from_millis(200));
        assert_eq!(monitor.commands(), 1);
    }
}
