//! Real servers, restricted by the ACL rules that a release documented.

use quorlock::testing::{Answer, Server};

use super::{Build, eventually};

/// The start of the documented line that creates the user.
const SET_USER: &str = "ACL SETUSER quorlock ";
/// The user and password in that line.
const LOGIN: &str = "quorlock:PASSWORD";

pub struct Deployment {
    /// The node URLs, with credentials.
    pub urls: Vec<String>,
    pub servers: Vec<Server>,
}

impl Deployment {
    /// Starts independent masters.
    pub fn independent(release: &Build, count: usize) -> Self {
        let servers: Vec<_> = (0..count).map(|_| Server::start().unwrap()).collect();
        servers.iter().for_each(|server| restrict(server, release, &[]));
        let urls = servers.iter().map(|it| format!("redis://{LOGIN}@{}", address(it))).collect();
        Self { urls, servers }
    }

    /// Starts a master and a sentinel that monitors it.
    pub fn sentinel(release: &Build) -> Self {
        let Self { mut servers, .. } = Self::independent(release, 1);
        let wrapper = concat!(env!("CARGO_MANIFEST_DIR"), "/../support/sentinel.sh");
        let sentinel = Server::builder().binary(wrapper).start().unwrap();
        let port = servers[0].port().to_string();
        execute(&sentinel, &["SENTINEL", "MONITOR", "service", "127.0.0.1", &port, "1"]);
        execute(&sentinel, &["SENTINEL", "SET", "service", "down-after-milliseconds", "600000"]);
        let rules = rules_with(release, &["+sentinel|get-master-addr-by-name", "&+switch-master"]);
        let user = ["ACL", "SETUSER", "quorlock", "on", ">PASSWORD", "resetchannels"];
        let rules = rules.iter().map(String::as_str);
        execute(&sentinel, &user.into_iter().chain(rules).collect::<Vec<_>>());
        let login = "sentinel_user=quorlock&sentinel_pass=PASSWORD";
        let url = format!("redis+sentinel://{LOGIN}@{}/service?{login}", address(&sentinel));
        servers.push(sentinel);
        Self { urls: vec![url], servers }
    }

    /// Starts a cluster of three masters.
    pub fn cluster(release: &Build) -> Self {
        let builder = Server::builder()
            .config("cluster-enabled", "yes")
            .config("cluster-node-timeout", "600000");
        let servers: Vec<_> = (0..3).map(|_| builder.clone().start().unwrap()).collect();
        let rules = rules_with(release, &["+cluster|slots"]);
        for (index, server) in servers.iter().enumerate() {
            execute(server, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            let slots = 16384 * index / 3..16384 * (index + 1) / 3;
            let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
            let slots = slots.iter().map(String::as_str);
            execute(server, &["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect::<Vec<_>>());
            for other in &servers[..index] {
                execute(server, &["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()]);
            }
            restrict(server, release, &rules);
        }
        for server in &servers {
            eventually(|| match execute(server, &["CLUSTER", "INFO"]) {
                Answer::Text(info) if info.contains("cluster_state:ok") => Ok(()),
                answer => Err(format!("the cluster is not ready: {answer:?}")),
            });
        }
        let url = format!("redis+cluster://{LOGIN}@{}", address(&servers[0]));
        Self { urls: vec![url], servers }
    }
}

/// Sends a command that must not fail.
#[track_caller]
pub fn execute(server: &Server, command: &[&str]) -> Answer {
    let answer = server.command(command).unwrap();
    assert!(!matches!(answer, Answer::Error(_)), "{}: {answer:?}", command[0]);
    answer
}

fn address(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}

/// Creates the release's documented user, and denies all keys to clients that do not log in.
fn restrict(server: &Server, release: &Build, extra_rules: &[String]) {
    let page = acl_page(release);
    let line = page.lines().find(|line| line.starts_with(SET_USER));
    let line = line.unwrap_or_else(|| panic!("{release} documents no ACL line"));
    let extra_rules = extra_rules.iter().map(String::as_str);
    execute(server, &line.split(' ').chain(extra_rules).collect::<Vec<_>>());
    execute(server, &["ACL", "SETUSER", "default", "resetkeys"]);
}

/// Returns the page with the release's ACL user. Up to 0.1.19, that is `SECURITY.md`.
fn acl_page(release: &Build) -> String {
    let page = release.source("SECURITY.md");
    if page.contains(SET_USER) { page } else { release.source("docs/acl.md") }
}

/// Returns the ACL rules in the code spans or blocks that first mention the `known` rules.
fn rules_with(release: &Build, known: &[&str]) -> Vec<String> {
    let page = acl_page(release);
    let mut spans = Vec::new();
    for rule in known {
        let span = page.split('`').skip(1).step_by(2).find(|span| span.contains(rule));
        let span = span.unwrap_or_else(|| panic!("{release} does not document `{rule}`"));
        spans.push(span.split_once("-@all ").map_or(span, |(_, rules)| rules));
    }
    spans.dedup();
    spans.into_iter().flat_map(str::split_whitespace).map(String::from).collect()
}
