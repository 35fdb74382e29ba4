//! What a locker's callers share: the engine with its sockets, and who waits for what of it. Whoever drives has it for
//! a turn at a time, and for no sleep.
//!
//! Invariant: a lock that is granted is taken by whoever asked for it, or released.

mod turn;

use std::{collections::VecDeque, sync::Arc, time::Duration};

pub(super) use self::turn::{Left, Turn};
use super::{
    completion::Spares,
    flushes::Flushes,
    held::{Held, Released, Releaser},
    holder::Holder,
    inbox::Inbox,
    message::{Acquirer, Acquisition, Extended, Granted, Message},
};
use crate::{
    driver::{Driver, clock},
    error::LostReason,
    redlock::{
        engine::{Event, Grant},
        lease::Ownership,
        request::Spec,
        util::{
            by_slot::BySlot,
            ids::{LeaseId, RequestId},
        },
        wire::kind::Kind,
    },
    telemetry::Trail,
    types::{time::Time, ttl::Ttl},
};

pub(super) struct Core {
    driver: Driver,
    /// What was taken out of the inbox, and is still to be seen to.
    messages: VecDeque<Message>,
    /// What each node is given to answer a release.
    release_timeout: Duration,
    /// Who waits for each request, by its slot.
    waiting: BySlot<Option<Waiting>>,
    /// How many answers somebody waits for: to requests, extensions and releases.
    owed: usize,
    /// Who holds each lease and wants to know of it, by its slot.
    holders: BySlot<Option<Holder>>,
    /// What holders and signals share with it of their locks.
    spares: Spares<Held>,
    /// Who waits for each lease's release, by its slot.
    releasing: BySlot<Option<Releaser>>,
    /// What the nodes have said to the releases with which the locker is closed, for the holders to ask for.
    released: BySlot<Option<(LeaseId, Released)>>,
    flushes: Flushes,
    is_closing: bool,
}

#[derive(Debug)]
struct Waiting {
    answer: Acquirer,
    trail: Trail,
}

impl Core {
    pub(super) fn new(driver: Driver, release_timeout: Duration) -> Self {
        Self {
            driver,
            messages: VecDeque::new(),
            release_timeout,
            waiting: BySlot::default(),
            owed: 0,
            holders: BySlot::default(),
            spares: Spares::new(),
            releasing: BySlot::default(),
            released: BySlot::default(),
            flushes: Flushes::default(),
            is_closing: false,
        }
    }

    /// Takes in what has come, sees to messages, and writes what follows. Each of that once: whoever waits for the
    /// core, or is woken for what came of it, waits for one turn. Ends early when it `is_over` for whoever turns.
    /// `None` once the locker is closed.
    pub(super) fn turn(
        &mut self,
        inbox: &Inbox,
        which: Turn,
        is_over: impl Fn() -> bool,
    ) -> Option<Left> {
        let is_new = matches!(which, Turn::First | Turn::Passing);
        if !is_new {
            self.driver.glance();
            self.read(&is_over);
        }
        if !is_over() {
            self.hear(inbox);
        }
        if self.messages.is_empty() && !self.flushes.is_empty() && self.end_flushes(inbox) {
            return None;
        }
        self.driver.flush();
        if is_new {
            // What the one before has left unread, while the nodes have something to do.
            if which == Turn::Passing {
                self.driver.glance();
            }
            self.read(&is_over);
            self.driver.flush();
        }
        let may_sleep = which != Turn::Passing && !is_over() && self.messages.is_empty();
        if may_sleep && which != Turn::InRuntime {
            self.driver.spin(self.flushes.deadline(), || !inbox.is_empty());
        }
        Some(self.left(may_sleep))
    }

    /// Takes a message of somebody who comes by, if it is settled here: one more stands in line, or a lock is handed over.
    /// Says whether something is due earlier than before.
    ///
    /// Nobody gets ahead in line of who is still to be heard. A release may: what was asked for its lock finds it gone.
    pub(super) fn visit(&mut self, inbox: &Inbox, message: &mut Option<Message>) -> bool {
        let engine = self.driver.engine();
        let is_settled_here = match message {
            Some(Message::Acquire { spec, answer, .. }) => {
                let is_next = self.messages.is_empty() && inbox.is_empty();
                is_next && engine.has_line(spec.kind, answer.to.resource())
            }
            Some(Message::Release { lease: Some(lease), at_least: Ttl::NONE, .. }) => {
                engine.has_heir(clock::now(), *lease)
            }
            _ => false,
        };
        let Some(message) = message.take_if(|_| is_settled_here) else {
            return false;
        };
        let due = |core: &Self| core.due().map_or(u64::MAX, Time::as_nanos);
        let before = due(self);
        self.take(message);
        self.tell();
        self.driver.flush();
        due(self) < before
    }

