//! The fields and types of JSON output.
//!
//! Each case uses one node, so that no vote is still pending when the output is written.

use std::process::Command;

use quorlock::testing::Server;
use serde_json::Value;

use crate::support::{
    Build, Cli, Deployment, Facts, Probe, Process, TempDir, assert_preserved, eventually, execute,
};

/// Fields whose values scripts compare, so the values are pinned as well.
const ENUMERATIONS: &[&str] = &[
    "exit_code",
    "kind",
    "lost",
    "mode",
    "outcome",
    "reached",
    "role",
    "severity",
    "signal",
    "state",
    "vote",
];

/// Describes each line of JSON output as `CASE.PATH: TYPE` facts.
#[track_caller]
fn describe(case: &str, output: &str) -> Facts {
    assert!(!output.is_empty(), "{case}: no output");
    let mut facts = Facts::new();
    for line in output.lines() {
        let value = serde_json::from_str(line).unwrap_or_else(|_| panic!("{case}: {line}"));
        walk(case, &value, &mut facts);
    }
    facts
}

fn walk(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| walk(&format!("{path}[]"), item, facts));
            "array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| walk(&format!("{path}.{name}"), field, facts));
            "object"
        }
    };
    facts.insert(format!("{path}: {kind}"));
    if ENUMERATIONS.contains(&path.rsplit_once('.').unwrap_or_default().1) {
        facts.insert(format!("{path} = {value}"));
    }
}

#[test]
fn acquire_extend_and_hold() {
    assert_preserved("JSON of acquire", |build| {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]);
        let handle = cli.stdout(&["acquire", "-t", "10m", "extended"]);
        let cases: [(&str, &[&str]); 4] = [
            ("acquire", &["acquire", "-t", "30", "--json", "plain"]),
            ("acquire --fencing", &["acquire", "-t", "30", "--json", "--fencing", "fenced"]),
            ("extend", &["extend", "--json", handle.trim_end()]),
            ("hold", &["hold", "--json", "held"]),
        ];
        cases.iter().flat_map(|(case, args)| describe(case, &cli.stdout(args))).collect()
    });
}

#[test]
fn status_and_watch() {
    assert_preserved("JSON of status", |build| {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]).env("QUORLOCK_TTL", "10m");
        cli.stdout(&["acquire", "held"]);
        cli.stdout(&["acquire", "--no-label", "unlabelled"]);
        let reader = cli.stdout(&["acquire", "--shared", "shared"]);
        cli.stdout(&["acquire", "--permits", "2", "permits"]);
        execute(&server, &["HSET", "hash", "field", "value"]);

        let status = |args: &[&str]| cli.run(&[&["status", "--json"], args].concat()).stdout;
        let mut facts = describe("status --all", &status(&["--all"]));
        for resource in ["free", "held", "unlabelled", "shared", "permits", "hash"] {
            facts.extend(describe(&format!("status {resource}"), &status(&[resource])));
        }
        let unreachable = Cli::unreachable(build).run(&["status", "--json", "free"]);
        facts.extend(describe("status unreachable", &unreachable.stdout));
        facts.extend(describe("watch", &cli.spawn(&["watch", "--json", "held"]).read_line()));

        let _writer = cli.spawn(&["acquire", "shared"]);
        facts.extend(eventually(|| {
            // A writer is listed after it has been woken and refused again.
            cli.stdout(&["extend", reader.trim_end()]);
            let facts = describe("status waiting", &status(&["shared"]));
            let has = |list| facts.contains(&format!("status waiting.{list}[]: object"));
            let is_listed = has("waiting") && has("queue");
            is_listed.then_some(facts).ok_or_else(|| format!("{build} lists no waiting writer"))
        }));
        facts
    });
}

#[test]
fn wait_queue() {
    assert_preserved("JSON of the queue", |build| {
        let server = Server::start().unwrap();
        let urls = [server.tcp_url()];
        let cli = Cli::with_nodes(build, &urls).env("QUORLOCK_KEY_PREFIX", "locks/");
        cli.stdout(&["acquire", "-t", "10m", "job"]);
        let modes: [&[&str]; 3] = [&["--no-label"], &["--shared"], &["--permits", "2"]];
        let _waiters =
            modes.map(|mode| cli.spawn(&[&["acquire", "-t", "30"], mode, &["job"]].concat()));
        let mut probe = Probe::start(build, &urls);
        let mut facts = eventually(|| {
            let waiters = probe.request("waiters job");
            let count = serde_json::from_str::<Vec<Value>>(&waiters).unwrap().len();
            (count == modes.len()).then(|| describe("waiters", &waiters)).ok_or(waiters)
        });
        facts.extend(describe("status", &cli.stdout(&["status", "--json", "job"])));
        facts.extend(describe("status --all", &cli.stdout(&["status", "--json", "--all"])));
        facts
    });
}

