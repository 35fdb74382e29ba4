//! One reader group: its members, and what they wait for.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    time::Duration,
};

use super::departures::Departures;
use crate::{
    redlock::{lease::Share, util::LeaseId},
    types::{Time, Ttl},
};

/// The readers that share the entry of one host.
#[derive(Debug)]
pub(super) struct Group {
    /// The current host. It is held for as long as the group has a member.
    pub(super) host: LeaseId,
    members: BTreeMap<LeaseId, Member>,
    /// The members, by the TTL that the host must cover for them.
    by_ttl: BTreeSet<(Ttl, LeaseId)>,
    /// The members that wait for the host's next extension, each with its node timeout.
    waiting: BTreeMap<LeaseId, Duration>,
    /// The members that wait for the host's current extension.
    extending: BTreeMap<LeaseId, Duration>,
    /// `true` if a move has made that extension start again. A second move could starve it.
    has_restarted_extension: bool,
    /// The members that have a linked lease. Its commands name the host, so the group cannot move.
    separating: BTreeSet<LeaseId>,
    /// The members whose first attempt to separate has been admitted and has not ended.
    copying: BTreeSet<LeaseId>,
    /// The members whose separations have had to wait for one of those, oldest first.
    postponed: VecDeque<LeaseId>,
    /// The lost members whose guards have yet to be released, each with its
    /// [`Member::prolonged_until`]. The host's entry keeps writers out for them.
    pub(super) lost: BTreeMap<LeaseId, Time>,
    watching: BTreeSet<LeaseId>,
    /// Those of `watching` that have not heard of a waiter.
    unsignalled: BTreeSet<LeaseId>,
    /// `true` if a quorum has denied a member's keep-alive extension.
    pub(super) has_denied_keep_alive: bool,
    /// `true` if a member's release has not found the host's entry, so that no reader may join it.
    pub(super) is_closed: bool,
    pub(super) departures: Departures,
    /// The number of IDs that refer to the group. It is freed with the last of them.
    pub(super) seats: usize,
}

/// A reader whose guard relies on the host's entry.
#[derive(Debug)]
pub(super) struct Member {
    /// The reader's hold, until a linked lease takes it over for a separation.
    pub(super) share: Option<Share>,
    /// The member's key in [`Group::by_ttl`].
    ttl: Ttl,
    /// `true` while the member's separation is in [`Group::postponed`].
    is_postponed: bool,
    /// Set if the guard has ended before the member has got its own entry.
    pub(super) ending: Option<GuardEnding>,
    /// The time until which the member's caller has prolonged its defence.
    pub(super) prolonged_until: Time,
}

/// The way in which a member's guard has ended. It takes effect once the member has its own entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum GuardEnding {
    Detached,
    TokenReleased,
}

