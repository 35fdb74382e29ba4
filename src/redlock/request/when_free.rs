//! When a key may be free, as far as a request that was refused knows, and whether it would hear of that.

use std::time::Duration;

use smallvec::SmallVec;

use crate::{
    redlock::{
        rules::quorum::Quorum,
        util::nodes::{NodeId, NodeSet},
    },
    types::time::Time,
};

/// What a request that was refused knows of the nodes.
#[derive(Debug, Default)]
pub struct Outlook {
    nodes: SmallVec<[Sight; 7]>,
    /// The latest change that a node told of, and how much time its key had left.
    changed: Option<(Time, Duration)>,
    /// How much time the key has left whenever it is extended, if that was seen.
    beat: Option<Duration>,
    /// When the end of the key was last seen to have moved, and to where.
    moved: Option<(Time, Time)>,
    /// How many attempts were refused since.
    in_vain: u32,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Sight {
    /// It may grant the lock, for all we know.
    #[default]
    Open,
    /// Somebody else's key is there, until then if nobody ends it before.
    Taken { until: Option<Time>, word: Word },
    /// It has no vote before then, as it was restarted.
    Out { until: Time },
    /// It has no connection. There will be a new one, and that is heard of.
    Away,
    /// It answers and cannot do it. It is not free, and will not say when it is.
    Failing,
}

/// Whether a node tells when its key changes. It does so once for each time that it was asked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Word {
    None,
    Given,
    /// It has told, and is to be asked again.
    Kept,
}

impl Outlook {
    /// For another request.
    pub fn reset(&mut self) {
        self.nodes.clear();
        (self.changed, self.beat, self.moved) = (None, None, None);
        self.in_vain = 0;
    }

    /// For what is heard after another attempt.
    pub fn begin(&mut self, nodes: usize) {
        self.nodes.clear();
        self.nodes.resize(nodes, Sight::Open);
        self.in_vain += 1;
    }

    pub fn taken(&mut self, node: NodeId) {
        self.see(node, Sight::Taken { until: None, word: Word::None });
    }

    /// It answers and cannot do it.
    pub fn failed(&mut self, node: NodeId) {
        self.see(node, Sight::Failing);
    }

    pub fn out(&mut self, node: NodeId, until: Time) {
        self.see(node, Sight::Out { until });
    }

    /// Nothing is known of the node until it is connected again.
    pub fn gone_silent(&mut self, node: NodeId) {
        self.see(node, Sight::Away);
    }

    /// It may have changed unnoticed, or is known to be free.
    pub fn freed(&mut self, node: NodeId) {
        if self.sight(node) != Sight::Failing {
            self.see(node, Sight::Open);
        }
    }

    /// The key there was ours, and is gone.
    pub fn deleted(&mut self, node: NodeId) {
        if matches!(self.sight(node), Sight::Taken { .. }) {
            self.see(node, Sight::Open);
        }
    }

    /// Its key ends then, if ever, and it `tells` if that changes.
    pub fn ends(&mut self, now: Time, node: NodeId, until: Option<Time>, tells: bool) {
        if self.sight(node) == Sight::Failing {
            return; // Whatever becomes of its key.
        }
        until.into_iter().for_each(|until| self.compare(now, until));
        // A server without room for those who wait tells them of changes that are none, again and again.
        let word = if tells && self.in_vain < IN_VAIN_MAX { Word::Given } else { Word::None };
        self.see(node, Sight::Taken { until, word });
    }

    /// What the key's end says of how its holders go about it.
    fn compare(&mut self, now: Time, until: Time) {
        if let Some((at, left)) = self.changed {
            // What had all of its time yet was not extended: it went from hand to hand.
            self.beat = Some(left).filter(|left| *left < until.since(at) * 7 / 8);
        }
        let is_moved = |(at, end): (Time, Time)| {
            until.since(end).max(end.since(until)) > now.since(at) / 4 + PRECISION
        };
        if self.moved.is_none_or(is_moved) {
            self.moved = Some((now, until));
            self.in_vain = 0;
        }
    }