    fn left(&self, may_sleep: bool) -> Left {
        let due = self.due();
        let nap = if may_sleep { due.map(clock::nap_until) } else { Some(Duration::ZERO) };
        Left { nap, due, is_awaited: self.is_awaited() }
    }

    fn due(&self) -> Option<Time> {
        self.driver.due().into_iter().chain(self.flushes.deadline()).min()
    }

    /// Returns `true` if replies must be read as they arrive: a caller waits for one, or a
    /// kept-alive lock needs one to bring another node in.
    pub(super) fn is_awaited(&self) -> bool {
        self.owed > 0
            || !self.flushes.is_empty()
            || !self.messages.is_empty()
            || self.driver.is_spreading()
    }

    /// The locker is closed, or has failed: whoever waits is told by being forgotten.
    pub(super) fn close(self) {
        self.holders.into_iter().flatten().for_each(|holder| holder.end(LostReason::Closed));
    }

    fn hear(&mut self, inbox: &Inbox) {
        if self.messages.is_empty() {
            inbox.take(&mut self.messages);
        }
        for _ in 0..MESSAGES_PER_TURN {
            let Some(message) = self.messages.pop_front() else {
                break;
            };
            self.take(message);
            // At once: a request that failed at once has left its slot to the next one.
            self.tell();
        }
    }

    fn read(&mut self, is_over: impl Fn() -> bool) {
        while self.driver.advance() {
            self.tell();
            if is_over() {
                break;
            }
        }
    }

    /// Answers those who wait for releases that are answered, or for too long. Says whether that was the end.
    fn end_flushes(&mut self, inbox: &Inbox) -> bool {
        let over = self.flushes.take_ended(clock::now(), self.driver.engine());
        let is_end = self.is_closing && self.flushes.is_empty();
        if is_end {
            // What is left goes out as far as the sockets take it.
            self.driver.flush();
            // Whoever is told that the locker is closed finds it so.
            inbox.close();
        }
        over.into_iter().for_each(|waiting| waiting.end(self.driver.engine()));
        is_end
    }

    fn take(&mut self, message: Message) {
        let now = clock::now();
        match message {
            // What is dropped is answered, by being dropped.
            Message::Acquire { .. } | Message::Extend { .. } | Message::Ready { .. }
                if self.is_closing => {}
            Message::Acquire { spec, answer, trail } => {
                self.acquire(now, spec, Waiting { answer, trail });
            }
            Message::Cancel { acquisition } => self.cancel(now, &acquisition),
            Message::Credentials { node, credentials } => {
                self.driver.set_credentials(node, &credentials);
            }
            Message::Extend { lease, ttl, node_timeout, shares, answer } => {
                let engine = self.driver.engine();
                let allowed = if shares { engine.downgrade(now, lease) } else { Ok(()) };
                let begun = allowed.and_then(|()| engine.extend(now, lease, ttl, node_timeout));
                match (begun, self.holder(lease)) {
                    (Ok(()), Some(holder)) => {
                        holder.extensions.push_back(answer);
                        self.owed += 1;
                    }
                    (Ok(()), None) => {}
                    (Err(error), _) => answer.complete(Err(error)),
                }
            }
            Message::Flush(flush) => {
                if flush.close {
                    self.is_closing = true;
                    self.driver.engine().close(now);
                }
                self.driver.expedite_releases(now, flush.deadline);
                self.flushes.begin(flush, self.driver.engine());
            }
            Message::Leave { lease } => {
                self.end(lease, LostReason::Released);
                self.driver.engine().leave(now, lease);
            }
            #[cfg(feature = "testing")]
            Message::Lose { resource, answer } => {
                let is_lost = self.driver.engine().lose_all(now, &resource);
                self.tell();
                answer.complete(is_lost);
            }
            Message::Panic => panic!("asked to"),
            Message::Ready { quorum, answer } => self.flushes.await_nodes(quorum, answer),
            Message::Release { lease, kind, names, token, at_least, answer } => {
                let (resource, node_timeout) = (names.resource(), self.release_timeout);
                let own = Ownership { kind, resource, token, node_timeout, at_least };
                self.release(lease, own, answer);
            }
            Message::ReleaseOne { lease, resource, token, at_least } => {
                let kind = Kind::Exclusive;
                let node_timeout = self.release_timeout;
                let own = Ownership { kind, resource: &resource, token, node_timeout, at_least };
                self.driver.engine().release_one(now, lease, own);
            }
            Message::Stats { answer } => answer.complete(self.driver.stats()),
            Message::Votes { lease, answer } => {
                if let Some(votes) = self.driver.engine().votes(now, lease) {
                    answer.complete(votes);
                }
            }
        }
    }

