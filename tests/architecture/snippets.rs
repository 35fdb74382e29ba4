//! Copies of the Rust snippets in the README and `docs/`, so that they are compiled and linted.
//!
//! The manual's snippets are doctests.
#![allow(dead_code, unused_qualifications, unused_variables)] // The snippets are fragments.
#![deny(let_underscore_drop, unused_must_use)]

use std::{fs, path::Path};

#[cfg(feature = "tokio")]
use quorlock::KeepAlive;
#[cfg(feature = "tls")]
use quorlock::Tls;
use quorlock::{Fencing, Locker};

#[test]
fn every_snippet_is_compiled() {
    let normalize =
        |code: &str| code.lines().map(|line| format!("\n{}", line.trim())).collect::<String>();
    let (root, compiled) = (Path::new(crate::ROOT), normalize(include_str!("snippets.rs")));
    let folders = [root.to_owned(), root.join("docs")];
    let paths =
        folders.iter().flat_map(|it| fs::read_dir(it).unwrap()).map(|it| it.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "md")) {
        for block in fs::read_to_string(&path).unwrap().split("```rust\n").skip(1) {
            let (code, _) = block.split_once("```").unwrap();
            assert!(
                compiled.contains(&normalize(code)),
                "copy from {path:?} to {}:\n{code}",
                file!()
            );
        }
    }
}

#[rustfmt::skip]
mod quick_start {
    use std::time::Duration;
    use quorlock::Locker;

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let locker = Locker::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])?;
        let guard = locker.lock("orders/42").ttl(Duration::from_secs(10)).timeout(Duration::from_secs(2)).acquire()?;
        println!("{} for another {:?}", guard.attempt(), guard.validity());
        guard.extend(Duration::from_secs(10))?;
        guard.release()?; // or drop it, which does not wait
        Ok(())
    }
}

#[cfg(feature = "tokio")]
#[rustfmt::skip]
async fn keep_alive(urls: &[&str]) -> Outcome {
    let locker = Locker::builder().nodes(urls).runtime(tokio::runtime::Handle::current()).connect_async().await?;
    let guard = locker.lock("leader").keep_alive(KeepAlive::default()).acquire_async().await?;
    match guard.run(work()).await {                                       // and releases the lock
        Ok(result) => result?,
        Err(reason) => eprintln!("the work was ended: {reason}"),         // by our own clock, needs no reply
    }
    Ok(())
}

#[rustfmt::skip]
fn lock_kinds(locker: &Locker) -> Outcome {
    let reader = locker.lock("config").shared().acquire()?;               // shared with other readers
    let permit = locker.semaphore("carrier", 3).acquire()?;               // one of three identical permits
    let slot = locker.slots("card", 2).acquire()?;                        // one of two numbered slots
    let both = locker.lock_all(["accounts/1", "accounts/2"]).acquire()?;  // all or none, in one round trip
    Ok(())
}

#[rustfmt::skip]
fn fencing(locker: &Locker, store: &Store, order: &str) -> Outcome {
    let guard = locker.lock("orders/42").fencing(Fencing::Confirmed).acquire()?;
    let token = guard.fencing_token().map(|token| token.get());           // a u64
    store.write(token, order)?;                                           // refused if somebody else has written since
    Ok(())
}

#[rustfmt::skip]
#[cfg(feature = "tls")]
fn tls() -> Outcome {
    let tls = Tls::new().ca("/etc/redis/ca.pem").cert("/etc/redis/me.pem", "/etc/redis/me.key").server_name("locks.internal");
    let locker = Locker::builder().nodes(["rediss://10.0.0.1", "rediss://10.0.0.2", "rediss://10.0.0.3"]).tls(tls).connect()?;
    Ok(())
}

#[rustfmt::skip]
#[cfg(feature = "serde")]
fn settings() -> Outcome {
    let file: toml::Table = std::fs::read_to_string("/etc/quorlock.toml")?.parse()?;
    let settings: quorlock::Settings = file["group"]["locks"].clone().try_into()?;
    let locker = quorlock::Builder::from(settings).connect()?;
    Ok(())
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn work() -> Outcome {
    Ok(())
}

struct Store;

impl Store {
    fn write(&self, token: Option<u64>, order: &str) -> Outcome {
        Ok(())
    }
}
