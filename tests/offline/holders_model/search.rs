//! Breadth-first search of all reachable states, which stops at the first violation.

use std::{collections::HashMap, time::Instant};

use crate::holders_model::model::{Model, State};

#[derive(Debug)]
pub struct Outcome {
    /// The states that lead to the first violation and its last step, or `None` if there is no
    /// violation.
    pub way: Option<Vec<String>>,
}

pub fn search(model: &Model) -> Outcome {
    let begun = Instant::now();
    let mut seen = HashMap::from([(model.begin(), 0)]);
    let (mut states, mut found) = (vec![(model.begin(), 0)], Vec::new());
    let (mut at, mut wrong) = (0, None);
    while at < states.len() && wrong.is_none() {
        model.successors(&states[at].0, &mut found);
        for (what, next) in found.drain(..) {
            if seen.insert(next, at).is_none() {
                states.push((next, at));
                if model.is_broken(&next) {
                    wrong = Some((what, states.len() - 1));
                    break;
                }
            }
        }
        at += 1;
    }
    let way = wrong.map(|(what, last)| way(&states, what, last));
    let result = way
        .as_ref()
        .map_or_else(|| "holds".into(), |way| format!("is broken in {} steps", way.len() - 1));
    println!(
        "{model:?}: {result}; {} states, {:.1} s",
        states.len(),
        begun.elapsed().as_secs_f64()
    );
    Outcome { way }
}

fn way(states: &[(State, usize)], what: String, last: usize) -> Vec<String> {
    let mut way = vec![what];
    let mut at = last;
    while at > 0 {
        way.push(format!("{:?}", states[at].0));
        at = states[at].1;
    }
    way.reverse();
    way
}
