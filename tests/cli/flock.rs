//! Compatibility with `flock(1)`: each scenario runs with the system's flock and with
//! `quorlock run`, and both must give the expected exit code and output.

use quorlock::testing::{Fault, Proxy};

use crate::*;

/// A shell script in which `$LOCK` is the program, with its expected exit code and stdout.
type Scenario = (String, i32, &'static str);

/// Runs each scenario with both programs. flock is silent about conflicts, so quorlock runs with
/// `--quiet`; both must then write to stderr for usage errors only.
#[track_caller]
fn compare(scenarios: impl IntoIterator<Item = Scenario>) {
    let (servers, scratch) = (servers(1), Scratch::new("flock"));
    let version = Command::new("flock").arg("--version").output();
    let has_flock = version.is_ok_and(|output| stdout(&output).contains("util-linux"));
    if !has_flock {
        println!("skipped: there is no `flock` from util-linux to compare with");
    }
    for (script, code, expected) in scenarios {
        for program in has_flock.then_some("flock").into_iter().chain(["quorlock run"]) {
            let mut shell = shell(&servers, &scratch, &script);
            shell.env("LOCK", program).env("SHELL", "/bin/sh").env("QUORLOCK_QUIET", "1");
            let output = output(&mut shell);
            assert_eq!(
                (output.status.code(), stdout(&output), !output.stderr.is_empty()),
                (Some(code), expected, code == 64),
                "{program}: {script}: {output:?}"
            );
        }
    }
}

/// flock's ways to limit the wait.
const LIMITS: [&str; 12] = [
    "-n",
    "--nb",
    "--nonblock",
    "--nonblocking",
    "-nn",
    "-w 0",
    "-w.007",
    "--wait 0.1",
    "--timeout=.1",
    "-w 900 --timeout 0.1",
    "-n -w 900",
    "-w 900 -n",
];

#[test]
fn every_spelling_takes_a_free_lock() {
    let others = ["", "-s", "--shared", "-x", "-e", "--exclusive", "-o", "--close", "-oo", "-xen"];
    let options = LIMITS.into_iter().chain(others).chain(["-E 5", "--"]);
    compare(options.map(|options| (format!("$LOCK {options} f echo ran"), 0, "ran\n")));
}

#[test]
fn every_limit_fails_on_a_held_lock() {
    compare(LIMITS.map(|limit| (format!("$LOCK f $LOCK {limit} f echo ran"), 1, "")));
}

#[test]
fn last_conflict_exit_code_applies() {
    let cases = [("-E 0", 0), ("--conflict-exit-code 255", 255), ("-E 3 -E4", 4), ("-E 256", 64)];
    compare(
        cases.map(|(options, code)| (format!("$LOCK f $LOCK -n {options} f echo ran"), code, "")),
    );
}

/// Without `QUORLOCK_TOKEN`, the inner command is an unrelated client instead of a nested one.
#[test]
fn only_readers_share_a_lock() {
    let shared = ["-s", "--shared -s", "-x -s"].map(|mode| (mode, true));
    let exclusive = ["-x", "-e", "--exclusive", "-s -x", "-se"].map(|mode| (mode, false));
    let mut scenarios = Vec::new();
    for (mode, is_shared) in shared.into_iter().chain(exclusive) {
        let (code, expected) = if is_shared { (0, "ran\n") } else { (1, "") };
        for script in [
            format!("$LOCK {mode} f $LOCK -s -n f echo ran"),
            format!("$LOCK -s f $LOCK {mode} -w .007 f echo ran"),
            format!("$LOCK -s f env -u QUORLOCK_TOKEN $LOCK {mode} -n f echo ran"),
        ] {
            // A writer that gave up keeps readers out for a moment, so use a new name each time.
            let script = script.replace(" f ", &format!(" f{} ", scenarios.len()));
            scenarios.push((script, code, expected));
        }
    }
    compare(scenarios);
}

#[test]
fn commands_run_in_the_same_way() {
    let waits =
        "$LOCK -o f -c '(env -u QUORLOCK_TOKEN $LOCK f echo second &); sleep .2; echo first'";
    let scenarios = [
        ("$LOCK f -c 'echo a  b; exit 7'", 7, "a b\n"),
        ("$LOCK f --command 'echo a | tr a b'", 0, "b\n"),
        ("$LOCK f printf '%s ' -x -o -u -F -V --command", 0, "-x -o -u -F -V --command "),
        ("echo input | $LOCK f cat", 0, "input\n"),
        ("$LOCK . echo directory", 0, "directory\n"),
        ("$LOCK 9 echo number", 0, "number\n"),
        ("$LOCK 9 -c 'echo number'", 0, "number\n"),
        ("$LOCK -- -x echo dash", 0, "dash\n"),
        ("$LOCK -o f -c 'sleep 1 >&- 2>&- &'; $LOCK -n f echo free", 0, "free\n"),
        ("$LOCK f -c '(sleep .3; echo first) & exit 3'; $LOCK f echo second", 0, "first\nsecond\n"),
        (waits, 0, "first\nsecond\n"),
        (
            "for option in -V --version -h --help; do $LOCK $option | grep -q lock || exit; done",
            0,
            "",
        ),
        ("$LOCK f", 64, ""),
        ("$LOCK f -c a b", 64, ""),
        ("$LOCK -w soon f true", 64, ""),
        ("$LOCK -F -o f true", 64, ""),
        ("$LOCK --no-such-option f true", 64, ""),
    ];
    compare(scenarios.map(|(script, code, expected)| (script.into(), code, expected)));
}

#[test]
fn script_can_lock_itself() {
    let script = r#"printf '%s\n' '#!/bin/sh' \
        '[ "$LOCKED" ] || exec env LOCKED=1 $LOCK -en "$0" "$0" "$@"' \
        'echo ran "$@"; LOCKED= "$0" again' >job; chmod +x job; ./job -n first"#;
    compare([(script.into(), 1, "ran -n first\n")]);
}

#[test]
fn forms_that_need_a_descriptor_name_the_alternative() {
    for (args, expected) in [
        (&["-F", "r", "true"][..], "-F (--no-fork) is not supported, because"),
        (&["--no-fork", "-r", "r", "true"], "; omit it"),
        (&["-u", "9"], "use `quorlock acquire` and `quorlock release`"),
        (&["-n", "--unlock", "r", "true"], "-u (--unlock) is not supported, because"),
        (&["9"], "cannot lock a file descriptor; use `quorlock run NAME COMMAND`"),
        (&["9", "--typo", "true"], "unexpected argument '--typo'"),
        (&["-x", "-w", "5", "200"], "no command follows 200"),
    ] {
        let refused = output(quorlock(&["run"]).args(args));
        assert_code(&refused, 64);
        assert!(stderr(&refused).contains(expected), "{refused:?}");
    }
    assert_code(&output(&mut quorlock(&["run", "9", "--help"])), 0);
    assert_eq!(output(&mut quorlock(&["run", "-V"])).stdout, output(&mut quorlock(&["-V"])).stdout);
}

#[test]
fn acquire_accepts_the_same_spellings() {
    let servers = servers(1);
    let args = ["acquire", "-t1m", "-s", "-x", "--nb", "--nonblock", "--timeout", "900", "r"];
    assert_code(&output(&mut quorlock_on(&servers, &args)), 0);
    assert_code(&output(&mut quorlock_on(&servers, &["hold", "-ssn", "r"])), 1);
}

#[test]
fn nested_permit_is_granted_if_the_wait_is_limited() {
    let (servers, scratch) = (servers(3), Scratch::new("nested"));
    for (permits, limit, code) in [(2, "-n", 0), (2, "-w 60", 0), (2, "", 1), (1, "-n", 1)] {
        let lock = format!("quorlock run --permits {permits}");
        let nested =
            output(&mut shell(&servers, &scratch, &format!("{lock} r {lock} {limit} r true")));
        assert_code(&nested, code);
        assert_eq!(stderr(&nested).contains("pass --no-wait or --wait"), limit.is_empty());
    }
}

/// Connecting and each round trip take longer than the wait.
#[test]
fn short_wait_has_the_same_outcome_as_no_wait_on_a_slow_node() {
    let servers = servers(1);
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.cause(Fault::Delay(Duration::from_millis(100))).unwrap();
    assert_code(&output(&mut quorlock_on(&servers, &["acquire", "-t", "10m", "held"])), 0);
    let mut runs = Vec::new();
    for wait in ["0", ".007", ".15", ".25", ".35", ".45", ".65"] {
        for kind in ["-x", "--fencing", "--shared", "--permits=2"] {
            for (resource, code) in [(&*format!("free{wait}{kind}"), 0), ("held", 1)] {
                let args = ["run", "-N", &proxy.url(), "-w", wait, kind, resource, "true"];
                runs.push((start(&mut quorlock_on(&servers, &args)), code));
            }
        }
        runs.drain(..).for_each(|(running, code)| assert_code(&running.output(), code));
    }
}
