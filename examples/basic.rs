//! Acquires, extends and releases a lock.
//!
//! Pass your node URLs as arguments, or none to start three local servers:
//!
//! ```text
//! cargo run --features testing --example basic -- redis://host1 redis://host2 redis://host3
//! ```

use std::{error::Error, time::Duration};

use quorlock::{LocalLocker, testing::Servers};

fn main() -> Result<(), Box<dyn Error>> {
    let mut nodes: Vec<String> = std::env::args().skip(1).collect();
    let servers = if nodes.is_empty() { Some(Servers::start(3)?) } else { None };
    if let Some(servers) = &servers {
        nodes = servers.patient_urls();
    }

    let locker =
        LocalLocker::builder().nodes(&nodes).ttl(Duration::from_secs(10)).connect_local()?;
    let guard = locker.lock("orders/42").timeout(Duration::from_secs(2)).acquire()?;
    println!("held: {}", guard.attempt());
    println!("valid for another {:.3?}", guard.validity());

    match locker.lock("orders/42").try_acquire() {
        Ok(_) => return Err("two holders".into()),
        Err(error) => println!("a second attempt fails: {error}"),
    }

    guard.extend(Duration::from_secs(30))?;
    println!("extended: valid for another {:.3?}", guard.validity());

    guard.release()?;
    println!("released");
    Ok(())
}
