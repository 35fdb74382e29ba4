//! `quorlock check`: each problem is reported by kind, and healthy nodes produce no findings.

use std::net::TcpListener;

use quorlock::testing::ServerBuilder;
use serde_json::Value;
use test_support::{
    authority::Authority,
    eager_url,
    fake::{Act, Fake},
    features::{ACL, HELLO, can, lacks},
    preload::Preload,
};

use crate::{
    json_examples::{is_like, lines},
    *,
};

/// Returns `quorlock check` for these nodes, with timeouts that suit a busy machine.
fn check(urls: &[String], args: &[&str]) -> Command {
    let mut command = quorlock(&[&["check", "--connect-timeout", "10s"], args].concat());
    command.env("QUORLOCK_NODES", urls.join(",")).env("QUORLOCK_NODE_TIMEOUT", "10s");
    command
}

/// Runs the check and returns its exit code and each finding as `severity kind nodes`.
fn found(command: &mut Command) -> (i32, Vec<String>) {
    let output = output(command.arg("--json"));
    let report = &lines(&output)[0];
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    // Every Redis 5 causes this finding, which has its own test.
    let is_redis_5 = report["nodes"].to_string().contains(r#""server":"redis 5."#);
    let findings = report["findings"].as_array().expect("a list").iter();
    let findings = findings.filter(|finding| !is_redis_5 || finding["kind"] != "slow-handoff");
    let findings = findings.map(|finding| {
        let nodes: Vec<_> = finding["nodes"].as_array().expect("a list").iter().map(text).collect();
        [text(&finding["severity"]), text(&finding["kind"]), nodes.join(" ")].join(" ")
    });
    (output.status.code().expect("a code"), findings.collect())
}

/// Starts servers that produce no findings.
fn good(count: usize) -> Servers {
    Servers::start_each(count, Server::builder().persistent(true)).expect("servers start")
}

fn name(url: &str) -> String {
    let url = url.split('?').next().expect("a URL");
    url.split_once("://").expect("a scheme").1.rsplit('@').next().expect("an address").into()
}

/// Asserts that `expected` is the only finding when `url` is added to two healthy nodes.
#[track_caller]
fn assert_found(url: &str, expected: &str) {
    let others = good(2);
    let urls = [others.tcp_urls(), vec![url.into()]].concat();
    let code = if expected.starts_with("remark") { 0 } else { 1 };
    let name = name(url);
    assert_eq!(found(&mut check(&urls, &[])), (code, vec![format!("{expected} {name}")]));
}

fn start(server: ServerBuilder) -> Server {
    server.persistent(true).start().expect("a server starts")
}

/// Starts a server, or prints a `skipped:` line if it does not support the directives.
fn started(server: ServerBuilder) -> Option<Server> {
    let started = server.persistent(true).start();
    started.inspect_err(|error| println!("skipped: {error}")).ok()
}

#[test]
fn healthy_nodes_have_no_findings_and_keep_no_keys() {
    let servers = good(3);
    let output = output(&mut check(&servers.tcp_urls(), &[]));
    assert_code(&output, 0);
    let lines: Vec<_> = stdout(&output).lines().collect();
    let is_slow = lines[4].starts_with("remark [slow-handoff] ");
    assert_eq!(is_slow, !can(&servers[0], HELLO), "{lines:?}");
    let end = &lines[if is_slow { 7 } else { 3 }..];
    assert_eq!(end, ["", "3 of 3 nodes have a vote (need 2)"], "{lines:?}");
    assert!(lines[..3].iter().all(|line| line.contains("  votes  ")), "{lines:?}");
    assert_eq!(keys(&servers), 0);
}

/// Most servers run without persistence.
#[test]
fn missing_persistence_is_reported_only_for_a_weaker_restart_guard() {
    let server = Server::start().expect("a server starts");
    let command = || check(&[server.tcp_url()], &[]);
    let name = name(&server.tcp_url());
    let remarks = ["young", "no-persistence"].map(|kind| format!("remark {kind} {name}"));
    assert_eq!(found(&mut command()), (0, remarks[..1].to_vec()));
    let weaker = found(command().env("QUORLOCK_RESTART_GUARD", "after-change"));
    assert_eq!(weaker, (0, remarks.to_vec()));
    let off = found(command().env("QUORLOCK_RESTART_GUARD", "off"));
    assert_eq!(off, (1, vec![format!("warning no-persistence {name}"), remarks[0].clone()]));
}

#[test]
fn lease_cache_that_cannot_work_is_a_remark() {
    let server = start(Server::builder());
    let command = || {
        let mut command = check(&[server.tcp_url()], &[]);
        command.env("QUORLOCK_HAND_OVERS", "0");
        command
    };
    assert_eq!(found(&mut command()), (0, vec![]));
    let remark = format!("remark no-lease-cache {}", name(&server.tcp_url()));
    assert_eq!(found(command().env("QUORLOCK_LEASE_CACHE", "1s")), (0, vec![remark]));
}

#[test]
fn unknown_host_is_a_fault() {
    assert_found("redis://no-such-host.invalid:6379", "fault unknown-host");
}

#[test]
fn closed_port_is_a_fault() {
    let port = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port");
    assert_found(&format!("redis://{port}"), "fault unreachable");
}

#[test]
fn wrong_password_is_a_fault() {
    let server = start(Server::builder().config("requirepass", "right"));
    let url = server.tcp_url();
    assert_found(&url, "fault login");
    assert_found(&url.replace("//", "//:hunter2@"), "fault login");
    assert_eq!(found(&mut check(&[url.replace("//", "//:right@")], &[])), (0, vec![]));
}

#[test]
fn replica_is_a_fault() {
    let master = start(Server::builder());
    let port = master.port().to_string();
    let replica = start(Server::builder());
    replica.command(&["REPLICAOF", "127.0.0.1", &port]).expect("an answer");
    assert_found(&replica.tcp_url(), "fault replica");
}

#[test]
fn same_server_under_two_addresses_is_a_fault() {
    let servers = good(2);
    let urls = [servers.tcp_urls(), vec![servers[0].unix_url()]].concat();
    let expected = format!("fault same-server {}", urls[2]);
    assert_eq!(found(&mut check(&urls, &[])), (1, vec![expected]));
}

#[test]
fn eviction_is_a_warning() {
    let server = Server::builder().config("maxmemory", "100mb");
    let server = start(server.config("maxmemory-policy", "volatile-lru"));
    assert_found(&server.tcp_url(), "warning eviction");
}

#[test]
fn missing_permissions_are_reported_by_severity() {
    let server = start(Server::builder());
    if lacks(&server, ACL) {
        return;
    }
    let url = server.tcp_url().replace("//", "//ann:pw@");
    let user = |rights: &[&str]| {
        let user = ["ACL", "SETUSER", "ann", "reset", "on", ">pw", "allchannels"];
        let answer = server.command(&[&user, rights].concat()).expect("an answer");
        assert_eq!(answer, Answer::Text("OK".into()));
    };
    for missing in ["-pexpire", "-get", "-set"] {
        user(&["~*", "+@all", missing]);
        assert_found(&url, "fault rights");
    }
    user(&["~*", "+@all", "-eval", "-evalsha"]);
    assert_found(&url, "fault rights");
    // Only a warning, because the pattern may cover every resource in use.
    user(&["~other/*", "+@all"]);
    assert_found(&url, "warning rights");
    if can(&server, &["ACL", "SETUSER", "bob", "%W~*"]) {
        user(&["%W~*", "+@all"]);
        assert_found(&url, "fault rights");
    }
    user(&["~*", "+@all", "-hget"]);
    assert_found(&url, "remark rights");
    // Managed servers deny these commands, which is not a fault.
    user(&["~*", "+@all", "-config", "-info"]);
    assert_found(&url, "remark rights");
    assert_eq!(server.command(&["DBSIZE"]).expect("an answer"), Answer::Integer(0));
}

/// Asserts that the check denies the node at `url` its vote, and blames only the database.
#[track_caller]
fn assert_database_is_blamed(url: &str) {
    let report = &lines(&output(&mut check(&[url.into()], &["--json"])))[0];
    assert_eq!(report["votes"], 0, "{report}");
    assert_eq!(report["nodes"][0]["missing_rights"], Value::Array(Vec::new()), "{report}");
    let finding = &report["findings"][0];
    assert_eq!([&finding["severity"], &finding["kind"]], ["fault", "rights"], "{report}");
    let remedy = finding["remedy"].as_str().expect("a text");
    assert!(remedy.contains("ACL SETUSER USER db="), "{report}");
}

/// Asserts that the node at `url`, which names database 2, fails with a configuration error.
#[track_caller]
fn assert_select_is_blamed(url: &str) {
    let report = &lines(&output(&mut check(&[url.into()], &["--json"])))[0];
    assert_eq!(report["votes"], 0, "{report}");
    assert_eq!(report["nodes"][0]["missing_rights"], Value::Array(Vec::new()), "{report}");
    assert!(report.to_string().contains("refused SELECT 2; check the database"), "{report}");
}

#[test]
fn denied_database_is_not_blamed_on_the_key_pattern() {
    // Valkey 9.1 runs these commands in any database.
    let allowed =
        ["AUTH", "CLIENT", "CONFIG", "HELLO", "INFO", "PUBLISH", "SCRIPT", "SUBSCRIBE", "TIME"];
    let server = start(Server::builder());
    let fake = Fake::start(server.tcp_url(), move |command| {
        match allowed.iter().any(|name| name.as_bytes() == command[0]) {
            true => Act::Forward,
            false => Act::Reply(b"-NOPERM No permissions to access database\r\n".into()),
        }
    });
    let fake = fake.unwrap();
    assert_database_is_blamed(&fake.url());
    assert_select_is_blamed(&format!("{}/2", fake.url()));
}

#[test]
fn user_of_one_database_has_a_vote_only_there() {
    let server = start(Server::builder());
    if lacks(&server, &["ACL", "SETUSER", "ann", "on", ">pw", "~*", "&*", "+@all", "db=3"]) {
        return;
    }
    let url = server.tcp_url().replace("//", "//ann:pw@");
    assert_database_is_blamed(&url);
    assert_select_is_blamed(&format!("{url}/2"));
    assert_eq!(found(&mut check(&[format!("{url}/3")], &[])), (0, vec![]));
}

#[test]
fn acl_line_of_the_previous_release_causes_only_remarks() {
    let server = start(Server::builder());
    if lacks(&server, ACL) {
        return;
    }
    let grant = |rules: &str| {
        let words: Vec<_> = "ACL SETUSER ann".split(' ').chain(rules.split_whitespace()).collect();
        assert_eq!(server.command(&words).expect("an answer"), Answer::Text("OK".into()));
    };
    grant(
        "on >pw ~locks/* resetchannels -@all +set +get +del +pexpire +eval +evalsha +script|load \
         +info +hello +auth +client|setname +client|tracking +client|caching +scan +getrange +pttl \
         +select +mget +client|getredir +exists +hget +hmget +hset +time",
    );
    let urls = [server.tcp_url().replace("//", "//ann:pw@")];
    let command = || check(&urls, &["--key-prefix", "locks/"]);
    // Two remarks are for the wait queue, and one for `+hincrby`.
    let remark = format!("remark rights {}", name(&urls[0]));
    assert_eq!(found(&mut command()), (0, vec![remark.clone(); 3]));
    assert_eq!(found(command().env("QUORLOCK_WAIT_QUEUE", "false")), (0, vec![remark]));

    // The suggested rules are sufficient.
    let shown = output(&mut command());
    let remedies = stdout(&shown).lines().filter_map(|line| line.split_once("ACL SETUSER USER "));
    remedies.for_each(|(_, rules)| grant(rules));
    assert_eq!(found(&mut command()), (0, vec![]));
}

#[test]
fn cluster_node_without_slots_is_a_fault() {
    // The default bus port is the client port plus 10000, which may be out of range.
    let bus = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port");
    let server = Server::builder().config("cluster-enabled", "yes");
    let server = started(server.config("cluster-port", &bus.port().to_string()));
    let Some(server) = server else { return };
    assert_found(&server.tcp_url(), "fault refuses");
}

#[test]
fn clock_skew_and_recent_start_are_warnings() {
    let Some(preload) = Preload::new() else { return };
    let servers = good(2);
    let odd = start(preload.server());
    let urls = [servers.tcp_urls(), vec![odd.tcp_url()]].concat();
    preload.set_clock(5);
    let name_of = |place: usize| name(&urls[place]);
    let expected = vec![format!("warning clock {}", name_of(2))];
    assert_eq!(found(&mut check(&urls, &[])), (1, expected));

    // The checker shares this clock, by which two servers are a year old.
    let Some(preload) = Preload::new() else { return };
    let old = Servers::start_each(2, preload.server()).expect("servers start");
    preload.set_clock(365 * 86_400);
    let young = preload.server().start().expect("a server starts");
    let urls = [old.tcp_urls(), vec![young.tcp_url()]].concat();
    let mut command = check(&urls, &[]);
    preload.apply(&mut command).env("QUORLOCK_TTL", "24h");
    let name = name(&urls[2]);
    let (code, findings) = found(command.env("QUORLOCK_RESTART_GUARD", "always"));
    assert_eq!((code, findings), (1, vec![format!("warning young {name}")]));
}

#[test]
fn tls_failures_are_faults() {
    let authority = Authority::new();
    let server = started(authority.server(&authority.issue(&["127.0.0.1"])));
    let Some(server) = server else { return };
    let url = server.tcp_url();
    assert_found(&url, "fault tls");
    assert_found(&format!("{url}?ca={}", Authority::new().ca().display()), "fault tls");
    assert_found(&url.replace("rediss", "redis"), "fault wants-tls");
    let trusted = [authority.trusted(&url)];
    let text = output(&mut check(&trusted, &[]));
    assert_code(&text, 0);
    assert!(stdout(&text).contains(", TLSv1.3 by quorlock-ca-"), "{text:?}");
    let [line] = &lines(&output(&mut check(&trusted, &["--json"])))[..] else { panic!("a line") };
    assert!(line["nodes"][0]["tls"].is_object() && is_like(line, &example()), "{line:#}");
}

/// Returns the help example without the `group` field.
fn example() -> Value {
    let mut example = json_examples::example("check");
    example.as_object_mut().expect("a map").remove("group").expect("it is shown");
    example
}

#[test]
fn json_matches_the_help_example() {
    let mut servers = good(3);
    servers[2].kill().expect("it ends");
    let urls = servers.tcp_urls();
    let text = format!("[group.all.groups]\na = {:?}\nb = {:?}\n", &urls[..1], &urls[1..]);
    let scratch = Scratch::new("check");
    fs::write(scratch.path("file"), text).expect("a file");
    let output = output(&mut quorlock(&["check", "--json", "--config", &scratch.text("file")]));
    assert_code(&output, 69);
    let (example, mut lines) = (example(), lines(&output));
    let groups = lines.iter_mut().map(|line| line.as_object_mut().expect("a map").remove("group"));
    assert_eq!(groups.collect::<Vec<_>>(), [Some("a".into()), Some("b".into())]);
    for line in &lines {
        assert!(is_like(line, &example), "{line:#}\nis not like\n{example:#}");
    }
}

#[test]
fn watch_repeats_until_interrupted() {
    let servers = good(1);
    let scratch = Scratch::new("watch");
    let reports = fs::File::create(scratch.path("reports")).expect("a file");
    let mut command = check(&servers.tcp_urls(), &["--json", "--watch", "0.01"]);
    let child = command.stdout(reports).spawn().expect("quorlock starts");
    let running = Running { child: Some(child) };
    let count = || fs::read_to_string(scratch.path("reports")).unwrap_or_default().lines().count();
    eventually("three reports", || count() >= 3);
    running.signal(Signal::INT);
    assert_ended_by(&running.output(), Signal::INT);
}

/// Starts a relay to `server` whose `INFO` has the value that `change` returns for each field, or
/// lacks that field.
fn with_info(server: &Server, change: fn(&str, &str) -> Option<String>) -> Fake {
    let sections = ["server", "memory", "default"].map(|it| (it, test_support::info(server, it)));
    let decide = move |command: &Vec<Vec<u8>>| {
        let section = command.get(1).map_or(&b"default"[..], |section| section);
        let found = sections.iter().find(|(name, _)| name.as_bytes() == section);
        let (b"INFO", Some((_, info))) = (&*command[0], found) else { return Act::Forward };
        let fields = info.lines().filter_map(|line| line.split_once(':'));
        let fields =
            fields.filter_map(|(name, value)| Some(format!("{name}:{}\r\n", change(name, value)?)));
        Act::Reply(test_support::model::bulk(&fields.collect::<String>()))
    };
    Fake::start(server.tcp_url(), decide).expect("a relay")
}

#[test]
fn eviction_is_reported_without_a_limit_or_a_policy() {
    let server = start(Server::builder().persistent(true));
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).expect("an answer");
    let no_limit = with_info(&server, |name, value| (name != "maxmemory").then(|| value.into()));
    assert_found(&no_limit.url(), "warning eviction");
    for (url, warns) in [(no_limit.url(), true), (server.tcp_url(), false)] {
        let url = eager_url(url);
        let ran = output(&mut quorlock(&["run", "-N", &url, "--node-timeout=10", "r", "true"]));
        assert_eq!((ran.status.code(), stderr(&ran).contains("evicts keys")), (Some(0), warns));
    }

    let hide = |name: &str, value: &str| (!name.starts_with("maxmemory")).then(|| value.into());
    assert_found(&with_info(&server, hide).url(), "remark eviction");
    server.command(&["SET", "cached", "x", "EX", "600"]).expect("an answer");
    for limit in ["1", "0"] {
        server.command(&["CONFIG", "SET", "maxmemory", limit]).expect("an answer");
        eventually("an eviction", || server.get("cached").expect("an answer").is_none());
    }
    assert_found(&with_info(&server, hide).url(), "warning eviction");
    assert_found(&server.tcp_url(), "remark eviction");
}

