//! Checks on the commands that clients write, and the record of the replies that they read.

use quorlock::internal::script::Script;

use super::Check;
use crate::sim::{
    link::{Link, Said},
    wire::{Command, Step},
    world::{World, trace},
};

impl World {
    /// Checks a command that a client has written, up to `end` in the stream. Returns the number of
    /// its token. A repair `is_marking` if it has the mark of a lost guard.
    pub fn asked(&mut self, l: usize, command: Command, end: u64, is_marking: bool) -> usize {
        let Link { client: c, node: n, .. } = self.links[l];
        trace!(self, "c{c} > n{n} on link {l}: {command:?}");
        if let Command::Queue { ticket, step, .. } = command {
            self.links[l].ready = true;
            self.tally.claims += u64::from(step == Step::Claim);
            if step != Step::Leave {
                self.oracle.tickets[c] = Some(ticket);
                self.links[l].tickets.push(ticket);
            }
        }
        let Some(id) = command.token() else {
            return usize::MAX;
        };
        self.links[l].ready = true;
        let t = self.oracle.find(id);
        if self.is_from_previous_owner(c, t, command) {
            return t;
        }
        let bit = 1 << n;
        let token = &mut self.oracle.tokens[t];
        // A previous owner may still be releasing the token.
        token.client = token.adopter.unwrap_or(c);
        match command {
            Command::Set { key, .. } => self.check_claim(c, t, key, bit),
            Command::Queue { key, .. } => self.check_offer(l, t, key),
            Command::Align { .. }
            | Command::Run { script: Script::Acquire, by_source: true, .. } => {}
            Command::Run { script: Script::Acquire, key, .. } => {
                self.check_claim(c, t, key, bit);
            }
            Command::Run { script: Script::Confirm, .. } => {
                if token.heard_granted & bit == 0 {
                    let what = format!("c{c} asks n{n}, which is not known to have it, about t{t}");
                    self.violated(Check::Count, what);
                }
            }
            Command::Run { script: Script::Repair, .. } => {
                token.repair_written |= bit;
                token.is_marked |= is_marking;
                self.check_repair(c, n, t, is_marking);
                self.check_write_back(l, t);
            }
            // The client's detached lease removes its stamp, even if the token has returned since.
            Command::Run { script: Script::Extend, .. }
                if token.stamped_before_adoption & bit != 0 =>
            {
                token.stamped_before_adoption &= !bit;
            }
            Command::Run { script: Script::Extend, by_source, .. } => {
                let queued = &self.links[l].queued_before_denial;
                let was_queued = queued.iter().any(|(of, until)| *of == t && end <= *until);
                // A stamp shows that the node has got the lock since any earlier denial.
                let is_commit = token.heard_stamped & bit != 0;
                token.heard_stamped &= !bit;
                self.check_extension(l, t, by_source || was_queued || is_commit);
            }
            // This releases one resource of a multi-resource lock, and the rest stays held.
            Command::Run { key, .. } if token.parts_released() & (1 << key) != 0 => {}
            _ if self.clients[c].holds.iter().any(|hold| hold.token == t) => {}
            _ => {
                token.release_written |= bit;
                token.release_written_at.get_or_insert(self.now);
                token.released_on[n].get_or_insert(l);
            }
        }
        t
    }

    pub(super) fn check_claim(&mut self, c: usize, t: usize, key: u8, bit: u8) {
        let token = &mut self.oracle.tokens[t];
        if token.written == 0 {
            let taken = &self.oracle.taken[usize::from(key)];
            token.floor = taken.iter().copied().max().unwrap_or(0);
            token.links = self.clients[c].links;
            token.claimed = 1 << key;
        }
        // The leader of a tie may repeat an acquire once for each refusal.
        let is_in_use = token.written & !token.heard_refused & bit != 0;
        token.retried_refusals |= token.heard_refused & bit;
        token.heard_refused &= !bit;
        if is_in_use {
            self.violated(Check::Token, format!("c{c} uses t{t} a second time"));
        } else {
            token.written |= bit;
        }
    }

