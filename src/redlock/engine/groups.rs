//! The table of reader groups. It refers to leases by ID, and `sharing.rs` changes them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use crate::{
    error::{Attempt, ReleaseError},
    redlock::{
        keys::KeyHasher,
        lease::{Lease, Phase},
        request::Request,
        rules::{Terms, TokenReads},
        util::{BySlot, LeaseId, LeaseTag, Slab, ids::Id, names},
    },
    types::{Time, Token, Ttl},
};

/// The readers of one locker that share an entry, or would share the next one.
#[derive(Debug)]
pub(super) struct Groups {
    groups: Slab<Group>,
    /// The part that each reader's lease plays, by slab slot.
    seats: BySlot<Seat>,
    /// The latest entries for each [name](Self::name).
    latest: HashMap<u64, Latest, KeyHasher>,
    pub(super) token_reads: TokenReads,
}

/// The members of one host.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) host: Option<LeaseId>,
    /// The members, by their current TTL and slab slot.
    members: BTreeMap<(Ttl, u32), LeaseId>,
    /// The members that wait for the host's next extension, each with its node timeout.
    pub(super) waiting: Vec<(LeaseId, Duration)>,
    /// The members that wait for the host's current extension.
    pub(super) extending: Vec<(LeaseId, Duration)>,
    /// `true` if a move has made that extension start again. A second move could starve it.
    pub(super) has_restarted_extension: bool,
    /// `true` if a quorum has denied a member's keep-alive extension.
    pub(super) has_denied_keep_alive: bool,
    /// `true` if a member's release has not found the host's entry, so that no reader may join it.
    pub(super) is_closed: bool,
    /// The releases whose results have yet to be reported, oldest first.
    pub(super) departures: VecDeque<Departure>,
    /// When the latest host that its release did not find was requested, and the votes on that.
    loss: Option<(Time, Attempt)>,
    /// The slab slots of the members whose commands name the host, so that the group cannot move.
    pub(super) separating: BTreeSet<u32>,
    /// The slab slots of the members whose first attempt to separate is running.
    pub(super) copying: BTreeSet<u32>,
    /// The members whose separations wait for one of those to end.
    pub(super) postponed: VecDeque<LeaseId>,
    /// The slab slots of the members that watch the lock.
    pub(super) watching: BTreeSet<u32>,
    /// Those of `watching` that have not heard of a waiter.
    pub(super) unsignalled: BTreeSet<u32>,
}

/// A round of releases, and the members that take its result.
#[derive(Debug)]
pub(super) struct Departure {
    /// The host or member whose release the nodes vote on.
    pub(super) round: LeaseId,
    pub(super) members: Vec<LeaseId>,
    /// `true` if further members may take the result, as long as the release is unsent.
    pub(super) is_shareable: bool,
    pub(super) result: Option<Result<(), ReleaseError>>,
}

/// The latest reader with an entry of its own, the latest host, and the latest attempt or offer.
/// Each may have been released.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latest {
    pub(super) lone: Option<LeaseId>,
    pub(super) host: Option<LeaseId>,
    pub(super) attempt: Option<LeaseId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seat {
    group: Option<Id<Group>>,
    /// The name under which the lease may be among the latest entries.
    name: Option<u64>,
    /// The TTL under which a member is listed.
    ttl: Ttl,
}

impl Departure {
    pub(super) fn new(round: LeaseId) -> Self {
        Self { round, members: Vec::new(), is_shareable: false, result: None }
    }
}

impl Group {
    pub(super) fn can_move(&self) -> bool {
        self.separating.is_empty() && !self.has_restarted_extension
    }

    pub(super) fn has_one_member(&self) -> bool {
        self.members.len() == 1
    }

    /// Removes the oldest departure if it has its result. Returns its members and that result.
    pub(super) fn pop_settled_departure(
        &mut self,
    ) -> Option<(Vec<LeaseId>, Result<(), ReleaseError>)> {
        let result = self.departures.front_mut()?.result.take()?;
        Some((self.departures.pop_front()?.members, result))
    }

    /// Records that the host that was requested at `acquired_at` had lost its entry.
    pub(super) fn record_loss(&mut self, acquired_at: Time, attempt: &Attempt) {
        if self.loss_since(acquired_at).is_none() {
            self.loss = Some((acquired_at, attempt.clone()));
        }
    }

    /// Returns the votes that show the loss of a host that was requested at `time` or later.
    pub(super) fn loss_since(&self, time: Time) -> Option<&Attempt> {
        let (acquired_at, attempt) = self.loss.as_ref()?;
        (time <= *acquired_at).then_some(attempt)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = LeaseId> {
        self.members.values().copied()
    }

    pub(super) fn longest_ttl(&self) -> Option<Ttl> {
        self.members.last_key_value().map(|((ttl, _), _)| *ttl)
    }
}

impl Groups {
    pub(super) fn new(seed: u64) -> Self {
        let (groups, seats, token_reads) = Default::default();
        Self { groups, seats, latest: HashMap::with_hasher(KeyHasher(seed)), token_reads }
    }

