//! So many at a time, and no more. Of all imports, on whichever host, three run at a time: each has a permit. Of two graphics cards
//! everybody wants any: each is a slot with a number.
//!
//! Permits are for up to 100, take one round trip, or two where others are there, and are all alike. A slot is a lock of its own: it says
//! which one it is, can have a fencing token, so that whoever comes late is refused, and clients of other libraries can take it by
//! its name. But slots are tried one after another, and there are no more than 16.
//!
//! Starts three servers of its own: `cargo run --features testing --example semaphore`.

use std::{error::Error, pin::pin, time::Duration};

use quorlock::{AcquireError, Fencing, KeepAlive, LockGuard, Locker, testing::Servers};
use tokio::time::timeout;

async fn import(locker: &Locker) -> Result<LockGuard, AcquireError> {
    let permit = locker.semaphore("imports", 3).timeout(Duration::from_secs(60));
    permit.keep_alive(KeepAlive::default()).acquire_async().await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(3)?;
    // As if on two hosts.
    let (ann, bob) =
        (Locker::connect(servers.patient_urls())?, Locker::connect(servers.patient_urls())?);
    let (first, _second, _third) = (import(&ann).await?, import(&bob).await?, import(&ann).await?);
    println!("three imports run");

    let mut fourth = pin!(import(&bob));
    match timeout(Duration::from_millis(200), &mut fourth).await {
        Ok(entered) => return Err(format!("a fourth does not wait: {entered:?}").into()),
        Err(_) => println!("a fourth waits"),
    }
    first.release_async().await?;
    drop(fourth.await?);
    println!("and runs when one of them is done");

    let card = |locker: &Locker| locker.slots("card", 2).fencing(Fencing::Confirmed);
    let cards = [card(&ann).acquire_async().await?, card(&bob).acquire_async().await?];
    let [anns, bobs] = cards.each_ref().map(|card| card.slot().expect("it is one"));
    println!("ann has card {anns}, and bob card {bobs}");
    if anns == bobs {
        return Err("they have the same".into());
    }
    Ok(())
}

#[test]
fn three_run_at_a_time() {
    main().unwrap();
}
