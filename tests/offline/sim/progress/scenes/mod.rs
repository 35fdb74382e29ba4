//! Draws the plan of a schedule from its seed.
//!
//! A scene arranges the callers so that one threat to progress is likely. The nodes, distances,
//! lock kinds, ACLs and bystanders are random in every scene, so that the threats also combine.

mod timing;

use quorlock::internal::kind::LockKind::{self, AnySlot, Exclusive, MultiResource, Permit, Shared};

use super::plan::{Fault, Habit, Host, KEYS_MAX, Lock, MS, Patience, Plan, SECOND, Service};
use crate::sim::random::Random;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scene {
    /// A steady load is disturbed once, and its grant rate is compared.
    Steady,
    /// Nearby loops retake a lock that a distant waiter wants.
    Retaking,
    /// Waiters freeze in the queue.
    Frozen,
    /// Waiters are killed in the queue, usually while a client subscribes to all channels.
    Killed,
    /// A loop of attempts takes the lock whenever the turn of a stopped waiter lapses.
    Barging,
    /// Some holders cannot publish to the waiters behind them.
    MixedUsers,
    /// Nodes run out of memory while waiters are queued.
    FullMemory,
    /// A waiter cannot meet its minimum validity.
    Unfit,
    /// A loop of short timeouts competes with patient waiters.
    Impatient,
    /// A request for several keys waits for one long hold, while others use the remaining keys.
    LongHold,
    /// Each of many keys is waited for once.
    ManyNames,
    /// Clients in different zones try at the same moment, once or in a loop.
    Tie,
    /// A stall or a slow link comes and goes during a wait, or during the connect before it.
    Hiccup,
    /// A locker keeps timing out on a stuck lock while replies lag, and waits for another lock.
    Standby,
    /// Callers of all kinds and faults of all kinds, at random times.
    Crowd,
}

impl Scene {
    /// The number of consecutive seeds that cover all scenes.
    pub const CYCLE: u64 = 40;

    /// Returns the scene of `seed`. `Steady` is rare, because a rate takes hundreds of locks.
    pub fn of(seed: u64) -> Self {
        use Scene::*;
        let arranged = [
            Retaking, Frozen, Killed, MixedUsers, FullMemory, Unfit, Impatient, LongHold, ManyNames,
        ];
        match (seed % Self::CYCLE) as usize {
            0 => Steady,
            30 | 34 | 35 => Tie,
            24 | 37 => Hiccup,
            27 | 38 => Standby,
            39 => Barging,
            index => arranged.repeat(3).get(index - 1).copied().unwrap_or(Crowd),
        }
    }
}

pub fn draw(scene: Scene, random: &mut Random) -> Plan {
    let mut stage = Stage::new(random);
    match scene {
        Scene::Steady => stage.steady(),
        Scene::Retaking => stage.retaking(),
        Scene::Frozen => stage.stopped_waiters(false),
        Scene::Killed => stage.stopped_waiters(true),
        Scene::Barging => stage.barging(),
        Scene::MixedUsers => stage.mixed_users(),
        Scene::FullMemory => stage.full_memory(),
        Scene::Unfit => stage.unfit(),
        Scene::Impatient => stage.impatient(),
        Scene::LongHold => stage.long_hold(),
        Scene::ManyNames => stage.many_names(),
        Scene::Tie => stage.tie(),
        Scene::Hiccup => stage.hiccup(),
        Scene::Standby => stage.standby(),
        Scene::Crowd => stage.crowd(),
    }
    if !matches!(scene, Scene::Steady | Scene::Tie) && stage.random.permille(250) {
        let p = stage.any_process();
        stage.bystander(p, 3);
    }
    stage.finish()
}

/// Makes some of the processes of `plan` cache or watch their locks.
pub fn add_caches(plan: &mut Plan, random: &mut Random) {
    for host in plan.processes.iter_mut().filter(|host| !host.is_local) {
        host.lease_cache = random.pick(&[0, 20 * MS, SECOND, SECOND]);
        host.watches = random.permille(300);
    }
}

struct Stage<'a> {
    plan: Plan,
    random: &'a mut Random,
    /// The longest one-way delay of a process that is not placed explicitly.
    reach: u64,
    /// The chance per thousand that a process may not use channels.
    denials: u32,
}