    fn check_repair(&mut self, c: usize, n: usize, t: usize, is_marking: bool) {
        let (token, bit) = (&self.oracle.tokens[t], 1 << n);
        let is_released = token.release_written & bit != 0;
        // A client may discount a wait queue's grant, for example if it names an old round.
        let is_there = token.heard_granted
            & !(token.heard_denied | token.read_absent)
            & !(token.admitted | token.discarded)
            & bit
            != 0;
        let may_come = |link: &Link| {
            (link.client, link.node) == (c, n)
                && link.client_open
                && link.to_come(t).any(|command| command.sets())
        };
        // Only the latest attempt of an adoption counts, and it may have failed, lost its link or
        // found none.
        let (link, ungranted) = token.ungranted_adoptions[n];
        let attempts = token.adoption_attempts;
        let is_left_out = attempts[n] > 0 && attempts.iter().any(|other| *other > attempts[n]);
        let is_cut = (ungranted > 0 || is_left_out) && !self.links[link].client_open;
        let is_superseded = is_cut || token.failed_adoption & bit != 0;
        // A lost guard repeats an earlier repair, which lacks the mark.
        if is_released || is_there && !is_superseded && !is_marking {
            let what = format!("c{c} puts t{t} back, released: {is_released}");
            self.violated(Check::Extension, what);
        } else if !is_marking && self.links[..self.links_used].iter().any(may_come) {
            let what = format!("c{c} puts t{t} back on n{n}, where it may yet come by itself");
            self.violated(Check::Extension, what);
        }
    }

    fn check_extension(&mut self, l: usize, t: usize, was_decided_earlier: bool) {
        let Link { client: c, node: n, excused, .. } = self.links[l];
        // An adoption that a closed connection has interrupted asks every node again, and so does
        // that of a token whose entry can be late.
        let token = &mut self.oracle.tokens[t];
        let may_repeat = token.may_be_late || token.links != self.clients[c].links;
        if token.adopted && token.holders == 0 && may_repeat {
            token.heard_denied &= !(1 << n);
        }
        if token.adopted && token.holders == 0 && !was_decided_earlier {
            let (link, ungranted) = token.ungranted_adoptions[n];
            token.ungranted_adoptions[n] = (l, if link == l { ungranted + 1 } else { 1 });
            token.failed_adoption &= !(1 << n);
            token.adoption_attempts[n] += 1;
        }
        if excused {
            return; // A full socket may have delayed the command.
        }
        let token = &self.oracle.tokens[t];
        // A separation may return to a node on which the host's entry has been repaired since.
        let out =
            token.heard_refused | token.heard_failed | token.heard_denied & !token.host_repaired;
        // A prolonged defence also extends the keys that it is writing back.
        let follows_write_back = token.repair_written & (1 << n) != 0 && self.is_prolonged(c, t);
        if out & (1 << n) != 0 && !was_decided_earlier && !follows_write_back {
            let what = format!("c{c} extends t{t} on n{n}, which does not have it");
            return self.violated(Check::Extension, what);
        }
        if token.release_written & (1 << n) != 0 {
            let what = format!("c{c} extends t{t}, which it has released");
            return self.violated(Check::Extension, what);
        }
        let hold = self.clients[c].holds.iter().find(|hold| hold.token == t);
        let over = hold.is_some_and(|hold| !hold.is_believed(self.now));
        if over && !self.is_prolonged(c, t) {
            self.violated(Check::Extension, format!("c{c} extends t{t} after its end"));
        }
    }

