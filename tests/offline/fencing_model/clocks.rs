//! A model check of the conditions on clocks under which a counter never decreases (A5).
//!
//! The token model assumes that a node resumes a lost counter at or above the highest count that it
//! has had. This model checks that assumption for a slow and a fast node. Clients may propose any
//! start or none, and may raise a counter to any granted count at any time.
//!
//! A grant takes one tick and adds one, which is the highest permitted rate. All values are relative
//! to the current time, so the search covers runs of any length.

use crate::search::Search;

/// The settings and the environment. All durations are in ticks.
#[derive(Clone, Copy, Debug, Default)]
struct Rules {
    /// The difference between the nodes' clocks.
    skew: i8,
    /// The furthest that an accepted proposal is ahead of the node's clock.
    window: i8,
    /// The least time from a loss of counts to the node's next grant, if nodes lose counts.
    outage: Option<i8>,
    /// The counter TTL, if counters expire.
    ttl: Option<i8>,
    /// The size of one backward step of each clock.
    step_back: i8,
    /// Whether some clients set the plain TTL with every write. Their confirmation sets none, but
    /// follows their grant within a time that is negligible beside the TTL.
    older_clients: bool,
    /// Whether the nodes cannot tell their run, and so consult the clock at every grant.
    unknown_run: bool,
    flaw: Option<Flaw>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Flaw {
    /// A node accepts a proposal beyond the window.
    NoUpperBound,
    /// A node accepts a proposal that is behind its clock.
    NoLowerBound,
    /// A grant sets the plain TTL, even if the count is ahead of the clock.
    GrantSetsPlainTtl,
    /// A raise does not postpone the expiry.
    RaiseKeepsExpiry,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct State {
    nodes: [Node; 2],
    /// The highest count that a grant has returned.
    granted: i8,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct Node {
    clock: i8,
    has_stepped_back: bool,
    counter: Option<Counter>,
    /// The highest count that the node has had.
    peak: i8,
    /// The remaining time until the node may grant again.
    outage: i8,
}

#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct Counter {
    count: i8,
    is_of_this_run: bool,
    /// The reading of the node's clock from which the counter may be gone.
    expiry: i8,
}

impl Rules {
    /// Returns `true` if every possible grant exceeds all earlier counts of its node.
    fn counts_increase(self) -> bool {
        let past = self.past();
        let node =
            |clock| Node { clock, has_stepped_back: false, counter: None, peak: past, outage: 0 };
        let first = State { nodes: [node(0), node(self.skew)], granted: past };
        let mut search = Search::new([first]);
        let decrease = search.run(|search, &state| {
            let mut found = vec![self.tick(state)];
            for (n, node) in state.nodes.into_iter().enumerate() {
                let with = |node| {
                    let mut next = state;
                    next.nodes[n] = node;
                    next
                };
                for counter in self.grants(node) {
                    if counter.count <= node.peak {
                        return Some(());
                    }
                    let granted = state.granted.max(counter.count);
                    found.push(self.tick(State { granted, ..with(node.store(counter)) }));
                }
                found.extend(self.raises(node, state.granted).into_iter().map(with));
                found.extend(self.faults(node).into_iter().map(with));
            }
            search.add_all(found);
            None
        });
        println!("{self:?}: {search}");
        decrease.is_none()
    }

    /// Returns the counters that a grant can write. A rejected proposal has the effect of none.
    fn grants(self, node: Node) -> Vec<Counter> {
        let mut found = Vec::new();
        if node.outage > 0 {
            return found;
        }
        let least = -i8::from(self.flaw == Some(Flaw::NoLowerBound));
        let most = self.window + i8::from(self.flaw == Some(Flaw::NoUpperBound));
        for start in node.clock + least..=node.clock + most {
            let count = 1 + match node.counter {
                Some(counter) if counter.is_of_this_run && !self.unknown_run => counter.count,
                Some(counter) => counter.count.max(start),
                None => start,
            };
            let counter = |from| Counter { count, is_of_this_run: true, expiry: self.expiry(from) };
            found.push(counter(node.clock.max(count)));
            let is_older = self.older_clients && start == node.clock;
            if is_older || self.flaw == Some(Flaw::GrantSetsPlainTtl) {
                found.push(counter(node.clock));
            }
        }
        found
    }

    /// Returns the results of a confirmation, a convergence or a repair, which can create a counter.
    fn raises(self, node: Node, granted: i8) -> Vec<Node> {
        let created =
            Counter { count: self.past(), is_of_this_run: false, expiry: self.expiry(node.clock) };
        let before = node.counter.unwrap_or(created);
        let mut found = Vec::new();
        for count in (before.count + 1..=granted).filter(|_| node.outage == 0) {
            let expiry = before.expiry.max(self.expiry(count));
            found.push(node.store(Counter { count, expiry, ..before }));
            if self.older_clients {
                found.push(node.store(Counter { count, expiry: created.expiry, ..before }));
            }
            if self.flaw == Some(Flaw::RaiseKeepsExpiry) {
                found.push(node.store(Counter { count, ..before }));
            }
        }
        found
    }

    /// Returns the results of an expiry, a step of the clock, and a loss of some or all counts.
    fn faults(self, node: Node) -> Vec<Node> {
        let mut found = Vec::new();
        if self.ttl.is_some() && node.counter.is_some_and(|it| it.expiry <= node.clock) {
            found.push(Node { counter: None, ..node });
        }
        if self.step_back > 0 && !node.has_stepped_back {
            found.push(Node { clock: node.clock - self.step_back, has_stepped_back: true, ..node });
        }
        if let (Some(outage), Some(counter)) = (self.outage, node.counter) {
            found.push(Node { counter: None, outage, ..node });
            for count in self.past()..=counter.count {
                let counter = Counter { count, is_of_this_run: self.unknown_run, ..counter };
                found.push(Node { counter: Some(counter), outage, ..node });
            }
        }
        found
    }

    fn tick(self, mut state: State) -> State {
        let age = |value: &mut i8| *value = (*value - 1).max(self.past());
        age(&mut state.granted);
        for node in &mut state.nodes {
            age(&mut node.peak);
            node.outage = (node.outage - 1).max(0);
            if let Some(counter) = &mut node.counter {
                age(&mut counter.count);
                age(&mut counter.expiry);
            }
        }
        state
    }

    fn expiry(self, from: i8) -> i8 {
        self.ttl.map_or_else(|| self.past(), |ttl| from + ttl)
    }

    /// Returns the value that stands for all those below every possible clock reading.
    fn past(self) -> i8 {
        -self.step_back - 1
    }
}

impl Node {
    fn store(self, counter: Counter) -> Self {
        Self { counter: Some(counter), peak: self.peak.max(counter.count), ..self }
    }
}

#[test]
fn outage_must_cover_the_skew_and_the_proposal_window() {
    for (skew, window) in [(2, 0), (0, 2), (1, 1)] {
        for unknown_run in [false, true] {
            let rules = Rules { skew, window, unknown_run, ..Rules::default() };
            let survives = |outage| Rules { outage: Some(outage), ..rules }.counts_increase();
            assert!(survives(skew + window), "{rules:?}");
            assert!(!survives(skew + window - 1), "{rules:?}");
        }
    }
}

#[test]
fn proposal_needs_both_bounds() {
    let rules = Rules { skew: 1, window: 1, outage: Some(2), ttl: Some(0), ..Rules::default() };
    assert!(rules.counts_increase());
    for flaw in [Flaw::NoUpperBound, Flaw::NoLowerBound] {
        assert!(!Rules { flaw: Some(flaw), ..rules }.counts_increase(), "{flaw:?}");
    }
}

#[test]
fn expiry_tolerates_skew_beyond_the_ttl_if_every_write_postpones_it() {
    let rules = Rules { skew: 3, window: 1, ttl: Some(1), ..Rules::default() };
    assert!(rules.counts_increase());
    for flaw in [Flaw::GrantSetsPlainTtl, Flaw::RaiseKeepsExpiry] {
        assert!(!Rules { flaw: Some(flaw), ..rules }.counts_increase(), "{flaw:?}");
    }
}

#[test]
fn expiry_tolerates_a_backward_step_of_up_to_the_ttl() {
    let rules = Rules { skew: 1, window: 1, ttl: Some(1), ..Rules::default() };
    assert!(Rules { step_back: 1, ..rules }.counts_increase());
    assert!(!Rules { step_back: 2, ..rules }.counts_increase());
}

#[test]
fn ttl_of_older_clients_must_exceed_the_skew_and_the_proposal_window() {
    let rules = Rules { skew: 1, window: 1, older_clients: true, ..Rules::default() };
    assert!(Rules { ttl: Some(3), ..rules }.counts_increase());
    assert!(!Rules { ttl: Some(2), ..rules }.counts_increase());
}
