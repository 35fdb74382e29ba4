//! Which master has which slots, as the servers say: asked for again where a reply shows that it is old, and before it is.

use std::{ops::RangeInclusive, time::Duration};

use super::{
    Cluster, Stage, Wish,
    commands::Place,
    id_of,
    ids::{ServerId, Word},
    server::Server,
};
use crate::{
    error::NodeError,
    redlock::{util::hash_slot::SLOTS, wire::cluster::map::Shard},
    types::time::Time,
};

// Asking.
impl Cluster {
    /// What is known is old. It is asked for at once, unless it was a moment ago.
    pub(super) fn want_map(&mut self, now: Time) {
        self.wants_map = true;
        self.is_restless = true;
        self.look_again(now);
    }

    /// Requests the map, if it is wanted, from three servers: one may be silent, and another
    /// cannot vouch for itself.
    pub(super) fn look_again(&mut self, now: Time) {
        if !self.wants_map || now.since(self.asked_at) < MAP_PAUSE {
            return;
        }
        let ready: Vec<_> =
            self.servers().filter(|id| self.servers[id.index()].may_be_asked()).collect();
        // Another one each time.
        let turn = usize::try_from(now.as_nanos() >> 10).unwrap_or(0) % ready.len().max(1);
        for id in ready.iter().cycle().skip(turn).take(ready.len().min(3)) {
            self.ask_map(now, *id);
        }
    }

    pub(super) fn ask_map(&mut self, now: Time, id: ServerId) {
        self.servers[id.index()].request_map(now);
        (self.wants_map, self.asked_at) = (false, now);
        self.is_restless = true;
    }

    /// Has a server that was just greeted say what it knows, while there are masters that nobody has named but themselves.
    pub(super) fn ask_newcomer(&mut self, now: Time, id: ServerId) {
        let owing = self.servers.iter().filter(|server| server.owes_map_since().is_some()).count();
        let is_unnamed = |server: &Server| server.is_master() && server.named_at.is_none();
        if owing < 2 && (self.map_at < self.begun_at || self.servers.iter().any(is_unnamed)) {
            self.ask_map(now, id);
        }
    }

    /// When to ask again, if that is wanted, and anybody may be asked who does not owe an answer.
    pub(super) fn next_question(&self) -> Option<Time> {
        let is_due = self.wants_map && self.servers.iter().any(Server::may_be_asked);
        is_due.then(|| self.asked_at.after(MAP_PAUSE))
    }
}

// Heeding.
impl Cluster {
    /// Takes in what a server says of all of them.
    pub(super) fn heed_map(
        &mut self,
        now: Time,
        word: Word,
        shards: Result<Vec<Shard>, NodeError>,
    ) -> Result<(), NodeError> {
        self.is_restless = true;
        // A replaced master that is cut off would keep claiming its slots.
        let sender = &self.servers[word.by.index()];
        if self.is_open() && !sender.is_master() && sender.named_at.is_none() {
            return Ok(());
        }
        let shards = match shards {
            Ok(shards) if !shards.is_empty() => shards,
            // Those that there are may do meanwhile.
            _ if self.is_open() => {
                self.wants_map = true;
                return Ok(());
            }
            Ok(_) => return Err(NodeError::Server("CLUSTERDOWN no master has any slot".into())),
            Err(error) => return Err(error),
        };
        self.map_at = now;
        self.give_slots(now, word, &shards);
        if let Stage::Looking { .. } = self.stage {
            let until = Some(now.after(self.settings.connect_timeout / 2));
            self.stage = Stage::Gathering { until };
            self.candidates.clear();
        }
        self.close_unused(now);
        self.start_survey(now, word.by);
        self.servers().for_each(|id| self.reconcile_record(now, id));
        if self.is_open() {
            self.send_waiting(now);
        }
        Ok(())
    }

    fn give_slots(&mut self, now: Time, word: Word, shards: &[Shard]) {
        let ids: Vec<_> = shards.iter().map(|shard| self.server_at(now, &shard.master)).collect();
        for (shard, id) in shards.iter().zip(&ids) {
            if !self.servers[id.index()].is_master() {
                let mut before = shard.slots.iter().filter_map(|slots| self.owner(*slots.start()));
                let is_replacement = before.any(|owner| !ids.contains(&owner));
                self.servers[id.index()].history.is_replacement = is_replacement;
            }
        }
        self.owners.clear();
        self.owners.resize(SLOTS.into(), ServerId::NONE);
        for (shard, id) in shards.iter().zip(&ids) {
            self.set_slots(*id, &shard.slots);
            for slots in &shard.slots {
                self.owners[usize::from(*slots.start())..=usize::from(*slots.end())].fill(*id);
            }
        }
        self.servers().filter(|id| !ids.contains(id)).for_each(|id| self.set_slots(id, &[]));
        // A replica is no witness, because it may be cut off together with its master.
        if ids.contains(&word.by) {
            // Nobody can take the place of a master that is alone.
            let by = if ids.len() == 1 { ServerId::NONE } else { word.by };
            ids.iter().for_each(|id| self.named(*id, Word { by, ..word }));
        }
        self.note_astray();
    }

    fn set_slots(&mut self, id: ServerId, slots: &[RangeInclusive<u16>]) {
        let server = &mut self.servers[id.index()];
        if server.slots == slots {
            return;
        }
        server.slots = slots.into();
        server.probe.set_slots(slots, self.settings.greeting.marker.as_deref());
        if slots.is_empty() {
            (server.is_greeted, server.named_at) = (false, None);
            server.history.forget_record();
        }
    }

    /// Somebody says that it is a master.
    pub(super) fn named(&mut self, id: ServerId, word: Word) {
        if id != word.by {
            let server = &mut self.servers[id.index()];
            server.named_at = server.named_at.max(Some(word.asked_at));
        }
    }

    /// Closes the connections to servers that are not masters and are no longer needed.
    fn close_unused(&mut self, now: Time) {
        for index in 0..self.servers.len() {
            let server = &mut self.servers[index];
            let (is_ready, is_idle) = (server.is_ready(), server.is_idle());
            // One that is being connected to is there for a command, unless it was to say what is known by now.
            let is_over = is_ready && is_idle || !is_ready && self.stage != Stage::Open;
            let is_unused = !server.is_master() && !self.commands.involves(id_of(index));
            if is_unused && !server.is_away() && is_over {
                server.reset(now);
                self.wishes.push_back(Wish::Close(id_of(index)));
            }
        }
    }

    /// A master says that this one has the slot.
    pub(super) fn moved(&mut self, now: Time, slot: u16, to: ServerId) {
        if let Some(owner) = self.owners.get_mut(usize::from(slot)) {
            *owner = to;
        }
        if !self.servers[to.index()].is_master() {
            self.want_map(now);
        }
        self.note_astray();
    }

    /// Commands that are with a master which has their slot no more will be sent on: later ones wait for them.
    fn note_astray(&mut self) {
        for number in self.commands.numbers() {
            let Some(command) = self.commands.find(number) else {
                continue;
            };
            if let Place::Sent(route) = command.place {
                if self.owner(route.slot) != Some(route.server()) {
                    self.commands.set_astray(number, true);
                }
            }
        }
    }

    /// Who has a slot, as far as is known.
    pub(super) fn owner(&self, slot: u16) -> Option<ServerId> {
        self.owners.get(usize::from(slot)).copied().filter(|owner| *owner != ServerId::NONE)
    }
}

/// Between two questions: long beside a server's time for a map, and short beside a failover.
const MAP_PAUSE: Duration = Duration::from_millis(100);
