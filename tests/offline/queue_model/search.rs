//! Breadth-first search of all reachable states, which stops at the first violation.
//!
//! Visited states are stored as 128-bit fingerprints. States that differ only in the order of their
//! nodes have the same fingerprint.

use std::{
    collections::{HashSet, VecDeque},
    hash::{Hash, Hasher},
    time::Instant,
};

use crate::queue_model::{
    config::Model,
    properties::Violation,
    state::{NODES, State},
    steps::Step,
};

#[derive(Debug)]
pub struct Outcome {
    /// The number of states in which each client holds the lock.
    pub held: Vec<usize>,
    /// The first violation and the steps that lead to it.
    pub counterexample: Option<(Violation, Vec<String>)>,
}

pub fn search(model: &Model) -> Outcome {
    let begun = Instant::now();
    let initial = State::initial(model);
    let mut seen = HashSet::from([fingerprint(model, &initial)]);
    let mut open = VecDeque::from([(initial, 0)]);
    // The predecessor of each state and the step from it.
    let mut origins: Vec<Option<(usize, Step)>> = vec![None];
    let (mut held, mut found) = (vec![0; model.clients.len()], None);
    while let (None, Some((state, at))) = (found, open.pop_front()) {
        model.successors(&state, &mut |step, next| {
            if found.is_none() && seen.insert(fingerprint(model, next)) {
                found = model.check(next);
                open.push_back((*next, origins.len()));
                origins.push(Some((at, step)));
                for (count, client) in held.iter_mut().zip(&next.clients) {
                    *count += usize::from(client.is_holder());
                }
            }
        });
    }
    let states = origins.len();
    let counterexample = found.map(|violation| (violation, trace(&origins)));
    let result = counterexample.as_ref().map_or_else(
        || "holds".into(),
        |(violation, steps)| format!("{violation:?} in {} steps", steps.len()),
    );
    let seconds = begun.elapsed().as_secs_f64();
    let styles: Vec<_> = model.clients.iter().map(|role| role.style).collect();
    println!("{styles:?} {:?}: {result}; {states} states, {seconds:.1} s", model.flaws);
    Outcome { held, counterexample }
}

/// Returns the steps that lead to the last state.
fn trace(origins: &[Option<(usize, Step)>]) -> Vec<String> {
    let path = std::iter::successors(origins[origins.len() - 1], |(at, _)| origins[*at]);
    let mut steps: Vec<_> = path.map(|(_, step)| format!("{step:?}")).collect();
    steps.reverse();
    steps
}

fn fingerprint(model: &Model, state: &State) -> u128 {
    let clients = model.clients.len();
    let mut whole = Fingerprint::default();
    (&state.clients[..clients], state.faults, state.violation).hash(&mut whole);
    // A sum does not depend on the order of the nodes.
    let mut nodes = 0_u128;
    for n in 0..NODES {
        let mut node = Fingerprint::default();
        (state.nodes[n].server, &state.nodes[n].links[..clients]).hash(&mut node);
        node.write_u8(0);
        nodes = nodes.wrapping_add(node.0);
    }
    nodes ^ whole.0
}

/// A 128-bit multiply-and-shift hash. SipHash is too slow in a debug build.
#[derive(Default)]
pub struct Fingerprint(u128);

impl Hasher for Fingerprint {
    fn write_u8(&mut self, byte: u8) {
        const MULTIPLIER: u128 = 0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645;
        let product = (self.0 ^ (0x100 | byte as u128)).wrapping_mul(MULTIPLIER);
        self.0 = product ^ (product >> 64);
    }

    /// Hashes a length. No slice of a state has more than 255 items.
    fn write_usize(&mut self, len: usize) {
        self.write_u8(len as u8);
    }

    /// Hashes the discriminant of an enum.
    fn write_isize(&mut self, discriminant: isize) {
        self.write_u8(discriminant as u8);
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}
