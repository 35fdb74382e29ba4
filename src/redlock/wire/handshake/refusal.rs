//! Classifies the error replies that a server sends during the handshake.

use super::steps::Step;
use crate::{
    error::{NodeError, ProtocolError},
    redlock::wire::{
        resp::decode::{Reply, ReplyKind},
        server_error::{ServerError, error_code},
    },
};

/// A reason why the current pipeline of handshake commands cannot make the connection usable.
#[derive(Debug)]
pub(super) enum Refusal {
    /// The connection fails with this error.
    Node(NodeError),
    /// The server rejected `HELLO`, so the handshake is repeated in RESP2.
    NoHello,
}

/// Decides what the error reply `text` to the handshake command `step` means for the handshake.
/// Returns `None` if the handshake can still succeed.
pub(super) fn refusal(step: Step, text: &[u8], db: u32) -> Option<Refusal> {
    let auth = |text: &str| Some(Refusal::Node(NodeError::Auth(text.into())));
    let temporary = |what: &str| {
        let word = error_code(text).unwrap_or("ERR");
        Some(server(&format!("{word}: {what} is temporarily refused")))
    };
    match (step, ServerError::classify(text)) {
        (_, ServerError::Protected) => Some(config(
            "the server is in protected mode and rejects remote clients (DENIED); set a password on it",
        )),
        (_, ServerError::NotLoggedIn) => auth("a password is required (NOAUTH)"),
        (_, ServerError::WrongPassword) => auth("wrong user or password (WRONGPASS)"),
        (_, ServerError::TooManyClients) => Some(server("ERR max number of clients reached")),
        (Step::Auth, error) if error.is_transient() => temporary("AUTH"),
        (Step::Auth, _) => {
            auth("the server refused AUTH; check that it expects this user and password")
        }
        (Step::Hello, error) if error.is_transient() => temporary("HELLO"),
        // `HELLO` is unknown, or Redis 6.0 denies it to the default user before it checks the
        // credentials.
        (Step::Hello, _) => Some(Refusal::NoHello),
        (Step::Select, error) if error.is_transient() => temporary(&format!("SELECT {db}")),
        (Step::Select, ServerError::Denied) => auth("the user may not use SELECT (NOPERM)"),
        (Step::Select, _) => {
            Some(config(&format!("the server refused SELECT {db}; check the database number")))
        }
        (Step::Mark, error) if error.is_transient() => temporary("the failover marker"),
        // Without the marker, a failover of the node would go unnoticed.
        (Step::Mark, _) => Some(config("cannot write the failover marker (quorlock:run)")),
        (Step::Shards, ServerError::Denied) => auth(
            "the server is in cluster mode, and the user may not list its masters (+cluster|slots)",
        ),
        (Step::Shards, error) if error.is_transient() => temporary("CLUSTER"),
        (Step::Shards, _) => Some(config(
            "the server is in cluster mode, but does not list its masters; it may be an unsupported proxy",
        )),
        // The server's identity matters, so a temporary error is retried. A permanent denial of
        // `INFO` is tolerated.
        (Step::Info, error) if error.is_transient() => temporary("INFO"),
        _ => None,
    }
}

/// Interprets the reply to `AUTH`. Returns `Ok(Err(_))` if the server rejected the login. That
/// error omits the server's message, because the message may contain the password.
pub fn parse_auth_reply(reply: Reply<'_>) -> Result<Result<(), NodeError>, ProtocolError> {
    match reply.kind() {
        ReplyKind::Simple(b"OK") => Ok(Ok(())),
        ReplyKind::Error(text) | ReplyKind::BulkError(text) => match refusal(Step::Auth, text, 0) {
            Some(Refusal::Node(error)) => Ok(Err(error)),
            Some(Refusal::NoHello) | None => Err(ProtocolError::UnexpectedReply),
        },
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Returns the error for a user that may not use the database `db`. It repeats the server's words,
/// so that it keeps its [class](ServerError::DatabaseDenied).
pub(super) fn database_denied(db: u32) -> NodeError {
    NodeError::Auth(format!("NOPERM No permissions to access database {db}").into())
}

/// Returns a handshake failure that lasts until an operator changes the configuration.
pub(super) fn config(text: &str) -> Refusal {
    Refusal::Node(NodeError::Config(text.into()))
}

/// Returns a handshake failure that may be gone by the next connection attempt.
pub(super) fn server(text: &str) -> Refusal {
    Refusal::Node(NodeError::Server(text.into()))
}
