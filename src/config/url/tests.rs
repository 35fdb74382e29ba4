//! Tests of the URLs that the parser accepts and of its error messages.

use std::time::Duration;

use proptest::prelude::*;

use super::{
    parameters::{BAD_DB, BAD_ESCAPE, BAD_PAIR},
    *,
};
use crate::config::{Credentials, Secret};

/// Parses `url` and returns its address, user, password and database.
fn parts(url: &str) -> (String, Option<String>, Option<String>, u32) {
    let node: NodeConfig = url.parse().expect(url);
    let text = |secret: &Option<Secret>| {
        secret.as_ref().map(|secret| secret.as_bytes().escape_ascii().to_string())
    };
    let Credentials { user, password } = &node.credentials;
    (format!("{:?}", node.address()), text(user), text(password), node.db)
}

fn tcp(host: &str, port: u16) -> String {
    let host = match host.parse() {
        Ok(ip) => Host::Ip(ip),
        Err(_) => Host::Name(host.into()),
    };
    format!("{:?}", Address::Tcp { host, port })
}

fn unix(path: &str) -> String {
    format!("{:?}", Address::Unix(path.into()))
}

#[test]
fn good_addresses() {
    let label = "a".repeat(63);
    let name = [&*label, &label, &label, &label[2..]].join(".");
    let path = format!("/{}", "a".repeat(106));
    for (url, address) in [
        ("redis://10.0.0.1", tcp("10.0.0.1", 6379)),
        ("redis://10.0.0.1.", tcp("10.0.0.1", 6379)),
        ("redis://10.0.0.1:1", tcp("10.0.0.1", 1)),
        ("redis://10.0.0.1:65535/", tcp("10.0.0.1", 65535)),
        ("redis://10.0.0.1:06379", tcp("10.0.0.1", 6379)),
        ("valkey://10.0.0.1", tcp("10.0.0.1", 6379)),
        ("Redis://Lock-1.Example.:6380", tcp("lock-1.example.", 6380)),
        ("redis://1.example", tcp("1.example", 6379)),
        ("redis://0xy", tcp("0xy", 6379)),
        ("redis://under_score", tcp("under_score", 6379)),
        (&format!("redis://{name}."), tcp(&format!("{name}."), 6379)),
        ("redis://[::1]", tcp("::1", 6379)),
        ("redis://[2001:DB8::1]:6380", tcp("2001:db8::1", 6380)),
        ("redis://[::ffff:10.0.0.1]", tcp("10.0.0.1", 6379)),
        ("redis://[fe80::1%25eth0]", tcp("fe80::1%eth0", 6379)),
        ("redis://[FE80:0::1%25Br-lan.2]:1", tcp("fe80::1%Br-lan.2", 1)),
        ("unix:/run/a.sock", unix("/run/a.sock")),
        ("unix:///run/a.sock", unix("/run/a.sock")),
        ("UNIX:////run//./a.sock/", unix("/run/a.sock")),
        ("unix:/run/../a.sock", unix("/run/../a.sock")),
        ("unix:/a%20%3fb@c:d", unix("/a ?b@c:d")),
        ("unix:/\u{e9}", unix("/\u{e9}")),
        ("unix:%2Fa?", unix("/a")),
        (&format!("unix:{path}"), unix(&path)),
        (&format!("unix:{path}/"), unix(&path)),
    ] {
        assert_eq!(parts(url), (address, None, None, 0), "{url}");
    }
}

#[test]
fn sentinel_urls() {
    for (url, address, db, written) in [
        ("redis+sentinel://a/svc", "a:26379/svc", 0, "redis+sentinel://a:26379/svc"),
        (
            "VALKEY+Sentinel://A,10.0.0.1:1,[::1]/My.svc_1/2",
            "a:26379,10.0.0.1:1,[::1]:26379/My.svc_1",
            2,
            "redis+sentinel://a:26379,10.0.0.1:1,[::1]:26379/My.svc_1?db=2",
        ),
        ("redis+sentinel://u:p,q@a/s/?db=3", "a:26379/s", 3, "redis+sentinel://a:26379/s?db=3"),
    ] {
        let node: NodeConfig = url.parse().expect(url);
        assert_eq!((&*node.address().to_string(), node.db), (address, db), "{url}");
        assert_eq!(node.to_string(), written);
    }
    let url = "redis+sentinel://u:p@a,b/s?sentinel_user=v&sentinel_pass=q&client_name=me";
    let sentinels = url.parse::<NodeConfig>().unwrap().sentinels();
    let text = |secret: &Option<Secret>| secret.as_ref().unwrap().as_bytes().to_vec();
    for (sentinel, name) in sentinels.iter().zip(["a:26379", "b:26379"]) {
        let Credentials { user, password } = &sentinel.credentials;
        assert_eq!((text(user), text(password)), (b"v".into(), b"q".into()));
        assert_eq!(sentinel.name(), name);
    }
    assert!("redis://a".parse::<NodeConfig>().unwrap().sentinels().is_empty());
}