    /// It tells that its key has changed: that is gone, or was extended, or is another one by now. Who keeps a lock alive
    /// extends it whenever so much of its time is left, and gives it up at any time. If this looks like an extension, it
    /// says how much was left.
    pub fn changed(&mut self, now: Time, node: NodeId) -> Option<Duration> {
        // Others are still to say what they know by now, or are not to be believed.
        let Sight::Taken { until, word: Word::Given } = self.sight(node) else {
            return None;
        };
        let left = until.map_or(Duration::MAX, |until| until.since(now));
        self.changed = Some((now, left));
        let extends = |beat: Duration| left.abs_diff(beat) <= beat / 64 + PRECISION;
        if self.beat.is_some_and(extends) {
            self.see(node, Sight::Taken { until, word: Word::Kept });
            return Some(left);
        }
        self.freed(node);
        None
    }

    /// Its key may change without a word, whatever it has promised.
    pub fn doubt(&mut self, node: NodeId) {
        if let Sight::Taken { until, .. } = self.sight(node) {
            self.see(node, Sight::Taken { until, word: Word::None });
        }
    }

    /// Whether a node that had promised to tell has not, though its key has gone before its time.
    pub fn is_betrayed(&self, now: Time, node: NodeId) -> bool {
        matches!(
            self.sight(node),
            Sight::Taken { until: Some(until), word: Word::Given } if until > now
        )
    }

    /// Whom to ask how long they will be taken: those of which that is not known, where some have told of a change, else
    /// all that can say. Who has told promises nothing new until it has answered.
    pub fn ask(&mut self) -> NodeSet {
        let (mut known, mut kept, mut open) = Default::default();
        for node in self.all() {
            let into: &mut NodeSet = match self.sight(node) {
                Sight::Taken { until, word: Word::Kept } => {
                    self.see(node, Sight::Taken { until, word: Word::None });
                    &mut kept
                }
                Sight::Taken { .. } => &mut known,
                Sight::Open => &mut open,
                Sight::Out { .. } | Sight::Away | Sight::Failing => continue,
            };
            into.insert(node);
        }
        let asked = if kept.is_empty() { known } else { kept };
        asked.chain(open).collect()
    }

    /// When a quorum of nodes may be free: the past if it may be now, `None` if nobody can say.
    pub fn free_at(&self, quorum: Quorum) -> Option<Time> {
        let closed = self.nodes.iter().filter(|sight| **sight != Sight::Open).count();
        // So many of the keys have to go.
        let too_many = closed.saturating_sub(quorum.spare());
        if too_many == 0 {
            return Some(Time::from_nanos(0));
        }
        let mut ends: SmallVec<[Time; 7]> = self
            .nodes
            .iter()
            .filter_map(|sight| match sight {
                Sight::Taken { until, .. } => *until,
                Sight::Out { until } => Some(*until),
                Sight::Away | Sight::Failing | Sight::Open => None,
            })
            .collect();
        ends.sort_unstable();
        ends.get(too_many - 1).copied()
    }

    /// Whether no quorum can come free before its time without a word that we hear.
    pub fn is_told(&self, quorum: Quorum) -> bool {
        let is_heard = |sight: &&Sight| match sight {
            Sight::Away | Sight::Out { .. } => true,
            Sight::Taken { word, .. } => *word != Word::None,
            Sight::Open | Sight::Failing => false,
        };
        self.nodes.iter().filter(is_heard).count() > quorum.spare()
    }
}

impl Outlook {
    fn all(&self) -> impl Iterator<Item = NodeId> + use<> {
        NodeId::all(u8::try_from(self.nodes.len()).unwrap_or(u8::MAX))
    }

    fn sight(&self, node: NodeId) -> Sight {
        self.nodes.get(node.index()).copied().unwrap_or_default()
    }

    fn see(&mut self, node: NodeId, sight: Sight) {
        if let Some(slot) = self.nodes.get_mut(node.index()) {
            *slot = sight;
        }
    }
}

/// How exactly ends are known, and extensions in time: nodes count milliseconds.
const PRECISION: Duration = Duration::from_millis(2);