    fn acquire(&mut self, now: Time, spec: Spec<'_>, waiting: Waiting) {
        let acquisition = &waiting.answer.to;
        let spec = Spec { resource: acquisition.resource(), ..spec };
        let id = self.driver.engine().acquire(now, spec);
        acquisition.request.get_or_init(|| id);
        *self.waiting.at(id.slot()) = Some(waiting);
        self.owed += 1;
    }

    fn cancel(&mut self, now: Time, acquisition: &Arc<Acquisition>) {
        let Some(&id) = acquisition.request.get() else {
            return;
        };
        // It may have been settled, and its slot used again, since.
        let waiting = self.waiting.at(id.slot());
        if let Some(waiting) = waiting.take_if(|waiting| waiting.answer.is_to(acquisition)) {
            waiting.trail.cancelled();
            self.owed -= 1;
            self.driver.engine().cancel(now, id);
        }
    }

    fn release(&mut self, lease: Option<LeaseId>, own: Ownership<'_>, answer: Option<Releaser>) {
        if let Some(lease) = lease {
            self.end(lease, LostReason::Released);
            // When the locker is closed the nodes may have answered before the holder asks.
            let released = self.released.at(lease.slot()).take_if(|(of, _)| *of == lease);
            if let Some((_, result)) = released {
                return answer.map_or((), |answer| answer.complete(result));
            }
        }
        let (now, engine) = (clock::now(), self.driver.engine());
        let lease = lease.unwrap_or_else(|| engine.take_up(now, own));
        let lease = engine.let_go(now, lease, own, answer.is_some());
        self.owed += usize::from(answer.is_some());
        *self.releasing.at(lease.slot()) = answer;
    }

    /// Tells callers what was settled.
    fn tell(&mut self) {
        while let Some(event) = self.driver.engine().poll_event() {
            match event {
                Event::Acquired { request, grant } => self.acquired(request, grant),
                Event::Attempted { request, attempt } => {
                    if let Some(waiting) = self.waiting.at(request.slot()) {
                        waiting.trail.attempted(&attempt);
                    }
                }
                Event::NotAcquired { request, error } => {
                    if let Some(waiting) = self.waiting.at(request.slot()).take() {
                        self.owed -= 1;
                        waiting.trail.not_acquired(&error);
                        waiting.answer.complete(Err(error));
                    }
                }
                Event::Extended { lease, asked_for, result } => {
                    self.extended(lease, asked_for, result);
                }
                Event::Lost { lease, reason } => self.end(lease, reason),
                Event::Shortened { lease, until } => {
                    if let Some(holder) = self.holder(lease) {
                        holder.held.set_valid_until(until);
                    }
                }
                Event::Released { lease, result } => match self.releasing.at(lease.slot()).take() {
                    Some(answer) => {
                        self.owed -= 1;
                        answer.complete(result);
                    }
                    None => *self.released.at(lease.slot()) = Some((lease, result)),
                },
            }
        }
    }

    fn acquired(&mut self, request: RequestId, grant: Grant) {
        let lease = grant.lease;
        let waiting = self.waiting.at(request.slot()).take();
        let Some(Waiting { answer, mut trail }) = waiting else {
            return self.driver.engine().decline(clock::now(), &grant);
        };
        self.owed -= 1;
        trail.acquired(&grant.attempt);
        let (resource, until) = (grant.resource(answer.to.resource()), grant.valid_until);
        let held = self.spares.claim(|spare| spare.begin(resource, until));
        let untaken = answer.offer(Ok(Granted { grant, held: held.clone() }));
        if let Some(Ok(granted)) = untaken {
            trail.ended(|| LostReason::Released);
            // It may have been lost by now, with nodes still to take it.
            return self.take(Message::decline(granted));
        }
        let holder = Holder { lease, held, trail, extensions: VecDeque::new() };
        *self.holders.at(lease.slot()) = Some(holder);
    }

