//! Compares the sentinel addresses in a URL with the sentinels that reply at them.
//!
//! Majorities are counted over addresses. Two clients' majorities are only certain to share a
//! sentinel if each address always leads to the same one.

use crate::redlock::wire::failover::sentinel::Details;

/// Observations of one service's sentinels.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    /// Number of addresses in the URL.
    pub(super) listed: usize,
    /// Address and details of each connection that replied.
    pub(super) replies: Vec<(Box<str>, Details)>,
    /// Whether every address has replied or failed.
    pub(super) is_complete: bool,
}

impl Census {
    /// Describes a mismatch between addresses and sentinels, if there is one.
    pub(crate) fn warning(&self) -> Option<Box<str>> {
        self.ambiguous_address().or_else(|| self.unlisted_sentinels()).map(Into::into)
    }

    /// Returns `true` if a sentinel refused a command that the comparison needs.
    pub(crate) fn is_unverified(&self) -> bool {
        self.replies.iter().any(|(_, it)| it.run_id.is_none() || it.sentinels.is_none())
    }

    /// Adds the replies from another set of connections to the same addresses.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.listed = self.listed.max(other.listed);
        self.replies.extend(other.replies);
        self
    }

    fn ambiguous_address(&self) -> Option<String> {
        let identified =
            || self.replies.iter().filter_map(|(address, it)| Some((address, it.run_id.as_ref()?)));
        let mut pairs = identified().flat_map(|one| identified().map(move |other| (one, other)));
        pairs.find_map(|((address, id), (other, other_id))| {
            match (address == other, id == other_id) {
                (true, false) => Some(format!("{address} leads to several sentinels")),
                (false, true) => Some(format!("{address} and {other} lead to the same sentinel")),
                _ => None,
            }
        })
    }

    /// Describes a URL that lists no majority of the known sentinels. An unlisted minority is
    /// tolerated, because sentinels remember peers that were removed.
    fn unlisted_sentinels(&self) -> Option<String> {
        let known = self.replies.iter().filter_map(|(_, details)| details.sentinels).max()?;
        let listed = self.listed;
        (listed <= known / 2).then(|| format!("the URL lists only {listed} of {known} sentinels"))
    }
}
