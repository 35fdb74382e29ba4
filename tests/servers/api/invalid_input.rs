//! Error messages for invalid URLs, settings and requests. A message gives the value, the affected
//! node if any, and the fix.
//!
//! These errors occur before any command is sent, so the tests need no server.

use std::time::Duration;

use quorlock::{
    Builder, Drift, KeepAlive, LockRequest, Locker, NodeConfig, RetryPolicy, ShardedBuilder,
    ShardedLocker,
};
use test_support::{ms, secs};

/// Each case is a URL, its redacted form and the reason why it is invalid.
const INVALID_URLS: &[(&str, &str, &str)] = &[
    (
        "10.0.0.1",
        "10.0.0.1",
        "the scheme is missing; use redis://10.0.0.1, or rediss://10.0.0.1 for TLS",
    ),
    (
        "http://a",
        "http://a",
        "the URL must start with redis://, rediss:// (TLS), redis+sentinel://, redis+cluster:// or unix:",
    ),
    ("redis://:6379", "redis://:***", "the host is missing; use redis://HOST:PORT"),
    (
        "redis://10.1",
        "redis://10.1",
        "an IPv4 address must have four decimal parts, as in 10.0.0.1",
    ),
    (
        "redis://::1",
        "redis://:***",
        "an IPv6 address must be in brackets, as in redis://[::1]:6379",
    ),
    (
        "redis://[::1",
        "redis://[:***",
        "brackets must enclose only the IPv6 address, as in [::1]:6379",
    ),
    ("redis://[a]", "redis://[a]", "the text in brackets is not an IPv6 address"),
    (
        "redis://[::1%25lo]",
        "redis://[::1%25lo]",
        "a zone is allowed only on a link-local address, and follows %25, as in [fe80::1%25eth0]",
    ),
    ("redis://a:0", "redis://a:0", "the port must be a number from 1 to 65535"),
    ("redis://a/x", "redis://a/x", "the database must be a number, as in redis://HOST/2"),
    (
        "redis://me@a",
        "redis://***@a",
        "the password is missing or empty; use USER:PASSWORD@HOST, or :PASSWORD@HOST for the default user",
    ),
    (
        "redis://me:a/b@a",
        "redis://***@a",
        "in a user name, password or parameter, write / as %2F, ? as %3F and @ as %40",
    ),
    (
        "redis://me:a%b@a",
        "redis://***@a",
        "% must be followed by two hexadecimal digits; write a percent sign as %25",
    ),
    (
        "redis://a#b",
        "redis://a***",
        "fragments are not supported; in a user name, password or path, write # as %23",
    ),
    (
        "redis://a b",
        "redis://a***",
        "the URL contains whitespace or a control character; remove it, or write a space as %20",
    ),
    (
        "redis://a:1,redis://b:1",
        "redis://a:***",
        "expected one URL but found several; pass each node separately",
    ),
    (
        "redis://a?db",
        "redis://a?***",
        "a parameter must have the form name=value; in a value, write & as %26",
    ),
    ("redis://a?databse=2", "redis://a?***", "unknown parameter; did you mean db?"),
    (
        "redis://a?ca=/ca",
        "redis://a?ca=***",
        "this parameter needs TLS; use rediss://, or remove the parameter",
    ),
    ("unix:run/a.sock", "unix:***", "the socket path must be absolute, as in unix:/run/redis.sock"),
];

#[test]
fn security_parameter_after_a_wrong_separator_is_refused() {
    for url in [
        "redis://a?password=hunter2;ssl=true",
        "redis://a?pass=hunter2?tls=1",
        "redis://a:6379&pass=x@hunter2",
        "redis://a:6379,ssl=true,password=x@hunter2",
        "redis+cluster://a?password=hunter2,ssl=true",
        "redis://a?client_name=a;password=hunter2",
        "redis+sentinel://a/svc?client_name=a,sentinel_pass=hunter2",
    ] {
        let error = url.parse::<NodeConfig>().unwrap_err().to_string();
        assert!(
            error.contains("separate parameters with &") && !error.contains("hunter2"),
            "{error}"
        );
    }
    for url in ["redis://a?pass=a;b=c,db=1", "redis://a?pass=x;ssl%3Dtrue", "redis://:x;ssl=1@a"] {
        assert_eq!(url.parse::<NodeConfig>().unwrap().name(), "a:6379");
    }
}

#[test]
fn invalid_url_errors_explain_the_fix() {
    let long = format!("redis://{}", "x".repeat(300));
    let clipped = format!("redis://{}…", "x".repeat(92));
    let too_long = (
        &*long,
        &*clipped,
        "the host must be an IP address, or a name of ASCII letters, digits, hyphens and underscores",
    );
    for &(url, shown, said) in INVALID_URLS.iter().chain([&too_long]) {
        let error = url.parse::<NodeConfig>().expect_err(url);
        assert_eq!(error.to_string(), format!("invalid node URL {shown:?}: {said}"));
    }
}

