//! Tests of the URLs that the parser accepts and of its error messages.

use std::time::Duration;

use proptest::prelude::*;

use super::{escape::BAD_ESCAPE, names::UNKNOWN, parameters::*, scheme::*, *};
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

/// Covers fault T17.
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
        ("redis://a?sentinel_pass=hunter2", NO_SENTINELS),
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
        (&format!("redis+cluster://{}", ["a"; 1001].join(",")), BAD_SEEDS),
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
        ("localhost", BAD_SCHEME),
        ("10.0.0.1", "the scheme is missing; use redis://10.0.0.1, or rediss://10.0.0.1 for TLS"),
        ("::1", "the scheme is missing; use redis://[::1], or rediss://[::1] for TLS"),
        ("a:6380", "the scheme is missing; use redis://a:6380, or rediss://a:6380 for TLS"),
        ("/run/a.sock", BARE_PATH),
        ("a:6380,password=hunter2,ssl=True", OPTION_LIST),
        ("redis-sentinel://hunter2@a,b/0#svc", FOREIGN_SENTINEL),
        ("tls://a", FOREIGN_TLS),
        ("redis-cli -h a -a hunter2", BAD_SCHEME),
        ("REDIS_URL=redis://a?password=hunter2", BAD_SCHEME),
        ("'redis://:hunter2@a", BAD_SCHEME),
        ("rediss+unix:///a", BAD_SCHEME),
        ("http://a", BAD_SCHEME),
        ("://a", BAD_SCHEME),
        ("redis:a", BAD_SCHEME),
        ("redis:/a", BAD_SCHEME),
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
        ("redis://a,b", MULTIPLE_HOSTS),
        ("redis://a:1;b:1", MULTIPLE_HOSTS),
        ("redis://a:1;redis://b:1", MULTIPLE_URLS),
        ("redis://a redis://:hunter2@b", MULTIPLE_URLS),
        ("redis://a:1,password=hunter2", OPTIONS_IN_HOST),
        ("redis://a:1,redis://b:1", MULTIPLE_URLS),
        ("redis://a]", BAD_HOST),
        (&format!("redis://{label}"), BAD_HOST),
        (&format!("redis://{name}"), BAD_HOST),
        ("redis://a&pass=hunter2", OPTIONS_IN_HOST),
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
        ("redis://a:6379:hunter2", BAD_PORT),
        ("redis://u:hunter2", BAD_PORT),
        ("redis://[::1]:x", BAD_PORT),
        ("redis://a/b", BAD_DB),
        ("redis://a/-1", BAD_DB),
        ("redis://a/+1", BAD_DB),
        ("redis://a/0/1", BAD_DB),
        ("redis://a//1", BAD_DB),
        ("redis://a/4294967296", BAD_DB),
        ("unix:/a?db=", BAD_DB),
        ("unix:/a?db=x", BAD_DB),
    ]);
}

/// Templates such as `redis://:${PASSWORD}@host` produce these URLs if the server has no password.
#[test]
fn empty_password_is_no_password() {
    for url in [
        "redis://:@a/0",
        "redis://@a",
        "redis://default:@a",
        "valkey://:@[::1]:1",
        "redis://a?password=",
        "redis://a?username=&password=",
        "redis+cluster://:@a,b",
        "redis+sentinel://:@a,b/s?sentinel_pass=",
        "redis+sentinel://a/s?sentinel_user=default&sentinel_pass=",
        "unix://:@/a",
        "unix:/a?pass=",
        #[cfg(feature = "tls")]
        "rediss://:@a",
    ] {
        let nodes = NodeConfig::parse_list(url).expect(url);
        assert!(!nodes[0].has_login(), "{url}");
        assert!(nodes[0].sentinels().iter().all(|sentinel| !sentinel.has_login()), "{url}");
    }
    for url in ["redis://u:@a?pass=p", "redis://u:p@a?pass="] {
        assert_eq!(parts(url), (tcp("a", 6379), Some("u".into()), Some("p".into()), 0));
    }
    assert_eq!(parts("redis://u:@a?password_file=/p").1.as_deref(), Some("u"));
    assert_rejected(&[
        ("redis://default@a", NO_PASSWORD),
        ("redis://a?sentinel_pass=", NO_SENTINELS),
    ]);
}

#[test]
fn bad_user_info() {
    assert_rejected(&[
        ("redis://hunter2@a", NO_PASSWORD),
        ("redis://u:@a", NO_PASSWORD),
        ("unix:/a?user=u", NO_PASSWORD),
        ("unix:/a?user=u&pass=", NO_PASSWORD),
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
        ("redis://u:hunter2\n@a", BAD_BLANK),
        ("redis://a\0", BAD_BLANK),
        ("redis://a\u{a0}b", BAD_BLANK),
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
        ("redis://a?client=me", "unknown parameter; did you mean client_name?"),
        ("redis://a/1?passwd=hunter2", "unknown parameter; did you mean pass?"),
        ("redis://a?databse=1", "unknown parameter; did you mean db?"),
        ("redis://a?fencing=true", UNKNOWN),
        ("redis://a?x=1", UNKNOWN),
        ("redis://a?startup_quarantine=false?db=1", BAD_QUARANTINE),
        ("unix:/a?pass=x&hunter2=y", UNKNOWN),
        ("unix:/a?pass=hunter2&pass=hunter2", "pass is set twice; remove one of the values"),
        ("redis://:hunter2@a?password=hunter2", "pass is set twice; remove one of the values"),
        ("redis://a/1?db=1", "db is set twice; remove one of the values"),
        ("redis://a?node_timeout=5", "a duration in a URL needs a unit, as in 500ms or 5s"),
        ("redis://a?password=hunter2&protocol=4", BAD_PROTOCOL),
        ("redis://a?password=x@hunter2", BAD_USER_INFO),
        (
            "redis://a?socket_timeout=5",
            "unsupported parameter; use node_timeout with a unit, as in node_timeout=200ms",
        ),
    ]);
}

