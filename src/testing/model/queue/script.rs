//! The steps of `lua/queue.lua`. Methods have the names of the script's functions.

use std::time::Duration;

use super::{
    Operation, QueueCall, Waiter,
    waiters::{Entry, Mode, Offer, Queue},
};
use crate::{
    redlock::wire::queue::{CHANNEL_PREFIX, Ticket},
    testing::model::{
        bulk,
        list::{List, millis},
        server::{RUN, Server},
        signed,
    },
    types::{Time, Token},
};

impl QueueCall {
    /// Runs the script on `server` and returns the encoded reply. The published notices wait in
    /// `server.pubsub`.
    ///
    /// A value under the queue's key in `server.keys` counts as another application's.
    pub fn run(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let reply = |notice: &str| bulk(&format!("{} {notice}", now.as_nanos() / 1000));
        let without_queue = |server: &Server| {
            let is_wanted = self.has_marker && server.contention_markers.contains(&self.key);
            reply(if is_wanted { "wanted" } else { "left" })
        };
        if self.operation == Operation::Time {
            return without_queue(server);
        }
        let is_leaving = self.waiter().is_none() && self.ticket != Ticket::NONE;
        if is_leaving && server.live(now, &self.key).is_none() {
            server.touched = Some(self.key.clone());
        }
        if server.live(now, &self.queue).is_some() {
            return b"-QUEUE the key of the wait queue holds another value\r\n".into();
        }
        if server.is_full && self.waiter().is_some() {
            return b"-OOM command not allowed when used memory > 'maxmemory'.\r\n".into();
        }
        let stored = server.queues.remove(&self.queue).filter(|(_, until)| now <= *until);
        if stored.is_none() && self.waiter().is_none() {
            server.touched_queue = is_leaving.then(|| self.queue.clone());
            return without_queue(server);
        }
        let (mut queue, until) = stored.unwrap_or_else(|| (Queue::default(), now));
        if self.waiter().is_none() {
            queue.entries.retain(|entry| entry.ticket != self.ticket);
        }
        queue.tail.retain(|entry| entry.ticket != self.ticket);
        queue.balance();
        let is_full = queue.locate(self.ticket).is_err()
            && (queue.is_longer(queue.entries.len(), QUEUE_BYTES_MAX)
                || queue.tail.len() >= TAIL_LEN_MAX);

        let mut run = Run::new(self, now, server, queue);
        if let Some(waiter) = self.waiter().filter(|_| !is_full) {
            run.update_entry(waiter);
        }
        run.open_gap();
        run.serve_front();
        run.admit_passed_over();
        let is_asking =
            !run.called.is_empty() && run.queue.entries.first().is_some_and(|it| it.due > 0);
        let is_stalled = !run.is_held && (run.lapsed > 0 || is_asking);
        let position = if is_stalled { 0 } else { run.own_position(is_full) };
        if run.has_called {
            run.notify_backups();
        }
        if is_stalled {
            run.ask_to_respond();
        }
        run.reserve();
        run.mark();
        let notice = match self.waiter() {
            None => "left".into(),
            Some(_) => run.own_notice.take().unwrap_or_else(|| run.place(position, false, true)),
        };
        run.send_notices();
        run.store(until);
        reply(&notice)
    }
}

/// The state of one run of the script.
#[allow(clippy::struct_excessive_bools)] // the script's variables
struct Run<'a> {
    call: &'a QueueCall,
    server: &'a mut Server,
    time: Time,
    /// `time` in milliseconds.
    now: u64,
    /// The queue. The entries that have been visited are in `called` and `first` instead.
    queue: Queue,
    marker: Marker,
    /// The value of the lock's key before the call.
    value: Option<Vec<u8>>,
    /// The first line of the holder list, if the lock's key stores one.
    heading: Option<&'static str>,
    /// The holder list. Its `own` entry is the queue's reservation.
    list: List,
    is_held: bool,
    is_listed: bool,
    is_managed: bool,
    is_gap: bool,
    own_mode: Option<Mode>,
    own_offer: Option<Offer>,
    is_notified: bool,
    is_offer_stored: bool,
    own_notice: Option<String>,
    /// The notices for other waiters, which are published after all probes.
    notices: Vec<(Ticket, Vec<u8>)>,
    /// The waiters whose turn it is.
    called: Vec<Entry>,
    /// The first waiter that must go on waiting.
    first: Option<Entry>,
    has_granted: bool,
    has_called: bool,
    /// The number of waiters that were dropped because they did not respond in time.
    lapsed: usize,
    is_changed: bool,
}

