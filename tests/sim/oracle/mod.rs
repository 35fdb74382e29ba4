//! Who truly holds what, seen from outside: every key on every node, every byte that was written and read.
//!
//! It knows nothing of how an engine works. What it holds the engines to are the promises of the crate's front
//! page, and the rules of the wire that they rest on. Here is what it takes note of; the checks are in the files below.

mod company;
mod grants;
mod holds;
mod keys;
mod traffic;

use std::fmt;

use crate::{
    client::Lock,
    clock::At,
    model::command::ID_LEN,
    node::KEYS_MAX,
    schedule::NODES_MAX,
    world::{World, trace},
};

/// What is checked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Check {
    /// No two callers believe to hold one resource at one time.
    Exclusion,
    /// A caller believes no longer than a quorum of nodes keep its key.
    Support,
    /// A vote is what that node truly said of that token.
    Credit,
    /// A release deletes its own key alone.
    ForeignDelete,
    /// A `SET` replaces no key.
    Overwrite,
    /// Every key goes: by the release that its client sends, or at the end of a ttl that was asked for.
    Leftover,
    /// A loss is said at the validity's end, or when a quorum has denied; and not without a cause.
    Loss,
    /// Once the faults are over, everything works again. No request outlives its deadline.
    Progress,
    /// A lock is handed out with validity left, and before a byte of its release was written.
    Validity,
    /// It is left to others after so many hand-overs, and handed to nobody while all are to be kept from it.
    Turns,
    /// Each attempt has a token of its own.
    Token,
    /// A connection is not given up without a cause, and given up with one.
    Connection,
    /// A fencing token is what a quorum of nodes counted with the key at the attempt, and were asked about as the mode
    /// demands.
    Count,
    /// Fencing tokens are unique, and go up from one lock to the next. No node counts as one that it was before.
    Fencing,
    /// An extension succeeds by the nodes that stand for the lock.
    Standing,
    /// Extensions are asked of nodes that hold the lock, in its lifetime, and never bring one back.
    Extension,
    /// A kept-alive lock of any kind survives the loss of any minority of nodes.
    Survival,
}

#[derive(Debug)]
pub struct Violation {
    pub check: Check,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.what)
    }
}

#[derive(Debug, Default)]
pub struct Oracle {
    pub tokens: Vec<Token>,
    pub violation: Option<Violation>,
    /// If set, nothing else is looked for.
    pub only: Option<Check>,
    /// The fencing tokens that were given, for each resource: to who had it alone, and to who reads.
    taken: [Vec<u64>; KEYS_MAX],
    read: [Vec<u64>; KEYS_MAX],
}

/// What is true of one token. Sets of nodes, a bit for each.
#[derive(Debug, Default)]
pub struct Token {
    id: u128,
    pub client: usize,
    /// Its client is gone.
    pub orphan: bool,
    /// `client` took it over from its first owner, or tries to.
    adopted: bool,
    /// The resources that were released separately, a bit for each.
    pub parts_released: u8,
    /// Somebody else deleted a key of it.
    pub deleted: bool,
    /// How many holders it had, and since when.
    holders: u32,
    pub since: At,
    /// Whether others are to be kept from it, though it was released.
    pub stays: bool,
    /// Its client's connections when it was first written.
    links: [Option<usize>; NODES_MAX],
    /// Where the `SET` was written to, and a release.
    written: u8,
    release_written: u8,
    /// Where the `SET` ran and took the key; where it did on a connection that the client had left; where it was
    /// answered with an error.
    pub granted: u8,
    pub late: u8,
    pub failed: u8,
    /// Where a release ran since, or was refused for good.
    pub let_go: u8,
    /// Where it was, or was to leave the key there for a while.
    pub kept: u8,
    /// Where the engine said that nothing was sent.
    pub not_sent: u8,
    /// What replies the client has read.
    heard_granted: u8,
    heard_refused: u8,
    heard_failed: u8,
    heard_denied: u8,
    heard_deleted: u8,
    /// Whether a quorum had denied it before a node was repaired: a loss is for good.
    lost: bool,
    /// Which counts the client has read, in answers to an acquire and to a confirm; 0 for none.
    heard_counts: [u64; NODES_MAX],
    /// How many holders in a row nodes count it for, and the last of their fencing tokens once the first has one.
    pub counted_for: u64,
    last: Option<u64>,
    heard_confirmed: [u64; NODES_MAX],
    /// Which nodes were known to have granted it when those confirms were asked for.
    known_before: [u8; NODES_MAX],
    /// The highest fencing token that was given before the first byte was written.
    floor: u64,
    /// Whether it came with one, and then: the nodes that stand for it; those to which it came later; those of them to
    /// which it had when the latest extension began; and those that have granted that one.
    fenced: bool,
    stands: u8,
    joined: u8,
    joined_before: u8,
    extended: u8,
    /// How many extensions were asked for and are not settled.
    extensions: u32,
}

