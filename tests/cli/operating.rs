//! Runs the commands in `docs/operating.md` and `docs/troubleshooting.md`, and compares their
//! output with the pages.

use test_support::{
    authority::{Authority, speaking_tls},
    eager_url,
    features::ACL,
};

use crate::*;

const PAGES: &str =
    concat!(include_str!("../../docs/operating.md"), include_str!("../../docs/troubleshooting.md"));

/// Returns the pages' code blocks in `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let blocks = PAGES.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns the only code block in `language` that contains `code`.
#[track_caller]
fn block_with(language: &str, code: &str) -> &'static str {
    let mut found = blocks(language);
    found.retain(|block| block.contains(code));
    assert_eq!(found.len(), 1, "one block must contain `{code}`: {found:#?}");
    found[0]
}

/// Replaces each example value in `text` with its substitute from `others`.
fn with(text: &str, others: &[(&str, String)]) -> String {
    others.iter().fold(text.into(), |text, (example, other)| text.replace(example, other))
}

/// Maps the node addresses on the page to the test servers.
fn addresses(servers: &Servers) -> Vec<(&'static str, String)> {
    let at = |server: &Server| format!("127.0.0.1:{}", server.port());
    let [a, b, c] = [0, 1, 2].map(|node: usize| at(&servers[node]));
    let ports = ["10.0.0.1:6379", "10.0.0.2:6379", "10.0.0.3:6379"].into_iter();
    let hosts = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
    ports.zip([a.clone(), b.clone(), c.clone()]).chain(hosts.into_iter().zip([a, b, c])).collect()
}

/// Runs the console block that contains `code` and asserts that the output matches the page. `…`
/// matches any text.
#[track_caller]
fn follow(code: &str, others: &[(&str, String)]) {
    let expected = with(block_with("console", code), others);
    if expected.contains("redis-cli") && lacks_redis_cli() {
        return;
    }
    let mut script = String::new();
    for line in expected.lines() {
        if let Some(command) = line.strip_prefix("$ ") {
            script += &format!("\ncat <<'TYPED'\n{line}\nTYPED\n{command}");
        }
    }
    let ours = Path::new(env!("CARGO_BIN_EXE_quorlock")).parent().expect("a folder");
    let path = format!("{}:{}", ours.display(), std::env::var("PATH").expect("a path"));
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec 2>&1\n{script}")]).env("PATH", path);
    let nodes = "redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3";
    let mut nodes = with(nodes, others);
    // `config` prints the URLs, and does not connect.
    if !code.starts_with("$ quorlock config") {
        nodes = nodes.split(',').map(eager_url).collect::<Vec<_>>().join(",");
    }
    shell.env("QUORLOCK_NODES", nodes);
    shell.env("QUORLOCK_NODE_TIMEOUT", "10s");
    shell.env("XDG_CONFIG_HOME", "/no/such/folder").env("QUORLOCK_CONNECT_TIMEOUT", "3s");
    let said = stdout(&output(&mut shell)).replace('\r', "");
    assert!(fits(&expected, &said), "the page has\n{expected}\nand it is\n{said}");
}

/// Prints a `skipped:` line and returns `true` if `redis-cli` is not installed.
fn lacks_redis_cli() -> bool {
    let is_missing = Command::new("redis-cli").arg("--version").output().is_err();
    if is_missing {
        println!("skipped: there is no `redis-cli`");
    }
    is_missing
}

fn fits(expected: &str, said: &str) -> bool {
    let (start, rest) = expected.split_once('…').unwrap_or((expected, ""));
    let Some(mut said) = said.strip_prefix(start) else { return false };
    if rest.is_empty() && !expected.contains('…') {
        return said.is_empty();
    }
    let mut parts: Vec<_> = rest.split('…').collect();
    let end = parts.pop().expect("one at least");
    let found = parts.into_iter().all(|part| {
        let behind = said.split_once(part).map(|(_, behind)| behind);
        said = behind.unwrap_or(said);
        behind.is_some()
    });
    found && said.ends_with(end)
}

#[test]
fn every_console_block_is_followed() {
    let calls = include_str!("operating.rs").split("follow(\"").skip(1);
    let followed: Vec<_> = calls.filter_map(|call| call.split('"').next()).collect();
    for block in blocks("console") {
        assert!(followed.iter().any(|code| block.contains(code)), "no test runs\n{block}");
    }
}

