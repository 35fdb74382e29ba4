//! Three candidates, each a process, and one leader. When it is killed the next one takes over, as soon as its lock has expired.
//!
//! Starts three servers of its own: `cargo run --features testing --example leader_election`.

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
                return Err(format!("a candidate has ended by itself: {status}").into());
            }
        }
        let leader = leader(&nodes)?.and_then(|leader| candidates.remove_entry(&leader));
        if let Some((name, process)) = leader {
            println!("{name} is seen to lead after {:.1?}, and killed", died.elapsed());
            drop(process);
            died = Instant::now();
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// What a service does.
fn campaign(name: String, nodes: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let locker = Builder::new().nodes(nodes).label(&name).connect()?;
    let leader = locker.lock("scheduler").ttl(TTL).campaign()?;
    loop {
        let term = leader.elected(Duration::MAX)?;
        println!("{name} leads, with the fencing token {}", term.fencing_token());
        // Here is the work, for as long as it leads.
        println!("{name} leads no longer: {}", term.lost_signal().wait());
    }
}

/// Who leads, as anybody can see: the label of whom a majority of the nodes names.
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
    /// As by `kill -9`.
    fn drop(&mut self) {
        // Fails only where it has ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