// The scenes.
impl Stage<'_> {
    /// The load either never has to wait or saturates one lock, so its rate has no trend.
    fn steady(&mut self) {
        (self.plan.ttl, self.plan.permits) = (3 * SECOND, 100);
        let (delay, count) = (self.random.between(5 * MS, 15 * MS), self.random.between(5, 8));
        let lock = match self.random.pick(&[Shared, Shared, Permit, AnySlot, Exclusive]) {
            AnySlot => Lock::over(AnySlot, 0..KEYS_MAX),
            kind => Lock::on(kind, 0),
        };
        let lockers = self.random.between(1, 2) as usize + usize::from(lock.kind == Exclusive);
        for _ in 0..lockers {
            self.process_at(delay);
        }
        let hold = 6 * delay;
        for c in 0..count as usize {
            let start = self.random.below(hold);
            self.add(Habit { start, hold, rounds: None, ..once(c % lockers, lock) });
        }
        // Random polling delays would make the rate of a contended lock vary by more than a tenth.
        if lock.kind == Exclusive {
            self.plan.nodes.fill(Service::Complete);
            self.plan.processes.iter_mut().for_each(|host| host.has_channels = true);
        }
        // In thirty iterations of each caller, one more or less changes the count by 3 %.
        let (start, iteration) = (8 * hold, hold + 4 * delay);
        let end = start + iteration * if lock.kind == Exclusive { 64 } else { 30 };
        self.plan.baseline = Some(start..end);
        let kind = if lock.kind == AnySlot { MultiResource } else { Exclusive };
        let (writer, length) = (self.process_at(delay), self.random.between(100 * MS, SECOND));
        self.add(Habit { start: end, hold: length / 4, ..once(writer, Lock { kind, ..lock }) });
        match self.random.below(6) {
            0 => self.fill(end, Some(end + length)),
            1 => self.freeze(0, end, end + length),
            2 => self.plan.faults.push((end + length / 8, Fault::Kill(writer))),
            _ => {}
        }
    }

    fn retaking(&mut self) {
        let (delay, lock) = (self.random.between(5 * MS, 30 * MS), Lock::on(Exclusive, 0));
        let (loops, hold) = (self.random.between(1, 2), self.random.between(8, 20) * delay);
        let pause = self.random.pick(&[0, delay / 4, delay, hold + delay / 4]);
        for i in 0..loops {
            let p = self.process_at(MS / 10);
            self.plan.processes[p].is_short_lived = self.random.coin();
            let (start, rounds) = (i * (hold + MS), Some(16 / loops as u32));
            self.add(Habit { start, hold, pause, rounds, ..once(p, lock) });
        }
        let (far, lock) = (self.process_at(delay), self.lock(1));
        self.add(Habit { start: hold / 2, ..once(far, lock) });
    }

    fn stopped_waiters(&mut self, are_killed: bool) {
        let stop = self.random.pick(&[300 * MS, 900 * MS]);
        let release = stop + self.random.pick(&[MS, SECOND, SECOND]);
        self.blocker(release);
        let count = self.random.pick(&[1, 2, 3, 5, 10, 10, 20]);
        let (is_mixed, end) =
            (self.random.coin(), stop + self.random.pick(&[1, 3, 20, 20]) * SECOND);
        for i in 0..count {
            let p = self.process();
            let lock = if is_mixed { self.lock(1) } else { Lock::on(Exclusive, 0) };
            self.add(Habit { start: 150 * MS + i * 5 * MS, ..once(p, lock) });
            match are_killed {
                true => self.plan.faults.push((stop, Fault::Kill(p))),
                false if i < 3 => self.freeze(p, stop, end),
                false => self.plan.faults.extend([(stop, Fault::Freeze(p)), (end, Fault::Kill(p))]),
            }
        }
        if are_killed && self.random.permille(750) {
            self.plan.faults.push((0, Fault::Patterns(1)));
        }
        let count = self.random.between(1, 2);
        self.waiters(count, stop - 50 * MS..stop + 500 * MS);
    }

    fn barging(&mut self) {
        let are_killed = self.random.coin();
        self.stopped_waiters(are_killed);
        // The loop would run for long if a stopped waiter were granted a long TTL.
        self.plan.ttl = 3 * SECOND;
        let (p, lock) = (self.process_at(MS / 10), self.lock(1));
        let (gap, hold) = (self.random.between(10, 40) * MS, self.random.between(50, 500) * MS);
        let patience = Patience::Trying { gap };
        self.add(Habit { patience, start: SECOND, hold, rounds: Some(12), ..once(p, lock) });
    }

    fn mixed_users(&mut self) {
        self.denials = 500;
        self.blocker(600 * MS);
        let count = self.random.between(3, 6);
        self.waiters(count, 150 * MS..500 * MS);
    }

    fn full_memory(&mut self) {
        self.blocker(800 * MS);
        let count = self.random.between(2, 4);
        self.waiters(count, 150 * MS..700 * MS);
        let start = self.random.between(400 * MS, 900 * MS);
        let end = self.random.coin().then(|| start + self.random.below(2 * SECOND));
        self.fill(start, end);
    }

    fn unfit(&mut self) {
        let delay = self.random.between(2 * MS, 15 * MS);
        let (p, lock) = (self.process_at(delay), self.lock(1));
        self.add(Habit { patience: Patience::Unfit { timeout: 3 * SECOND }, ..once(p, lock) });
        if self.random.permille(200) {
            self.add(Habit { start: 400 * MS, ..once(p, lock) });
        }
        let count = self.random.between(1, 2);
        self.waiters(count, 200 * MS..600 * MS);
    }

    fn impatient(&mut self) {
        let timeout = self.timeout();
        let (lock, hold) = (Lock::on(Exclusive, 0), timeout * 2 / 5);
        for _ in 0..5 {
            let p = self.process();
            self.add(Habit { hold, pause: hold / 6, rounds: Some(4), ..once(p, lock) });
        }
        let (p, lock, gap) = (self.process(), self.lock(1), self.random.pick(&[0, MS, 20 * MS]));
        let patience = Patience::Impatient { timeout, gap };
        self.add(Habit { patience, start: hold, ..once(p, lock) });
    }

    fn long_hold(&mut self) {
        let (keys, hold) =
            (self.random.between(2, 3) as usize, self.random.between(3, 12) * SECOND);
        let (p, held) = (self.process(), self.random.below(keys as u64) as usize);
        self.add(Habit { hold, ..once(p, Lock::on(Exclusive, held)) });
        let p = self.process();
        self.add(Habit { start: 400 * MS, ..once(p, Lock::over(MultiResource, 0..keys)) });
        let (p, kind) = (self.process(), self.random.pick(&[Exclusive, Exclusive, Shared, Permit]));
        let patience = self.random.pick(&[Patience::Patient, Patience::Trying { gap: 100 * MS }]);
        let (start, hold, pause) = (self.random.below(SECOND), 50 * MS, hold / 12);
        let lock = Lock::on(kind, (held + 1) % keys);
        self.add(Habit { patience, start, hold, pause, rounds: Some(10), ..once(p, lock) });
    }

    fn many_names(&mut self) {
        let (holder, waiter) = (self.process(), self.process());
        for k in 0..self.random.between(2, KEYS_MAX as u64) as usize {
            let (start, hold) = (self.random.below(100 * MS), self.random.between(200, 800) * MS);
            self.add(Habit { start, hold, ..once(holder, Lock::on(Exclusive, k)) });
            let lock = Lock::on(self.random.pick(&[Exclusive, Exclusive, Shared, Permit]), k);
            self.add(Habit { start: start + 150 * MS, ..once(waiter, lock) });
        }
    }

    fn tie(&mut self) {
        let nodes = self.random.pick(&[2, 3, 3, 4, 5, 5]);
        self.plan.nodes.resize(nodes, Service::Complete);
        // A rival must get its replies within the leader's node timeout.
        self.reach = self.reach.min(10 * MS);
        (self.plan.has_only_tries, self.plan.has_queue) = (true, self.random.permille(700));
        // Only the queue keeps a loop from taking back the nodes that it has yielded.
        self.plan.tries_max = if self.plan.has_queue { self.random.pick(&[1, 40]) } else { 1 };
        let failing = self.random.below((nodes as u64).div_ceil(2)) as usize;
        let first = self.random.below(nodes as u64) as usize;
        self.plan.faults.extend((0..failing).map(|n| (0, Fault::Fill((first + n) % nodes))));
        let (keys, is_mixed) = (self.random.pick(&[1, 1, 2]), self.random.permille(300));
        let usual = self.lock(keys);
        for zone in 0..self.random.pick(&[2, 3, 3, 5, 8]) {
            let p = if self.random.permille(700) {
                self.process_at(self.reach)
            } else {
                self.process()
            };
            self.plan.processes[p].delays[zone % nodes] = MS / 10;
            let lock = if is_mixed { self.lock(keys) } else { usual };
            // A process connects at its start, which takes three round trips.
            let connecting = 6 * self.plan.processes[p].delays.iter().max().unwrap();
            let start = 100 * MS - connecting + self.random.below(self.reach / 2);
            let patience = Patience::Trying { gap: self.random.pick(&[0, MS]) };
            self.add(Habit { patience, start, hold: 20 * MS, ..once(p, lock) });
        }
    }

    fn crowd(&mut self) {
        let (processes, keys) = (self.random.between(1, 5), self.random.pick(&[1, 1, 2, 3, 6]));
        for _ in 0..processes {
            let p = self.process();
            self.plan.processes[p].is_short_lived = self.random.permille(200);
            for _ in 0..self.random.pick(&[1, 1, 2, 3, 5]) {
                self.bystander(p, keys);
            }
        }
        // The first process never stops, so that there is always a waiter to observe.
        for p in 1..processes as usize {
            let (start, length) = (self.random.below(SECOND), self.random.below(5 * SECOND));
            match self.random.below(10) {
                0 => self.freeze(p, start, start + length),
                1 => self.plan.faults.push((start, Fault::Kill(p))),
                _ => {}
            }
        }
        if self.random.permille(100) {
            let start = self.random.below(SECOND);
            self.fill(start, Some(start + SECOND));
        }
    }
}

