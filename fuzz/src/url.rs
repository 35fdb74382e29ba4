//! Fuzzes node URL parsing. Parsing must not panic, a node's name must parse back to the same node,
//! and neither a node nor an error may display a password.
//!
//! No connection is ever made, because every builder here also gets an invalid TTL.

use std::time::Duration;

use quorlock::{Builder, ConfigError, ConnectError, LocalLocker, NodeConfig};

use super::bytes::Bytes;

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    let choice = bytes.byte();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match choice % 4 {
        0 | 1 => assert_parsed_or_rejected(&text(bytes.0)),
        2 => {
            let scheme = bytes.pick(SCHEMES);
            let [user, before, after] = [(); 3].map(|()| text(bytes.field(0)));
            let rest = text(bytes.0);
            // Text after `unix:/` is a path, not a user name.
            if !(scheme.starts_with("unix:") && user.starts_with('/')) {
                assert_hidden(&format!("{scheme}{user}:{before}{SECRET}{after}@{rest}"));
            }
        }
        _ => {
            let path = text(bytes.field(0));
            let keys = bytes.pick(&["?", "?db=1&", "?user=u&", "&", "?x&", "?x=y&"]);
            assert_hidden(&format!("unix:/{path}{keys}pass={SECRET}{}", text(bytes.0)));
        }
    }
}

fn assert_parsed_or_rejected(url: &str) {
    match url.parse::<NodeConfig>() {
        Ok(node) => {
            let name = node.name();
            assert!(name.is_ascii() && !name.contains(char::is_whitespace), "{name:?}");
            let prefix = match name {
                _ if name.starts_with("unix:/") => "",
                _ if name.contains('/') => "redis+sentinel://",
                _ => "redis://",
            };
            let again: NodeConfig = format!("{prefix}{name}").parse().expect("a name is a URL");
            assert_eq!(again.name(), name);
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
            format!("{node:?} {node:#?} {} {builder:?}", node.name())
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
    if scheme.eq_ignore_ascii_case("unix") {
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
    path.to_ascii_lowercase().starts_with("unix:") && path.contains(SECRET)
}

/// Lowercases `text` and decodes its percent escapes, so that any spelling of the secret is found.
fn normalize(text: &str) -> String {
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

const SECRET: &str = "hunter2";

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
];
