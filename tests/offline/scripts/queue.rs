//! Waiters of all kinds join, take turns and give up.

use std::collections::VecDeque;

use quorlock::internal::script::Script;
use test_support::random::Random;

use super::Twins;

const LOCKERS: u64 = 4;

/// Lets waiters that are mostly of one kind queue up, and then ends one hold for each that joins.
fn contend(twins: &mut Twins, random: &mut Random) {
    twins.change(|server, _| server.wipe());
    (1..=LOCKERS).for_each(|locker| twins.set_subscribed(locker, true));
    if random.permille(200) {
        twins.hold("lock", "another-holder");
    }
    let usual = random.pick(&["x1", "x1", "p1", "p3", "r2"]);
    let (len, block) = (random.pick(&[2, 5, 14, 20, 60]), random.pick(&[0, 0, 1]));
    let mut waiters = VecDeque::new();
    for index in 0..len + 12 {
        let token = format!("{:016x}{:024x}", random.next(), random.next());
        // Some waiters arrive late.
        let micros = 25 + index * 10 - random.pick(&[0, 0, 0, 0, 25]);
        let ticket = twins.ticket(micros, 1 + random.below(LOCKERS));
        let mode = if random.permille(50) { "x1" } else { usual };
        let wake = if random.permille(10) { "pull" } else { "push" };
        let offer = match random.permille(950) {
            true => format!("{token} 1,4000,500,{block},600000 1"),
            false => "-".into(),
        };
        let entry = format!("{ticket} run {mode} {wake} 5000 label");
        twins.call("lock", &format!("join {entry} {offer}"));
        waiters.push_back((token, entry));
        if index >= len {
            twins.pass(random.pick(&[0, 0, 1, 1, 51, 251]));
            end_hold(twins, &waiters.pop_front().unwrap().0, random);
            disturb(twins, &waiters[random.below(2) as usize], random);
        }
    }
}

/// Releases `token` if it holds the lock, and serves the queue.
fn end_hold(twins: &mut Twins, token: &str, random: &mut Random) {
    let is_listed = twins.stored("lock").contains('\n');
    if random.coin() {
        let script = if is_listed { Script::ReleaseListed } else { Script::Release };
        twins.run(script, &format!("1 lock {token}"));
        twins.call("lock", &format!("leave {:040} run", 0));
        return;
    }
    let args = match random.below(6) {
        _ if is_listed => format!("1 lock {token} run listed"),
        0 => format!("2 second lock {token} run all"),
        1 => format!("2 second lock {token} run any"),
        2 => format!("2 second lock {token} {token} run"),
        _ => format!("1 lock {token} run"),
    };
    twins.run(Script::Batch, &args);
}

/// May let a `waiter` near the front leave or claim its turn, or cause a fault.
fn disturb(twins: &mut Twins, (token, entry): &(String, String), random: &mut Random) {
    match random.below(20) {
        0..6 => _ = twins.call("lock", &format!("leave {} run", &entry[..40])),
        6 => _ = twins.call("lock", &format!("claim {entry} {token}")),
        7 => _ = twins.call("lock", &format!("rejoin {entry} -")),
        8 => twins.set_subscribed(1 + random.below(LOCKERS), false),
        9 => twins.delete("lock"),
        10 => twins.hold("lock", "another-holder"),
        _ => {}
    }
}

#[test]
fn short_paths_have_the_effect_of_the_general_rules() {
    let (mut twins, mut random) = (Twins::new(), Random(5));
    (0..120).for_each(|_| contend(&mut twins, &mut random));
    let short = ["short among", "short grant", "short held", "short listed"];
    let general = ["among", "grant", "held", "listed", "reserved", "turn", "yield"];
    for word in short.into_iter().chain(general) {
        assert!(twins.seen.contains(word), "no notice was {word}");
    }
}
