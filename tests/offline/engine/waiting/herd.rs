//! Many processes that wait for one lock, in the nodes' queues or as a thundering herd.
//!
//! Each process has its own engine and connections. Network latency and the servers'
//! single-threaded execution use a simulated clock, so the results are the same on every machine.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashMap, HashSet},
    time::Duration,
};

use quorlock::internal::{
    engine::{Engine, Event, Grant, Reporting, Settings},
    nodes::NodeId,
    request::Spec,
    time::Time,
};
use test_support::world::{KEY, World, ms, secs, watched};

use crate::engine::{
    model::{
        command::{Command, RawCommand},
        invalidation,
        server::Server,
        tracking::Tracking,
    },
    random::Random,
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
    /// The holders to notify when its queue changes.
    watchers: Vec<usize>,
    tracking: Vec<Tracking>,
}

impl Node {
    /// Executes a command of `client`. Returns the reply, and each push with its receiver.
    fn execute(
        &mut self,
        now: Time,
        client: usize,
        words: &[&[u8]],
    ) -> (Vec<u8>, Vec<(usize, Vec<u8>)>) {
        self.commands += 1;
        let command = &Command::parse(words);
        let is_tracked = self.tracking[client].tracks_next_command();
        let before = self.server.keys.get(KEY).cloned();
        let queue = [KEY, b":wait-queue"].concat();
        let watched = (!self.watchers.is_empty()).then(|| self.server.read(now, &queue));
        let reply = match command {
            Command::Track(track) => self.tracking[client].apply(*track).into(),
            Command::Subscribe { channel } => self.server.pubsub.subscribe(client, channel),
            _ => self.server.execute(now, words),
        };
        assert!(!reply.starts_with(b"-"), "{command:?}: {}", reply.escape_ascii());
        let mut pushes = Vec::new();
        if self.server.keys.get(KEY) != before.as_ref() {
            pushes.extend(self.trackers.drain(..).map(|tracker| (tracker, invalidation(KEY))));
        }
        if watched.is_some_and(|before| before != self.server.read(now, &queue)) {
            pushes.extend(self.watchers.drain(..).map(|watcher| (watcher, invalidation(&queue))));
        }
        let is_watch = matches!(command, Command::Watch { .. });
        if is_tracked && is_watch && !self.watchers.contains(&client) {
            self.watchers.push(client);
        }
        let is_marker = matches!(command, Command::FlushMarker(_));
        if is_tracked && !is_marker && !self.trackers.contains(&client) {
            assert!(
                is_watch || matches!(command, Command::Remaining { .. } | Command::Read { .. }),
                "{command:?} is tracked"
            );
            self.trackers.push(client);
        }
        pushes.extend(self.server.pubsub.take_pushes());
        (reply, pushes)
    }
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
    /// The clients whose processes have ended.
    dead: HashSet<usize>,
    pub(super) held: Vec<(usize, Grant)>,
}

