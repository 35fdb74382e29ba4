//! Parsing and formatting of node URLs.
//!
//! The parser rejects spellings that could make one server look like two, or that resolvers
//! interpret inconsistently. Its error messages suggest what to write instead.

mod escape;
mod list;
mod names;
mod parameters;
mod redacted;
mod scheme;

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use self::{
    escape::{escaped, is_digits, parse_digits, percent_decoded},
    parameters::{ALWAYS_VERIFIED, Parameters, Reason},
    redacted::{redacted_url, split_before},
    scheme::{Kind, Scheme},
};
use super::{
    address::{Address, Host, Service, path_from_bytes},
    node::NodeConfig,
    tls::Tls,
};
use crate::error::{ConfigError, NODES_MAX};

impl FromStr for NodeConfig {
    type Err = ConfigError;

    fn from_str(url: &str) -> Result<Self, ConfigError> {
        let url = unquoted(url.trim());
        parse(url).map_err(|reason| ConfigError::BadUrl {
            url: redacted_url(url),
            reason: if list::has_several_urls(url) { MULTIPLE_URLS.into() } else { reason },
        })
    }
}

/// Formats the node as a URL without its user and password. Parsing that URL yields the same node,
/// except for the credentials.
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
        let path = |path: &Option<PathBuf>| {
            path.as_ref().map(|path| escaped(path.as_os_str().as_encoded_bytes()))
        };
        let parameters = [
            ("db", Some(self.db).filter(|db| *db > 0).map(|db| db.to_string())),
            ("client_name", self.client_name.as_ref().map(|name| escaped(name.as_bytes()))),
            ("connect_timeout", time(&self.connect_timeout)),
            ("node_timeout", time(&self.node_timeout)),
            ("password_file", path(&self.password_file)),
            ("sentinel_password_file", path(&self.sentinel_password_file)),
            ("startup_quarantine", (!self.has_startup_quarantine).then(|| "false".into())),
        ];
        let tls = self.tls.iter().flat_map(Tls::parameters);
        let tls = tls.map(|(name, value)| (name, value.map(escaped)));
        let given =
            parameters.into_iter().chain(tls).filter_map(|(name, value)| Some((name, value?)));
        let separators = std::iter::once('?').chain(std::iter::repeat('&'));
        given
            .zip(separators)
            .try_for_each(|((name, value), separator)| write!(f, "{separator}{name}={value}"))
    }
}

impl TryFrom<&str> for NodeConfig {
    type Error = ConfigError;

    fn try_from(url: &str) -> Result<Self, ConfigError> {
        url.parse()
    }
}

/// Removes a pair of quotes around `text`. Some readers of env files leave them in the value.
fn unquoted(text: &str) -> &str {
    QUOTES.iter().find_map(|&quote| text.strip_circumfix(quote, quote)).unwrap_or(text)
}

/// Parses a node URL, or returns the reason why it is invalid.
fn parse(url: &str) -> Result<NodeConfig, Reason> {
    let (scheme, rest) = Scheme::split(url).ok_or_else(|| scheme::advice(url))?;
    if url.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(BAD_BLANK.into());
    }
    if url.contains('#') {
        // With this fragment, the redis crate skips certificate verification.
        return Err(if url.ends_with("#insecure") { ALWAYS_VERIFIED } else { BAD_HASH }.into());
    }
    let parse_address: AddressParser = match scheme.kind {
        Kind::Unix => return parse_unix(rest),
        Kind::Server => |host, db| Ok((parse_endpoint(host, PORT_DEFAULT)?, db)),
        Kind::Sentinel => parse_service,
        Kind::Cluster => parse_cluster,
    };
    parse_tcp(rest, scheme.is_tls.then(Tls::for_url).transpose()?, parse_address)
}

