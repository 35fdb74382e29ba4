//! Draws a scene from its seed, and describes it in words.
//!
//! All times count from the start of the scene.

use std::{fmt, ops::Range, time::Duration};

use super::{kind::Kind, verdict};
use crate::{ms, random::Random, secs};

/// One set of servers, its disturbances, and the waits that are checked on it.
pub(super) struct Scene {
    pub(super) seed: u64,
    pub(super) nodes: Nodes,
    pub(super) fault: Fault,
    /// When the fault lasts. It places the waits even if there is no fault.
    pub(super) period: Range<Duration>,
    /// `true` if the lockers under test first connect during the fault.
    pub(super) connects_in_fault: bool,
    /// The round trip during [`Fault::SlowLink`].
    pub(super) slow_round_trip: Duration,
    pub(super) delay: Delay,
    pub(super) delay_length: Duration,
    /// `true` if the delay begins after the lockers have measured the nodes without it.
    pub(super) is_delay_new: bool,
    pub(super) traffic: Traffic,
    /// How long each request of the traffic waits.
    pub(super) traffic_patience: Duration,
    pub(super) waits: Vec<Wait>,
}

/// The nodes, and the servers that the fault affects.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Nodes {
    Single,
    AllOfThree,
    OneOfThree,
    /// One node that a sentinel monitors. A fault of the network affects the sentinel too.
    Sentinel,
    /// One cluster of two masters.
    WholeCluster,
    HalfOfCluster,
}

impl Nodes {
    pub(super) fn is_cluster(self) -> bool {
        matches!(self, Self::WholeCluster | Self::HalfOfCluster)
    }
}

/// A fault that ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    None,
    Stall,
    WritePause,
    Silence,
    Cut,
    Refusal,
    SlowLink,
    ScriptFlush,
}

/// A delay of a few milliseconds that lasts, on all nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Delay {
    None,
    Route,
    Jitter,
    SlowLog,
    SlowNeighbour,
}

/// The other requests of the locker under test.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Traffic {
    /// Each wait has a locker of its own.
    None,
    RetryLoop,
    Timeouts,
    Cancellations,
    NewNames,
}

/// A request for a lock that no other wait uses.
pub(super) struct Wait {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) ttl: Duration,
    pub(super) holder: Holder,
    pub(super) line: Line,
    pub(super) asks_at: Duration,
    /// When a holder that gives up the lock does so.
    pub(super) frees_at: Duration,
    pub(super) deadline: Duration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Holder {
    Nobody,
    Releases,
    Expires,
    /// Another library, which deletes its key without serving the queue.
    Foreign,
    /// Two other lockers, which take turns.
    Rivals,
    /// The holder outlasts the wait, which must time out.
    Stays,
}

/// The wait's place in line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Line {
    First,
    BehindOtherLocker,
    BehindOwnLocker,
}

// The tables that the seed indexes have 11, 8, 5 and 5 entries. See `Scene::draw`.
pub(super) const NODES: [Nodes; 11] = {
    use Nodes::{AllOfThree, HalfOfCluster, OneOfThree, Sentinel, Single, WholeCluster};
    [
        Single,
        AllOfThree,
        WholeCluster,
        Sentinel,
        OneOfThree,
        HalfOfCluster,
        Single,
        Single,
        WholeCluster,
        AllOfThree,
        Sentinel,
    ]
};
pub(super) const FAULTS: [Fault; 8] = {
    use Fault::{Cut, None, Refusal, ScriptFlush, Silence, SlowLink, Stall, WritePause};
    [None, Stall, WritePause, Silence, Cut, Refusal, SlowLink, ScriptFlush]
};
pub(super) const DELAYS: [Delay; 5] =
    [Delay::None, Delay::Route, Delay::Jitter, Delay::SlowLog, Delay::SlowNeighbour];
pub(super) const TRAFFIC: [Traffic; 5] = {
    use Traffic::{Cancellations, NewNames, None, RetryLoop, Timeouts};
    [None, RetryLoop, Timeouts, Cancellations, NewNames]
};
/// The holders that test a promise most directly appear twice.
pub(super) const HOLDERS: [Holder; 9] = {
    use Holder::{Expires, Foreign, Nobody, Releases, Rivals, Stays};
    [Nobody, Releases, Releases, Expires, Foreign, Rivals, Rivals, Stays, Stays]
};
pub(super) const LINES: [Line; 4] =
    [Line::First, Line::First, Line::BehindOtherLocker, Line::BehindOwnLocker];

/// The waits of one scene. They share the cost of its servers, but are too few to load them.
pub(super) const WAITS: usize = 8;
/// When a new delay begins. The first requests of the traffic have been answered by then.
pub(super) const DELAY_START: Duration = ms(300);
/// How long others use a lock before the wait begins, which lets them join its queue first.
pub(super) const HEAD_START: Duration = ms(150);
/// How long after the recovery from the fault a wait may still begin, or its lock become free.
/// The most patient traffic has timed out by then.
const AFTERMATH: Duration = ms(1500);

