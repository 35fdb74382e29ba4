//! The scripts beside values that no client has written.

use std::time::Duration;

use quorlock::{
    Drift,
    internal::{
        command::{CommandArgs, ExtendStep, Invocation, ScriptArgs, Verb, encode},
        kind::LockKind,
        lease::COUNTER_SUFFIX,
        names,
        script::Script,
        ttl::Ttl,
    },
    testing::{Answer, Server},
};
use test_support::{model::command::RawCommand, random::Random};

use crate::scripts::runs::run_id;

/// A lock that a client holds or requests.
struct Lock {
    kind: LockKind,
    key: Vec<u8>,
    token: &'static str,
}

impl Lock {
    fn draw(rng: &mut Random) -> Self {
        use LockKind::{Exclusive, MultiResource, Permit, Shared};
        let kind = rng.pick(&[
            Exclusive,
            Permit,
            MultiResource,
            MultiResource,
            MultiResource,
            Shared,
            Shared,
            Permit,
        ]);
        let mut key = Vec::new();
        if kind == MultiResource {
            let (first, count) = (rng.below(3) as usize, rng.pick(&[1, 2, 2, 3]));
            let of = KEYS.iter().cycle().skip(first).take(count);
            of.for_each(|name| names::push(&mut key, &[name.as_bytes()]));
        } else {
            key.extend_from_slice(rng.pick(&KEYS[..2]).as_bytes());
        }
        Self { kind, key, token: rng.pick(&TOKENS) }
    }
}

/// Encodes a random command that an engine could send for `lock`.
fn command(lock: &Lock, run_id: &str, rng: &mut Random) -> Vec<u8> {
    let &Lock { kind, ref key, token } = lock;
    let verb = match rng.below(14) {
        0..3 => rng.pick(&[Verb::Acquire, Verb::AcquireFenced]),
        3..5 => Verb::Confirm,
        5..7 | 10..12 => Verb::Extend,
        12.. => Verb::Adopt,
        7 => Verb::Repair,
        _ => Verb::Release,
    };
    let is_fenced = verb.includes_run_id() || verb != Verb::Acquire && rng.coin();
    let (mut wire, mut counter) = (Vec::new(), Vec::new());
    if kind != LockKind::Permit && is_fenced {
        kind.write_keys(&mut counter, b"", key, COUNTER_SUFFIX);
    }
    let millis = |rng: &mut Random| Duration::from_millis(rng.pick(&[100_000, 200_000, 300_000]));
    let subject = CommandArgs {
        kind,
        key,
        counter: &counter,
        counter_ttl: Duration::from_secs(600),
        token: &token.parse().unwrap(),
        label: if token == TOKENS[0] { LABEL.trim() } else { "" },
        ttl: Ttl::parse(millis(rng), Drift::default()).unwrap(),
        keep_for: if rng.permille(200) { millis(rng) } else { Duration::ZERO },
        count: rng.pick(&[1, 2, 8, 1 << 40]),
        run_id: rng.pick(&["", run_id]),
        script_args: ScriptArgs {
            lacks_hincrby: false,
            checks_key: false,
            source: (kind == LockKind::Shared && rng.coin())
                .then(|| rng.pick(&TOKENS).parse().unwrap()),
            step: rng.pick(&STEPS),
            stand_ins: rng.pick(&[0, 0, 1, 2]),
            stand_in_ttl: Duration::from_secs(50),
            fencing_block_len: rng.pick(&[1, 1, 8]),
            max_holders: rng.pick(&[1, 2, 3, 100]),
            is_lost: verb == Verb::Repair && rng.coin(),
            stores_limit: kind == LockKind::Permit && rng.permille(800),
            waited: Duration::from_millis(rng.pick(&[0, 1, 9, 10, 11, 100_000])),
            round: rng.below(3) as u32,
        },
    };
    encode(&mut wire, verb, Invocation::Source, subject);
    wire
}

/// No script may modify a key that is not a string, or a list with an out-of-range expiry.
#[test]
fn scripts_leave_foreign_values_unchanged() {
    let server = Server::start().unwrap();
    let run = run_id(&server);
    let endless = format!("shared:1\nr {} 1 {}\n", "9".repeat(400), "e".repeat(40));
    for key in KEYS {
        for write in [&["LPUSH", key, "x"][..], &["SET", key, &endless]] {
            KEYS.iter().for_each(|key| drop(server.command(&["DEL", key]).unwrap()));
            server.command(write).unwrap();
            let before = server.command(&["DUMP", key]).unwrap();
            let mut rng = Random(7);
            for _ in 0..200 {
                let wire = command(&Lock::draw(&mut rng), &run, &mut rng);
                let words = RawCommand::next(&mut &*wire).unwrap();
                let words: Vec<_> =
                    words.iter().map(|word| String::from_utf8_lossy(word)).collect();
                let words: Vec<_> = words.iter().map(|word| &**word).collect();
                server.command(&words).unwrap();
                assert_eq!(server.command(&["DUMP", key]).unwrap(), before, "{words:?}");
            }
        }
    }
}

#[test]
fn truncated_entry_does_not_keep_a_list_after_its_last_release() {
    let (server, token) = (Server::builder().start().unwrap(), TOKENS[0]);
    let entries = format!("r 9000000000000 1750000000000 {token}\nr 9000000000001 1750000000000 ");
    server.command(&["SET", "k", &format!("shared:1\n{entries}"), "PX", "60000"]).unwrap();
    let reply = server.command(&["EVAL", Script::ReleaseListed.source(), "1", "k", token]).unwrap();
    assert_eq!((reply, server.get("k").unwrap()), (Answer::Integer(1), None));
}

const STEPS: [ExtendStep; 5] = {
    use ExtendStep::{Commit, Prepare, Raise};
    [Raise, Prepare(1), Prepare(1), Commit(1), Commit(2)]
};
const KEYS: [&str; 3] = ["a", "b", "c"];
const LABEL: &str = " me@here:1";
/// A token that ended in zeros would be taken for a stand-in.
const TOKENS: [&str; 3] = [
    "a000000000000000000000000000000000000001",
    "b000000000000000000000000000000000000001",
    "c000000000000000000000000000000000000001",
];
