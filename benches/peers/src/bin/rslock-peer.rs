//! Runs rslock for the interoperation tests, on the comma-separated URLs in the first argument.
//!
//! Each input line is `take`, `extend` or `leave`, and a resource. The reply is `yes` or `no`.

use std::{env, error::Error, io, time::Duration};

use rslock::LockManager;

/// The TTL of every lock. It outlasts a test.
const TTL: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let urls = env::args().nth(1).ok_or("expected the nodes' URLs")?;
    let mut manager = LockManager::new(urls.split(',').collect());
    manager.set_retry(1, Duration::ZERO);

    // The lock is kept after its release, so that a test can use an outdated one.
    let mut latest = None;
    for line in io::stdin().lines() {
        let line = line?;
        let result = match (line.split_once(' '), &latest) {
            (Some(("take", resource)), _) => manager.lock(resource.as_bytes(), TTL).await,
            (Some(("extend", _)), Some(lock)) => manager.extend(lock, TTL).await,
            (Some(("leave", _)), Some(lock)) => {
                manager.unlock(lock).await;
                println!("yes");
                continue;
            }
            _ => return Err(format!("unexpected command: {line}").into()),
        };
        match result {
            Ok(lock) => {
                latest = Some(lock);
                println!("yes");
            }
            Err(error) => println!("no {error:?}"),
        }
    }
    Ok(())
}
