//! Real servers, whose clients log in as the ACL users that the release documents.

use quorlock::testing::{Answer, Server};

use super::{Build, eventually};

/// The user and password in the documented ACL lines.
const LOGIN: &str = "quorlock:PASSWORD";

pub struct Deployment {
    /// The node URLs, with credentials.
    pub urls: Vec<String>,
    pub servers: Vec<Server>,
}

impl Deployment {
    /// Starts independent masters.
    pub fn independent(count: usize) -> Self {
        let servers: Vec<_> = (0..count).map(|_| Server::start().unwrap()).collect();
        servers.iter().for_each(|server| create_user(server, "Plain node"));
        let urls = servers.iter().map(|server| format!("redis://{LOGIN}@{}", address(server)));
        Self { urls: urls.collect(), servers }
    }

    /// Starts a master and a sentinel that monitors it.
    pub fn sentinel() -> Self {
        let Self { mut servers, .. } = Self::independent(1);
        let wrapper = concat!(env!("CARGO_MANIFEST_DIR"), "/../support/sentinel.sh");
        let sentinel = Server::builder().binary(wrapper).start().unwrap();
        let port = servers[0].port().to_string();
        execute(&sentinel, &["SENTINEL", "MONITOR", "service", "127.0.0.1", &port, "1"]);
        execute(&sentinel, &["SENTINEL", "SET", "service", "down-after-milliseconds", "600000"]);
        create_user(&sentinel, "Sentinel");
        let login = "sentinel_user=quorlock&sentinel_pass=PASSWORD";
        let url = format!("redis+sentinel://{LOGIN}@{}/service?{login}", address(&sentinel));
        servers.push(sentinel);
        Self { urls: vec![url], servers }
    }

    /// Starts a cluster of three masters.
    pub fn cluster() -> Self {
        let builder = Server::builder()
            .config("cluster-enabled", "yes")
            .config("cluster-node-timeout", "600000");
        let servers: Vec<_> = (0..3).map(|_| builder.clone().start().unwrap()).collect();
        for (index, server) in servers.iter().enumerate() {
            execute(server, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            let slots = 16384 * index / 3..16384 * (index + 1) / 3;
            let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
            let slots = slots.iter().map(String::as_str);
            execute(server, &["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect::<Vec<_>>());
            for other in &servers[..index] {
                execute(server, &["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()]);
            }
            create_user(server, "Cluster");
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

/// Creates the user that the release documents under `heading`.
fn create_user(server: &Server, heading: &str) {
    let page = Build::Release.source("docs/acl.md");
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).expect("the heading");
    let line = section.lines().find(|line| line.starts_with("ACL SETUSER quorlock "));
    execute(server, &line.expect("an ACL line").split(' ').collect::<Vec<_>>());
}
