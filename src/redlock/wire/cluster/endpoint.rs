//! Where a server of a cluster is, as the cluster says it, and to whom it sends us with a command that is not its own.

use std::fmt;

use crate::error::NodeError;

/// A host and a port, as they were said. Nobody has looked whether it is one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Endpoint {
    /// A name or an address, without brackets.
    pub host: Box<str>,
    pub port: u16,
}

impl Endpoint {
    pub fn new(host: impl Into<Box<str>>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// What `by` says. A server that does not know under which name it is reached says none, and means its own.
    pub(super) fn told(host: Option<&[u8]>, port: u16, by: &Self) -> Option<Self> {
        let host = match host {
            None | Some(b"") => &*by.host,
            Some(host) => std::str::from_utf8(host).ok()?,
        };
        (port > 0).then(|| Self::new(host, port))
    }

    /// Replaces an unknown host in a redirection from `by`, if the port identifies the server.
    pub(crate) fn resolve<'a>(
        &mut self,
        by: &Self,
        masters: impl Iterator<Item = &'a Self>,
    ) -> Result<(), NodeError> {
        if self.host.as_bytes() != UNKNOWN_HOST {
            return Ok(());
        }
        let port = self.port;
        let mut candidates = masters.filter(|master| master.port == port);
        self.host = match (candidates.next(), candidates.next()) {
            (master, None) if port != by.port => master.unwrap_or(by).host.clone(),
            _ => {
                let text = format!(
                    "{by} redirects to a server without a hostname: set cluster-announce-hostname, \
                     or cluster-preferred-endpoint-type ip"
                );
                return Err(NodeError::Server(text.into()));
            }
        };
        Ok(())
    }
}

/// The host of a server that announces no hostname in a cluster that prefers hostnames.
pub(super) const UNKNOWN_HOST: &[u8] = b"?";

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Why a server of a cluster has not done what it was asked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Redirection {
    /// The slot is moving, and the key is not there any more: that server takes this one command, behind `ASKING`.
    Ask(Endpoint),
    /// The slot is that server's.
    Moved(Endpoint),
    /// Some of the command's keys have moved, and others not yet.
    TryAgain,
}

impl Redirection {
    /// Reads an error of `by`, if it is one of these.
    pub(crate) fn read(text: &[u8], by: &Endpoint) -> Option<Self> {
        let mut words = text.split(|byte| *byte == b' ');
        let kind = match words.next()? {
            b"ASK" => Self::Ask,
            b"MOVED" => Self::Moved,
            b"TRYAGAIN" => return Some(Self::TryAgain),
            _ => return None,
        };
        // Behind the slot. IPv6 addresses have no brackets there.
        let place = words.nth(1)?;
        let colon = place.iter().rposition(|byte| *byte == b':')?;
        let port = std::str::from_utf8(&place[colon + 1..]).ok()?.parse().ok()?;
        Endpoint::told(Some(&place[..colon]), port, by).map(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirections_are_read() {
        let by = Endpoint::new("10.0.0.1", 7001);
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
            assert_eq!(Redirection::read(text.as_bytes(), &by), expected, "{text}");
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
