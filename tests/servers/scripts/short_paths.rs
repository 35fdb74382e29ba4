//! Compares the batch script and the short fencing paths with the general scripts, on real servers.

use quorlock::{
    internal::script::Script,
    testing::{Answer, Server},
};
use test_support::{calls, model::batch, programs, random::Random};

use crate::scripts::runs::{MAX, run_id, split_run, sum_up};

/// Starts the default server and the other versions that `make test` fetched.
fn servers() -> impl Iterator<Item = Server> {
    let others = programs().into_iter().map(|program| Server::builder().binary(program));
    [Server::builder()].into_iter().chain(others).map(|builder| builder.start().unwrap())
}

fn eval(server: &Server, source: &str, keys: &[&str], args: &[&str]) -> Answer {
    let count = keys.len().to_string();
    server.command(&[&["EVAL", source, &count], keys, args].concat()).unwrap()
}

/// Returns the type and contents of `key`, and its TTL rounded up to minutes.
fn state(server: &Server, key: &str) -> String {
    let ask = |words: &[&str]| server.command(words).unwrap();
    let Answer::Integer(ttl) = ask(&["TTL", key]) else { panic!() };
    let contents = (ask(&["GET", key]), ask(&["HMGET", key, "count", "run", "history"]));
    format!("{contents:?} {}", if ttl < 0 { ttl } else { (ttl + 59) / 60 })
}

/// Gives two keys the same random contents.
fn fill(server: &Server, keys: [&str; 2], random: &mut Random) {
    let (labelled, longer) = (format!("{TOKEN} me@here"), format!("{TOKEN}0"));
    let listed = format!("shared:1\nr 0 0 {TOKEN}");
    let value = random.pick(&[TOKEN, TOKEN, TOKEN, TOKEN, &labelled, &longer, &listed, OTHER, ""]);
    let way = random.below(12);
    for key in keys {
        server.command(&["DEL", key]).unwrap();
        match way {
            0 => {}
            1 => drop(server.command(&["HSET", key, "count", TOKEN]).unwrap()),
            _ => drop(server.command(&["SET", key, value, "EX", "60"]).unwrap()),
        }
    }
}

#[test]
fn batch_has_the_effect_of_its_extensions_and_releases() {
    // A command that does not exist fails like one that the ACL denies.
    let without_mget = Script::Batch.source().replace("'MGET'", "'NO-MGET'");
    for server in servers() {
        let mut random = Random(1);
        for round in 0..60 {
            let count = 2 + random.below(3) as usize;
            let extended = random.below(count as u64 + 1) as usize;
            let (batched, single) = (&["a", "b", "c", "d"][..count], ["A", "B", "C", "D"]);
            let ttls = &["600000", "1200000", "1800000", "2400000"][..extended];
            let run_single = |index: usize| {
                fill(&server, [batched[index], single[index]], &mut random);
                fill(&server, [&format!("{}:wait-queue", batched[index]), "copy"], &mut random);
                let script = if index < extended { Script::Extend } else { Script::Release };
                let args = [&[TOKEN], ttls.get(index..=index).unwrap_or_default()].concat();
                match eval(&server, script.source(), &single[index..=index], &args) {
                    Answer::Integer(code) => format!(":{code}\r\n"),
                    _ => "-ERR\r\n".into(),
                }
            };
            let expected = batch::reply((0..count).map(run_single));
            let source = if round % 2 == 0 { Script::Batch.source() } else { &without_mget };
            let args = [&[TOKEN; 4][..count], ttls, &[""]].concat();
            let reply = match eval(&server, source, batched, &args) {
                Answer::Integer(code) => format!(":{code}\r\n"),
                Answer::Text(text) => format!("${}\r\n{text}\r\n", text.len()),
                reply => panic!("{reply:?}"),
            };
            assert_eq!(reply, String::from_utf8(expected).unwrap(), "round {round}");
            for (batched, single) in batched.iter().zip(single) {
                assert_eq!(state(&server, batched), state(&server, single), "round {round}");
            }
        }
    }
}

/// Also covers a key of another type under the queue's name.
#[test]
fn serving_release_has_the_effect_of_a_release_if_there_is_no_queue() {
    let without_exists = Script::Batch.source().replace("'EXISTS'", "'NO-EXISTS'");
    let outcome = |reply| match reply {
        Answer::Error(text) => Err(text.contains("WRONGTYPE")),
        reply => Ok(reply),
    };
    for server in servers() {
        let mut random = Random(2);
        for round in 0..60 {
            fill(&server, ["a", "A"], &mut random);
            fill(&server, ["a:wait-queue", "copy"], &mut random);
            let source = if round % 2 == 0 { Script::Batch.source() } else { &without_exists };
            let expected = outcome(eval(&server, Script::Release.source(), &["A"], &[TOKEN]));
            assert_eq!(outcome(eval(&server, source, &["a"], &[TOKEN])), expected, "round {round}");
            assert_eq!(state(&server, "a"), state(&server, "A"), "round {round}");
            assert_eq!(state(&server, "a:wait-queue"), state(&server, "copy"), "round {round}");
        }
    }
}