/// The contention marker before the call.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Marker {
    /// The call's keys do not include the marker.
    Unknown,
    Absent,
    /// A waiter that does not know the queue has set it.
    Waiter,
    /// The queue has set it.
    Queue,
}

impl<'a> Run<'a> {
    fn new(call: &'a QueueCall, time: Time, server: &'a mut Server, queue: Queue) -> Self {
        let marker = match server.queue_markers.get(&call.key) {
            _ if !call.has_marker => Marker::Unknown,
            Some(until) if time <= *until => Marker::Queue,
            _ if server.contention_markers.contains(&call.key) => Marker::Waiter,
            _ => Marker::Absent,
        };
        let (value, until) = server.live(time, &call.key).cloned().unzip();
        let heading = [SHARED, PERMITS].into_iter().find(|heading| {
            let rest = value.as_ref().and_then(|value| value.strip_prefix(heading.as_bytes()));
            rest.is_some_and(|rest| rest.starts_with(b"\n"))
        });
        let listed = value.as_deref().zip(until).filter(|_| heading.is_some());
        let list = listed.map(|entry| List::read(time, entry, RESERVATION)).unwrap_or_default();
        let mut run = Self {
            call,
            server,
            time,
            now: millis(time),
            queue,
            marker,
            is_held: value.is_some() && heading.is_none(),
            is_listed: !list.others().is_empty(),
            value,
            heading,
            list,
            is_managed: false,
            is_gap: false,
            own_mode: None,
            own_offer: None,
            is_notified: false,
            is_offer_stored: false,
            own_notice: None,
            notices: Vec::new(),
            called: Vec::new(),
            first: None,
            has_granted: false,
            has_called: false,
            lapsed: 0,
            is_changed: call.operation == Operation::Leave,
        };
        run.is_managed =
            run.queue.admitted.is_some_and(|(_, token)| run.is_listed || run.is_held_by(token));
        run
    }

    /// Returns `true` if the lock's key stored `token` before the call.
    fn is_held_by(&self, token: Token) -> bool {
        self.value.as_ref().is_some_and(|value| value.starts_with(token.as_bytes()))
    }

    /// Adds or refreshes the caller's entry, unless the caller already has the lock.
    fn update_entry(&mut self, waiter: &Waiter) {
        if waiter.token.is_some_and(|token| self.is_held_by(token)) {
            return;
        }
        let ticket = self.call.ticket;
        let (index, old) = match self.queue.locate(ticket) {
            Ok(index) => (index, Some(self.queue.entries.remove(index))),
            Err(index) => (index, None),
        };
        let stored_token = old.as_ref().and_then(|old| old.offer).map(|offer| offer.token);
        self.own_mode = Some(waiter.mode);
        self.own_offer = waiter.offer.filter(|_| waiter.is_new || stored_token == waiter.token);
        let is_subscribed = waiter.wants_pushes
            && (old.is_some_and(|old| old.is_subscribed)
                || self.is_connected(ticket) == Some(true));
        self.is_notified =
            is_subscribed && self.queue.entries[..index].iter().all(|it| it.is_subscribed);
        self.is_offer_stored = self.own_offer.is_some()
            && is_subscribed
            && !self.queue.is_longer(index, OFFER_BYTES_MAX - 1);
        let entry = Entry {
            ticket,
            mode: waiter.mode,
            is_subscribed,
            is_called: false,
            is_movable: true,
            seen: self.now,
            due: 0,
            offer: self.own_offer.filter(|_| self.is_offer_stored),
            label: waiter.label.clone(),
        };
        self.queue.entries.insert(index, entry);
        self.queue.balance();
        self.is_offer_stored &= self.queue.locate(ticket).is_ok();
        let younger = self.queue.admitted.filter(|(admitted, _)| ticket < *admitted);
        if let Some((admitted, token)) = younger.filter(|_| self.is_held && self.is_managed) {
            self.notify(admitted, &format!("yield {}", token.as_str()));
        }
    }

    /// Leaves a free lock alone for a moment if a client that does not know the queue waits for it.
    fn open_gap(&mut self) {
        let is_free = !self.is_held && !self.is_listed;
        let is_due = self.queue.gap == 0 && !self.queue.entries.is_empty();
        if self.marker == Marker::Waiter && is_due && is_free {
            self.server.contention_markers.remove(&self.call.key);
            self.server.write(&self.call.key, None);
            self.queue.gap = self.now + GAP;
            self.list.own = None;
        } else if self.is_held && self.queue.gap > 0 {
            self.queue.gap = 1;
        }
        self.is_gap = self.now < self.queue.gap;
    }