impl Token {
    /// Passes the token to `client`, which knows nothing of what the previous owner has read.
    pub fn pass_to(&mut self, client: usize) {
        let Self { id, orphan, deleted, written, granted, late, let_go, kept, .. } = *self;
        let adopted = Self { client, adopted: true, ..Self::default() };
        *self = Self { id, orphan, deleted, written, granted, late, let_go, kept, ..adopted };
    }

    fn begin_extension(&mut self) {
        self.joined_before = self.joined;
        self.extended = 0;
    }

    fn is_denied(&self, quorum: u32) -> bool {
        self.lost || (self.heard_denied | self.heard_refused).count_ones() >= quorum
    }

    /// A node has it again, and it counts there as if it had never been denied.
    fn repaired(&mut self, bit: u8, quorum: u32) {
        self.lost |= self.is_denied(quorum);
        self.heard_refused &= !bit;
        self.heard_failed &= !bit;
        self.heard_denied &= !bit;
        self.joined |= bit & !self.stands;
    }

    /// Whether there was an instant between the rounds: a quorum of those that confirm were known to have granted the
    /// lock before any of them was asked.
    fn has_instant(&self, confirmed: u8, quorum: u32) -> bool {
        let nodes = (0..NODES_MAX).filter(|n| confirmed & (1 << n) != 0);
        nodes.clone().any(|first| {
            let known = self.known_before[first];
            let not_before = nodes.clone().filter(|n| known & !self.known_before[*n] == 0);
            not_before.filter(|n| known & (1 << n) != 0).count() as u32 >= quorum
        })
    }

    /// What a fenced reply repeats of it.
    pub fn repeated(&self) -> [u8; ID_LEN] {
        *self.id.to_le_bytes().first_chunk().expect("more digits")
    }
}

impl Oracle {
    /// The number of a token, from its digits.
    pub fn find(&mut self, id: u128) -> usize {
        match self.tokens.iter().rposition(|token| token.id == id) {
            Some(found) => found,
            None => {
                self.tokens.push(Token { id, ..Token::default() });
                self.tokens.len() - 1
            }
        }
    }

    pub fn known(&self, t: usize) -> u8 {
        self.tokens.get(t).map_or(0, |token| token.heard_granted)
    }

    /// A caller asks for an extension.
    pub fn extension_begins(&mut self, t: usize) {
        self.tokens[t].extensions += 1;
        if self.tokens[t].extensions == 1 {
            self.tokens[t].begin_extension();
        }
    }

    /// The highest fencing token of any of these resources that one who gets the lock now has to be above, and whether one of them
    /// has this number. Those who read may share theirs.
    fn before(&self, lock: Lock, number: u64) -> (u64, bool) {
        let of = |taken: &[Vec<u64>]| -> Vec<u64> {
            lock.each().flat_map(|key| taken[usize::from(key)].clone()).collect()
        };
        let mut taken = of(&self.taken);
        taken.extend(
            Some(of(&self.read)).filter(|_| lock.kind.is_exclusive()).into_iter().flatten(),
        );
        (taken.iter().copied().max().unwrap_or(0), taken.contains(&number))
    }

    pub fn orphan(&mut self, client: usize) {
        let of_client = self.tokens.iter_mut().filter(|token| token.client == client);
        of_client.for_each(|token| token.orphan = true);
    }
}

impl World {
    pub fn violated(&mut self, check: Check, what: String) {
        let looked_for = self.oracle.only.is_none_or(|only| only == check);
        if looked_for && self.oracle.violation.is_none() {
            trace!(self, "VIOLATED {check:?}: {what}");
            self.oracle.violation = Some(Violation { check, what });
        }
    }

    fn quorum(&self) -> u32 {
        self.plan.nodes as u32 / 2 + 1
    }
}
