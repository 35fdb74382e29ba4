//! `quorlock acquire`, `extend`, `release` and `hold`: locks whose steps are separate processes.

use std::io::{BufRead, BufReader};

use serde_json::Value;

use crate::{json_examples::is_like, *};

/// Acquires a lock and returns its handle.
#[track_caller]
fn acquire(servers: &Servers, args: &[&str]) -> String {
    let acquired = output(&mut quorlock_on(servers, &[&["acquire", "-t30"], args].concat()));
    assert_code(&acquired, 0);
    stdout(&acquired).strip_suffix('\n').expect("a line").into()
}

/// Returns the remaining TTL of `key` on each server, in seconds.
fn remaining(servers: &Servers, key: &str) -> Vec<i64> {
    let ttl = |server: &Server| match server.command(&["TTL", key]) {
        Ok(Answer::Integer(secs)) => secs,
        answer => panic!("{answer:?}"),
    };
    servers.iter().map(ttl).collect()
}

/// Runs the script from the help unchanged.
#[test]
fn help_example_script_holds_the_lock_across_steps() {
    let (servers, scratch) = (servers(3), Scratch::new("steps"));
    let help = output(&mut quorlock(&["acquire", "--help"]));
    let (_, script) = stdout(&help).split_once("are separate processes:\n").expect("a script");
    let (script, _) = script.split_once("\n\n").expect("its end");
    let script = format!(
        "for step in first second; do
           printf '#!/bin/sh\\nquorlock status nightly-report\\n' > $step-step; chmod +x $step-step
         done
         {script} && echo \"$lock\""
    );
    let ended = output(&mut shell(&servers, &scratch, &script));
    assert_code(&ended, 0);
    assert_eq!(stderr(&ended), "");
    let handle = stdout(&ended).lines().last().expect("a handle");
    let held = format!("\"nightly-report\": held by {}… (", &handle[..8]);
    assert_eq!(stdout(&ended).matches(&held).count(), 2, "{ended:?}");
    assert_eq!(keys(&servers), 0);
}

/// Each step deletes the key or not, as an expiry would.
#[test]
fn documented_scripts_fail_if_the_lock_is_lost_in_any_step() {
    let (servers, scratch) = (servers(1), Scratch::new("lost-step"));
    let help = output(&mut quorlock(&["acquire", "--help"]));
    let (_, in_help) = stdout(&help).split_once("are separate processes:\n").expect("a script");
    let (in_help, _) = in_help.split_once("\n\n").expect("its end");
    let page = test_support::markdown::Page::read("docs/command-line.md");
    let in_manual = page.code("sh").find(|code| code.contains("acquire")).expect("a script");
    let lose = r#"quorlock release "$lock""#;
    for script in [in_help, in_manual] {
        let steps: Vec<_> = script.split_whitespace().filter(|it| it.starts_with("./")).collect();
        for (first, last, code) in
            [("true", "true", 0), ("true", "(exit 3)", 3), (lose, "true", 75), ("true", lose, 75)]
        {
            let script = script.replace(steps[0], first).replace(steps[1], last);
            fs::write(scratch.path("script"), &script).expect("a file");
            for interpreter in ["sh script", "bash script"] {
                let ended = output(&mut shell(&servers, &scratch, interpreter));
                assert_eq!((ended.status.code(), keys(&servers)), (Some(code), 0), "{script}");
            }
        }
    }
}

#[test]
fn acquire_needs_a_ttl_from_any_source() {
    let (servers, scratch) = (servers(1), Scratch::new("ttl"));
    let file = format!("[group.g]\nnodes = {:?}\nttl = '1m'", servers.tcp_urls());
    fs::write(scratch.path("file"), file).expect("a file");
    for script in ["quorlock acquire r", "QUORLOCK_TTL= quorlock acquire -q --ttl-max 1m r"] {
        let refused = output(&mut shell(&servers, &scratch, script));
        assert_code(&refused, 64);
        let advice = ["--ttl", "quorlock run", "quorlock hold"];
        assert!(advice.iter().all(|it| stderr(&refused).contains(it)), "{refused:?}");
        assert_eq!(keys(&servers), 0);
    }
    let script = "set -e; quorlock acquire -t 1m a; QUORLOCK_TTL=1m quorlock acquire b
        quorlock acquire --config file c";
    assert_code(&output(&mut shell(&servers, &scratch, script)), 0);
    assert_eq!(keys(&servers), 3);
}