#[test]
fn bad_sentinel_urls() {
    let many: Vec<_> = (0..16).map(|number| format!("a{number}")).collect();
    assert_rejected(&[
        ("redis+sentinel://a,b,c", BAD_SERVICE),
        ("redis+sentinel://a/", BAD_SERVICE),
        ("redis+sentinel://a/s%20", BAD_SERVICE),
        ("redis+sentinel:a/s", BAD_SCHEME),
        ("redis+sentinel:///s", NO_HOST),
        ("redis+sentinel://a,/s", NO_HOST),
        ("redis+sentinel://a:x,b/s", BAD_PORT),
        ("redis+sentinel://a,b:26379,B./s", DUPLICATE_SENTINEL),
        (&format!("redis+sentinel://{}/s", many.join(",")), BAD_SENTINELS),
        ("redis+sentinel://a/s/x", BAD_DB),
        ("redis+sentinel://a/s/1/2", BAD_DB),
        ("redis+sentinel://u:hunter2@a", BAD_SERVICE),
        ("redis+sentinel://u:hunter2", BAD_SERVICE),
        ("redis+sentinel://u:1,hunter2", BAD_SERVICE),
        ("redis+sentinel://a/s?sentinel_pass=hunter2&x", BAD_PAIR),
        ("redis+sentinel://a/s?sentinel_user=hunter2", NO_PASSWORD),
        ("redis://a?sentinel_pass=hunter2", "what begins with sentinel_ is for redis+sentinel://"),
    ]);
}

#[test]
fn cluster_urls() {
    for (url, name, written) in [
        ("redis+cluster://a", "cluster a:6379", "redis+cluster://a:6379"),
        (
            "VALKEY+Cluster://u:p,q@A,10.0.0.1:1,[::1]/2?client_name=me",
            "cluster a:6379",
            "redis+cluster://a:6379,10.0.0.1:1,[::1]:6379?db=2&client_name=me",
        ),
    ] {
        let node: NodeConfig = url.parse().expect(url);
        assert_eq!((node.name(), &*node.to_string()), (name, written), "{url}");
        assert!(node.fails_over() && node.master().is_none());
        let resolved = node.with_master(Address::from_reported("a", 6379).unwrap());
        assert_eq!((resolved.name(), resolved.master().as_deref()), (name, Some("a:6379")));
    }
    assert_rejected(&[
        ("redis+cluster:a", BAD_SCHEME),
        ("redis+cluster://", NO_HOST),
        ("redis+cluster://a,,b", NO_HOST),
        ("redis+cluster://a,A.:6379", DUPLICATE_SEED),
        ("redis+cluster://a/x", BAD_DB),
        ("redis+cluster://u:hunter2@a,b:x", BAD_PORT),
    ]);
}

#[test]
fn good_credentials_and_databases() {
    for (url, user, password, db) in [
        ("redis://u:p@a", Some("u"), Some("p"), 0),
        ("redis://:p@a/15", None, Some("p"), 15),
        ("redis://U:P@a:1/4294967295", Some("U"), Some("P"), u32::MAX),
        ("redis://a/007", None, None, 7),
        ("redis://u:p:q@r@[::1]/1", Some("u"), Some("p:q@r"), 1),
        ("redis://u%3a:%40%2F%00%ff@a", Some("u:"), Some("@/\\x00\\xff"), 0),
        ("redis://:a+b&c=d@a", None, Some("a+b&c=d"), 0),
        ("unix:/a?db=2&user=u&pass=p", Some("u"), Some("p"), 2),
        ("unix:///a?pass=p%26%3d=?+@", None, Some("p&==?+@"), 0),
        ("unix:/a?user=&pass=p", None, Some("p"), 0),
        ("unix:/a?db=3", None, None, 3),
    ] {
        let (_, found_user, found_password, found_db) = parts(url);
        let found = (found_user.as_deref(), found_password.as_deref(), found_db);
        assert_eq!(found, (user, password, db), "{url}");
    }
}

/// Asserts that each URL is rejected with the given reason, and that the error hides the password.
fn assert_rejected(table: &[(&str, &str)]) {
    for &(url, reason) in table {
        let error = url.parse::<NodeConfig>().expect_err(url);
        let text = format!("{error} {error:?} {error:#?}");
        assert!(!text.contains("hunter2"), "{text}");
        let ConfigError::BadUrl { reason: found, .. } = error else {
            panic!("{error:?}");
        };
        assert_eq!(found, reason, "{url}");
    }
}

