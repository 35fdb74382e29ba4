//! Agreement on the master of a Sentinel node: the server that a majority of the sentinels names,
//! and how long a client may rely on that.
//!
//! A master that is cut off from its sentinels can keep accepting writes indefinitely, alongside
//! the server that replaced it. A sentinel's report is therefore trusted only for a short window
//! after it was requested. That bounds the time for which both masters are in use:
//!
//! 1. Suppose that one client relies on the old master and another on the new one. Each has reports
//!    from a majority of the sentinels.
//! 2. The two majorities share a sentinel, and a sentinel never reverts to an older configuration.
//! 3. That sentinel therefore named the old master before the second client found the new one.
//! 4. The first client thus stops using the old master at most one window after that moment.
//!
//! The new master is quarantined for this window plus the longest TTL (see `rules/restart.rs`).

use std::time::Duration;

use crate::types::Time;

/// The latest report from each sentinel about the master's address. An entry is `None` until that
/// sentinel has replied.
#[derive(Debug)]
pub struct MasterReports<Address>(Vec<Option<Report<Address>>>);

/// One sentinel's reply to a query for the master's address.
#[derive(Debug)]
struct Report<Address> {
    /// The master's address, or `None` if the sentinel does not know the service.
    master: Option<Address>,
    /// Time at which the query was sent.
    requested_at: Time,
    /// How long the sentinel had been naming this server as the master without interruption. Zero
    /// if unknown.
    tenure: Duration,
}

impl<Address: PartialEq> MasterReports<Address> {
    /// Creates an empty set of reports for the given number of sentinels.
    pub fn new(sentinels: usize) -> Self {
        Self((0..sentinels).map(|_| None).collect())
    }

    /// Records the reply of `sentinel`, which named `master`, in place of its previous reply.
    /// `requested_at` is when the query was sent.
    pub fn record(
        &mut self,
        sentinel: usize,
        master: Option<Address>,
        requested_at: Time,
        tenure: Duration,
    ) {
        self.0[sentinel] = Some(Report { master, requested_at, tenure });
    }

    /// Returns the master that a majority of all sentinels names, and the time until which the
    /// client may rely on that without newer reports.
    ///
    /// Each report is valid for `trusted_for` after it was requested.
    pub fn master(&self, trusted_for: Duration) -> Option<(&Address, Time)> {
        self.0.iter().flatten().filter_map(|report| report.master.as_ref()).find_map(|master| {
            let request_times = self.naming(master).map(|report| report.requested_at);
            Some((master, self.reached_by_majority(request_times)?.after(trusted_for)))
        })
    }

    /// Returns the tenure of `master`: how long a majority of the sentinels has been naming it.
    /// Only reports that were requested less than `trusted_for` ago count.
    ///
    /// After a failover, a new master is quarantined. The tenure can be deducted from the
    /// quarantine, even if no client was connected. This is safe because no client can have seen a
    /// majority for another master during the tenure.
    pub fn tenure(&self, master: &Address, now: Time, trusted_for: Duration) -> Duration {
        let trusted = self.naming(master).filter(|it| now < it.requested_at.after(trusted_for));
        self.reached_by_majority(trusted.map(|report| report.tenure)).unwrap_or_default()
    }

    /// Returns the reports that name `master`.
    fn naming(&self, master: &Address) -> impl Iterator<Item = &Report<Address>> {
        self.0.iter().flatten().filter(move |report| report.master.as_ref() == Some(master))
    }

    /// Returns the highest value that a majority of all sentinels has reached. For example, with
    /// three sentinels and the values 2, 5 and 9, returns 5.
    ///
    /// `values` has at most one value per sentinel. Returns `None` if fewer than a majority of the
    /// sentinels have a value.
    fn reached_by_majority<T: Ord>(&self, values: impl Iterator<Item = T>) -> Option<T> {
        let mut values: Vec<_> = values.collect();
        values.sort_unstable();
        values.into_iter().nth_back(self.0.len() / 2)
    }

    /// Returns `true` if a majority of the sentinels does not know the service.
    pub fn is_unknown(&self) -> bool {
        let unknown = self.0.iter().flatten().filter(|report| report.master.is_none());
        unknown.count() > self.0.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    /// Returns the master that a majority names, and the time until which that is trusted. Each
    /// entry of `reports` is one sentinel's answer and the second at which it was requested.
    fn named<'a>(reports: &[Option<(&'a str, u64)>]) -> Option<(&'a str, Time)> {
        let mut state = MasterReports::new(reports.len());
        for (sentinel, report) in reports.iter().enumerate() {
            if let Some((name, requested_at)) = report {
                state.record(sentinel, Some(*name), at(*requested_at), secs(0));
            }
        }
        let found = state.master(secs(5));
        found.map(|(master, until)| (*master, until))
    }

    #[test]
    fn master_is_valid_while_a_majority_of_reports_is_trusted() {
        let a = |until| Some(("a", at(until)));
        assert_eq!(named(&[Some(("a", 3)), Some(("a", 7)), Some(("a", 5))]), a(10));
        assert_eq!(named(&[Some(("b", 9)), Some(("a", 7)), Some(("a", 5))]), a(10));
        assert_eq!(named(&[Some(("a", 3)), None, Some(("a", 4)), None, Some(("a", 1))]), a(6));
        for too_few in
            [&[Some(("a", 3)), None][..], &[Some(("a", 3)), Some(("b", 3)), None], &[None], &[]]
        {
            assert_eq!(named(too_few), None, "{too_few:?}");
        }
    }

    #[test]
    fn tenure_needs_recent_reports_from_a_majority() {
        let mut reports = MasterReports::new(3);
        reports.record(0, Some("a"), at(1), secs(90));
        reports.record(1, Some("b"), at(3), secs(80));
        assert_eq!(reports.tenure(&"a", at(3), secs(5)), secs(0));
        reports.record(2, Some("a"), at(3), secs(20));
        assert_eq!(reports.tenure(&"a", at(3), secs(5)), secs(20));
        assert_eq!(reports.tenure(&"a", at(6), secs(5)), secs(0));
    }

    #[test]
    fn service_is_unknown_if_a_majority_does_not_know_it() {
        let mut reports = MasterReports::new(3);
        reports.record(0, None, at(1), secs(0));
        reports.record(1, Some("a"), at(1), secs(0));
        assert!(!reports.is_unknown());
        reports.record(1, None, at(2), secs(0));
        assert!(reports.is_unknown() && reports.master(secs(5)).is_none());
    }
}
