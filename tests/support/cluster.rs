//! A real Redis Cluster of masters and optional replicas. It is formed with `CLUSTER` commands,
//! because `redis-cli` may not be installed.

use std::{
    io::{BufRead, BufReader, Write},
    ops::RangeInclusive,
    os::unix::net::UnixStream,
    time::Instant,
};

use quorlock::{
    internal::{
        hash_slot::{SLOTS, key_in_slots, slot_of},
        resp::encode::command,
    },
    testing::{Answer, Server, ServerBuilder},
};

use super::{info, poll_slowly};

/// The values of `cluster-node-timeout`, in milliseconds.
const SHORT_TIMEOUT: &str = "1000";
const LONG_TIMEOUT: &str = "60000";

pub struct Cluster {
    /// The masters, followed by the replicas and any added masters.
    pub servers: Vec<Server>,
    ids: Vec<String>,
}

impl Cluster {
    /// Starts `masters` masters with equal shares of the slots. Each master whose index is in
    /// `replicated` gets a replica.
    pub fn start(masters: usize, replicated: &[usize]) -> Self {
        let slots = (0..masters).map(|index| share(index, masters).collect()).collect();
        Self::with_slots(&Server::builder(), slots, replicated)
    }

    /// Starts one master for each list of slots.
    pub fn with_slots(server: &ServerBuilder, slots: Vec<Vec<u16>>, replicated: &[usize]) -> Self {
        Self::form(
            &vec![server.clone(); slots.len() + replicated.len()],
            slots,
            replicated,
            SHORT_TIMEOUT,
        )
    }

    /// Starts one master from each template, with equal shares of the slots.
    pub fn of_each(masters: &[ServerBuilder]) -> Self {
        let slots = (0..masters.len()).map(|index| share(index, masters.len()).collect());
        Self::form(masters, slots.collect(), &[], SHORT_TIMEOUT)
    }

    /// Starts `masters` masters that neither abandon a handshake nor declare each other failed on a
    /// busy machine. Redis 7.0 can crash if a peer abandons a handshake over TLS.
    pub fn patient(server: &ServerBuilder, masters: usize) -> Self {
        let slots = (0..masters).map(|index| share(index, masters).collect()).collect();
        Self::form(&vec![server.clone(); masters], slots, &[], LONG_TIMEOUT)
    }

    /// Starts one [patient](Self::patient) master for each list of slots.
    pub fn patient_with_slots(slots: Vec<Vec<u16>>, replicated: &[usize]) -> Self {
        Self::patient_with_slots_of(&Server::builder(), slots, replicated)
    }

    /// Starts one [patient](Self::patient) master from `server` for each list of slots.
    pub fn patient_with_slots_of(
        server: &ServerBuilder,
        slots: Vec<Vec<u16>>,
        replicated: &[usize],
    ) -> Self {
        let members = vec![server.clone(); slots.len() + replicated.len()];
        Self::form(&members, slots, replicated, LONG_TIMEOUT)
    }

