//! Builds the graph of all reachable states, and checks progress on it.

use crate::{
    queue_model::sharing::{
        config::{Model, Style},
        node::Node,
        properties::Violation,
        state::{Phase, State, Step},
    },
    search::Search,
};

struct Graph<'a> {
    states: &'a [State],
    /// The predecessors of each state and the steps from them.
    origins: Vec<Vec<(usize, Step)>>,
}

/// Returns the first violation and the steps that lead to it. Panics if there is none, but a client
/// that is not paused never gets the lock.
pub fn check(model: &Model) -> Option<(Violation, Vec<Step>)> {
    let mut node = Node::new(model);
    let (mut search, mut origins) = (Search::new([model.initial(&mut node)]), vec![Vec::new()]);
    let violation = search.run(|search, state| {
        for step in model.steps(state) {
            let mut next = *state;
            model.apply(&mut node, &mut next, step);
            if next != *state {
                let (index, is_new) = search.add(step, next);
                if is_new {
                    origins.push(Vec::new());
                }
                origins[index].push((search.current, step));
                if let Some(violation) = next.violation {
                    return Some((violation, index));
                }
            }
        }
        None
    });
    let graph = Graph { states: &search.states, origins };
    let found = violation
        .or_else(|| graph.deadlock(model).map(|at| (Violation::Deadlock, at)))
        .or_else(|| graph.starvation().map(|at| (Violation::Starved, at)))
        .map(|(violation, at)| (violation, search.steps(at)));
    let result =
        found.as_ref().map_or_else(|| "holds".into(), |(it, steps)| format!("{it:?} {steps:?}"));
    let roles: Vec<_> = model.clients.iter().map(|role| (role.kind, role.style)).collect();
    println!("{roles:?} {:?}: {result}; {search}", model.flaw);
    for (c, role) in model.clients.iter().enumerate().filter(|_| found.is_none()) {
        let holds = graph.states.iter().any(|state| state.clients[c].is_holder());
        assert!(holds || role.style == Style::Pauses, "{model:?}: client {c} never holds the lock");
    }
    found
}

impl Graph<'_> {
    /// Returns a state with a live waiter that no steps which are certain can lead to the lock.
    fn deadlock(&self, model: &Model) -> Option<usize> {
        (0..model.clients.len()).find_map(|c| {
            let held = (0..self.states.len()).filter(|at| self.states[*at].clients[c].is_holder());
            let can_hold = self.ancestors(held.collect(), Step::is_certain);
            let is_stuck =
                |at: &usize| self.states[*at].clients[c].is_live_waiter() && !can_hold[*at];
            (0..self.states.len()).find(is_stuck)
        })
    }

    /// Returns a state after a failed claim from which claims can go on failing for ever. Each
    /// waiter makes one request, so one of them then never gets the lock.
    ///
    /// A claim whose write is split does not count, because any call of the queue script before the
    /// acquire defeats it. Waiters escape from that by a random delay, which the model lacks.
    fn starvation(&self) -> Option<usize> {
        let mut misses = Vec::new();
        for (to, origins) in self.origins.iter().enumerate() {
            let is_queued = |c: usize| self.states[to].clients[c].phase == Phase::Queued;
            let is_miss = |step| matches!(step, Step::Claim(c) if is_queued(c));
            misses.extend(origins.iter().filter(|it| is_miss(it.1)).map(|(from, _)| (*from, to)));
        }
        loop {
            let can_miss = self.ancestors(misses.iter().map(|(from, _)| *from).collect(), |_| true);
            let before = misses.len();
            misses.retain(|(_, to)| can_miss[*to]);
            if misses.len() == before {
                return misses.first().map(|(_, to)| *to);
            }
        }
    }

    /// Returns for each state whether steps that satisfy `is_allowed` lead to one in `open`.
    fn ancestors(&self, mut open: Vec<usize>, is_allowed: impl Fn(Step) -> bool) -> Vec<bool> {
        let mut is_ancestor = vec![false; self.states.len()];
        while let Some(at) = open.pop() {
            if !std::mem::replace(&mut is_ancestor[at], true) {
                open.extend(self.origins[at].iter().filter(|it| is_allowed(it.1)).map(|it| it.0));
            }
        }
        is_ancestor
    }
}
