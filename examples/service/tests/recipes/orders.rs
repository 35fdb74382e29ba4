//! Tests each order store with stale and concurrent writers.

use std::{fs, thread};

use quorlock::FencingToken;
use rusqlite::Connection;
use service::orders::{Files, Orders};

use crate::{eventually, folder, postgres::Postgres};

const TABLE: &str = "CREATE TABLE orders (id TEXT PRIMARY KEY, state TEXT, fence BIGINT DEFAULT 0);
    INSERT INTO orders (id, state) VALUES ('late', 'open'), ('many', 'open');";

#[test]
fn files() {
    let folder = folder("files");
    for id in ["late", "many"] {
        fs::write(folder.join(id), "0\nopen").unwrap();
    }
    check(|| Files(folder.clone()));
}

#[test]
fn sqlite() {
    let path = folder("sqlite").join("orders.db");
    Connection::open(&path).unwrap().execute_batch(TABLE).unwrap();
    check(|| Connection::open(&path).unwrap());
}

#[test]
fn postgresql() {
    let Some(server) = Postgres::start() else { return };
    server.connect().batch_execute(TABLE).unwrap();
    check(|| server.connect());
}

/// A stale write that arrives before a newer write commits must wait for it and then be rejected.
#[test]
fn postgresql_compares_with_what_is_committed_meanwhile() {
    let Some(server) = Postgres::start() else { return };
    let (mut ann, mut bob, mut watch) = (server.connect(), server.connect(), server.connect());
    watch.batch_execute(TABLE).unwrap();
    let [anns, bobs] = [1, 2].map(FencingToken::from);
    assert_eq!(ann.read("late", anns).unwrap().unwrap(), "open");

    bob.batch_execute("BEGIN").unwrap();
    assert!(bob.write("late", bobs, "bob's").unwrap());
    let late = thread::spawn(move || ann.write("late", anns, "ann's").unwrap());
    let waiting = "SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    eventually(|| watch.execute(waiting, &[]).unwrap() == 1);
    bob.batch_execute("COMMIT").unwrap();
    assert!(!late.join().unwrap());
    assert_eq!(bob.read("late", bobs).unwrap().unwrap(), "bob's");
}

fn check<O: Orders + Send>(open: impl Fn() -> O) {
    let (mut ann, mut bob) = (open(), open());
    let [anns, bobs] = [1, 2].map(FencingToken::from);
    assert_eq!(ann.read("late", anns).unwrap().unwrap(), "open");
    // Ann is paused here, and the lock passes to Bob.
    assert_eq!(bob.read("late", bobs).unwrap().unwrap(), "open");
    assert!(!ann.write("late", anns, "ann's").unwrap(), "what he has read would be out of date");
    assert!(bob.write("late", bobs, "bob's").unwrap());
    assert!(!ann.write("late", anns, "ann's").unwrap());
    assert_eq!(ann.read("late", anns).unwrap(), None);
    assert_eq!(bob.read("late", bobs).unwrap().unwrap(), "bob's");

    // The write with the highest token wins, whatever order the writes arrive in.
    let mut writers = [(); 4].map(|()| open());
    for round in (10..).step_by(writers.len()).take(50) {
        thread::scope(|scope| {
            for (orders, token) in writers.iter_mut().zip(round..) {
                scope
                    .spawn(move || orders.write("many", token.into(), &token.to_string()).unwrap());
            }
        });
        let highest = round + 3;
        assert_eq!(ann.read("many", highest.into()).unwrap(), Some(highest.to_string()));
    }
}