    /// Adds a [patient](Self::patient) master without slots, and returns its index.
    pub fn add_master(&mut self) -> usize {
        let (index, server) = (self.servers.len(), member(Server::builder(), LONG_TIMEOUT));
        ok(&server, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        self.ids.push(text(&server, &["CLUSTER", "MYID"]));
        self.servers.push(server);
        self.meet();
        self.await_ok();
        index
    }

    fn form(
        members: &[ServerBuilder],
        slots: Vec<Vec<u16>>,
        replicated: &[usize],
        node_timeout: &str,
    ) -> Self {
        let masters = slots.len();
        let servers: Vec<_> = members.iter().map(|it| member(it.clone(), node_timeout)).collect();
        let ids = servers.iter().map(|server| text(server, &["CLUSTER", "MYID"])).collect();
        let cluster = Self { servers, ids };
        for (index, server) in cluster.servers.iter().enumerate() {
            ok(server, &["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            if index < masters {
                add_slots(server, &slots[index]);
            }
        }
        cluster.meet();
        for (replica, master) in cluster.servers[masters..].iter().zip(replicated) {
            poll_slowly("the master is known", || {
                let words = ["CLUSTER", "REPLICATE", &cluster.ids[*master]];
                replica.command(&words).unwrap() == Answer::Text("OK".into())
            });
            poll_slowly("it copies", || {
                info(replica, "replication").contains("master_link_status:up")
            });
        }
        cluster.await_ok();
        cluster
    }

    /// Introduces the servers to each other and waits until each knows all the others.
    fn meet(&self) {
        let mut requested_at: Option<Instant> = None;
        poll_slowly("all know each other", || {
            // A server abandons a handshake that outlasts the node timeout.
            let is_due = requested_at.is_none_or(|at| at.elapsed().as_secs() >= 3);
            if is_due {
                requested_at = Some(Instant::now());
            }
            let mut is_complete = true;
            for server in &self.servers {
                let nodes = text(server, &["CLUSTER", "NODES"]);
                for (other, id) in self.servers.iter().zip(&self.ids) {
                    let is_known = nodes.lines().any(|line| line.starts_with(id));
                    is_complete &= is_known;
                    if !is_known && is_due {
                        ok(server, &["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()]);
                    }
                }
                is_complete &= !nodes.contains("handshake");
            }
            is_complete
        });
    }

    /// Waits until every running server reports `cluster_state:ok`.
    pub fn await_ok(&self) {
        poll_slowly("the cluster is well", || {
            let states = self.servers.iter().filter_map(|it| it.command(&["CLUSTER", "INFO"]).ok());
            states.into_iter().all(|state| format!("{state:?}").contains("cluster_state:ok"))
        });
    }

    /// Changes a setting on every server.
    pub fn configure(&self, name: &str, value: &str) {
        self.servers.iter().for_each(|server| ok(server, &["CONFIG", "SET", name, value]));
    }

    /// Runs a planned failover to `replica` and waits until every server knows of it.
    pub fn promote(&self, replica: usize) {
        let all_see = |role: &str| {
            self.servers.iter().all(|server| {
                // Redis 5 pauses all clients of the old master for 10 s, so this can time out.
                let Ok(Answer::Text(nodes)) = server.command(&["CLUSTER", "NODES"]) else {
                    return false;
                };
                nodes.lines().any(|it| it.starts_with(&self.ids[replica]) && it.contains(role))
            })
        };
        let server = &self.servers[replica];
        poll_slowly("the replica is in sync", || {
            all_see("slave") && info(server, "replication").contains("master_link_status:up")
        });
        let mut requested_at: Option<Instant> = None;
        poll_slowly("the failover succeeds", || {
            // The server gives up after 5 s.
            if requested_at.is_none_or(|at| at.elapsed().as_secs() > 10) {
                requested_at = Some(Instant::now());
                server.command(&["CLUSTER", "FAILOVER"]).unwrap();
            }
            info(server, "replication").contains("role:master")
        });
        poll_slowly("the replica is promoted", || all_see("master"));
        self.await_ok();
    }

    /// Returns the slot of a master's failover marker.
    pub fn marker_slot(&self, master: usize) -> u16 {
        slot_of(&key_in_slots(&owned(&self.servers[master]), b"quorlock:run").unwrap())
    }

    /// Returns a `redis+cluster://` URL that uses the servers at these indices as seeds.
    pub fn url_by(&self, seeds: &[usize]) -> String {
        let seeds = seeds.iter().map(|seed| format!("127.0.0.1:{}", self.servers[*seed].port()));
        format!("redis+cluster://{}", seeds.collect::<Vec<_>>().join(","))
    }

    pub fn url(&self) -> String {
        self.url_by(&[0, 1])
    }

    /// Returns the index of the master that claims `slot`.
    pub fn owner(&self, slot: u16) -> usize {
        let has = |server: &Server| {
            // A server that does not reply owns no slot.
            server.command(&["ROLE"]).is_ok_and(|role| format!("{role:?}").contains("master"))
                && owned(server).iter().any(|slots| slots.contains(&slot))
        };
        self.servers.iter().position(has).expect("somebody has it")
    }

    /// Returns all slots of a master.
    pub fn slots(&self, master: usize) -> Vec<u16> {
        owned(&self.servers[master]).into_iter().flatten().collect()
    }

    /// Reads `key` from the master that owns its slot.
    pub fn get(&self, key: &str) -> Option<String> {
        self.servers[self.owner(slot_of(key.as_bytes()))].get(key).unwrap()
    }

    /// Returns a resource name whose slot belongs to `master`.
    pub fn name_at(&self, master: usize) -> String {
        let mut names = (0..).map(|number| format!("r{number}"));
        names.find(|name| self.owner(slot_of(name.as_bytes())) == master).unwrap()
    }

    /// Starts migrating `slot` to the server `to`, and returns the index of its current owner.
    pub fn begin_to_move(&self, slot: u16, to: usize) -> usize {
        let from = self.owner(slot);
        self.set_slots(to, &[slot], &["IMPORTING", &self.ids[from]]);
        self.set_slots(from, &[slot], &["MIGRATING", &self.ids[to]]);
        from
    }

    /// Migrates the keys that are currently in `slot`.
    pub fn move_keys(&self, slot: u16, from: usize, to: usize) {
        let port = self.servers[to].port().to_string();
        loop {
            let words = ["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), "100"];
            let Answer::Array(keys) = self.servers[from].command(&words).unwrap() else {
                panic!("no keys");
            };
            if keys.is_empty() {
                return;
            }
            for key in keys {
                let Answer::Text(key) = key else { panic!("{key:?}") };
                let words = ["MIGRATE", "127.0.0.1", &port, &key, "0", "5000"];
                // The key may have expired.
                let answer = self.servers[from].command(&words).unwrap();
                assert!(matches!(answer, Answer::Text(_)), "{answer:?}");
            }
        }
    }

    pub fn end_move(&self, slots: &[u16], from: usize, to: usize) {
        for server in [to, from] {
            self.set_slots(server, slots, &["NODE", &self.ids[to]]);
        }
    }

    /// Makes `server` name `owner` for `slot`, until the real owner corrects it.
    pub fn misinform(&self, server: usize, slot: u16, owner: usize) {
        self.set_slots(server, &[slot], &["NODE", &self.ids[owner]]);
    }

    /// Migrates several slots of one master. The commands are pipelined, so that each server saves
    /// its configuration once per batch.
    pub fn move_slots(&self, slots: &[u16], to: usize) {
        let from = self.owner(slots[0]);
        self.set_slots(to, slots, &["IMPORTING", &self.ids[from]]);
        self.set_slots(from, slots, &["MIGRATING", &self.ids[to]]);
        slots.iter().for_each(|slot| self.move_keys(*slot, from, to));
        self.end_move(slots, from, to);
    }

    /// Makes all other servers forget `server`, which must own no slots.
    pub fn forget(&self, server: usize) {
        let others = self.servers.iter().enumerate().filter(|(index, _)| *index != server);
        others.for_each(|(_, other)| ok(other, &["CLUSTER", "FORGET", &self.ids[server]]));
    }

    fn set_slots(&self, server: usize, slots: &[u16], what: &[&str]) {
        let mut commands = Vec::new();
        for slot in slots {
            let slot = slot.to_string();
            let words = ["CLUSTER", "SETSLOT", &slot].into_iter().chain(what.iter().copied());
            command(&mut commands, &words.map(str::as_bytes).collect::<Vec<_>>());
        }
        let mut stream = UnixStream::connect(self.servers[server].socket_path()).unwrap();
        stream.write_all(&commands).unwrap();
        for line in BufReader::new(stream).lines().take(slots.len()) {
            let line = line.unwrap();
            // A master that gives away its last slot becomes a replica.
            assert!(line == "+OK" || line.contains("only with masters"), "{line}");
        }
    }
}

fn member(server: ServerBuilder, node_timeout: &str) -> Server {
    let config = [
        ("cluster-enabled", "yes"),
        ("cluster-node-timeout", node_timeout),
        ("cluster-replica-validity-factor", "0"),
        ("repl-diskless-sync-delay", "0"),
    ];
    config
        .into_iter()
        .fold(server, |server, (name, value)| server.config(name, value))
        .start()
        .unwrap()
}

fn share(index: usize, of: usize) -> RangeInclusive<u16> {
    let at = |index: usize| u16::try_from(usize::from(SLOTS) * index / of).unwrap();
    at(index)..=at(index + 1) - 1
}

fn add_slots(server: &Server, slots: &[u16]) {
    let slots: Vec<_> = slots.iter().map(|slot| slot.to_string()).collect();
    let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(|slot| &**slot));
    ok(server, &words.collect::<Vec<_>>());
}

/// Returns the slot ranges that `server` reports as its own.
fn owned(server: &Server) -> Vec<RangeInclusive<u16>> {
    let nodes = text(server, &["CLUSTER", "NODES"]);
    let own = nodes.lines().find(|line| line.contains("myself")).unwrap();
    let ranges = own.split(' ').skip(8).filter(|range| !range.starts_with('['));
    let range = |range: &str| {
        let (from, to) = range.split_once('-').unwrap_or((range, range));
        from.parse().unwrap()..=to.parse().unwrap()
    };
    ranges.map(range).collect()
}

fn text(server: &Server, words: &[&str]) -> String {
    match server.command(words).unwrap() {
        Answer::Text(text) => text,
        answer => panic!("{words:?}: {answer:?}"),
    }
}

#[track_caller]
fn ok(server: &Server, words: &[&str]) {
    assert_eq!(server.command(words).unwrap(), Answer::Text("OK".into()), "{:?}", &words[..2]);
}
