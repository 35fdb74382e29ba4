//! Addresses of cluster servers, and the redirections (`MOVED`, `ASK`, `TRYAGAIN`) that servers
//! return.

use std::fmt;

use crate::error::NodeError;

/// The host and port of a cluster server. The host has not been validated or resolved.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Endpoint {
    /// A hostname or an IP address. An IPv6 address has no brackets.
    pub host: Box<str>,
    pub port: u16,
}

impl Endpoint {
    pub fn new(host: impl Into<Box<str>>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Creates an endpoint from the host and port in a reply from `source`. Returns `None` if the
    /// port is zero or the host is not UTF-8.
    ///
    /// A missing or empty host means the host of `source`. Servers send that if they do not know
    /// the name under which clients reach them.
    pub(super) fn from_reply(host: Option<&[u8]>, port: u16, source: &Self) -> Option<Self> {
        let host = match host {
            None | Some(b"") => &*source.host,
            Some(host) => std::str::from_utf8(host).ok()?,
        };
        (port > 0).then(|| Self::new(host, port))
    }

    /// Fills in the host if a redirection from `source` gave it as `?` (unknown). Uses the host of
    /// the master that has this endpoint's port. If no master has that port, uses the host of
    /// `source`.
    ///
    /// Fails if the port is ambiguous: several masters have it, or `source` has it.
    pub(crate) fn resolve<'a>(
        &mut self,
        source: &Self,
        masters: impl Iterator<Item = &'a Self>,
    ) -> Result<(), NodeError> {
        if self.host.as_bytes() != UNKNOWN_HOST {
            return Ok(());
        }
        let port = self.port;
        let mut candidates = masters.filter(|master| master.port == port);
        self.host = match (candidates.next(), candidates.next()) {
            (master, None) if port != source.port => master.unwrap_or(source).host.clone(),
            _ => {
                let text = format!(
                    "{source} redirects to a server without a hostname: set \
                     cluster-announce-hostname, or cluster-preferred-endpoint-type ip"
                );
                return Err(NodeError::Server(text.into()));
            }
        };
        Ok(())
    }
}

/// The placeholder that a cluster reports as a server's host if the cluster is configured to use
/// hostnames and that server announces none.
pub(super) const UNKNOWN_HOST: &[u8] = b"?";

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// An error reply by which a cluster server tells the client to retry a command, usually elsewhere.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Redirection {
    /// The slot is migrating and the key is not on this server. The given server accepts this one
    /// command after `ASKING`.
    Ask(Endpoint),
    /// The slot belongs to the given server.
    Moved(Endpoint),
    /// The slot is migrating, and only some of the command's keys have moved.
    TryAgain,
}

impl Redirection {
    /// Parses an error reply from `source`. Returns `None` if it is not a valid redirection.
    pub(crate) fn parse(text: &[u8], source: &Endpoint) -> Option<Self> {
        let mut fields = text.split(|byte| *byte == b' ');
        let kind = match fields.next()? {
            b"ASK" => Self::Ask,
            b"MOVED" => Self::Moved,
            b"TRYAGAIN" => return Some(Self::TryAgain),
            _ => return None,
        };
        // The address follows the slot number. An IPv6 address has no brackets here.
        let address = fields.nth(1)?;
        let colon = address.iter().rposition(|byte| *byte == b':')?;
        let port = std::str::from_utf8(&address[colon + 1..]).ok()?.parse().ok()?;
        Endpoint::from_reply(Some(&address[..colon]), port, source).map(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_redirections() {
        let source = Endpoint::new("10.0.0.1", 7001);
        let to = |host: &str| Endpoint::new(host, 7002);
        for (text, expected) in [
            ("MOVED 3999 10.0.0.2:7002", Some(Redirection::Moved(to("10.0.0.2")))),
            ("ASK 3999 10.0.0.2:7002", Some(Redirection::Ask(to("10.0.0.2")))),
            ("MOVED 3999 ::1:7002", Some(Redirection::Moved(to("::1")))),
            ("MOVED 3999 cache-2.example:7002", Some(Redirection::Moved(to("cache-2.example")))),
            ("MOVED 3999 :7002", Some(Redirection::Moved(to("10.0.0.1")))),
            ("MOVED 3999 ?:7002", Some(Redirection::Moved(to("?")))),
            (
                "TRYAGAIN Multiple keys request during rehashing of slot",
                Some(Redirection::TryAgain),
            ),
            ("MOVED 3999 10.0.0.2:0", None),
            ("MOVED 3999 10.0.0.2", None),
            ("MOVED 3999", None),
            ("MOVED", None),
            ("CLUSTERDOWN The cluster is down", None),
            ("", None),
        ] {
            assert_eq!(Redirection::parse(text.as_bytes(), &source), expected, "{text}");
        }
    }

    #[test]
    fn unknown_host_is_resolved_only_by_a_unique_port() {
        let masters = [("a", 1), ("b", 2), ("c", 3), ("d", 3)].map(|it| Endpoint::new(it.0, it.1));
        for (port, expected) in [(1, None), (2, Some("b")), (3, None), (4, Some("a"))] {
            let mut to = Endpoint::new("?", port);
            let result = to.resolve(&masters[0], masters.iter());
            assert_eq!(result.ok().map(|()| &*to.host), expected);
        }
    }

    #[test]
    fn an_ipv6_address_is_shown_in_brackets() {
        let shown = ["::1", "a"].map(|host| Endpoint::new(host, 1).to_string());
        assert_eq!(shown, ["[::1]:1", "a:1"]);
    }
}
