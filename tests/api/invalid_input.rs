//! Error messages for invalid URLs, settings and requests. A message gives the value, the affected
//! node if any, and the fix.
//!
//! These errors occur before any command is sent, so the tests need no server.

use std::time::Duration;

use quorlock::{
    Builder, Drift, KeepAlive, LockRequest, Locker, NodeConfig, RetryPolicy, ShardedBuilder,
    ShardedLocker,
};

use crate::support::{ms, secs};

#[test]
fn invalid_url_errors_explain_the_fix() {
    let long = format!("redis://{}", "x".repeat(300));
    let clipped = format!("redis://{}…", "x".repeat(92));
    for (url, shown, said) in [
        (
            "10.0.0.1",
            "10.0.0.1",
            "unknown scheme; it must begin with redis://, rediss://, valkey://, redis+sentinel://, redis+cluster:// or unix:",
        ),
        ("redis://:6379", "redis://:***", "the host is missing, as in redis://HOST:PORT"),
        ("redis://10.1", "redis://10.1", "write an IPv4 address as four decimal numbers"),
        ("redis://::1", "redis://:***", "write an IPv6 address in brackets"),
        ("redis://[::1", "redis://[:***", "brackets go around the IPv6 address and nothing else"),
        ("redis://[a]", "redis://[a]", "what is in brackets is not an IPv6 address"),
        (
            "redis://[::1%25lo]",
            "redis://[::1%25lo]",
            "only a link-local address has a zone, which is written as in [fe80::1%25eth0]",
        ),
        ("redis://a:0", "redis://a:0", "the port is not a number from 1 to 65535"),
        ("redis://a/x", "redis://a/x", "the database is not a number"),
        (
            "redis://me@a",
            "redis://***@a",
            "the password is missing or empty; one without a user is written as :pass@host or ?pass=pass",
        ),
        ("redis://me:a/b@a", "redis://***@a", "write / as %2F and ? as %3F in a user or password"),
        (
            "redis://me:a%b@a",
            "redis://***@a",
            "% must be followed by two hexadecimal digits; write %25 for a percent sign",
        ),
        (
            "redis://a#b",
            "redis://a#b",
            "# means nothing in it; write %23 where it is part of a user, password or path",
        ),
        (
            "redis://a b",
            "redis://a b",
            "it has white space or a control character in it; escape it: %20 is a space",
        ),
        (
            "redis://a:1,redis://b:1",
            "redis://a:***",
            "there are several URLs in it, with commas between: give each node by itself",
        ),
        ("redis://a?db", "redis://a?***", "a parameter is written as in ?db=2&client_name=me"),
        (
            "redis://a?databse=2",
            "redis://a?***",
            "unknown parameter; the nearest that there is is db",
        ),
        (
            "redis://a?ca=/ca",
            "redis://a?***",
            "ca, cert, key and server_name are for TLS: rediss://",
        ),
        ("unix:run/a.sock", "unix:***", "the path must begin with /, as in unix:/run/redis.sock"),
        (
            &*long,
            &*clipped,
            "the host is neither a name of ASCII letters, digits, - and _ nor an address",
        ),
    ] {
        let error = url.parse::<NodeConfig>().expect_err(url);
        assert_eq!(error.to_string(), format!("bad node URL {shown:?}: {said}"));
    }
}

#[test]
fn invalid_setting_errors_state_the_allowed_values() {
    let one = || Builder::new().node("redis://a");
    let node = |url: &str| url.parse::<NodeConfig>().expect(url);
    let many = (0..16).map(|i| format!("redis://10.0.0.{i}"));
    for (builder, said) in [
        (Builder::new(), "no node is configured: give the URL of each"),
        (Builder::new().nodes(many), "16 nodes are configured (at most 15)"),
        (
            one().node("redis://A.:6379/1").node("redis://a.:6379/2"),
            "a.:6379 is configured twice: a node has one vote",
        ),
        (one().ttl(ms(9)), "ttl: 9ms is out of range (10 ms to 24 h)"),
        (one().ttl_max(secs(1)), "ttl_max: 1s is less than the ttl, 10s"),
        (one().node_timeout(secs(61)), "node_timeout: 61s is out of range (1 ms to 60 s)"),
        (
            one().node_config(node("redis://b").connect_timeout(ms(0))),
            "b:6379: connect_timeout: 0ns is out of range (1 ms to 60 s)",
        ),
        (
            one().node_config(node("redis://b").user("me")),
            "b:6379: password: it is missing or empty",
        ),
        #[cfg(feature = "tls")]
        (
            one().node("rediss://b?key=k"),
            "b:6379: tls: a certificate (cert) and its key (key) are given together",
        ),
        (
            one().drift(Drift::new(1_000_000, ms(2))),
            "drift: 1000000 ppm and 2ms leave no validity of a ttl of 10s",
        ),
        (
            one().retry(RetryPolicy::jittered(ms(2), ms(1))),
            "retry: the shortest delay, 2ms, is longer than the longest, 1ms",
        ),
        (one().recheck(ms(1)), "recheck: 1ms is out of range (10 ms to 1 h)"),
        (one().spin(ms(2)), "spin: 2ms is out of range (0 to 1 ms)"),
        (one().counter_ttl(secs(1)), "counter_ttl: 1s is out of range (1 min to 365 days)"),
        (one().key_prefix([b'x'; 1025]), "key_prefix: 1025 bytes are too many (at most 1024)"),
        (one().client_name(""), "client_name: \"\" is empty"),
        (one().label("a b"), "label: \"a b\" is not printable ASCII without spaces"),
        (one().label("x".repeat(65)), "label: 65 bytes are too many (at most 64)"),
    ] {
        assert_eq!(builder.connect_local().unwrap_err().to_string(), said);
    }
}

