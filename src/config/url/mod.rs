//! How a node's URL is read.
//!
//! Everything that could make one server look like two, or that a resolver would read in its own way, is
//! refused here, each with a reason that says what to write instead.

mod nearest;
mod parameters;
mod redacted;

use std::{
    ffi::OsString,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use self::{
    parameters::{NO_PASSWORD, Parameters, Reason, escaped, is_digits, percent_decoded},
    redacted::{redacted_url, split_before},
};
use super::{
    address::{Address, Host, Service},
    node::NodeConfig,
    tls::Tls,
};
use crate::error::{ConfigError, NODES_MAX};

impl FromStr for NodeConfig {
    type Err = ConfigError;

    fn from_str(url: &str) -> Result<Self, ConfigError> {
        parse(url).map_err(|reason| ConfigError::BadUrl { url: redacted_url(url), reason })
    }
}

/// A URL that reads back as the same node, without its user and password.
impl fmt::Display for NodeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match (self.address(), &self.tls) {
            (Address::Unix(_), _) => "",
            (Address::Tcp { .. }, None) => "redis://",
            (Address::Tcp { .. }, Some(_)) => "rediss://",
            (Address::Service(_), None) => "redis+sentinel://",
            (Address::Service(_), Some(_)) => "rediss+sentinel://",
            (Address::Cluster(_), None) => "redis+cluster://",
            (Address::Cluster(_), Some(_)) => "rediss+cluster://",
        };
        write!(f, "{scheme}{}", self.address())?;
        let time = |time: &Option<Duration>| time.map(|time| format!("{time:?}"));
        let path =
            |path: &Option<PathBuf>| path.as_ref().map(|path| escaped(path.as_os_str().as_bytes()));
        let parameters = [
            ("db", Some(self.db).filter(|db| *db > 0).map(|db| db.to_string())),
            ("client_name", self.client_name.as_ref().map(|name| escaped(name.as_bytes()))),
            ("connect_timeout", time(&self.connect_timeout)),
            ("node_timeout", time(&self.node_timeout)),
            ("password_file", path(&self.password_file)),
            ("sentinel_password_file", path(&self.sentinel_password_file)),
        ];
        let tls = self.tls.iter().flat_map(Tls::parameters);
        let tls = tls.map(|(name, value)| (name, value.map(escaped)));
        let given =
            parameters.into_iter().chain(tls).filter_map(|(name, value)| Some((name, value?)));
        let marks = std::iter::once('?').chain(std::iter::repeat('&'));
        given.zip(marks).try_for_each(|((name, value), mark)| write!(f, "{mark}{name}={value}"))
    }
}

impl TryFrom<&str> for NodeConfig {
    type Error = ConfigError;

    fn try_from(url: &str) -> Result<Self, ConfigError> {
        url.parse()
    }
}

/// Reads a URL, or says what is wrong with it.
fn parse(url: &str) -> Result<NodeConfig, Reason> {
    if url.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(BAD_BLANK.into());
    }
    if url.contains('#') {
        return Err(BAD_HASH.into());
    }
    let (scheme, rest) = url.split_once(':').ok_or(BAD_SCHEME)?;
    match &*scheme.to_ascii_lowercase() {
        "redis" | "valkey" => parse_tcp(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, None),
        "unix" => parse_unix(rest),
        "rediss" | "valkeys" => {
            let tls = Tls::for_url()?;
            parse_tcp(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, Some(tls))
        }
        "redis+sentinel" | "valkey+sentinel" => {
            parse_service(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, None)
        }
        "rediss+sentinel" | "valkeys+sentinel" => {
            let tls = Tls::for_url()?;
            parse_service(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, Some(tls))
        }
        "redis+cluster" | "valkey+cluster" => {
            parse_cluster(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, None)
        }
        "rediss+cluster" | "valkeys+cluster" => {
            let tls = Tls::for_url()?;
            parse_cluster(rest.strip_prefix("//").ok_or(BAD_SCHEME)?, Some(tls))
        }
        _ => Err(BAD_SCHEME.into()),
    }
}

/// `[user:pass@]host[:port][/db][?parameters]`
fn parse_tcp(rest: &str, tls: Option<Tls>) -> Result<NodeConfig, Reason> {
    let (user_info, place, tail) = split_authority(rest)?;
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    let address = parse_place(place, PORT_DEFAULT)?;
    parse_rest(address, tls, user_info, path.strip_prefix('/').unwrap_or_default(), query)
}

/// `[user:pass@]host[:port],…/service[/db][?parameters]`
fn parse_service(rest: &str, tls: Option<Tls>) -> Result<NodeConfig, Reason> {
    let (user_info, places, tail) = split_authority(rest)?;
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    let path = path.strip_prefix('/').unwrap_or_default();
    let (name, db) = path.split_once('/').unwrap_or((path, ""));
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_word) {
        return Err(BAD_SERVICE.into());
    }
    let sentinels = parse_places(places, SENTINEL_PORT_DEFAULT, SENTINEL_TWICE)?;
    if sentinels.len() > NODES_MAX {
        return Err(BAD_SENTINELS.into());
    }
    let address = Address::Service(Service { name: name.into(), sentinels });
    parse_rest(address, tls, user_info, db, query)
}

