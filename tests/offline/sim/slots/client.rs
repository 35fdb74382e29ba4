//! A client that acquires, extends, adopts and releases one lock at a time, and sometimes restarts.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorlock::{
    RestartGuard,
    internal::{
        Credentials,
        ballot::{Ballot, ballot},
        cluster::{
            Cluster, Endpoint, Event as Told, IoAction, POSTPONED, RESUMED, ServerId, Settings,
            TAKES_LOCK,
        },
        command::{CommandArgs, Invocation, ScriptArgs, Verb, encode},
        handshake::HandshakeConfig,
        hash_slot::sibling_key,
        key_ttls::KeyTtls,
        kind::LockKind,
        quarantine::QuarantinePolicy,
        random::TokenSource,
        resp::decode::{self, Decoder, Limits},
        token::Token,
        ttl::Ttl,
    },
};

use super::{
    Event, KEYS, Line, Plan, SERVERS, World,
    server::{HOST, PORT},
};
use crate::sim::{node::labels, oracle::Check, random::Random};

pub struct Client {
    pub cluster: Cluster,
    /// Since when it has had unanswered commands without interruption.
    pub waiting_since: Option<u64>,
    /// The open connections, keyed by the router's index of the server.
    lines: BTreeMap<usize, Open>,
    count: u64,
    state: State,
    is_open: bool,
    key: &'static str,
    /// The time at which the last acquire or extension was sent, from which `valid_until` is
    /// computed.
    sent_at: u64,
    valid_until: u64,
    /// Whether it has acquired a lock after the faults ended.
    has_recovered: bool,
    /// Chance per thousand that it extends a lock once more.
    tenacity: u32,
    label: &'static str,
    tokens: TokenSource,
    token: Token,
    written: Vec<u8>,
    expected: VecDeque<(Verb, Token)>,
    /// The number of commands at the front of `expected` whose replies the router has postponed.
    postponed: usize,
    decoder: Decoder,
}

struct Open {
    number: u64,
    place: usize,
    /// The last arrival time in each direction: `[0]` at the client and `[1]` at the server.
    arrivals: [u64; 2],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Resting,
    Waiting,
    Adopting,
    Holding,
    /// Waiting for a release. `was_held` is set if the key is known to exist.
    Releasing {
        was_held: bool,
    },
}

impl Client {
    pub fn new(place: usize, random: &mut Random) -> Self {
        let seeds = [random.below(3) as usize, random.below(3) as usize];
        let handshake = HandshakeConfig {
            credentials: Credentials::default(),
            db: 0,
            client_name: format!("{place}").into(),
            uses_tls: false,
            tracking: true,
            persistence: false,
            is_cluster_member: true,
            probe_key: Some((*b"nobody").into()),
            marker: Some((*b"quorlock:run").into()),
            plain_marker: None,
            ..HandshakeConfig::default()
        };
        let settings = Settings {
            seeds: seeds.map(|seed| Endpoint::new(HOST, (PORT + seed) as u16)).into(),
            handshake,
            restart_guard: RestartGuard::AfterChange,
            connect_timeout: Duration::from_secs(1),
            node_timeout: Duration::from_millis(50),
        };
        let mut cluster = Cluster::new(settings);
        if place > 0 {
            cluster.adapt_timeout(super::FAILOVERS.ttl);
        }
        Self {
            cluster,
            postponed: 0,
            waiting_since: None,
            lines: BTreeMap::new(),
            count: 0,
            state: State::Resting,
            is_open: false,
            key: KEYS[0],
            sent_at: 0,
            valid_until: 0,
            has_recovered: false,
            tenacity: random.pick(&[0, 600, 950]),
            label: labels::draw(&mut Random(!random.0)),
            tokens: TokenSource::new(random.bytes()),
            token: Token::NONE,
            written: Vec::new(),
            expected: VecDeque::new(),
            decoder: Decoder::new(Limits::default()),
        }
    }

    pub fn is_done(&self) -> bool {
        self.state == State::Resting && self.expected.is_empty() && self.has_recovered
    }

    pub fn has(&self, line: Line) -> bool {
        self.lines.get(&line.server.index()).is_some_and(|open| open.number == line.number)
    }

    pub fn place_of(&self, server: ServerId) -> usize {
        self.lines[&server.index()].place
    }

    /// Returns the arrival time of a message sent now, after all earlier ones. `there` is `true`
    /// for the direction towards the server.
    pub fn arrival(&mut self, line: Line, there: bool, now: u64, random: &mut Random) -> u64 {
        let last =
            &mut self.lines.get_mut(&line.server.index()).unwrap().arrivals[usize::from(there)];
        // Now and then a server stalls for longer than the node timeout.
        let delay = if random.permille(2) { 60_000_000 } else { 100_000 };
        *last = (now + random.about(delay)).max(*last + 1);
        *last
    }

