//! Starts the servers of an act, and looks up keys on them.

use quorlock::testing::{Answer, Server, ServerBuilder};

use super::act::{Act, Address, Event};
use crate::{
    child::NAMESPACE_ADDRESS,
    deployment::{Blueprint, Deployment, run},
    unexempt,
};

pub(super) fn start(act: &Act) -> Deployment {
    let (host, server) = host_and_server(act.address);
    let mut master = server.clone();
    if act.event == Event::Eviction {
        master = master.config("maxmemory-policy", act.policy);
        master = master.config("maxmemory-eviction-tenacity", "100");
    }
    let has_replica = act.event == Event::Promotion;
    Deployment::start(Blueprint { nodes: act.nodes, host, master, sentinel: server, has_replica })
}

/// Returns the keys of `server` that match `pattern`. Unlike `EXISTS`, this also works while a
/// cluster is down.
pub(super) fn keys(server: &Server, pattern: &str) -> Vec<String> {
    let Answer::Array(keys) = run(server, &["KEYS", pattern]) else { panic!("no list of keys") };
    let text = |key| match key {
        Answer::Text(key) => key,
        key => panic!("{key:?}"),
    };
    keys.into_iter().map(text).collect()
}

fn host_and_server(address: Address) -> (&'static str, ServerBuilder) {
    // Lockers must treat these servers as real ones, without the allowances for the test kit.
    let server = unexempt();
    match address {
        Address::Loopback => ("127.0.0.1", server),
        Address::Other => {
            let server = server.config("bind", &format!("127.0.0.1 {NAMESPACE_ADDRESS}"));
            (NAMESPACE_ADDRESS, server.config("protected-mode", "no"))
        }
    }
}
