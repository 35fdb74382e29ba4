//! Measures the CPU time that tracking one key adds to each short hold on a server.
//!
//! A locker tracks one key per node to notice a flush. The server then looks up every written key
//! in its tracking table. The connections are raw, so the figure depends only on the server.

use std::{
    io::{Read, Write},
    net::TcpStream,
    slice,
    time::Duration,
};

use quorlock::{internal::resp::encode::command, testing::Server};

use crate::{
    Result,
    support::{
        baseline::{Baseline, DELETED, GRANTED, load_release_script},
        is_test,
        samples::ratio,
        usage::{info, server_cpu},
    },
    surge::cores,
    table::Row,
};

const RATIO_MAX: f64 = 1.03;
/// The pairs of new servers, whose median ratio counts. Two equal processes differ slightly in speed.
const PAIRS: usize = 9;
/// The turns of each server in a pair. They alternate, so that both see the same machine.
const TURNS: usize = 40;

/// A way to send holds.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    /// The locks whose commands share one write.
    locks: usize,
    /// The holds of each lock in a turn, which takes about 10 ms.
    holds: usize,
}

const LOADS: [Load; 2] = [
    Load { name: "one caller", locks: 1, holds: 200 },
    // System calls hide the least of the cost here.
    Load { name: "100 callers", locks: 100, holds: 20 },
];

#[derive(Clone, Copy, Eq, PartialEq)]
enum Tracking {
    Off,
    OneKey,
}

/// A server and its only lasting connection.
struct Node {
    server: Server,
    stream: TcpStream,
    tracking: Tracking,
}

/// Checks the server's CPU time per hold with tracking over that without.
pub fn check(row: &mut Row) -> Result<()> {
    let pairs = if is_test() { 1 } else { PAIRS };
    for load in LOADS {
        let start = || Ok([Node::start(Tracking::Off)?, Node::start(Tracking::OneKey)?]);
        let mut ratios = Vec::new();
        for _ in 0..pairs {
            ratios.push(cores::apart(start, |nodes| compare(nodes, load))?);
        }
        ratios.sort_by(f64::total_cmp);
        let figure = format!("CPU with/without tracking for {}", load.name);
        row.at_most(&figure, ratios[pairs / 2], RATIO_MAX);
        row.note(format!("pairs from {:.3} to {:.3}", ratios[0], ratios[pairs - 1]));
    }
    Ok(())
}

/// Returns the CPU time of the second node over that of the first, for the same holds.
fn compare(mut nodes: [Node; 2], load: Load) -> Result<f64> {
    let mut times = [Duration::ZERO; 2];
    for node in &mut nodes {
        // The first turn warms the server up.
        node.take_turn(load)?;
    }
    for turn in 0..if is_test() { 2 } else { TURNS } {
        // Each node goes first equally often.
        for index in [turn % 2, 1 - turn % 2] {
            times[index] += nodes[index].take_turn(load)?;
        }
    }
    nodes.iter().try_for_each(Node::check_tracking)?;
    Ok(ratio(times[1], times[0]))
}

impl Node {
    fn start(tracking: Tracking) -> Result<Self> {
        let server = Server::start()?;
        let mut stream = TcpStream::connect(("127.0.0.1", server.port()))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        load_release_script(&mut stream)?;
        let mut request = Vec::new();
        command(&mut request, &[b"HELLO", b"3"]);
        command(&mut request, &[b"SET", b"marker", b"1"]);
        if tracking == Tracking::OneKey {
            command(&mut request, &[b"CLIENT", b"TRACKING", b"ON", b"OPTIN"]);
            command(&mut request, &[b"CLIENT", b"CACHING", b"YES"]);
        }
        command(&mut request, &[b"GET", b"marker"]);
        command(&mut request, &[b"PING"]);
        stream.write_all(&request)?;
        let mut replies = Vec::new();
        while !replies.ends_with(b"+PONG\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            replies.extend(byte);
        }
        Ok(Self { server, stream, tracking })
    }

    /// Runs the holds of one turn, and returns the server's CPU time for them.
    fn take_turn(&mut self, load: Load) -> Result<Duration> {
        let mut acquires = Vec::new();
        let mut releases = Vec::new();
        for lock in 0..load.locks {
            let [acquire, release] = Baseline::commands(&format!("orders/{lock}"));
            acquires.extend(acquire);
            releases.extend(release);
        }
        let granted = GRANTED.repeat(load.locks);
        let deleted = DELETED.repeat(load.locks);
        let before = server_cpu(slice::from_ref(&self.server))?;
        for _ in 0..load.holds {
            self.exchange(&acquires, &granted)?;
            self.exchange(&releases, &deleted)?;
        }
        Ok(server_cpu(slice::from_ref(&self.server))? - before)
    }

    fn exchange(&mut self, request: &[u8], expected: &[u8]) -> Result<()> {
        self.stream.write_all(request)?;
        let mut replies = vec![0; expected.len()];
        self.stream.read_exact(&mut replies)?;
        if replies != expected {
            return Err(format!("unexpected replies: {}", replies.escape_ascii()).into());
        }
        Ok(())
    }

    /// Fails unless the server tracks exactly the keys that it should.
    fn check_tracking(&self) -> Result<()> {
        let [keys] = info(&self.server, "stats", ["tracking_total_keys:"])?;
        if keys as usize != usize::from(self.tracking == Tracking::OneKey) {
            return Err(format!("the server tracks {keys} keys").into());
        }
        Ok(())
    }
}
