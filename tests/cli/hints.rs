//! Messages that point from a common mistake or failure to its cause.

use crate::*;

#[test]
fn guessed_subcommand_points_to_the_right_one() {
    for (args, expected) in [
        (&["status"][..], "quorlock status --all"),
        (&["status", "--json"], "quorlock status --all"),
        (&["status", "--key-prefix", "locks/"], "quorlock status --all"),
        (&["list"], "quorlock status --all"),
        (&["ls", "-l"], "quorlock status --all"),
        (&["lock", "r"], "quorlock acquire -t 5m NAME"),
        (&["unlock", "r"], "quorlock release --force NAME"),
        (&["release", "--token", "6d1bdd7b", "r"], "quorlock status --full-token"),
    ] {
        let refused = output(&mut quorlock(args));
        assert_code(&refused, 64);
        assert!(stderr(&refused).contains(expected) && refused.stdout.is_empty(), "{refused:?}");
    }
}

#[test]
fn forced_release_of_a_free_name_shows_the_key() {
    let servers = servers(1);
    for (args, key) in [(&[][..], r#"key "app:r""#), (&["--key-prefix", "a\n"], r#"key "a\nr""#)] {
        let mut release = quorlock_on(&servers, &["release", "--force", "r"]);
        let free = output(release.args(args).env("QUORLOCK_KEY_PREFIX", "app:"));
        assert_code(&free, 0);
        assert!(stderr(&free).contains(key), "{free:?}");
    }
}

#[test]
fn check_distinguishes_a_failed_connect_from_a_silent_server() {
    let mut servers = servers(1);
    let url = servers[0].tcp_url();
    let check = |args: &[&str]| {
        let failed = output(quorlock(&["check", "-N", &url]).args(args));
        assert_code(&failed, 69);
        stdout(&failed).to_owned()
    };
    servers[0].pause().unwrap();
    assert!(check(&[]).contains("connected, but the handshake timed out"));
    assert!(check(&["--json"]).contains(r#""what":"timed out""#));
    servers[0].kill().unwrap();
    assert!(check(&[]).contains("cannot connect: "));
}

#[test]
fn server_error_in_a_list_has_no_full_stop() {
    let servers = servers(3);
    for server in servers.iter() {
        server.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    }
    let failed = output(&mut quorlock_on(&servers, &["run", "-n", "r", "true"]));
    assert_code(&failed, 69);
    assert!(stderr(&failed).contains("replicas to write; "), "{failed:?}");
}
