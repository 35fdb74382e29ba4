//! The model's state, and its canonical encoding in three words.
//!
//! The protocol is symmetric in nodes and in attempts, so one encoding represents up to 36 states.

pub const NODES: usize = 3;
pub const ATTEMPTS: usize = 3;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct State {
    pub nodes: [Node; NODES],
    pub attempts: [Attempt; ATTEMPTS],
    /// The number of node failures that may still happen.
    pub failures: u8,
}

/// A node's counter. The holder of its key is recorded in [`Lane::holds`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Node {
    pub count: u8,
    /// Whether the node has restarted since the counter was last incremented.
    pub restarted: bool,
    /// The highest count that the node has lost since then, in models with a `spread`.
    pub lost: u8,
}

/// One acquire attempt: the client's state and all its messages.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Attempt {
    /// Whether the attempt is for a shared lock.
    pub reads: bool,
    pub phase: Phase,
    pub lanes: [Lane; NODES],
    /// The fencing token that is proposed or was taken.
    pub number: u8,
    /// The highest fencing token that was taken before this attempt started.
    pub floor: u8,
    /// The position, from 1, of the instant at which it held a quorum among those of all attempts,
    /// or 0 if there is no such instant.
    pub rank: u8,
    /// The token that was proposed in an earlier round.
    pub stale: u8,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Phase {
    /// The attempt has not started, or its acquires are in flight.
    #[default]
    Claiming,
    Confirming,
    /// The attempt has taken a fencing token.
    Through,
    /// The attempt can never take a fencing token.
    Out,
}