#[test]
fn bad_schemes() {
    assert_rejected(&[
        ("", BAD_SCHEME),
        ("10.0.0.1", BAD_SCHEME),
        ("localhost:6379", BAD_SCHEME),
        ("/run/a.sock", BAD_SCHEME),
        ("http://a", BAD_SCHEME),
        ("://a", BAD_SCHEME),
        ("redis:a", BAD_SCHEME),
        ("redis:/a", BAD_SCHEME),
        ("redis+unix:///a", BAD_SCHEME),
        ("redis:hunter2@a", BAD_SCHEME),
        (":hunter2@a:1", BAD_SCHEME),
        ("u:hunter2@a", BAD_SCHEME),
        ("http://u:hunter2@a", BAD_SCHEME),
    ]);
}

#[test]
fn bad_hosts() {
    let label = "a".repeat(64);
    let name = ["aaaaaaa"; 32].join(".");
    assert_rejected(&[
        ("redis://", NO_HOST),
        ("redis://.", NO_HOST),
        ("redis://:6379", NO_HOST),
        ("redis:///0", NO_HOST),
        ("redis://u:hunter2@", NO_HOST),
        ("redis://u:hunter2@:1", NO_HOST),
        ("redis://127.1", BAD_IPV4),
        ("redis://2130706433", BAD_IPV4),
        ("redis://0x7f.1", BAD_IPV4),
        ("redis://0X7F000001", BAD_IPV4),
        ("redis://0x", BAD_IPV4),
        ("redis://127.0.0.01", BAD_IPV4),
        ("redis://127.0.0.0x1", BAD_IPV4),
        ("redis://127.0.0.256", BAD_IPV4),
        ("redis://127.0.0.0.1", BAD_IPV4),
        ("redis://a..b", BAD_HOST),
        ("redis://.a", BAD_HOST),
        ("redis://a..", BAD_HOST),
        ("redis://127..1", BAD_HOST),
        ("redis://\u{fc}", BAD_HOST),
        ("redis://a%20b", BAD_HOST),
        ("redis://a,b", BAD_HOST),
        ("redis://a:1,redis://b:1", MULTIPLE_URLS),
        ("redis://a]", BAD_HOST),
        (&format!("redis://{label}"), BAD_HOST),
        (&format!("redis://{name}"), BAD_HOST),
        ("redis://a&pass=hunter2", BAD_HOST),
    ]);
}

#[test]
fn bad_ipv6_hosts() {
    assert_rejected(&[
        ("redis://::1", NO_BRACKETS),
        ("redis://2001:db8::1", NO_BRACKETS),
        ("redis://::1:6379", NO_BRACKETS),
        ("redis://[::1", BAD_BRACKETS),
        ("redis://[::1]6379", BAD_BRACKETS),
        ("redis://[]", BAD_IPV6),
        ("redis://[10.0.0.1]", BAD_IPV6),
        ("redis://[a]", BAD_IPV6),
        ("redis://[::1::]", BAD_IPV6),
        ("redis://[fe80::1%eth0]", BAD_ZONE),
        ("redis://[fe80::1%25]", BAD_ZONE),
        ("redis://[fe80::1%25a%25]", BAD_ZONE),
        ("redis://[fe80::1%25aaaaaaaaaaaaaaaa]", BAD_ZONE),
        ("redis://[::1%25lo]", BAD_ZONE),
        ("redis://[::ffff:10.0.0.1%25lo]", BAD_ZONE),
    ]);
}

#[test]
fn bad_ports_and_databases() {
    assert_rejected(&[
        ("redis://a:", BAD_PORT),
        ("redis://a:0", BAD_PORT),
        ("redis://a:65536", BAD_PORT),
        ("redis://a:+1", BAD_PORT),
        ("redis://a:-1", BAD_PORT),
        ("redis://a:http", BAD_PORT),
        ("redis://u:hunter2", BAD_PORT),
        ("redis://[::1]:x", BAD_PORT),
        ("redis://a/b", BAD_DB),
        ("redis://a/-1", BAD_DB),
        ("redis://a/+1", BAD_DB),
        ("redis://a/0/", BAD_DB),
        ("redis://a//", BAD_DB),
        ("redis://a/4294967296", BAD_DB),
        ("unix:/a?db=", BAD_DB),
        ("unix:/a?db=x", BAD_DB),
    ]);
}

