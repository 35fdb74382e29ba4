//! Tests transfers with concurrent clients and with a stale fencing token.

use std::thread;

use quorlock::{Fencing, Locker, testing::Servers};
use rusqlite::Connection;
use service::accounts::{book, transfer};

use crate::folder;

const ACCOUNTS: [&str; 3] = ["1", "2", "3"];

fn balances(database: &Connection) -> [i64; 3] {
    let balance = "SELECT balance FROM accounts WHERE id = $1";
    ACCOUNTS.map(|id| database.query_row(balance, [id], |row| row.get(0)).unwrap())
}

#[test]
fn concurrent_transfers_preserve_the_total_without_deadlock() {
    let path = folder("accounts").join("accounts.db");
    let mut database = Connection::open(&path).unwrap();
    let table =
        "CREATE TABLE accounts (id TEXT PRIMARY KEY, balance BIGINT, fence BIGINT DEFAULT 0);
        INSERT INTO accounts (id, balance) VALUES ('1', 100), ('2', 100), ('3', 100);";
    database.execute_batch(table).unwrap();
    let servers = Servers::start(3).unwrap();
    let lockers = [(); 2].map(|()| Locker::connect(servers.tcp_urls()).unwrap());

    let late = lockers[0].lock_all(["accounts/1", "accounts/2"]).fencing(Fencing::Confirmed);
    let late = late.acquire().unwrap().fencing_token().unwrap();
    // These lock orders would deadlock if the accounts were locked one at a time.
    thread::scope(|scope| {
        for (pair, locker) in
            [["1", "2"], ["2", "3"], ["3", "1"], ["2", "1"]].into_iter().zip(lockers.iter().cycle())
        {
            let mut database = Connection::open(&path).unwrap();
            scope.spawn(move || {
                for _ in 0..20 {
                    transfer(locker, &mut database, pair, 7).unwrap();
                }
            });
        }
    });
    let after = balances(&database);
    assert_eq!(after.iter().sum::<i64>(), 300);
    assert!(after.iter().all(|balance| *balance >= 0), "{after:?}");
    assert!(!book(&mut database, late, ["1", "2"], 1).unwrap());
    assert_eq!(balances(&database), after);
}
