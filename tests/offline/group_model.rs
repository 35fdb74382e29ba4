//! Checks readers that share a host's entry, in every order of events: a quorum lists an entry for
//! each member until its validity ends, which excludes a writer, and only orphans outlast them all.
//!
//! Times are ticks from now, without drift. A command runs at once, or is delayed and runs at any
//! later time or never. Final releases run at once, which is the worst case for safety.

use crate::search::Search;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    None,
    MovesToEarlierHost,
    SendsAskersTtl,
    LeavesBeforeQuorum,
    RevealsHostToken,
    JoinsUncapped,
    ExtendsUncapped,
    /// A member's shorter TTL does not lower its validity at once.
    ShortensMemberLate,
    /// The same for a host, which a reader may join meanwhile.
    ShortensHostLate,
    /// A delayed extension shortens an entry that a later round has extended.
    ShortensWhenLate,
    /// A failed separation releases the member's token, which the next one uses again.
    UndoesFailedSeparation,
    /// The host extends a separating member beyond the TTL of its own entry.
    ExtendsWhileSeparating,
    /// A member that ends in its group does not release what a failed separation has added.
    KeepsPartialEntry,
}

/// Sets the TTL of `token` on a node that lists it or `host`. A TTL of zero releases it.
#[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Command {
    token: usize,
    host: usize,
    ttl: u8,
    is_awaited: bool,
    is_overtaken: bool,
}

#[derive(Clone, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Node {
    entries: [u8; TOKENS],
    grants: [bool; TOKENS],
    /// The entries that a separation has added after its member's release. Only expiry ends them.
    orphans: [bool; TOKENS],
    delayed: Vec<Command>,
}

/// A member or a host. Its index is its token.
#[derive(Clone, Copy, Default, Eq, Hash, PartialEq)]
struct Lease {
    validity: u8,
    ttl: u8,
    /// The token of the entry that it rests on: its own for a host and after a separation.
    host: usize,
    /// The end that a member has requested from its host, or zero.
    requested: u8,
    /// The validity that the current round under its own token would give.
    round: Option<u8>,
}

#[derive(Clone, Default, Eq, Hash, PartialEq)]
struct State {
    nodes: [Node; 3],
    leases: [Lease; TOKENS],
    members: usize,
    hosts: usize,
    calls_left: u32,
    delays_left: u32,
}

/// An event. `slow` is the bit set of the nodes on which its command is delayed.
#[derive(Clone, Copy, Debug)]
enum Step {
    Acquire { ttl: u8, missed: Option<usize> },
    Join { host: usize, ttl: u8 },
    Request { member: usize, ttl: u8 },
    ExtendHost { host: usize, slow: u8 },
    // For a member that has left its group, this is an ordinary extension.
    Separate { member: usize, ttl: u8, slow: u8 },
    Succeed { token: usize },
    Fail { token: usize, slow: u8 },
    // Releases a member, or loses a host.
    End { token: usize },
    Deliver { node: usize, index: usize },
    Tick,
}

impl Node {
    /// Runs `command`. An extension that a later one has overtaken does not shorten the entry, as
    /// in `kind/stamp.rs`.
    fn run(&mut self, command: Command, flaw: Flaw) {
        let Command { token, host, ttl, is_awaited, is_overtaken } = command;
        if self.entries[token] == 0 && self.entries[host] == 0 {
            return;
        }
        let only_raises = ttl > 0 && is_overtaken && flaw != Flaw::ShortensWhenLate;
        self.entries[token] = if only_raises { ttl.max(self.entries[token]) } else { ttl };
        if is_awaited {
            self.grants[token] = true;
            self.delayed.iter_mut().for_each(|it| it.is_overtaken |= it.token == token);
        }
    }
}

impl State {
    fn group(&mut self, host: usize) -> impl Iterator<Item = &mut Lease> {
        self.leases[..MEMBERS].iter_mut().filter(move |it| it.validity > 0 && it.host == host)
    }

    fn steps(&self, ttl_max: u8, flaw: Flaw) -> Vec<Step> {
        use Step::*;
        let mut steps = vec![Tick];
        let slow_sets = || (0..8u8).filter(|it| it.count_ones() <= self.delays_left);
        let ttls = || (1..=ttl_max).filter(|_| self.calls_left > 0);
        for ttl in ttls().filter(|_| self.members < MEMBERS && MEMBERS + self.hosts < TOKENS) {
            steps.extend([None, Some(0), Some(1), Some(2)].map(|missed| Acquire { ttl, missed }));
        }
        for (token, lease) in self.leases.iter().enumerate().filter(|(_, it)| it.validity > 0) {
            let (member, host, is_idle) = (token, lease.host, lease.round.is_none());
            steps.push(End { token });
            if !is_idle {
                let sets = if flaw == Flaw::UndoesFailedSeparation { 8 } else { 1 };
                steps.extend(slow_sets().take(sets).map(|slow| Fail { token, slow }));
                steps.push(Succeed { token });
            }
            if lease.requested > 0 && self.leases[host].round.is_none() {
                steps.extend(slow_sets().map(|slow| ExtendHost { host, slow }));
            }
            for ttl in ttls() {
                if token >= MEMBERS {
                    steps.extend((self.members < MEMBERS).then_some(Join { host, ttl }));
                } else if is_idle {
                    steps.extend(slow_sets().map(|slow| Separate { member, ttl, slow }));
                }
                if host != member && (is_idle || flaw == Flaw::ExtendsWhileSeparating) {
                    steps.push(Request { member, ttl });
                }
            }
        }
        for (node, it) in self.nodes.iter().enumerate() {
            steps.extend((0..it.delayed.len()).map(|index| Deliver { node, index }));
        }
        steps
    }

