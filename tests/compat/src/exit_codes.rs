//! Exit codes. The release runs the same cases, which confirms the expected codes.

use quorlock::testing::Server;

use crate::support::{Build, Cli, execute};

const ABSENT_TOKEN: &str = "0000000000000000000000000000000000000000";

/// Runs each case while the lock `held` is taken.
fn check(cases: &[(i32, &[&str])]) {
    for build in Build::BOTH {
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
    check(&[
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
    ]);
}

#[test]
fn other_subcommands() {
    let stale = &format!("{ABSENT_TOKEN}:30000ms:held");
    check(&[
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
    ]);
}

/// The help does not list `--nonblocking`, `-F` and `-u`.
#[test]
fn options_of_flock() {
    check(&[
        (0, &["run", "-e", "-o", "free", "--command", "true"]),
        (1, &["run", "--nb", "held", "true"]),
        (1, &["run", "--nonblock", "held", "true"]),
        (1, &["run", "--nonblocking", "held", "true"]),
        (1, &["run", "--timeout", "0", "held", "true"]),
        (1, &["run", "-w", "600", "-n", "held", "true"]),
        (9, &["run", "-n", "-E", "8", "-E", "9", "held", "true"]),
        (64, &["run", "-F", "free", "true"]),
        (64, &["run", "-u", "free", "true"]),
    ]);
}

#[test]
fn no_quorum() {
    let handle = &format!("{ABSENT_TOKEN}:30000ms:job");
    let cases: [&[&str]; 7] = [
        &["run", "-n", "job", "--", "true"],
        &["status", "job"],
        &["acquire", "-t", "30", "-n", "job"],
        &["hold", "-n", "job"],
        &["extend", handle],
        &["release", handle],
        &["check"],
    ];
    for args in cases {
        for build in Build::BOTH {
            Cli::unreachable(build).run(args).expect_code(69);
        }
    }
}

#[test]
fn lost_lock() {
    for build in Build::BOTH {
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
    for build in Build::BOTH {
        Cli::with_nodes(build, &[server.tcp_url()]).run(&["check"]).expect_code(1);
    }
}