// The parts from which scenes are made.
impl<'a> Stage<'a> {
    fn new(random: &'a mut Random) -> Self {
        let mut nodes = vec![Service::Complete; random.pick(&[1, 1, 2, 3, 3, 3, 3, 5])];
        if random.permille(200) {
            let service = random.pick(&[Service::NoChannels, Service::Resp2]);
            let count = random.between(1, nodes.len() as u64) as usize;
            nodes[..count].fill(service);
        }
        let plan = Plan {
            nodes,
            faults: random.permille(150).then_some((0, Fault::Patterns(2))).into_iter().collect(),
            ttl: random.pick(&[3, 10, 30]) * SECOND,
            permits: random.between(1, 3) as u32,
            hand_overs: random.pick(&[0, 2, 7, 7]),
            has_queue: true,
            tries_max: 40,
            ..Plan::default()
        };
        let reach = random.pick(&[MS / 5, MS / 5, 2 * MS, 2 * MS, 10 * MS, 30 * MS]);
        Self { plan, reach, denials: if random.permille(100) { 400 } else { 0 }, random }
    }

    /// Adds a process that is near all nodes, far from all, or near only one.
    fn process(&mut self) -> usize {
        let (near, far) = (MS / 10, self.random.between(self.reach / 2, self.reach));
        let delay = self.random.pick(&[near, far, far]);
        let p = self.process_at(delay);
        if self.random.coin() {
            let n = self.random.below(self.plan.nodes.len() as u64) as usize;
            self.plan.processes[p].delays[n] = near;
        }
        p
    }