    fn apply(&mut self, step: Step, flaw: Flaw) {
        match step {
            Step::Acquire { ttl, missed } => self.acquire(ttl, missed, flaw),
            Step::Join { host, ttl } => self.join(host, ttl, flaw),
            Step::Request { member, ttl } => {
                let lease = &mut self.leases[member];
                (lease.ttl, lease.requested, self.calls_left) = (ttl, ttl, self.calls_left - 1);
                if flaw != Flaw::ShortensMemberLate {
                    lease.validity = lease.validity.min(ttl);
                }
            }
            Step::ExtendHost { host, slow } => {
                let counts = |it: &&mut Lease| it.requested > 0 || flaw != Flaw::SendsAskersTtl;
                let ttl = self.group(host).filter(counts).map(|it| it.ttl).max().unwrap();
                self.begin_round(host, ttl, slow, flaw);
            }
            Step::Separate { member, ttl, slow } => {
                self.calls_left -= 1;
                self.begin_round(member, ttl, slow, flaw);
            }
            Step::Succeed { token } => self.succeed(token, flaw),
            Step::Fail { token, slow } => {
                self.end_round(token);
                if flaw == Flaw::UndoesFailedSeparation && self.leases[token].host != token {
                    self.send(
                        Command {
                            token,
                            host: token,
                            ttl: 0,
                            is_awaited: false,
                            is_overtaken: false,
                        },
                        slow,
                        flaw,
                    );
                }
            }
            Step::End { token } => {
                self.group(token).for_each(|it| it.validity = 0);
                self.leases[token].validity = 0;
            }
            Step::Deliver { node, index } => {
                let node = &mut self.nodes[node];
                let command @ Command { token, .. } = node.delayed.remove(index);
                node.run(command, flaw);
                let has_ended = token < MEMBERS && self.leases[token].validity == 0;
                node.orphans[token] = has_ended && node.entries[token] > 0;
            }
            Step::Tick => {
                let tick = |time: &mut u8| *time = time.saturating_sub(1);
                self.nodes.iter_mut().flat_map(|it| &mut it.entries).for_each(tick);
                for Lease { validity, requested, round, .. } in &mut self.leases {
                    [validity, requested].into_iter().chain(round).for_each(tick);
                }
            }
        }
        self.release_ended(flaw);
    }

    /// Grants a new host to a new member, and moves the previous group to it if that is allowed.
    fn acquire(&mut self, ttl: u8, missed: Option<usize>, flaw: Flaw) {
        let host = MEMBERS + self.hosts;
        (0..3).filter(|it| missed != Some(*it)).for_each(|it| self.nodes[it].entries[host] = ttl);
        self.leases[host] = Lease { validity: ttl, ttl, host, ..Lease::default() };
        let lasts = self.leases[host - 1].validity <= ttl || flaw == Flaw::MovesToEarlierHost;
        if self.hosts > 0 && lasts && self.group(host - 1).all(|it| it.round.is_none()) {
            self.group(host - 1).for_each(|it| it.host = host);
        }
        self.hosts += 1;
        self.join(host, ttl, flaw);
    }

    fn join(&mut self, host: usize, ttl: u8, flaw: Flaw) {
        let cap = if flaw == Flaw::JoinsUncapped { ttl } else { self.leases[host].validity };
        self.leases[self.members] = Lease { validity: ttl.min(cap), ttl, host, ..Lease::default() };
        (self.members, self.calls_left) = (self.members + 1, self.calls_left - 1);
    }

    fn begin_round(&mut self, token: usize, ttl: u8, slow: u8, flaw: Flaw) {
        let lease = &mut self.leases[token];
        (lease.ttl, lease.requested, lease.round) = (ttl, 0, Some(ttl));
        if flaw != Flaw::ShortensHostLate || token < MEMBERS {
            lease.validity = lease.validity.min(ttl);
        }
        let host = lease.host;
        self.send(Command { token, host, ttl, is_awaited: true, is_overtaken: false }, slow, flaw);
    }

