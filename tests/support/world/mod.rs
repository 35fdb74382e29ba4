//! A test harness that connects the real engine to model nodes under manual control.
//!
//! Nothing happens spontaneously. A test decides when a node executes its commands, when the
//! replies arrive, when connections break and how much time passes.

mod caller;
mod node;
mod others;
mod postponed;

pub use caller::{NODE_TIMEOUT, TTL, WATCH_DELAY, kept, spec, ttl, votes, watched};
pub use node::{Command, NUDGE_REPLY, command};
pub use others::{KEY, Rival, is_join, queue_call};

pub use crate::{ms, secs};

use std::{io, time::Duration};

use quorlock::{
    Drift, RestartGuard,
    internal::{
        Credentials,
        engine::{Engine, Event, SendWindow, Settings},
        handshake::HandshakeConfig,
        kind::lost::LOST_MARK,
        nodes::NodeId,
        restart::STALE_MASTER_WINDOW,
        time::Time,
        ttl::Ttl,
    },
};

use crate::model::{
    flush_marker::FlushMarker,
    invalidation,
    server::{EPOCH, Server},
};
use node::Node;

pub struct World {
    pub engine: Engine,
    pub now: Time,
    pub nodes: Vec<Node>,
    pub events: Vec<Event>,
    /// Whether the only node can fail over, and is quarantined if it does.
    has_failover_window: bool,
}

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
pub const RECHECK: Duration = Duration::from_secs(5);

impl World {
    /// Creates a world in which all nodes are up and none is connected.
    pub fn unconnected(nodes: usize) -> Self {
        Self::with_greetings(Self::greetings(nodes))
    }

    pub fn greetings(nodes: usize) -> Vec<HandshakeConfig> {
        let greeting = |_| HandshakeConfig {
            credentials: Credentials::default(),
            db: 0,
            client_name: "quorlock".into(),
            uses_tls: false,
            tracking: true,
            persistence: false,
            exposure_prefix: Some(b"k:"[..].into()),
            is_cluster_member: false,
            probe_key: None,
            marker: None,
            plain_marker: None,
        };
        (0..nodes).map(greeting).collect()
    }

    pub fn with_greetings(greetings: Vec<HandshakeConfig>) -> Self {
        Self::with_settings(greetings, |_| {})
    }

    pub fn with_settings(
        greetings: Vec<HandshakeConfig>,
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        // The engine and the servers share one clock, which shows a date.
        let now = Time::default().after(EPOCH);
        let mut settings = Self::settings(greetings.len());
        change(&mut settings);
        let node = |i| {
            let mut server = Server::new(format!("{i:040}"));
            server.epoch = Duration::ZERO;
            Node::new(server)
        };
        let nodes = (0..greetings.len()).map(node).collect();
        let has_failover_window = settings.restart_guard != RestartGuard::Off
            && matches!(&greetings[..], [only] if only.marker.is_some());
        let mut engine = Engine::new(settings, greetings, [7; 32], now);
        for node in engine.node_ids() {
            engine.nodes_mut()[node].set_nudges(true);
        }
        Self { engine, now, nodes, events: vec![], has_failover_window }
    }

    pub fn settings(nodes: usize) -> Settings {
        Settings {
            names: (0..nodes).map(|i| format!("node-{i}").into()).collect(),
            key_prefix: b"lock:".as_slice().into(),
            label: Box::default(),
            connect_timeout: CONNECT_TIMEOUT,
            drift: Drift::default(),
            recheck: RECHECK,
            counter_ttl: Duration::from_secs(60),
            max_handoffs: 0,
            restart_guard: RestartGuard::default(),
            failover_window: STALE_MASTER_WINDOW,
            longest_ttl: None,
            ordinary_ttl_max: Ttl::round_up(secs(60)),
            wait_queue: true,
            send_window: SendWindow::default(),
            repair: false,
        }
    }

