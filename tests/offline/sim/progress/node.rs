//! A simulated node: the model server, with key tracking, ACL users and a memory limit.

use quorlock::internal::{script::Script, time::Time};

use super::{
    plan::{SECOND, Service, index_of},
    world::{Event, World},
};
use crate::sim::{
    model::{
        command::{Command, RawCommand},
        invalidation,
        queue::waiters::Queue,
        server::Server,
    },
    node::labels::Labels,
};

pub struct Node {
    pub server: Server,
    labels: Labels,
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
    role: Role,
    pub links: Vec<usize>,
    /// The value and expiry of the key when it was first tracked.
    state: Option<(Value, Time)>,
}

/// The purpose of a key, which determines where the model stores it.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Role {
    Lock,
    Queue,
}

#[derive(PartialEq)]
enum Value {
    Text(Vec<u8>),
    Queue(Queue),
}

impl Node {
    pub fn new(n: usize) -> Self {
        Self {
            server: Server::new(n),
            labels: Labels::default(),
            tracked: Vec::new(),
            pending: Vec::new(),
            busy_until: 0,
        }
    }

    fn state(&self, now: Time, name: &[u8], role: Role) -> Option<(Value, Time)> {
        let Server { keys, queues, .. } = &self.server;
        let state = match role {
            Role::Lock => keys.get(name).map(|(value, end)| (Value::Text(value.clone()), *end)),
            Role::Queue => queues.get(name).map(|(queue, end)| (Value::Queue(queue.clone()), *end)),
        };
        state.filter(|(_, end)| now <= *end)
    }

    fn track(&mut self, now: Time, l: usize, name: &[u8], role: Role) {
        match self.tracked.iter_mut().find(|tracked| tracked.name == name) {
            Some(tracked) if tracked.links.contains(&l) => {}
            Some(tracked) => tracked.links.push(l),
            None => {
                let state = self.state(now, name, role);
                self.tracked.push(Tracked { name: name.into(), role, links: vec![l], state });
            }
        }
    }

    /// Runs a command that accesses `keys`. A full server fails it if it would take a lock.
    fn execute(&mut self, now: Time, command: &Command, keys: &[&[u8]]) -> Vec<u8> {
        use Script::{Acquire, AcquireShared, Permit, Repair, RepairListed};
        if let Some(reply) = self.labels.read(&self.server, now, command) {
            return reply;
        }
        let takes_lock = match command {
            Command::ScriptCall(call) => {
                matches!(call.script, Acquire | AcquireShared | Permit | Repair | RepairListed)
            }
            Command::CreateQueue { .. } if self.server.is_full => return OOM.into(),
            _ => command.sets_the_key(),
        };
        if !(self.server.is_full && takes_lock) {
            return self.server.execute(now, command);
        }
        // A script fails only when it writes, but `SET` fails even if the key exists.
        let before = self.server.keys.clone();
        let reply = self.server.execute(now, command);
        let has_written = keys.iter().any(|key| before.get(*key) != self.server.keys.get(*key));
        self.server.keys = before;
        if has_written || matches!(command, Command::Set { .. }) { OOM.into() } else { reply }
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
        let (node, link, keys) = (&mut self.nodes[n], &mut self.links[l], keys_of(words));
        let label = self.processes[link.process].label;
        assert!(node.labels.record(&command, words, label), "{command:?} has the wrong label");
        let is_tracked = link.tracking.tracks_next_command() && words[0] != b"SET";
        let is_queue_call = matches!(command, Command::Queue(_));
        // A script reads its keys before it writes them.
        for (index, key) in keys.iter().enumerate().filter(|_| is_tracked) {
            match (is_queue_call, index) {
                (true, 1) => node.track(now, l, key, Role::Queue),
                (true, _) => {}
                (false, _) if index_of(key).is_some() => node.track(now, l, key, Role::Lock),
                (false, _) => node.track(now, l, key, Role::Queue),
            }
        }
        let is_resp2 = self.plan.nodes[n] == Service::Resp2;
        let reply = match &command {
            Command::Hello if is_resp2 => b"-ERR unknown command `HELLO`\r\n".into(),
            Command::Subscribe { channel } => node.server.pubsub.subscribe(l, channel),
            Command::Time if self.plan.answers_time => time_reply(now),
            Command::Track(track) => link.tracking.apply(*track).into(),
            _ => node.execute(now, &command, keys),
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
        // A script can also change the queues of other slots.
        let server = &mut self.nodes[n].server;
        let mut touched = std::mem::take(&mut server.untracked);
        touched.extend(server.touched.take());
        let notified = self.invalidate(n, |node, tracked| {
            touched.contains(&tracked.name)
                || !keys.is_empty() && node.state(now, &tracked.name, tracked.role) != tracked.state
        });
        for receiver in notified {
            self.observe_notice(&command, receiver);
        }
        // The queue script reads the lock's TTL last.
        if is_tracked && is_queue_call {
            self.nodes[n].track(now, l, keys[0], Role::Lock);
        }
    }

    fn invalidate_expired(&mut self, n: usize) {
        let now = self.time();
        self.invalidate(n, |_, it| it.state.as_ref().is_some_and(|(_, end)| *end < now));
    }

    /// Removes the changed keys from the tracking table of node `n`, and notifies their clients.
    /// Returns the processes of those clients.
    fn invalidate(&mut self, n: usize, is_changed: impl Fn(&Node, &Tracked) -> bool) -> Vec<usize> {
        let mut notified = Vec::new();
        for index in (0..self.nodes[n].tracked.len()).rev() {
            if !is_changed(&self.nodes[n], &self.nodes[n].tracked[index]) {
                continue;
            }
            let Tracked { name, links, .. } = self.nodes[n].tracked.swap_remove(index);
            for l in links {
                let p = self.links[l].process;
                self.trace(|| format!("    to p{p}: n{n} invalidates {}", text(&name)));
                self.output(l, &invalidation(&name));
                notified.push(p);
            }
        }
        notified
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

/// Returns the reply to `TIME`.
fn time_reply(now: Time) -> Vec<u8> {
    let seconds = (now.as_nanos() / SECOND).to_string();
    let micros = (now.as_nanos() % SECOND / 1000).to_string();
    format!("*2\r\n${}\r\n{seconds}\r\n${}\r\n{micros}\r\n", seconds.len(), micros.len()).into()
}

/// Returns the keys that a command names.
fn keys_of<'a>(words: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    match words {
        [b"EVAL" | b"EVALSHA", _, count, rest @ ..] => {
            &rest[..crate::sim::model::command::number(count) as usize]
        }
        [b"MGET", keys @ ..] => keys,
        [b"SET" | b"GET" | b"PTTL" | b"DELEX" | b"DELIFEQ", ..] => &words[1..2],
        _ => &[],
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

const OOM: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";