    fn extended(&mut self, lease: LeaseId, asked_for: bool, result: Extended) {
        let Some(holder) = self.holder(lease) else {
            return;
        };
        // Whoever is answered looks at the lock next.
        holder.held.extended(&result);
        if asked_for {
            if let Some(answer) = holder.extensions.pop_front() {
                self.owed -= 1;
                answer.complete(result);
            }
        }
    }

    fn holder(&mut self, lease: LeaseId) -> Option<&mut Holder> {
        self.holders.at(lease.slot()).as_mut().filter(|holder| holder.lease == lease)
    }

    /// The lock is over. What its guard may still want of it, it knows itself.
    fn end(&mut self, lease: LeaseId, reason: LostReason) {
        if self.holder(lease).is_some() {
            if let Some(holder) = self.holders.at(lease.slot()).take() {
                self.owed -= holder.extensions.len();
                holder.end(reason);
            }
        }
    }
}

/// What was sent for the first of them is to be written, and its answers are to be read, before many more are taken.
const MESSAGES_PER_TURN: usize = 256;

#[cfg(test)]
mod tests {
    use std::{
        sync::OnceLock,
        task::{Context, Wake},
    };

    use super::*;
    use crate::{
        config::{Builder, RetryPolicy},
        driver::connect,
        redlock::{
            engine::Engine,
            rules::keep_alive::{Care, Steps},
        },
        service::Promise,
        testing::{Server, Servers},
        types::fencing::Fencing,
    };

    const TTL: Duration = Duration::from_secs(3600);

    /// One that is kept alive: nothing but its release will end it soon.
    fn acquire(deadline: Option<Time>) -> (Message, Arc<Acquisition>) {
        let config = Builder::new().node("redis://a").parse().unwrap();
        let ttl = config.parse_ttl(TTL).unwrap();
        let steps = Steps { ttl, every: TTL / 3, at_most: None };
        let spec = Spec {
            kind: Kind::Exclusive,
            most: 0,
            resource: &[],
            token: None,
            ttl,
            deadline,
            rest: Duration::ZERO,
            retry: RetryPolicy::default(),
            min_validity: Duration::ZERO,
            node_timeout: TTL,
            care: Care::Engine { keep_alive: Some(steps) },
            fencing: Fencing::Off,
        };
        let (promise, answer) = Acquisition::of(b"r");
        let trail = Trail::begin(&config.naming, b"r", clock::now, true);
        (Message::Acquire { spec, answer: promise, trail }, answer)
    }

