//! The classes into which `Error` sorts the failures of all operations.

use quorlock::{Error, ShardedLocker, testing::Servers};
use test_support::{ms, on_all, secs, unhurried};

#[track_caller]
fn assert_class<T>(result: Result<T, impl Into<Error> + ToString>, expected: &str) {
    let inner = result.err().unwrap();
    let (text, error) = (inner.to_string(), inner.into());
    assert_eq!(error.to_string(), text);
    let classes = [error.is_contended(), error.is_unavailable(), error.is_lost()];
    assert_eq!(classes, ["busy", "outage", "lost"].map(|class| class == expected), "{error}");
}

#[test]
fn busy_outage_and_lost_stay_apart() {
    let mut servers = Servers::start(1).unwrap();
    let builder = unhurried().nodes(servers.tcp_urls()).ttl(secs(600));
    let locker = builder.clone().connect().unwrap();
    let [deleted, held] = ["a", "b"].map(|name| locker.lock(name).acquire().unwrap());
    assert_class(locker.lock("").acquire(), "none");
    assert_class(locker.lock("a").try_acquire(), "busy");
    assert_class(locker.lock("a").timeout(ms(20)).acquire(), "busy");
    on_all(&servers, &["DEL", "a"]);
    assert_class(deleted.extend(secs(600)), "lost");
    assert_class(deleted.lost_signal().reason().map_or(Ok(()), Err), "lost");
    assert_class(deleted.release(), "lost");
    servers[0].kill().unwrap();
    assert_class(locker.lock("c").try_acquire(), "outage");
    assert_class(held.extend(secs(600)), "outage");
    assert_class(builder.connect_timeout(ms(20)).connect(), "outage");
    drop(held);
    assert_class(locker.close(ms(20)), "outage");
}

#[test]
fn connect_is_no_outage_if_rejections_rule_out_a_quorum() {
    let mut servers = Servers::start(3).unwrap();
    on_all(&servers, &["CONFIG", "SET", "requirepass", "right"]);
    let urls = servers.tcp_urls();
    let with = |queries: [&str; 3]| -> Vec<_> {
        urls.iter().zip(queries).map(|(url, query)| format!("{url}&{query}")).collect()
    };
    for bad in ["pass=wrong", "db=0", "pass=right&db=99"] {
        let urls = with([bad, bad, "pass=right"]);
        let builder = unhurried().nodes(&urls);
        assert_class(builder.clone().connect(), "none");
        assert_class(builder.clone().connect_local(), "none");
        assert_class(builder.connect_lazily().unwrap().ready(secs(60)), "none");
        let sharded = ShardedLocker::builder().settings(unhurried()).group("a", &urls);
        assert_class(sharded.connect(), "none");
    }
    // The stopped node would complete a quorum.
    servers[2].kill().unwrap();
    let builder = unhurried().nodes(with(["pass=wrong", "pass=right", "pass=right"]));
    assert_class(builder.connect_timeout(ms(200)).connect(), "outage");
}