/// `[user:pass@]host[:port],…[/db][?parameters]`
fn parse_cluster(rest: &str, tls: Option<Tls>) -> Result<NodeConfig, Reason> {
    let (user_info, places, tail) = split_authority(rest)?;
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    let address = Address::Cluster(parse_places(places, PORT_DEFAULT, SERVER_TWICE)?);
    parse_rest(address, tls, user_info, path.strip_prefix('/').unwrap_or_default(), query)
}

/// Several, no two alike; or else `twice`.
fn parse_places(
    places: &str,
    port_default: u16,
    twice: &'static str,
) -> Result<Vec<Address>, &'static str> {
    let mut parsed: Vec<Address> = Vec::new();
    for place in places.split(',') {
        let place = parse_place(place, port_default)?;
        if parsed.iter().any(|known| known.is_same(&place)) {
            return Err(twice);
        }
        parsed.push(place);
    }
    Ok(parsed)
}

/// What stands before the host if anything does, the host or hosts, and what stands behind.
fn split_authority(rest: &str) -> Result<(Option<&str>, &str, &str), &'static str> {
    let (authority, tail) = split_before(rest, &['/', '?']);
    if tail.contains('@') {
        return Err(BAD_USER_INFO);
    }
    Ok(match authority.rsplit_once('@') {
        Some((user_info, place)) => (Some(user_info), place, tail),
        None => (None, authority, tail),
    })
}

fn parse_rest(
    address: Address,
    tls: Option<Tls>,
    user_info: Option<&str>,
    db: &str,
    query: &str,
) -> Result<NodeConfig, Reason> {
    let mut node = NodeConfig::at(address);
    node.tls = tls;
    let mut node = Parameters::of(node);
    if let Some(user_info) = user_info {
        let (user, password) = user_info.split_once(':').ok_or(NO_PASSWORD)?;
        node = node.set("user", user)?.set("pass", password)?;
    }
    if !db.is_empty() {
        node = node.set("db", db)?;
    }
    node.read(query)
}

/// `/path` or `///path`, then `[?parameters]`
fn parse_unix(rest: &str) -> Result<NodeConfig, Reason> {
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let address = Address::Unix(parse_path(path.strip_prefix("//").unwrap_or(path))?);
    Parameters::of(NodeConfig::at(address)).read(query)
}

impl Address {
    /// What a server or a sentinel says of another: a host, without brackets where it is an IPv6 address, and a port.
    pub(crate) fn told(host: &str, port: u16) -> Option<Self> {
        let host = match host.parse::<IpAddr>() {
            Ok(ip) => Host::Ip(ip.to_canonical()),
            Err(_) => parse_host(host).ok()?,
        };
        (port > 0).then_some(Self::Tcp { host, port })
    }
}

/// `host`, `host:port`, `[ipv6]` or `[ipv6]:port`
fn parse_place(place: &str, port_default: u16) -> Result<Address, &'static str> {
    if let Some(rest) = place.strip_prefix('[') {
        let (ip, port) = rest.split_once(']').ok_or(BAD_BRACKETS)?;
        let port = match port.strip_prefix(':') {
            Some(port) => parse_port(port)?,
            None if port.is_empty() => port_default,
            None => return Err(BAD_BRACKETS),
        };
        return Ok(Address::Tcp { host: parse_ipv6(ip)?, port });
    }
    match place.split_once(':') {
        Some((_, port)) if port.contains(',') => Err(SEVERAL),
        Some((_, port)) if port.contains(':') => Err(NO_BRACKETS),
        Some((host, port)) => Ok(Address::Tcp { host: parse_host(host)?, port: parse_port(port)? }),
        None => Ok(Address::Tcp { host: parse_host(place)?, port: port_default }),
    }
}

/// An IPv4 address or a name.
fn parse_host(host: &str) -> Result<Host, &'static str> {
    let given = host.to_ascii_lowercase();
    let host = given.strip_suffix('.').unwrap_or(&given);
    if host.is_empty() {
        return Err(NO_HOST);
    }
    // Resolvers take any such name for an address, with octal and hexadecimal numbers and with parts left
    // out.
    if host.split('.').all(is_number) {
        let ip: Ipv4Addr = host.parse().map_err(|_| BAD_IPV4)?;
        return Ok(Host::Ip(IpAddr::V4(ip)));
    }
    if host.len() > NAME_LEN_MAX || !host.split('.').all(is_label) {
        return Err(BAD_HOST);
    }
    Ok(Host::Name(given.into()))
}

