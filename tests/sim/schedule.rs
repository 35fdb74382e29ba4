//! From a seed to a schedule: how many take part, how fast everything is, and which faults come how often.

use std::time::Duration;

use quorlock::Drift;

use crate::{
    clock::{Clock, MS},
    random::Random,
};

/// Which assumptions hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// All that the algorithm asks for: whatever happens, nothing may go wrong.
    Sound,
    /// Keys are deleted by others. Each client has a resource of its own: nobody can be excluded any more, but
    /// losses are to be noticed.
    Deleted,
    /// As sound; and locks come with fencing tokens, and are put back where they are missing.
    Fenced,
    /// As fenced; and nodes lose keys, one at a time, of locks that a quorum of others keeps. Callers extend their
    /// locks for long, and so put them back.
    Repaired,
    /// Nodes restart without their memory, and take part again at once. Broken on purpose.
    Amnesia,
    /// The same, with fencing tokens: they at least are not given twice.
    FencedAmnesia,
    /// Nodes restart without their memory, and clients hold them back.
    Guarded,
    /// Nodes fail over from one server to another, and what was not copied is forgotten. The master before goes on granting
    /// locks, and clients leave it in time.
    FailedOver,
    /// The same, with fencing tokens.
    FencedFailover,
    /// The same, and the next one votes at once. Broken on purpose.
    Unguarded,
    /// The same, held back, and clients stay with the master before for longer than they may. Broken on purpose.
    Divided,
    /// Clocks run apart by more than is allowed for. Broken on purpose.
    Drift,
    /// No faults at all, and the cancel of whatever is pending at one step.
    Cancel { step: u32 },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// A connection ends, in one of several ways.
    Cut,
    /// Nothing passes between a client and a node for a while: neither way, or only one.
    Partition,
    PartitionUp,
    PartitionDown,
    /// A node is stopped for a while (`SIGSTOP`): it takes connections and bytes, and runs nothing.
    Stuck,
    Slow,
    /// A node is restarted, with its memory.
    Crash,
    /// A node is restarted without its memory, after every lock has ended.
    CrashLong,
    /// A node is restarted without its memory at once.
    CrashAmnesia,
    /// Another server takes the place of a node's.
    FailOver,
    /// A node answers everything with one kind of error for a while.
    Refusing,
    /// One command is answered with an error.
    Error,
    /// One reply is not what the command has.
    WrongReply,
    ScriptFlush,
    /// A client is stopped for a while.
    Pause,
    ClientCrash,
    /// Somebody deletes a key.
    Delete,
    /// A node loses a key that its holder can do without.
    Lose,
}

impl Fault {
    pub const ALL: [Self; 18] = [
        Self::Cut,
        Self::Partition,
        Self::PartitionUp,
        Self::PartitionDown,
        Self::Stuck,
        Self::Slow,
        Self::Crash,
        Self::CrashLong,
        Self::CrashAmnesia,
        Self::FailOver,
        Self::Refusing,
        Self::Error,
        Self::WrongReply,
        Self::ScriptFlush,
        Self::Pause,
        Self::ClientCrash,
        Self::Delete,
        Self::Lose,
    ];
}

