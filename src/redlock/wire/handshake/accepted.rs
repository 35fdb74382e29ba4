//! What the replies to a greeting tell of the server.

use super::{
    Handshake,
    refused_greeting::{config, server},
    steps::Step,
};
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::{
        cluster::{endpoint::Endpoint, map::shards},
        command::By,
        failover::marker::Marker,
        resp::decode::{Kind, Reply},
    },
};

impl Handshake {
    /// A server in cluster mode is as good as any as long as it is the only master there.
    pub(super) fn count_masters(&mut self, reply: Reply<'_>) -> Result<(), NodeError> {
        let masters = shards(reply, &Endpoint::new("", 0))?.len();
        let refusal = match masters {
            0 => server("in a cluster of which nobody has any slot"),
            1 => return Ok(()),
            _ => config(&format!(
                "one of {masters} masters of a cluster, which is one node: name it by redis+cluster://"
            )),
        };
        self.refusal.get_or_insert(refusal);
        Ok(())
    }

    pub(super) fn accept(&mut self, step: Step, kind: Kind<'_>) -> Result<(), ProtocolError> {
        match (step, kind) {
            (Step::Auth | Step::Select, Kind::Simple(b"OK"))
            | (Step::Hello, Kind::Map(_) | Kind::Array(_))
            // Some proxies say `OK` to whatever begins with `CLIENT`.
            | (Step::Introduce | Step::Redirection, Kind::Simple(_))
            // `acl::denies` has checked the reply type.
            | (Step::Probe(_), _)
            | (Step::Read, Kind::Null)
            | (Step::Expire, Kind::Integer(0))
            | (Step::RunDigest | Step::RunSource, Kind::Integer(1)) => Ok(()),
            (Step::Delete, Kind::Integer(0)) => {
                self.is_written = true;
                Ok(())
            }
            (Step::DelEx, Kind::Integer(0)) => {
                self.comparing.deletes = Some(By::DelEx);
                Ok(())
            }
            (Step::DelIfEq, Kind::Integer(0)) => {
                self.comparing.deletes = Some(By::DelIfEq);
                Ok(())
            }
            // A digest, and not what comes behind.
            (Step::Load, Kind::Bulk(digest)) if digest.len() <= 40 => Ok(()),
            (Step::Redirection, Kind::Integer(_)) => {
                self.is_own = true;
                Ok(())
            }
            (Step::Track, Kind::Simple(_)) => {
                self.tells = true;
                Ok(())
            }
            (Step::Info, Kind::Bulk(text) | Kind::Verbatim(text)) => {
                let late = self.greeting.late_word();
                let refusal = self.identity.read(&String::from_utf8_lossy(text), late);
                self.refusal = self.refusal.take().or(refusal);
                Ok(())
            }
            (Step::Mark, Kind::Bulk(text)) => {
                let marker = Marker::read(text).ok_or(ProtocolError::UnexpectedReply)?;
                self.identity.marker = Some(marker);
                Ok(())
            }
            _ => Err(ProtocolError::UnexpectedReply),
        }
    }
}
