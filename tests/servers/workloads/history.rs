//! The log format of the clients, and the safety checks on their combined history.
//!
//! A client claims a resource from the grant until the validity ends or the client gives up the
//! lock, which it logs beforehand. The number of overlapping claims on a resource must stay within
//! its limit, and fencing tokens must increase.
//!
//! All times are nanoseconds on one clock, which every process on the machine shares and which
//! keeps running while a process is stopped.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

/// An interval in which a client relied on a lock. Each extension adds another claim.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Claim {
    pub resource: String,
    pub token: String,
    pub from: u64,
    /// The exclusive end of the interval.
    pub until: u64,
    /// The maximum number of concurrent holders, including this one.
    pub together: u32,
}

/// A fencing token that a client received.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fenced {
    pub resource: String,
    pub number: u64,
    /// The time at which the request started. `given` is the time at which it completed.
    pub asked: u64,
    pub given: u64,
}

/// The events of one client or of all clients.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub claims: Vec<Claim>,
    pub fenced: Vec<Fenced>,
    /// The tokens of released locks, from clients that later settled.
    pub released: HashSet<String>,
    /// The private resources of clients that have settled.
    pub own: HashSet<String>,
    /// The number of resources that were acquired again after the faults.
    pub proved: usize,
    /// Other event counts, by name.
    pub counts: BTreeMap<String, u64>,
}

impl History {
    /// Parses a client's log, in which each line is a [`Line`].
    pub fn read(log: &str) -> Self {
        let mut history = Self::default();
        let (mut released, mut own) = (HashSet::new(), HashSet::new());
        for line in log.lines() {
            match Line::read(line) {
                Line::Claim(claim) => history.claims.push(claim),
                Line::Fenced(fenced) => history.fenced.push(fenced),
                Line::LetGo { token, at } => {
                    let of_it =
                        history.claims.iter_mut().rev().filter(|claim| claim.token == token);
                    of_it.for_each(|claim| claim.until = claim.until.min(at));
                }
                Line::Own { resource } => drop(own.insert(resource)),
                Line::Released { token } => drop(released.insert(token)),
                Line::Settled { unconfirmed: 0 } => {
                    history.released = std::mem::take(&mut released);
                    history.own = std::mem::take(&mut own);
                }
                Line::Settled { .. } => *history.counts.entry("unsettled".into()).or_default() += 1,
                Line::Proved { .. } => history.proved += 1,
                Line::Count { what } => *history.counts.entry(what).or_default() += 1,
            }
        }
        history
    }

    /// Returns `true` if the history has enough activity for a run of length `time`.
    pub fn has_enough(&self, time: Duration) -> bool {
        let secs = time.as_secs() as usize;
        let kinds: HashSet<_> = self.claims.iter().map(|claim| claim.together).collect();
        let has_all_kinds = kinds.len() == 3;
        has_all_kinds
            && self.locks() >= 5 * secs
            && 2 * self.extensions() >= secs
            && self.fenced.len() >= secs
    }

    pub fn add(&mut self, other: Self) {
        self.claims.extend(other.claims);
        self.fenced.extend(other.fenced);
        self.released.extend(other.released);
        self.own.extend(other.own);
        self.proved += other.proved;
        for (what, count) in other.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }

    /// Returns the number of distinct locks that were held.
    pub fn locks(&self) -> usize {
        self.claims.iter().map(|claim| &claim.token).collect::<HashSet<_>>().len()
    }

    /// Returns the number of claims that extended an earlier one.
    pub fn extensions(&self) -> usize {
        let first = |claim: &Claim| (claim.resource.clone(), claim.token.clone());
        self.claims.len() - self.claims.iter().map(first).collect::<HashSet<_>>().len()
    }
}

/// Returns the pairs of claims that exceed a resource's holder limit. Each pair has an active claim
/// and the claim that exceeded the limit.
pub fn overlaps(claims: &[Claim]) -> Vec<[&Claim; 2]> {
    let mut by_start: Vec<_> = claims.iter().filter(|claim| claim.from < claim.until).collect();
    by_start.sort_by_key(|claim| (&claim.resource, claim.from));
    let mut overlaps = Vec::new();
    // The claims that have not ended yet.
    let mut live: Vec<&Claim> = Vec::new();
    for claim in by_start {
        live.retain(|other| other.resource == claim.resource && claim.from < other.until);
        live.push(claim);
        let tokens: HashSet<_> = live.iter().map(|claim| &claim.token).collect();
        if live.iter().any(|claim| tokens.len() > claim.together as usize) {
            let others = live.iter().filter(|other| other.token != claim.token);
            overlaps.extend(others.map(|other| [*other, claim]));
        }
    }
    overlaps
}

