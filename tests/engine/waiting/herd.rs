//! Thundering herd: many processes wait for one lock and are all notified at once.
//!
//! Each process has its own engine and connections. Network latency and the servers'
//! single-threaded execution use a simulated clock, so the results are the same on every machine.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap, HashSet},
    time::Duration,
};

use quorlock::internal::{
    engine::{Engine, Event, Grant, Settings},
    nodes::NodeId,
    request::Spec,
    time::Time,
};

use crate::{
    model::{
        command::{Command, RawCommand},
        invalidation,
        server::Server,
        tracking::Tracking,
    },
    random::Random,
    world::{World, secs, watched},
};

/// The mean one-way network latency. `COMMAND` is a server's time per command, and `PUSH` its time
/// per notification.
const LATENCY: Duration = Duration::from_micros(250);
const COMMAND: Duration = Duration::from_micros(6);
const PUSH: Duration = Duration::from_nanos(1500);

#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Happens {
    /// Bytes from a client reach a node (`Up`), or bytes from a node reach a client (`Down`).
    Up(usize, usize, Vec<u8>),
    Down(usize, usize, Vec<u8>),
    Timer(usize),
}

struct Node {
    server: Server,
    free_at: Time,
    commands: usize,
    /// The clients to notify when the lock's key changes.
    trackers: Vec<usize>,
    tracking: Vec<Tracking>,
}

pub(super) struct Herd {
    pub(super) now: Time,
    pub(super) clients: Vec<Engine>,
    nodes: Vec<Node>,
    queue: BinaryHeap<Reverse<(Time, usize, Happens)>>,
    events: usize,
    /// The last arrival time for each direction of each connection, which keeps messages in order.
    last: HashMap<(bool, usize, usize), Time>,
    random: Random,
    pub(super) held: Vec<(usize, Grant)>,
}

impl Herd {
    pub(super) fn new(clients: usize, nodes: usize, max_handoffs: u32) -> Self {
        let now = Time::from_nanos(0);
        let node = |i| Node {
            server: Server::new(format!("{i:040}")),
            free_at: now,
            commands: 0,
            trackers: Vec::new(),
            tracking: vec![Tracking::default(); clients],
        };
        let engine = |client: usize| {
            let seed = std::array::from_fn(|i| client.to_le_bytes()[i % 8]);
            let settings = Settings { max_handoffs, ..World::settings(nodes) };
            Engine::new(settings, World::greetings(nodes), seed, now)
        };
        let mut herd = Self {
            now,
            clients: (0..clients).map(engine).collect(),
            nodes: (0..nodes).map(node).collect(),
            queue: BinaryHeap::new(),
            events: 0,
            last: HashMap::new(),
            random: Random(7),
            held: Vec::new(),
        };
        (0..clients).for_each(|client| herd.turn(client));
        herd.run_until(|herd| herd.clients.iter().all(|engine| !engine.is_connecting()));
        herd
    }

    fn push(&mut self, at: Time, happens: Happens) {
        self.events += 1;
        self.queue.push(Reverse((at, self.events, happens)));
    }

    /// Schedules the arrival of `bytes` after a random latency.
    fn send(&mut self, from: Time, up: bool, client: usize, node: usize, bytes: Vec<u8>) {
        let latency = u64::try_from(LATENCY.as_nanos()).unwrap();
        let delay = Duration::from_nanos(self.random.between(latency * 3 / 4, latency * 5 / 4));
        let last = self.last.entry((up, client, node)).or_insert(from);
        let at = from.after(delay).max(*last);
        *last = at;
        let happens = if up { Happens::Up } else { Happens::Down };
        self.push(at, happens(client, node, bytes));
    }

    /// Handles a client's due timers and performs the I/O that its engine requests.
    fn turn(&mut self, client: usize) {
        let engine = &mut self.clients[client];
        if engine.poll_timeout().is_some_and(|due| due <= self.now) {
            engine.handle_timeout(self.now);
        }
        assert!(engine.poll_close().is_none(), "nothing is wrong");
        while let Some(node) = engine.poll_connect() {
            engine.handle_connected(self.now, node);
        }
        while let Some(event) = engine.poll_event() {
            if let Event::Acquired { grant, .. } = event {
                self.held.push((client, grant));
            }
        }
        for id in self.clients[client].nodes() {
            let bytes = self.clients[client].outgoing(id).to_vec();
            if !bytes.is_empty() {
                self.clients[client].wrote(id, bytes.len());
                self.send(self.now, true, client, id.index(), bytes);
            }
        }
        if let Some(due) = self.clients[client].poll_timeout() {
            self.push(due.max(self.now), Happens::Timer(client));
        }
    }