    fn send(&mut self, command: Command, slow: u8, flaw: Flaw) {
        self.delays_left -= slow.count_ones();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if slow >> index & 1 == 1 {
                node.delayed.push(command)
            } else {
                node.run(command, flaw)
            }
        }
    }

    /// Completes the round of `token` if a quorum has granted its whole TTL.
    fn succeed(&mut self, token: usize, flaw: Flaw) {
        let lease = &mut self.leases[token];
        let is_hasty = flaw == Flaw::LeavesBeforeQuorum && lease.host != token;
        let grants = self.nodes.iter().filter(|it| it.grants[token]).count();
        if grants + usize::from(is_hasty) < QUORUM {
            return;
        }
        // A guard relies on the validity that it has been told, so a reply cannot lower it.
        let until = lease.round.unwrap();
        (lease.validity, lease.host) = (lease.validity.max(until), token);
        for member in self.group(token).filter(|it| it.requested > 0) {
            let cap = if flaw == Flaw::ExtendsUncapped { u8::MAX } else { until };
            member.validity = member.validity.max(member.requested.min(cap));
        }
        self.end_round(token);
    }

    fn end_round(&mut self, token: usize) {
        self.leases[token].round = None;
        self.group(token).for_each(|it| it.requested = 0);
        for node in &mut self.nodes {
            node.grants[token] = false;
            node.delayed.iter_mut().for_each(|it| it.is_awaited &= it.token != token);
        }
    }

    /// Releases the members that have just ended, and then the hosts that have no member.
    fn release_ended(&mut self, flaw: Flaw) {
        for token in 0..TOKENS {
            let Lease { validity, ttl, host, .. } = self.leases[token];
            if ttl == 0 || validity > 0 && (token < MEMBERS || self.group(token).count() > 0) {
                continue;
            }
            self.end_round(token);
            self.leases[token] = Lease::default();
            if flaw != Flaw::KeepsPartialEntry || host == token {
                self.nodes.iter_mut().for_each(|it| it.entries[token] = 0);
            }
            if flaw == Flaw::RevealsHostToken {
                self.nodes.iter_mut().for_each(|it| it.entries[host] = 0);
            }
        }
    }

    fn violation(&self) -> Option<&'static str> {
        let members = &self.leases[..MEMBERS];
        let listed = |it: &Lease| {
            self.nodes.iter().filter(|node| node.entries[it.host] >= it.validity).count()
        };
        if members.iter().any(|it| listed(it) < QUORUM) {
            return Some("unprotected");
        }
        let has_leak =
            |node: &Node| (0..TOKENS).any(|it| node.entries[it] > 0 && !node.orphans[it]);
        (members.iter().all(|it| it.validity == 0) && self.nodes.iter().any(has_leak))
            .then_some("leaked")
    }
}

/// Returns the number of reachable states, or a violation and a shortest trace that leads to it.
fn search(flaw: Flaw, calls_left: u32, delays_left: u32, ttl_max: u8) -> Result<usize, String> {
    let mut search = Search::new([State { calls_left, delays_left, ..State::default() }]);
    let violation = search.run(|search, state| {
        if let Some(violation) = state.violation() {
            return Some(format!("{violation}: {:?}", search.steps(search.current)));
        }
        for step in state.steps(ttl_max, flaw) {
            let mut next = state.clone();
            next.apply(step, flaw);
            // The nodes are interchangeable, so their numbers in a trace can change at each step.
            next.nodes.sort_unstable();
            search.add(step, next);
        }
        None
    });
    println!("{flaw:?}: {search}");
    violation.map_or(Ok(search.states.len()), Err)
}

#[test]
fn members_are_protected_and_released() {
    assert!(search(Flaw::None, 3, 1, 2).unwrap() > 1_000);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_members_are_protected_and_released() {
    assert!(search(Flaw::None, 4, 2, 2).unwrap() > 100_000);
}

#[test]
fn each_part_of_the_design_is_needed() {
    use Flaw::*;
    for (flaw, calls, delays, expected) in [
        (MovesToEarlierHost, 2, 0, "unprotected"),
        (SendsAskersTtl, 3, 0, "unprotected"),
        (LeavesBeforeQuorum, 2, 1, "unprotected"),
        (RevealsHostToken, 2, 0, "unprotected"),
        (JoinsUncapped, 2, 0, "unprotected"),
        (ExtendsUncapped, 3, 0, "unprotected"),
        (ShortensMemberLate, 2, 0, "unprotected"),
        (ShortensHostLate, 3, 0, "unprotected"),
        (ShortensWhenLate, 3, 1, "unprotected"),
        (UndoesFailedSeparation, 3, 1, "unprotected"),
        (ExtendsWhileSeparating, 3, 0, "unprotected"),
        (KeepsPartialEntry, 2, 0, "leaked"),
    ] {
        let result = search(flaw, calls, delays, 2);
        assert!(result.as_ref().is_err_and(|it| it.starts_with(expected)), "{flaw:?}: {result:?}");
    }
}

/// The tokens below this number belong to members, and the rest to hosts.
const MEMBERS: usize = 3;
const TOKENS: usize = MEMBERS + 2;
const QUORUM: usize = 2;
