//! Tests the settings recipe with stale readers and writers.

use quorlock::{Fencing, LockRequest, Locker, testing::Servers};
use rusqlite::Connection;
use service::settings::{change, read};

#[test]
fn readers_are_fenced_by_writers_and_writers_by_both() {
    let database = Connection::open_in_memory().unwrap();
    let table =
        "CREATE TABLE settings (value TEXT, fence BIGINT DEFAULT 0, reader BIGINT DEFAULT 0);
        INSERT INTO settings (value) VALUES ('first');";
    database.execute_batch(table).unwrap();
    let servers = Servers::start(3).unwrap();
    let locker = Locker::connect(servers.tcp_urls()).unwrap();
    let alone = || locker.lock("settings").fencing(Fencing::Confirmed);
    let take = |request: LockRequest<'_, Locker>| request.acquire().unwrap();
    let token = |request| take(request).fencing_token().unwrap();

    // Ann is paused after getting this token, and the lock passes to two readers.
    let anns = token(alone());
    let readers = [take(alone().shared()), take(alone().shared())];
    let [bobs, carls] = readers.each_ref().map(|reader| reader.fencing_token().unwrap());
    for reader in [carls, bobs, carls] {
        assert_eq!(read(&database, reader).unwrap().as_deref(), Some("first"));
    }
    assert!(!change(&database, anns, "ann's").unwrap());
    drop(readers);
    assert!(change(&database, token(alone()), "second").unwrap());
    assert_eq!(read(&database, bobs).unwrap(), None);
    assert_eq!(read(&database, token(alone().shared())).unwrap().as_deref(), Some("second"));
}
