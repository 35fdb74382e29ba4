//! Helpers that read and corrupt fencing counters on real servers.

use quorlock::testing::{Answer as Reply, Server};
use test_support::{
    model::{
        scripts::{Count, Counter},
        server::RUN,
    },
    random::Random,
};

/// Replaces the counter `name` with a random, possibly invalid value, and returns its model.
pub fn meddle(server: &Server, name: &str, run_id: &str, rng: &mut Random) -> Counter {
    let ask = |words: &[&str]| server.command(words).unwrap();
    let (run_id, _) = split_run(run_id);
    ask(&["DEL", name]);
    match rng.below(8) {
        0 => Counter::NONE,
        1 => {
            ask(&["SET", name, "5"]);
            Counter::WrongType
        }
        2 => {
            ask(&["HSET", name, "count", "many", "run", run_id]);
            Counter::Hash { count: Count::Text, run: Some(RUN) }
        }
        3 => {
            ask(&["HSET", name, "run", run_id]);
            Counter::Hash { count: Count::None, run: Some(RUN) }
        }
        _ => {
            let number = rng.pick(&[-1, 0, 1, 7, 1 << 40, MAX - 3, MAX - 2, MAX - 1, MAX]);
            // A different run ID simulates a restart, and a missing one simulates a repair.
            let run = rng.pick(&[Some(RUN), Some(RUN), Some(RUN - 1), None]);
            ask(&["HSET", name, "count", &number.to_string()]);
            if let Some(run) = run {
                ask(&["HSET", name, "run", if run == RUN { run_id } else { "another" }]);
            }
            Counter::Hash { count: Count::Number(number), run }
        }
    }
}

/// Reads the counter `name` from the server.
pub fn read(server: &Server, name: &str, run_id: &str) -> Counter {
    let (count, run) = match server.command(&["HMGET", name, "count", "run"]).unwrap() {
        Reply::Array(both) => {
            let [count, run]: [Reply; 2] = both.try_into().unwrap();
            (count, run)
        }
        Reply::Error(text) if text.starts_with("WRONGTYPE") => return Counter::WrongType,
        reply => panic!("{reply:?}"),
    };
    let count = match count {
        Reply::Text(text) => text.parse().map_or(Count::Text, Count::Number),
        _ => Count::None,
    };
    let run = match run {
        Reply::Text(run) => Some(if run == split_run(run_id).0 { RUN } else { RUN - 1 }),
        _ => None,
    };
    Counter::Hash { count, run }
}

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