    /// Visits entries from the front, up to and including the first that must go on waiting.
    fn serve_front(&mut self) {
        let mut silent_before = 0;
        while !self.queue.entries.is_empty() {
            let mut entry = self.queue.entries.remove(0);
            let is_own = entry.ticket == self.call.ticket;
            if !entry.is_subscribed && entry.seen < silent_before {
                self.is_changed = true;
            } else if entry.due > 0 && entry.due < self.now {
                (self.is_changed, self.lapsed) = (true, self.lapsed + 1);
                let period = if entry.is_called { CALL } else { BLOCK };
                silent_before = silent_before.max(entry.due.saturating_sub(period));
                if entry.is_subscribed {
                    self.notify(entry.ticket, REJOIN);
                }
            } else if !self.has_room_for(entry.mode) {
                if self.inform(&mut entry, is_own) {
                    self.first = Some(entry);
                    break;
                }
                self.is_changed = true;
            } else {
                self.is_changed |= !(is_own || entry.is_called);
                if self.serve(&mut entry, is_own) {
                    self.called.push(entry);
                    if is_own {
                        self.own_notice = Some(self.place(0, true, true));
                    }
                }
                self.is_changed |= self.has_granted;
            }
            if !self.queue.tail.is_empty() {
                self.queue.balance();
            }
        }
    }

    /// Lets the caller join the holders if it or a later waiter was the last to be admitted.
    fn admit_passed_over(&mut self) {
        let is_later = |(ticket, _): (Ticket, _)| self.call.ticket <= ticket && !ticket.is_of_try();
        let is_passed_over = self.is_listed && self.queue.admitted.is_some_and(is_later);
        let fits = self.own_mode.is_some_and(|mode| self.has_room_for(mode));
        if is_passed_over && fits {
            self.own_notice = Some(self.place(0, true, true));
        }
    }

    fn has_room_for(&self, mode: Mode) -> bool {
        let kind = mode.kind;
        let is_blocked = self.called.first().is_some_and(|it| kind == 'x' || kind != it.mode.kind);
        if self.is_held || self.is_gap || is_blocked {
            return false;
        } else if kind == 'x' {
            return !self.is_listed;
        }
        let taken = u64::try_from(self.list.holders() + self.called.len());
        (self.heading == Some(heading_of(mode)) || !self.is_listed)
            && taken.is_ok_and(|taken| taken < mode.limit)
    }

    /// Serves a waiter whose turn it is. Returns `true` if it stays in the queue.
    fn serve(&mut self, entry: &mut Entry, is_own: bool) -> bool {
        if !is_own && entry.is_called {
            if entry.seen == UNTOLD && self.is_connected(entry.ticket) == Some(true) {
                (entry.seen, entry.offer) = (self.now, None);
                self.notify(entry.ticket, &self.place(0, true, false));
            }
            return true;
        }
        let is_reachable = match is_own {
            true => Some(true),
            false if entry.is_subscribed => self.is_connected(entry.ticket),
            false => None,
        };
        if is_reachable == Some(false) {
            return false;
        }
        let offer = if is_own { self.own_offer } else { entry.offer };
        let offer = offer.filter(|_| is_reachable.is_some() && entry.mode.kind == 'x');
        let grant = offer.and_then(|offer| self.grant(entry, offer));
        self.has_granted |= grant.is_some();
        if is_own && grant.is_some() {
            self.own_notice.clone_from(&grant);
        } else if is_reachable.is_some() && !is_own {
            let notice = grant.clone().unwrap_or_else(|| self.place(0, true, false));
            self.notify(entry.ticket, &notice);
        } else if !is_own && entry.is_subscribed {
            entry.seen = UNTOLD;
        }
        if grant.is_none() {
            (entry.is_called, entry.due, self.queue.gap) = (true, self.now + CALL, 0);
            entry.is_movable = false;
            self.has_called |= !is_own;
        }
        grant.is_none()
    }

    /// Writes the offered token to the lock. Returns the notice, or `None` if the offer is stale or
    /// the fencing counter cannot be advanced.
    fn grant(&mut self, entry: &Entry, offer: Offer) -> Option<String> {
        if self.now.abs_diff(entry.seen) > offer.fresh_ms {
            return None;
        }
        let mut count = 0;
        if offer.block > 0 {
            let (name, step) = (self.call.counter.as_ref()?, signed(offer.block));
            count = self.server.counter(name).base(step, RUN, || self.server.clock).ok()? + step;
            self.server.set_counter(name, count);
        }
        self.server.hold(self.time, &self.call.key, offer.token.as_bytes(), offer.ttl_ms);
        (self.is_held, self.is_managed) = (true, true);
        (self.queue.gap, self.queue.admitted) = (0, Some((entry.ticket, offer.token)));
        Some(format!("grant {} {} {count}", offer.token.as_str(), offer.round))
    }

