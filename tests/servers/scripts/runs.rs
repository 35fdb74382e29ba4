//! Helpers that read fencing counters and the runs that they name.

use quorlock::testing::{Answer as Reply, Server};

/// Replaces the count `OLD+STEP` in a script's reply with its value.
pub fn sum_up(reply: &str) -> String {
    let sum = |word: &str| match word.split_once('+') {
        Some((old, step)) => {
            (old.parse::<u64>().unwrap() + step.parse::<u64>().unwrap()).to_string()
        }
        None => word.into(),
    };
    reply.split(' ').map(sum).collect::<Vec<_>>().join(" ")
}

/// Returns the run of a server that was never promoted, as the scripts name it.
pub fn run_id(server: &Server) -> String {
    let Reply::Text(info) = server.command(&["INFO"]).unwrap() else { panic!() };
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let history = field("master_replid:").map(|id| format!("={}", &id[id.len() - 12..]));
    field("run_id:").unwrap().to_owned() + &history.unwrap_or_default()
}

/// Returns the `run` and `history` fields of a counter in `run`.
pub fn split_run(run: &str) -> (&str, &str) {
    run.split_at(run.find('=').unwrap_or(run.len()))
}

/// The highest counter value that Lua can represent safely: 2^53 - 1.
pub const MAX: i64 = (1 << 53) - 1;