#[test]
fn bad_user_info() {
    assert_rejected(&[
        ("redis://@a", NO_PASSWORD),
        ("redis://hunter2@a", NO_PASSWORD),
        ("redis://u:@a", NO_PASSWORD),
        ("redis://:@a", NO_PASSWORD),
        ("unix:/a?user=u", NO_PASSWORD),
        ("unix:/a?pass=", NO_PASSWORD),
        ("redis://u:hunter2/x@a", BAD_USER_INFO),
        ("redis://u:x/hunter2@a", BAD_USER_INFO),
        ("redis://u:x?hunter2@a", BAD_USER_INFO),
        ("redis://u:hunter2?x@a", BAD_USER_INFO),
    ]);
}

#[test]
fn bad_characters() {
    assert_rejected(&[
        ("redis://u:hunter2%@a", BAD_ESCAPE),
        ("redis://u:hunter2%4@a", BAD_ESCAPE),
        ("redis://u%zz:hunter2@a", BAD_ESCAPE),
        ("redis://u:%\u{e9}hunter2@a", BAD_ESCAPE),
        ("unix:/a%+1", BAD_ESCAPE),
        ("unix:/a?pass=hunter2%f", BAD_ESCAPE),
        ("redis://u:hunter2#x@a", BAD_HASH),
        ("redis://u:x#hunter2@a", BAD_HASH),
        ("redis://u:hunter2 @a", BAD_BLANK),
        ("redis://u:hunter2@a\n", BAD_BLANK),
        (" redis://u:hunter2@a", BAD_BLANK),
        ("redis://a\0", BAD_BLANK),
        ("redis://a\u{a0}", BAD_BLANK),
        ("unix:/a\tb", BAD_BLANK),
    ]);
}

#[test]
fn every_parameter() {
    let url =
        "redis://a?client_name=me%20&connect_timeout=2s&node_timeout=200ms&db=3&user=u&pass=p";
    let node: NodeConfig = url.parse().unwrap();
    assert_eq!(node.client_name.as_deref(), Some("me "));
    assert_eq!(node.connect_timeout, Some(Duration::from_secs(2)));
    assert_eq!(node.node_timeout, Some(Duration::from_millis(200)));
    assert_eq!(parts(url), (tcp("a", 6379), Some("u".into()), Some("p".into()), 3));
}

#[test]
fn bad_parameters() {
    assert_rejected(&[
        ("unix:/a?pass=x&hunter2", BAD_PAIR),
        ("unix:/a?db=1&", BAD_PAIR),
        ("redis://a?client=me", "unknown parameter; the nearest that there is is client_name"),
        ("redis://a/1?passwd=hunter2", "unknown parameter; the nearest that there is is pass"),
        ("unix:/a?p%61ss=hunter2", "unknown parameter; the nearest that there is is pass"),
        ("unix:/a?DB=1", "unknown parameter; the nearest that there is is db"),
        ("unix:/a?pass=hunter2&pass=hunter2", "pass is given twice"),
        ("redis://:hunter2@a?pass=hunter2", "pass is given twice"),
        ("redis://a/1?db=1", "db is given twice"),
        ("redis://a?node_timeout=5", "the unit of a duration is missing: write 10s, or 10ms"),
    ]);
}

#[test]
fn bad_paths() {
    let path = format!("unix:/{}", "a".repeat(107));
    assert_rejected(&[
        ("unix:", BAD_PATH_RELATIVE),
        ("unix://", BAD_PATH_RELATIVE),
        ("unix:a", BAD_PATH_RELATIVE),
        ("unix:./a", BAD_PATH_RELATIVE),
        ("unix://a/b", BAD_PATH_RELATIVE),
        ("unix://u:hunter2@/a", BAD_PATH_RELATIVE),
        ("unix:u:hunter2@/a", BAD_PATH_RELATIVE),
        ("unix:?pass=hunter2", BAD_PATH_RELATIVE),
        ("unix:/", BAD_PATH_DIRECTORY),
        ("unix:///", BAD_PATH_DIRECTORY),
        ("unix:/a/..", BAD_PATH_DIRECTORY),
        ("unix:/a%00", BAD_PATH_NUL),
        (&path, BAD_PATH_LENGTH),
    ]);
}

proptest! {
    #[test]
    fn percent_encoding_preserves_any_password(password in prop::collection::vec(any::<u8>(), 1..20)) {
        let escaped: String = password.iter().map(|byte| format!("%{byte:02x}")).collect();
        let expected = Some(password.escape_ascii().to_string());
        prop_assert_eq!(&parts(&format!("redis://:{escaped}@a")).2, &expected);
        prop_assert_eq!(&parts(&format!("unix:/a?pass={escaped}")).2, &expected);
    }
}