/// Returns the arguments of the job that the pages use as an example.
fn nightly_report(script: &str) -> [&str; 5] {
    ["--label", "ann@web-2:4711", "nightly-report", "-c", script]
}

/// Maps the node addresses and the token on the page to those of the running job.
fn addresses_and_token(servers: &Servers) -> Vec<(&'static str, String)> {
    let token = servers[0].get("nightly-report").expect("an answer").expect("a token");
    let mut others = addresses(servers);
    others.push(("6d1bdd7b", token[..8].into()));
    others
}

#[test]
fn stuck_job_runbook_works() {
    let (servers, scratch) = (servers(3), Scratch::new("stuck"));
    let holder = start(&mut run(&servers, &nightly_report(&scratch.until_end())));
    wait_until_held(&servers);
    let others = addresses_and_token(&servers);
    follow("$ quorlock status --all", &others);
    follow("$ quorlock release --force", &others);
    assert_code(&holder.output(), 75);
}

/// `tests/servers/nodes/survival.rs` restarts the nodes under held locks.
#[test]
fn rolling_restart_check_shows_the_held_lock() {
    let (servers, scratch) = (servers(3), Scratch::new("rolling"));
    let _holder = start(&mut run(&servers, &nightly_report(&scratch.until_end())));
    wait_until_held(&servers);
    follow("$ quorlock check", &addresses_and_token(&servers));
}

#[test]
fn node_outage_runbooks_work() {
    let mut servers = servers(3);
    servers[0].kill().expect("it ends");
    follow("$ quorlock status try", &addresses(&servers));
    servers[1].kill().expect("it ends");
    follow("$ quorlock run --no-wait", &addresses(&servers));
}

#[test]
fn two_holders_runbook_works() {
    follow("$ quorlock config", &addresses(&servers(3)));
}

/// Uses the server and client configuration from the page, then rotates the certificates.
#[test]
fn documented_setup_and_certificate_rotation_work() {
    if lacks_redis_cli() || features::lacks(&servers(1)[0], ACL) {
        return;
    }
    let scratch = Scratch::new("pasted");
    let renew = |authority: &Authority| {
        let node = authority.issue(&["127.0.0.1"]);
        for (from, to) in
            [(node.cert, "node.pem"), (node.key, "node.key"), (authority.ca(), "ca.pem")]
        {
            fs::copy(from, scratch.path(to)).expect("a copy");
        }
    };
    renew(&Authority::new());
    let tls = ("/etc/redis/tls", scratch.text(""));
    let file = block_with("", "tls-port");
    // The test chooses the ports.
    let file = file.lines().filter(|line| !line.contains("port ")).collect::<Vec<_>>().join("\n");
    // This is how `CONFIG REWRITE` saves the user that the page links to.
    let file = format!("{file}\nuser {}", Vec::from_iter(recipes::acl_user()).join(" "));
    fs::write(scratch.path("redis.conf"), with(&file, std::slice::from_ref(&tls))).expect("a file");
    let [cert, key, ca] = ["node.pem", "node.key", "ca.pem"].map(|name| scratch.path(name));
    let server = speaking_tls(&cert, &key, &ca);
    let server = server.config("include", &scratch.text("redis.conf"));
    let servers = Servers::start_each(3, server).expect("servers start");

    let mut others = addresses(&servers);
    others.extend([tls, ("/run/secrets/quorlock", scratch.text("password"))]);
    let file = block_with("toml", "[group.locks]");
    fs::write(scratch.path("quorlock.toml"), with(file, &others)).expect("a file");
    fs::write(scratch.path("password"), "PASSWORD\n").expect("a file");
    let config = scratch.text("quorlock.toml");
    let run = |args: &[&str]| {
        let args = [&["run", "--config", &config, "--node-timeout", "10s"], args].concat();
        let mut command = quorlock(&[&args[..], &["try", "true"]].concat());
        output(command.env("QUORLOCK_RESTART_GUARD", "after-change"))
    };
    assert_code(&run(&["--no-wait"]), 0);

    let old = scratch.path("old.pem");
    fs::copy(&ca, &old).expect("a copy");
    renew(&Authority::new());
    others.insert(0, ("/etc/redis/tls/ca.pem", old.display().to_string()));
    others.push(("redis-cli", "REDISCLI_AUTH=ADMIN redis-cli".into()));
    follow("CONFIG SET tls-cert-file", &others);
    assert_code(&run(&["--no-wait"]), 0);
}