    /// Its other tasks would stand still meanwhile.
    #[test]
    fn nobody_spins_in_a_runtime() {
        let servers = Servers::start(1).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).spin(Duration::from_millis(1));
        let (driver, _) = connect::quorum(&config.parse().unwrap()).unwrap();
        let (chair, watch) = (driver.watch().unwrap(), driver.watch().unwrap());
        let inbox = Inbox::new(chair, watch.alarm().unwrap()).unwrap();
        let mut core = Core::new(driver, TTL);
        servers.iter().for_each(|server| server.pause().unwrap());
        let (message, _answer) = acquire(None);
        core.take(message);
        let polls = (0..10).map(|_| {
            let before = core.driver.counts().polls;
            core.turn(&inbox, Turn::InRuntime, || false).unwrap();
            core.driver.counts().polls - before
        });
        assert_eq!(polls.min(), Some(1));
    }

    fn turn_while(core: &mut Core, condition: impl Fn(&mut Engine) -> bool) {
        while condition(core.driver.engine()) {
            core.driver.turn(None);
            core.tell();
        }
    }

    /// Unless the loop is awaited, no thread watches the sockets for a while after a caller returns.
    #[test]
    fn late_grant_is_awaited_only_if_it_needs_an_extension() {
        for fencing in [Fencing::Off, Fencing::OneRoundTrip, Fencing::Confirmed] {
            let servers = Servers::start(3).unwrap();
            let builder = Builder::new().nodes(servers.tcp_urls()).connect_timeout(TTL / 60);
            let (driver, _) = connect::quorum(&builder.parse().unwrap()).unwrap();
            let mut core = Core::new(driver, TTL);
            turn_while(&mut core, |engine| engine.stats().nodes.iter().any(|node| !node.ready));
            servers[2].pause().unwrap();
            let (mut message, acquired) = acquire(None);
            if let Message::Acquire { spec, .. } = &mut message {
                spec.fencing = fencing;
            }
            core.take(message);
            turn_while(&mut core, |_| !acquired.answer().is_over());
            let is_fenced = fencing != Fencing::Off;
            assert_eq!(core.is_awaited(), is_fenced, "{fencing:?}");

            servers[2].resume().unwrap();
            turn_while(&mut core, |engine| engine.stats().extended < u64::from(is_fenced));
            assert!(!core.is_awaited(), "{fencing:?}");
        }
    }

    /// Somebody had the core when the second one came, who is in the inbox.
    #[test]
    fn nobody_gets_ahead_in_line() {
        let servers = Servers::start(1).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let (driver, _) = connect::quorum(&config).unwrap();
        let (chair, stand_by) = (driver.watch().unwrap(), driver.watch().unwrap());
        let inbox = Inbox::new(chair, stand_by.alarm().unwrap()).unwrap();
        let mut core = Core::new(driver, TTL);
        let patient = || acquire(Some(clock::now().after(TTL)));
        core.take(patient().0);
        let (second, third) = (patient(), patient());
        inbox.send(second.0);
        let mut message = Some(third.0);
        core.visit(&inbox, &mut message);
        assert!(message.is_some(), "the third is in line before the second");
        core.hear(&inbox);
        core.visit(&inbox, &mut message);
        assert!(message.is_none(), "nobody is before it any more");
    }

    /// Its future is gone, and the thread has not heard of it when the nodes grant the lock.
    #[test]
    fn a_lock_that_comes_when_nobody_waits_any_more_is_released() {
        grant_to_nobody(|_| {});
    }

    /// And then the thread was held up until it was over.
    #[test]
    fn a_lock_that_is_lost_before_anybody_is_told_is_released() {
        grant_to_nobody(|engine| {
            engine.handle_timeout(clock::now().after(TTL));
            assert_eq!(engine.stats().lost, 1);
        });
    }

    /// What a lock's signal says when the answer to its extension is there.
    struct Look(Arc<Held>, OnceLock<Option<LostReason>>);

    impl Wake for Look {
        fn wake(self: Arc<Self>) {
            let _ = self.1.set(self.0.reason());
        }
    }

    #[test]
    fn who_is_told_that_a_lock_is_lost_finds_it_so() {
        let servers = Servers::start(3).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let (driver, _) = connect::quorum(&config).unwrap();
        let mut core = Core::new(driver, TTL);
        // Where one is away, the first refusal leaves no quorum to extend it, and the second says that it is lost.
        turn_while(&mut core, |engine| engine.stats().nodes.iter().any(|node| !node.ready));
        let (message, acquired) = acquire(None);
        core.take(message);
        turn_while(&mut core, |_| !acquired.answer().is_over());
        let Granted { grant, held, .. } = acquired.answer().wait().unwrap().unwrap();
        servers.iter().for_each(|server| drop(server.command(&["DEL", "r"]).unwrap()));
        let (promise, answer) = Promise::new();
        let ttl = config.parse_ttl(TTL).unwrap();
        let lease = grant.lease;
        core.take(Message::Extend {
            lease,
            ttl,
            node_timeout: TTL,
            shares: false,
            answer: promise,
        });
        let look = Arc::new(Look(held, OnceLock::new()));
        let waker = look.clone().into();
        assert!(answer.poll(&mut Context::from_waker(&waker)).is_pending());
        turn_while(&mut core, |_| !answer.is_over());
        assert_eq!(look.1.get(), Some(&Some(LostReason::Refused)));
    }

    /// Has the nodes grant a lock that is given back by the thread alone.
    fn grant_to_nobody(before_it_is_told: impl Fn(&mut Engine)) {
        let servers = Servers::start(3).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let (driver, _) = connect::quorum(&config).unwrap();
        let mut core = Core::new(driver, TTL);
        let (message, answer) = acquire(None);
        core.take(message);
        assert!(answer.answer().abandon().is_pending());
        while core.driver.engine().stats().acquired == 0 {
            core.driver.turn(None);
        }
        before_it_is_told(core.driver.engine());
        core.tell();
        core.take(Message::Cancel { acquisition: answer });
        turn_while(&mut core, |engine| engine.releasing() > 0);
        let is_free = |server: &Server| server.get("r").unwrap().is_none();
        assert!(servers.iter().all(is_free));
        assert!(core.holders.into_iter().all(|holder| holder.is_none()));
    }
}
