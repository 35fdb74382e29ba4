//! I/O for nodes that are Redis Clusters.
//!
//! The router in [`crate::redlock::cluster`] makes a whole cluster look like one server to the
//! engine, but does no I/O. This module opens a link to each server that the router needs and moves
//! bytes between the engine, the router and those links.

use std::sync::Arc;

use super::{
    clock,
    link::LinkConfig,
    network::{IoEvent, Network},
};
use crate::{
    config::{Address, Credentials, Host},
    error::NodeError,
    redlock::{
        cluster::{Cluster, Endpoint, Event, IoAction, ServerId},
        connection::{Closing, LateHandshake},
        engine::Engine,
        util::{NodeId, NodeSet},
    },
    types::Time,
};

/// The Redlock nodes of a driver that are Redis Clusters. Usually empty.
#[derive(Debug, Default)]
pub(super) struct Clusters(Vec<ClusterNode>);

/// A Redlock node that is a whole Redis Cluster: the router that makes it look like one server, and
/// the IDs of the connections to its servers.
#[derive(Debug)]
pub(super) struct ClusterNode {
    pub(super) node: NodeId,
    pub(super) router: Cluster,
    /// Template for the connection to each server of the cluster. Only the address differs between
    /// servers.
    link_config: LinkConfig,
    /// The ID in the [`Network`] of the connection to each server, indexed by `ServerId`.
    links: Vec<NodeId>,
    /// The number of restarts and failovers that the engine has been told of.
    restarts: u64,
}

impl Clusters {
    pub(super) fn add(&mut self, node: NodeId, router: Cluster, link_config: LinkConfig) {
        self.0.push(ClusterNode { node, router, link_config, links: Vec::new(), restarts: 0 });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&ClusterNode> {
        self.0.iter().find(|cluster| cluster.node == node)
    }

    /// Returns the `ClusterNode` for `node`, or `None` if that node is not a Redis Cluster.
    pub(super) fn get_mut(&mut self, node: NodeId) -> Option<&mut ClusterNode> {
        self.0.iter_mut().find(|cluster| cluster.node == node)
    }

    /// Returns the earliest time at which any of the Redis Cluster nodes has a timeout to handle.
    pub(super) fn timeout(&self) -> Option<Time> {
        self.0.iter().map(|cluster| cluster.router.poll_timeout()).fold(None, Time::earliest)
    }

    /// Informs each router whether its session gets notices, before that writes.
    pub(super) fn set_notified(&mut self, engine: &Engine) {
        for cluster in &mut self.0 {
            cluster.router.set_notified(engine.nodes()[cluster.node].sends_notifications());
        }
    }

    /// Returns the nodes whose routers will stop waiting for some replies at `now`.
    pub(super) fn overdue(&self, now: Time) -> NodeSet {
        let overdue = self.0.iter().filter(|cluster| cluster.router.is_giving_up(now));
        overdue.map(|cluster| cluster.node).collect()
    }

    /// Handles the routers' expired timers. The next [`flush`](Self::flush) applies the results.
    pub(super) fn handle_timeouts(&mut self, now: Time, network: &Network, engine: &Engine) {
        for cluster in &mut self.0 {
            cluster.update_router(network, engine);
            if cluster.router.poll_timeout().is_some_and(|due| due <= now) {
                cluster.router.set_routine(engine.is_routine(cluster.node));
                cluster.router.handle_timeout(now);
            }
        }
    }

    /// Closes connections, opens connections and writes commands as each node's `router` requests.
    /// Never blocks.
    pub(super) fn flush(&mut self, network: &mut Network, engine: &Engine) {
        for cluster in &mut self.0 {
            cluster.update_router(network, engine);
            cluster.apply_actions(network, engine);
            cluster.write(network);
            if cluster.router.has_output() {
                network.notify_router_output(cluster.node);
            }
        }
    }

    /// Ends the routers' round-trip measurements, because no input was read after `polled_at`.
    pub(super) fn interrupt_measurements(&mut self, polled_at: Time) {
        self.0.iter_mut().for_each(|cluster| cluster.router.interrupt_measurements(polled_at));
    }

    /// Dates the input that the routers have read so far to `time` at the latest.
    pub(super) fn backdate_input(&mut self, time: Time) {
        self.0.iter_mut().for_each(|cluster| cluster.router.backdate_input(time));
    }

    /// Returns the cluster that the connection ID `link` belongs to. `link` may be the ID of the
    /// cluster node itself, or of the connection to one of its servers.
    pub(super) fn owner_of(&mut self, link: NodeId) -> Option<&mut ClusterNode> {
        self.0.iter_mut().find(|cluster| cluster.node == link || cluster.links.contains(&link))
    }
}

impl ClusterNode {
    /// Informs the router of the pending DNS lookups, and of whether a caller is waiting.
    fn update_router(&mut self, network: &Network, engine: &Engine) {
        for (server, link) in self.router.servers().zip(&self.links) {
            self.router.set_pending_lookup(server, network.pending_lookup(*link));
        }
        self.router.set_urgent(engine.is_urgent());
    }

