//! Checks on what a label adds: labelled values, dated tokens and hold records.

use quorlock::internal::{engine::Grant, kind::LockKind};

use super::Check;
use crate::sim::{
    link::Link,
    node::labels::{is_carried, is_dated},
    wire::HoldRecord,
    world::World,
};

impl World {
    /// Checks that the command `call` on link `l` has its client's label wherever it needs one.
    pub fn check_label(&mut self, l: usize, call: usize, words: &[&[u8]]) {
        let Link { client: c, node: n, .. } = self.links[l];
        if !is_carried(&self.calls[call].0, words, self.plan.labels[c]) {
            self.violated(Check::Label, format!("c{c} sends n{n} the wrong label"));
        }
    }

    /// Counts the first grant of a token that client `c` has created, and checks any date in it.
    pub(super) fn check_date(&mut self, c: usize, grant: &Grant) {
        let has_label = !self.plan.labels[c].is_empty();
        let has_date = is_dated(&grant.token, self.wall_clock(0) as u64 / 1_000_000);
        self.tally.labelled += u64::from(has_label);
        self.tally.dated += u64::from(has_date);
        if has_date && (!has_label || grant.kind == LockKind::Shared) {
            self.violated(Check::Label, format!("c{c} dates a token that should have no date"));
        }
    }

    /// Checks that a hold record comes from a client with a label, names a known token, and
    /// expires within the longest minimum hold.
    pub fn check_hold_record(&mut self, l: usize, record: HoldRecord) {
        let c = self.links[l].client;
        self.tally.hold_records += 1;
        let mut tokens = self.oracle.tokens.iter();
        let is_known = tokens.any(|token| token.id.to_le_bytes().starts_with(&record.digits));
        let expires = (1..=self.plan.ttls_ms[2]).contains(&record.ttl_ms);
        if self.plan.labels[c].is_empty() || !is_known || !expires {
            self.violated(Check::Label, format!("c{c} writes {record:?}"));
        }
    }
}

#[test]
fn labelled_clients_among_others() {
    use crate::sim::{hold_all, world::CACHING};
    let tally = hold_all((CACHING + 1000..).take(96));
    assert!(tally.dated > 0 && tally.labelled < tally.acquired, "{tally}");
    assert!(tally.labels_read > 0 && tally.hold_records > 0, "{tally}");
}