#[test]
fn invalid_group_errors_name_the_group() {
    let groups = || ShardedLocker::builder().group("a", ["redis://a"]).group("b", ["redis://b"]);
    let long = "x".repeat(300);
    let clipped =
        format!("group \"{}…\" is configured twice: give all its nodes at once", "x".repeat(100));
    for (builder, said) in [
        (ShardedBuilder::new(), "no group is configured: give each its name and nodes"),
        (groups().group("", ["redis://c"]), "group: a name is empty"),
        (
            groups().group("a", ["redis://c"]),
            "group \"a\" is configured twice: give all its nodes at once",
        ),
        (groups().group(&*long, ["redis://c"]).group(&*long, ["redis://d"]), &*clipped),
        (groups().group("c", [""; 0]), "group \"c\": no node is configured: give the URL of each"),
        (
            groups().group("c", ["redis://u:hunter2@c:0"]),
            "group \"c\": bad node URL \"redis://***@c:0\": the port is not a number from 1 to 65535",
        ),
        (
            groups().group("c", ["redis://:pass@b/3"]),
            "b:6379 is in group \"b\" and in group \"c\": give it to one",
        ),
        (
            groups().settings(Builder::new().node("redis://c")),
            "settings: c:6379 is in no group: give it to one",
        ),
        (
            groups().settings(Builder::new().ttl(Duration::ZERO)),
            "ttl: 0ns is out of range (10 ms to 24 h)",
        ),
    ] {
        assert_eq!(builder.connect().unwrap_err().to_string(), said);
    }
}

#[test]
fn invalid_request_errors_state_the_allowed_values() {
    const RESERVED: &str = "the resource ends in \":fencing-counter\", \":somebody-waits\" or \"quorlock:run\", as keys beside locks do";
    type Ask = fn(LockRequest<'_, Locker>) -> LockRequest<'_, Locker>;
    let nodes = ["redis://127.0.0.1:1", "redis://127.0.0.1:2"];
    let locker = Builder::new().nodes(nodes).ttl_max(secs(60)).connect_lazily().unwrap();
    let long = "x".repeat(4097);
    let requests: [(&str, Ask, &str); 9] = [
        ("", |it| it, "the resource is empty: a name has a byte at least"),
        (&long, |it| it, "the resource is 4097 bytes long (at most 4096)"),
        ("r:fencing-counter", |it| it, RESERVED),
        ("r:somebody-waits", |it| it, RESERVED),
        (
            "r",
            |it| it.ttl(ms(9)),
            "ttl 9ms is out of range (10 ms to 24 h, and more than the drift allowance)",
        ),
        (
            "r",
            |it| it.ttl(secs(61)),
            "ttl 61s is longer than the longest that is allowed, 60s (ttl_max)",
        ),
        (
            "r",
            |it| it.min_validity(secs(10)),
            "a validity of 10s is more than the ttl leaves beside the drift",
        ),
        (
            "r",
            |it| it.keep_alive(KeepAlive::default().every(secs(10))),
            "a keep-alive every 10s does not come before the validity is over: a third of the ttl does",
        ),
        (
            "r",
            |it| it.keep_alive(KeepAlive::default().at_most(ms(1))),
            "ttl 1ms is out of range (10 ms to 24 h, and more than the drift allowance)",
        ),
    ];
    for (resource, ask, said) in requests {
        assert_eq!(ask(locker.lock(resource)).try_acquire().unwrap_err().to_string(), said);
        assert_eq!(ask(locker.lock(resource)).acquire().unwrap_err().to_string(), said);
    }
    for (node, password, said) in [
        ("127.0.0.1:1", "", "password: it is empty"),
        ("127.0.0.1:3", "x", "node: there is no 127.0.0.1:3, but 127.0.0.1:1, 127.0.0.1:2"),
    ] {
        let error = locker.set_node_credentials(node, "me", password).unwrap_err();
        assert_eq!(error.to_string(), said);
    }
}