/// A node that lags behind the quorum gets such a release for each grant, and must catch up.
#[test]
fn release_of_an_unlisted_token_does_not_serve_the_queue() {
    let list = format!("shared:1\nr 9999999999999 1 {OTHER}");
    let queue = format!("queue:1 0 - -\n{:040} x1 pull waits 1 0 - ", 1);
    for server in servers() {
        server.command(&["SET", "a", &list, "EX", "60"]).unwrap();
        server.command(&["SET", "a:wait-queue", &queue, "EX", "60"]).unwrap();
        let reply = eval(&server, Script::Batch.source(), &["a"], &[TOKEN, "", "listed"]);
        assert_eq!(reply, Answer::Integer(-1));
        assert_eq!(calls(&server, "get"), 2, "the lock and its queue");
    }
}

/// A node that lags behind the quorum gets such a release for each failed attempt.
#[test]
fn release_that_frees_none_of_several_keys_does_not_serve_their_queues() {
    let queue = format!("queue:1 0 - -\n{:040} x1 pull waits 1 0 - ", 1);
    for server in servers() {
        server.command(&["MSET", "b", OTHER, "b:wait-queue", &queue]).unwrap();
        for (form, expected) in [("all", -1), ("any", 0)] {
            let reply = eval(&server, Script::Batch.source(), &["a", "b"], &[TOKEN, "", form]);
            assert_eq!(reply, Answer::Integer(expected));
            assert_eq!(calls(&server, "time"), 0, "{form}");
        }
    }
}

#[test]
fn short_fenced_acquire_has_the_effect_of_the_general_one() {
    let without_hincrby = Script::Acquire.source().replace("'HINCRBY'", "'NO-HINCRBY'");
    let (usual, last, beyond) = ("1766000000000099", (MAX - 1).to_string(), (MAX + 2).to_string());
    for server in servers() {
        let run = run_id(&server);
        let (process, history) = split_run(&run);
        for count in
            [usual, &last, &beyond, "7", "-100000000000000", "sixteen letters.", "0000000000000007"]
        {
            for (step, is_taken, source) in [
                ("1", false, Script::Acquire.source()),
                ("8", false, Script::Acquire.source()),
                ("8", true, Script::Acquire.source()),
                ("1", false, &without_hincrby),
            ] {
                let outcome = |args: &[&str]| {
                    server.command(&["FLUSHALL"]).unwrap();
                    let fields = ["HSET", "c", "count", count, "run", process, "history", history];
                    server.command(&fields).unwrap();
                    if is_taken {
                        server.command(&["SET", "k", OTHER]).unwrap();
                    }
                    let reply = eval(&server, source, &["k", "c"], args);
                    let reply = match reply {
                        Answer::Text(text) => sum_up(&text),
                        error => format!("{error:?}"),
                    };
                    (reply, state(&server, "k"), state(&server, "c"))
                };
                let general = outcome(&[TOKEN, "60000", "600000", step, "0", "0", &run]);
                let before = calls(&server, "exists");
                assert_eq!(
                    outcome(&[TOKEN, "60000", "600000", step, "0", "1", &run]),
                    general,
                    "{count}"
                );
                if count == usual && source != without_hincrby {
                    // The general path calls `EXISTS` at least twice.
                    assert_eq!(calls(&server, "exists"), before + 1, "the general path ran");
                }
            }
        }
    }
}

#[test]
fn short_start_of_a_counter_has_the_effect_of_the_general_one() {
    const CLOCK: u64 = 1_766_000_000_000_000;
    let source = Script::Acquire.source().replace("redis.call('TIME')", "({'1766000000', '0'})");
    for server in servers() {
        for start in [CLOCK - 1, CLOCK, CLOCK + 9, CLOCK + 50_000, CLOCK + 50_001] {
            for (step, counter_ttl, run) in
                [("1", "630000", "p=h"), ("8", "629999", "p+h"), ("12", "630000", "p")]
            {
                let outcome = |has_shortcut| {
                    server.command(&["FLUSHALL"]).unwrap();
                    let start = start.to_string();
                    let args = [TOKEN, "60000", counter_ttl, step, &start, has_shortcut, run];
                    let reply = eval(&server, &source, &["k", "c"], &args);
                    assert!(matches!(reply, Answer::Text(_)), "{reply:?}");
                    (reply, state(&server, "k"), state(&server, "c"))
                };
                assert_eq!(outcome("1"), outcome("0"), "{start} + {step}");
            }
        }
    }
}

const TOKEN: &str = "a000000000000000000000000000000000000000";
const OTHER: &str = "b000000000000000000000000000000000000000";
