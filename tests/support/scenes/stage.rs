//! The servers and proxies of a scene, and the faults and delays that it causes on them.

use std::{
    io::{BufRead, BufReader, Write},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    internal::hash_slot::{SLOTS, slot_of},
    testing::{Network, Proxy, Server},
};

use super::scene::{Delay, Fault, Nodes, Scene};
use crate::{
    deployment::{self, Blueprint, Deployment},
    durable, ms, on_all,
    proxy::{Accept, Chaos, Flow, Plan},
    random::Random,
    send,
};

pub(super) struct Stage<'a> {
    scene: &'a Scene,
    /// The proxy of each master, and then that of the sentinel. Proxies poll, so only a scene that
    /// disturbs the network has them.
    network: Option<Network>,
    /// The nodes' URLs for the lockers under test.
    pub(super) urls: Vec<String>,
    /// The nodes' URLs for all other lockers, which bypass the proxies.
    pub(super) direct_urls: Vec<String>,
    masters: Vec<Server>,
    _sentinel: Option<Server>,
}

const HOST: &str = "127.0.0.1";
/// The interval between cuts or script flushes, in which a locker can just recover from one.
const REPEAT: Duration = ms(300);
/// The length of a write pause in milliseconds, which exceeds every fault. `UNPAUSE` ends it.
const PAUSE_MAX: &str = "60000";

impl<'a> Stage<'a> {
    pub(super) fn start(scene: &'a Scene) -> Self {
        let Deployment { urls: direct_urls, mut masters, other_masters, sentinel, .. } =
            Deployment::start(blueprint(scene));
        masters.extend(other_masters);
        let needs_proxies = matches!(scene.delay, Delay::Route | Delay::Jitter)
            || matches!(
                scene.fault,
                Fault::Silence | Fault::Cut | Fault::Refusal | Fault::SlowLink
            );
        let mut urls = direct_urls.clone();
        let servers: Vec<_> = masters.iter().chain(&sentinel).collect();
        let network = needs_proxies.then(|| interpose_proxies(&servers, &mut urls));
        Self { scene, network, urls, direct_urls, masters, _sentinel: sentinel }
    }

    /// Returns the ports at which the lockers under test reach the masters.
    pub(super) fn ports(&self) -> Vec<u16> {
        match &self.network {
            Some(network) => network[..self.masters.len()].iter().map(Proxy::port).collect(),
            None => self.masters.iter().map(Server::port).collect(),
        }
    }

    pub(super) fn masters(&self) -> &[Server] {
        &self.masters
    }

    /// Returns the masters that store `key`.
    pub(super) fn masters_of(&self, key: &str) -> &[Server] {
        if !self.scene.nodes.is_cluster() {
            return &self.masters;
        }
        let index = usize::from(slot_of(key.as_bytes()) / (SLOTS / 2));
        &self.masters[index..=index]
    }

    /// Starts the lasting delay. Some delays also need [`run_neighbour`](Self::run_neighbour).
    pub(super) fn begin_delay(&self) {
        match self.scene.delay {
            Delay::None | Delay::SlowNeighbour => {}
            Delay::Route | Delay::Jitter => set_plan(self.proxies(), &self.lasting_plan()),
            Delay::SlowLog => {
                let micros = self.scene.delay_length.as_micros().to_string();
                on_all(&self.masters, &["DEBUG", "AOF-FLUSH-SLEEP", &micros]);
            }
        }
    }

    /// Keeps `server` busy until `is_over`, if the lasting delay comes from another client.
    pub(super) fn run_neighbour(&self, server: &Server, is_over: &AtomicBool) {
        let length = self.scene.delay_length;
        let (command, pause_max) = match self.scene.delay {
            Delay::None | Delay::Route | Delay::Jitter => return,
            // With these pauses, most commands of others arrive while the log is being written.
            Delay::SlowLog => (format!("SET {} 1\r\n", self.neighbour_key(server)), length / 2),
            Delay::SlowNeighbour => (format!("DEBUG SLEEP {}\r\n", length.as_secs_f64()), ms(0)),
        };
        let mut random = Random(self.scene.seed);
        let mut connection = BufReader::new(send(server, &["PING"]));
        while !is_over.load(SeqCst) {
            let mut reply = String::new();
            connection.read_line(&mut reply).expect("the neighbour gets a reply");
            assert!(reply.starts_with('+'), "the neighbour got {reply:?}");
            thread::sleep(Duration::from_micros(random.below(pause_max.as_micros() as u64)));
            connection.get_mut().write_all(command.as_bytes()).expect("the neighbour can write");
        }
    }

    /// Returns a key that `server` stores.
    fn neighbour_key(&self, server: &Server) -> String {
        let mut keys = (0..).map(|number| format!("neighbour-{number}"));
        let is_stored =
            |key: &String| self.masters_of(key).iter().any(|it| it.port() == server.port());
        keys.find(is_stored).expect("every master has slots")
    }

