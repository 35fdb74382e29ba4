//! One lock kind in one state, with a separate set of guards for each operation.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, LockGuard, Locker, testing::Outcome};

use super::{
    kind::Kind,
    nodes::{LIFETIME, Nodes, State},
    operations::{OPERATIONS, Operation, TAKE_OVERS, join, value},
};
use crate::{NODE_TIMEOUT, TTL};

/// Covers a server's rounding of an expiry time.
const EXPIRY_MARGIN: Duration = Duration::from_millis(100);
/// The time after which every guard has started to watch its lock.
const WATCH_DELAY: Duration = Duration::from_millis(150);

pub struct Scene {
    pub kind: Kind,
    pub state: State,
    /// The locker of the guards, except those of [`TAKE_OVERS`].
    pub own: Locker,
    /// The locker of the guards of [`TAKE_OVERS`].
    lender: Locker,
    /// A locker that stands for another process.
    pub other: Locker,
    pub builder: Builder,
    nodes: Nodes,
    subjects: Vec<(Operation, Subject)>,
    acquired_at: Instant,
}

/// The guards that one operation is applied to.
pub struct Subject {
    /// The name of the result, and the start of its resources' names.
    pub name: String,
    pub guards: Vec<LockGuard>,
    /// In the order of the guards, because the order of slots is random.
    pub resources: Vec<String>,
}

impl Scene {
    /// Acquires `count` guards for each operation.
    pub fn prepare(sockets: &[String], kind: Kind, count: u32, state: State) -> Self {
        let nodes = Nodes::new(sockets, state);
        let builder = nodes.configure(state.builder()).ttl(TTL).linger(Duration::ZERO);
        let builder = builder.node_timeout(NODE_TIMEOUT).connect_timeout(NODE_TIMEOUT);
        let builder = builder.timeout(NODE_TIMEOUT).spin(Duration::ZERO);
        // By default, a holder notices that its key is gone and writes it back. That would race with
        // the operations, so a locker whose keys are taken away does neither.
        let passive = builder.clone().tracking(false).repair(false);
        let own = if state.loses_keys() { &passive } else { &builder };
        let [own, lender, other] =
            [own, &passive, &builder].map(|it| it.clone().connect().unwrap());
        let (subjects, acquired_at) = (Vec::new(), Instant::now());
        let mut scene =
            Self { kind, state, own, lender, other, builder, nodes, subjects, acquired_at };
        for (name, operation) in OPERATIONS {
            let locker = if TAKE_OVERS.contains(name) { &scene.lender } else { &scene.own };
            let name = format!("{kind:?}/{count}/{}/{name}", state.name());
            let guards: Vec<_> = (0..count).map(|index| scene.hold(locker, &name, index)).collect();
            let resources = guards.iter().flat_map(LockGuard::resources);
            let mut resources: Vec<_> =
                resources.map(|it| String::from_utf8_lossy(it).into()).collect();
            resources.dedup();
            scene.subjects.push((*operation, Subject { name, guards, resources }));
        }
        scene.flush();
        scene.acquired_at = Instant::now();
        scene
    }

    /// Enters the state. Then prints the result of each operation, and its effect on the lost
    /// signals and on the nodes.
    pub fn run(mut self) {
        self.enter_state();
        for (operation, mut subject) in std::mem::take(&mut self.subjects) {
            let signals: Vec<_> = subject.guards.iter().map(LockGuard::lost_signal).collect();
            let result = operation(&self, &mut subject);
            self.settle();
            let lost = join(signals.iter().map(|signal| format!("{:?}", signal.reason())));
            let name = &subject.name;
            println!("{name} = {result}\n{name}.lost = {lost}");
            // With this outcome, a request overwrites a random slot.
            if (self.kind, self.state) != (Kind::Slot, State::Simulated(Outcome::Granted)) {
                let locked = subject.resources.iter().map(|it| value(self.other.is_locked(it)));
                println!("{name}.locked = {}", join(locked));
            }
        }
    }

    /// Waits for the releases in flight, if they can reach the nodes.
    pub fn settle(&self) {
        if self.state != State::NoQuorum {
            self.flush();
        }
    }

    fn flush(&self) {
        let lockers = [&self.own, &self.lender, &self.other];
        assert_eq!(lockers.map(|locker| locker.flush(NODE_TIMEOUT)), [0; 3]);
    }

    fn hold(&self, locker: &Locker, name: &str, index: u32) -> LockGuard {
        let ttl = if self.state == State::Expired { LIFETIME } else { TTL };
        if self.kind == Kind::Downgraded && index == 0 {
            let mut writer = locker.lock(name).ttl(ttl).acquire().expect(name);
            writer.downgrade(ttl).expect(name);
            return writer;
        }
        self.kind.request(locker, name, index).ttl(ttl).acquire().expect(name)
    }

    fn enter_state(&self) {
        // A watch starts with a read, which must not see the effects of the state or an operation.
        thread::sleep(WATCH_DELAY.saturating_sub(self.acquired_at.elapsed()));
        for locker in [&self.own, &self.lender] {
            locker.is_locked("unused").unwrap();
        }
        if self.state.expires() {
            thread::sleep((LIFETIME + EXPIRY_MARGIN).saturating_sub(self.acquired_at.elapsed()));
        }
        let keys = self.subjects.iter().flat_map(|(_, subject)| &subject.resources);
        let keys: Vec<_> = keys.map(String::as_str).collect();
        self.nodes.enter(self.state, &keys);
        if self.state == State::Replaced {
            let writer = self.builder.clone().connect().unwrap();
            for key in keys {
                writer.lock(key).try_acquire().expect(key).into_token();
            }
        }
    }
}