/// The label names the parent process, which continues to use the lock.
#[test]
fn extend_defaults_to_the_original_ttl() {
    let servers = servers(3);
    let handle = acquire(&servers, &["-t", "10m", "a b\n*"]);
    assert!(handle.ends_with(":600000ms:a%20b%0A%2A"), "{handle}");
    let value = servers[0].get("a b\n*").expect("an answer").expect("a lock");
    assert!(value.ends_with(&format!(":{}", std::process::id())), "{value}");
    for (args, least) in [(&["-t", "20m"][..], 1100), (&[], 500)] {
        assert_code(&output(&mut quorlock_on(&servers, &[&["extend", &handle], args].concat())), 0);
        let remaining = remaining(&servers, "a b\n*");
        assert!(remaining.iter().all(|secs| (least..least + 101).contains(secs)), "{remaining:?}");
    }
    assert_code(&output(&mut quorlock_on(&servers, &["release", &handle])), 0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn stale_handle_neither_extends_nor_releases() {
    let servers = servers(3);
    let handle = acquire(&servers, &["r"]);
    let refused = output(&mut quorlock_on(&servers, &["acquire", "-t30", "-nq", "-E", "9", "r"]));
    assert_code(&refused, 9);
    assert_eq!(stderr(&refused), "");
    assert_code(&output(&mut quorlock_on(&servers, &["release", &handle])), 0);
    for verb in ["extend", "release"] {
        let late = output(&mut quorlock_on(&servers, &[verb, &handle]));
        assert_code(&late, 75);
        assert_eq!(
            stderr(&late),
            "quorlock: the lock on \"r\" has expired or was released; current state: free on 3 of 3 nodes\n"
        );
    }
    let other = acquire(&servers, &["--label", "bob@web-1", "r"]);
    let held = format!("held by {}… (bob@web-1) on 3 of 3 nodes, expires in ", &other[..8]);
    for verb in ["extend", "release"] {
        let late = output(&mut quorlock_on(&servers, &[verb, &handle]));
        assert_code(&late, 75);
        assert!(stderr(&late).contains(&held), "{late:?}");
    }
    assert_eq!(keys(&servers), 3);
}

#[test]
fn malformed_handle_is_a_usage_error() {
    for args in [&["extend", ""][..], &["release", ""], &["release", "nightly-report"]] {
        let refused = output(quorlock(args).env("QUORLOCK_NODES", "redis://192.0.2.1"));
        assert_code(&refused, 64);
        assert!(stderr(&refused).contains("is not a lock handle; pass the output of"));
    }
    let token = output(&mut quorlock(&["release", "--token", "6d1bdd7b", "r"]));
    assert_code(&token, 64);
    assert!(stderr(&token).contains("the token must be 40 lowercase hex digits"), "{token:?}");
}

#[test]
fn steps_without_a_quorum_leave_the_lock_intact() {
    let servers = servers(3);
    let handle = acquire(&servers, &["r"]);
    (0..2).for_each(|node| servers[node].pause().expect("it stops"));
    for verb in ["extend", "release"] {
        let mut step = quorlock_on(&servers, &[verb, &handle]);
        assert_code(&output(step.env("QUORLOCK_CONNECT_TIMEOUT", "300ms")), 69);
    }
    (0..2).for_each(|node| servers[node].resume().expect("it goes on"));
    assert_code(&output(&mut quorlock_on(&servers, &["release", &handle])), 0);
}

#[test]
fn release_accepts_the_token_from_status() {
    let servers = servers(3);
    let handle = acquire(&servers, &["r"]);
    let shown = output(&mut quorlock_on(&servers, &["status", "--full-token", "r"]));
    let token = &handle[..40];
    assert!(stdout(&shown).contains(token), "{shown:?}");
    assert_code(&output(&mut quorlock_on(&servers, &["release", "--token", token, "r"])), 0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn forced_release_shows_the_holder_and_needs_confirmation() {
    let servers = servers(3);
    let force = |args: &[&str]| {
        output(&mut quorlock_on(&servers, &[&["release", "--force"], args, &["r"]].concat()))
    };
    assert_code(&force(&[]), 0);
    let handle = acquire(&servers, &["--label", "ann@web-2", "r"]);
    let asked = force(&[]);
    assert_code(&asked, 64);
    let held = format!("\"r\": held by {}… (ann@web-2) on 3 of 3 nodes, expires in", &handle[..8]);
    assert!(stderr(&asked).contains(&held), "{asked:?}");
    assert!(stderr(&asked).ends_with("without a terminal; pass --yes to release the lock\n"));
    assert_eq!(keys(&servers), 3);
    assert_code(&force(&["--yes"]), 0);
    assert_eq!(keys_after_force(&servers), 0);
}

#[test]
fn forced_release_refuses_a_foreign_key() {
    let servers = servers(3);
    for server in &*servers {
        server.command(&["SET", "r", "somebody else's"]).expect("an answer");
    }
    let refused = output(&mut quorlock_on(&servers, &["release", "--force", "--yes", "r"]));
    assert_code(&refused, 1);
    assert!(stderr(&refused).contains("does not hold a quorlock lock"), "{refused:?}");
    assert_eq!(keys(&servers), 3);
}

/// Starts `quorlock hold`, waits until it has the lock, and returns it with its stdin.
fn hold(servers: &Servers, args: &[&str]) -> (std::process::ChildStdin, Running) {
    let mut command = quorlock_on(servers, &[&["hold"], args].concat());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("quorlock starts");
    let mut line = String::new();
    let stdout = child.stdout.take().expect("a pipe");
    BufReader::new(stdout).read_line(&mut line).expect("a line");
    assert!(line.ends_with("ms:r\n"), "{line}");
    (child.stdin.take().expect("a pipe"), Running { child: Some(child) })
}

#[test]
fn hold_ends_when_stdin_closes() {
    let servers = servers(3);
    let (input, holder) = hold(&servers, &["-t", "2", "r"]);
    wait_until_extended(&servers, 2);
    drop(input);
    assert_code(&holder.output(), 0);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn hold_ends_on_a_signal() {
    let servers = servers(3);
    let (_input, holder) = hold(&servers, &["r"]);
    holder.signal(Signal::TERM);
    assert_ended_by(&holder.output(), Signal::TERM);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn hold_ends_when_the_lock_is_lost() {
    let servers = servers(3);
    let (_input, holder) = hold(&servers, &["-t", "2", "r"]);
    test_support::all_have(&servers, "r");
    test_support::on_all(&servers, &["DEL", "r"]);
    let lost = holder.output();
    assert_code(&lost, 75);
    assert!(stderr(&lost).contains("the lock was lost: the lock's key is gone"));
}

/// A shell script gives its background jobs `/dev/null` as stdin.
#[test]
fn hold_continues_if_stdin_is_dev_null() {
    let servers = servers(3);
    let holder = start(&mut quorlock_on(&servers, &["hold", "-t", "2", "r"]));
    wait_until_held(&servers);
    wait_until_extended(&servers, 2);
    holder.signal(Signal::INT);
    assert_ended_by(&holder.output(), Signal::INT);
}

#[test]
fn json_and_fencing_output_match_the_help() {
    let servers = servers(3);
    let example = json_examples::example("acquire");
    let told = |args: &[&str]| -> Value {
        let told = output(&mut quorlock_on(&servers, args));
        let told = serde_json::from_str(stdout(&told)).expect("JSON");
        assert!(is_like(&told, &example), "{told:#}");
        told
    };
    let taken = told(&["acquire", "-t30", "--json", "--fencing", "r"]);
    assert!(taken["fencing_token"].is_u64(), "{taken}");
    let handle = taken["handle"].as_str().expect("a text");
    let extended = told(&["extend", "--json", "-t", "100s", handle]);
    assert!(extended["validity_secs"].as_f64().expect("a number") > 90.0, "{extended}");
    assert_code(&output(&mut quorlock_on(&servers, &["release", handle])), 0);
    let line = acquire(&servers, &["--fencing", "r"]);
    let (_, number) = line.split_once(' ').expect("two words");
    assert!(
        number.parse::<u64>().expect("a number") > taken["fencing_token"].as_u64().expect("one")
    );
    // A script may pass the handle and the fencing token as one argument.
    for verb in ["extend", "release"] {
        assert_code(&output(&mut quorlock_on(&servers, &[verb, &line])), 0);
    }
    assert_code(&output(&mut quorlock_on(&servers, &["acquire", "-t30", "-n", "r"])), 0);
}

#[test]
fn release_rejects_a_handle_with_too_many_resources() {
    let servers = servers(1);
    let names: Vec<_> = (0..257).map(|number| number.to_string()).collect();
    let handle = format!("{}:30s,all:{}", "0".repeat(40), names.join(","));
    assert_code(&output(&mut quorlock_on(&servers, &["release", &handle])), 64);
}

#[test]
fn unquoted_handle_may_be_followed_by_its_fencing_token() {
    let (servers, scratch) = (servers(1), Scratch::new("unquoted"));
    for lock in ["r", "--shared r", "-r a -r b"] {
        let script = format!(
            "set -e; lock=$(quorlock acquire -t30 {lock}); set -- $lock; test $# = 2
             quorlock extend $lock; quorlock extend $lock --ttl 1m; quorlock release $lock"
        );
        assert_code(&output(shell(&servers, &scratch, &script).env("QUORLOCK_FENCING", "1")), 0);
    }
    let handle = &*acquire(&servers, &["-n", "r"]);
    for args in [
        &["release", handle, "1", handle, "2"][..],
        &["release", handle, "r"],
        &["extend", handle, "30s"],
        &["release", "--force", "--yes", "r", "1"],
        &["release", "--token", &handle[..40], "r", "1"],
    ] {
        let refused = output(&mut quorlock_on(&servers, args));
        assert_code(&refused, 64);
        assert!(!stderr(&refused).contains(&handle[..40]), "{refused:?}");
    }
    assert!(servers[0].get("r").unwrap().is_some());
}
