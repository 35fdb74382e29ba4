//! Work that outlasts the TTL: the locker keeps extending the lock, and the work stops if the lock
//! is lost.
//!
//! The example starts three local servers and pauses two of them partway through. Run it with
//! `cargo run --features testing --example keep_alive`.

use std::{
    error::Error,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, testing::Servers};

fn main() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    let locker = Locker::connect(servers.tcp_urls())?;
    let ttl = Duration::from_millis(400);
    // Limit the hold to a minute, so that work that hangs cannot block other clients forever.
    let keep_alive = KeepAlive::default().at_most(Duration::from_secs(60));
    let request = locker.lock("nightly").ttl(ttl).timeout(Duration::from_secs(10));
    let guard = request.keep_alive(keep_alive).acquire()?;
    let lost = guard.lost_signal();

    let started = Instant::now();
    for step in 1.. {
        // Stands in for one step of the work. Check for a lost lock between steps.
        if let Some(reason) = lost.wait_until(Instant::now() + Duration::from_millis(200)) {
            println!("step {step}: stopping after {:.1?}: {reason}", started.elapsed());
            break;
        }
        println!("step {step}: {:.1?} in, valid for {:.1?}", started.elapsed(), guard.validity());
        if step == 5 {
            println!("pausing two of three servers");
            servers[0].pause()?;
            servers[1].pause()?;
        }
    }
    if guard.is_valid() {
        return Err("the lost lock is still valid".into());
    }
    servers[0].resume()?;
    servers[1].resume()?;
    Ok(())
}
