//! The age of a holder and the mark of a minimum hold, in `status` and the conflict message.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::*;

const KINDS: [&[&str]; 3] = [&[], &["--shared"], &["--permits", "1"]];

fn status(servers: &Servers, args: &[&str]) -> String {
    stdout(&output(quorlock_on(servers, &["status"]).args(args))).into()
}

fn holder(servers: &Servers) -> Value {
    let status: Value = serde_json::from_str(&status(servers, &["--json", "r"])).expect("JSON");
    status["holders"][0].clone()
}

fn conflict(servers: &Servers) -> String {
    stderr(&output(&mut run(servers, &["-n", "-v", "r", "true"]))).into()
}

#[test]
fn age_counts_from_the_grant_and_survives_an_extension() {
    for kind in KINDS {
        let (servers, started) = (servers(1), Instant::now());
        let acquired =
            output(quorlock_on(&servers, &["acquire", "-t30", "--label", "ann", "r"]).args(kind));
        std::thread::sleep(Duration::from_millis(1100));
        let extend = ["extend", "--ttl", "5m", stdout(&acquired).trim()];
        assert_code(&output(&mut quorlock_on(&servers, &extend)), 0);
        let holder = holder(&servers);
        let age = holder["age_secs"].as_f64().expect("an age");
        assert!(1.0 <= age && age <= started.elapsed().as_secs_f64() + 1.1, "{holder}");
        assert_eq!((&holder["label"], &holder["minimum_hold"]), (&"ann".into(), &false.into()));
    }
}

#[test]
fn stored_ages_are_shown_in_days() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
    let (servers, random, age) = (servers(1), "0a".repeat(20), 3 * 86_400);
    let lifetime = (age + 600) * 1000;
    for value in [
        format!("{}{:08x}da7ed0 ann", &random[..26], now - age),
        format!("shared:1\nr 0 {lifetime} {random}"),
        format!("permits:1\np {} 7 {random} ann limit 2", lifetime + 7),
    ] {
        servers[0].command(&["SET", "r", &value, "PX", "600000"]).expect("an answer");
        for text in [status(&servers, &["r"]), status(&servers, &["--all"]), conflict(&servers)] {
            assert!(text.contains(" taken 3d ago"), "{text}");
        }
    }
    servers[0].command(&["SET", "r", &format!("{random} ann"), "PX", "600000"]).expect("an answer");
    assert_eq!(holder(&servers)["age_secs"], Value::Null, "an older client's lock");
}

#[test]
fn finished_job_is_shown_as_a_minimum_hold() {
    for kind in KINDS {
        let servers = servers(3);
        let args = [kind, &["--label", "ann", "--at-least", "30d", "r", "true"]].concat();
        assert_code(&output(&mut run(&servers, &args)), 0);
        let holder = holder(&servers);
        assert_eq!((&holder["label"], &holder["minimum_hold"]), (&"ann".into(), &true.into()));
        let all = status(&servers, &["--all"]);
        assert!(all.lines().count() == 1 && all.contains("expires in 30d, taken "), "{all}");
        for text in [all, conflict(&servers)] {
            assert!(text.contains(" ago and finished (minimum hold)"), "{text}");
        }
        let forced = output(&mut quorlock_on(&servers, &["release", "--force", "--yes", "r"]));
        assert_code(&forced, 0);
        assert!(!stderr(&forced).contains("may keep working"), "{forced:?}");
    }
}

#[test]
fn lock_without_a_label_records_nothing() {
    let servers = servers(1);
    assert_code(&output(&mut run(&servers, &["--no-label", "--at-least", "1h", "r", "true"])), 0);
    let holder = holder(&servers);
    assert_eq!((&holder["age_secs"], &holder["minimum_hold"]), (&Value::Null, &Value::Null));
    assert_eq!(test_support::size(&servers[0]), 1);
}

#[test]
fn lock_that_is_extended_after_its_release_has_a_holder_again() {
    for ttl in ["2h", "5m"] {
        let servers = servers(1);
        let print_handle = "echo $QUORLOCK_TOKEN:30000ms:r";
        let job = output(&mut run(&servers, &["--at-least", "1h", "r", "-c", print_handle]));
        assert_eq!(holder(&servers)["minimum_hold"], true);
        let extend = ["extend", "--ttl", ttl, stdout(&job).trim()];
        assert_code(&output(&mut quorlock_on(&servers, &extend)), 0);
        assert_eq!(holder(&servers)["minimum_hold"], false, "{ttl}");
    }
}
