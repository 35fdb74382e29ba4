//! The events that no tracked client causes: the passing of time, faults and other clients.

use crate::queue_model::{
    config::{Flaw, Model, Others, Restart, Style},
    state::{Command, Entry, Key, NODES, Notice, Phase, Server, State, Status},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Event {
    Tick,
    /// The connection breaks and is replaced. Its commands may still run, but its notices are lost.
    Disconnect {
        client: usize,
        node: usize,
    },
    /// An offer goes stale before the next tick.
    Stale {
        client: usize,
        node: usize,
    },
    /// The node drops an entry, because a call lapsed or a push reached nobody.
    Drop {
        client: usize,
        node: usize,
    },
    LoseKey {
        node: usize,
    },
    Restart {
        node: usize,
    },
    OtherTakes {
        node: usize,
    },
    OtherReleases {
        node: usize,
    },
    OtherServes {
        node: usize,
    },
}

impl Model {
    /// Calls `add` for each event that can happen in `state`.
    pub fn events(&self, state: &State, mut add: impl FnMut(Event)) {
        let mut add_if = |is_possible: bool, event| {
            if is_possible {
                add(event);
            }
        };
        let (faults, is_arbitrary) = (state.faults, self.others == Others::Arbitrary);
        add_if(self.ticks, Event::Tick);
        for node in 0..NODES {
            let server = &state.nodes[node].server;
            let links = &state.nodes[node].links[..self.clients.len()];
            if !links.iter().any(|link| link.is_reachable) {
                continue;
            }
            for (client, link) in links.iter().enumerate() {
                let can_break = faults.disconnects > 0
                    && self.clients[client].is_slow
                    && state.clients[client].phase != Phase::Idle
                    && link.is_reachable
                    && link.lost.len == 0;
                add_if(can_break, Event::Disconnect { client, node });
                if let (Some(entry), 1..) = (server.queue[client], faults.lapses) {
                    let is_fresh = entry.offer.is_some_and(|offer| offer.fresh > 0);
                    add_if(is_fresh, Event::Stale { client, node });
                    add_if(server.front() == Some(client), Event::Drop { client, node });
                }
            }
            add_if(faults.key_losses > 0 && !server.is_vacant(), Event::LoseKey { node });
            add_if(faults.can_restart, Event::Restart { node });
            add_if(is_arbitrary && server.key == Key::Free, Event::OtherTakes { node });
            add_if(server.key == Key::Foreign, Event::OtherReleases { node });
            let is_served = is_arbitrary || server.quarantine > 0;
            add_if(is_served && server.front().is_some(), Event::OtherServes { node });
        }
    }

    pub fn happen(&self, state: &mut State, event: Event) {
        match event {
            Event::Tick => tick(state),
            Event::Disconnect { client, node } => {
                state.faults.disconnects -= 1;
                self.disconnect(state, client, node);
            }
            Event::Stale { client, node } => {
                state.faults.lapses -= 1;
                let entry = state.nodes[node].server.queue[client].as_mut().unwrap();
                entry.offer.as_mut().unwrap().fresh = 0;
            }
            Event::Drop { client, node } => {
                state.faults.lapses -= 1;
                let entry = state.nodes[node].server.queue[client].take().unwrap();
                state.nodes[node].push_once(client, Notice::Changed);
                if entry.is_called {
                    // After a lapse, the waiters behind the next one must respond too.
                    state.nodes[node].wake(1);
                }
                self.serve(state, node, None);
            }
            Event::LoseKey { node } => {
                state.faults.key_losses -= 1;
                state.nodes[node].delete_key();
            }
            Event::Restart { node } => self.restart(state, node),
            Event::OtherTakes { node } => state.nodes[node].server.key = Key::Foreign,
            Event::OtherReleases { node } => {
                state.nodes[node].delete_key();
                if self.others == Others::ReleaseOnce {
                    self.serve(state, node, None);
                }
            }
            Event::OtherServes { node } => _ = self.serve(state, node, None),
        }
    }

    fn disconnect(&self, state: &mut State, c: usize, n: usize) {
        let link = &mut state.nodes[n].links[c];
        link.lost = std::mem::take(&mut link.commands);
        link.notices.len = 0;
        // Only releases are sent again, and they then serve the queue. A `join` or `leave` follows
        // to remove the token's offer.
        let phase = state.clients[c].phase;
        let has_next = self.clients[c].style == Style::Offers
            && !state.clients[c].is_holder()
            && !self.has(Flaw::ResendReleaseAlone);
        for (command, _) in link.lost.items() {
            if let Command::Release { token, .. } = *command {
                let release = Command::Release { token, serves: self.clients[c].serves() };
                link.commands.push((release, has_next && !self.splits_writes));
            }
        }
        if has_next && link.commands.len > 0 {
            let next = if phase == Phase::Done { Command::Leave } else { Command::Join };
            link.commands.push((next, false));
        }
        link.view.is_turn = false;
        link.view.status = match link.view.status {
            Status::Sent(_) if self.has(Flaw::OfferAgainAfterReconnect) => Status::Sent(0),
            Status::Sent(_) | Status::Repairing => Status::Disconnected,
            status => status,
        };
        if self.checks_progress {
            link.lost.len = 0;
        }
        let client = &mut state.clients[c];
        client.is_woken = client.is_waiting() && self.checks_progress;
        client.must_yield |=
            client.phase == Phase::Offering && link.view.status == Status::Disconnected;
    }

    fn restart(&self, state: &mut State, n: usize) {
        state.faults.can_restart = false;
        let old = state.nodes[n].server;
        // The counter continues from the clock, which `tests/offline/fencing_model` checks.
        let mut server = Server { counter: old.counter, quarantine: self.ttl, ..Server::default() };
        if self.restart != Some(Restart::Empty) {
            server.queue = old.queue;
        }
        if let Some((c, entry)) = old.granted_entry {
            server.queue[usize::from(c)] = Some(entry);
        }
        state.nodes[n].server = server;
        for node in &mut state.nodes {
            node.server.granted_entry = None;
        }
        for c in 0..self.clients.len() {
            self.disconnect(state, c, n);
            state.nodes[n].links[c].lost.len = 0;
        }
    }
}

/// Advances all clocks by one tick. Each key expires at the earliest moment that its TTL allows.
fn tick(state: &mut State) {
    let lower = |ticks: &mut u8| *ticks = ticks.saturating_sub(1);
    let age = |entry: &mut Entry| entry.offer.iter_mut().for_each(|offer| lower(&mut offer.fresh));
    for node in &mut state.nodes {
        lower(&mut node.server.quarantine);
        node.server.queue.iter_mut().flatten().for_each(age);
        node.server.granted_entry.iter_mut().for_each(|(_, entry)| age(entry));
        match &mut node.server.key {
            Key::Held { ticks: 1, .. } => node.delete_key(),
            Key::Held { ticks, .. } => lower(ticks),
            _ => {}
        }
    }
    for client in &mut state.clients {
        client.round_validity.iter_mut().for_each(lower);
        lower(&mut client.validity);
        lower(&mut client.extended_validity);
    }
}
