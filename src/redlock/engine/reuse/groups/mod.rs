//! Reader groups: a locker's overlapping readers share one entry on the nodes.
//!
//! The *host* is an ordinary reader's lease without a guard. Each guard is a *member*, which has an
//! ID but no lease. The group stores its [`Share`]. All tokens of a group begin with the same
//! digits, by which an operator can follow it across moves.
//!
//! - **Extension.** A member's extension takes its result from the host's next one, which uses the
//!   longest TTL of any member.
//! - **Move.** A later reader acquires a new host, and the group moves to it. A waiting writer
//!   blocks that acquire, so the group drains.
//! - **Separation.** When a caller reads a member's token, the member gets a *linked* lease, whose
//!   extension copies the host's entry for that token. The member leaves the group when a quorum
//!   has done so, and tries again until then. The copy never shortens an entry, which another
//!   process may have adopted.
//! - **Departure.** A member's awaited release checks the host's entry, through a linked lease too.

mod departures;
mod group;
mod joining;
mod members;

use std::{collections::BTreeMap, hash::BuildHasher};

use self::group::{Group, Member};
use crate::{
    redlock::{
        engine::leases::Leases,
        keys::{SeededMap, seeded_map},
        lease::{Lease, Phase, Share},
        request::Request,
        rules::{Terms, TokenReads},
        util::{BySlot, LeaseId},
    },
    types::{Time, Token},
};

/// The readers of one locker that share an entry, or would share the next one.
#[derive(Debug)]
pub(in crate::redlock::engine) struct Groups {
    /// The groups, each under the ID of its first host.
    groups: BTreeMap<LeaseId, Box<Group>>,
    /// The part that each reader's ID plays, by slab slot.
    seats: BySlot<Seat>,
    /// The latest entries for each [name](Self::name).
    latest: SeededMap<u64, Latest>,
    /// The key of the group of each lost member whose guard has yet to be released.
    lost: BTreeMap<LeaseId, LeaseId>,
    pub(in crate::redlock::engine) token_reads: TokenReads,
}

/// The latest reader with an entry of its own, the latest host, and the latest attempt or offer.
/// Each may have been released, but not freed.
#[derive(Clone, Copy, Debug, Default)]
struct Latest {
    lone: Option<LeaseId>,
    host: Option<LeaseId>,
    attempt: Option<LeaseId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seat {
    /// The key of the group in which the ID is or was a member or host.
    group: Option<LeaseId>,
    /// The name under which the lease may be among the latest entries.
    name: Option<u64>,
}

// Members.
impl Groups {
    pub(in crate::redlock::engine) fn new(seed: u64) -> Self {
        let (groups, seats, lost, token_reads) = Default::default();
        Self { groups, seats, latest: seeded_map(seed), lost, token_reads }
    }

    /// Returns the share of `id`, if that is a member without a lease.
    pub(in crate::redlock::engine) fn share(&self, id: LeaseId) -> Option<&Share> {
        self.find(id)?.find(id)?.share.as_ref()
    }

    /// Returns the host of `id`, if that is a member without a lease.
    pub(in crate::redlock::engine) fn host_of(&self, id: LeaseId) -> Option<LeaseId> {
        self.share(id)?;
        Some(self.find(id)?.host)
    }

    /// Returns the host of the member `id`, with or without a lease.
    pub(in crate::redlock::engine) fn host_for(&self, id: LeaseId) -> LeaseId {
        self.find(id).expect("the reader has a seat in a group").host
    }

    /// Returns the host of `id`, if that is a lost member whose group still exists.
    pub(in crate::redlock::engine) fn host_of_lost(&self, id: LeaseId) -> Option<LeaseId> {
        Some(self.groups.get(self.lost.get(&id)?)?.host)
    }

    /// Iterates over the lost members whose guards the entry of `host` is defended for.
    pub(in crate::redlock::engine) fn lost_members(
        &self,
        host: LeaseId,
    ) -> impl Iterator<Item = LeaseId> {
        let group = self.find(host).filter(|group| group.host == host);
        group.into_iter().flat_map(|group| group.lost.keys().copied())
    }