#[test]
fn invalid_setting_errors_state_the_allowed_values() {
    let one = || Builder::new().node("redis://a");
    let node = |url: &str| url.parse::<NodeConfig>().expect(url);
    let many = (0..16).map(|i| format!("redis://10.0.0.{i}"));
    for (builder, said) in [
        (Builder::new(), "no nodes are configured; add at least one node URL"),
        (Builder::new().nodes(many), "16 nodes are configured, but the limit is 15"),
        (
            one().node("redis://A.:6379/1").node("redis://a.:6379/2"),
            "node a.:6379 is configured twice; remove the duplicate",
        ),
        (one().ttl(ms(9)), "ttl: 9ms is out of range (10 ms to 24 h)"),
        (one().ttl(secs(10)).ttl_max(secs(1)), "ttl_max: 1s is less than the ttl, 10s"),
        (one().ttl_max(ms(9)), "ttl_max: 9ms is out of range (10 ms to 24 h)"),
        (one().node_timeout(secs(61)), "node_timeout: 61s is out of range (1 ms to 60 s)"),
        (
            one().node_config(node("redis://b").connect_timeout(ms(0))),
            "b:6379: connect_timeout: 0ns is out of range (1 ms to 60 s)",
        ),
        (
            one().node_config(node("redis://b").user("me")),
            "b:6379: password: the password is missing or empty",
        ),
        #[cfg(feature = "tls")]
        (one().node("rediss://b?key=k"), "b:6379: tls: `cert` and `key` must be given together"),
        (
            one().drift(Drift::new(1_000_000, ms(2))),
            "drift: 1000000 ppm plus 2ms uses up the whole ttl of 15s",
        ),
        (
            one().retry(RetryPolicy::jittered(ms(2), ms(1))),
            "retry: the shortest delay, 2ms, is longer than the longest, 1ms",
        ),
        (one().recheck(ms(1)), "recheck: 1ms is out of range (10 ms to 1 h)"),
        (one().spin(ms(2)), "spin: 2ms is out of range (0 to 1 ms)"),
        (one().counter_ttl(secs(1)), "counter_ttl: 1s is out of range (1 min to 365 days)"),
        (one().key_prefix([b'x'; 1025]), "key_prefix: the value is 1025 bytes long (at most 1024)"),
        (one().client_name(""), "client_name: \"\" is empty"),
        (one().label("a b"), "label: \"a b\" must be printable ASCII without spaces"),
        (one().label("x".repeat(260)), "label: the value is 260 bytes long (at most 259)"),
    ] {
        assert_eq!(builder.connect_local().unwrap_err().to_string(), said);
    }
}

#[test]
fn invalid_group_errors_name_the_group() {
    let groups = || ShardedLocker::builder().group("a", ["redis://a"]).group("b", ["redis://b"]);
    let long = "x".repeat(300);
    let clipped = format!(
        "group \"{}…\" is configured twice; list all its nodes in one group",
        "x".repeat(100)
    );
    for (builder, said) in [
        (ShardedBuilder::new(), "no node groups are configured; add at least one"),
        (groups().group("", ["redis://c"]), "group: the group name is empty"),
        (
            groups().group("a", ["redis://c"]),
            "group \"a\" is configured twice; list all its nodes in one group",
        ),
        (groups().group(&*long, ["redis://c"]).group(&*long, ["redis://d"]), &*clipped),
        (
            groups().group("c", [""; 0]),
            "group \"c\": no nodes are configured; add at least one node URL",
        ),
        (
            groups().group("c", ["redis://u:hunter2@c:0"]),
            "group \"c\": invalid node URL \"redis://***@c:0\": the port must be a number from 1 to 65535",
        ),
        (
            groups().group("c", ["redis://:pass@b/3"]),
            "node b:6379 is in groups \"b\" and \"c\"; remove it from one",
        ),
        (
            groups().settings(Builder::new().node("redis://c")),
            "settings: c:6379 belongs to no group; add it to one",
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
    const RESERVED: &str = "the resource name ends in a suffix of quorlock's own keys, such as \":wait-queue\" or \":fencing-counter\"; choose another name";
    type Ask = fn(LockRequest<'_, Locker>) -> LockRequest<'_, Locker>;
    let nodes = ["redis://127.0.0.1:1", "redis://127.0.0.1:2"];
    let locker = Builder::new().nodes(nodes).ttl_max(secs(60)).connect_lazily().unwrap();
    let long = "x".repeat(4097);
    let requests: [(&str, Ask, &str); 10] = [
        ("", |it| it, "the resource name is empty"),
        (&long, |it| it, "the resource name is 4097 bytes long (at most 4096)"),
        ("r:fencing-counter", |it| it, RESERVED),
        ("r:somebody-waits", |it| it, RESERVED),
        ("r:wait-queue", |it| it, RESERVED),
        (
            "r",
            |it| it.ttl(ms(9)),
            "ttl 9ms is out of range (10 ms to 24 h, and more than the drift allowance)",
        ),
        (
            "r",
            |it| it.ttl(secs(61)),
            "ttl 61s exceeds ttl_max, which is 60s; shorten the ttl or raise ttl_max",
        ),
        (
            "r",
            |it| it.min_validity(secs(15)),
            "the minimum validity 15s exceeds the ttl minus the drift allowance; lower it or raise the ttl",
        ),
        (
            "r",
            |it| it.keep_alive(KeepAlive::default().every(secs(15))),
            "the keep-alive interval 15s must be above zero and shorter than the lock's validity; use a third of the ttl",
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
        ("127.0.0.1:1", "", "password: must not be empty"),
        (
            "127.0.0.1:3",
            "x",
            "node: 127.0.0.1:3 is not configured; the nodes are 127.0.0.1:1, 127.0.0.1:2",
        ),
    ] {
        let error = locker.set_node_credentials(node, "me", password).unwrap_err();
        assert_eq!(error.to_string(), said);
    }
}