/// Returns the pairs of fencing tokens of one resource that are out of order: they are equal, or
/// the second is lower although it was requested after the first was granted.
pub fn disorders(fenced: &[Fenced]) -> Vec<[&Fenced; 2]> {
    let mut by_number: Vec<_> = fenced.iter().collect();
    by_number.sort_by_key(|fenced| (&fenced.resource, fenced.number));
    let neighbours = by_number.windows(2).map(|pair| [pair[0], pair[1]]);
    let same = |[a, b]: &[&Fenced; 2]| a.resource == b.resource && a.number == b.number;
    let mut disorders: Vec<_> = neighbours.filter(same).collect();
    let mut by_start = by_number;
    by_start.sort_by_key(|fenced| (&fenced.resource, fenced.asked));
    let mut by_end = by_start.clone();
    by_end.sort_by_key(|fenced| (&fenced.resource, fenced.given));
    let mut ended = by_end.into_iter().peekable();
    let mut highest: Option<&Fenced> = None;
    for fenced in by_start {
        highest = highest.filter(|highest| highest.resource == fenced.resource);
        let place = (&fenced.resource, fenced.asked);
        while let Some(before) = ended.next_if(|other| (&other.resource, other.given) < place) {
            let higher = highest.is_none_or(|highest| highest.number < before.number);
            if before.resource == fenced.resource && higher {
                highest = Some(before);
            }
        }
        disorders.extend(
            highest.filter(|highest| highest.number > fenced.number).map(|before| [before, fenced]),
        );
    }
    disorders
}

/// One line of a client's log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Line {
    Claim(Claim),
    Fenced(Fenced),
    /// The client stopped relying on the lock with this `token` at time `at`. Each claim that was
    /// logged earlier for the token ends at that time, unless it has already ended.
    LetGo {
        token: String,
        at: u64,
    },
    /// A private resource that is about to be requested. Its keys must be gone at the end, whatever
    /// the result.
    Own {
        resource: String,
    },
    /// A released token. Its keys must be gone at the end.
    Released {
        token: String,
    },
    /// The client has shut down its locker, with this number of unconfirmed releases.
    Settled {
        unconfirmed: usize,
    },
    Proved {
        resource: String,
    },
    Count {
        what: String,
    },
}

impl Line {
    fn read(line: &str) -> Self {
        let mut words = line.split(' ').map(String::from);
        let mut word = || words.next().unwrap_or_else(|| panic!("{line}"));
        let number = |word: String| word.parse().unwrap_or_else(|_| panic!("{line}"));
        match word().as_str() {
            "claim" => Self::Claim(Claim {
                resource: word(),
                token: word(),
                from: number(word()),
                until: number(word()),
                together: number(word()) as u32,
            }),
            "fenced" => Self::Fenced(Fenced {
                resource: word(),
                number: number(word()),
                asked: number(word()),
                given: number(word()),
            }),
            "let-go" => Self::LetGo { token: word(), at: number(word()) },
            "own" => Self::Own { resource: word() },
            "released" => Self::Released { token: word() },
            "settled" => Self::Settled { unconfirmed: number(word()) as usize },
            "proved" => Self::Proved { resource: word() },
            "count" => Self::Count { what: word() },
            _ => panic!("{line}"),
        }
    }
}

impl std::fmt::Display for Line {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Claim(Claim { resource, token, from, until, together }) => {
                write!(f, "claim {resource} {token} {from} {until} {together}")
            }
            Self::Fenced(Fenced { resource, number, asked, given }) => {
                write!(f, "fenced {resource} {number} {asked} {given}")
            }
            Self::LetGo { token, at } => write!(f, "let-go {token} {at}"),
            Self::Own { resource } => write!(f, "own {resource}"),
            Self::Released { token } => write!(f, "released {token}"),
            Self::Settled { unconfirmed } => write!(f, "settled {unconfirmed}"),
            Self::Proved { resource } => write!(f, "proved {resource}"),
            Self::Count { what } => write!(f, "count {what}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(resource: &str, token: &str, from: u64, until: u64) -> Claim {
        Claim { resource: resource.into(), token: token.into(), from, until, together: 1 }
    }

    fn shared(token: &str, from: u64, until: u64, together: u32) -> Claim {
        Claim { together, ..claim("r", token, from, until) }
    }

    fn pairs(claims: &[Claim]) -> Vec<String> {
        let pair = |[a, b]: &[&Claim; 2]| format!("{}{}", a.token, b.token);
        overlaps(claims).iter().map(pair).collect()
    }

    #[test]
    fn consecutive_claims_do_not_overlap() {
        let claims = [claim("r", "a", 0, 10), claim("r", "b", 10, 20), claim("r", "c", 20, 21)];
        assert!(pairs(&claims).is_empty());
        let backwards: Vec<_> = claims.into_iter().rev().collect();
        assert!(pairs(&backwards).is_empty());
    }

