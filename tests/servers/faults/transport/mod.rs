//! Rows T1 to T22: connection and transport faults.

mod connecting;
mod delays;
mod disconnects;
mod dns;
mod kernel;
mod signals;
mod silence;

use std::{
    collections::HashSet,
    net::{TcpListener, TcpStream},
};

use quorlock::{Attempt, LocalLocker, NodeError, Vote, testing::Servers};
use test_support::{connections_to, eventually, ms, said, values};

/// Returns the OS error code if an I/O error kept the command from being sent to `node`.
fn system_error(attempt: &Attempt, node: usize) -> Option<i32> {
    match attempt.votes().nth(node).unwrap().1 {
        Vote::NotSent(NodeError::Io(error)) => error.raw_os_error(),
        _ => None,
    }
}

/// Acquires and releases a lock, and returns the attempt.
fn pair(locker: &LocalLocker) -> Attempt {
    let guard = locker.lock("r").try_acquire().unwrap();
    let attempt = guard.attempt().clone();
    guard.release().unwrap();
    attempt
}

/// Repeats acquires until each of the three nodes has granted one.
fn all_grant(locker: &LocalLocker) {
    let mut missing: Vec<usize> = (0..3).collect();
    eventually("every node votes again", || {
        let attempt = pair(locker);
        missing.retain(|node| said(&attempt)[*node] != "granted");
        locker.flush(ms(5));
        missing.is_empty()
    });
}

/// Waits until all releases are confirmed and no key remains.
fn comes_to_rest(locker: &LocalLocker, servers: &Servers) {
    eventually("nothing is left", || {
        locker.flush(ms(50)) == 0 && values(servers, "r").iter().all(Option::is_none)
    });
}

/// A listener with a full backlog, so that the kernel ignores new connects.
struct Full {
    listener: TcpListener,
    _queue: Vec<TcpStream>,
}

impl Full {
    fn start() -> Self {
        Self::at("127.0.0.1:0")
    }

    fn at(address: &str) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        rustix::net::listen(&listener, 0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut queue = Vec::new();
        while let Ok(stream) = TcpStream::connect_timeout(&address, ms(500)) {
            queue.push(stream);
            assert!(queue.len() < 10, "the queue is never full");
        }
        Self { listener, _queue: queue }
    }

    fn port(&self) -> u16 {
        self.listener.local_addr().unwrap().port()
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// Returns the local addresses of the pending connects. Includes only those in two consecutive
    /// reads, because the kernel's table is not an atomic snapshot. A read can take half a second.
    fn knocking(&self) -> HashSet<String> {
        let [earlier, later] = [(); 2].map(|()| connections_to(self.port(), "02"));
        &earlier & &later
    }
}