impl Herd {
    pub(super) fn new(clients: usize, nodes: usize, change: impl Fn(&mut Settings)) -> Self {
        let now = Time::from_nanos(0);
        let node = |i| Node {
            server: Server::new(format!("{i:040}")),
            free_at: now,
            commands: 0,
            trackers: Vec::new(),
            watchers: Vec::new(),
            tracking: vec![Tracking::default(); clients],
        };
        let engine = |client: usize| {
            let seed = std::array::from_fn(|i| client.to_le_bytes()[i % 8]);
            let mut settings = World::settings(nodes);
            change(&mut settings);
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
            dead: HashSet::new(),
            held: Vec::new(),
        };
        (0..clients).for_each(|client| herd.turn(client));
        herd.run_until(|herd| herd.clients.iter().all(|engine| !engine.nodes().is_connecting()));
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
        assert!(engine.nodes_mut().poll_close().is_none(), "nothing is wrong");
        while let Some(node) = engine.nodes_mut().poll_connect() {
            engine.nodes_mut().handle_connected(self.now, node);
        }
        while let Some(event) = engine.poll_event() {
            if let Event::Acquired { grant, .. } = event {
                self.held.push((client, grant));
            }
        }
        for id in self.clients[client].node_ids() {
            let bytes = self.clients[client].nodes().outgoing(id).to_vec();
            if !bytes.is_empty() {
                self.clients[client].nodes_mut().wrote(self.now, id, bytes.len());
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
                Happens::Down(client, ..) | Happens::Timer(client)
                    if self.dead.contains(&client) => {}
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
        let mut output = BTreeMap::<usize, Vec<u8>>::new();
        while let Some(words) = RawCommand::next(&mut bytes) {
            let (reply, pushes) = node.execute(self.now, client, &words);
            node.free_at =
                node.free_at.after(COMMAND + PUSH * u32::try_from(pushes.len()).unwrap());
            for (receiver, bytes) in pushes.into_iter().chain([(client, reply)]) {
                output.entry(receiver).or_default().extend(bytes);
            }
        }
        let at = node.free_at;
        for (receiver, bytes) in output {
            self.send(at, false, receiver, n, bytes);
        }
    }

    /// Ends a client's process. Its entries stay in the queues.
    fn kill(&mut self, client: usize) {
        self.dead.insert(client);
        self.nodes.iter_mut().for_each(|node| node.server.pubsub.disconnect(client));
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

/// Returns a herd on five nodes in which client 0 holds the lock. `waiters` other clients have
/// arrived a millisecond apart, and have then waited until their offers were stale.
fn waiting(waiters: usize, wait_queue: bool) -> Herd {
    let mut herd = Herd::new(waiters + 1, 5, |settings| settings.wait_queue = wait_queue);
    herd.ask(0, watched("r"));
    herd.run_until(|herd| !herd.held.is_empty());
    for client in 1..=waiters {
        herd.ask(client, watched("r"));
        herd.settle(ms(1));
    }
    herd.settle(secs(1));
    herd
}

/// The measurements of a series of handoffs.
struct Handoffs {
    /// The sorted delays from a release to the next grant.
    took: Vec<Duration>,
    /// The number of commands that node 0 ran.
    commands: usize,
    /// The clients that got the lock, in order.
    holders: Vec<usize>,
}

/// Passes the lock on `times` times. Each holder keeps it for `hold`, and then waits again.
fn hand_off(herd: &mut Herd, hold: Duration, times: usize) -> Handoffs {
    let before = herd.nodes[0].commands;
    let (mut took, mut holders) = (Vec::new(), Vec::new());
    for _ in 0..times {
        let (holder, grant) = herd.held.pop().unwrap();
        assert!(herd.held.is_empty(), "one holder at a time");
        let released = herd.now;
        herd.clients[holder].release(released, grant.lease, Reporting::Unawaited);
        herd.turn(holder);
        herd.run_until(|herd| !herd.held.is_empty());
        took.push(herd.now.since(released));
        holders.push(herd.held[0].0);
        herd.ask(holder, watched("r"));
        herd.settle(hold);
    }
    took.sort_unstable();
    Handoffs { took, commands: herd.nodes[0].commands - before, holders }
}

/// The minimum is four network hops: the release, the notification, the `SET` and its reply.
#[test]
fn hundred_racing_waiters_do_not_block_each_other() {
    let Handoffs { took, commands, holders } = hand_off(&mut waiting(100, false), ms(20), 20);
    assert!(took[10] <= LATENCY * 5, "{took:?}");
    assert!(commands <= 6 * 100 * 20, "{commands} to one node");
    assert!(holders.iter().collect::<HashSet<_>>().len() >= 5, "{holders:?}");
}

/// The hops are the release and the published grant. Each takes at most 1.25 times `LATENCY`.
#[test]
fn handoff_through_the_queue_takes_two_network_hops() {
    let mut herd = waiting(10, true);
    // The first waiter's offer is stale.
    hand_off(&mut herd, ms(20), 1);
    let Handoffs { took, .. } = hand_off(&mut herd, ms(20), 50);
    assert!(took[49] <= LATENCY * 5 / 2 + COMMAND * 3, "{took:?}");
}

#[test]
fn queued_waiters_are_served_in_arrival_order() {
    let Handoffs { holders, .. } = hand_off(&mut waiting(20, true), ms(2), 63);
    assert_eq!(holders, (1..=63).map(|turn| turn % 21).collect::<Vec<_>>());
}

/// Every fifth waiter has died and left its entry behind, and the other entries have stale offers.
#[test]
fn commands_per_handoff_do_not_grow_with_the_queue() {
    let [few, many] = [10, 200].map(|waiters| {
        let mut herd = waiting(waiters, true);
        // Each client loads its scripts during its first turn.
        hand_off(&mut herd, ms(1), 2 * waiters);
        let holder = herd.held[0].0;
        (1..=waiters / 5).for_each(|nth| herd.kill((holder + 5 * nth) % (waiters + 1)));
        herd.settle(secs(1));
        let Handoffs { took, commands, .. } = hand_off(&mut herd, ms(20), 250);
        assert!(took[249] <= LATENCY * 6, "a dead waiter has delayed the queue: {took:?}");
        commands
    });
    println!("{many} with 200 waiters, {few} with 10");
    assert!(2 * many <= 3 * few, "{many} with 200 waiters, {few} with 10");
}

/// Each offer is stale by its turn, so each handoff calls its waiter and alerts the backups.
#[test]
fn backups_do_not_check_a_call_that_was_answered() {
    let mut herd = waiting(40, true);
    hand_off(&mut herd, ms(600), 41);
    let Handoffs { commands, .. } = hand_off(&mut herd, ms(600), 40);
    assert!(commands <= 40 * 15, "{commands} for 40 handoffs");
}

/// Each waiter last saw itself at the back, so only the nodes can tell it that it has moved up.
#[test]
fn paused_waiters_in_a_long_moving_queue_cost_time_by_their_own_number() {
    for paused in [2, 20] {
        let mut herd = waiting(60, true);
        hand_off(&mut herd, ms(15), 61);
        let holder = herd.held[0].0;
        herd.dead.extend((2..2 + paused).map(|nth| (holder + nth) % 61));
        let Handoffs { took, .. } = hand_off(&mut herd, ms(15), 2);
        let limit = ms(450) * u32::try_from(paused).unwrap();
        assert!(took[1] <= limit.min(secs(6)), "{took:?} behind {paused}");
    }
}