    /// Passes an I/O event from the connection `link` to `self.router`, and the router's output to
    /// `engine`. Afterwards, `engine` may have new events for the caller to handle.
    pub(super) fn handle_io_event(
        &mut self,
        now: Time,
        link: NodeId,
        event: IoEvent,
        network: &mut Network,
        engine: &mut Engine,
    ) {
        if let IoEvent::PasswordChanged(credentials) = event {
            self.router.set_credentials(&credentials);
            engine.nodes_mut().set_credentials(now, self.node, credentials);
        } else if let Some(server) =
            self.links.iter().position(|id| *id == link).and_then(ServerId::at)
        {
            self.route(now, server, event, network, engine);
        }
        self.forward_to_engine(now, engine);
        self.apply_actions(network, engine);
    }

    /// Passes an I/O event from the connection to `server` on to `self.router`.
    fn route(
        &mut self,
        now: Time,
        server: ServerId,
        event: IoEvent,
        network: &mut Network,
        engine: &mut Engine,
    ) {
        match event {
            IoEvent::FilesRead(credentials) => {
                credentials.iter().for_each(|it| self.router.set_credentials(it));
                network.resume_after_files(self.links[server.index()]);
            }
            IoEvent::MasterChanged(_)
            | IoEvent::PasswordChanged(_)
            | IoEvent::Resolved
            | IoEvent::RouterOutput
            | IoEvent::Suspended(_) => {}
            IoEvent::Connected => {
                let link = self.links[server.index()];
                self.router.set_lookup_error(server, network.lookup_error(link));
                if let Some(delay) = network.tls_delay(link) {
                    self.record_late(now, server, LateHandshake::Tls(delay), engine);
                }
                self.router.set_local_address(server, network.local_address(link));
                self.router.handle_connected(server);
            }
            IoEvent::Input(len) => self.router.handle_input(now, server, network.input(len)),
            IoEvent::AnsweredLate(delay) => {
                self.record_late(now, server, LateHandshake::Resp(delay), engine)
            }
            IoEvent::Restarted => {
                self.router.handle_restarted(now, server);
                engine.nodes_mut().handle_restarted(now, self.node);
            }
            IoEvent::Replaced => self.router.handle_disconnected(now, server, NodeError::Timeout),
            IoEvent::Disconnected(error) => self.router.handle_disconnected(now, server, error),
        }
    }

    fn record_late(
        &mut self,
        now: Time,
        server: ServerId,
        late: LateHandshake,
        engine: &mut Engine,
    ) {
        self.router.record_late(now, server, late);
        // The session's timeout would close the connections to all servers.
        engine.nodes_mut().record_late(now, self.node, late);
    }

    /// Opens and closes connections to the cluster's servers, as `self.router` has requested.
    fn apply_actions(&mut self, network: &mut Network, engine: &Engine) {
        while let Some(action) = self.router.poll_action() {
            match action {
                IoAction::Close(server) => {
                    let closing = self.router.last_closing(server);
                    network.close(self.links[server.index()], closing);
                }
                IoAction::Open(server, endpoint) => self.open(server, &endpoint, network, engine),
            }
        }
    }

