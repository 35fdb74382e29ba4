//! The message that names the holder while a command waits.

use crate::*;

#[test]
fn verbose_waiter_names_the_holder_once_and_others_are_silent() {
    let servers = servers(3);
    let cases = [
        (&["a"][..], &["a"][..]),
        (&["-s", "b"], &["-w", "5m", "b"]),
        (&["--permits", "1", "c"], &["--permits", "1", "c"]),
        (&["d"], &["-r", "free", "-r", "d"]),
        (&["e"], &["-s", "e"]),
    ];
    let cases = cases.map(|(held, wanted)| {
        let held =
            output(quorlock_on(&servers, &["acquire", "-t", "10m", "--label", "ann"]).args(held));
        let waiter = |flag| quorlock_on(&servers, &[&["run", flag], wanted, &["true"]].concat());
        let silent = ["-o", "-vq"].map(|flag| start(&mut waiter(flag)));
        let scratch = Scratch::new("waiting");
        (start_telling(&mut waiter("-v"), &scratch), scratch, silent, held)
    });
    cases.iter().for_each(|(_, scratch, ..)| scratch.wait_until_told("(ann)"));
    // Allow time for a repetition.
    std::thread::sleep(Duration::from_millis(1500));
    for (verbose, scratch, silent, held) in cases {
        assert_code(&output(&mut quorlock_on(&servers, &["release", stdout(&held)])), 0);
        assert_code(&verbose.output(), 0);
        assert_eq!(scratch.told().matches("waiting for \"").count(), 1, "{}", scratch.told());
        assert!(!scratch.told().contains("queued"), "{}", scratch.told());
        for ran in silent.map(Running::output) {
            assert_eq!((ran.status.code(), stderr(&ran)), (Some(0), ""));
        }
    }
}

/// With this connect timeout, the lookup waits a minute for the silent node.
#[test]
fn holder_lookup_does_not_delay_the_acquire() {
    let servers = servers(3);
    assert_code(&output(&mut quorlock_on(&servers, &["acquire", "-t", "3s", "r"])), 0);
    servers[2].pause().unwrap();
    let started = Instant::now();
    let args = ["-v", "--connect-timeout", "60s", "r", "true"];
    assert_code(&output(&mut run_giving(&servers, "1s", &args)), 0);
    assert!(started.elapsed() < Duration::from_secs(60), "it waited for the lookup");
}
