//! Uses a locker from tokio tasks: holds hundreds of locks at once, and cancels a pending acquire.
//!
//! The example starts three local servers. Run it with
//! `cargo run --features testing --example tokio`.

use std::{error::Error, time::Duration};

use quorlock::{Locker, testing::Servers};
use tokio::{task::JoinSet, time::timeout};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    let locker = Locker::connect_async(servers.patient_urls()).await?;

    let mut tasks = JoinSet::new();
    for i in 0..300 {
        let locker = locker.clone();
        tasks.spawn(async move {
            let guard = locker.lock(format!("job/{i}")).await?;
            tokio::time::sleep(Duration::from_millis(10)).await; // The work.
            guard.release_async().await?;
            Ok::<_, quorlock::Error>(())
        });
    }
    let results = tasks.join_all().await;
    println!("{} jobs done", results.iter().filter(|result| result.is_ok()).count());

    // Dropping the future cancels the acquire and leaves nothing on the nodes.
    let guard = locker.lock("report").await?;
    let waiting = locker.lock("report").timeout(Duration::from_secs(60));
    match timeout(Duration::from_millis(100), waiting).await {
        Ok(_) => return Err("two holders".into()),
        Err(_) => println!("gave up waiting after 100 ms"),
    }
    guard.release_async().await?;
    let guard = locker.lock("report").try_acquire_async().await?;
    println!("the cancelled request left the lock free: {}", guard.attempt());
    drop(guard);
    locker.close_async(Duration::from_secs(1)).await?;
    Ok(())
}
