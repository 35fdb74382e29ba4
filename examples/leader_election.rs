//! Leader election among three processes. When the leader is killed, another candidate takes over
//! as soon as the lock expires.
//!
//! The example starts three local servers. Run it with
//! `cargo run --features testing --example leader_election`.

use std::{
    collections::HashMap,
    env,
    error::Error,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, ConfigError, KeyState, testing::Servers};

const TTL: Duration = Duration::from_millis(500);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    if let Some(name) = arguments.next() {
        return campaign(name, arguments);
    }
    let servers = Servers::start(3)?;
    let nodes = servers.patient_urls();
    let mut candidates = HashMap::new();
    for name in ["ann", "bob", "cyd"] {
        let process = Command::new(env::current_exe()?).arg(name).args(&nodes).spawn()?;
        candidates.insert(name.to_owned(), Candidate(process));
    }
    let mut died = Instant::now();
    while !candidates.is_empty() {
        for Candidate(process) in candidates.values_mut() {
            if let Some(status) = process.try_wait()? {
                return Err(format!("a candidate exited unexpectedly: {status}").into());
            }
        }
        let leader = leader(&nodes)?.and_then(|leader| candidates.remove_entry(&leader));
        if let Some((name, process)) = leader {
            println!("killing {name}, the leader after {:.1?}", died.elapsed());
            drop(process);
            died = Instant::now();
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Campaigns for leadership in a loop, as each instance of a service would.
fn campaign(name: String, nodes: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let locker = Builder::new().nodes(nodes).label(&name).connect()?;
    let leader = locker.lock("scheduler").ttl(TTL).campaign()?;
    loop {
        let term = leader.elected(Duration::MAX)?;
        println!("{name} leads with fencing token {}", term.fencing_token());
        // A real service would do the leader's work here, until the lost signal fires.
        println!("{name} lost leadership: {}", term.lost_signal().wait());
    }
}

/// Returns the current leader's name: the label that a majority of the nodes report. Any client can
/// query this.
fn leader(nodes: &[String]) -> Result<Option<String>, ConfigError> {
    let mut votes = HashMap::new();
    for node in Builder::new().nodes(nodes).status("scheduler")? {
        if let KeyState::Held { label: Some(label), .. } = node.state() {
            *votes.entry(label.to_string()).or_insert(0) += 1;
        }
    }
    Ok(votes.into_iter().find(|(_, votes)| *votes > nodes.len() / 2).map(|(label, _)| label))
}

struct Candidate(Child);

impl Drop for Candidate {
    /// Kills the process with `SIGKILL`, so that it cannot release the lock.
    fn drop(&mut self) {
        // Errors only mean that the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
