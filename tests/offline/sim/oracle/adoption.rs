//! Separates the traffic of a token's previous owners from that of the client that has adopted it.

use quorlock::internal::script::Script;

use crate::sim::{link::Said, wire::Command, world::World};

impl World {
    /// Records that client `c` begins to adopt token `t`.
    pub fn record_adoption(&mut self, t: usize, c: usize) {
        let links = &self.links[..self.links_used];
        let token = &mut self.oracle.tokens[t];
        // A caller that adopts a released token has no guarantee, because the release can still
        // run.
        let is_released = token.release_written != 0;
        token.deleted |= is_released && links.iter().flat_map(|it| it.to_come(t)).any(is_release);
        token.pass_to(c);
        token.adopter = Some(c);
        token.links = self.clients[c].links;
        for l in token.links.into_iter().flatten() {
            let link = &mut self.links[l];
            link.adoptions.push((t, link.answered + link.asked.len()));
        }
    }

    /// Records an error reply on link `l` to a script for token `t`, if it answers an adoption.
    ///
    /// A client ignores the replies to an attempt that it has repeated. If the repeat fails, it
    /// does not know that the node has the lock, and may repair it.
    pub(super) fn note_script_error(&mut self, l: usize, t: usize) {
        let n = self.links[l].node;
        if self.precedes_adoption(l, t) || self.has_passed_on(self.links[l].client, t) {
            return;
        }
        let token = &mut self.oracle.tokens[t];
        let (link, ungranted) = &mut token.ungranted_adoptions[n];
        if *link == l && *ungranted > 0 {
            *ungranted -= 1;
            token.failed_adoption |= u8::from(*ungranted == 0) << n;
        }
    }

    /// Returns `true` if `command` of client `c` dates from before it passed token `t` on.
    pub(super) fn is_from_previous_owner(&self, c: usize, t: usize, command: Command) -> bool {
        let parts = self.oracle.tokens[t].parts_released();
        let is_part = matches!(command, Command::Run { key, .. } if parts & (1 << key) != 0);
        let is_adopted_by_other = self.oracle.tokens[t].adopter.is_some_and(|it| it != c);
        (is_adopted_by_other || self.has_passed_on(c, t)) && (is_part || !is_release(command))
    }

    /// Returns what the latest reply on link `l` means for the current owner of its token.
    pub(super) fn for_current_owner(&self, l: usize, said: Said) -> Said {
        let link = &self.links[l];
        match said {
            // An adopter sends no acquire, even if the token has returned to its first owner.
            Said::Refused(t) if self.oracle.tokens[t].adopted => Said::Courtesy,
            Said::Admitted(t, _)
            | Said::Confirmed(t, ..)
            | Said::Counted(t, _)
            | Said::Denied(t)
            | Said::Extended(t)
            | Said::Granted(t)
            | Said::Refused(t)
            | Said::Repaired(t)
            | Said::SetFailed(t)
                if self.has_passed_on(link.client, t) || self.precedes_adoption(l, t) =>
            {
                Said::Courtesy
            }
            _ => said,
        }
    }

    /// Returns `true` if the latest reply on link `l` answers a command from before its client
    /// adopted token `t`.
    pub(super) fn precedes_adoption(&self, l: usize, t: usize) -> bool {
        let link = &self.links[l];
        link.adoptions.iter().any(|(adopted, before)| *adopted == t && link.answered <= *before)
    }

    /// Returns `true` if a client other than `c` has adopted token `t`.
    pub(super) fn has_passed_on(&self, c: usize, t: usize) -> bool {
        self.oracle.tokens[t].adopted && self.oracle.tokens[t].client != c
    }
}

fn is_release(command: Command) -> bool {
    matches!(command, Command::Run { script: Script::Release, .. })
}
