//! Tests migration with several instances that start at once.

use std::{thread, time::Duration};

use quorlock::{Locker, testing::Servers};
use rusqlite::Connection;
use service::migration::migrate;

use crate::{eventually, folder};

#[test]
fn one_instance_migrates_while_the_others_wait() {
    let servers = Servers::start(3).unwrap();
    let path = folder("migration").join("orders.db");
    // Hold the lock, so that all instances have to wait for it.
    let first = Locker::connect(servers.tcp_urls()).unwrap();
    let guard = first.lock("orders/migration").ttl(Duration::from_secs(600)).acquire().unwrap();

    let lockers = [(); 5].map(|()| Locker::connect(servers.tcp_urls()).unwrap());
    let instance = |locker| {
        let mut database = Connection::open(&path).unwrap();
        let steps = migrate(locker, &mut database).unwrap();
        // The last step must have been applied, by this instance or another.
        let orders = database.query_row("SELECT count(fence) FROM orders", (), |row| row.get(0));
        assert_eq!(orders, Ok(0));
        steps
    };
    let mut steps = thread::scope(|scope| {
        let instances = lockers.each_ref().map(|locker| scope.spawn(move || instance(locker)));
        eventually(|| lockers.iter().all(|locker| locker.stats().unwrap().contended > 0));
        guard.release().unwrap();
        instances.map(|instance| instance.join().unwrap())
    });
    steps.sort();
    assert_eq!(steps, [0, 0, 0, 0, 2]);
}
