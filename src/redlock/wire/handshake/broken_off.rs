//! What is learnt from a greeting that did not get through: which command the node stopped at, and whether it can do without.

use std::io;

use super::{Handshake, refused_greeting::Refusal, steps::Step};
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::acl::Permission,
};

impl Handshake {
    /// The connection ended before the greeting was through, for this reason as far as is known. Says why if there is
    /// more to say: servers that take no more clients say so and hang up.
    pub fn broke_off(&mut self, noticed: NodeError) -> NodeError {
        match self.refusal.take() {
            Some(Refusal::Node(error)) => return error,
            Some(Refusal::NoHello) => self.plain = true,
            // It may be a proxy that knows no `HELLO` (twemproxy), so the next greeting is of the other kind.
            None if self.replies == 0 && !noticed.is_permanent() => self.plain = !self.plain,
            None => {}
        }
        let Some(&(step, _)) = self.steps.front() else {
            return noticed;
        };
        if std::mem::take(&mut self.was_greeted) {
            return noticed; // It took all of it before: this may be its end, and not the command's fault.
        }
        let hung_up = matches!(noticed, NodeError::Closed | NodeError::Io(_));
        if self.replies == 0 {
            return if hung_up { silent(step, self.greeting.is_secured) } else { noticed };
        }
        let did = match &noticed {
            _ if hung_up => Some("hung up at"),
            // The next reply came in its place. If that is the first at all, this may be no server.
            NodeError::Protocol(ProtocolError::UnexpectedReply) => {
                Some("did not answer").filter(|_| self.replies > 1)
            }
            NodeError::Timeout => None, // It may have been paused.
            _ => return noticed,
        };
        self.leave_out(step);
        did.map_or(noticed, |did| {
            let command = step.command();
            broken(format!("{did} {command} when greeted: it may be a proxy that does not know it"))
        })
    }

    /// Does without a command at which the node stopped, where that is possible.
    fn leave_out(&mut self, step: Step) {
        match step {
            Step::Hello => self.plain = true,
            Step::Introduce | Step::Redirection | Step::Track => {
                self.left_out.extend([Step::Introduce, Step::Redirection, Step::Track]);
            }
            // Their replies look alike, so the unanswered probe may be an earlier one.
            Step::Probe(_) => {
                self.left_out.extend(Permission::ALL.iter().copied().map(Step::Probe))
            }
            // Else a restart would go unnoticed, for a connection that broke just there.
            Step::Info if self.is_known || !std::mem::replace(&mut self.is_shy, true) => {}
            Step::DelEx
            | Step::DelIfEq
            | Step::Delete
            | Step::Expire
            | Step::Info
            | Step::Load
            | Step::Read => {
                self.left_out.push(step);
            }
            Step::Auth
            | Step::Mark
            | Step::RunDigest
            | Step::RunSource
            | Step::Select
            | Step::Shards => {}
        }
    }
}

/// The error for a peer that has hung up, and not said a word.
fn silent(step: Step, is_secured: bool) -> NodeError {
    let why = match is_secured {
        true => "it may be a proxy that does not know it",
        false => "the port may want TLS (rediss://), or a proxy not know that command",
    };
    broken(format!("hung up at {} and said nothing: {why}", step.command()))
}

fn broken(text: String) -> NodeError {
    io::Error::new(io::ErrorKind::ConnectionAborted, text).into()
}
