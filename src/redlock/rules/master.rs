//! Who is the master of a node that fails over: whom a majority of its sentinels name, and until when that may be relied on.
//!
//! One that is cut off from its sentinels goes on for as long as it likes, beside another that has taken its place. So a word
//! counts for a short while only. Two clients that rely on two masters have each heard a majority; one sentinel is in both, and
//! has never gone back. So the first master was named before the second one was met, and is left a short while after: which is
//! for how long the second one stays away, beside the longest ttl (`rules/restart.rs`).

use std::time::Duration;

use crate::types::time::Time;

/// What each sentinel has said last, if it has said anything.
#[derive(Debug)]
pub struct Words<Address>(Vec<Option<Word<Address>>>);

#[derive(Debug)]
struct Word<Address> {
    /// `None` is that it knows of no such master.
    master: Option<Address>,
    asked_at: Time,
    /// Time for which the sentinel had named this master without interruption. Zero if unknown.
    tenure: Duration,
}

impl<Address: PartialEq> Words<Address> {
    pub fn of(sentinels: usize) -> Self {
        Self((0..sentinels).map(|_| None).collect())
    }

    /// One of them says who the master was at some time since it was asked.
    pub fn heard(
        &mut self,
        sentinel: usize,
        master: Option<Address>,
        asked_at: Time,
        tenure: Duration,
    ) {
        self.0[sentinel] = Some(Word { master, asked_at, tenure });
    }

    /// The master that a majority of all of them names, and until when it is, if nobody says more.
    pub fn master(&self, trusted_for: Duration) -> Option<(&Address, Time)> {
        let majority = self.0.len() / 2 + 1;
        let words = || self.0.iter().flatten();
        words().filter_map(|word| word.master.as_ref()).find_map(|master| {
            let naming = words().filter(|word| word.master.as_ref() == Some(master));
            let mut asked: Vec<_> = naming.map(|word| word.asked_at).collect();
            asked.sort_unstable_by(|one, other| other.cmp(one));
            Some((master, asked.get(majority - 1)?.after(trusted_for)))
        })
    }

    /// Returns how long a majority has named `master`, counting only reports that are still trusted.
    ///
    /// No client can have seen a majority for another master in that time, so it counts towards
    /// the quarantine even if no client was connected.
    pub fn tenure(&self, master: &Address, now: Time, trusted_for: Duration) -> Duration {
        let trusted = self.0.iter().flatten().filter(|word| now < word.asked_at.after(trusted_for));
        let naming = trusted.filter(|word| word.master.as_ref() == Some(master));
        let mut tenures: Vec<_> = naming.map(|word| word.tenure).collect();
        tenures.sort_unstable_by(|one, other| other.cmp(one));
        tenures.get(self.0.len() / 2).copied().unwrap_or_default()
    }

    /// Whether a majority knows of no such master.
    pub fn is_unknown(&self) -> bool {
        let unknown = self.0.iter().flatten().filter(|word| word.master.is_none());
        unknown.count() > self.0.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn at(at: u64) -> Time {
        Time::from_nanos(0).after(secs(at))
    }

    /// What comes of it when sentinels have named these masters at these times.
    fn named<'a>(words: &[Option<(&'a str, u64)>]) -> Option<(&'a str, Time)> {
        let mut heard = Words::of(words.len());
        for (sentinel, word) in words.iter().enumerate() {
            if let Some((name, asked_at)) = word {
                heard.heard(sentinel, Some(*name), at(*asked_at), secs(0));
            }
        }
        let found = heard.master(secs(5));
        found.map(|(master, until)| (*master, until))
    }

    #[test]
    fn a_majority_of_all_names_it_for_as_long_as_its_words_count() {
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
        let mut words = Words::of(3);
        words.heard(0, Some("a"), at(1), secs(90));
        words.heard(1, Some("b"), at(3), secs(80));
        assert_eq!(words.tenure(&"a", at(3), secs(5)), secs(0));
        words.heard(2, Some("a"), at(3), secs(20));
        assert_eq!(words.tenure(&"a", at(3), secs(5)), secs(20));
        assert_eq!(words.tenure(&"a", at(6), secs(5)), secs(0));
    }

    #[test]
    fn one_that_a_majority_does_not_know_is_unknown() {
        let mut words = Words::of(3);
        words.heard(0, None, at(1), secs(0));
        words.heard(1, Some("a"), at(1), secs(0));
        assert!(!words.is_unknown());
        words.heard(1, None, at(2), secs(0));
        assert!(words.is_unknown() && words.master(secs(5)).is_none());
    }
}
