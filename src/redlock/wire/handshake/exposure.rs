//! Finds out whether other machines can use a server that the client reaches on this machine.
//!
//! A loopback address shows little, because a proxy or a tunnel can lead from there to any server.
//! The server itself must report this client's address, and settings that keep other machines out.

use core::net::IpAddr;
use std::time::Duration;

use super::steps::Step;
use crate::{
    config::Credentials,
    error::ProtocolError,
    redlock::wire::{
        first_write,
        resp::decode::{Reply, ReplyKind},
        server_error::ServerError,
    },
};

/// Who can hold locks on a young server. The handshake does not ask an older one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Exposure {
    /// Other machines may use the server, or it has not shown otherwise.
    #[default]
    Network,
    /// Only this machine can use the server.
    Local,
    /// Only this machine can use the server, but it has refused commands since its start, for
    /// example while loading its data. A holder may have been among those refused.
    LocalAfterRefusals {
        /// The time for which it has accepted writes, if a client has recorded that.
        writable_for: Option<Duration>,
    },
}

/// One of the commands that reveal the [`Exposure`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Question {
    Client,
    Bind,
    ProtectedMode,
    Errors,
    FirstWrite,
}

impl Question {
    pub(super) const ALL: [Self; 5] =
        [Self::Client, Self::Bind, Self::ProtectedMode, Self::Errors, Self::FirstWrite];

    /// Returns the name of the command.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Client => "CLIENT",
            Self::Bind | Self::ProtectedMode => "CONFIG",
            Self::Errors => "INFO",
            Self::FirstWrite => "PTTL",
        }
    }
}

/// Calls `emit` with each question. `record` is the key of the [`first_write`], if it can be read.
pub(super) fn emit_questions(record: Option<&[u8]>, emit: &mut impl FnMut(Step, &[&[u8]])) {
    emit(Step::Ask(Question::Client), &[b"CLIENT", b"INFO"]);
    // Before Redis 7, `CONFIG GET` takes one name.
    emit(Step::Ask(Question::Bind), &[b"CONFIG", b"GET", b"bind"]);
    emit(Step::Ask(Question::ProtectedMode), &[b"CONFIG", b"GET", b"protected-mode"]);
    emit(Step::Ask(Question::Errors), &[b"INFO", b"errorstats"]);
    if let Some(record) = record {
        emit(Step::Ask(Question::FirstWrite), &[b"PTTL", record]);
    }
}

/// What a server has shown in one handshake. A question that it refuses leaves the default.
#[derive(Debug, Default)]
pub(super) struct Answers {
    major_version: u32,
    has_only_unix_socket: bool,
    /// The reply to `CLIENT INFO`.
    client: String,
    bind: Option<String>,
    is_protected_mode: bool,
    /// Whether the server's error counts show that it has never been unavailable.
    has_refused_nothing: bool,
    writable_for: Option<Duration>,
}

impl Answers {
    /// Records the fields in the text of an `INFO` reply.
    pub(super) fn read_info(&mut self, info: &str) {
        for (field, value) in info.lines().filter_map(|line| line.split_once(':')) {
            match field {
                "redis_version" => {
                    let major = value.split('.').next().unwrap_or_default();
                    self.major_version = major.parse().unwrap_or(0);
                }
                // A server that has only a TLS port reports that one.
                "tcp_port" => self.has_only_unix_socket = value == "0",
                _ => {}
            }
        }
    }

    /// Records a `reply` to `question` that is not an error.
    pub(super) fn read(
        &mut self,
        question: Question,
        reply: Reply<'_>,
    ) -> Result<(), ProtocolError> {
        let setting = || text(reply.children().nth(1)?);
        match (question, reply.kind()) {
            // Some proxies reply `OK` to every `CLIENT` and `CONFIG` subcommand.
            (_, ReplyKind::Simple(_)) => {}
            (Question::Client, _) => {
                self.client = text(reply).ok_or(ProtocolError::UnexpectedReply)?;
            }
            (Question::Bind, ReplyKind::Array(_) | ReplyKind::Map(_)) => self.bind = setting(),
            (Question::ProtectedMode, ReplyKind::Array(_) | ReplyKind::Map(_)) => {
                self.is_protected_mode = setting().as_deref() == Some("yes");
            }
            (Question::Errors, _) => {
                let counts = text(reply).ok_or(ProtocolError::UnexpectedReply)?;
                self.has_refused_nothing = !counts.lines().any(counts_refusals);
            }
            (Question::FirstWrite, _) => self.writable_for = first_write::parse_age(reply)?,
            _ => return Err(ProtocolError::UnexpectedReply),
        }
        Ok(())
    }

    /// Returns the exposure for a client that has connected from `address` with `credentials`.
    pub(super) fn exposure(&self, address: &str, credentials: &Credentials) -> Exposure {
        let is_private = self.listens_locally() || self.is_protected(credentials);
        if !is_private || !self.is_from(address) {
            Exposure::Network
        } else if self.has_refused_nothing {
            Exposure::Local
        } else {
            Exposure::LocalAfterRefusals { writable_for: self.writable_for }
        }
    }

