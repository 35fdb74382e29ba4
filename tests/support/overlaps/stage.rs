//! Starts the servers of an act, and looks up keys on them.

use quorlock::testing::{Answer, Server, ServerBuilder};

use super::{
    act::{Act, Address, Event},
    route::Route,
    scene::TAG,
    workers::connect,
};
use crate::{
    child::NAMESPACE_ADDRESS,
    deployment::{Blueprint, Deployment, run},
    poll_slowly,
};

/// Starts the servers, and the holders' own route if the event cuts it.
pub(super) fn start(act: &Act) -> (Deployment, Option<Route>) {
    let (host, server) = host_and_server(act.address);
    let mut master = server.clone();
    if act.event == Event::Eviction {
        master = evicting(master, act.policy);
    }
    let has_replica = act.event == Event::Promotion;
    let blueprint = Blueprint { nodes: act.nodes, host, master, sentinel: server, has_replica };
    let stage = Deployment::start(blueprint);
    let route = act.event.cuts_route().then(|| Route::start(&stage, host));
    (stage, route)
}

/// Makes `server` evict by `policy`, and finish each eviction before its next command.
pub(super) fn evicting(server: ServerBuilder, policy: &str) -> ServerBuilder {
    server.config("maxmemory-policy", policy).config("maxmemory-eviction-tenacity", "100")
}

/// Waits until the new servers at `urls` grant a lock.
pub(super) fn await_grant(urls: &[String]) {
    let locker = connect(urls).expect("the servers are healthy");
    poll_slowly("the servers grant a lock", || {
        locker.lock(format!("{TAG}warm-up")).try_acquire().is_ok()
    });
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

pub(super) fn host_and_server(address: Address) -> (&'static str, ServerBuilder) {
    let server = Server::builder();
    match address {
        Address::Loopback => ("127.0.0.1", server),
        Address::Other => {
            let server = server.config("bind", &format!("127.0.0.1 {NAMESPACE_ADDRESS}"));
            (NAMESPACE_ADDRESS, server.config("protected-mode", "no"))
        }
    }
}
