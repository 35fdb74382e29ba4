//! Mutual exclusion between two processes that compete for one resource.

use crate::*;

#[test]
fn no_update_is_lost() {
    count_together(15);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_no_update_is_lost() {
    count_together(200);
}

#[test]
#[ignore = "takes a minute: `make soak`"]
fn soak() {
    count_together(1000);
}

/// Runs two loops of `quorlock run` that each increment a number in a file. Only the lock separates
/// them, so any overlap loses an update.
fn count_together(rounds_each: u32) {
    let servers = servers(3);
    let scratch = Scratch::new("exclusion");
    fs::write(scratch.path("n"), "0\n").expect("a file");
    let round = format!("n=$(cat {file}); echo $((n+1)) > {file}", file = scratch.text("n"));
    let rounds = format!(
        r#"i=0; while [ $i -lt {rounds_each} ]; do "$0" run --node-timeout 10 counter -c '{round}' || exit; i=$((i+1)); done"#
    );
    let started = Instant::now();
    let contender = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", &rounds, env!("CARGO_BIN_EXE_quorlock")]);
        start(shell.env("QUORLOCK_NODES", servers.tcp_urls().join(",")))
    };
    let both = [contender(), contender()];
    for contender in both {
        let output = contender.output();
        assert_code(&output, 0);
        // Timeouts are possible on a busy machine. Any other message is a failure.
        let is_slow = |line: &str| line.ends_with("; trying again") || line.contains("timed out");
        let slow = stderr(&output).lines().all(is_slow);
        assert!(slow, "{output:?}");
    }
    eprintln!("2 x {rounds_each} rounds took {:.1?}", started.elapsed());
    assert_eq!(scratch.line("n"), (2 * rounds_each).to_string());
    assert_eq!(keys(&servers), 0);
}