#[derive(Debug)]
pub struct Plan {
    pub mode: Mode,
    /// Whether locks are of all kinds: shared, on several resources, and permits, of which there are so many.
    pub company: bool,
    pub permits: u32,
    /// Whether all want a permit, and the same.
    pub only_permits: bool,
    pub nodes: usize,
    pub clients: usize,
    pub resources: u8,
    /// The ttls that clients ask for.
    pub ttls_ms: [u64; 3],
    pub drift: Drift,
    /// One way, mostly.
    pub latency: u64,
    /// How often a delay is of the order of a ttl.
    pub spikes_permille: u32,
    pub partial_permille: u32,
    pub node_timeout: Duration,
    pub connect_timeout: Duration,
    pub retry: (Duration, Duration),
    /// For how long nodes are trusted to tell.
    pub recheck: Duration,
    /// For how long clients may use a master at most that another one has replaced.
    pub left_within: u64,
    pub fault_gap: u64,
    pub faults: Vec<Fault>,
    /// Whether connections are cut with something under way more often than by chance.
    pub cuts_writes: bool,
    pub op_gap: u64,
    /// Whether callers keep their locks to the end of the validity, and do not extend them.
    pub to_the_end: bool,
    pub steps: u32,
    /// Whether every node is connected before anything begins.
    pub connected: bool,
    pub tracking: bool,
    pub client_clocks: [Clock; CLIENTS_MAX],
    pub node_clocks: [Clock; NODES_MAX],
    /// Nodes that know no `HELLO`.
    pub plain: u8,
    /// Whether extensions put locks back.
    pub repair: bool,
    /// Whether nodes are sent next to nothing before they have answered, so that much waits for its turn.
    pub crowded: bool,
    /// How often a lock goes from one holder in a client to the next before others have their chance.
    pub hand_overs: u32,
    /// How far each node's wall clock is ahead. All less than any outage with a loss of memory takes.
    pub wall_clocks: [u64; NODES_MAX],
}

/// Longer than any schedule takes.
pub const NEVER: Duration = Duration::from_secs(3600);

impl Mode {
    pub fn is_fenced(self) -> bool {
        use Mode::{Fenced, FencedAmnesia, FencedFailover, Repaired};
        matches!(self, Fenced | Repaired | FencedAmnesia | FencedFailover)
    }

    pub fn fails_over(self) -> bool {
        matches!(self, Self::Unguarded) || self.is_held_back() && self != Self::Guarded
    }

    /// Whether nodes stay away for long.
    fn is_held_back(self) -> bool {
        use Mode::{Divided, FailedOver, FencedFailover, Guarded};
        matches!(self, Guarded | FailedOver | FencedFailover | Divided)
    }
}

pub const NODES_MAX: usize = 5;
pub const CLIENTS_MAX: usize = 4;

impl Plan {
    pub fn draw(mode: Mode, company: bool, rng: &mut Random) -> Self {
        let plan = Self::of_plain_locks(mode, rng);
        if !company {
            return plan;
        }
        let permits = rng.between(1, 3) as u32;
        let plan = Self { company, permits, resources: rng.pick(&[1, 2, 3, 3]), ..plan };
        if !rng.permille(250) {
            return plan;
        }
        // One permit is as good as a lock. Of two, it takes three who each miss another to have one too many.
        Self { permits: 2, only_permits: true, clients: CLIENTS_MAX, resources: 1, ..plan }
    }