    /// Iterates over the shares of the members that rely on `id`. There are none unless it is a host.
    pub(in crate::redlock::engine) fn shares_of(
        &self,
        id: LeaseId,
    ) -> impl Iterator<Item = &Share> {
        let group = self.find(id).filter(|group| group.host == id);
        group.into_iter().flat_map(Group::members).filter_map(|(_, member)| member.share.as_ref())
    }

    /// Returns `true` if the guard of the member `id` has not ended.
    pub(in crate::redlock::engine) fn has_guard(&mut self, id: LeaseId) -> bool {
        self.of(id).member(id).ending.is_none()
    }

    /// Returns the members without a lease whose next extension is a separation.
    pub(in crate::redlock::engine) fn unseparated(&self) -> Vec<LeaseId> {
        self.select(|member| member.share.as_ref().is_some_and(Share::awaits_separation))
    }

    /// See [`Share::join_other_extensions`].
    pub(in crate::redlock::engine) fn join_other_extensions(
        &mut self,
        now: Time,
        id: LeaseId,
    ) -> bool {
        self.of(id).share(id).join_other_extensions(now)
    }

    /// Prepares the extension of the host or linked lease `id` that is about to begin.
    pub(in crate::redlock::engine) fn prepare_extension(
        &mut self,
        id: LeaseId,
        leases: &mut Leases,
    ) {
        let group = self.of(id);
        if id != group.host {
            let (lease, host) = leases.pair(id, group.host);
            lease.follow(host);
        } else if leases[id].has_requested_extension() {
            leases[id].choose_ttl(group.begin_extension());
        }
    }

    /// Returns the members of `host` that must be told that another request waits for the lock.
    pub(in crate::redlock::engine) fn signal(
        &mut self,
        host: LeaseId,
    ) -> impl Iterator<Item = LeaseId> + use<> {
        self.of(host).signal().into_iter()
    }

    /// Records that the guard of the member `id` has been told to stop.
    fn add_lost(&mut self, id: LeaseId) {
        let key = self.seats.at(id.slot()).group.expect("the reader has a seat in a group");
        self.lost.insert(id, key);
        let group = self.of(id);
        let prolonged_until = group.member(id).prolonged_until;
        group.lost.insert(id, prolonged_until);
    }

    /// Records that the caller of the held or lost member `id` of `host` needs a defence `until` that
    /// time. The host takes that over when its own defence begins, unless the member has left.
    pub(in crate::redlock::engine) fn plan_defence(
        &mut self,
        host: LeaseId,
        id: LeaseId,
        until: Time,
    ) {
        let group = self.of(host);
        let planned = match group.lost.get_mut(&id) {
            Some(planned) => planned,
            None => &mut group.member(id).prolonged_until,
        };
        *planned = until.max(*planned);
    }

    /// Forgets the guard `id`, if it is a lost member's. Returns its host, and `true` if it was
    /// the last one.
    #[inline]
    pub(in crate::redlock::engine) fn remove_lost(
        &mut self,
        id: LeaseId,
    ) -> Option<(LeaseId, bool)> {
        let group = self.groups.get_mut(&self.lost.remove(&id)?)?;
        group.lost.remove(&id);
        Some((group.host, group.lost.is_empty()))
    }

    /// Forgets the reader `id`, which is about to be freed or has separated.
    pub(in crate::redlock::engine) fn forget(&mut self, id: LeaseId) {
        let Seat { group, name } = std::mem::take(self.seats.at(id.slot()));
        if let Some(key) = group {
            let group = self.groups.get_mut(&key).expect("a group outlasts its seats");
            group.seats -= 1;
            if group.seats == 0 {
                self.groups.remove(&key);
            }
        }
        // The name has no record if later leases have replaced this one and ended.
        let Some((name, latest)) = name.and_then(|it| Some((it, self.latest.get_mut(&it)?))) else {
            return;
        };
        latest.lone.take_if(|lone| *lone == id);
        latest.host.take_if(|host| *host == id);
        latest.attempt.take_if(|attempt| *attempt == id);
        if latest.lone.or(latest.host).or(latest.attempt).is_none() {
            self.latest.remove(&name);
        }
    }

    /// Returns the group that the slot of `id` belongs to. `id` may be stale.
    fn find(&self, id: LeaseId) -> Option<&Group> {
        Some(&self.groups[&self.seats.get(id.slot())?.group?])
    }

