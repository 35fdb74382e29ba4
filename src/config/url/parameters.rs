//! The query parameters of node URLs, and percent-encoding.

use std::{borrow::Cow, ffi::OsString, os::unix::ffi::OsStringExt, path::PathBuf, str::FromStr};

use crate::config::{address::Address, duration, node::NodeConfig};

/// The name and setter of every supported parameter.
const PARAMETERS: [(&str, Setter); 14] = [
    ("ca", |node, value| tls(node, "ca", value)),
    ("cert", |node, value| tls(node, "cert", value)),
    ("client_name", |node, value| Ok(node.client_name(text(value)?))),
    ("connect_timeout", |node, value| Ok(node.connect_timeout(duration::parse(value)?))),
    ("db", |node, value| Ok(node.db(parse_digits(value).ok_or(BAD_DB)?))),
    ("key", |node, value| tls(node, "key", value)),
    ("node_timeout", |node, value| Ok(node.node_timeout(duration::parse(value)?))),
    ("pass", |node, value| Ok(node.password(password(value)?))),
    ("password_file", |node, value| Ok(node.password_file(path(value)?))),
    (
        "sentinel_pass",
        |node, value| Ok(require_sentinel(node)?.sentinel_password(password(value)?)),
    ),
    ("sentinel_password_file", |node, value| {
        Ok(require_sentinel(node)?.sentinel_password_file(path(value)?))
    }),
    ("sentinel_user", |node, value| {
        Ok(require_sentinel(node)?.sentinel_user(percent_decoded(value)?))
    }),
    ("server_name", |node, value| tls(node, "server_name", value)),
    ("user", |node, value| Ok(node.user(percent_decoded(value)?))),
];

/// A function that parses a percent-encoded parameter value and applies it to a node.
type Setter = fn(NodeConfig, &str) -> Result<NodeConfig, &'static str>;

/// The reason why a URL is invalid.
pub(super) type Reason = Cow<'static, str>;

/// A node under construction, with the names of the parameters applied so far.
pub(super) struct Parameters {
    node: NodeConfig,
    seen: Vec<&'static str>,
}

impl Parameters {
    pub(super) fn new(node: NodeConfig) -> Self {
        Self { node, seen: Vec::new() }
    }

    /// Applies one URL parameter to the node. The value may come from the URL's query, user info or
    /// path. Rejects unknown and repeated parameters.
    pub(super) fn set(mut self, name: &str, value: &str) -> Result<Self, Reason> {
        let Some((name, set)) = PARAMETERS.iter().find(|(known, _)| *known == name) else {
            if let Some(reason) = tls_parameter_hint(name) {
                return Err(reason.into());
            }
            // Do not echo the unknown name, because it may be part of a password.
            let nearest = nearest(name, PARAMETERS.map(|(name, _)| name)).unwrap_or_default();
            return Err(format!("unknown parameter; the nearest that there is is {nearest}").into());
        };
        if self.seen.contains(name) {
            return Err(format!("{name} is given twice").into());
        }
        self.seen.push(name);
        self.node = set(self.node, value)?;
        Ok(self)
    }

    /// Applies all parameters in `query`, which may be empty, and returns the finished node.
    pub(super) fn parse_query(mut self, query: &str) -> Result<NodeConfig, Reason> {
        for pair in query.split('&').filter(|_| !query.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(BAD_PAIR)?;
            self = self.set(name, value)?;
        }
        let Self { node, .. } = self;
        // Authentication needs a password, so a user alone is an error.
        if node.credentials.lacks_password(node.password_file.as_deref())
            || node.sentinel_credentials.lacks_password(node.sentinel_password_file.as_deref())
        {
            return Err(NO_PASSWORD.into());
        }
        Ok(node)
    }
}

/// Returns `node` if it is a Sentinel service, or else an error.
fn require_sentinel(node: NodeConfig) -> Result<NodeConfig, &'static str> {
    if let Address::Service(_) = node.address() { Ok(node) } else { Err(NO_SENTINELS) }
}

fn tls(mut node: NodeConfig, name: &str, value: &str) -> Result<NodeConfig, &'static str> {
    node.tls.as_mut().ok_or(TLS_ONLY)?.set(name, percent_decoded(value)?)?;
    Ok(node)
}