    #[test]
    fn other_resources_and_own_extensions_do_not_overlap() {
        let claims = [claim("r", "a", 0, 10), claim("s", "b", 0, 10), claim("r", "a", 5, 20)];
        assert!(pairs(&claims).is_empty());
    }

    #[test]
    fn one_shared_instant_is_an_overlap() {
        assert_eq!(pairs(&[claim("r", "b", 9, 20), claim("r", "a", 0, 10)]), ["ab"]);
    }

    #[test]
    fn every_nested_claim_is_detected() {
        let claims = [claim("r", "a", 0, 100), claim("r", "b", 10, 20), claim("r", "c", 50, 60)];
        assert_eq!(pairs(&claims), ["ab", "ac"]);
    }

    #[test]
    fn an_extension_overlaps_too() {
        let claims = [claim("r", "a", 0, 10), claim("r", "a", 9, 30), claim("r", "b", 12, 20)];
        assert_eq!(pairs(&claims), ["ab"]);
    }

    #[test]
    fn shared_claims_overlap_only_above_their_limit() {
        let readers = [shared("a", 0, 10, u32::MAX), shared("b", 5, 20, u32::MAX)];
        assert!(pairs(&readers).is_empty());
        assert_eq!(pairs(&[&readers[..], &[claim("r", "w", 12, 13)]].concat()), ["bw"]);
        assert_eq!(pairs(&[&[claim("r", "w", 0, 6)], &readers[..]].concat()), ["wa", "wb", "ab"]);
        let permits = [shared("a", 0, 10, 2), shared("b", 5, 20, 2), shared("b", 6, 30, 2)];
        assert!(pairs(&permits).is_empty());
        assert!(pairs(&[&permits[..], &[shared("c", 10, 12, 2)]].concat()).is_empty());
        assert_eq!(pairs(&[&permits[..], &[shared("c", 9, 12, 2)]].concat()), ["ac", "bc", "bc"]);
    }

    #[test]
    fn empty_claim_is_ignored() {
        assert!(pairs(&[claim("r", "a", 0, 10), claim("r", "b", 5, 5)]).is_empty());
    }

    fn fenced(resource: &str, number: u64, asked: u64, given: u64) -> Fenced {
        Fenced { resource: resource.into(), number, asked, given }
    }

    fn numbers(fenced: &[Fenced]) -> Vec<[u64; 2]> {
        disorders(fenced).iter().map(|pair| pair.map(|fenced| fenced.number)).collect()
    }

    #[test]
    fn increasing_and_concurrent_tokens_are_in_order() {
        let in_turn = [fenced("r", 1, 0, 1), fenced("r", 3, 2, 3), fenced("s", 2, 4, 5)];
        assert!(numbers(&in_turn).is_empty());
        assert!(numbers(&[fenced("r", 2, 0, 10), fenced("r", 1, 5, 15)]).is_empty());
    }

    #[test]
    fn decreasing_tokens_are_detected() {
        assert_eq!(numbers(&[fenced("r", 2, 0, 1), fenced("r", 1, 2, 3)]), [[2, 1]]);
        let behind = [fenced("r", 9, 0, 1), fenced("r", 1, 0, 2), fenced("r", 8, 3, 4)];
        assert_eq!(numbers(&behind), [[9, 8]]);
        let other = [fenced("q", 99, 0, 1), fenced("r", 5, 1, 2), fenced("r", 4, 3, 4)];
        assert_eq!(numbers(&other), [[5, 4]]);
    }

    #[test]
    fn duplicate_token_is_detected() {
        assert_eq!(numbers(&[fenced("r", 2, 0, 10), fenced("r", 2, 5, 15)]), [[2, 2]]);
        assert!(numbers(&[fenced("r", 2, 0, 10), fenced("s", 2, 5, 15)]).is_empty());
    }

    #[test]
    fn letting_go_truncates_only_earlier_claims() {
        let lines = [
            Line::Claim(claim("r", "a", 0, 100)),
            Line::LetGo { token: "a".into(), at: 10 },
            Line::Claim(claim("r", "a", 12, 50)),
        ];
        let log: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let history = History::read(&log);
        assert_eq!(history.claims, [claim("r", "a", 0, 10), claim("r", "a", 12, 50)]);
        assert_eq!((history.locks(), history.extensions()), (1, 1));
    }

    #[test]
    fn releases_count_only_after_the_client_settles() {
        let released = |rest: &str| {
            let history = History::read(&format!("own r\nreleased a\nreleased b\n{rest}"));
            (history.own.len(), history.released.len())
        };
        assert_eq!(released(""), (0, 0));
        assert_eq!(released("settled 1\n"), (0, 0));
        assert_eq!(released("settled 0\n"), (1, 2));
    }
}