    pub(super) fn run_until(&mut self, is_so: impl Fn(&Self) -> bool) {
        while !is_so(self) {
            let Reverse((at, _, happens)) = self.queue.pop().unwrap();
            self.now = at;
            match happens {
                Happens::Up(client, node, bytes) => self.serve(client, node, &bytes),
                Happens::Down(client, node, bytes) => {
                    let id = NodeId::all(15).nth(node).unwrap();
                    self.clients[client].handle_input(at, id, &bytes);
                    self.turn(client);
                }
                Happens::Timer(client) => {
                    if self.clients[client].poll_timeout().is_some_and(|due| due <= at) {
                        self.turn(client);
                    }
                }
            }
        }
    }

    fn serve(&mut self, client: usize, n: usize, mut bytes: &[u8]) {
        let node = &mut self.nodes[n];
        node.free_at = node.free_at.max(self.now);
        let (mut replies, mut told) = (Vec::new(), Vec::new());
        while let Some(words) = RawCommand::next(&mut bytes) {
            let command = Command::parse(&words);
            node.free_at = node.free_at.after(COMMAND);
            node.commands += 1;
            let is_remembered = node.tracking[client].tracks_next_command();
            let before = node.server.keys.get(&b"lock:r"[..]).cloned();
            replies.extend(node.server.execute(self.now, &command));
            match command {
                Command::Track(told) => {
                    assert_eq!(node.tracking[client].apply(told), b"+OK\r\n", "{told:?}");
                }
                // A script that only reads the key also registers the client for notifications.
                Command::Remaining { .. } | Command::Release { .. }
                    if is_remembered && !node.trackers.contains(&client) =>
                {
                    node.trackers.push(client);
                }
                _ => {}
            }
            if node.server.keys.get(&b"lock:r"[..]) != before.as_ref() {
                node.free_at =
                    node.free_at.after(PUSH * u32::try_from(node.trackers.len()).unwrap());
                told.extend(node.trackers.drain(..).filter(|tracker| *tracker != client));
            }
        }
        let at = node.free_at;
        for tracker in told {
            self.send(at, false, tracker, n, invalidation(b"lock:r"));
        }
        self.send(at, false, client, n, replies);
    }

    pub(super) fn ask(&mut self, client: usize, spec: Spec<'_>) {
        let spec = Spec { deadline: Some(self.now.after(secs(3600))), ..spec };
        self.clients[client].acquire(self.now, spec);
        self.turn(client);
    }

    /// Runs all events that are due within `time`.
    pub(super) fn settle(&mut self, time: Duration) {
        let end = self.now.after(time);
        self.push(end, Happens::Timer(0));
        self.run_until(|herd| herd.queue.peek().is_none_or(|Reverse((at, ..))| *at > end));
    }
}

/// Passes the lock among contending clients `times` times. Returns the sorted delays from release
/// to next grant, the number of commands that node 0 ran, and the number of distinct holders.
fn hand_overs(
    clients: usize,
    nodes: usize,
    hold: Duration,
    times: usize,
) -> (Vec<Duration>, usize, usize) {
    let mut herd = Herd::new(clients + 1, nodes, 0);
    herd.ask(0, watched("r"));
    herd.run_until(|herd| !herd.held.is_empty());
    (1..=clients).for_each(|client| herd.ask(client, watched("r")));
    herd.settle(secs(1));
    let before = herd.nodes[0].commands;
    let (mut took, mut holders) = (Vec::new(), HashSet::new());
    for _ in 0..times {
        let (holder, grant) = herd.held.pop().unwrap();
        assert!(herd.held.is_empty(), "one holder at a time");
        holders.insert(holder);
        let released = herd.now;
        herd.clients[holder].release(released, grant.lease, false);
        herd.turn(holder);
        herd.run_until(|herd| !herd.held.is_empty());
        took.push(herd.now.since(released));
        herd.ask(holder, watched("r"));
        herd.settle(hold);
    }
    took.sort_unstable();
    (took, herd.nodes[0].commands - before, holders.len())
}

/// The minimum is four network hops: the release, the notification, the `SET` and its reply.
#[test]
fn hundred_notified_waiters_do_not_block_each_other() {
    let (took, commands, holders) = hand_overs(100, 5, Duration::from_millis(20), 20);
    assert!(took[10] <= LATENCY * 5, "{took:?}");
    assert!(commands <= 6 * 100 * 20, "{commands} to one node");
    assert!(holders >= 5, "{holders} of them have had it");
}

#[test]
#[ignore = "prints figures"]
fn print_herd_latencies() {
    for hold in [1, 20].map(Duration::from_millis) {
        for clients in [1, 3, 10, 100, 1000] {
            let times = if clients == 1000 { 10 } else { 200 };
            let (took, commands, holders) = hand_overs(clients, 5, hold, times);
            let each = commands / (times * clients);
            let (median, p90, worst) = (took[times / 2], took[times * 9 / 10], took[times - 1]);
            println!(
                "held for {hold:?}, {clients:>4} waiting: {median:>8.2?} {p90:>8.2?} {worst:>8.2?}, {each} commands each, {holders} holders"
            );
        }
    }
}
