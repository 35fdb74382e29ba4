//! Sends the second command of an extension that lowers an expiry. See `kind/stamp.rs`.

use crate::{
    error::{NodeError, Vote},
    redlock::{
        connection::session::Command, engine::Engine, lease::Phase, util::NodeId,
        wire::command::Invocation,
    },
    types::Time,
};

/// A node's report that it has stamped a lock, and awaits the commit.
#[derive(Clone, Copy, Debug)]
pub struct Stamped {
    pub(in crate::redlock::engine) node: NodeId,
    pub(in crate::redlock::engine) command: Command,
    pub(in crate::redlock::engine) by: Invocation,
    pub(in crate::redlock::engine) stamp: u64,
}

impl Engine {
    /// From now on, leaves it to the caller to pass each result of
    /// [`take_stamped`](Self::take_stamped) to [`commit`](Self::commit).
    ///
    /// A caller that queues its calls to the engine must first make those that are queued. One of
    /// them may detach a lock whose token another process is already using.
    pub fn postpone_commits(&mut self) {
        self.output.stamped = Some(Vec::new());
    }

    /// Removes and returns the reports whose commits are [postponed](Self::postpone_commits).
    #[inline]
    pub fn take_stamped(&mut self) -> Vec<Stamped> {
        self.output.stamped.as_mut().map_or_default(std::mem::take)
    }

    /// Completes the extension or adoption that a node has answered with a stamp.
    pub fn commit(&mut self, now: Time, stamped: Stamped) {
        let Stamped { node, command, .. } = stamped;
        let Some(command) = self.answered(command) else {
            return;
        };
        self.step(now, |engine| match engine.nodes[node].is_ready() {
            true => engine.send_commit(now, Stamped { command, ..stamped }),
            false => {
                engine.command_interrupted(now, node, command, Vote::Unknown(NodeError::Closed))
            }
        });
    }

    pub(in crate::redlock::engine) fn handle_stamp(&mut self, now: Time, stamped: Stamped) {
        let command = stamped.command;
        let lease = &mut self.leases[command.lease];
        let first_start = match lease.phase() {
            Phase::Acquiring { request } => self.requests[request].interrupted_start(),
            _ => None,
        };
        lease.record_stamp(now, command, first_start);
        match &mut self.output.stamped {
            Some(postponed) => postponed.push(stamped),
            None => self.send_commit(now, stamped),
        }
    }

    fn send_commit(&mut self, now: Time, stamped: Stamped) {
        let Stamped { node, command, by, stamp } = stamped;
        self.shorten_other_guards(now, command.lease);
        self.send_again(now, node, command, by, Some(stamp));
    }
}