/// More than a lock can go from hand to hand before its end is seen to move.
const IN_VAIN_MAX: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::from_nanos(millis * 1_000_000)
    }

    fn outlook(nodes: u8) -> (Outlook, Vec<NodeId>) {
        let mut outlook = Outlook::default();
        outlook.begin(nodes.into());
        (outlook, NodeId::all(nodes).collect())
    }

    #[test]
    fn a_quorum_may_be_free_once_enough_keys_have_ended() {
        let (mut outlook, nodes) = outlook(5);
        let quorum = Quorum::of(5);
        nodes.iter().take(4).for_each(|node| outlook.taken(*node));
        assert_eq!(outlook.free_at(quorum), None, "nobody has said");
        outlook.ends(at(0), nodes[0], Some(at(30)), true);
        assert_eq!(outlook.free_at(quorum), None, "one of two");
        outlook.ends(at(0), nodes[1], Some(at(10)), true);
        outlook.out(nodes[2], at(20));
        assert_eq!(outlook.free_at(quorum), Some(at(20)), "the second of four");
        outlook.freed(nodes[3]);
        assert_eq!(outlook.free_at(quorum), Some(at(10)), "the first of three");
        outlook.freed(nodes[0]);
        assert_eq!(outlook.free_at(quorum), Some(at(0)), "now");
        outlook.begin(5);
        nodes.iter().take(3).for_each(|node| outlook.failed(*node));
        assert_eq!(outlook.free_at(quorum), None, "nodes that fail are not free");
        outlook.freed(nodes[0]);
        assert_eq!(outlook.free_at(quorum), None, "whatever becomes of their keys");
        outlook.gone_silent(nodes[0]);
        assert_eq!(outlook.free_at(quorum), None, "nor are those that are away");
        outlook.freed(nodes[0]);
        assert_eq!(outlook.free_at(quorum), Some(at(0)), "but when they are back");
    }

    #[test]
    fn who_is_told_by_too_few_is_not_told() {
        let (mut outlook, nodes) = outlook(5);
        let quorum = Quorum::of(5);
        nodes.iter().for_each(|node| outlook.taken(*node));
        nodes.iter().take(2).for_each(|node| outlook.ends(at(0), *node, None, true));
        assert!(!outlook.is_told(quorum), "three may come free without a word");
        outlook.ends(at(0), nodes[2], Some(at(9)), false);
        assert!(!outlook.is_told(quorum), "it does not tell");
        outlook.gone_silent(nodes[2]);
        assert!(outlook.is_told(quorum), "that it is back will be heard of");
        outlook.failed(nodes[2]);
        assert!(!outlook.is_told(quorum), "that it works again will not");
    }

    #[test]
    fn an_extension_is_told_from_a_release_by_its_time() {
        let (mut outlook, nodes) = outlook(1);
        // Extended every three seconds, to live for nine.
        outlook.ends(at(0), nodes[0], Some(at(9_000)), true);
        assert_eq!(outlook.changed(at(3_000), nodes[0]), None, "nobody knows it yet");
        outlook.begin(1);
        outlook.ends(at(0), nodes[0], Some(at(12_000)), true);
        assert_eq!(outlook.changed(at(6_010), nodes[0]), Some(Duration::from_millis(5_990)));
        assert_eq!(outlook.ask().collect::<Vec<_>>(), nodes);
        assert!(!outlook.is_told(Quorum::of(1)), "until it has answered");
        outlook.ends(at(0), nodes[0], Some(at(15_010)), true);
        assert_eq!(outlook.changed(at(8_000), nodes[0]), None, "it is too early for that");
        assert_eq!(outlook.free_at(Quorum::of(1)), Some(at(0)));
    }

    /// Locks that are held for equally long, each for a little.
    #[test]
    fn what_goes_from_hand_to_hand_has_no_beat() {
        let (mut outlook, nodes) = outlook(1);
        for release in [1_000, 2_000, 3_000] {
            outlook.begin(1);
            outlook.ends(at(0), nodes[0], Some(at(release + 8_000)), true);
            assert_eq!(outlook.changed(at(release), nodes[0]), None, "{release}");
        }
    }
}
