//! Limits concurrency across hosts in two ways: a semaphore lets three imports run at a time, and
//! numbered slots assign one of two graphics cards to each client.
//!
//! A semaphore has up to 100 interchangeable permits. Acquiring one takes one round trip, or two if
//! other clients are present.
//!
//! Each slot is an ordinary lock. It has a number, supports fencing tokens, and can be locked by
//! name from other Redlock libraries. However, slots are tried one after another, and there can be
//! at most 16.
//!
//! The example starts three local servers. Run it with
//! `cargo run --features testing --example semaphore`.

use std::{error::Error, pin::pin, time::Duration};

use quorlock::{AcquireError, Fencing, LockGuard, Locker, testing::Servers};
use tokio::time::timeout;

async fn import(locker: &Locker) -> Result<LockGuard, AcquireError> {
    locker.semaphore("imports", 3).timeout(Duration::from_secs(60)).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    // Two lockers stand in for two hosts.
    let ann = Locker::connect_async(servers.patient_urls()).await?;
    let bob = Locker::connect_async(servers.patient_urls()).await?;
    let (first, _second, _third) = (import(&ann).await?, import(&bob).await?, import(&ann).await?);
    println!("three imports are running");

    let mut fourth = pin!(import(&bob));
    match timeout(Duration::from_millis(200), &mut fourth).await {
        Ok(entered) => return Err(format!("a fourth import did not wait: {entered:?}").into()),
        Err(_) => println!("a fourth import waits"),
    }
    first.release_async().await?;
    drop(fourth.await?);
    println!("it runs after one of them finishes");

    let card = |locker: &Locker| locker.slots("card", 2).fencing(Fencing::Confirmed);
    let cards = [card(&ann).await?, card(&bob).await?];
    let [anns, bobs] = cards.each_ref().map(|card| card.slot().expect("the guard is for a slot"));
    println!("ann has card {anns}, and bob card {bobs}");
    if anns == bobs {
        return Err("both clients got the same card".into());
    }
    Ok(())
}

#[test]
fn three_run_at_a_time() {
    main().unwrap();
}