/// What stands between the brackets: an IPv6 address, and perhaps `%25` and its zone.
fn parse_ipv6(text: &str) -> Result<Host, &'static str> {
    let (ip, zone) = match text.split_once('%') {
        Some((ip, zone)) => (ip, Some(zone.strip_prefix("25").ok_or(BAD_ZONE)?)),
        None => (text, None),
    };
    let ip: Ipv6Addr = ip.parse().map_err(|_| BAD_IPV6)?;
    match zone {
        None => Ok(Host::Ip(IpAddr::V6(ip).to_canonical())),
        Some(zone) if is_zone(zone) && ip.is_unicast_link_local() => {
            Ok(Host::Name(format!("{ip}%{zone}").into()))
        }
        // With a zone, any other address would have a second spelling.
        Some(_) => Err(BAD_ZONE),
    }
}

fn parse_port(port: &str) -> Result<u16, &'static str> {
    // `parse` alone would take a sign.
    if !is_digits(port) {
        return Err(BAD_PORT);
    }
    match port.parse() {
        Ok(0) | Err(_) => Err(BAD_PORT),
        Ok(port) => Ok(port),
    }
}

fn parse_path(text: &str) -> Result<PathBuf, &'static str> {
    let bytes = percent_decoded(text)?;
    if !bytes.starts_with(b"/") {
        return Err(BAD_PATH_RELATIVE);
    }
    if bytes.contains(&0) {
        return Err(BAD_PATH_NUL);
    }
    // Drops `//`, `/.` and a final `/`, which mean nothing to the kernel; `..` may, and stays.
    let path: PathBuf = Path::new(&OsString::from_vec(bytes)).components().collect();
    if path.file_name().is_none() {
        return Err(BAD_PATH_DIRECTORY);
    }
    if path.as_os_str().len() > PATH_LEN_MAX {
        return Err(BAD_PATH_LENGTH);
    }
    Ok(path)
}

/// Whether a resolver would read this part of a host as a number. Expects lower case.
fn is_number(label: &str) -> bool {
    match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => is_digits(label),
    }
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_LEN_MAX).contains(&label.len())
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn is_zone(zone: &str) -> bool {
    (1..=ZONE_LEN_MAX).contains(&zone.len())
        && zone.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

const BAD_BLANK: &str =
    "it has white space or a control character in it; escape it: %20 is a space";
const BAD_BRACKETS: &str = "brackets go around the IPv6 address and nothing else";
const BAD_HASH: &str =
    "# means nothing in it; write %23 where it is part of a user, password or path";
const BAD_HOST: &str =
    "the host is neither a name of ASCII letters, digits, - and _ nor an address";
const BAD_IPV4: &str = "write an IPv4 address as four decimal numbers";
const BAD_IPV6: &str = "what is in brackets is not an IPv6 address";
const BAD_PATH_DIRECTORY: &str = "the path names a directory, not a socket";
const BAD_PATH_LENGTH: &str = "the path is longer than 107 bytes";
const BAD_PATH_NUL: &str = "the path has a NUL in it";
const BAD_PATH_RELATIVE: &str = "the path must begin with /, as in unix:/run/redis.sock";
const BAD_PORT: &str = "the port is not a number from 1 to 65535";
const BAD_SCHEME: &str = "unknown scheme; it must begin with redis://, rediss://, valkey://, redis+sentinel://, redis+cluster:// or unix:";
const BAD_SENTINELS: &str = "there are more than 15 sentinels";
const BAD_SERVICE: &str = "the service is missing, or not called as sentinels call one, as in redis+sentinel://HOST,HOST/SERVICE";
const SERVER_TWICE: &str = "a server of the cluster is named twice";
const SENTINEL_TWICE: &str = "a sentinel is named twice: each has one voice";
const BAD_USER_INFO: &str = "write / as %2F and ? as %3F in a user or password";
const BAD_ZONE: &str =
    "only a link-local address has a zone, which is written as in [fe80::1%25eth0]";
const NO_BRACKETS: &str = "write an IPv6 address in brackets";
const SEVERAL: &str = "there are several URLs in it, with commas between: give each node by itself";
const NO_HOST: &str = "the host is missing, as in redis://HOST:PORT";

/// The port that servers listen on where they are told nothing.
const PORT_DEFAULT: u16 = 6379;
const SENTINEL_PORT_DEFAULT: u16 = 26379;

/// The system's limit is 108 bytes with the NUL at the end.
const PATH_LEN_MAX: usize = 107;

/// DNS's limits, RFC 1035 2.3.4, as text: 255 bytes on the wire have a length more and the root.
const NAME_LEN_MAX: usize = 253;
const LABEL_LEN_MAX: usize = 63;

/// An interface's name has at most 15 bytes on Linux and the BSDs; elsewhere a number is enough.
const ZONE_LEN_MAX: usize = 15;

#[cfg(test)]
mod tests;