    /// Returns the group in which `id` is or was a member or host.
    fn of(&mut self, id: LeaseId) -> &mut Group {
        let key = self.seats.at(id.slot()).group.expect("the reader has a seat in a group");
        self.groups.get_mut(&key).expect("a group outlasts its seats")
    }

    fn select(&self, is_wanted: impl Fn(&Member) -> bool) -> Vec<LeaseId> {
        let members = self.groups.values().flat_map(|group| group.members());
        members.filter(|(_, member)| is_wanted(member)).map(|(id, _)| id).collect()
    }

    /// Gives `id` a seat in the group of `other`, and returns that group.
    fn seat_beside(&mut self, id: LeaseId, other: LeaseId) -> &mut Group {
        self.seats.at(id.slot()).group = self.seats.at(other.slot()).group;
        let group = self.of(id);
        group.seats += 1;
        group
    }
}

// The entries that a new reader could share.
impl Groups {
    /// Returns a hash that is equal for readers that can share an entry. For one key, different
    /// terms have different names.
    fn name(&self, key: &[u8], terms: Terms) -> u64 {
        let terms = terms.ttl.millis() * 2 + u64::from(terms.is_kept_alive);
        self.latest.hasher().hash_one(key) ^ terms
    }

    fn latest(&self, name: u64) -> Latest {
        self.latest.get(&name).copied().unwrap_or_default()
    }

    /// Returns the token for an attempt of `request`. That is `random`, with the leading digits of
    /// any entry that the attempt may replace.
    ///
    /// A host's successor is marked like a member, because its entry too is younger than its readers.
    #[inline]
    pub(in crate::redlock::engine) fn token_for(
        &self,
        request: &Request,
        leases: &Leases,
        random: Token,
    ) -> Token {
        let Some(terms) = request.terms() else {
            return random;
        };
        let Latest { host, attempt, .. } = self.latest(self.name(request.key(), terms));
        let may_host = |lease: &&Lease| match lease.phase() {
            Phase::Offered { .. } | Phase::Acquiring { .. } => true,
            phase => phase.is_held() && lease.is_host(),
        };
        match [host, attempt].into_iter().flatten().map(|id| &leases[id]).find(may_host) {
            Some(host) if host.is_host() => random.for_member_of(host.token()),
            Some(other) => random.in_group_of(other.token()),
            None => random,
        }
    }

    /// Records the attempt or offer `id` of `request`, if that is a reader that may share.
    #[inline]
    pub(in crate::redlock::engine) fn add_attempt(&mut self, request: &Request, id: LeaseId) {
        if let Some(terms) = request.terms() {
            let name = self.name(request.key(), terms);
            self.latest.entry(name).or_default().attempt = Some(id);
            self.seats.at(id.slot()).name = Some(name);
        }
    }

    fn add_lone(&mut self, name: u64, id: LeaseId) {
        self.latest.entry(name).or_default().lone = Some(id);
        self.seats.at(id.slot()).name = Some(name);
    }

    /// Returns the name of the group that `request` could join, and its latest entries that are
    /// held.
    fn held_entries(&self, request: &Request, leases: &Leases) -> Option<(u64, Latest)> {
        let terms = request.terms()?;
        if self.token_reads.are_common() {
            return None;
        }
        let name = self.name(request.key(), terms);
        let is_held =
            |id: &LeaseId| leases[*id].phase().is_held() && leases[*id].key() == request.key();
        let Latest { lone, host, attempt } = self.latest(name);
        Some((name, Latest { lone: lone.filter(is_held), host: host.filter(is_held), attempt }))
    }

    /// Seats the host `id` in the group of `replaced`, or in a new group.
    fn add_host(&mut self, name: u64, id: LeaseId, replaced: Option<LeaseId>) {
        self.latest.entry(name).or_default().host = Some(id);
        self.seats.at(id.slot()).name = Some(name);
        if let Some(old) = replaced {
            self.seat_beside(id, old);
        } else {
            self.groups.insert(id, Box::new(Group::new(id)));
            self.seats.at(id.slot()).group = Some(id);
        }
    }
}
