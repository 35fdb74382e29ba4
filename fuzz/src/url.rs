//! Fuzzes node URL parsing. Parsing must not panic, a node's name and URL must parse back to the
//! same node, a URL that requests TLS must not yield plain text, and neither a node nor an error may
//! display a password.
//!
//! No connection is ever made, because every builder here also gets an invalid TTL.

use std::time::Duration;

use quorlock::{Builder, ConfigError, ConnectError, LocalLocker, NodeConfig};

use super::bytes::Bytes;

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    let choice = bytes.byte();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match choice % 6 {
        0 | 1 => assert_parsed_or_rejected(&text(bytes.0)),
        2 => {
            let scheme = bytes.pick(SCHEMES);
            let [user, before, after] = [(); 3].map(|()| text(bytes.field(0)));
            let rest = text(bytes.0);
            // Text after `unix:/` is a path, not a user name.
            if !(scheme.contains("unix:") && user.starts_with('/')) {
                assert_hidden(&format!("{scheme}{user}:{before}{SECRET}{after}@{rest}"));
            }
        }
        3 => {
            let path = text(bytes.field(0));
            let keys = bytes.pick(&["?", "?db=1&", "?user=u&", "&", "?x&", "?x=y&"]);
            assert_hidden(&format!("unix:/{path}{keys}pass={SECRET}{}", text(bytes.0)));
        }
        4 => {
            let (start, option) = (bytes.pick(STARTS), bytes.pick(PASSWORD_OPTIONS));
            let [before, inside] = [(); 2].map(|()| text(bytes.field(0)));
            // In a socket path, or in the value of another parameter, the option is ordinary text.
            if !before.contains(['?', '&']) || option.starts_with('&') {
                // After `&` or `?` another parameter starts, and after `@` the host.
                let inside = inside.replace(['&', '?', '@'], "");
                assert_hidden(&format!("{start}{before}{option}{inside}{SECRET}{}", text(bytes.0)));
            }
        }
        _ => {
            let mut url = String::from(bytes.pick(STARTS));
            let mut separator = '?';
            while !bytes.is_empty() {
                let (name, value) = (bytes.pick(NAMES), bytes.pick(VALUES));
                url += &format!("{}{name}={value}", std::mem::replace(&mut separator, '&'));
            }
            assert_parsed_or_rejected(&url);
        }
    }
}

/// Returns `true` if a rough parse of `url` finds any sign that its author expects TLS.
fn requests_tls(url: &str) -> bool {
    let url = url.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
    let (scheme, _) = url.split_once(':').unwrap_or_default();
    let (_, query) = url.split_once('?').unwrap_or_default();
    let is_request = |(name, value): (&str, &str)| match &*name.replace(['-', '_'], "") {
        "ssl" | "tls" => !["0", "false", "no", "off"].contains(&value),
        "ca" | "cert" | "key" | "pin" | "servername" | "sni" => true,
        name => name.starts_with("ssl") || name.starts_with("tls"),
    };
    ["rediss", "valkeys", "ssl", "tls"].iter().any(|sign| scheme.contains(sign))
        || query.split('&').filter_map(|pair| pair.split_once('=')).any(is_request)
        || [";ssl=true", "?ssl=true", ",ssl=true"].iter().any(|it| query.contains(it))
}

/// Asserts that the URL that `node` displays parses to a node that displays the same URL.
pub fn assert_round_trip(node: &NodeConfig) {
    let shown = node.to_string();
    let again: NodeConfig = shown.parse().expect("a node displays a valid URL");
    assert_eq!((again.to_string(), again.name()), (shown, node.name()));
}

fn assert_parsed_or_rejected(url: &str) {
    match url.parse::<NodeConfig>() {
        Ok(node) => {
            assert_round_trip(&node);
            assert_eq!(node.to_string().starts_with("rediss"), requests_tls(url), "{node}");
            let name = node.name();
            let (is_cluster, name) =
                name.strip_prefix("cluster ").map_or((false, name), |it| (true, it));
            assert!(name.is_ascii() && !name.contains(char::is_whitespace), "{name:?}");
            let prefix = match name {
                _ if is_cluster => "redis+cluster://",
                _ if name.starts_with("unix:/") => "",
                _ if name.contains('/') => "redis+sentinel://",
                _ => "redis://",
            };
            let again: NodeConfig = format!("{prefix}{name}").parse().expect("a name is a URL");
            assert_eq!(again.name(), node.name());
            let twice = Builder::new().nodes([url, &format!("{prefix}{name}")]);
            assert!(
                matches!(config_error(twice), ConfigError::DuplicateNode(_)),
                "{name}: two votes"
            );
        }
        Err(error) => assert_eq!(config_error(Builder::new().node(url)), error),
    }
    if is_password(url) {
        assert_hidden(url);
    }
}

