//! The event loop of a schedule, with its network and faults.

use std::collections::BTreeMap;

use quorlock::internal::time::Time;

use super::{
    caller::Caller,
    delays::Delays,
    node::Node,
    oracle::{AUDIT, Check, Oracle, Violation},
    plan::{Fault, JITTER_SHARE, Plan, SECOND},
    process::{Life, Process},
    scenes::{self, Scene},
};
use crate::sim::{model::tracking::Tracking, node::labels, random::Random, world::CACHING};

pub struct World {
    pub plan: Plan,
    pub now: u64,
    pub random: Random,
    pub nodes: Vec<Node>,
    pub processes: Vec<Process>,
    pub callers: Vec<Caller>,
    pub links: Vec<Link>,
    pub oracle: Oracle,
    /// The number of the plan's faults that are still to come.
    pub faults_left: usize,
    pub is_traced: bool,
    pub delays: Delays,
    events: BTreeMap<(u64, u64), Event>,
    count: u64,
}

/// One connection between a process and a node.
#[derive(Default)]
pub struct Link {
    pub process: usize,
    pub node: usize,
    pub tracking: Tracking,
    /// The bytes that the node sends when it has run the current pipeline.
    pub output: Vec<u8>,
    /// The arrival time of the latest message to the node, and of the latest to the process.
    arrivals: [u64; 2],
}

impl Link {
    pub fn new(process: usize, node: usize) -> Self {
        Self { process, node, ..Self::default() }
    }
}

pub enum Event {
    /// The pause or the hold of a caller ends.
    Act(usize),
    Audit,
    /// A node learns that a connection has closed.
    Closed(usize),
    Connected(usize),
    Fault(Fault),
    Timer(usize),
    ToNode(usize, Vec<u8>),
    /// A node has spent the time that a pipeline needs, and runs it.
    Run(usize, Vec<u8>),
    ToProcess(usize, Vec<u8>),
}

impl World {
    pub fn new(seed: u64, is_traced: bool) -> Self {
        let mut random = Random(seed);
        let mut plan = scenes::draw(Scene::of(seed), &mut random);
        if seed & CACHING != 0 {
            scenes::add_caches(&mut plan, &mut random);
        }
        if is_traced {
            println!("{:?}: {plan:?}", Scene::of(seed));
        }
        Self::with_plan(plan, random, is_traced)
    }

    pub fn with_plan(plan: Plan, random: Random, is_traced: bool) -> Self {
        let mut label_random = Random(!random.0);
        let process = |_| Process::with_label(labels::draw(&mut label_random));
        let mut world = Self {
            now: 0,
            random,
            nodes: (0..plan.nodes.len()).map(Node::new).collect(),
            processes: plan.processes.iter().map(process).collect(),
            callers: plan.callers.iter().map(|habit| Caller::new(*habit)).collect(),
            links: Vec::new(),
            oracle: Oracle::new(&plan),
            faults_left: plan.faults.len(),
            is_traced,
            delays: Delays::new(plan.nodes.len()),
            events: BTreeMap::new(),
            count: 0,
            plan,
        };
        for (at, fault) in world.plan.faults.clone() {
            world.at(at, Event::Fault(fault));
        }
        for c in 0..world.callers.len() {
            world.at(world.callers[c].habit.start, Event::Act(c));
        }
        world.at(AUDIT, Event::Audit);
        world
    }

    /// Runs the schedule, and returns the number of locks that were granted.
    pub fn run(&mut self) -> Result<u64, Violation> {
        while self.oracle.violation.is_none() && !self.oracle.is_finished {
            let ((at, _), event) = self.events.pop_first().expect("the audit always recurs");
            self.now = at;
            self.handle(event);
            if self.count > EVENTS_MAX {
                self.violated(Check::Termination, "the schedule does not end".into());
            }
        }
        self.oracle.violation.take().map_or(Ok(self.oracle.grants), Err)
    }

    /// Returns the reading of every clock.
    pub fn time(&self) -> Time {
        time(self.now)
    }