    /// Records the replies that a client is about to read, up to `end` in the stream. Returns
    /// `true` if one of them must close the connection.
    pub fn heard(&mut self, l: usize, end: usize) -> bool {
        let (n, quorum) = (self.links[l].node, self.quorum());
        let bit = 1 << n;
        while let Some(mut reply) = self.links[l].replies.front().copied() {
            if reply.end > end {
                break;
            }
            self.links[l].answered += usize::from(!reply.is_push);
            reply.said = self.for_current_owner(l, reply.said);
            let link = &mut self.links[l];
            link.replies.pop_front();
            if let Said::Refused(t) | Said::SetFailed(t) | Said::Denied(t) = reply.said {
                let queued =
                    self.clients[link.client].engine.nodes().outgoing(self.ids[n]).len() as u64;
                // A batch among those commands may be preceded by its script.
                let end = link.written + queued + Script::Batch.source().len() as u64 + 64;
                link.queued_before_denial.extend((queued > 0).then_some((t, end)));
            }
            self.note_vote(l, reply.said);
            let tokens = &mut self.oracle.tokens;
            match reply.said {
                Said::Wrong => {
                    self.links[l].excused = true;
                    return true;
                }
                Said::Stale => self.links[l].excused = true,
                Said::Granted(t) => {
                    tokens[t].retried_refusals &= !bit;
                    tokens[t].heard_granted |= bit;
                    // A repeated permit request can succeed on a node on which the first one
                    // failed.
                    tokens[t].heard_failed &= !bit;
                }
                Said::Admitted(t, count) => {
                    tokens[t].heard_granted |= bit;
                    tokens[t].heard_counts[n] = count;
                    tokens[t].joined |= if tokens[t].fenced { bit } else { 0 };
                    // A client that reads of a grant must release it, however late it is.
                    tokens[t].late &= !bit;
                }
                Said::Counted(t, count) => {
                    tokens[t].retried_refusals &= !bit;
                    tokens[t].heard_granted |= bit;
                    tokens[t].heard_counts[n] = count;
                    tokens[t].joined |= if tokens[t].fenced { bit } else { 0 };
                }
                Said::Confirmed(t, count, known) => {
                    tokens[t].heard_confirmed[n] = count;
                    tokens[t].known_before[n] = known;
                }
                Said::Repaired(t) => tokens[t].repaired(bit, quorum),
                Said::Extended(t) => tokens[t].record_extension(n, quorum),
                Said::Stamped(t) => tokens[t].heard_stamped |= bit,
                Said::Refused(t) => tokens[t].heard_refused |= bit,
                Said::SetFailed(t) => tokens[t].heard_failed |= bit,
                Said::Denied(t) => {
                    tokens[t].heard_denied |= bit;
                    tokens[t].stands &= !bit;
                    tokens[t].joined &= !bit;
                }
                Said::Deleted(t) => tokens[t].heard_deleted |= bit,
                Said::Courtesy | Said::Absent(_) | Said::ScriptFailed(_) => {}
            }
            if !reply.is_push {
                self.links[l].asked.pop_front();
            }
        }
        false
    }

    /// Records what a refusal or a grant that is read on link `l` entitles its client to.
    fn note_vote(&mut self, l: usize, said: Said) {
        self.note_host_entry(self.links[l].node, said);
        self.note_extension_vote(self.links[l].node, said);
        match said {
            Said::Stamped(t) if self.precedes_adoption(l, t) => {
                self.oracle.tokens[t].stamped_before_adoption |= 1 << self.links[l].node;
            }
            Said::ScriptFailed(t) => self.note_script_error(l, t),
            Said::Refused(_) => self.allow_for_tie(self.links[l].client),
            Said::Granted(t)
            | Said::Admitted(t, _)
            | Said::Counted(t, _)
            | Said::Extended(t)
            | Said::Repaired(t) => {
                self.oracle.tokens[t].granted_on[self.links[l].node] = Some(l);
            }
            // A release whose reply was lost with its connection may have deleted the key.
            Said::Absent(t) => {
                let (token, n) = (&mut self.oracle.tokens[t], self.links[l].node);
                token.heard_absent |= 1 << n;
                let is_repeated = token.released_on[n].is_some_and(|first| first != l);
                // A shared entry has no holder of its own.
                let was_valid = token.was_released_valid || token.holders == 0;
                token.heard_deleted |= u8::from(is_repeated && was_valid) << n;
            }
            _ => {}
        }
    }

    /// Checks that replies have earned the nudge that a client has written on link `l`.
    pub fn check_nudge(&mut self, l: usize) {
        self.tally.nudges += 1;
        let link = &mut self.links[l];
        link.nudges += 1;
        if link.nudges > 6 + link.answered / 8 {
            let what = format!("link {l} has {} nudges for {} replies", link.nudges, link.answered);
            self.violated(Check::Nudges, what);
        }
    }

    /// Checks that a client that closes link `l` has a reason, such as an overdue reply.
    pub fn check_close(&mut self, l: usize) {
        let link = &self.links[l];
        if !link.ready || link.excused {
            return;
        }
        let now = self.clients[link.client].clock.local(self.now) + 2;
        if link.asked.iter().flatten().next().is_none_or(|until| *until > now) {
            let what = format!("c{} closes link {l} without a cause", link.client);
            self.violated(Check::Connection, what);
        }
    }
}
