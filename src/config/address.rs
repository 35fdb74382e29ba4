//! Node addresses: TCP endpoints, Unix sockets, Sentinel services and clusters.
//!
//! Addresses are compared in a canonical form, which detects different spellings of the same server
//! as far as that is possible without I/O.

use std::{
    fmt,
    net::IpAddr,
    path::{Component, Path, PathBuf},
};

/// The address of a node, in the form used for connecting.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Address {
    Tcp {
        host: Host,
        /// Never 0.
        port: u16,
    },
    /// A Unix socket path. It is absolute, at most 107 bytes long, and has no NUL, `//`, `.`
    /// component or trailing `/`. A `..` is kept, because its target depends on symbolic links.
    Unix(PathBuf),
    /// A master that is discovered through Redis Sentinel.
    Service(Service),
    /// The seed servers from which a Redis Cluster is discovered.
    ///
    /// There is at least one seed, and all are distinct [`Address::Tcp`] addresses.
    Cluster(Vec<Self>),
}

/// A Redis Sentinel service: a master name and the sentinels that monitor it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Service {
    /// The master name in the sentinels' configuration.
    pub(crate) name: Box<str>,
    /// Between 1 and 15 distinct [`Address::Tcp`] addresses.
    pub(crate) sentinels: Vec<Address>,
}

impl Address {
    /// Returns `true` if both addresses appear to refer to the same node, judged without I/O.
    ///
    /// Two Sentinel services match if they have the same name and share a sentinel. A cluster
    /// matches another address if any of its seed servers matches that address. One seed is enough,
    /// because a server belongs to only one cluster.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let others = other.identities();
        self.identities().iter().any(|identity| others.contains(identity))
    }

    /// Returns texts of which two addresses share one if they [are the same](Self::is_same).
    pub(crate) fn identities(&self) -> Vec<String> {
        match self {
            Self::Service(Service { name, sentinels }) => {
                sentinels.iter().map(|it| format!("{}/{name}", it.canonical())).collect()
            }
            Self::Cluster(seeds) => seeds.iter().flat_map(Self::identities).collect(),
            Self::Tcp { .. } | Self::Unix(_) => vec![self.canonical().to_string()],
        }
    }

    /// Returns the form in which addresses are compared. Removes a host name's trailing dot and
    /// resolves `..` in a path. Parsing has already normalized everything else. Sentinel and
    /// cluster addresses are returned unchanged.
    pub(super) fn canonical(&self) -> Self {
        match self {
            Self::Tcp { host: Host::Name(name), port } => {
                let name = name.trim_suffix('.');
                Self::Tcp { host: Host::Name(name.into()), port: *port }
            }
            Self::Tcp { .. } | Self::Cluster(_) | Self::Service(_) => self.clone(),
            Self::Unix(path) => Self::Unix(without_parents(path)),
        }
    }
}

impl fmt::Display for Address {
    /// Formats the address as it appears in a URL after `redis://`, `redis+sentinel://` or
    /// `redis+cluster://`. A Unix socket is formatted as a complete URL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } => write!(f, "{host}:{port}"),
            Self::Unix(path) => {
                f.write_str("unix:")?;
                path.as_os_str().as_encoded_bytes().iter().try_for_each(|&byte| match byte {
                    b'%' | b'?' | b'#' => write!(f, "%{byte:02X}"),
                    b'!'..=b'~' => write!(f, "{}", char::from(byte)),
                    _ => write!(f, "%{byte:02X}"),
                })
            }
            Self::Service(Service { name, sentinels }) => {
                write_addresses(f, sentinels)?;
                write!(f, "/{name}")
            }
            Self::Cluster(seeds) => write_addresses(f, seeds),
        }
    }
}

fn write_addresses(f: &mut fmt::Formatter<'_>, addresses: &[Address]) -> fmt::Result {
    let commas = std::iter::once("").chain(std::iter::repeat(","));
    addresses.iter().zip(commas).try_for_each(|(address, comma)| write!(f, "{comma}{address}"))
}

/// The host part of a TCP address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Host {
    /// An IP address. IPv4-mapped IPv6 addresses are stored as IPv4.
    Ip(IpAddr),
    /// A lowercase host name for the system resolver. A trailing dot is kept, because it disables
    /// the resolver's search domains.
    ///
    /// An IPv6 address with a zone (`fe80::1%eth0`) is also stored as a name, because only the
    /// system can map an interface name to its index.
    Name(Box<str>),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(IpAddr::V4(ip)) => ip.fmt(f),
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            Self::Name(name) => match name.split_once('%') {
                Some((ip, zone)) => write!(f, "[{ip}%25{zone}]"),
                None => f.write_str(name),
            },
        }
    }
}

/// Resolves each `..` in an absolute path lexically, ignoring symbolic links.
fn without_parents(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => {
                // At the root, `pop` does nothing, which matches how the kernel treats `/..`.
                resolved.pop();
            }
            component => resolved.push(component),
        }
    }
    resolved
}

/// Converts the bytes of a path in a URL. On Windows they must be UTF-8.
pub(super) fn path_from_bytes(bytes: Vec<u8>) -> Result<PathBuf, &'static str> {
    #[cfg(unix)]
    let path: std::ffi::OsString = std::os::unix::ffi::OsStringExt::from_vec(bytes);
    #[cfg(windows)]
    let path = String::from_utf8(bytes).map_err(|_| "a path must be valid UTF-8")?;
    Ok(path.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_components_are_resolved_lexically() {
        for (path, resolved) in
            [("/a", "/a"), ("/a/../b", "/b"), ("/../../a", "/a"), ("/a/b/../../c", "/c")]
        {
            assert_eq!(without_parents(Path::new(path)), Path::new(resolved));
        }
    }
}