/// A function that parses a URL's hosts and path. It returns the address and the part of the path
/// that names the database.
type AddressParser = for<'a> fn(&str, &'a str) -> Result<(Address, &'a str), &'static str>;

/// Parses `[user:pass@]hosts[/path][?parameters]`, the form of all URLs except Unix sockets.
fn parse_tcp(
    rest: &str,
    tls: Option<Tls>,
    parse_address: AddressParser,
) -> Result<NodeConfig, Reason> {
    let (authority, tail) = split_before(rest, &['/', '?']);
    if tail.contains('@') {
        return Err(BAD_USER_INFO.into());
    }
    let (user_info, hosts) = authority.rsplit_once('@').unzip();
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    let path = path.strip_prefix('/').unwrap_or_default().trim_suffix('/');
    let (address, db) = parse_address(hosts.unwrap_or(authority), path)?;

    let mut node = NodeConfig::new(address);
    node.tls = tls;
    let mut parameters = Parameters::new(node).user_info(user_info)?;
    if !db.is_empty() {
        parameters = parameters.set("db", db)?;
    }
    parameters.parse_query(query)
}

/// Parses the parts of a Sentinel URL: `hosts` has the form `host[:port],…`, and `path` has the
/// form `service[/db]`. Returns the service's address and the unparsed `db`.
fn parse_service<'a>(hosts: &str, path: &'a str) -> Result<(Address, &'a str), &'static str> {
    let (name, db) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !is_word(name, b"-._") {
        return Err(BAD_SERVICE);
    }
    if hosts.split(',').count() > NODES_MAX {
        return Err(BAD_SENTINELS);
    }
    let sentinels = parse_endpoints(hosts, SENTINEL_PORT_DEFAULT, DUPLICATE_SENTINEL)?;
    Ok((Address::Service(Service { name: name.into(), sentinels }), db))
}

/// Parses the seed servers of a cluster URL. Returns the cluster's address and the unparsed `db`.
fn parse_cluster<'a>(seeds: &str, db: &'a str) -> Result<(Address, &'a str), &'static str> {
    if seeds.split(',').count() > SEEDS_MAX {
        return Err(BAD_SEEDS);
    }
    Ok((Address::Cluster(parse_endpoints(seeds, PORT_DEFAULT, DUPLICATE_SEED)?), db))
}

/// Parses a comma-separated list of `host[:port]`. Fails with `duplicate_error` if two entries are
/// the same address.
fn parse_endpoints(
    endpoints: &str,
    port_default: u16,
    duplicate_error: &'static str,
) -> Result<Vec<Address>, &'static str> {
    let mut parsed: Vec<Address> = Vec::new();
    for endpoint in endpoints.split(',') {
        let endpoint = parse_endpoint(endpoint, port_default)?;
        if parsed.iter().any(|known| known.is_same(&endpoint)) {
            return Err(duplicate_error);
        }
        parsed.push(endpoint);
    }
    Ok(parsed)
}

/// Parses the Unix socket form `/path[?parameters]` or `//[user:pass@]/path[?parameters]`.
fn parse_unix(rest: &str) -> Result<NodeConfig, Reason> {
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (user_info, path) = match location.strip_prefix("//") {
        Some(location) => match split_before(location, &['/']) {
            (head, path) if head.ends_with('@') => (head.strip_suffix('@'), path),
            _ => (None, location),
        },
        None => (None, location),
    };
    let node = NodeConfig::new(Address::Unix(parse_path(path)?));
    Parameters::new(node).user_info(user_info)?.parse_query(query)
}

impl Address {
    /// Parses an address that a server or sentinel reported. Unlike a URL, such a report has no
    /// brackets around an IPv6 host. Returns `None` if the host or port is invalid.
    pub(crate) fn from_reported(host: &str, port: u16) -> Option<Self> {
        let host = match host.parse::<IpAddr>() {
            Ok(ip) => Host::Ip(ip.to_canonical()),
            Err(_) => parse_host(host).ok()?,
        };
        (port > 0).then_some(Self::Tcp { host, port })
    }
}

/// Parses `host`, `host:port`, `[ipv6]` or `[ipv6]:port`.
fn parse_endpoint(endpoint: &str, port_default: u16) -> Result<Address, &'static str> {
    if let Some(rest) = endpoint.strip_prefix('[') {
        let (ip, port) = rest.split_once(']').ok_or(BAD_BRACKETS)?;
        let port = match port.strip_prefix(':') {
            Some(port) => parse_port(port)?,
            None if port.is_empty() => port_default,
            None => return Err(BAD_BRACKETS),
        };
        return Ok(Address::Tcp { host: parse_ipv6(ip)?, port });
    }
    match endpoint.split_once(':') {
        _ if endpoint.contains('=') => Err(OPTIONS_IN_HOST),
        _ if endpoint.contains([',', ';']) => Err(MULTIPLE_HOSTS),
        Some((_, port)) if port.contains(':') && is_like_ipv6(endpoint) => Err(NO_BRACKETS),
        Some((host, port)) => Ok(Address::Tcp { host: parse_host(host)?, port: parse_port(port)? }),
        None => Ok(Address::Tcp { host: parse_host(endpoint)?, port: port_default }),
    }
}

/// Parses an IPv4 address or a host name.
fn parse_host(host: &str) -> Result<Host, &'static str> {
    let given = host.to_ascii_lowercase();
    let host = given.trim_suffix('.');
    if host.is_empty() {
        return Err(NO_HOST);
    }
    // Resolvers treat any all-numeric name as an address, even with octal, hexadecimal or missing
    // parts. Accept only the standard form.
    if host.split('.').all(is_number) {
        let ip: Ipv4Addr = host.parse().map_err(|_| BAD_IPV4)?;
        return Ok(Host::Ip(IpAddr::V4(ip)));
    }
    if host.len() > NAME_LEN_MAX || !host.split('.').all(is_label) {
        return Err(BAD_HOST);
    }
    Ok(Host::Name(given.into()))
}

/// Parses the text between the brackets: an IPv6 address, optionally followed by `%25` and a zone.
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
        // A zone on an address that is not link-local would give it a second spelling.
        Some(_) => Err(BAD_ZONE),
    }
}

fn parse_port(port: &str) -> Result<u16, &'static str> {
    parse_digits(port).filter(|port| *port > 0).ok_or(BAD_PORT)
}

