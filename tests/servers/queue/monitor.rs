//! Records the commands that a server runs.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader},
    net::Shutdown,
    os::unix::net::UnixStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use quorlock::testing::Server;
use test_support::send;

use crate::queue::nodes::wait_until;

/// A `MONITOR` connection. It prints the latest commands if the test fails.
pub(crate) struct Monitor {
    port: u16,
    stream: UnixStream,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Monitor {
    pub(crate) fn start(server: &Server) -> Self {
        let stream = send(server, &["MONITOR"]);
        let mut input = BufReader::new(stream.try_clone().unwrap()).lines();
        assert_eq!(input.next().unwrap().unwrap(), "+OK");
        let lines = Arc::new(Mutex::new(Vec::new()));
        let output = lines.clone();
        thread::spawn(move || {
            let mut streaks = HashMap::new();
            for line in input.map_while(Result::ok) {
                // A command can have three nudges. Any further `TIME` counts as traffic.
                let client = line.split(' ').nth(2).map(str::to_owned);
                let streak = streaks.entry(client).or_insert(0);
                let is_time = is_from_locker(&line) && line.ends_with("] \"TIME\"");
                *streak = if is_time { *streak + 1 } else { 0 };
                if !(1..=3).contains(streak) {
                    output.lock().unwrap().push(line);
                }
            }
        });
        Self { port: server.port(), stream, lines }
    }

    /// Returns the commands that lockers have sent to `server` since the previous call, except
    /// nudges.
    pub(crate) fn take(&self, server: &Server) -> Vec<String> {
        self.take_all(server).into_iter().filter(|line| is_from_locker(line)).collect()
    }

    /// Returns the same commands as [`take`](Self::take), and those of scripts and tests.
    pub(crate) fn take_all(&self, server: &Server) -> Vec<String> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let mark = format!("mark-{}-", NEXT.fetch_add(1, Ordering::Relaxed));
        server.command(&["ECHO", &mark]).unwrap();
        let end = || self.lines.lock().unwrap().iter().rposition(|line| line.contains(&mark));
        wait_until("the monitor has caught up", || end().is_some());
        let end = end().unwrap();
        self.lines.lock().unwrap().drain(..=end).collect()
    }
}

/// Lockers connect over TCP, whereas the tests use the Unix socket.
fn is_from_locker(line: &str) -> bool {
    line.split(' ').nth(2).is_some_and(|client| client.starts_with("127.0.0.1:"))
}

impl Drop for Monitor {
    fn drop(&mut self) {
        // This fails if the server has already closed the connection.
        let _ = self.stream.shutdown(Shutdown::Both);
        let Some(lines) = self.lines.lock().ok().filter(|_| thread::panicking()) else {
            return;
        };
        let is_shown = |line: &&String| match is_from_locker(line) {
            true => ["\"EVAL", "\"SET\"", "\"DEL"].iter().any(|name| line.contains(name)),
            false => ["\"SET\"", "\"DEL\"", "\"PUBLISH\""].iter().any(|name| line.contains(name)),
        };
        let shown: Vec<_> = lines.iter().filter(is_shown).collect();
        eprintln!("latest writes on port {}:", self.port);
        shown[shown.len().saturating_sub(40)..].iter().for_each(|line| eprintln!("{line:.500}"));
    }
}
