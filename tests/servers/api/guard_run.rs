//! `LockGuard::run` and `run_blocking`, which run work while the lock is held.

use std::future::pending;

use quorlock::{LostReason, testing::Servers};
use test_support::{ms, patient_shared, secs};
use tokio::runtime::Builder;

#[test]
fn run_returns_the_result_and_releases_the_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let again =
        || locker.lock(String::from("r")).ttl(secs(60)).timeout(secs(20)).acquire().unwrap();
    assert_eq!(runtime.block_on(again().run(async { 1 })), Ok(1));
    assert_eq!(again().run_blocking(|lost| lost.reason()), Ok(None));
    assert_eq!(again().resource(), b"r");
}

#[test]
fn run_fails_if_the_lock_is_lost() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let request = locker.lock("r").ttl(ms(200)).without_keep_alive();
    let short = || request.clone().timeout(secs(20)).acquire().unwrap();
    assert_eq!(runtime.block_on(short().run(pending::<()>())), Err(LostReason::Expired));
    assert_eq!(short().run_blocking(|lost| lost.wait()), Err(LostReason::Expired));
    // Done within one poll, and yet too late.
    let late = short();
    let signal = late.lost_signal();
    assert_eq!(runtime.block_on(late.run(async { signal.wait() })), Err(LostReason::Expired));
}
