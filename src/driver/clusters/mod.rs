//! Nodes that are clusters: bytes between what makes one node of each (`redlock/cluster`) and the links to its servers.

use std::{sync::Arc, time::Duration};

use super::{
    link::Place,
    network::{Arrival, Network},
};
use crate::{
    config::{Address, Credentials, Host},
    error::NodeError,
    redlock::{
        cluster::{Cluster, Endpoint, Event, ServerId, Wish},
        engine::Engine,
        rules::quarantine::Forgotten,
        util::nodes::NodeId,
    },
    types::time::Time,
};

/// Those among a driver's nodes: mostly none.
#[derive(Debug, Default)]
pub(super) struct Clusters(Vec<Behind>);

#[derive(Debug)]
pub(super) struct Behind {
    pub(super) node: NodeId,
    pub(super) cluster: Cluster,
    /// What each server is connected to with, but for its address.
    place: Place,
    /// The link of each server, as the network calls it.
    links: Vec<NodeId>,
}

impl Clusters {
    pub(super) fn add(&mut self, node: NodeId, cluster: Cluster, place: Place) {
        self.0.push(Behind { node, cluster, place, links: Vec::new() });
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&Behind> {
        self.0.iter().find(|behind| behind.node == node)
    }

    /// What is behind a node, if that is a cluster.
    pub(super) fn of(&mut self, node: NodeId) -> Option<&mut Behind> {
        self.0.iter_mut().find(|behind| behind.node == node)
    }

    /// When something is due, if nothing comes.
    pub(super) fn timeout(&self) -> Option<Time> {
        self.0.iter().filter_map(|behind| behind.cluster.poll_timeout()).min()
    }

    /// Does what is due, and connects and writes, as far as that goes without waiting.
    pub(super) fn flush(&mut self, now: Time, network: &mut Network) {
        for behind in &mut self.0 {
            behind.cluster.handle_timeout(now);
            behind.fulfil(network);
            behind.write(network);
            if behind.cluster.has_told() {
                network.tell(behind.node);
            }
        }
    }

    /// Which node this is, or is behind of, if that is a cluster.
    pub(super) fn whose(&self, link: NodeId) -> Option<NodeId> {
        let behind = self.0.iter().find(|it| it.node == link || it.links.contains(&link))?;
        Some(behind.node)
    }

    /// Takes in what has come from a server, and tells the engine what that amounts to. There may be events then.
    pub(super) fn take_in(
        &mut self,
        now: Time,
        arrival: Arrival,
        network: &mut Network,
        engine: &mut Engine,
    ) {
        let link = arrival.node();
        let node = self.whose(link);
        let Some(behind) = node.and_then(|node| self.of(node)) else {
            return;
        };
        let server = behind.links.iter().position(|it| *it == link);
        if let Some(server) = server.and_then(ServerId::at) {
            behind.take_in(now, server, arrival, network);
        }
        behind.tell(now, engine);
        behind.fulfil(network);
    }
}

impl Behind {
    fn take_in(&mut self, now: Time, server: ServerId, arrival: Arrival, network: &mut Network) {
        match arrival {
            Arrival::Read(link, credentials) => {
                credentials.iter().for_each(|it| self.cluster.set_credentials(it));
                // Else the connect that wanted them is over, and they are for the next.
                if network.is_reading(link) {
                    network.go_on(link);
                }
            }
            Arrival::Led(..) | Arrival::Resolved(_) | Arrival::Told(_) => {}
            Arrival::Connected(_) => self.cluster.handle_connected(server),
            Arrival::Input(_, len) => self.cluster.handle_input(now, server, network.input(len)),
            Arrival::Disconnected(_, error) => {
                self.cluster.handle_disconnected(now, server, error);
            }
        }
    }

    /// Closes and connects as the cluster wants it.
    pub(super) fn fulfil(&mut self, network: &mut Network) {
        while let Some(wish) = self.cluster.poll_wish() {
            match wish {
                Wish::Close(server) => {
                    network.close(self.links[server.index()]);
                }
                Wish::Open(server, endpoint) => self.open(server, &endpoint, network),
            }
        }
    }

    fn open(&mut self, server: ServerId, endpoint: &Endpoint, network: &mut Network) {
        while self.links.len() <= server.index() {
            let Some(link) = network.add(self.place.clone()) else {
                return; // It is late, as far as anybody knows.
            };
            self.links.push(link);
        }
        let link = self.links[server.index()];
        let address = Address::told(&endpoint.host, endpoint.port);
        let unknown = || NodeError::Config("no address that can be connected to".into());
        match address.ok_or_else(unknown).and_then(|address| network.lead_to(link, address)) {
            Ok(()) => network.open(link),
            Err(error) => network.disconnected(link, error),
        }
    }

    fn write(&mut self, network: &mut Network) {
        for server in self.cluster.servers() {
            let outgoing = self.cluster.outgoing(server);
            if !outgoing.is_empty() {
                let written = network.write(self.links[server.index()], outgoing);
                self.cluster.wrote(server, written);
            }
        }
    }

    pub(super) fn set_credentials(&mut self, credentials: &Credentials, network: &mut Network) {
        self.place.login = None;
        self.links.iter().for_each(|link| network.forget_login(*link));
        self.cluster.set_credentials(credentials);
    }

    /// Ends all connections. Says who was silent until then, if that is why.
    pub(super) fn close(&mut self, now: Time, network: &mut Network) -> Option<NodeError> {
        let silence = self.cluster.silence();
        self.cluster.close(now);
        self.fulfil(network);
        silence
    }

    /// Tells the engine what the servers have said, as if they were one.
    fn tell(&mut self, now: Time, engine: &mut Engine) {
        let answers = self.cluster.answers();
        if !answers.is_empty() {
            engine.handle_input(now, self.node, answers);
            self.cluster.heard();
        }
        match self.cluster.poll_event() {
            Some(Event::Ready(traits)) => engine.handle_greeted(now, self.node, *traits),
            Some(Event::Ended(error)) => engine.handle_disconnected(now, self.node, error),
            None => {}
        }
    }

    pub(super) fn stale_certificates(&self, network: &Network) -> Option<Arc<str>> {
        self.links.iter().find_map(|link| network.stale_certificates(*link))
    }

    /// For how long yet one of its masters is asked for no new lock, and how often one was restarted or replaced.
    pub(super) fn restarts(&self, now: Time, forgotten: Forgotten) -> (Option<Duration>, u64) {
        (self.cluster.stays_away(now, forgotten), self.cluster.restarts())
    }
}

/// What a cluster calls a server that is named so.
pub(super) fn endpoint(address: &Address) -> Option<Endpoint> {
    match address {
        Address::Tcp { host: Host::Ip(ip), port } => Some(Endpoint::new(ip.to_string(), *port)),
        Address::Tcp { host: Host::Name(name), port } => Some(Endpoint::new(name.clone(), *port)),
        _ => None,
    }
}