    /// Returns a hash that is equal for readers that can share an entry. For one key, different
    /// terms have different names.
    pub(super) fn name(&self, key: &[u8], terms: Terms) -> u64 {
        let terms = terms.ttl.millis() * 2 + u64::from(terms.is_kept_alive);
        names::seeded_hash(self.latest.hasher().0, key) ^ terms
    }

    pub(super) fn latest(&self, name: u64) -> Latest {
        self.latest.get(&name).copied().unwrap_or_default()
    }

    /// Returns the group in which `id` is or was a member or host. `id` must not have been freed.
    pub(super) fn of(&mut self, id: LeaseId) -> Option<&mut Group> {
        self.groups.get_mut(self.seats.at(id.slot()).group?)
    }

    pub(super) fn host_of(&mut self, id: LeaseId) -> Option<LeaseId> {
        self.of(id)?.host
    }

    /// Returns the token for an attempt of `request`. That is `random`, with the leading digits of
    /// any entry that the attempt may replace.
    #[inline]
    pub(super) fn token_for(
        &self,
        request: &Request,
        leases: &Slab<Lease, LeaseTag>,
        random: Token,
    ) -> Token {
        let Some(terms) = request.terms() else {
            return random;
        };
        let Latest { host, attempt, .. } = self.latest(self.name(request.key(), terms));
        let may_host = |lease: &&Lease| match lease.phase() {
            Phase::Offered { .. } | Phase::Claiming { .. } => true,
            phase => phase.is_held() && lease.is_host(),
        };
        match [host, attempt].into_iter().filter_map(|id| leases.get(id?)).find(may_host) {
            Some(other) => random.in_group_of(other.token()),
            None => random,
        }
    }

    /// Records the attempt or offer `id` of `request`, if that is a reader that may share.
    #[inline]
    pub(super) fn add_attempt(&mut self, request: &Request, id: LeaseId) {
        if let Some(terms) = request.terms() {
            let name = self.name(request.key(), terms);
            self.latest.entry(name).or_default().attempt = Some(id);
            self.seats.at(id.slot()).name = Some(name);
        }
    }

    pub(super) fn add_lone(&mut self, name: u64, id: LeaseId) {
        self.latest.entry(name).or_default().lone = Some(id);
        self.seats.at(id.slot()).name = Some(name);
    }

    /// Makes `id` the host of the group of `replaced`, or of a new group.
    pub(super) fn add_host(&mut self, name: u64, id: LeaseId, replaced: Option<LeaseId>) {
        let group = replaced.and_then(|old| self.seats.at(old.slot()).group);
        let group = Some(group.unwrap_or_else(|| self.groups.claim().0));
        *self.seats.at(id.slot()) = Seat { group, name: Some(name), ..Seat::default() };
        self.latest.entry(name).or_default().host = Some(id);
        self.of(id).into_iter().for_each(|group| group.host = Some(id));
    }

    /// Lists `id` with `ttl` as a member of the group of `host`, or updates its TTL.
    pub(super) fn set_member(&mut self, id: LeaseId, host: LeaseId, ttl: Ttl) {
        let seat = Seat { group: self.seats.at(host.slot()).group, ttl, ..Seat::default() };
        let old = std::mem::replace(self.seats.at(id.slot()), seat);
        if let Some(group) = self.of(id) {
            group.members.remove(&(old.ttl, id.slot()));
            group.members.insert((ttl, id.slot()), id);
        }
    }

    /// Removes the member `id`. Returns its host, and `true` if it was the last member.
    pub(super) fn remove_member(&mut self, id: LeaseId) -> Option<(LeaseId, bool)> {
        let seat = self.seats.at(id.slot());
        let group = self.groups.get_mut(seat.group?)?;
        group.members.remove(&(seat.ttl, id.slot()))?;
        for set in [&mut group.separating, &mut group.watching, &mut group.unsignalled] {
            set.remove(&id.slot());
        }
        let (host, is_empty) = (group.host?, group.members.is_empty());
        self.free_if_unused(id);
        Some((host, is_empty))
    }

    /// Frees the group of `id` if it has neither a member nor a departure.
    pub(super) fn free_if_unused(&mut self, id: LeaseId) {
        let group_id = self.seats.at(id.slot()).group.expect("the lease has been in a group");
        let group = self.groups.get_mut(group_id).expect("a group is freed only here");
        if group.members.is_empty() && group.departures.is_empty() {
            *group = Group::default();
            self.groups.free(group_id);
        }
    }

    /// Forgets the reader's lease `id`, which is about to be freed.
    pub(super) fn forget(&mut self, id: LeaseId) {
        let name = self.seats.get_mut(id.slot()).and_then(|seat| std::mem::take(seat).name);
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
}