    /// Keeps the first waiter that must go on waiting informed. Returns `true` if it stays in the
    /// queue.
    fn inform(&mut self, entry: &mut Entry, is_own: bool) -> bool {
        let is_blocked_by_list = self.is_listed && self.called.is_empty();
        if entry.is_called || !is_blocked_by_list {
            (entry.is_called, entry.due) = (false, 0);
        }
        if is_blocked_by_list && entry.due == 0 {
            entry.due = self.now + BLOCK;
        }
        if is_own || !entry.is_subscribed || self.is_managed && !self.is_changed {
            return true;
        }
        let is_reachable = self.is_connected(entry.ticket);
        if is_reachable == Some(true) {
            self.notify(entry.ticket, &self.place(0, false, false));
        }
        is_reachable != Some(false)
    }

    /// Returns the number of waiters between the caller and the front. A caller that has found the
    /// queue full counts as last.
    fn own_position(&self, is_full: bool) -> usize {
        let Queue { entries, tail, .. } = &self.queue;
        let is_ahead = |entry: &Entry| is_full || entry.ticket < self.call.ticket;
        if !self.first.as_ref().is_some_and(is_ahead) {
            return 0;
        }
        let index = entries.partition_point(is_ahead);
        let uncounted = entries[..index].iter().skip(POSITION_MAX).map(|it| it.to_string().len());
        (index + 1).min(entries.len()).min(POSITION_MAX)
            + uncounted.sum::<usize>() / 80
            + tail.partition_point(|entry| is_full || entry.ticket <= self.call.ticket)
    }

    /// Tells the last waiter and those at doubling distances their positions.
    fn notify_backups(&mut self) {
        let len = self.queue.entries.len() + self.queue.tail.len();
        for distance in (1..=POSITION_MAX).filter(|it| it.is_power_of_two() || *it == len) {
            let entry = self.queue.entries.iter().chain(&self.queue.tail).nth(distance - 1);
            let entry = entry.filter(|entry| entry.is_subscribed);
            if let Some(ticket) = entry.map(|it| it.ticket).filter(|it| *it != self.call.ticket) {
                self.notify(ticket, &self.place(distance, false, false));
            }
        }
    }

    /// Gives twice as many waiters as have lapsed one call's time to respond.
    fn ask_to_respond(&mut self) {
        let mut entries = std::mem::take(&mut self.queue.entries);
        for entry in entries.iter_mut().take(2 * self.lapsed) {
            let is_asked =
                entry.is_subscribed && entry.due == 0 && entry.ticket != self.call.ticket;
            if is_asked && self.is_connected(entry.ticket) == Some(true) {
                entry.due = self.now + CALL;
                self.notify(entry.ticket, REJOIN);
            }
        }
        self.queue.entries = entries;
    }

    /// Returns `true` if more readers or permits fit beside the holders and all waiters, none of
    /// whom has waited long.
    fn has_spare_room(&self) -> bool {
        let taken = u64::try_from(self.list.holders() + self.called.len()).unwrap_or(u64::MAX);
        let is_young = |entry: &Entry| self.now < entry.ticket.micros / 1000 + BLOCK;
        let fits = self.called.first().is_some_and(|it| taken < it.mode.limit && is_young(it));
        fits && self.first.is_none() && self.list.holders() > 0
    }

    /// Writes, renews or lifts the reservation that keeps newcomers out.
    fn reserve(&mut self) {
        let claimed = match &self.call.operation {
            Operation::Claim(waiter) if self.own_notice.is_some() => waiter.token,
            _ => None,
        };
        if let Some(token) = claimed {
            self.queue.admitted = Some((self.call.ticket, token));
        }
        if self.is_held || self.is_gap {
            return;
        }
        let heading = self.heading.filter(|_| self.is_listed);
        let heading =
            heading.or_else(|| self.front().map(|it| heading_of(it.mode))).unwrap_or(SHARED);
        let last_due = self.called.iter().map(|entry| entry.due).max().unwrap_or(0);
        let needed = if self.is_listed { self.now + BLOCK / 2 } else { last_due };
        let ends = self.list.own.as_ref().map(|reservation| reservation.ends);
        match self.front().filter(|_| claimed.is_none() && !self.has_spare_room()) {
            Some(front) if self.has_called || ends.unwrap_or(0) < needed => {
                let rest = format!("{:013} {RESERVATION}", front.ticket.micros / 1000);
                let left = if self.is_listed { BLOCK } else { last_due - self.now };
                self.list.add(self.time, 'w', left, &rest);
            }
            None if ends.is_some() => {}
            _ => return,
        }
        self.server.write(&self.call.key, self.list.written(heading));
    }

