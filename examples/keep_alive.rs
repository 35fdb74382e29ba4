//! Work that outlasts the TTL: the locker keeps extending the lock, and the work stops before the
//! lock expires if that fails.
//!
//! The example starts three local servers and pauses two of them partway through. Run it with
//! `cargo run --features testing --example keep_alive`.

use std::{
    error::Error,
    thread,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, testing::Servers};

fn main() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    let locker = Locker::connect(servers.tcp_urls())?;
    let ttl = Duration::from_secs(1);
    // Limit the hold to a minute, so that work that hangs cannot block other clients forever.
    let keep_alive = KeepAlive::default().at_most(Duration::from_secs(60));
    let request = locker.lock("nightly").ttl(ttl).timeout(Duration::from_secs(10));
    let guard = request.keep_alive(keep_alive).acquire()?;
    let lost = guard.lost_signal();

    let started = Instant::now();
    for step in 1.. {
        // Stands in for one step of the work. Check for a lost lock between steps.
        if let Some(reason) = lost.wait_until(Instant::now() + Duration::from_millis(400)) {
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
    println!("the work has {:.1?} to stop", guard.validity());
    thread::sleep(guard.validity());
    if guard.is_valid() {
        return Err("the lock has not expired".into());
    }
    servers[0].resume()?;
    servers[1].resume()?;
    Ok(())
}