    pub fn lose_one(&mut self, random: &mut Random) -> Option<ServerId> {
        let servers: Vec<_> = self.lines.keys().copied().collect();
        let lost = *servers.get(random.below(servers.len() as u64) as usize)?;
        self.lines.remove(&lost);
        ServerId::at(lost)
    }

    fn say(&mut self, verb: Verb, ttl: Duration) {
        self.send(verb, self.key, self.token, ttl);
    }

    fn send(&mut self, verb: Verb, key: &str, token: Token, ttl: Duration) {
        let key = key.as_bytes();
        let counter = sibling_key(key, b":fencing-counter").unwrap();
        let subject = CommandArgs {
            kind: LockKind::Exclusive,
            key,
            counter: if verb == Verb::AcquireFenced { &counter } else { b"" },
            counter_ttl: Duration::from_secs(600),
            token: &token,
            label: self.label,
            ttl: Ttl::round_up(ttl),
            keep_for: Duration::ZERO,
            count: 0,
            run_id: "0",
            script_args: ScriptArgs::default(),
        };
        self.written.extend((verb == Verb::Adopt).then_some(TAKES_LOCK));
        encode(&mut self.written, verb, Invocation::Digest, subject);
        self.expected.push_back((verb, token));
    }
}

impl World {
    /// Performs a client's next operation and schedules the one after it.
    pub(super) fn act(&mut self, place: usize) {
        let (is_over, now) = (self.is_over(), self.time());
        let Plan { ttl, pace, fails_over, .. } = self.plan;
        let client = &mut self.clients[place];
        if client.is_done() && self.detached.is_empty() {
            return;
        }
        let is_valid = self.now < client.valid_until;
        match client.state {
            _ if !client.is_open => {
                client.is_open = true;
                client.cluster.open(now);
            }
            State::Waiting if self.random.coin() => {
                client.state = State::Releasing { was_held: false };
                client.say(Verb::Release, ttl);
            }
            _ if !client.expected.is_empty() => {}
            State::Resting if fails_over && !is_over && self.random.permille(100) => {
                *client = Client { count: client.count, ..Client::new(place, &mut self.random) };
            }
            State::Resting => self.request(place),
            State::Holding if is_valid && !is_over && self.random.permille(client.tenacity) => {
                client.sent_at = self.now;
                client.say(Verb::Extend, ttl);
            }
            State::Holding if !is_over && self.random.permille(250) => {
                client.state = State::Resting;
                self.detached.push((client.key, client.token));
            }
            State::Holding => {
                client.state = State::Releasing { was_held: !fails_over };
                client.say(Verb::Release, ttl);
            }
            State::Releasing { .. } => client.say(Verb::Release, ttl),
            State::Adopting | State::Waiting => {}
        }
        let is_idle = !is_over && self.random.permille(80);
        self.after(if is_idle { pace * 10 } else { pace }, Event::Act(place));
    }

    /// Starts an adoption or an acquire.
    fn request(&mut self, place: usize) {
        let (client, ttl) = (&mut self.clients[place], self.plan.ttl);
        client.sent_at = self.now;
        if let Some(lock) = self.random.coin().then(|| self.detached.pop()).flatten() {
            ((client.key, client.token), client.state) = (lock, State::Adopting);
            return client.say(Verb::Adopt, ttl);
        }
        // Sparse traffic needs a favourite key to produce contention.
        let is_favourite = self.plan.fails_over && self.random.permille(700);
        client.key = if is_favourite { KEYS[2] } else { self.random.pick(&KEYS) };
        client.token = client.tokens.token();
        client
            .say(if self.random.permille(300) { Verb::AcquireFenced } else { Verb::Acquire }, ttl);
        client.state = State::Waiting;
        if self.random.permille(250) {
            client.state = State::Releasing { was_held: false };
            client.say(Verb::Release, ttl);
        }
        // Unrelated traffic, which a stalled server must not hold up.
        if self.random.permille(250) {
            let token = client.tokens.token();
            client.send(Verb::Release, "c", token, ttl);
        }
    }

    /// Exchanges data between a client, its router and the network until none is left.
    pub(super) fn turn(&mut self, place: usize) {
        loop {
            self.fulfil(place);
            self.hear(place);
            let now = self.time();
            let client = &mut self.clients[place];
            let forgotten = QuarantinePolicy {
                longest_ttl: Ttl::round_up(self.plan.ttl),
                has_other_nodes: false,
                ..QuarantinePolicy::default()
            };
            let written =
                client.cluster.write(now, &client.written, forgotten, &KeyTtls::default());
            client.written.drain(..written);
            let since = client.waiting_since.unwrap_or(self.now);
            client.waiting_since = (!client.expected.is_empty()).then_some(since);
            if written == 0 && !client.cluster.has_output() {
                return self.fulfil(place);
            }
        }
    }