    pub(super) fn begin_fault(&self) {
        let servers = self.affected(&self.masters);
        match self.scene.fault {
            Fault::None => {}
            Fault::Stall => servers.iter().for_each(|it| it.pause().expect("the server runs")),
            Fault::WritePause => on_all(servers, &["CLIENT", "PAUSE", PAUSE_MAX, "WRITE"]),
            Fault::ScriptFlush => on_all(servers, &["SCRIPT", "FLUSH"]),
            Fault::Silence => self.disturb(&Plan { accept: Accept::Connect, ..Plan::silent() }),
            Fault::SlowLink => self.disturb(&Plan::delay(self.scene.slow_round_trip)),
            Fault::Cut => self.cut(),
            // A proxy that stopped listening could lose its port to another scene's.
            Fault::Refusal => {
                self.disturb(&Plan { accept: Accept::Reset, ..Plan::default() });
                self.cut();
            }
        }
    }

    /// Keeps up the fault until `end`, and then ends it.
    pub(super) fn end_fault_at(&self, end: Instant) {
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            thread::sleep(rest.min(REPEAT));
            if matches!(self.scene.fault, Fault::Cut | Fault::ScriptFlush) {
                self.begin_fault();
            }
        }
        let servers = self.affected(&self.masters);
        match self.scene.fault {
            Fault::None | Fault::Cut | Fault::ScriptFlush => {}
            Fault::Stall => servers.iter().for_each(|it| it.resume().expect("the server runs")),
            Fault::WritePause => on_all(servers, &["CLIENT", "UNPAUSE"]),
            Fault::Silence | Fault::SlowLink | Fault::Refusal => self.disturb(&self.lasting_plan()),
        }
    }

    fn disturb(&self, plan: &Plan) {
        set_plan(self.affected(self.proxies()), plan);
    }

    fn cut(&self) {
        self.affected(self.proxies()).iter().for_each(Proxy::cut_all);
    }

    /// Returns what the proxies do outside the fault.
    fn lasting_plan(&self) -> Plan {
        let length = self.scene.delay_length;
        match self.scene.delay {
            Delay::Route => Plan::delay(length),
            Delay::Jitter => {
                let seed = self.scene.seed;
                let chaos = Chaos { seed, delay_max: length, stall: (0, ms(0)), cut: 0 };
                let flow = Flow { chaos: Some(chaos), ..Flow::default() };
                Plan { up: flow.clone(), down: flow, ..Plan::default() }
            }
            Delay::None | Delay::SlowLog | Delay::SlowNeighbour => Plan::default(),
        }
    }

    fn proxies(&self) -> &[Proxy] {
        self.network.as_ref().expect("a scene that disturbs the network has proxies")
    }

    fn affected<'n, T>(&self, servers: &'n [T]) -> &'n [T] {
        match self.scene.nodes {
            Nodes::OneOfThree | Nodes::HalfOfCluster => &servers[..1],
            Nodes::Single | Nodes::AllOfThree | Nodes::Sentinel | Nodes::WholeCluster => servers,
        }
    }
}

fn blueprint(scene: &Scene) -> Blueprint {
    let nodes = match scene.nodes {
        Nodes::Single => deployment::Nodes::One,
        Nodes::AllOfThree | Nodes::OneOfThree => deployment::Nodes::Three,
        Nodes::Sentinel => deployment::Nodes::Sentinel,
        Nodes::WholeCluster | Nodes::HalfOfCluster => deployment::Nodes::Cluster,
    };
    // The log's delay is simulated, because a real sync can take any time on a busy disk.
    let master = if scene.delay == Delay::SlowLog { durable() } else { Server::builder() };
    let master = master.config("enable-debug-command", "local");
    Blueprint { nodes, host: HOST, master, sentinel: Server::builder(), has_replica: false }
}

/// Starts a proxy for each of `servers`, and points `urls` at the proxies. Their clients also get
/// a proxy's port whenever a cluster or a sentinel names a master.
fn interpose_proxies(servers: &[&Server], urls: &mut [String]) -> Network {
    let network =
        Network::before(servers.iter().map(|it| it.tcp_url())).expect("the proxies start");
    let in_url = |port: u16| format!("{HOST}:{port}");
    let in_slot_map = |port: u16| format!("{HOST}\r\n:{port}\r\n");
    let in_sentinel_reply = |port: u16| format!("${}\r\n{port}\r\n", port.to_string().len());
    for (server, own_proxy) in servers.iter().zip(network.iter()) {
        let from = server.port();
        let to = own_proxy.port();
        for url in &mut *urls {
            *url = url.replace(&in_url(from), &in_url(to));
        }
        for proxy in network.iter() {
            proxy.rewrite(in_slot_map(from), in_slot_map(to));
            proxy.rewrite(in_sentinel_reply(from), in_sentinel_reply(to));
        }
    }
    network
}

fn set_plan(proxies: &[Proxy], plan: &Plan) {
    for proxy in proxies {
        proxy.set_live(plan.clone());
    }
}
