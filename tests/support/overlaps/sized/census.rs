//! Counts the keys and the commands on the servers.

use std::{collections::BTreeMap, fmt, thread, time::Instant};

use quorlock::testing::{Answer, Server};

use crate::{deployment::run, info, ms};

/// The commands of the scene itself, which lockers do not need for their locks.
const OWN_COMMANDS: [&str; 3] = ["config|set", "ping", "touch"];
/// The keys of one query, which must not stall the server.
const BATCH: usize = 500;

/// The calls of each command since a server's start or `CONFIG RESETSTAT`, as a mean of the servers.
/// They include those within scripts, and those that a server has rejected.
#[derive(Default)]
pub(super) struct Commands(BTreeMap<String, f64>);

impl Commands {
    pub(super) fn count(servers: &[Server]) -> Self {
        let mut counts = BTreeMap::new();
        for server in servers {
            for line in info(server, "commandstats").lines() {
                if let Some(line) = line.strip_prefix("cmdstat_")
                    && let Some((command, fields)) = line.split_once(':')
                    && !OWN_COMMANDS.contains(&command)
                {
                    let calls = number(fields, "calls=") + number(fields, "rejected_calls=");
                    let share = calls as f64 / servers.len() as f64;
                    *counts.entry(command.to_owned()).or_default() += share;
                }
            }
        }
        Self(counts)
    }

    pub(super) fn total(&self) -> f64 {
        self.0.values().sum()
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> =
            self.0.iter().map(|(name, calls)| format!("{calls:.0} {name}")).collect();
        write!(f, "{}", counts.join(", "))
    }
}

/// Returns the number after `name` in the output of `INFO`.
pub(super) fn number(info: &str, name: &str) -> u64 {
    let field = info.split([',', '\r', '\n']).find_map(|field| field.strip_prefix(name));
    field.unwrap_or_else(|| panic!("no {name} in {info}")).parse().expect("it is a number")
}

/// Waits until each key has been seen on each server. Returns `false` if `deadline` comes first.
pub(super) fn await_keys(servers: &[Server], keys: &[String], deadline: Instant) -> bool {
    for batch in keys.chunks(BATCH) {
        while missing(servers, batch) > 0 {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(ms(10));
        }
    }
    true
}

/// Returns the number of absent keys on the server that lacks the most.
pub(super) fn missing(servers: &[Server], keys: &[String]) -> usize {
    let missing_on = |server| keys.chunks(BATCH).map(|it| it.len() - present(server, it)).sum();
    servers.iter().map(missing_on).max().expect("a scene has a server")
}

/// Counts with `TOUCH`, because scripts use `EXISTS`.
fn present(server: &Server, keys: &[String]) -> usize {
    let mut words = vec!["TOUCH"];
    words.extend(keys.iter().map(String::as_str));
    match run(server, &words) {
        Answer::Integer(count) => count as usize,
        answer => panic!("{answer:?}"),
    }
}
