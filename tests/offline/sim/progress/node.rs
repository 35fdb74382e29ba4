//! A simulated node: the in-memory server, with key tracking, ACL users and a memory limit.

use quorlock::internal::script::Script;

use super::{
    plan::Service,
    world::{Event, World},
};
use crate::sim::{
    model::{
        command::{Command, RawCommand},
        invalidation,
        server::Server,
    },
    node::labels,
};

pub struct Node {
    pub server: Server,
    /// The tracking table. As in Redis, a name stays until its key is written or expires, even if
    /// the key does not exist or the connection has closed.
    pub tracked: Vec<Tracked>,
    /// The links that have output.
    pending: Vec<usize>,
    /// When the node will have run all pipelines that it has received.
    busy_until: u64,
}

pub struct Tracked {
    pub name: Vec<u8>,
    pub links: Vec<usize>,
}

impl Node {
    pub fn new(n: usize) -> Self {
        Self { server: Server::new(n), tracked: Vec::new(), pending: Vec::new(), busy_until: 0 }
    }

    fn track(&mut self, l: usize, name: &[u8]) {
        match self.tracked.iter_mut().find(|tracked| tracked.name == name) {
            Some(tracked) if tracked.links.contains(&l) => {}
            Some(tracked) => tracked.links.push(l),
            None => self.tracked.push(Tracked { name: name.into(), links: vec![l] }),
        }
    }
}

impl World {
    /// Schedules a pipeline from link `l` after the earlier ones of its node.
    pub fn enqueue(&mut self, l: usize, bytes: Vec<u8>) {
        let mut rest = bytes.as_slice();
        let commands = std::iter::from_fn(|| RawCommand::next(&mut rest));
        let scripts = commands.filter(|words| words[0].starts_with(b"EVAL")).count() as u64;
        let node = &mut self.nodes[self.links[l].node];
        node.busy_until = node.busy_until.max(self.now) + scripts * self.plan.script_time;
        let at = node.busy_until;
        self.observe_backlog(at - self.now);
        self.at(at, Event::Run(l, bytes));
    }

    /// Runs a pipeline of whole commands from link `l`, and sends the replies and notifications.
    pub fn serve(&mut self, l: usize, mut bytes: &[u8]) {
        let (p, n) = (self.links[l].process, self.links[l].node);
        self.nodes[n].server.pubsub.is_denied =
            self.plan.nodes[n] == Service::NoChannels || !self.plan.processes[p].has_channels;
        self.invalidate_expired(n);
        while let Some(words) = RawCommand::next(&mut bytes) {
            self.observe_command(p, &words);
            self.run_command(l, &words);
        }
        self.flush(n);
    }

    /// Notifies the clients that track an expired key. Redis looks for those ten times a second.
    pub fn expire_keys(&mut self, n: usize) {
        self.invalidate_expired(n);
        self.flush(n);
    }

    fn run_command(&mut self, l: usize, words: &[&[u8]]) {
        let (now, n, command) = (self.time(), self.links[l].node, Command::parse(words));
        let (node, link) = (&mut self.nodes[n], &mut self.links[l]);
        let label = self.processes[link.process].label;
        assert!(labels::is_carried(&command, words, label), "{command:?} has the wrong label");
        if link.tracking.tracks_next_command() {
            keys_of(words).iter().for_each(|key| node.track(l, key));
        }
        let is_resp2 = self.plan.nodes[n] == Service::Resp2;
        let reply = match &command {
            Command::Hello if is_resp2 => b"-ERR unknown command `HELLO`\r\n".into(),
            Command::Subscribe { channel } => node.server.pubsub.subscribe(l, channel),
            Command::Time if self.plan.answers_time => node.server.memory.execute(now, words),
            Command::Track(track) => link.tracking.apply(*track).into(),
            _ => node.server.execute(now, words),
        };
        let reply = if is_resp2 && reply == b"_\r\n" { b"$-1\r\n".into() } else { reply };
        self.trace(|| format!("  p{} to n{n}: {}", self.links[l].process, shown(words, &reply)));
        if matches!(command, Command::Watch { .. }) {
            self.observe_watch(&reply);
        }
        self.output(l, &reply);
        for (receiver, push) in self.nodes[n].server.pubsub.take_pushes() {
            self.trace(|| format!("    to p{}: {}", self.links[receiver].process, text(&push)));
            self.observe_notice(&command, self.links[receiver].process);
            self.output(receiver, &push);
        }
        for name in std::mem::take(&mut self.nodes[n].server.written) {
            for receiver in self.invalidate(n, &name) {
                self.observe_notice(&command, receiver);
            }
        }
    }

    fn invalidate_expired(&mut self, n: usize) {
        let now = self.time();
        let expired = self.nodes[n].server.keys.extract_if(.., |_, (_, until)| *until < now);
        for (name, _) in expired.collect::<Vec<_>>() {
            self.invalidate(n, &name);
        }
    }

    /// Removes `name` from the tracking table of node `n`, and notifies its clients. Returns the
    /// processes of those clients.
    fn invalidate(&mut self, n: usize, name: &[u8]) -> Vec<usize> {
        let tracked = self.nodes[n].tracked.extract_if(.., |tracked| tracked.name == name).next();
        let notify = |l: usize| {
            let p = self.links[l].process;
            self.trace(|| format!("    to p{p}: n{n} invalidates {}", text(name)));
            self.output(l, &invalidation(name));
            p
        };
        tracked.map_or_default(|tracked| tracked.links).into_iter().map(notify).collect()
    }

    fn output(&mut self, l: usize, bytes: &[u8]) {
        let link = &mut self.links[l];
        if link.output.is_empty() {
            self.nodes[link.node].pending.push(l);
        }
        link.output.extend_from_slice(bytes);
    }

    fn flush(&mut self, n: usize) {
        while let Some(l) = self.nodes[n].pending.pop() {
            let bytes = std::mem::take(&mut self.links[l].output);
            self.send(l, Event::ToProcess(l, bytes));
        }
    }
}

/// Returns the keys that a command reads. Clients ask for no other command to be tracked.
fn keys_of<'a>(words: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    match words {
        [b"MGET", keys @ ..] => keys,
        [b"GET" | b"GETRANGE" | b"PTTL", ..] => &words[1..2],
        _ => panic!("{} is tracked", words[0].escape_ascii()),
    }
}

/// Formats a command and its reply for the trace, with each script replaced by its name.
fn shown(words: &[&[u8]], reply: &[u8]) -> String {
    let word = |word: &&[u8]| {
        let is_it =
            |script: &Script| script.source().as_bytes() == *word || script.digest() == *word;
        Script::ALL.into_iter().find(is_it).map_or_else(|| text(word), |it| format!("{it:?}"))
    };
    format!("{} => {}", words.iter().map(word).collect::<Vec<_>>().join(" "), text(reply))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).split_whitespace().collect::<Vec<_>>().join(" ")
}