impl Scene {
    /// Draws the scene of `seed`.
    ///
    /// The dimensions cycle with periods that have no common factor. Any 40 consecutive seeds thus
    /// have every value, and any 200 have every combination of fault, delay and traffic.
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Random(seed);
        let fault = cycle(&FAULTS, seed);
        let delay = cycle(&DELAYS, seed);
        let traffic = cycle(&TRAFFIC, seed % 5 + seed / 5);
        let connects_in_fault = fault != Fault::None && cycle(&[true, false, false], seed);
        let start = if connects_in_fault { ms(0) } else { within(random, ms(500)..ms(1200)) };
        let period = start..start + within(random, ms(200)..ms(3500));
        let delay_max = if delay == Delay::SlowNeighbour { ms(10) } else { ms(6) };
        let patience_max = if traffic == Traffic::RetryLoop { ms(300) } else { secs(2) };
        let nodes = cycle(&NODES, seed);
        let name = |index| format!("scene-{seed}/wait-{index}");
        Self {
            seed,
            nodes,
            fault,
            connects_in_fault,
            slow_round_trip: within(random, ms(50)..ms(600)),
            delay,
            delay_length: within(random, ms(3)..delay_max),
            is_delay_new: !connects_in_fault && random.permille(800),
            traffic,
            traffic_patience: within(random, ms(100)..patience_max),
            waits: (0..WAITS)
                .map(|index| Wait::draw(name(index), nodes, &period, random))
                .collect(),
            period,
        }
    }
}

impl Wait {
    fn draw(name: String, nodes: Nodes, period: &Range<Duration>, random: &mut Random) -> Self {
        let recovered = period.end + verdict::RECOVERY;
        let last = recovered + AFTERMATH;
        let holder = random.pick(&HOLDERS);
        let asks_at = match random.below(4) {
            0 => within(random, ms(0)..period.start),
            1 => within(random, period.clone()),
            2 => within(random, period.end..recovered),
            _ => within(random, recovered..last),
        };
        let asks_at = asks_at.max(HEAD_START);
        // The lock is busy for long enough that the request joins its queue.
        let frees_at = within(random, period.start..last).max(asks_at + ms(300));
        let deadline = match holder {
            Holder::Stays => asks_at.max(period.end) + within(random, ms(200)..ms(2500)),
            // A waiter plans by its remaining time, so it needs both near and distant deadlines.
            _ if random.permille(300) => frees_at.max(recovered) + secs(10),
            _ => frees_at.max(recovered) + verdict::PROMPT + within(random, ms(300)..ms(1500)),
        };
        let kind = random.pick(&Kind::ALL);
        let needs_tag = nodes.is_cluster() && matches!(kind, Kind::Slot | Kind::MultiResource);
        Self {
            name: if needs_tag { format!("{{{name}}}") } else { name },
            kind,
            ttl: secs(random.pick(&[3, 5, 10, 30, 60, 120])),
            holder,
            line: random.pick(&LINES),
            asks_at,
            frees_at,
            deadline,
        }
    }
}

fn cycle<T: Copy>(values: &[T], position: u64) -> T {
    values[(position % values.len() as u64) as usize]
}

fn within(random: &mut Random, range: Range<Duration>) -> Duration {
    ms(random.between(range.start.as_millis() as u64, range.end.as_millis() as u64))
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, affected) = match self.nodes {
            Nodes::Single => ("one node", "it"),
            Nodes::AllOfThree => ("three nodes", "all"),
            Nodes::OneOfThree => ("three nodes", "one"),
            Nodes::Sentinel => ("a Sentinel node", "it"),
            Nodes::WholeCluster => ("a cluster", "both masters"),
            Nodes::HalfOfCluster => ("a cluster", "one master"),
        };
        let fault = match self.fault {
            Fault::None => "no fault",
            Fault::Stall => "a stall",
            Fault::WritePause => "a write pause",
            Fault::Silence => "silence",
            Fault::Cut => "repeated cuts",
            Fault::Refusal => "refused connections",
            Fault::SlowLink => &format!("round trips of {:?}", self.slow_round_trip),
            Fault::ScriptFlush => "repeated script flushes",
        };
        write!(f, "{nodes}; {fault}")?;
        if self.fault != Fault::None {
            write!(f, " on {affected} from {:?} to {:?}", self.period.start, self.period.end)?;
        }
        if self.connects_in_fault {
            write!(f, ", during the first connect")?;
        }
        let length = self.delay_length;
        match self.delay {
            Delay::None => write!(f, "; no lasting delay"),
            Delay::Route => write!(f, "; a route that is {length:?} longer"),
            Delay::Jitter => write!(f, "; jitter of up to {length:?} each way"),
            Delay::SlowLog => write!(f, "; a log that takes {length:?} for each write"),
            Delay::SlowNeighbour => write!(f, "; a neighbour's commands of {length:?}"),
        }?;
        if self.delay != Delay::None && self.is_delay_new {
            write!(f, " from {DELAY_START:?} on")?;
        }
        let patience = self.traffic_patience;
        match self.traffic {
            Traffic::None => write!(f, "; no other traffic"),
            Traffic::RetryLoop => write!(f, "; a retry of a stuck lock every {patience:?}"),
            Traffic::Timeouts => write!(f, "; timeouts of {patience:?} on stuck locks"),
            Traffic::Cancellations => {
                write!(f, "; cancellations on stuck locks after {patience:?}")
            }
            Traffic::NewNames => write!(f, "; requests for new names"),
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, ttl, asks_at, frees_at, deadline, .. } = self;
        let line = match self.line {
            Line::First => "first in line",
            Line::BehindOtherLocker => "behind another locker with a long node timeout",
            Line::BehindOwnLocker => "behind a request of its own locker",
        };
        write!(
            f,
            "{kind:?} lock with a TTL of {ttl:?}, {line}, from {asks_at:?} to {deadline:?}; "
        )?;
        match self.holder {
            Holder::Nobody => write!(f, "the lock is free"),
            Holder::Releases => write!(f, "the holder releases at {frees_at:?}"),
            Holder::Expires => write!(f, "the holder's lock expires at {frees_at:?}"),
            Holder::Foreign => write!(f, "another library releases at {frees_at:?}"),
            Holder::Rivals => write!(f, "two other lockers take turns"),
            Holder::Stays => write!(f, "the holder stays"),
        }
    }
}
