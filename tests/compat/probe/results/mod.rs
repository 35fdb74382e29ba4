//! Prints the result of every operation, for each lock kind and state, as lines of the form
//! `KIND/GUARDS/STATE/OPERATION = RESULT`.
//!
//! A result names only variants and booleans, because votes, tokens and times differ between runs.

mod kind;
mod nodes;
mod operations;
mod scene;

use std::{sync::Mutex, thread};

use self::{kind::Kind, nodes::State, scene::Scene};

/// A scene mostly waits for replies, so several run at once.
const THREADS: usize = 4;

/// Prints all results, using the empty servers at `sockets`.
pub fn print(sockets: &[String]) {
    let mut cases = Vec::new();
    for state in State::ALL {
        for kind in Kind::ALL {
            cases.extend([1, kind.several()].map(|count| (kind, count, state)));
        }
    }
    let prepare = |(kind, count, state)| Scene::prepare(sockets, kind, count, state);
    // These locks expire while the other scenes run.
    let (expiring, others): (Vec<_>, _) = cases.into_iter().partition(|case| case.2.expires());
    let expiring = expiring.into_iter().map(prepare).collect();
    in_parallel(others, |case| prepare(case).run());
    in_parallel(expiring, Scene::run);
}

fn in_parallel<T: Send>(items: Vec<T>, work: impl Fn(T) + Sync) {
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| std::iter::from_fn(next).for_each(&work));
        }
    });
}
