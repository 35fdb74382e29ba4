//! What speaks against a node: an error where a greeting was not taken, or a server that is not fit to vote.

use super::steps::Step;
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::{
        resp::decode::{Kind, Reply},
        server_error::{ServerError, first_word},
    },
};

#[derive(Debug)]
pub(super) enum Refusal {
    Node(NodeError),
    NoHello,
}

/// What an error reply to `step` means for the connection; `None` for what a server may refuse.
pub(super) fn refusal(step: Step, text: &[u8], db: u32) -> Option<Refusal> {
    let auth = |text: &str| Some(Refusal::Node(NodeError::Auth(text.into())));
    let for_now = |what: &str| {
        let word = first_word(text).unwrap_or("ERR");
        Some(server(&format!("{word}: refused {what} for now")))
    };
    match (step, ServerError::of(text)) {
        (_, ServerError::Protected) => {
            Some(config("in protected mode, takes no remote clients (DENIED)"))
        }
        (_, ServerError::NotLoggedIn) => auth("wants a password (NOAUTH)"),
        (_, ServerError::WrongPassword) => auth("wrong user or password (WRONGPASS)"),
        (_, ServerError::Full) => Some(server("ERR max number of clients reached")),
        (Step::Auth, error) if error.passes() => for_now("AUTH"),
        (Step::Auth, _) => auth("refused AUTH"),
        (Step::Hello, error) if error.passes() => for_now("HELLO"),
        // Unknown, or not allowed to the user that a connection begins with, whoever it is to be (Redis 6.0).
        (Step::Hello, _) => Some(Refusal::NoHello),
        (Step::Select, error) if error.passes() => for_now(&format!("SELECT {db}")),
        (Step::Select, ServerError::Denied) => auth("the user may not use SELECT (NOPERM)"),
        (Step::Select, _) => Some(config(&format!("refused SELECT {db}"))),
        (Step::Mark, error) if error.passes() => for_now("the marker"),
        // Without it nobody would notice when the node fails over.
        (Step::Mark, _) => Some(config("cannot keep the marker of failovers (quorlock:run)")),
        (Step::Shards, ServerError::Denied) => {
            auth("in cluster mode, and the user may not ask for its masters (+cluster|slots)")
        }
        (Step::Shards, error) if error.passes() => for_now("CLUSTER"),
        (Step::Shards, _) => Some(config("in cluster mode, and does not say which masters it has")),
        // It is to be asked again: who it is matters. That it may not be asked is no fault.
        (Step::Info, error) if error.passes() => for_now("INFO"),
        _ => None,
    }
}

/// What a server says to other credentials on a connection that is in use. Not in its own words.
pub fn logged_in(reply: Reply<'_>) -> Result<Result<(), NodeError>, ProtocolError> {
    match reply.kind() {
        Kind::Simple(b"OK") => Ok(Ok(())),
        Kind::Error(text) | Kind::BulkError(text) => match refusal(Step::Auth, text, 0) {
            Some(Refusal::Node(error)) => Ok(Err(error)),
            Some(Refusal::NoHello) | None => Err(ProtocolError::UnexpectedReply),
        },
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Only a person can mend it.
pub(super) fn config(text: &str) -> Refusal {
    Refusal::Node(NodeError::Config(text.into()))
}

/// It may be over by the next try.
pub(super) fn server(text: &str) -> Refusal {
    Refusal::Node(NodeError::Server(text.into()))
}