    fn process_at(&mut self, delay: u64) -> usize {
        self.plan.processes.push(Host {
            lease_cache: 0,
            watches: false,
            is_eager: false,
            delays: vec![delay; self.plan.nodes.len()],
            has_channels: !self.random.permille(self.denials),
            is_adaptive: self.random.coin(),
            is_short_lived: false,
            is_local: self.random.permille(300),
        });
        self.plan.processes.len() - 1
    }

    /// Returns a new process, or one that exists.
    fn any_process(&mut self) -> usize {
        match self.random.coin() {
            true => self.process(),
            false => self.random.below(self.plan.processes.len() as u64) as usize,
        }
    }

    /// Returns a lock of any kind that includes one of the first `keys` keys.
    fn lock(&mut self, keys: u64) -> Lock {
        let k = self.random.below(keys) as usize;
        let kinds: [LockKind; 8] =
            [Exclusive, Exclusive, Exclusive, Shared, Shared, Permit, AnySlot, MultiResource];
        match self.random.pick(&kinds) {
            // With one key in play, a second slot would always be free.
            AnySlot if keys == 1 => Lock::on(AnySlot, k),
            AnySlot => Lock::over(AnySlot, 0..k + 2),
            MultiResource => Lock::over(MultiResource, k..k + 2),
            kind => Lock::on(kind, k),
        }
    }

