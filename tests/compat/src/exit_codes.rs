//! Exit codes. The releases run the same cases, which proves that the expected codes are theirs.

use quorlock::testing::Server;

use crate::support::{Build, Cli, execute};

const ABSENT_TOKEN: &str = "0000000000000000000000000000000000000000";

fn builds(format: u32) -> impl Iterator<Item = &'static Build> {
    Build::releases(format).chain([Build::current()])
}

/// Runs each case while the lock `held` is taken.
fn check(format: u32, cases: &[(i32, &[&str])]) {
    for build in builds(format) {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]);
        cli.home.write("not-executable", "");
        let holder = cli.hold(&["held"]);
        for (code, args) in cases {
            cli.run(args).expect_code(*code);
        }
        holder.finish().expect_code(0);
    }
}

#[test]
fn run_and_status() {
    check(
        1,
        &[
            (0, &["--help"]),
            (0, &["--version"]),
            (0, &["run", "free", "--", "true"]),
            (42, &["run", "free", "-c", "exit 42"]),
            (143, &["run", "free", "-c", "kill -TERM $$"]),
            (126, &["run", "free", "--", "./not-executable"]),
            (127, &["run", "free", "--", "./absent"]),
            (1, &["run", "-n", "held", "--", "true"]),
            (1, &["run", "-w", "0", "held", "--", "true"]),
            (9, &["run", "-n", "-E", "9", "held", "--", "true"]),
            (64, &["run", "free"]),
            (64, &["run", "-t", "soon", "free", "--", "true"]),
            (64, &["run", "-N", "not-a-url", "free", "--", "true"]),
            (64, &["no-such-subcommand"]),
            (0, &["status", "held"]),
            (1, &["status", "free"]),
            (64, &["status"]),
        ],
    );
}

#[test]
fn other_subcommands() {
    let stale = &format!("{ABSENT_TOKEN}:30000ms:held");
    check(
        2,
        &[
            (0, &["acquire", "-t", "10m", "acquired"]),
            (1, &["acquire", "-t", "30", "-n", "held"]),
            (0, &["hold", "free"]),
            (1, &["hold", "-n", "held"]),
            (75, &["extend", stale]),
            (64, &["extend", "not-a-handle"]),
            (75, &["release", stale]),
            (75, &["release", "--token", ABSENT_TOKEN, "held"]),
            (64, &["release", "not-a-handle"]),
            (64, &["release", "--force", "acquired"]),
            (0, &["release", "--force", "--yes", "acquired"]),
            (75, &["run", "--max-hold", "0.1", "free", "--", "sleep", "60"]),
            (0, &["status", "--all"]),
            (64, &["config", "--config", "absent.toml"]),
            (71, &["man", "not-executable/man1"]),
        ],
    );
}

/// The help does not list `--nonblocking`, `-F` and `-u`.
#[test]
fn options_of_flock() {
    check(
        3,
        &[
            (0, &["run", "-e", "-o", "free", "--command", "true"]),
            (1, &["run", "--nb", "held", "true"]),
            (1, &["run", "--nonblock", "held", "true"]),
            (1, &["run", "--nonblocking", "held", "true"]),
            (1, &["run", "--timeout", "0", "held", "true"]),
            (1, &["run", "-w", "600", "-n", "held", "true"]),
            (9, &["run", "-n", "-E", "8", "-E", "9", "held", "true"]),
            (64, &["run", "-F", "free", "true"]),
            (64, &["run", "-u", "free", "true"]),
        ],
    );
}

#[test]
fn no_quorum() {
    let handle = &format!("{ABSENT_TOKEN}:30000ms:job");
    let cases: [(u32, &[&str]); 7] = [
        (1, &["run", "-n", "job", "--", "true"]),
        (1, &["status", "job"]),
        (2, &["acquire", "-t", "30", "-n", "job"]),
        (2, &["hold", "-n", "job"]),
        (2, &["extend", handle]),
        (2, &["release", handle]),
        (2, &["check"]),
    ];
    for (format, args) in cases {
        for build in builds(format) {
            Cli::unreachable(build).run(args).expect_code(69);
        }
    }
}

#[test]
fn lost_lock() {
    for build in builds(1) {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]);
        for (on_lost, code) in [("kill", 75), ("ignore", 0)] {
            let holder = cli.hold(&["--on-lost", on_lost, "job"]);
            server.take_away("job").unwrap();
            holder.finish().expect_code(code);
        }
    }
}

#[test]
fn check_with_findings() {
    let server = Server::start().unwrap();
    execute(&server, &["CONFIG", "SET", "maxmemory", "1gb"]);
    execute(&server, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    for build in builds(2) {
        Cli::with_nodes(build, &[server.tcp_url()]).run(&["check"]).expect_code(1);
    }
}
