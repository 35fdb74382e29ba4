//! A simulated process: a real engine and the driver that connects it to the network.

use std::time::Duration;

use quorlock::{
    Drift, RestartGuard,
    internal::{
        engine::{Engine, SendWindow, Settings},
        handshake::HandshakeConfig,
        ttl::Ttl,
    },
};

use super::world::{Event, Link, World, time};

#[derive(Default)]
pub struct Process {
    /// The engine, from the first request until the process exits.
    pub engine: Option<Box<Engine>>,
    pub life: Life,
    pub label: &'static str,
    /// The events that have become due while the process is frozen.
    pub postponed: Vec<Event>,
    /// The open link to each node.
    links: [Option<usize>; 5],
    /// The time of the earliest timer event that is scheduled.
    timer: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub enum Life {
    /// The process has run without a break since this time.
    Running {
        since: u64,
    },
    Frozen {
        since: u64,
    },
    Killed {
        at: u64,
    },
}

impl Process {
    pub fn with_label(label: &'static str) -> Self {
        Self { label, ..Self::default() }
    }
}

impl Default for Life {
    fn default() -> Self {
        Self::Running { since: 0 }
    }
}

impl World {
    pub fn engine(&mut self, p: usize) -> &mut Engine {
        self.processes[p].engine.as_mut().expect("the process has started")
    }

    pub fn ttl(&self) -> Ttl {
        Ttl::parse(Duration::from_nanos(self.plan.ttl), Drift::default()).unwrap()
    }

    /// Creates the engine of process `p`, with the defaults of a real locker.
    pub fn start(&mut self, p: usize) {
        let settings = Settings {
            names: ["n0", "n1", "n2", "n3", "n4"][..self.nodes.len()]
                .iter()
                .map(|name| (*name).into())
                .collect(),
            key_prefix: Box::default(),
            label: self.processes[p].label.into(),
            connect_timeout: Duration::from_secs(1),
            drift: Drift::default(),
            recheck: Duration::from_secs(5),
            counter_ttl: Duration::from_secs(60),
            max_handoffs: self.plan.hand_overs,
            restart_guard: RestartGuard::Off,
            failover_window: Duration::ZERO,
            longest_ttl: Some(self.ttl()),
            ordinary_ttl_max: self.ttl(),
            repair: true,
            wait_queue: self.plan.has_queue,
            send_window: SendWindow::default(),
        };
        // The handshake reads the clock as one of its permission probes.
        let probe_key = self.plan.answers_time.then(|| b"probe".as_slice().into());
        let handshake = HandshakeConfig { tracking: true, probe_key, ..HandshakeConfig::default() };
        let handshakes = vec![handshake; self.nodes.len()];
        let mut engine = Engine::new(settings, handshakes, self.random.bytes(), self.time());
        engine.node_ids().for_each(|node| engine.nodes_mut()[node].set_nudges(true));
        if self.plan.processes[p].is_adaptive {
            engine.node_ids().for_each(|node| engine.nodes_mut().adapt_timeout_to(node));
        }
        engine.handle_timeout(self.time());
        self.processes[p].engine = Some(Box::new(engine));
    }

    pub fn exit(&mut self, p: usize) {
        self.processes[p].engine = None;
        (0..self.nodes.len()).for_each(|n| self.close(p, n));
    }

    pub fn thaw(&mut self, p: usize) {
        let process = &mut self.processes[p];
        let life = std::mem::replace(&mut process.life, Life::Running { since: self.now });
        if let (Life::Frozen { since }, Some(engine)) = (life, &mut process.engine) {
            engine.nodes_mut().interrupt_measurements(time(since));
        }
        // A driver reads all available input before it runs a timer.
        let mut events = std::mem::take(&mut process.postponed);
        events.sort_by_key(|event| matches!(event, Event::Act(_) | Event::Timer(_)));
        let expired =
            |world: &Self| world.processes[p].engine.as_ref().map(|it| it.counts().expired);
        let before = expired(self).unwrap_or(0);
        events.into_iter().for_each(|event| self.handle(event));
        if let (Life::Frozen { since }, true) = (life, expired(self) > Some(before)) {
            self.observe_expired_grant(p, since);
        }
    }

    /// Passes `bytes` from link `l` to the engine or, without any, reports that the link is open.
    pub fn receive(&mut self, l: usize, bytes: Option<&[u8]>) {
        let (now, Link { process: p, node: n, .. }) = (self.time(), &self.links[l]);
        let (p, n) = (*p, *n);
        if self.processes[p].links[n] != Some(l) {
            return;
        }
        let engine = self.engine(p);
        let node = engine.node_ids().nth(n).unwrap();
        match bytes {
            Some(bytes) => engine.handle_input(now, node, bytes),
            None => engine.nodes_mut().handle_connected(now, node),
        }
    }

    pub fn wake(&mut self, p: usize) {
        let (now, process) = (self.time(), &mut self.processes[p]);
        process.timer.take_if(|at| *at <= self.now);
        let engine = process.engine.as_mut();
        if let Some(engine) = engine.filter(|it| it.poll_timeout().is_some_and(|due| due <= now)) {
            engine.handle_timeout(now);
        }
    }

    /// Delivers the events of process `p`, performs its I/O and schedules its next timer.
    pub fn drive(&mut self, p: usize) {
        if self.processes[p].engine.is_none() {
            return;
        }
        self.start_connected_callers(p);
        while let Some(event) = self.engine(p).poll_event() {
            self.deliver(p, event);
        }
        self.observe_tickets(p);
        while let Some(node) = self.engine(p).nodes_mut().poll_close() {
            self.close(p, node.index());
        }
        while let Some(node) = self.engine(p).nodes_mut().poll_connect() {
            let l = self.links.len();
            self.links.push(Link::new(p, node.index()));
            self.processes[p].links[node.index()] = Some(l);
            self.send(l, Event::Connected(l));
        }
        let (now, mut writes) = (self.time(), [const { None }; 5]);
        self.engine(p).nodes_mut().write_output(now, |node, bytes, _| {
            writes[node.index()] = Some(bytes.to_vec());
            bytes.len()
        });
        for (l, bytes) in self.processes[p].links.into_iter().zip(writes) {
            if let Some((l, bytes)) = l.zip(bytes) {
                self.check_silence(p);
                self.send(l, Event::ToNode(l, bytes));
            }
        }
        if let Some(due) = self.engine(p).poll_timeout() {
            let at = self.now + due.since(now).as_nanos() as u64;
            if self.processes[p].timer.is_none_or(|timer| at < timer) {
                self.processes[p].timer = Some(at);
                self.at(at, Event::Timer(p));
            }
        }
        self.exit_if_finished(p);
    }

    fn close(&mut self, p: usize, n: usize) {
        if let Some(l) = self.processes[p].links[n].take() {
            self.send(l, Event::Closed(l));
        }
    }
}
