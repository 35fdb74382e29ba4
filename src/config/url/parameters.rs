//! The query parameters of node URLs, and their effect on a node.

use std::{borrow::Cow, path::PathBuf, time::Duration};

use super::{
    escape::{is_digits, parse_digits, percent_decoded},
    names, path_from_bytes,
};
use crate::config::{address::Address, duration, node::NodeConfig, tls::Tls};

/// The canonical name and setter of every supported parameter.
pub(super) const PARAMETERS: &[(&str, Setter)] = &[
    ("ca", |node, value| tls(node, "ca", value)),
    ("cert", |node, value| tls(node, "cert", value)),
    ("client_name", |node, value| Ok(node.client_name(text(value)?))),
    ("connect_timeout", |node, value| Ok(node.connect_timeout(time(value)?))),
    ("db", |node, value| Ok(node.db(parse_digits(value).ok_or(BAD_DB)?))),
    ("key", |node, value| tls(node, "key", value)),
    ("node_timeout", |node, value| Ok(node.node_timeout(time(value)?))),
    ("pass", |node, value| Ok(node.password(percent_decoded(value)?))),
    ("password_file", |node, value| Ok(node.password_file(path(value)?))),
    ("pin", |node, value| tls(node, "pin", value)),
    ("sentinel_pass", |node, value| {
        Ok(require_sentinel(node)?.sentinel_password(percent_decoded(value)?))
    }),
    ("sentinel_password_file", |node, value| {
        Ok(require_sentinel(node)?.sentinel_password_file(path(value)?))
    }),
    ("sentinel_user", |node, value| {
        Ok(require_sentinel(node)?.sentinel_user(percent_decoded(value)?))
    }),
    ("server_name", |node, value| tls(node, "server_name", value)),
    ("startup_quarantine", |mut node, value| {
        node.has_startup_quarantine = boolean(value).ok_or(BAD_QUARANTINE)?;
        Ok(node)
    }),
    ("user", |node, value| Ok(node.user(percent_decoded(value)?))),
    // The remaining parameters exist for URLs that were written for other clients.
    ("insecure", |node, value| verification(node, boolean(value) == Some(false))),
    ("protocol", |node, value| match &*value.to_ascii_lowercase() {
        "2" | "3" | "resp2" | "resp3" => Ok(node),
        _ => Err(BAD_PROTOCOL),
    }),
    ("ssl", ssl),
    ("ssl_cert_reqs", |node, value| {
        let required = ["required", "cert_required", "ssl.cert_required", "2", "full", "true"];
        verification(node, required.contains(&&*value.to_ascii_lowercase()))
    }),
    ("ssl_check_hostname", |node, value| verification(node, boolean(value) == Some(true))),
];

/// A function that parses a percent-encoded parameter value and applies it to a node.
pub(super) type Setter = fn(NodeConfig, &str) -> Result<NodeConfig, &'static str>;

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

    /// Applies the `user:password` part of a URL, if it has one. A user without a colon needs a
    /// password from the query.
    pub(super) fn user_info(self, user_info: Option<&str>) -> Result<Self, Reason> {
        let Some(user_info) = user_info else {
            return Ok(self);
        };
        match user_info.split_once(':') {
            Some((_, password)) if is_port_and_password(password) => Err(BAD_QUERY_START.into()),
            Some(("", password)) => self.set("pass", password),
            Some((user, password)) => self.set("user", user)?.set("pass", password),
            None if user_info.is_empty() => Ok(self),
            None => self.set("user", user_info),
        }
    }

    /// Applies one URL parameter to the node. The value may come from the URL's query, user info or
    /// path. Rejects unknown parameters, and repeated ones except `pin`.
    pub(super) fn set(mut self, name: &str, value: &str) -> Result<Self, Reason> {
        let (name, set) = names::find(name).ok_or_else(|| names::advice(name))?;
        let is_empty_password = value.is_empty() && matches!(name, "pass" | "sentinel_pass");
        if is_empty_password && self.seen.contains(&name) {
            return Ok(self);
        }
        if !self.seen.contains(&name) {
            // An empty password does not conflict with a real one.
            self.seen.extend((!is_empty_password).then_some(name));
        } else if name != "pin" {
            return Err(format!("{name} is set twice; remove one of the values").into());
        }
        self.node = set(self.node, value)?;
        Ok(self)
    }

    /// Applies all parameters in `query`, which may be empty, and returns the finished node.
    pub(super) fn parse_query(mut self, query: &str) -> Result<NodeConfig, Reason> {
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').ok_or(BAD_PAIR));
        let mut pairs = pairs.collect::<Result<Vec<_>, _>>()?;
        if pairs.iter().any(|(_, value)| swallows_parameter(value)) {
            return Err(BAD_SEPARATOR.into());
        }
        // Apply `ssl` first, because it decides whether the other TLS parameters are allowed.
        pairs.sort_by_cached_key(|(name, _)| names::find(name).is_none_or(|(it, _)| it != "ssl"));
        for (name, value) in pairs {
            if !names::is_irrelevant(name) {
                self = self.set(name, value)?;
            } else if value.contains('=') {
                return Err(BAD_SEPARATOR.into());
            }
        }
        let Self { mut node, .. } = self;
        node.credentials.drop_empty_password(node.password_file.as_deref());
        node.sentinel_credentials.drop_empty_password(node.sentinel_password_file.as_deref());
        // Authentication needs a password, so a user alone is an error.
        if node.credentials.lacks_password(node.password_file.as_deref())
            || node.sentinel_credentials.lacks_password(node.sentinel_password_file.as_deref())
        {
            return Err(NO_PASSWORD.into());
        }
        Ok(node)
    }
}