    /// Creates a world in which all nodes have completed their handshakes.
    pub fn new(nodes: usize) -> Self {
        Self::unconnected(nodes).connected()
    }

    pub fn connected(mut self) -> Self {
        self.pass(Duration::ZERO);
        self.settle();
        assert_eq!(self.ready(), self.nodes.len());
        self.take_logs();
        self
    }

    pub fn ready(&self) -> usize {
        let (_, votes) = self.engine.nodes().connections();
        votes.iter().filter(|vote| matches!(vote, quorlock::Vote::Granted)).count()
    }

    /// Performs the I/O that the engine requests (close, connect, write) and collects its events.
    pub fn carry(&mut self) {
        while let Some(node) = self.engine.nodes_mut().poll_close() {
            self.nodes[node.index()].hang_up();
        }
        while let Some(node) = self.engine.nodes_mut().poll_connect() {
            if self.nodes[node.index()].up {
                self.nodes[node.index()].connected = true;
                self.engine.nodes_mut().handle_connected(self.now, node);
            } else {
                let refused = io::Error::from(io::ErrorKind::ConnectionRefused).into();
                self.engine.handle_disconnected(self.now, node, refused);
            }
        }
        for id in self.engine.node_ids() {
            if self.nodes[id.index()].connected {
                self.engine.nodes_mut().form_batches(self.now, id);
            }
            let bytes = self.engine.nodes().outgoing(id).to_vec();
            if self.nodes[id.index()].connected && !bytes.is_empty() {
                let has_nudge = self.engine.nodes()[id].is_writing_nudge();
                self.nodes[id.index()].receive(&bytes, has_nudge);
                self.engine.nodes_mut().wrote(self.now, id, bytes.len());
            }
        }
        while let Some(event) = self.engine.poll_event() {
            self.events.push(event);
        }
    }

    /// Makes a node execute the commands that it has received, without delivering the replies.
    pub fn serve(&mut self, node: usize) {
        let now = self.now;
        self.nodes[node].serve(now);
    }

    /// Delivers a node's buffered replies to the engine.
    pub fn deliver(&mut self, node: usize) {
        let bytes = std::mem::take(&mut self.nodes[node].outbox);
        if !bytes.is_empty() {
            self.feed(node, &bytes);
        }
    }

    pub fn feed(&mut self, node: usize, bytes: &[u8]) {
        let id = self.id(node);
        self.engine.handle_input(self.now, id, bytes);
        self.carry();
    }

    /// Makes a node execute its commands, and delivers the replies.
    pub fn answer(&mut self, node: usize) {
        self.serve(node);
        self.deliver(node);
    }

    /// Executes commands and delivers replies until nothing is in flight. Time does not advance.
    pub fn settle(&mut self) {
        let busy = |node: &Node| !node.inbox.is_empty() || !node.outbox.is_empty();
        for _ in 0..100 {
            if !self.nodes.iter().any(busy) {
                return;
            }
            (0..self.nodes.len()).for_each(|node| self.answer(node));
        }
        panic!("never quiet");
    }