    fn fulfil(&mut self, place: usize) {
        let now = self.time();
        while let Some(wish) = self.clients[place].cluster.poll_action() {
            let client = &mut self.clients[place];
            match wish {
                IoAction::Close(server) => drop(client.lines.remove(&server.index())),
                IoAction::Open(server, endpoint) => {
                    client.count += 1;
                    let number = client.count;
                    let server_place = usize::from(endpoint.port) - PORT;
                    assert!(server_place < SERVERS);
                    let open = Open { number, place: server_place, arrivals: [0; 2] };
                    client.lines.insert(server.index(), open);
                    self.after(200, Event::Connected(Line { client: place, server, number }));
                }
            }
        }
        for server in self.clients[place].cluster.servers() {
            let client = &mut self.clients[place];
            let bytes = client.cluster.outgoing(server).to_vec();
            if let Some(open) = client.lines.get(&server.index()).filter(|_| !bytes.is_empty()) {
                let line = Line { client: place, server, number: open.number };
                client.cluster.wrote(now, server, bytes.len());
                let at = client.arrival(line, true, self.now, &mut self.random);
                self.at(at, Event::ToServer(line, bytes));
            }
        }
    }

    fn hear(&mut self, place: usize) {
        let client = &mut self.clients[place];
        client.decoder.feed(client.cluster.replies()).unwrap();
        client.cluster.clear_replies();
        while let Some(reply) = self.clients[place].next_reply() {
            self.told(place, reply);
        }
        // These clients neither hand a lock off nor watch it.
        self.clients[place].cluster.take_interruption();
        self.clients[place].cluster.take_new_process();
        match self.clients[place].cluster.poll_event() {
            None | Some(Told::Ready { .. }) => {}
            Some(Told::Ended(_)) => {
                let client = &mut self.clients[place];
                client.expected.clear();
                client.postponed = 0;
                client.written.clear();
                client.decoder.reset();
                // Commands that were lost with the connection may or may not have run.
                if !matches!(client.state, State::Holding | State::Resting) {
                    client.state = State::Releasing { was_held: false };
                }
                client.is_open = false;
            }
        }
    }

    fn told(&mut self, place: usize, (verb, token, said): (Verb, Token, Ballot)) {
        self.trace(|| format!("client {place} hears {said:?} to {verb:?}"));
        let is_over = self.is_over();
        let client = &mut self.clients[place];
        if token.as_bytes() != client.token.as_bytes() {
            return;
        }
        let is_granted = matches!(said, Ballot::Granted | Ballot::Counted { .. });
        let has_failed = matches!(said, Ballot::Failed(_) | Ballot::Unsent(_));
        match client.state {
            State::Adopting | State::Waiting if is_granted => self.hold(place),
            State::Holding if is_granted && self.now < client.valid_until => self.hold(place),
            State::Adopting => {
                client.state = State::Resting;
                self.detached.extend(has_failed.then_some((client.key, token)));
            }
            State::Waiting => {
                client.state = State::Releasing { was_held: false };
                client.say(Verb::Release, self.plan.ttl);
            }
            State::Releasing { was_held } if verb == Verb::Release && !has_failed => {
                client.state = State::Resting;
                // A stale handle of a released lock must not be adopted beside a new holder.
                self.detached.extend(
                    (self.plan.fails_over && is_granted && !is_over).then_some((client.key, token)),
                );
                if was_held && !is_granted {
                    self.violated(Check::Loss, format!("{place} has lost its key: {said:?}"));
                }
            }
            _ => {}
        }
    }

    /// Starts or extends a client's validity, and checks that no other client holds the key.
    fn hold(&mut self, place: usize) {
        let is_over = self.is_over();
        let client = &mut self.clients[place];
        client.has_recovered |= is_over && client.state == State::Waiting;
        client.state = State::Holding;
        client.valid_until = client.sent_at + self.plan.ttl.as_nanos() as u64;
        let key = client.key;
        let holds =
            |it: &&Client| it.state == State::Holding && it.key == key && self.now < it.valid_until;
        if self.clients.iter().filter(holds).count() > 1 {
            self.violated(Check::Exclusion, format!("client {place} and another hold {key}"));
        }
    }
}

impl Client {
    fn next_reply(&mut self) -> Option<(Verb, Token, Ballot)> {
        let mut index = self.postponed;
        loop {
            let reply = self.decoder.decode().unwrap()?;
            assert!(!matches!(reply.kind(), decode::ReplyKind::Push(_)));
            match reply.raw() {
                POSTPONED => (self.postponed, index) = (self.postponed + 1, index + 1),
                RESUMED => (self.postponed, index) = (self.postponed - 1, 0),
                _ => {
                    let (verb, token) = self.expected.remove(index).expect("a command");
                    let mut overtaken = self.expected.iter().take(index);
                    assert!(
                        overtaken.all(|(_, it)| it.as_bytes() != token.as_bytes()),
                        "replies for one lock are out of order"
                    );
                    let ballot = ballot(LockKind::Exclusive, verb, Invocation::Digest, reply);
                    return Some((verb, token, ballot.expect("a reply to that command")));
                }
            }
        }
    }
}
