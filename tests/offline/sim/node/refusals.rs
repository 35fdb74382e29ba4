//! Error replies and invalid replies that a faulty node sends.

use quorlock::internal::script::Script;

use crate::sim::{
    link::{Said, Sent},
    model::flush_marker::MarkerCommand,
    wire::{Command, Step},
    world::{World, trace},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Refusal {
    Busy,
    Loading,
    MasterDown,
    Misconf,
    NoAuth,
    Oom,
    ReadOnly,
}

/// The effect that a command would have if the node ran it now. A read-only replica rejects a
/// script only if it reaches a write, which depends on the node's current data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Does {
    Nothing,
    Write,
}

impl Refusal {
    pub const ALL: [Self; 7] = [
        Self::Busy,
        Self::Loading,
        Self::MasterDown,
        Self::Misconf,
        Self::NoAuth,
        Self::Oom,
        Self::ReadOnly,
    ];

    pub(super) fn text(self) -> &'static [u8] {
        match self {
            Self::Busy => b"-BUSY Redis is busy running a script.\r\n",
            Self::Loading => b"-LOADING Redis is loading the dataset in memory\r\n",
            Self::MasterDown => b"-MASTERDOWN Link with MASTER is down.\r\n",
            Self::Misconf => b"-MISCONF Redis is configured to save RDB snapshots.\r\n",
            Self::NoAuth => b"-NOAUTH Authentication required.\r\n",
            Self::Oom => b"-OOM command not allowed when used memory > 'maxmemory'.\r\n",
            Self::ReadOnly => b"-READONLY You can't write against a read only replica.\r\n",
        }
    }

    /// Returns `true` if a client should reconnect after this error.
    pub(super) fn is_stale(self) -> bool {
        matches!(self, Self::MasterDown | Self::NoAuth | Self::ReadOnly)
    }

    /// Returns `true` if a server in this state rejects `command`. `does` says whether it would
    /// write.
    pub(super) fn applies(self, command: Command, does: Does) -> bool {
        use Command as C;
        match command {
            C::Hello | C::Auth => self == Self::NoAuth,
            C::Connection | C::Time | C::Track(_) => {
                matches!(self, Self::NoAuth | Self::Busy)
            }
            C::Info => matches!(self, Self::NoAuth | Self::Busy | Self::MasterDown),
            C::Permission(_) | C::Find(_) | C::Probe | C::Unknown | C::Load(_) => {
                matches!(self, Self::NoAuth | Self::Busy | Self::Loading)
            }
            C::FindForceRecord(_)
            | C::FindUptimeRecord
            | C::FlushMarker(MarkerCommand::Read | MarkerCommand::Remaining)
            | C::Read { .. }
            | C::Pttl { .. }
            | C::Watch { .. } => !matches!(self, Self::Misconf | Self::Oom | Self::ReadOnly),
            // A `leave` begins with a write that a full server accepts.
            C::Queue { step: Step::Leave, .. } if self == Self::Oom => false,
            C::Queue { .. } if self == Self::ReadOnly => does != Does::Nothing,
            C::Mark | C::CreateQueue | C::HoldRecord(_) | C::Queue { .. } | C::Set { .. } => true,
            C::FlushMarker(MarkerCommand::Renew { .. }) => self != Self::Oom,
            C::FlushMarker(_) | C::ForceRecord(_) | C::ReleaseRecord | C::UptimeRecord => true,
            C::Align { .. } | C::Run { script: Script::Repair, .. } => true,
            // A read-only replica rejects a script only when it reaches a write.
            C::Run { .. } if self == Self::ReadOnly => does != Does::Nothing,
            C::Run { script: Script::Acquire, .. } => true,
            C::Run { .. } => self != Self::Oom,
        }
    }
}

impl World {
    pub(super) fn refuse(
        &mut self,
        l: usize,
        sent: Sent,
        text: &[u8],
        stale: bool,
        puts_off: bool,
    ) {
        let n = self.links[l].node;
        trace!(self, "n{n} refuses {:?}: {}", sent.command, text.escape_ascii());
        self.links[l].has_queue_failed |= sent.command.has_ticket() && text != Refusal::Oom.text();
        let said = match sent.command {
            _ if stale => Said::Stale,
            Command::Set { .. } => Said::SetFailed(sent.token),
            Command::Run { script: Script::Acquire, .. } => Said::SetFailed(sent.token),
            Command::Run { .. } => Said::ScriptFailed(sent.token),
            _ => Said::Courtesy,
        };
        match sent.command {
            Command::Queue { step: Step::Offer { .. }, .. } | Command::Set { .. } => {
                self.oracle.tokens[sent.token].failed |= 1 << n
            }
            Command::Run { script: Script::Acquire | Script::Confirm | Script::Extend, .. } => {
                self.oracle.tokens[sent.token].failed |= 1 << n;
            }
            Command::Run { script: Script::Release, .. } if !puts_off => {
                self.oracle.tokens[sent.token].let_go |= 1 << n;
                self.oracle.tokens[sent.token].kept |= 1 << n;
            }
            _ => {}
        }
        self.links[l].say(text, said);
    }

    /// Runs the command, but replaces its reply with an invalid one or inserts an extra reply
    /// before it.
    pub(super) fn answer_wrongly(&mut self, l: usize, sent: Sent) {
        self.tally.wrong_replies += 1;
        let inserted = self.rng.coin();
        if inserted {
            self.links[l].say(b"+PONG\r\n", Said::Wrong);
        }
        let before = self.links[l].down.len();
        self.execute(l, sent);
        if !inserted {
            self.links[l].down.truncate(before);
            self.links[l].replies.retain(|reply| reply.end <= before);
            self.links[l].say(b"*1\r\n:7\r\n", Said::Wrong);
        }
        trace!(self, "n{} answers wrongly on link {l}", self.links[l].node);
    }
}
