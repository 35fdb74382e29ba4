//! Tests of the values that each setting accepts and rejects.

use super::*;
use crate::config::RetryPolicy;

fn builder() -> Builder {
    Builder::new().node("redis://10.0.0.1")
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Returns the validation error message, and panics if the builder is valid.
fn error_message(builder: Builder) -> String {
    builder.parse().expect_err("the builder should be invalid").to_string()
}

#[test]
fn default_counter_ttl_covers_the_quarantine() {
    let counter_ttl = |it: Builder| it.node("redis://a").ttl(HOUR).parse().unwrap().counter_ttl;
    assert_eq!(counter_ttl(Builder::new()), ms(3_636_002));
    #[cfg(feature = "serde")]
    assert_eq!(counter_ttl(crate::Settings::defaults().into()), ms(3_636_002));
}

#[test]
fn defaults_are_as_documented() {
    let config = builder().parse().unwrap();
    assert_eq!(config.nodes.len(), 1);
    assert_eq!(config.ttl, ms(15_000));
    assert_eq!(config.timeout, ms(45_000));
    assert_eq!(config.node_timeout, None);
    assert_eq!(config.connect_timeout, ms(1000));
    assert_eq!((config.drift.ppm, config.drift.constant), (10_000, ms(2)));
    assert_eq!((config.retry.min, config.retry.max), (ms(50), ms(250)));
    assert_eq!((config.recheck, config.counter_ttl), (ms(5_000), ms(600_000)));
    assert_eq!((config.hand_overs, config.wait_queue), (7, true));
    assert_eq!(&*config.key_prefix, b"");
    assert_eq!(&*config.client_name, "quorlock");
    assert_eq!((config.linger, config.spin, config.tracking), (ms(100), ms(0), true));
}

#[test]
fn setters_are_applied() {
    let config = Builder::default()
        .nodes(["redis://10.0.0.1", "redis://10.0.0.2"])
        .nodes(vec![String::from("unix:/run/a.sock")])
        .ttl(ms(1))
        .ttl(ms(20))
        .timeout(Duration::MAX)
        .node_timeout(ms(3))
        .connect_timeout(ms(4))
        .drift(Drift::new(0, Duration::ZERO))
        .retry(RetryPolicy::jittered(ms(5), ms(5)))
        .recheck(ms(70))
        .counter_ttl(HOUR)
        .hand_overs(2)
        .wait_queue(false)
        .key_prefix(*b"\0\xff")
        .client_name("worker-7")
        .label("here:7")
        .linger(ms(6))
        .spin(ms(1))
        .tracking(false)
        .parse()
        .unwrap();
    let names: Vec<_> = config.nodes.iter().map(NodeConfig::name).collect();
    assert_eq!(names, ["10.0.0.1:6379", "10.0.0.2:6379", "unix:/run/a.sock"]);
    assert_eq!(config.ttl, ms(20));
    assert_eq!(config.timeout, Duration::MAX);
    assert_eq!(config.node_timeout, Some(ms(3)));
    assert_eq!(config.connect_timeout, ms(4));
    assert_eq!(config.drift, Drift::new(0, Duration::ZERO));
    assert_eq!(config.retry, RetryPolicy::jittered(ms(5), ms(5)));
    assert_eq!((config.recheck, config.counter_ttl), (ms(70), HOUR));
    assert_eq!((config.hand_overs, config.wait_queue), (2, false));
    assert_eq!(&*config.key_prefix, b"\0\xff");
    assert_eq!((&*config.client_name, &*config.label), ("worker-7", "here:7"));
    assert_eq!((config.linger, config.spin, config.tracking), (ms(6), ms(1), false));
}

#[test]
fn node_settings_override_the_builder() {
    let far: NodeConfig = "redis://far".parse().unwrap();
    let far = far.client_name("me").connect_timeout(ms(3000)).node_timeout(ms(40));
    let builder = builder().node_config(far.clone());
    let config = builder.clone().parse().unwrap();
    let per_node = config
        .nodes
        .iter()
        .map(|node| (config.client_name_of(node), config.connect_timeout_of(node)));
    assert_eq!(per_node.collect::<Vec<_>>(), [("quorlock", ms(1000)), ("me", ms(3000))]);
    assert_eq!(config.connect_timeout(), ms(3000));
    // The longest timeout of any node applies.
    assert_eq!(config.node_timeout_for(ms(100)), ms(40));
    assert_eq!(config.node_timeout_for(HOUR), ms(50));
    let config = builder.node_timeout(ms(200)).parse().unwrap();
    assert_eq!(config.node_timeout_for(HOUR), ms(200));
    let config = Builder::new().node_config(far.clone()).node_timeout(ms(200)).parse().unwrap();
    assert_eq!(config.node_timeout_for(HOUR), ms(40));

    for (node, error) in [
        (far.clone().user("u"), "far:6379: password: the password is missing or empty"),
        (far.clone().password(""), "far:6379: password: the password is missing or empty"),
        (
            far.clone().client_name("a b"),
            r#"far:6379: client_name: "a b" must be printable ASCII without spaces"#,
        ),
        (
            far.clone().connect_timeout(ms(0)),
            "far:6379: connect_timeout: 0ns is out of range (1 ms to 60 s)",
        ),
        (
            far.clone().sentinel_user("u"),
            "far:6379: sentinel_password: the password is missing or empty",
        ),
        (far.node_timeout(ms(0)), "far:6379: node_timeout: 0ns is out of range (1 ms to 60 s)"),
    ] {
        assert_eq!(error_message(Builder::new().node_config(node)), error);
    }
}

#[test]
fn node_count_is_1_to_15() {
    let nodes = |count: u8| (0..count).map(|i| format!("redis://10.0.0.{i}"));
    assert_eq!(Builder::new().parse().unwrap_err(), ConfigError::NoNodes);
    assert!(Builder::new().nodes(nodes(15)).parse().is_ok());
    assert_eq!(Builder::new().nodes(nodes(16)).parse().unwrap_err(), ConfigError::TooManyNodes(16));
}

#[test]
fn first_bad_url_takes_precedence_over_other_errors() {
    let text =
        error_message(builder().nodes(["redis://first:0", "", "redis://10.0.0.1"]).ttl(ms(0)));
    assert!(text.contains("redis://first:0"), "{text}");
}

/// Covers fault I1.
#[test]
fn duplicates_are_found_however_spelled() {
    let pairs = [
        ("redis://10.0.0.1", "redis://10.0.0.1", "10.0.0.1:6379"),
        ("redis://10.0.0.1", "valkey://10.0.0.1:6379", "10.0.0.1:6379"),
        ("redis://10.0.0.1/0", "redis://10.0.0.1/1", "10.0.0.1:6379"),
        ("redis://10.0.0.1", "redis://:pass@10.0.0.1", "10.0.0.1:6379"),
        ("redis://10.0.0.1", "redis://10.0.0.1.:06379", "10.0.0.1:6379"),
        ("redis://10.0.0.1", "redis://[::ffff:10.0.0.1]", "10.0.0.1:6379"),
        ("redis://10.0.0.1", "redis://[::FFFF:a00:1]", "10.0.0.1:6379"),
        ("redis://[::1]", "redis://[0:0::0:1]:6379/", "[::1]:6379"),
        ("redis://a.example", "REDIS://A.Example.", "a.example.:6379"),
        ("redis://[fe80::1%25eth0]", "redis://[FE80::0:1%25eth0]", "[fe80::1%25eth0]:6379"),
        ("unix:/run/a.sock", "unix:///run/a.sock?db=3", "unix:/run/a.sock"),
        ("unix:/run/a.sock", "unix:////run//./a.sock", "unix:/run/a.sock"),
        ("unix:/run/a.sock", "unix:/run/b/../a.sock", "unix:/run/b/../a.sock"),
        ("unix:/run/a.sock", "unix:/../run/%61.sock", "unix:/../run/a.sock"),
        ("redis+sentinel://a,b/s", "redis+sentinel://c,B./s/1", "c:26379/s"),
        ("redis+cluster://a,b", "redis+cluster://c,B./1", "cluster c:6379"),
        ("redis+cluster://a,b", "redis://b", "b:6379"),
    ];
    for (first, second, name) in pairs {
        let builder = Builder::new().nodes([first, "redis://other", second]);
        let error = builder.parse().expect_err(second);
        assert_eq!(error, ConfigError::DuplicateNode(name.into()), "{first} {second}");
    }
}

#[test]
fn different_addresses_are_not_duplicates() {
    let urls = [
        "redis://10.0.0.1",
        "redis://10.0.0.1:6380",
        "redis://[fe80::1]",
        "redis://[fe80::1%25eth0]",
        "redis://[fe80::1%25ETH0]",
        "redis://a",
        "redis://a.b",
        "unix:/a",
        "unix:/A",
        "unix:/b/a",
        "redis+sentinel://a,b/s",
        "redis+sentinel://a,b/S",
        "redis+sentinel://a:1,c/s",
        "redis+cluster://e,f",
        "redis+cluster://e:2,f:2",
    ];
    assert!(Builder::new().nodes(urls).parse().is_ok());
}

#[test]
fn durations_are_bounded_at_both_ends() {
    type Set = fn(Builder, Duration) -> Builder;
    let ns = Duration::from_nanos(1);
    let settings: [(Set, &str, &str, Duration, Duration); 5] = [
        (Builder::ttl, "ttl", "10 ms to 24 h", ms(10), DAY),
        (Builder::node_timeout, "node_timeout", "1 ms to 60 s", ms(1), ms(60_000)),
        (Builder::connect_timeout, "connect_timeout", "1 ms to 60 s", ms(1), ms(60_000)),
        (Builder::recheck, "recheck", "10 ms to 1 h", ms(10), ms(3_600_000)),
        (Builder::counter_ttl, "counter_ttl", "1 min to 365 days", ms(60_000), DAY * 365),
    ];
    for (set, name, range, min, max) in settings {
        for value in [min, max] {
            assert!(set(builder(), value).parse().is_ok(), "{name} {value:?}");
        }
        for value in [Duration::ZERO, min - ns, max + ns, Duration::MAX] {
            let expected = format!("{name}: {value:?} is out of range ({range})");
            assert_eq!(error_message(set(builder(), value)), expected);
        }
    }
}

#[test]
fn counter_ttl_must_cover_the_restart_quarantine() {
    let with = |ttl| builder().ttl(HOUR).counter_ttl(ttl);
    let quarantine = HOUR + HOUR / 100 + ms(2);
    assert!(with(quarantine).parse().is_ok());
    assert_eq!(
        error_message(with(HOUR)),
        "counter_ttl: 3600s is shorter than the restart quarantine, 3636.002s"
    );
    assert!(error_message(with(quarantine).ttl_max(HOUR * 2)).starts_with("counter_ttl: "));
}

#[test]
fn spin_is_at_most_1_ms() {
    assert!(builder().spin(ms(1)).parse().is_ok());
    assert_eq!(error_message(builder().spin(ms(2))), "spin: 2ms is out of range (0 to 1 ms)");
}

#[test]
fn drift_must_be_less_than_the_ttl() {
    let with = |ppm, constant| builder().ttl(ms(100)).drift(Drift::new(ppm, constant));
    assert!(with(990_000, Duration::ZERO).parse().is_ok());
    assert!(with(0, ms(99)).parse().is_ok());
    assert_eq!(
        error_message(with(900_000, ms(10))),
        "drift: 900000 ppm plus 10ms uses up the whole ttl of 100ms"
    );
    for (ppm, constant) in [(1_000_000, Duration::ZERO), (0, ms(100)), (u32::MAX, Duration::MAX)] {
        assert!(error_message(with(ppm, constant)).starts_with("drift: "));
    }
    let longest = builder().ttl(DAY).drift(Drift::new(u32::MAX, Duration::MAX));
    assert!(error_message(longest).starts_with("drift: "));
}

#[test]
fn retry_delays_are_ordered_and_bounded() {
    let with = |min, max| builder().retry(RetryPolicy::jittered(min, max));
    for (min, max) in [(ms(0), ms(1)), (ms(7), ms(7)), (ms(0), HOUR)] {
        assert!(with(min, max).parse().is_ok());
    }
    for (min, max, expected) in [
        (ms(0), ms(0), "retry: the longest delay, 0ns, would retry without a pause"),
        (ms(2), ms(1), "retry: the shortest delay, 2ms, is longer than the longest, 1ms"),
        (ms(0), HOUR + ms(1), "retry: the longest delay, 3600.001s, is out of range (at most 1 h)"),
    ] {
        assert_eq!(error_message(with(min, max)), expected);
    }
    let from_zero = builder().retry(RetryPolicy::growing(ms(0), ms(1)));
    assert_eq!(error_message(from_zero), "retry: an exponential backoff must start above 0ns");
}

#[test]
fn key_prefix_is_at_most_1_kib() {
    assert!(builder().key_prefix(vec![b'a'; 1024]).parse().is_ok());
    assert_eq!(
        error_message(builder().key_prefix(vec![b'a'; 1025])),
        "key_prefix: the value is 1025 bytes long (at most 1024)"
    );
}

#[test]
fn client_name_must_be_printable_ascii() {
    for name in ["!", "~", &"a".repeat(64)] {
        assert!(builder().client_name(name).parse().is_ok(), "{name}");
    }
    for (name, expected) in [
        ("", r#"client_name: "" is empty"#),
        ("a b", r#"client_name: "a b" must be printable ASCII without spaces"#),
        ("a\r\n", r#"client_name: "a\r\n" must be printable ASCII without spaces"#),
        ("\x7f", r#"client_name: "\u{7f}" must be printable ASCII without spaces"#),
        ("é", r#"client_name: "é" must be printable ASCII without spaces"#),
        (&*"a".repeat(65), "client_name: the value is 65 bytes long (at most 64)"),
    ] {
        assert_eq!(error_message(builder().client_name(name)), expected);
    }
}

#[test]
fn node_timeout_is_a_twentieth_within_5_and_50_ms() {
    for (ttl, expected) in [
        (Duration::ZERO, ms(5)),
        (ms(10), ms(5)),
        (ms(100), ms(5)),
        (ms(101), Duration::from_micros(5050)),
        (ms(500), ms(25)),
        (ms(999), Duration::from_micros(49_950)),
        (ms(1000), ms(50)),
        (ms(1001), ms(50)),
        (DAY, ms(50)),
        (Duration::MAX, ms(50)),
    ] {
        assert_eq!(default_node_timeout(ttl), expected, "{ttl:?}");
    }
}

#[test]
fn debug_redacts_passwords() {
    let builder = builder().nodes(["redis://u:hunter2@a", "unix:/b?user=u&pass=hunter2"]);
    let config = builder.clone().parse().unwrap();
    let failed = builder.clone().node("redis://u:hunter2@a:0");
    for text in [
        format!("{builder:?}{builder:#?}"),
        format!("{config:?}{config:#?}"),
        format!("{failed:?}{failed:#?}"),
    ] {
        assert!(!text.contains("hunter2"), "{text}");
    }
}