#[test]
fn uptime_from_before_the_release_is_reported() {
    let server = start(Server::builder().persistent(true));
    let unix_time = with_info(&server, |name, value| match name {
        "uptime_in_seconds" => Some(std::time::UNIX_EPOCH.elapsed().ok()?.as_secs().to_string()),
        _ => Some(value.into()),
    });
    let since_2015 = with_info(&server, |name, value| match name {
        "uptime_in_seconds" => {
            Some((std::time::UNIX_EPOCH.elapsed().ok()?.as_secs() - 1_420_070_400).to_string())
        }
        _ => Some(value.into()),
    });
    for url in [unix_time.url(), since_2015.url()] {
        assert_found(&url, "remark false-uptime");
        let expected = vec![format!("warning false-uptime {}", name(&url))];
        assert_eq!(
            found(check(&[url], &[]).env("QUORLOCK_RESTART_GUARD", "always")),
            (1, expected)
        );
    }
}

#[test]
fn uptime_that_stands_still_is_reported_and_is_no_restart() {
    let server = start(Server::builder());
    let stuck = with_info(&server, |name, value| match name {
        "uptime_in_seconds" => Some("0".into()),
        "server_time_usec" => None,
        _ => Some(value.into()),
    });
    let url = stuck.url();
    assert_code(&output(&mut quorlock(&["run", "-N", &url, "--node-timeout=10", "r", "true"])), 0);
    assert_found(&url, "remark false-uptime");
    let status = output(&mut quorlock(&["status", "-N", &url, "--connect-timeout=10", "r"]));
    assert!(stdout(&status).ends_with("free on 1 of 1 nodes\n"), "{status:?}");
}