/// Asserts that the URLs in each pair describe the same node, including its credentials.
fn assert_equivalent(table: &[(&str, &str)]) {
    let secrets = |url: &str| {
        let sentinels = url.parse::<NodeConfig>().expect(url).sentinel_credentials;
        (parts(url), [sentinels.user, sentinels.password].map(|it| Some(it?.as_bytes().to_vec())))
    };
    let shown = |url: &str| url.parse::<NodeConfig>().expect(url).to_string();
    for (foreign, own) in table {
        assert_eq!((shown(foreign), secrets(foreign)), (shown(own), secrets(own)), "{foreign}");
    }
}

#[test]
fn harmless_endings_are_ignored() {
    for url in ["redis://u:p@a:1/2", "rediss://a", "redis+sentinel://a/s", "redis+cluster://a,b"] {
        for ending in [
            "/",
            "?",
            "/?&",
            "?family=0",
            "/?family=6&",
            "?decode_responses=True&health_check_interval=30",
            "?maxRetriesPerRequest=null&enableReadyCheck=false&lazyConnect=true",
            "?pool_size=10&max_retries=3&abortConnect=false",
        ] {
            assert_equivalent(&[(&format!("{url}{ending}"), url)]);
        }
    }
    // The value must not hide a parameter that matters.
    assert!("redis://a?family=0?ssl=true".parse::<NodeConfig>().is_err());
    assert!("redis://a?family=0;db=2".parse::<NodeConfig>().is_err());
}

#[test]
fn urls_of_other_clients() {
    assert_equivalent(&[
        ("\"redis://:p@a\"", "redis://:p@a"),
        (" 'redis://a?pass=p'\r\n", "redis://:p@a"),
        ("redis://a?password=p", "redis://:p@a"),
        ("redis://u@a?password=p", "redis://u:p@a"),
        ("redis://:p@a?username=u&database=2&", "redis://u:p@a/2"),
        ("redis://a?clientName=me&DB=1", "redis://a/1?client_name=me"),
        ("redis://a?protocol=3&ssl=false", "redis://a"),
        ("redis://a/?protocol=resp2", "redis://a"),
        ("redis://a?connect_timeout=1m%2030s", "redis://a?connect_timeout=90s"),
        ("redis+unix:///a?db=1", "unix:/a?db=1"),
        ("valkey+unix:/a", "unix:/a"),
        ("redis+socket:///a?virtual_host=1", "unix:/a?db=1"),
        ("unix://u:p@/a", "unix:/a?user=u&pass=p"),
        (
            "redis+sentinel://a/s?sentinelUsername=u&sentinel_password=p",
            "redis+sentinel://a/s?sentinel_user=u&sentinel_pass=p",
        ),
    ]);
}

#[test]
#[cfg(feature = "tls")]
fn tls_urls_of_other_clients() {
    assert_equivalent(&[
        ("redis://a?ssl=True", "rediss://a"),
        ("rediss://a?tls=1", "rediss://a"),
        ("redis+ssl://a", "rediss://a"),
        ("redis+cluster://a,b?ssl=true", "rediss+cluster://a,b"),
        ("redis+sentinel://a/s?ssl=true", "rediss+sentinel://a/s"),
        ("redis://a?ssl_ca_certs=/ca&ssl=true", "rediss://a?ca=/ca"),
        ("rediss://a?ssl_certfile=c&tls-key=k&sni=n", "rediss://a?cert=c&key=k&server_name=n"),
        ("rediss://a?ssl_cert_reqs=required&ssl_check_hostname=true", "rediss://a"),
        ("rediss://a/0?ssl_cert_reqs=CERT_REQUIRED&skip_verify=false", "rediss://a"),
    ]);
    assert_rejected(&[
        ("rediss://a?ssl=false", SSL_CONFLICT),
        ("redis://a?ssl=true&tls=false", "ssl is set twice; remove one of the values"),
        ("rediss://a?ca=a&cacert=b", "ca is set twice; remove one of the values"),
        ("rediss://a?ssl_cert_reqs=none", ALWAYS_VERIFIED),
        ("rediss://a?ssl_cert_reqs=optional", ALWAYS_VERIFIED),
        ("rediss://a?ssl_check_hostname=false", ALWAYS_VERIFIED),
        ("rediss://a?skip_verify=true", ALWAYS_VERIFIED),
        ("rediss://:hunter2@a/#insecure", ALWAYS_VERIFIED),
    ]);
    assert!("rediss://a?ca=".parse::<NodeConfig>().is_err());
}

#[test]
fn a_request_for_tls_never_yields_plain_text() {
    assert_rejected(&[
        ("redis://a?ssl=", BAD_SSL),
        ("redis://a?ssl=required", BAD_SSL),
        ("redis://a?ssl", BAD_PAIR),
        ("redis://a?ssl_cert_reqs=required", TLS_ONLY),
        ("redis://a?ssl=false&ca=/ca", TLS_ONLY),
        ("redis://a?pin=00", TLS_ONLY),
        ("unix:/a?ssl=true", UNIX_TLS),
    ]);
    let node = "redis://a?ssl=true".parse::<NodeConfig>();
    assert_eq!(node.ok().map(|node| node.tls.is_some()), cfg!(feature = "tls").then_some(true));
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
        ("unix://u:hunter2@a", BAD_PATH_RELATIVE),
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