fn parse_path(text: &str) -> Result<PathBuf, &'static str> {
    let bytes = percent_decoded(text)?;
    if !bytes.starts_with(b"/") {
        return Err(BAD_PATH_RELATIVE);
    }
    if bytes.contains(&0) {
        return Err(BAD_PATH_NUL);
    }
    // Remove `//`, `/.` and a trailing `/`. Keep `..`, because its target depends on symbolic
    // links. `Path::components` would apply the rules of Windows there.
    let parts = bytes.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b"."));
    let path = path_from_bytes(parts.flat_map(|part| [b"/", part].concat()).collect())?;
    if path.file_name().is_none() {
        return Err(BAD_PATH_DIRECTORY);
    }
    if path.as_os_str().len() > PATH_LEN_MAX {
        return Err(BAD_PATH_LENGTH);
    }
    Ok(path)
}

/// Returns `true` if a resolver would read this lowercase host label as a number.
fn is_number(label: &str) -> bool {
    match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => is_digits(label),
    }
}

fn is_like_ipv6(text: &str) -> bool {
    let (address, _zone) = split_before(text, &['%']);
    address.bytes().all(|byte| byte.is_ascii_hexdigit() || b":.".contains(&byte))
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_LEN_MAX).contains(&label.len()) && is_word(label, b"-_")
}

fn is_zone(zone: &str) -> bool {
    (1..=ZONE_LEN_MAX).contains(&zone.len()) && is_word(zone, b"-._~")
}

/// Returns `true` if `text` consists of ASCII letters, digits and the given `punctuation`.
fn is_word(text: &str, punctuation: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

const BAD_BLANK: &str =
    "the URL contains whitespace or a control character; remove it, or write a space as %20";
const BAD_BRACKETS: &str = "brackets must enclose only the IPv6 address, as in [::1]:6379";
const BAD_HASH: &str =
    "fragments are not supported; in a user name, password or path, write # as %23";
const BAD_HOST: &str =
    "the host must be an IP address, or a name of ASCII letters, digits, hyphens and underscores";
const BAD_IPV4: &str = "an IPv4 address must have four decimal parts, as in 10.0.0.1";
const BAD_IPV6: &str = "the text in brackets is not an IPv6 address";
const BAD_PATH_DIRECTORY: &str = "the path names a directory; add the name of the socket";
const BAD_PATH_LENGTH: &str = "the socket path is longer than the limit of 107 bytes";
const BAD_PATH_NUL: &str = "the socket path must not contain a NUL byte";
const BAD_PATH_RELATIVE: &str = "the socket path must be absolute, as in unix:/run/redis.sock";
const BAD_PORT: &str = "the port must be a number from 1 to 65535";
const BAD_SEEDS: &str = "the URL lists more than 1000 cluster servers; a few are enough";
const BAD_SENTINELS: &str = "the URL lists more than the limit of 15 sentinels";
const BAD_SERVICE: &str = "the service name is missing or invalid; use redis+sentinel://HOST,HOST/SERVICE, with letters, digits, -, . and _ in the name";
const BAD_USER_INFO: &str =
    "in a user name, password or parameter, write / as %2F, ? as %3F and @ as %40";
const BAD_ZONE: &str =
    "a zone is allowed only on a link-local address, and follows %25, as in [fe80::1%25eth0]";
const DUPLICATE_SEED: &str = "a cluster server is listed twice; remove the duplicate";
const DUPLICATE_SENTINEL: &str = "a sentinel is listed twice; remove the duplicate";
const MULTIPLE_HOSTS: &str = "expected one host; give each independent node its own URL, or list the hosts of a redis+sentinel:// or redis+cluster:// URL with commas";
const MULTIPLE_URLS: &str = "expected one URL but found several; pass each node separately";
const NO_BRACKETS: &str = "an IPv6 address must be in brackets, as in redis://[::1]:6379";
const NO_HOST: &str = "the host is missing; use redis://HOST:PORT";
const OPTIONS_IN_HOST: &str =
    "parameters must follow a question mark, as in redis://HOST:PORT?db=2&client_name=me";

/// The quotes that may surround a URL or a list of URLs.
const QUOTES: [char; 2] = ['"', '\''];

/// Maximum number of seed servers, which bounds the quadratic search for duplicates. Redis Cluster
/// is designed for up to about 1,000 servers.
const SEEDS_MAX: usize = 1000;

/// The standard Redis port.
const PORT_DEFAULT: u16 = 6379;
const SENTINEL_PORT_DEFAULT: u16 = 26379;

/// Maximum length of a socket path. The system limit is 108 bytes including the terminating NUL.
const PATH_LEN_MAX: usize = 107;

/// Maximum length of a host name as text. RFC 1035, section 2.3.4, allows 255 bytes in the DNS
/// encoding. That encoding is two bytes longer than the text: it adds the first label's length byte
/// and the empty root label.
const NAME_LEN_MAX: usize = 253;
const LABEL_LEN_MAX: usize = 63;

/// Maximum length of an IPv6 zone. Interface names have at most 15 bytes on Linux and the BSDs, and
/// other systems can use the interface number.
const ZONE_LEN_MAX: usize = 15;

#[cfg(test)]
mod tests;