    /// Returns a short timeout that still leaves most of its time after joining the queues.
    fn timeout(&mut self) -> u64 {
        self.random.pick(&[250 * MS, SECOND]).max(60 * self.reach)
    }

    fn add(&mut self, habit: Habit) {
        self.plan.callers.push(habit);
    }

    /// Adds a process that holds the first key from the start until about `end`.
    fn blocker(&mut self, end: u64) {
        let kind = self.random.pick(&[Exclusive, Exclusive, Exclusive, Shared]);
        let p = self.process_at(MS / 10);
        self.add(Habit { hold: end, ..once(p, Lock::on(kind, 0)) });
    }

    /// Adds processes that each want the first key once or twice.
    fn waiters(&mut self, count: u64, starts: std::ops::Range<u64>) {
        for _ in 0..count {
            let (p, start) = (self.process(), self.random.between(starts.start, starts.end));
            let lock = if self.random.coin() { self.lock(1) } else { Lock::on(Exclusive, 0) };
            let hold = self.random.pick(&[MS, 50 * MS, 400 * MS]);
            let rounds = Some(self.random.pick(&[1, 1, 2]));
            self.add(Habit { start, hold, rounds, ..once(p, lock) });
        }
    }

    /// Adds a caller of any kind to process `p`.
    fn bystander(&mut self, p: usize, keys: u64) {
        let lock = self.lock(keys);
        let patience = match self.random.below(10) {
            0 => Patience::Trying { gap: 100 * MS },
            // A new request would start its reservation periods afresh, and might never succeed.
            1 | 2 if lock.kind != MultiResource => {
                Patience::Impatient { timeout: self.timeout(), gap: self.random.pick(&[0, MS]) }
            }
            _ => Patience::Patient,
        };
        let hold = self.random.pick(&[0, MS, 20 * MS, 100 * MS, 300 * MS]);
        let pause = self.random.pick(&[0, 0, MS, 8 * MS, 200 * MS]);
        let (start, rounds) = (self.random.below(300 * MS), self.random.pick(&[1, 2, 3, 6]));
        self.add(Habit { process: p, lock, patience, start, hold, pause, rounds: Some(rounds) });
    }

    fn freeze(&mut self, p: usize, start: u64, end: u64) {
        self.plan.faults.extend([(start, Fault::Freeze(p)), (end, Fault::Thaw(p))]);
    }

    /// Fills the memory of some nodes until `end`. Without an end, only a minority stays full.
    fn fill(&mut self, start: u64, end: Option<u64>) {
        let nodes = self.plan.nodes.len();
        let spare = (nodes - 1) / 2;
        let count = if self.random.permille(200) { nodes } else { spare.max(1) };
        let end = end.or_else(|| (count > spare).then_some(start + SECOND));
        for n in nodes - count..nodes {
            self.plan.faults.push((start, Fault::Fill(n)));
            self.plan.faults.extend(end.map(|end| (end, Fault::Drain(n))));
        }
    }

    /// Removes the properties of each process that do not suit its callers.
    fn finish(mut self) -> Plan {
        for (p, host) in self.plan.processes.iter_mut().enumerate() {
            let mut callers = self.plan.callers.iter().filter(|habit| habit.process == p);
            let only = callers.next().filter(|_| callers.next().is_none());
            host.is_local &= only.is_some_and(|habit| habit.hold <= self.plan.ttl / 2);
            host.is_short_lived &= only.is_some_and(|habit| habit.patience == Patience::Patient);
        }
        self.plan
    }
}

/// Returns a patient caller that takes `lock` once, briefly and at once.
fn once(process: usize, lock: Lock) -> Habit {
    let patience = Patience::Patient;
    Habit { process, lock, patience, start: 0, hold: MS, pause: 0, rounds: Some(1) }
}