/// Returns `true` if `value` seems to contain a security parameter after the wrong separator.
/// Taking it as part of the value would leave TLS off, or display a password.
fn swallows_parameter(value: &str) -> bool {
    let pairs = value.split([';', '?', ',']).skip(1).filter_map(|part| part.split_once('='));
    let mut names = pairs.filter_map(|(name, _)| names::find(name));
    names.any(|(name, _)| matches!(name, "pass" | "pin" | "sentinel_pass" | "ssl"))
}

/// Returns `true` if `text` looks like `6379&pass=…`. An `@` in that password has then made the host
/// look like a user, and the rest of the password like a host.
fn is_port_and_password(text: &str) -> bool {
    let (port, rest) = text.split_once(['&', ';', ',']).unwrap_or_default();
    let mut names =
        rest.split(['&', ';', ',']).filter_map(|pair| names::find(pair.split_once('=')?.0));
    is_digits(port) && names.any(|(name, _)| name == "pass")
}

/// Returns `node` if it is a Sentinel service, or else an error.
fn require_sentinel(node: NodeConfig) -> Result<NodeConfig, &'static str> {
    if let Address::Service(_) = node.address() { Ok(node) } else { Err(NO_SENTINELS) }
}

fn tls(mut node: NodeConfig, name: &str, value: &str) -> Result<NodeConfig, &'static str> {
    node.tls.as_mut().ok_or(TLS_ONLY)?.set(name, percent_decoded(value)?)?;
    Ok(node)
}

/// Applies `ssl=true` or `ssl=false`. The parameter can turn TLS on, but never off.
fn ssl(mut node: NodeConfig, value: &str) -> Result<NodeConfig, &'static str> {
    match (boolean(value).ok_or(BAD_SSL)?, &node.tls) {
        (true, _) if matches!(node.address(), Address::Unix(_)) => return Err(UNIX_TLS),
        (true, None) => node.tls = Some(Tls::for_url()?),
        (false, Some(_)) => return Err(SSL_CONFLICT),
        _ => {}
    }
    Ok(node)
}

/// Accepts a parameter that requests certificate verification, which is always on. On a plain-text
/// URL it is an error, because the URL's author expects TLS.
fn verification(node: NodeConfig, is_requested: bool) -> Result<NodeConfig, &'static str> {
    match (&node.tls, is_requested) {
        (None, _) => Err(TLS_ONLY),
        (Some(_), false) => Err(ALWAYS_VERIFIED),
        (Some(_), true) => Ok(node),
    }
}

fn boolean(value: &str) -> Option<bool> {
    match &*value.to_ascii_lowercase() {
        "1" | "on" | "true" | "yes" => Some(true),
        "0" | "off" | "false" | "no" => Some(false),
        _ => None,
    }
}

fn time(value: &str) -> Result<Duration, &'static str> {
    duration::parse_with_unit(&text(value)?)
}

fn text(value: &str) -> Result<String, &'static str> {
    String::from_utf8(percent_decoded(value)?).map_err(|_| BAD_TEXT)
}

fn path(value: &str) -> Result<PathBuf, &'static str> {
    path_from_bytes(percent_decoded(value)?)
}

pub(super) const ALWAYS_VERIFIED: &str = "certificate verification cannot be disabled; remove this option, and use ca=FILE for a private authority or pin=SHA256 for a self-signed certificate";
pub(super) const BAD_DB: &str = "the database must be a number, as in redis://HOST/2";
pub(super) const BAD_PAIR: &str =
    "a parameter must have the form name=value; in a value, write & as %26";
pub(super) const BAD_PROTOCOL: &str =
    "protocol must be 2 or 3; it can be removed, because quorlock negotiates the version";
pub(super) const BAD_QUARANTINE: &str =
    "startup_quarantine must be true or false; separate parameters with &";
const BAD_QUERY_START: &str =
    "start the parameters with ?, separate parameters with &, and write @ as %40";
const BAD_SEPARATOR: &str = "separate parameters with &; in a value, write = as %3D";
pub(super) const BAD_SSL: &str = "ssl must be true or false";
const BAD_TEXT: &str = "the value of a parameter is not valid UTF-8";
pub(super) const NO_PASSWORD: &str = "the password is missing or empty; use USER:PASSWORD@HOST, or :PASSWORD@HOST for the default user";
pub(super) const NO_SENTINELS: &str = "the sentinel parameters need a redis+sentinel:// URL";
pub(super) const SSL_CONFLICT: &str =
    "ssl=false contradicts the TLS scheme; remove the parameter, or use redis:// for plain text";
pub(super) const TLS_ONLY: &str =
    "this parameter needs TLS; use rediss://, or remove the parameter";
pub(super) const UNIX_TLS: &str = "TLS is not supported on a Unix socket; use rediss://HOST:PORT";