/// The state between one attempt and one node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Lane {
    pub acquire: Acquire,
    pub confirm: Confirm,
    /// Whether the node is a member of the current confirmation round.
    pub member: bool,
    /// Whether the node was a member of an earlier round. If it is not one now, it is excluded.
    pub earlier: bool,
    /// Whether an earlier round's confirmation is in flight.
    pub stale: bool,
    /// Whether the node counts for extensions.
    pub stands: bool,
    /// Whether the node actually has the attempt's key.
    pub holds: bool,
    /// Whether the node has the key of a held lock but does not count yet. `joined_before` is set
    /// if that was so when the current extension began.
    pub joining: bool,
    pub joined_before: bool,
    /// Whether the node has granted the current extension.
    pub extended: bool,
    /// Whether a repair is in flight or was lost.
    pub repair: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Acquire {
    /// The acquire is in flight or was lost.
    #[default]
    Sent,
    /// The acquire ran and returned this count, which the client may read at any time.
    Granted(u8),
    /// The acquire ran, and its count no longer matters.
    Done,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Confirm {
    #[default]
    None,
    Sent,
    /// The confirmation ran, and its reply counts.
    Counts,
}

impl Attempt {
    /// An unused attempt, for models with fewer than `ATTEMPTS`.
    pub const ABSENT: Self = Self {
        reads: false,
        phase: Phase::Out,
        lanes: [Lane {
            acquire: Acquire::Done,
            confirm: Confirm::None,
            member: false,
            earlier: false,
            stale: false,
            stands: false,
            holds: false,
            joining: false,
            joined_before: false,
            extended: false,
            repair: false,
        }; NODES],
        number: 0,
        floor: 0,
        rank: 0,
        stale: 0,
    };

    pub fn token(&self) -> Option<u8> {
        (self.phase == Phase::Through).then_some(self.number)
    }
}

impl State {
    /// Returns `true` if attempt `a` can share the node's key with all its current holders.
    pub fn joins(&self, a: usize, node: usize) -> bool {
        let mut holders = self.attempts.iter().filter(|attempt| attempt.lanes[node].holds);
        self.attempts[a].reads && holders.all(|holder| holder.reads)
    }

    /// Returns the attempt that holds the node's key, or the first one if readers share it.
    pub fn holder(&self, node: usize) -> Option<usize> {
        self.attempts.iter().position(|attempt| attempt.lanes[node].holds)
    }
}

/// An encoded state: one word per attempt, with one node in the upper bits of each.
pub type Packed = [u128; ATTEMPTS];

impl State {
    pub fn unpack(words: Packed) -> Self {
        Self {
            nodes: words.map(|word| Node::unpack(word >> NODE_AT)),
            attempts: words.map(Attempt::unpack),
            failures: take(words[0], FAILURES_AT, 2),
        }
    }

    /// Returns the smallest encoding among all permutations of nodes and attempts.
    pub fn canonical(&self) -> Packed {
        let attempts = self.attempts.map(|attempt| attempt.pack());
        let nodes = self.nodes.map(|node| node.pack() << NODE_AT);
        let of = |order: [usize; NODES]| {
            let mut words = attempts.map(|word| reorder(word, order));
            words.sort_unstable();
            for (word, node) in words.iter_mut().zip(order) {
                *word |= nodes[node];
            }
            words
        };
        let mut least = of(ORDERS[0]);
        for order in &ORDERS[1..] {
            least = least.min(of(*order));
        }
        least[0] |= bits(self.failures, 2) << FAILURES_AT;
        least
    }
}

fn reorder(word: u128, order: [usize; NODES]) -> u128 {
    let mut to = word >> LANES_END << LANES_END;
    for (i, from) in order.into_iter().enumerate() {
        to |= ((word >> (from * LANE_BITS)) & LANE_MASK) << (i * LANE_BITS);
    }
    to
}

impl Node {
    fn pack(self) -> u128 {
        bits(self.count, COUNT_BITS)
            | u128::from(self.restarted) << COUNT_BITS
            | bits(self.lost, COUNT_BITS) << (COUNT_BITS + 1)
    }

    fn unpack(word: u128) -> Self {
        Self {
            count: take(word, 0, COUNT_BITS),
            restarted: flag(word, COUNT_BITS),
            lost: take(word, COUNT_BITS + 1, COUNT_BITS),
        }
    }
}

impl Attempt {
    fn pack(self) -> u128 {
        let mut word = 0;
        for (i, lane) in self.lanes.into_iter().enumerate() {
            word |= lane.pack() << (i * LANE_BITS);
        }
        let phase = match self.phase {
            Phase::Claiming => 0,
            Phase::Confirming => 1,
            Phase::Through => 2,
            Phase::Out => 3,
        };
        word | bits(phase, 2) << LANES_END
            | bits(self.rank, 2) << (LANES_END + 2)
            | bits(self.number, COUNT_BITS) << (LANES_END + 4)
            | bits(self.floor, COUNT_BITS) << (LANES_END + 4 + COUNT_BITS)
            | bits(self.stale, COUNT_BITS) << (LANES_END + 4 + 2 * COUNT_BITS)
            | u128::from(self.reads) << READS_AT
    }

    fn unpack(word: u128) -> Self {
        let lane = |i| Lane::unpack(word >> (i * LANE_BITS));
        Self {
            phase: match take(word, LANES_END, 2) {
                0 => Phase::Claiming,
                1 => Phase::Confirming,
                2 => Phase::Through,
                _ => Phase::Out,
            },
            lanes: [lane(0), lane(1), lane(2)],
            reads: flag(word, READS_AT),
            rank: take(word, LANES_END + 2, 2),
            number: take(word, LANES_END + 4, COUNT_BITS),
            floor: take(word, LANES_END + 4 + COUNT_BITS, COUNT_BITS),
            stale: take(word, LANES_END + 4 + 2 * COUNT_BITS, COUNT_BITS),
        }
    }
}

impl Lane {
    fn pack(self) -> u128 {
        let acquire = match self.acquire {
            Acquire::Sent => 0,
            Acquire::Granted(count) => {
                assert!(0 < count && u128::from(count) < COUNT_MASK, "{count}");
                count
            }
            Acquire::Done => (1 << COUNT_BITS) - 1,
        };
        let confirm = match self.confirm {
            Confirm::None => 0,
            Confirm::Sent => 1,
            Confirm::Counts => 2,
        };
        let flags = [
            self.member,
            self.earlier,
            self.stale,
            self.stands,
            self.holds,
            self.joining,
            self.joined_before,
            self.extended,
            self.repair,
        ];
        let mut word = bits(acquire, COUNT_BITS) | bits(confirm, 2) << COUNT_BITS;
        for (i, flag) in flags.into_iter().enumerate() {
            word |= u128::from(flag) << (COUNT_BITS + 2 + i);
        }
        word
    }

    fn unpack(word: u128) -> Self {
        let is = |i| flag(word, COUNT_BITS + 2 + i);
        Self {
            acquire: match take(word, 0, COUNT_BITS) {
                0 => Acquire::Sent,
                count if u128::from(count) == COUNT_MASK => Acquire::Done,
                count => Acquire::Granted(count),
            },
            confirm: match take(word, COUNT_BITS, 2) {
                0 => Confirm::None,
                1 => Confirm::Sent,
                _ => Confirm::Counts,
            },
            member: is(0),
            earlier: is(1),
            stale: is(2),
            stands: is(3),
            holds: is(4),
            joining: is(5),
            joined_before: is(6),
            extended: is(7),
            repair: is(8),
        }
    }
}

fn bits(value: u8, count: usize) -> u128 {
    assert!(u32::from(value) < 1 << count, "{value} needs more than {count} bits");
    u128::from(value)
}

fn take(word: u128, at: usize, count: usize) -> u8 {
    ((word >> at) & ((1 << count) - 1)) as u8
}

fn flag(word: u128, at: usize) -> bool {
    (word >> at) & 1 != 0
}

const COUNT_BITS: usize = 5;
const COUNT_MASK: u128 = (1 << COUNT_BITS) - 1;
const LANE_BITS: usize = COUNT_BITS + 11;
const LANE_MASK: u128 = (1 << LANE_BITS) - 1;
const LANES_END: usize = NODES * LANE_BITS;
const NODE_AT: usize = LANES_END + 4 + 3 * COUNT_BITS;
const FAILURES_AT: usize = NODE_AT + 2 * COUNT_BITS + 1;
const READS_AT: usize = FAILURES_AT + 2;

const ORDERS: [[usize; NODES]; 6] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