/// Asserts that [`SECRET`], which `url` has in the position of a password, is never displayed.
fn assert_hidden(url: &str) {
    if normalize(url).matches(SECRET).count() != 1 {
        return; // The secret also occurs elsewhere, where it may be displayed.
    }
    let shown = match url.parse::<NodeConfig>() {
        Ok(_) if is_path(url) => return,
        Ok(node) => {
            let builder = Builder::new().node(url);
            format!("{node} {node:?} {node:#?} {} {builder:?}", node.name())
        }
        Err(error) => {
            let config_error = config_error(Builder::new().node(url));
            format!("{error} {error:?} {error:#?} {config_error}")
        }
    };
    assert!(!normalize(&shown).contains(SECRET), "{shown}");
}

/// Returns `true` if a rough parse of `url` finds the secret in its password.
fn is_password(url: &str) -> bool {
    let (scheme, rest) = url.split_once(':').unwrap_or(("", url));
    if is_socket(scheme) {
        let pairs = rest.split(['?', '&']).skip(1);
        return pairs
            .filter_map(|pair| pair.strip_prefix("pass="))
            .any(|pass| pass.contains(SECRET));
    }
    let user_info = rest.rsplit_once('@').map(|(user_info, _)| user_info);
    let password = user_info.and_then(|user_info| user_info.split_once(':'));
    rest.starts_with("//") && password.is_some_and(|(_, password)| password.contains(SECRET))
}

/// Returns `true` if the secret is part of a Unix socket path, which may be displayed.
fn is_path(url: &str) -> bool {
    let (path, _) = url.split_once('?').unwrap_or((url, ""));
    let (scheme, path) = path.split_once(':').unwrap_or_default();
    // Only `//` can introduce user info. Without it, even a percent-encoded `/` starts the path.
    let Some(path) = path.strip_prefix("//") else {
        return is_socket(scheme) && normalize(path).contains(SECRET);
    };
    let (head, tail) = path.split_once('/').unwrap_or((path, ""));
    let is_encoded_path = head.starts_with('%') && !(head.ends_with('@') && path.contains('/'));
    is_socket(scheme) && (is_encoded_path || normalize(tail).contains(SECRET))
}

fn is_socket(scheme: &str) -> bool {
    let scheme = scheme.to_ascii_lowercase();
    scheme.ends_with("unix") || scheme.ends_with("socket")
}

/// Lowercases `text` and decodes its percent escapes, so that any spelling of the secret is found.
pub fn normalize(text: &str) -> String {
    let mut normalize = Vec::new();
    let mut rest = Bytes(text.as_bytes());
    while !rest.is_empty() {
        let byte = rest.byte();
        let escape = rest.0.get(..2).and_then(|digits| std::str::from_utf8(digits).ok());
        let escaped = escape.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match escaped.filter(|_| byte == b'%') {
            Some(escaped) => {
                rest.take(2);
                normalize.push(escaped.to_ascii_lowercase());
            }
            None => normalize.push(byte.to_ascii_lowercase()),
        }
    }
    String::from_utf8_lossy(&normalize).into_owned()
}

/// Returns the builder's first configuration error. A zero TTL, which is checked last, guarantees
/// that there is one.
fn config_error(builder: Builder) -> ConfigError {
    let builder = builder.ttl(Duration::ZERO);
    let error: Result<LocalLocker, _> = builder.connect_local();
    match error.expect_err("a ttl of zero is refused") {
        ConnectError::Config(error) => error,
        error => panic!("it went on to connect: {error}"),
    }
}

pub const SECRET: &str = "hunter2";

const SCHEMES: &[&str] = &[
    "redis://",
    "valkey://",
    "rediss://",
    "redis:",
    "redis:/",
    "unix:",
    "unix://",
    "http://",
    "Redis://",
    "",
    "redis+sentinel://",
    "redis+cluster://",
    "redis+unix://",
    "redis-sentinel://",
    "\"redis://",
];

/// Connection strings up to the point where options follow.
const STARTS: &[&str] = &[
    "redis://a",
    "rediss://a:1/2",
    "redis+ssl://a",
    "valkeys+cluster://a,b",
    "redis+sentinel://a,b/s",
    "redis+unix:///a",
    "a:1",
];

const PASSWORD_OPTIONS: &[&str] = &[
    "?password=",
    "&password=",
    "&Password=",
    "&sentinel_password=",
    ",password=",
    ";password=",
    " password=",
];

const NAMES: &[&str] = &[
    "ssl",
    "TLS",
    "ssl_cert_reqs",
    "ssl_check_hostname",
    "skip_verify",
    "ssl_ca_certs",
    "ca",
    "pin",
    "sni",
    "protocol",
    "password",
    "password_file",
    "username",
    "db",
    "clientName",
    "node_timeout",
];

const VALUES: &[&str] = &[
    "true",
    "False",
    "0",
    "3",
    "",
    "required",
    "none",
    "1m%2030s",
    "1.5us",
    "%26%3F%22",
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
];