    fn open(
        &mut self,
        server: ServerId,
        endpoint: &Endpoint,
        network: &mut Network,
        engine: &Engine,
    ) {
        while self.links.len() <= server.index() {
            let Some(link) = network.add(self.link_config.clone()) else {
                return; // Out of link IDs. The router sees this as a connect timeout.
            };
            self.links.push(link);
        }
        let link = self.links[server.index()];
        let address = Address::from_reported(&endpoint.host, endpoint.port);
        let unknown = || NodeError::Config("the cluster reported an invalid address".into());
        match address.ok_or_else(unknown).and_then(|address| network.set_address(link, address)) {
            Ok(()) => network.open(link, |since| engine.need(clock::now(), self.node, since)),
            Err(error) => network.disconnected(link, error),
        }
    }

    fn write(&mut self, network: &mut Network) {
        for server in self.router.servers() {
            let outgoing = self.router.outgoing(server);
            if !outgoing.is_empty() {
                let written = network.write(self.links[server.index()], outgoing);
                self.router.wrote(clock::now(), server, written);
            }
        }
    }

    pub(super) fn set_credentials(&mut self, credentials: &Credentials, network: &mut Network) {
        self.link_config.password_file = None;
        self.links.iter().for_each(|link| network.forget_password_file(*link));
        self.router.set_credentials(credentials);
    }

    /// Sets how each server's connection will be closed. None discards more than `limit`.
    pub(super) fn set_closings(&self, network: &mut Network, limit: Closing) {
        for (server, link) in self.router.servers().zip(&self.links) {
            network.set_closing(*link, self.router.closing(server).min(limit));
        }
    }

    /// Closes all connections to the cluster. Returns an error naming the servers that were still
    /// connecting, if there were any.
    pub(super) fn close(
        &mut self,
        now: Time,
        network: &mut Network,
        engine: &Engine,
    ) -> Option<NodeError> {
        let reason = self.router.timeout_reason();
        self.router.close(now);
        self.apply_actions(network, engine);
        reason
    }

    /// Passes the replies and connection events from `self.router` to `engine`. To the engine, the
    /// whole cluster looks like one server.
    fn forward_to_engine(&mut self, now: Time, engine: &mut Engine) {
        engine.nodes_mut().add_missing_scripts(self.node, self.router.take_missing_scripts());
        let restarts = self.router.restarts();
        let has_more_restarts = std::mem::replace(&mut self.restarts, restarts) < restarts;
        if self.router.take_new_process() || has_more_restarts {
            engine.handle_restart(now, self.node);
        }
        if self.router.take_flush_notice() {
            engine.handle_cluster_flush(now, self.node);
        }
        if engine.nodes().is_ready(self.node)
            && let Some(flushed_at) = self.router.take_flush()
        {
            engine.handle_earlier_flush(self.node, flushed_at);
        }
        let replies = self.router.replies();
        if !replies.is_empty() {
            engine.handle_input(now, self.node, replies);
            self.router.clear_replies();
        }
        if self.router.take_interruption() {
            engine.handle_interruption(now, self.node);
        }
        match self.router.poll_event() {
            Some(Event::Ready(capabilities)) => {
                engine.nodes_mut().set_cluster_clock(self.node, self.router.clock_offset());
                engine.handle_cluster_ready(now, self.node, *capabilities, self.router.take_flush())
            }
            Some(Event::Ended(error)) => engine.handle_disconnected(now, self.node, error),
            None => {}
        }
        engine.nodes_mut().set_cluster_distance(self.node, self.router.distance());
    }

    /// Returns the error for a timeout now, if any server's connection waits for a DNS lookup.
    pub(super) fn pending_lookup(&self, network: &Network) -> Option<NodeError> {
        self.links.iter().find_map(|link| network.pending_lookup(*link))
    }

    pub(super) fn stale_certificates(&self, network: &Network) -> Option<Arc<str>> {
        self.links.iter().find_map(|link| network.stale_certificates(*link))
    }
}

/// Converts a TCP address to a cluster endpoint. Returns `None` for any other kind of address.
pub(crate) fn endpoint(address: &Address) -> Option<Endpoint> {
    match address {
        Address::Tcp { host: Host::Ip(ip), port } => Some(Endpoint::new(ip.to_string(), *port)),
        Address::Tcp { host: Host::Name(name), port } => Some(Endpoint::new(name.clone(), *port)),
        _ => None,
    }
}