/// Returns an error message that suggests the supported parameter, if `name` is a TLS parameter
/// from the URLs of another Redis client.
fn tls_parameter_hint(name: &str) -> Option<&'static str> {
    Some(match &*name.to_ascii_lowercase().replace('-', "_") {
        "ssl_ca_certs" | "ssl_ca_path" | "sslrootcert" | "tls_ca" | "cacert" | "ca_cert" => {
            "unknown parameter; the file with the authorities is called ca"
        }
        "ssl_certfile" | "sslcert" | "tls_cert" => {
            "unknown parameter; the file with our certificate is called cert"
        }
        "ssl_keyfile" | "sslkey" | "tls_key" => {
            "unknown parameter; the file with our certificate's key is called key"
        }
        "sni" | "servername" => "unknown parameter; the name to expect is called server_name",
        "ssl_cert_reqs" | "ssl_check_hostname" | "insecure" => {
            "certificates are always checked; ca says whom to trust, and server_name what to expect"
        }
        _ => return None,
    })
}

fn text(value: &str) -> Result<String, &'static str> {
    String::from_utf8(percent_decoded(value)?).map_err(|_| BAD_TEXT)
}

fn path(value: &str) -> Result<PathBuf, &'static str> {
    Ok(OsString::from_vec(percent_decoded(value)?).into())
}

/// Decodes a password. Rejects an empty one, which usually comes from an unset variable.
fn password(value: &str) -> Result<Vec<u8>, &'static str> {
    if value.is_empty() { Err(NO_PASSWORD) } else { percent_decoded(value) }
}

pub(super) fn percent_decoded(text: &str) -> Result<Vec<u8>, &'static str> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            decoded.push(byte);
            continue;
        }
        match (bytes.next().and_then(hex_digit), bytes.next().and_then(hex_digit)) {
            (Some(high), Some(low)) => decoded.push(high << 4 | low),
            _ => return Err(BAD_ESCAPE),
        }
    }
    Ok(decoded)
}

/// Percent-encodes `bytes`. This is the inverse of [`percent_decoded`].
pub(super) fn escaped(bytes: &[u8]) -> String {
    let escape = |&byte: &u8| match byte {
        b'-' | b'.' | b'/' | b'_' | b'~' => char::from(byte).into(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    };
    bytes.iter().map(escape).collect()
}

fn hex_digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

/// Parses a decimal number. Unlike `str::parse`, this rejects a leading `+`.
pub(super) fn parse_digits<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| is_digits(text))
}

pub(super) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) const BAD_DB: &str = "the database is not a number";
pub(super) const BAD_ESCAPE: &str =
    "% must be followed by two hexadecimal digits; write %25 for a percent sign";
pub(super) const BAD_PAIR: &str = "a parameter is written as in ?db=2&client_name=me";
const BAD_TEXT: &str = "a name is not UTF-8";
const NO_SENTINELS: &str = "what begins with sentinel_ is for redis+sentinel://";
const TLS_ONLY: &str = "ca, cert, key and server_name are for TLS: rediss://";
pub(super) const NO_PASSWORD: &str =
    "the password is missing or empty; one without a user is written as :pass@host or ?pass=pass";

/// Returns the best suggestion for a misspelled `name`. Prefers the `known` names that start with
/// `name`, and then the name with the smallest edit distance.
fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = &*name.to_ascii_lowercase();
    known.into_iter().min_by_key(|known| (!known.starts_with(name), edit_distance(name, known)))
}

/// Returns the Levenshtein distance, using only the first `COMPARED_CHARS_MAX` characters of `one`.
fn edit_distance(one: &str, other: &str) -> usize {
    let other: Vec<_> = other.chars().collect();
    let mut row: Vec<_> = (0..=other.len()).collect();
    for (i, letter) in one.chars().take(COMPARED_CHARS_MAX).enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, known) in other.iter().enumerate() {
            let changed = diagonal + usize::from(letter != *known);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[other.len()]
}

const COMPARED_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_distances() {
        for (one, other, expected) in [
            ("", "", 0),
            ("", "ab", 2),
            ("abc", "ac", 1),
            ("kitten", "sitting", 3),
            ("db", "bd", 2),
        ] {
            assert_eq!(
                (edit_distance(one, other), edit_distance(other, one)),
                (expected, expected),
                "{one}"
            );
        }
    }
}
