//! Measures the stalls of a busy machine on the path from the lockers under test to a node.
//!
//! A sleeping thread, as in [`stalls`](crate::stalls), misses most of them. A round trip needs up
//! to six threads of two processes, and each can wait for a core.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream},
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use crate::ms;

/// The pause between two probes, and thus the most by which they can underrate a stall.
const PAUSE: Duration = ms(10);

/// Sends `PING` to `port` until `is_over`. Returns the period from when each was due to its reply.
pub(super) fn run(port: u16, is_over: &AtomicBool) -> Vec<Range<Instant>> {
    let mut round_trips = Vec::new();
    let mut connection = None;
    let mut due = Instant::now();
    while !is_over.load(SeqCst) {
        // Only the scene's fault breaks a connection, and a missing probe excuses nothing.
        connection = ping(connection, port).ok();
        let now = Instant::now();
        if connection.is_some() {
            round_trips.push(due..now);
        }
        due = now + PAUSE;
        thread::sleep(PAUSE);
    }
    round_trips
}

fn ping(connection: Option<TcpStream>, port: u16) -> io::Result<TcpStream> {
    let mut stream = match connection {
        Some(stream) => stream,
        None => TcpStream::connect((Ipv4Addr::LOCALHOST, port))?,
    };
    stream.write_all(b"PING\r\n")?;
    stream.read_exact(&mut [0; b"+PONG\r\n".len()])?;
    Ok(stream)
}