    /// Advances time and fires each engine timer when it is due. Nodes do not reply meanwhile.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now.after(time);
        for _ in 0..1000 {
            match self.engine.poll_timeout() {
                Some(due) if due <= end => {
                    self.now = self.now.max(due);
                    self.engine.handle_timeout(self.now);
                    let next = self.engine.poll_timeout();
                    assert!(next.is_none_or(|at| at > self.now), "due again at once");
                    self.carry();
                }
                _ => {
                    self.now = end;
                    return;
                }
            }
        }
        panic!("always something due");
    }

    /// Advances time while all nodes reply without delay.
    pub fn live(&mut self, time: Duration) {
        let end = self.now.after(time);
        for _ in 0..1000 {
            self.settle();
            let due = self.engine.poll_timeout().map_or(end, |due| due.min(end));
            if due == end {
                break;
            }
            self.pass(due.since(self.now));
        }
        self.pass(end.since(self.now));
        self.settle();
    }

    /// Advances time while `nodes` reply without delay and the others stay silent.
    pub fn live_on(&mut self, nodes: &[usize], time: Duration) {
        let end = self.now.after(time);
        for _ in 0..1000 {
            nodes.iter().for_each(|node| self.answer(*node));
            if nodes.iter().all(|node| self.nodes[*node].inbox.is_empty()) {
                match self.engine.poll_timeout().filter(|due| *due <= end) {
                    Some(due) => self.pass(due.since(self.now)),
                    None => return self.pass(end.since(self.now)),
                }
            }
        }
        panic!("never quiet");
    }

    /// Breaks the connection to a node. Commands that the node has received may still be executed,
    /// but its undelivered replies are lost.
    pub fn cut(&mut self, node: usize) {
        self.nodes[node].connected = false;
        self.nodes[node].pubsub.disconnect(node::ENGINE);
        self.nodes[node].outbox.clear();
        self.nodes[node].drop_nudges();
        let id = self.id(node);
        self.engine.handle_disconnected(self.now, id, quorlock::NodeError::Closed);
        self.carry();
    }

    pub fn id(&self, node: usize) -> NodeId {
        self.engine.node_ids().nth(node).unwrap()
    }

    pub fn take_logs(&mut self) -> Vec<Vec<Command>> {
        self.nodes.iter_mut().map(Node::take_log).collect()
    }

    /// Gives the lock "r" to another client on every node until `end`, without notifying the
    /// engine.
    pub fn taken_until(&mut self, end: Time) {
        for node in &mut self.nodes {
            node.keys.insert(b"lock:r".to_vec(), (b"theirs".to_vec(), end));
        }
    }

    /// Extends another client's lock "r" on every node, and queues the invalidation notifications.
    pub fn extended_until(&mut self, end: Time) {
        self.taken_until(end);
        (0..self.nodes.len()).for_each(|node| self.tell(node, "r"));
    }

    /// Deletes the resource's key on a node as another client would, and queues the notification.
    pub fn delete(&mut self, node: usize, resource: &str) {
        let key = [b"lock:", resource.as_bytes()].concat();
        self.nodes[node].keys.remove(&key);
        self.tell(node, resource);
    }

    /// Deletes all data on a node, and queues the notification.
    pub fn flush(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.wipe();
        node.flush_marker = FlushMarker::Absent;
        node.watched.clear();
        node.outbox.extend_from_slice(b">2\r\n$10\r\ninvalidate\r\n_\r\n");
    }

    /// Replaces a node's server with a process that has no data and no scripts.
    pub fn restart(&mut self, node: usize) {
        self.flush(node);
        let server = &mut self.nodes[node];
        let restarts: u64 = server.run_id()[..20].parse().unwrap();
        server.set_run_id(format!("{:020}{node:020}", restarts + 1));
        server.scripts.clear();
        server.inbox.clear();
        self.cut(node);
    }

    /// Queues an invalidation notification on a node if it tracks the resource's key for the
    /// engine.
    pub fn tell(&mut self, node: usize, resource: &str) {
        let key = [b"lock:", resource.as_bytes()].concat();
        if self.nodes[node].watched.remove(&key) {
            self.nodes[node].outbox.extend(invalidation(&key));
        }
    }

    /// Returns the value of the resource's key on each node, or `None` if it is absent or expired.
    /// The mark of a lost guard is left out.
    pub fn holders(&self, resource: &str) -> Vec<Option<String>> {
        let key = [b"lock:", resource.as_bytes()].concat();
        let holder = |node: &Node| {
            let (token, until) = node.keys.get(&key)?;
            (self.now <= *until).then(|| String::from_utf8_lossy(token).replace(LOST_MARK, ""))
        };
        self.nodes.iter().map(holder).collect()
    }
}