    fn of_plain_locks(mode: Mode, rng: &mut Random) -> Self {
        let ttl_ms = rng.pick(&[20, 40, 100, 200, 500]);
        let ttl = ttl_ms * MS;
        let latency = ttl / rng.pick(&[1000, 300, 100, 30, 12]);
        let share = |part: u64| Duration::from_nanos(ttl / part);
        // Where nothing is wrong two round trips fit in.
        let trips = |count: u64| Duration::from_nanos(latency * count);
        let exact = rng.coin();
        let faults = faults(mode, rng);
        let contended = mode != Mode::Deleted;
        let clients = if contended { rng.pick(&[2, 2, 2, 3, 3, 4]) } else { rng.pick(&[1, 2, 3]) };
        Self {
            mode,
            company: false,
            permits: 0,
            only_permits: false,
            nodes: rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5]),
            clients,
            resources: if contended { rng.pick(&[1, 1, 1, 2]) } else { clients as u8 },
            ttls_ms: [ttl_ms, ttl_ms / 2, ttl_ms * 2],
            drift: if exact { Drift::new(10_000, Duration::ZERO) } else { Drift::default() },
            latency,
            spikes_permille: rng.pick(&[0, 5, 20, 60]),
            partial_permille: rng.pick(&[0, 20, 100]),
            node_timeout: share(rng.pick(&[20, 8, 4, 2])).max(trips(8)),
            connect_timeout: share(rng.pick(&[8, 3, 1])).max(trips(12)),
            retry: (share(40), share(rng.pick(&[16, 8, 4]))),
            recheck: if rng.coin() { share(4) } else { NEVER },
            // Where restarted nodes stay away, fewer faults leave anybody to ask.
            fault_gap: ttl / rng.pick(&[12, 6, 3, 1]) * if mode.is_held_back() { 2 } else { 1 },
            left_within: ttl * rng.pick(&[1, 2]),
            cuts_writes: faults.contains(&Fault::Cut),
            faults,
            op_gap: ttl / rng.pick(&[40, 20, 10, 5]),
            to_the_end: rng.permille(400) && mode != Mode::Repaired,
            steps: rng.between(100, 180) as u32
                * match mode {
                    Mode::Repaired => 2,
                    // To see some vote again.
                    _ if mode.fails_over() => 4,
                    _ => 1,
                },
            connected: mode == Mode::Sound && rng.permille(850) || mode != Mode::Sound,
            tracking: rng.permille(700),
            client_clocks: std::array::from_fn(|_| clock(mode, rng)),
            node_clocks: std::array::from_fn(|_| clock(mode, rng)),
            plain: if rng.permille(200) { rng.below(32) as u8 } else { 0 },
            repair: mode == Mode::Repaired || rng.permille(800),
            wall_clocks: std::array::from_fn(|_| match mode {
                Mode::Fenced | Mode::Repaired => rng.below(ttl),
                _ => 0,
            }),
            crowded: rng.permille(100),
            hand_overs: rng.pick(&[0, 1, 7, 7, 1_000_000]),
        }
    }

    /// No key lives longer, by any clock.
    pub fn longest_life(&self) -> u64 {
        self.ttls_ms[2] * MS * 11 / 10 + 2 * MS
    }
}

fn faults(mode: Mode, rng: &mut Random) -> Vec<Fault> {
    if matches!(mode, Mode::Cancel { .. }) {
        return Vec::new();
    }
    let possible = Fault::ALL.into_iter().filter(|fault| match fault {
        Fault::CrashAmnesia => matches!(mode, Mode::Amnesia | Mode::FencedAmnesia | Mode::Guarded),
        Fault::FailOver => mode.fails_over(),
        Fault::Delete => mode == Mode::Deleted,
        Fault::Lose => mode == Mode::Repaired,
        _ => true,
    });
    // A few kinds each time: with all of them at once nobody ever gets a lock.
    let kinds = rng.between(1, 5) as usize;
    let mut faults: Vec<_> = possible.collect();
    while faults.len() > kinds {
        faults.swap_remove(rng.below(faults.len() as u64) as usize);
    }
    match mode {
        Mode::Amnesia | Mode::FencedAmnesia | Mode::Guarded => faults.push(Fault::CrashAmnesia),
        Mode::Deleted => faults.push(Fault::Delete),
        _ if mode.fails_over() => faults.push(Fault::FailOver),
        // What has come to a node late, or not at all, is what there is to repair.
        Mode::Repaired => {
            faults.extend([Fault::Lose, Fault::Lose, Fault::Lose, Fault::Slow, Fault::ScriptFlush]);
        }
        _ => {}
    }
    faults
}

/// Two clocks may run apart by a little less than the drift allows for, one percent of the ttl.
fn clock(mode: Mode, rng: &mut Random) -> Clock {
    let ppm = match mode {
        Mode::Drift => rng.pick(&[-150_000, 150_000]),
        _ => rng.pick(&[-PPM_MAX, -PPM_MAX, -PPM_MAX / 2, 0, PPM_MAX, PPM_MAX]),
    };
    Clock { offset: 1_000 * MS + rng.below(1_000 * MS), ppm }
}

const PPM_MAX: i64 = 4_900;