    pub fn at(&mut self, at: u64, event: Event) {
        self.count += 1;
        self.events.insert((at.max(self.now), self.count), event);
    }

    /// Delivers `event` at the other end of link `l`, after all earlier ones in that direction.
    pub fn send(&mut self, l: usize, event: Event) {
        let link = &mut self.links[l];
        let extra = self.delays.draw(link.node, &mut self.random);
        let delay = self.plan.processes[link.process].delays[link.node];
        let (direction, trips) = match event {
            Event::Connected(_) => (1, 2),
            Event::ToProcess(..) => (1, 1),
            _ => (0, 1),
        };
        let at = self.now + trips * (delay + extra) + self.random.below(delay / JITTER_SHARE);
        let at = at.max(link.arrivals[direction]);
        link.arrivals[direction] = at;
        self.at(at, event);
    }

    pub fn trace(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{:10.3} {}", self.now as f64 / 1e6, what());
        }
    }

    pub fn handle(&mut self, event: Event) {
        let process = match event {
            Event::Act(c) => Some(self.callers[c].habit.process),
            Event::Connected(l) | Event::ToProcess(l, _) => Some(self.links[l].process),
            Event::Timer(p) => Some(p),
            _ => None,
        };
        match process.map(|p| (p, self.processes[p].life)) {
            Some((p, Life::Frozen { .. })) => return self.processes[p].postponed.push(event),
            Some((_, Life::Killed { .. })) => return,
            _ => {}
        }
        if let Event::Closed(l) | Event::Run(l, _) | Event::ToNode(l, _) = event
            && let Some(postponed) = self.delays.postponed(self.links[l].node)
        {
            return postponed.push(event);
        }
        match event {
            Event::Act(c) => self.act(c),
            Event::Audit => {
                for n in 0..self.nodes.len() {
                    if self.delays.postponed(n).is_none() {
                        self.expire_keys(n);
                    }
                }
                self.audit();
                self.at(self.now + AUDIT, Event::Audit);
            }
            Event::Closed(l) => self.nodes[self.links[l].node].server.pubsub.disconnect(l),
            Event::Connected(l) => self.receive(l, None),
            Event::Fault(fault) => self.inject(fault),
            Event::Timer(p) => self.wake(p),
            Event::ToNode(l, bytes) if self.plan.script_time > 0 => self.enqueue(l, bytes),
            Event::ToNode(l, bytes) | Event::Run(l, bytes) => self.serve(l, &bytes),
            Event::ToProcess(l, bytes) => self.receive(l, Some(&bytes)),
        }
        process.into_iter().for_each(|p| self.drive(p));
    }

    fn inject(&mut self, fault: Fault) {
        self.trace(|| format!("{fault:?}"));
        self.faults_left -= 1;
        match fault {
            Fault::Freeze(p) => self.processes[p].life = Life::Frozen { since: self.now },
            Fault::Thaw(p) => self.thaw(p),
            Fault::Kill(p) => {
                self.exit(p);
                self.processes[p].life = Life::Killed { at: self.now };
            }
            Fault::Fill(n) => self.nodes[n].server.is_full = true,
            Fault::Drain(n) => self.nodes[n].server.is_full = false,
            Fault::Patterns(count) => {
                self.nodes.iter_mut().for_each(|node| node.server.pubsub.patterns = count);
            }
            Fault::Stall(n) => self.delays.stall(n),
            Fault::SlowLink { node, delay } => self.delays.slow_down(node, delay),
            Fault::Recover(n) => {
                for event in self.delays.recover(n, self.now) {
                    self.handle(event);
                }
            }
            Fault::Lag { delay, jitter } => self.delays.set_lag(delay, jitter),
        }
        self.observe_memory();
    }
}

/// Converts a time of the schedule into a clock reading, which is far from zero like a real one.
pub fn time(at: u64) -> Time {
    Time::from_nanos(1000 * SECOND + at)
}

/// The number of events after which a schedule counts as endless.
const EVENTS_MAX: u64 = 500_000;
