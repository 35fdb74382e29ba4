//! The servers and proxies of a scene, and the faults and delays that it causes on them.

use std::{
    io::{BufRead, BufReader, Write},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::{Network, Proxy, Server, Servers};

use super::scene::{Delay, Fault, Nodes, Scene};
use crate::{
    durable, ms, on_all, proxies,
    proxy::{Accept, Chaos, Flow, Plan},
    random::Random,
    send,
};

pub(super) struct Stage<'a> {
    scene: &'a Scene,
    /// Proxies poll, so only a scene that disturbs the network has them.
    network: Option<Network>,
    pub(super) servers: Servers,
}

/// The interval between cuts or script flushes, in which a locker can just recover from one.
const REPEAT: Duration = ms(300);
/// The length of a write pause in milliseconds, which exceeds every fault. `UNPAUSE` ends it.
const PAUSE_MAX: &str = "60000";

impl<'a> Stage<'a> {
    pub(super) fn start(scene: &'a Scene) -> Self {
        // The log's delay is simulated, because a real sync can take any time on a busy disk.
        let builder = if scene.delay == Delay::SlowLog { durable() } else { Server::builder() };
        let builder = builder.config("enable-debug-command", "local");
        let count = if scene.nodes == Nodes::Single { 1 } else { 3 };
        let servers = Servers::start_each(count, builder).expect("the servers start");
        let needs_proxies = matches!(scene.delay, Delay::Route | Delay::Jitter)
            || matches!(
                scene.fault,
                Fault::Silence | Fault::Cut | Fault::Refusal | Fault::SlowLink
            );
        Self { scene, network: needs_proxies.then(|| proxies(&servers)), servers }
    }

    /// Returns the nodes' ports for the lockers under test. All others bypass the proxies.
    pub(super) fn ports(&self) -> Vec<u16> {
        match &self.network {
            Some(network) => network.iter().map(Proxy::port).collect(),
            None => self.servers.iter().map(Server::port).collect(),
        }
    }

    /// Starts the lasting delay. Some delays also need [`run_neighbour`](Self::run_neighbour).
    pub(super) fn begin_delay(&self) {
        match self.scene.delay {
            Delay::None | Delay::SlowNeighbour => {}
            Delay::Route | Delay::Jitter => set_plan(self.proxies(), &self.lasting_plan()),
            Delay::SlowLog => {
                let micros = self.scene.delay_length.as_micros().to_string();
                on_all(&self.servers, &["DEBUG", "AOF-FLUSH-SLEEP", &micros]);
            }
        }
    }

    /// Keeps `server` busy until `is_over`, if the lasting delay comes from another client.
    pub(super) fn run_neighbour(&self, server: &Server, is_over: &AtomicBool) {
        let length = self.scene.delay_length;
        let (command, pause_max) = match self.scene.delay {
            Delay::None | Delay::Route | Delay::Jitter => return,
            // With these pauses, most commands of others arrive while the log is being written.
            Delay::SlowLog => ("SET neighbour 1\r\n".to_owned(), length / 2),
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

    pub(super) fn begin_fault(&self) {
        let servers = self.affected(&self.servers);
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
        let servers = self.affected(&self.servers);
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

    fn affected<'n, T>(&self, nodes: &'n [T]) -> &'n [T] {
        if self.scene.nodes == Nodes::OneOfThree { &nodes[..1] } else { nodes }
    }
}

fn set_plan(proxies: &[Proxy], plan: &Plan) {
    for proxy in proxies {
        proxy.set_live(plan.clone());
    }
}