    /// Sets the contention marker while a client that does not know the queue bypasses it.
    fn mark(&mut self) {
        let has_waited = |first: &Entry| self.now > first.ticket.micros / 1000 + GAP;
        let is_overtaken =
            self.is_held && !self.is_managed && self.first.as_ref().is_some_and(has_waited);
        if is_overtaken && self.marker == Marker::Absent {
            self.server.queue_markers.insert(self.call.key.clone(), self.time.after(MARKER_TTL));
        } else if self.marker == Marker::Queue && !is_overtaken {
            self.server.queue_markers.remove(&self.call.key);
        }
    }

    /// Stores the queue if it is still needed. `until` is its expiry before the call.
    fn store(self, until: Time) {
        let after = |millis| self.time.after(Duration::from_millis(millis));
        let until = match self.front() {
            Some(_) => until.max(after(self.call.waiter().map_or(BLOCK, |it| it.queue_ttl_ms))),
            None if self.has_granted => after(CALL),
            None => return,
        };
        let entries = self.called.into_iter().chain(self.first).chain(self.queue.entries).collect();
        let queue = Queue { entries, ..self.queue };
        self.server.queues.insert(self.call.queue.clone(), (queue, until));
    }

    fn front(&self) -> Option<&Entry> {
        self.called.first().or(self.first.as_ref())
    }

    /// Returns the notice for a waiter that has `position` others between it and the front.
    fn place(&self, position: usize, is_turn: bool, is_own: bool) -> String {
        let first_due = self.called.iter().map(|entry| entry.due).min();
        let (state, ttl) = match first_due {
            _ if is_turn => ("turn", CALL),
            _ if self.is_held => {
                let (_, until) = self.server.keys[&self.call.key];
                ("held", millis(until) - self.now)
            }
            _ if self.is_gap => ("reserved", self.queue.gap - self.now),
            Some(due) => ("reserved", (due + 1).saturating_sub(self.now)),
            None => ("listed", CALL),
        };
        let flags = u8::from(self.is_managed || first_due.is_some())
            + 2 * u8::from(is_own && self.is_notified)
            + 4 * u8::from(is_own && self.is_offer_stored);
        format!("{state} {position} {ttl} {flags}")
    }

    /// Returns whether the locker that owns `ticket` listens, or `None` if `PUBLISH` is not allowed.
    fn is_connected(&mut self, ticket: Ticket) -> Option<bool> {
        Some(self.publish(ticket, b"")? > self.publish(Ticket::NONE, b"")?)
    }

    /// Adds `notice` to those for the locker that owns `ticket`.
    fn notify(&mut self, ticket: Ticket, notice: &str) {
        let message = [format!("{ticket} {notice}\n").as_bytes(), &self.call.key].concat();
        self.notices.push((ticket, message));
    }

    fn send_notices(&mut self) {
        for (ticket, message) in std::mem::take(&mut self.notices) {
            self.publish(ticket, &message);
        }
    }

    fn publish(&mut self, ticket: Ticket, message: &[u8]) -> Option<usize> {
        self.server.pubsub.publish(&format!("{CHANNEL_PREFIX}{:018}", ticket.locker), message)
    }
}

/// Returns the first line of the holder list that a reservation for `mode` is written to.
fn heading_of(mode: Mode) -> &'static str {
    if mode.kind == 'p' { PERMITS } else { SHARED }
}

const SHARED: &str = "shared:1";
const PERMITS: &str = "permits:1";
const RESERVATION: &str = "0000000000000000000000000000000000000000";
const REJOIN: &str = "reserved 0 0 0";
const UNTOLD: u64 = 0;
const CALL: u64 = 300;
const BLOCK: u64 = 750;
const GAP: u64 = 50;
const MARKER_TTL: Duration = Duration::from_secs(10);
const OFFER_BYTES_MAX: usize = 12_288;
const QUEUE_BYTES_MAX: usize = 262_144;
const TAIL_LEN_MAX: usize = 50_000;
const POSITION_MAX: usize = 128;
