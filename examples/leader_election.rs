//! Leader election among three processes. When the leader is killed, another candidate takes over
//! as soon as the lock expires. Each candidate's label is its address, so that others can find the
//! leader.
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

use quorlock::{AcquireError, Builder, Locker, testing::Servers};

const TTL: Duration = Duration::from_millis(500);
/// The time for which each leader may work before it is killed.
const TERM: Duration = Duration::from_millis(100);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    if let Some(address) = arguments.next() {
        return campaign(address, arguments);
    }
    let servers = Servers::start(3)?;
    let nodes = servers.patient_urls();
    let observer = Locker::connect(&nodes)?;
    let mut candidates = HashMap::new();
    for address in ["web-1:8080", "web-2:8080", "web-3:8080"] {
        let process = Command::new(env::current_exe()?).arg(address).args(&nodes).spawn()?;
        candidates.insert(address.to_owned(), Candidate(process));
    }
    let mut died = Instant::now();
    while !candidates.is_empty() {
        for Candidate(process) in candidates.values_mut() {
            if let Some(status) = process.try_wait()? {
                return Err(format!("a candidate exited unexpectedly: {status}").into());
            }
        }
        if let Some(address) = leader(&observer)? {
            // A killed leader stays listed until its lock expires.
            if let Some(process) = candidates.remove(&address) {
                println!("found the leader at {address} after {:.1?}", died.elapsed());
                thread::sleep(TERM);
                println!("killing {address}");
                drop(process);
                died = Instant::now();
            }
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Campaigns for leadership, as each instance of a service would.
fn campaign(address: String, nodes: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let locker = Builder::new().nodes(nodes).label(&address).connect()?;
    let leader = locker.lock("scheduler").ttl(TTL).campaign()?;
    leader.run_blocking(|term| {
        println!("{address} leads with fencing token {}", term.fencing_token());
        // A real service would do the leader's work here, until the lost signal fires.
        println!("{address} lost leadership: {}", term.lost_signal().wait());
    })?;
    Ok(())
}

/// Returns the current leader's address. Any client can query this.
fn leader(locker: &Locker) -> Result<Option<String>, AcquireError> {
    match locker.confirmed_holders("scheduler")?.pop() {
        Some(holder) => Ok(holder.label.map(String::from)),
        None => Ok(None),
    }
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
