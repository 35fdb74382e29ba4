//! Gives the holders their own route to the servers, which an event can cut.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use super::relay::{self, Rules};
use crate::{acceptor::Acceptor, deployment::Deployment};

/// A relay in front of each server. Clients that bypass them are not affected by a cut.
pub(super) struct Route {
    /// The nodes, as reached through the relays.
    pub(super) urls: Vec<String>,
    rules: Arc<Rules>,
    _relays: Vec<Acceptor>,
}

impl Route {
    /// Starts the relays for the servers at `host`. They name each other wherever a cluster or a
    /// sentinel names a master, because a client would otherwise leave the route.
    pub(super) fn start(stage: &Deployment, host: &str) -> Self {
        let rules = Arc::<Rules>::default();
        let mut urls = stage.urls.clone();
        let mut rewrites = Vec::new();
        let mut relays = Vec::new();
        for server in stage.masters.iter().chain(&stage.other_masters).chain(&stage.sentinel) {
            let relay = relay::start(server.port(), rules.clone());
            let from = (host, server.port());
            let to = ("127.0.0.1", relay.address.port());
            for url in &mut urls {
                *url = url.replace(&in_url(from), &in_url(to));
            }
            for spell in [in_slot_map, in_master_address, in_master_state] {
                rewrites.push((spell(from), spell(to)));
            }
            relays.push(relay);
        }
        rules.rewrites.get_or_init(|| rewrites);
        Self { urls, rules, _relays: relays }
    }

    /// Stops all data in both directions, without closing a connection.
    pub(super) fn cut(&self) {
        self.rules.is_silent.store(true, SeqCst);
    }
}

fn in_url((host, port): (&str, u16)) -> String {
    format!("{host}:{port}")
}

/// Spells an address as `CLUSTER SLOTS` does.
fn in_slot_map((host, port): (&str, u16)) -> String {
    format!("{}:{port}\r\n", bulk(host))
}

/// Spells an address as `SENTINEL GET-MASTER-ADDR-BY-NAME` does.
fn in_master_address((host, port): (&str, u16)) -> String {
    bulk(host) + &bulk(&port.to_string())
}

/// Spells an address as `SENTINEL MASTER` does.
fn in_master_state((host, port): (&str, u16)) -> String {
    [host, "port", &port.to_string()].map(bulk).concat()
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
