//! Circles in a graph of files: what cannot be read, moved or tested without the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// From each file to those that it names.
pub(crate) type Arrows<'a, What> = BTreeMap<&'a str, BTreeMap<&'a str, What>>;

/// The shortest circle that each arrow is part of, if there is one, beginning with its first file by name.
pub(crate) fn circles<'a, What>(arrows: &Arrows<'a, What>) -> BTreeSet<Vec<&'a str>> {
    let mut circles = BTreeSet::new();
    for (from, named) in arrows {
        for mut circle in named.keys().filter_map(|to| way(arrows, to, from)) {
            let first = (0..circle.len()).min_by_key(|&place| circle[place]);
            circle.rotate_left(first.unwrap_or(0));
            circles.insert(circle);
        }
    }
    circles
}

/// The shortest, with both ends.
fn way<'a, What>(arrows: &Arrows<'a, What>, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let mut ways = VecDeque::from([vec![from]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        let last = way[way.len() - 1];
        if last == to {
            return Some(way);
        }
        if seen.insert(last) {
            let next = arrows.get(last).into_iter().flat_map(BTreeMap::keys);
            ways.extend(next.map(|next| [&way[..], &[*next]].concat()));
        }
    }
    None
}