// Members.
impl Group {
    pub(super) fn new(host: LeaseId) -> Self {
        Self {
            host,
            members: BTreeMap::new(),
            by_ttl: BTreeSet::new(),
            waiting: BTreeMap::new(),
            extending: BTreeMap::new(),
            has_restarted_extension: false,
            separating: BTreeSet::new(),
            copying: BTreeSet::new(),
            postponed: VecDeque::new(),
            lost: BTreeMap::new(),
            watching: BTreeSet::new(),
            unsignalled: BTreeSet::new(),
            has_denied_keep_alive: false,
            is_closed: false,
            departures: Departures::default(),
            seats: 1,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (LeaseId, &Member)> {
        self.members.iter().map(|(id, member)| (*id, member))
    }

    pub(super) fn find(&self, id: LeaseId) -> Option<&Member> {
        self.members.get(&id)
    }

    pub(super) fn member(&mut self, id: LeaseId) -> &mut Member {
        self.members.get_mut(&id).expect("the reader is a member")
    }

    pub(super) fn share(&mut self, id: LeaseId) -> &mut Share {
        self.member(id).share.as_mut().expect("the member has not begun to separate")
    }

    pub(super) fn add(&mut self, id: LeaseId, share: Share) {
        let ttl = share.ttl;
        let share = Some(share);
        self.by_ttl.insert((ttl, id));
        let prolonged_until = Time::default();
        self.members
            .insert(id, Member { share, ttl, is_postponed: false, ending: None, prolonged_until });
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        let member = self.members.remove(&id).expect("the reader is a member");
        self.by_ttl.remove(&(member.ttl, id));
        self.waiting.remove(&id);
        self.extending.remove(&id);
        self.separating.remove(&id);
        self.watching.remove(&id);
        self.unsignalled.remove(&id);
    }

    /// Returns the longest TTL of any member, or `None` if there is no member.
    pub(super) fn longest_ttl(&self) -> Option<Ttl> {
        self.by_ttl.last().map(|(ttl, _)| *ttl)
    }

    pub(super) fn can_move(&self) -> bool {
        self.separating.is_empty() && !self.has_restarted_extension
    }

    /// Replaces the host. If members wait for an extension, returns its node timeout.
    pub(super) fn move_to(&mut self, host: LeaseId) -> Option<Duration> {
        self.departures.add_host(mem::replace(&mut self.host, host));
        self.is_closed = false;
        self.has_restarted_extension = !self.extending.is_empty();
        self.waiting.append(&mut self.extending);
        self.waiting.values().copied().max()
    }
}

// Extensions.
impl Group {
    /// Lets the member `id`, whose extension has begun, wait for the host's next one.
    pub(super) fn await_extension(&mut self, id: LeaseId, node_timeout: Duration) {
        let ttl = self.share(id).ttl;
        let previous = mem::replace(&mut self.member(id).ttl, ttl);
        self.by_ttl.remove(&(previous, id));
        self.by_ttl.insert((ttl, id));
        self.waiting.insert(id, node_timeout);
    }

    /// Assigns the waiting members to the host's extension that begins now. Returns its TTL.
    pub(super) fn begin_extension(&mut self) -> Ttl {
        self.extending.append(&mut self.waiting);
        self.longest_ttl().expect("a held host has a member")
    }

    /// Returns the members that take the result of the host's extension.
    pub(super) fn end_extension(&mut self) -> Vec<LeaseId> {
        self.has_restarted_extension = false;
        mem::take(&mut self.extending).into_keys().collect()
    }
}

// Separations.
impl Group {
    /// Starts the separation of the member `id` and returns its share, or postpones the separation.
    ///
    /// It is postponed only once, so that it does not keep a later extension waiting.
    pub(super) fn separate(&mut self, id: LeaseId) -> Option<Share> {
        if !mem::take(&mut self.member(id).is_postponed) {
            if self.copying.len() >= SEPARATIONS_MAX {
                self.member(id).is_postponed = true;
                self.postponed.push_back(id);
                return None;
            }
            self.copying.insert(id);
        }
        self.separating.insert(id);
        self.member(id).share.take()
    }

    /// Returns the postponed member that takes the place of the separation of `ended`, if any.
    pub(super) fn next_separation(&mut self, ended: LeaseId) -> Option<LeaseId> {
        if !self.copying.remove(&ended) {
            return None;
        }
        while let Some(id) = self.postponed.pop_front() {
            // The member may have been released or extended meanwhile.
            if self.find(id).is_some_and(|member| member.is_postponed) {
                self.copying.insert(id);
                return Some(id);
            }
        }
        None
    }
}

// Watches.
impl Group {
    /// Lets the member `id` watch the lock. Returns `false` if it already does.
    pub(super) fn watch(&mut self, id: LeaseId) -> bool {
        self.watching.insert(id) && self.unsignalled.insert(id)
    }

    pub(super) fn is_watched(&self) -> bool {
        !self.watching.is_empty()
    }

    pub(super) fn is_watched_by(&self, id: LeaseId) -> bool {
        self.watching.contains(&id)
    }

    /// Returns the watching members that have yet to hear of a waiter, which they now do.
    pub(super) fn signal(&mut self) -> BTreeSet<LeaseId> {
        mem::take(&mut self.unsignalled)
    }
}

/// The most separations of one group that run at once. Each rewrites a list that they make longer,
/// so thousands in a row would keep the nodes from answering any other command in time.
const SEPARATIONS_MAX: usize = 100;