#[test]
fn names_and_tokens_that_are_not_utf8() {
    assert_preserved("JSON of binary names", |build| {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]);
        execute(&server, &["EVAL", r"return redis.call('SET', '\255', '\254', 'EX', 600)", "0"]);
        // Only a shell can pass these names, because the tests' arguments are strings.
        let in_shell = |args| {
            let script = format!("'{}' {args}", build.path("quorlock").display());
            cli.stdout(&["run", "outer", "-c", &script])
        };
        let mut facts = describe("status", &in_shell(r#"status --json "$(printf '\377')""#));
        in_shell(r#"run --report report "$(printf '\375')" true"#);
        facts.extend(describe("report", &cli.home.read("report")));
        for field in ["status.resource_hex", "status.holder.token_hex", "report.resources_hex[]"] {
            assert!(facts.contains(&format!("{field}: string")), "{build}: {facts:#?}");
        }
        facts
    });
}

#[test]
fn run_report() {
    assert_preserved("JSON of reports", |build| {
        let server = Server::start().unwrap();
        let cli = Cli::with_nodes(build, &[server.tcp_url()]);
        cli.stdout(&["acquire", "-t", "10m", "held"]);
        let cases: [(&str, &[&str]); 5] = [
            ("ended", &["free", "--", "true"]),
            ("signalled", &["free", "-c", "kill -TERM $$"]),
            ("not found", &["free", "--", "./absent"]),
            ("taken", &["-n", "held", "--", "true"]),
            ("max hold", &["--max-hold", "0.1", "free", "--", "sleep", "60"]),
        ];
        let mut facts = Facts::new();
        for (case, args) in cases {
            cli.run(&[&["run", "--report", case], args].concat());
            facts.extend(describe(case, &cli.home.read(case)));
        }
        let holder = cli.hold(&["--report", "lost", "lost"]);
        server.take_away("lost").unwrap();
        holder.finish();
        facts.extend(describe("lost", &cli.home.read("lost")));

        let cli = Cli::unreachable(build);
        cli.run(&["run", "--report", "no quorum", "-n", "free", "--", "true"]);
        facts.extend(describe("no quorum", &cli.home.read("no quorum")));
        facts
    });
}

#[test]
fn check() {
    let plain = Server::start().unwrap();
    execute(&plain, &["CONFIG", "SET", "maxmemory", "1gb"]);
    execute(&plain, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert_preserved("JSON of check", |build| {
        let mut facts = check_node(build, "evicting", &plain.tcp_url());
        let cli = Cli::unreachable(build);
        facts.extend(describe("unreachable", &cli.run(&["check", "--json"]).stdout));
        cli.home.write("sharded.toml", "[group.main.groups]\na = ['unix:/nonexistent/socket']");
        let output = cli.run(&["check", "--json", "--config", "sharded.toml"]).stdout;
        facts.extend(describe("sharded", &output));
        facts
    });
}

#[test]
fn check_under_the_acl_of_the_release() {
    let restricted = Deployment::independent(1);
    execute(&restricted.servers[0], &["ACL", "SETUSER", "quorlock", "-time"]);
    let cases = [
        ("restricted", restricted),
        ("sentinel", Deployment::sentinel()),
        ("cluster", Deployment::cluster()),
    ];
    for (case, deployment) in &cases {
        assert_preserved(case, |build| check_node(build, case, &deployment.urls[0]));
    }
}

#[test]
fn check_over_tls() {
    let dir = TempDir::new();
    let mut openssl = Command::new("openssl");
    openssl.current_dir(dir.path()).args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
         -days 90 -subj /CN=compat -addext subjectAltName=IP:127.0.0.1 \
         -addext basicConstraints=critical,CA:FALSE -config /dev/null"
            .split_whitespace(),
    );
    Process::spawn(openssl, "openssl".into()).finish().expect_code(0);
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| dir.path().join(name));
    let server = Server::builder().tls(&cert, &key, &cert).start();
    let server = server.expect("QUORLOCK_SERVER must name a server that was built with TLS");
    let url = format!("{}?ca={}", server.tcp_url(), cert.display());
    assert_preserved("JSON of TLS", |build| {
        let facts = check_node(build, "tls", &url);
        assert!(facts.contains("tls.nodes[].tls: object"), "{build}: {facts:#?}");
        facts
    });
}

fn check_node(build: Build, case: &str, url: &str) -> Facts {
    // The default restart guard does not produce the finding `no-persistence`.
    let cli = Cli::with_nodes(build, &[url.into()]).env("QUORLOCK_RESTART_GUARD", "after-change");
    let output = cli.run(&["check", "--json", "--key-prefix", "locks/"]).stdout;
    let mut report: Value = serde_json::from_str(&output).unwrap();
    // These findings depend on the machine's load and on how long the server has run.
    let is_stable = |it: &Value| !["clock", "slow", "young"].iter().any(|kind| it["kind"] == *kind);
    if let Some(findings) = report["findings"].as_array_mut() {
        findings.retain(is_stable);
    }
    describe(case, &report.to_string())
}

#[test]
fn serialized_stats() {
    assert_preserved("JSON of stats", |build| {
        let server = Server::start().unwrap();
        let mut probe = Probe::start(build, &[server.tcp_url()]);
        probe.acquire("exclusive job");
        probe.release();
        describe("stats", &probe.request("stats"))
    });
}
