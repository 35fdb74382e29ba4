//! Compares the sentinel addresses in a URL with the sentinels that reply at them.
//!
//! Majorities are counted over addresses. Two clients' majorities are only certain to share a
//! sentinel if each address always leads to the same one.

use crate::redlock::wire::failover::sentinel::Details;

/// The replies from the sentinel addresses in one node's URL, collected to check that each address
/// leads to one distinct sentinel and that enough sentinels are listed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    /// Number of sentinel addresses in the node's URL.
    pub(super) listed: usize,
    /// One entry per connection whose sentinel named a master in its latest reply. An entry has the
    /// sentinel's address and the details that it reported, such as its run ID and how many
    /// sentinels it knows.
    pub(super) replies: Vec<(Box<str>, Details)>,
    /// Whether the query to every sentinel address has been answered or has failed.
    pub(super) is_complete: bool,
}

impl Census {
    /// Returns a warning if an address in the URL leads to several sentinels, two addresses lead to
    /// the same sentinel, or the URL lists no majority of the sentinels.
    pub(crate) fn warning(&self) -> Option<Box<str>> {
        self.ambiguous_address().or_else(|| self.unlisted_sentinels()).map(Into::into)
    }

    /// Returns `true` if some sentinel replied but did not report its run ID or how many sentinels
    /// it knows. The sentinel addresses in the node's URL then cannot be fully checked.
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

    /// Returns a warning if the node's URL lists at most half of the sentinels that are known to
    /// monitor the master. The URL need not list them all, because sentinels keep counting peers
    /// that were removed.
    fn unlisted_sentinels(&self) -> Option<String> {
        let known = self.replies.iter().filter_map(|(_, details)| details.sentinels).max()?;
        let listed = self.listed;
        (listed <= known / 2).then(|| format!("the URL lists only {listed} of {known} sentinels"))
    }
}