    /// Returns `true` if the server sees this client at `address`, so that no proxy is in between.
    fn is_from(&self, address: &str) -> bool {
        // Valkey 9 formats the address of a Unix socket like an IPv6 host.
        self.client.contains(&format!(" addr={address} "))
            || self.client.contains(&format!(" addr=[{address}]:0 "))
    }

    fn listens_locally(&self) -> bool {
        // A dash marks an address as optional. Before Redis 7, an empty list means all addresses.
        let is_loopback = |host: &str| match host.trim_prefix('-') {
            "localhost" => true,
            host => host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()),
        };
        self.has_only_unix_socket
            || self.bind.as_ref().is_some_and(|bind| bind.split(' ').all(is_loopback))
    }

    /// Returns `true` if protected mode rejects other machines. A password for the default user
    /// turns it off, and so does any `bind` before Redis 7.
    fn is_protected(&self, credentials: &Credentials) -> bool {
        self.is_protected_mode
            && credentials.password.is_none()
            && self.client.split_whitespace().any(|field| field == "user=default")
            && (self.major_version >= 7 || self.bind.as_deref() == Some(""))
    }
}

/// Returns `true` if a `line` of `INFO errorstats` counts an error of an unavailable server.
fn counts_refusals(line: &str) -> bool {
    let Some((code, _)) = line.trim_prefix("errorstat_").split_once(':') else {
        return false;
    };
    let error = ServerError::classify(code.as_bytes());
    matches!(error, ServerError::Unavailable | ServerError::ClusterUnavailable)
}

fn text(reply: Reply<'_>) -> Option<String> {
    match reply.kind() {
        ReplyKind::Bulk(text) | ReplyKind::Verbatim(text) => {
            Some(String::from_utf8_lossy(text).into_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;

    const ADDRESS: &str = "127.0.0.1:5000";

    fn answers(version: &str, bind: &str, is_protected_mode: bool) -> Answers {
        let client = format!("id=4 addr={ADDRESS} laddr=127.0.0.1:6379 user=default resp=3\n");
        let bind = Some(bind.into());
        let mut answers = Answers { client, bind, is_protected_mode, ..Answers::default() };
        answers.read_info(&format!("redis_version:{version}\r\ntcp_port:6379\r\n"));
        answers
    }

    fn is_local(answers: &Answers, address: &str) -> bool {
        answers.exposure(address, &Credentials::default()) != Exposure::Network
    }

    #[test]
    fn bind_or_protected_mode_keeps_other_machines_out() {
        for (version, bind, is_protected_mode, expected) in [
            ("7.0.15", "127.0.0.1 -::1", false, true),
            ("7.0.15", "localhost", false, true),
            ("7.0.15", "127.0.0.1 10.0.0.1", false, false),
            ("7.0.15", "* -::*", false, false),
            ("7.0.15", "* -::*", true, true),
            ("6.2.14", "", false, false),
            ("6.2.14", "", true, true),
            ("6.2.14", "0.0.0.0", true, false),
        ] {
            let answers = answers(version, bind, is_protected_mode);
            assert_eq!(is_local(&answers, ADDRESS), expected, "{answers:?}");
        }
    }

    #[test]
    fn password_turns_protected_mode_off() {
        let node: NodeConfig = "redis://:secret@localhost".parse().unwrap();
        let exposure = |bind| answers("7.0.15", bind, true).exposure(ADDRESS, &node.credentials);
        assert_eq!(exposure("*"), Exposure::Network);
        assert_ne!(exposure("::1"), Exposure::Network);
    }

    #[test]
    fn only_errors_of_an_unavailable_server_are_refusals() {
        for code in ["LOADING", "NOREPLICAS", "CLUSTERDOWN"] {
            assert!(counts_refusals(&format!("errorstat_{code}:count=1")), "{code}");
        }
        for line in ["# Errorstats", "errorstat_ERR:count=4", "errorstat_NOSCRIPT:count=9"] {
            assert!(!counts_refusals(line), "{line}");
        }
    }

    #[test]
    fn another_address_reveals_a_proxy() {
        for address in ["127.0.0.1:500", "127.0.0.1:6379", "/run/redis.sock:0"] {
            assert!(!is_local(&answers("7.0.15", "127.0.0.1", true), address), "{address}");
        }
    }

    #[test]
    fn server_without_a_port_is_local() {
        for addr in ["/run/redis.sock:0", "[/run/redis.sock:0]:0"] {
            let mut answers =
                Answers { client: format!("id=4 addr={addr} "), ..Answers::default() };
            assert!(!is_local(&answers, "/run/redis.sock:0"));
            answers.read_info("tcp_port:0\r\n");
            assert!(is_local(&answers, "/run/redis.sock:0"));
        }
    }
}
