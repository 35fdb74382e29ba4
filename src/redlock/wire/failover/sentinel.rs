//! The Sentinel protocol: queries for a service's master, and notifications of failovers.
//!
//! A notification is only a reason to query again. Its content is ignored, because it may concern
//! another service or arrive late.
//!
//! Redis 5 sentinels leave subscribed connections open in a failover, which breaks assumption A3'.
//! Servers on which waiters subscribe therefore need newer sentinels.

use std::{collections::VecDeque, time::Duration};

use bytes::{Buf, BytesMut};

use crate::{
    config::Credentials,
    error::{NodeError, ProtocolError},
    redlock::wire::{
        handshake::{login, parse_auth_reply},
        resp::{
            decode::{Decoder, Reply, ReplyKind},
            encode::command,
        },
        server_error::{ServerError, rejects_command},
    },
    types::Time,
};

/// The protocol state of one connection to a sentinel. It produces and consumes bytes but does no
/// I/O.
#[derive(Debug, Default)]
pub struct Sentinel {
    service: Box<str>,
    credentials: Credentials,
    decoder: Decoder,
    outgoing: BytesMut,
    expected: VecDeque<Expected>,
    details: Details,
    /// Set once `INFO` was sent on this connection.
    is_identity_requested: bool,
    /// Set if `SENTINEL MASTER` was denied on this connection. Retries would fill the ACL log.
    is_state_denied: bool,
}

/// Information from a sentinel's replies to the optional commands `INFO` and `SENTINEL MASTER`. A
/// field is `None` if the sentinel did not report it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Details {
    /// Identifier of the sentinel's process.
    pub run_id: Option<Box<str>>,
    /// Number of sentinels that monitor the service, as known to this sentinel and including
    /// itself.
    pub sentinels: Option<usize>,
    /// Address of the master, and the time since that address or its role last changed.
    tenure: Option<(HostPort, Duration)>,
}

impl Details {
    /// Returns how long the sentinel has reported `master` as the master without interruption.
    /// Returns zero if that is unknown, or if the `SENTINEL MASTER` reply describes an address
    /// other than `master`.
    ///
    /// Such a mismatch can occur during a failover. The sentinel that leads the failover already
    /// returns the new address from `GET-MASTER-ADDR-BY-NAME`, while `SENTINEL MASTER` still
    /// describes the old master.
    pub fn tenure_of(&self, master: &HostPort) -> Duration {
        let tenure = self.tenure.as_ref().filter(|(address, _)| address == master);
        tenure.map_or(Duration::ZERO, |(_, tenure)| *tenure)
    }

    fn read_identity(&mut self, reply: Reply<'_>) {
        let info = text(reply).filter(|info| info.contains("_mode:sentinel")).unwrap_or_default();
        self.run_id = info.lines().find_map(|line| line.strip_prefix("run_id:")).map(Into::into);
    }

    fn read_state(&mut self, reply: Reply<'_>) {
        let parts: Vec<_> = reply.children().map(text).collect();
        let field = |name| parts.as_chunks::<2>().0.iter().find(|pair| pair[0] == Some(name))?[1];
        let others = field("num-other-sentinels").and_then(|count| count.parse::<usize>().ok());
        self.sentinels = others.map(|others| others.saturating_add(1));
        self.tenure = field("role-reported").filter(|role| *role == "master").and_then(|_| {
            let address = (field("ip")?.into(), field("port")?.parse().ok()?);
            Some((address, Duration::from_millis(field("role-reported-time")?.parse().ok()?)))
        });
    }
}

/// The command that an outstanding reply belongs to.
#[derive(Debug)]
enum Expected {
    Login,
    Hello,
    Identity,
    State,
    Master {
        sent_at: Time,
    },
    /// `SUBSCRIBE`, which is answered by a push on success and by an error otherwise.
    Subscription,
}

/// A reply or notification from a sentinel.
#[derive(Debug, Eq, PartialEq)]
pub enum SentinelMessage {
    /// The reply to a query for the master's address. It shows what the sentinel knew at some
    /// moment after `requested_at`. `master` is `None` if the sentinel does not know the service.
    Master { master: Option<HostPort>, requested_at: Time },
    /// A `+switch-master` notification, which may be for any service that the sentinel monitors.
    Switched,
}

/// A host and a port. An IPv6 address has no brackets.
pub type HostPort = (Box<str>, u16);

impl Sentinel {
    pub fn new(service: &str, credentials: Credentials) -> Self {
        Self { service: service.into(), credentials, ..Self::default() }
    }

    /// Sets the credentials for the next handshake.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.credentials = credentials;
    }

    /// Resets the state for a new connection and queues the handshake commands.
    pub fn start_handshake(&mut self) {
        self.decoder.reset();
        self.outgoing.clear();
        self.expected.clear();
        self.details = Details::default();
        self.is_identity_requested = false;
        self.is_state_denied = false;
        if let Some(login) = login(&self.credentials) {
            command(&mut self.outgoing, &login);
            self.expected.push_back(Expected::Login);
        }
        // RESP3 lets one connection receive notifications and run queries. Redis 5 rejects `HELLO`
        // and is only polled.
        command(&mut self.outgoing, &[b"HELLO", b"3"]);
        self.expected.push_back(Expected::Hello);
    }

    /// Queues `INFO` (once per connection) and `SENTINEL MASTER` (unless the ACL has denied it).
    /// Their replies update [`details`](Self::details).
    pub fn request_details(&mut self) {
        if !std::mem::replace(&mut self.is_identity_requested, true) {
            command(&mut self.outgoing, &[b"INFO", b"server"]);
            self.expected.push_back(Expected::Identity);
        }
        if !self.is_state_denied {
            command(&mut self.outgoing, &[b"SENTINEL", b"MASTER", self.service.as_bytes()]);
            self.expected.push_back(Expected::State);
        }
    }

    pub fn details(&self) -> &Details {
        &self.details
    }

    /// Queues a query for the master's address.
    pub fn request_master(&mut self, now: Time) {
        let args = [b"SENTINEL", &b"GET-MASTER-ADDR-BY-NAME"[..], self.service.as_bytes()];
        command(&mut self.outgoing, &args);
        self.expected.push_back(Expected::Master { sent_at: now });
    }

    /// Returns the bytes that are waiting to be written to the connection.
    pub fn outgoing(&self) -> &[u8] {
        &self.outgoing
    }

    /// Discards the first `bytes` outgoing bytes, which the caller has written.
    pub fn wrote(&mut self, bytes: usize) {
        self.outgoing.advance(bytes);
    }

    /// Buffers bytes that were read from the connection.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        Ok(self.decoder.feed(bytes)?)
    }

    /// Returns the next message in the buffered input, or `None` if more bytes are needed. After an
    /// error, the caller must close the connection.
    pub fn next_message(&mut self) -> Result<Option<SentinelMessage>, NodeError> {
        while let Some(reply) = self.decoder.decode()? {
            if let ReplyKind::Push(_) = reply.kind() {
                let kind = reply.children().next().map(|kind| kind.kind());
                if kind == Some(ReplyKind::Bulk(b"message")) {
                    return Ok(Some(SentinelMessage::Switched));
                }
                if matches!(self.expected.front(), Some(Expected::Subscription)) {
                    self.expected.pop_front();
                }
                continue;
            }
            match self.expected.pop_front().ok_or(ProtocolError::Unasked)? {
                Expected::Login => parse_auth_reply(reply)??,
                Expected::Hello => {
                    if let ReplyKind::Map(_) = reply.kind() {
                        command(&mut self.outgoing, &[b"SUBSCRIBE", b"+switch-master"]);
                        self.expected.push_back(Expected::Subscription);
                    }
                }
                Expected::Identity => self.details.read_identity(reply),
                Expected::State => {
                    self.details.read_state(reply);
                    self.is_state_denied = matches!(
                        reply.kind(), ReplyKind::Error(text) if text.starts_with(b"NOPERM")
                    );
                }
                Expected::Subscription => {
                    if !matches!(reply.kind(), ReplyKind::Error(_)) {
                        return Err(ProtocolError::UnexpectedReply.into());
                    }
                }
                Expected::Master { sent_at } => {
                    let master = parse_master(reply)?;
                    return Ok(Some(SentinelMessage::Master { master, requested_at: sent_at }));
                }
            }
        }
        Ok(None)
    }
}

fn text(reply: Reply<'_>) -> Option<&str> {
    match reply.kind() {
        ReplyKind::Bulk(text) | ReplyKind::Verbatim(text) => std::str::from_utf8(text).ok(),
        _ => None,
    }
}

/// Parses the reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`. Returns `None` for an unknown service.
fn parse_master(reply: Reply<'_>) -> Result<Option<HostPort>, NodeError> {
    match reply.kind() {
        ReplyKind::Null => Ok(None),
        ReplyKind::Array(2) => {
            let mut parts = reply.children().map(text);
            let host = parts.next().flatten();
            let port = parts.next().flatten();
            let port = port.and_then(|port| port.parse().ok());
            let address = host.zip(port).map(|(host, port)| (host.into(), port));
            address.map(Some).ok_or_else(|| ProtocolError::UnexpectedReply.into())
        }
        ReplyKind::Error(text) if rejects_command(text, "SENTINEL") => {
            let text = "not a sentinel, or the user lacks +sentinel|get-master-addr-by-name";
            Err(NodeError::Config(text.into()))
        }
        ReplyKind::Error(text) => Err(match ServerError::classify(text) {
            ServerError::NotLoggedIn => NodeError::Auth("a password is required (NOAUTH)".into()),
            error => error.to_node_error(text),
        }),
        _ => Err(ProtocolError::UnexpectedReply.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time::from_nanos(7);
    const HELLO: &[u8] = b"%1\r\n$4\r\nmode\r\n$8\r\nsentinel\r\n";
    const SUBSCRIBED: &[u8] = b">3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n";
    const MASTER: &[u8] = b"*2\r\n$8\r\n10.0.0.7\r\n$4\r\n6380\r\n";

    fn queried(credentials: Credentials) -> Sentinel {
        let mut sentinel = Sentinel::new("svc", credentials);
        sentinel.start_handshake();
        sentinel.request_master(NOW);
        sentinel
    }

    fn receive(
        sentinel: &mut Sentinel,
        bytes: &[u8],
    ) -> Result<Option<SentinelMessage>, NodeError> {
        sentinel.feed(bytes)?;
        sentinel.next_message()
    }

    fn master(host: &str, port: u16) -> SentinelMessage {
        SentinelMessage::Master { master: Some((host.into(), port)), requested_at: NOW }
    }

    #[test]
    fn queries_the_master_after_the_handshake_and_reports_switches() {
        let mut sentinel = queried(Credentials::default());
        assert_eq!(receive(&mut sentinel, HELLO).unwrap(), None);
        assert!(sentinel.outgoing().ends_with(b"+switch-master\r\n"));
        assert_eq!(receive(&mut sentinel, MASTER).unwrap(), Some(master("10.0.0.7", 6380)));
        sentinel.request_master(NOW);
        assert_eq!(receive(&mut sentinel, SUBSCRIBED).unwrap(), None);
        let switched = b">3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n$1\r\nx\r\n";
        assert_eq!(receive(&mut sentinel, switched).unwrap(), Some(SentinelMessage::Switched));
        let named = b"*2\r\n$4\r\ndb-1\r\n$4\r\n6379\r\n";
        assert_eq!(receive(&mut sentinel, named).unwrap(), Some(master("db-1", 6379)));
        sentinel.request_master(NOW);
        let unknown = SentinelMessage::Master { master: None, requested_at: NOW };
        assert_eq!(receive(&mut sentinel, b"_\r\n").unwrap(), Some(unknown));
    }

    #[test]
    fn sentinel_without_notifications_can_be_queried() {
        // Redis 5 has no `HELLO` and encodes null as `*-1`. A newer sentinel may deny access to the
        // channel.
        let mut old = queried(Credentials::default());
        let replies = b"-ERR unknown command `HELLO`\r\n*-1\r\n";
        let unknown = SentinelMessage::Master { master: None, requested_at: NOW };
        assert_eq!(receive(&mut old, replies).unwrap(), Some(unknown));
        let mut sentinel = queried(Credentials::default());
        let denied = [HELLO, MASTER, b"-NOPERM No permissions to access a channel\r\n"].concat();
        assert!(receive(&mut sentinel, &denied).unwrap().is_some());
        assert_eq!(sentinel.next_message().unwrap(), None);
        sentinel.request_master(NOW);
        assert_eq!(receive(&mut sentinel, MASTER).unwrap(), Some(master("10.0.0.7", 6380)));
    }

    #[test]
    fn tenure_applies_only_to_the_described_master() {
        for (role, port, millis) in [("master", 1, 900), ("master", 2, 0), ("slave", 1, 0)] {
            let mut sentinel = Sentinel::new("svc", Credentials::default());
            sentinel.request_details();
            let state = format!("ip a port 1 role-reported {role} role-reported-time 900");
            let mut replies = BytesMut::from("-NOPERM\r\n");
            command(&mut replies, &state.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(receive(&mut sentinel, &replies).unwrap(), None);
            assert_eq!(sentinel.details().tenure_of(&("a".into(), port)).as_millis(), millis);
        }
    }

    #[test]
    fn denied_commands_are_not_repeated() {
        let mut sentinel = Sentinel::new("svc", Credentials::default());
        sentinel.request_details();
        sentinel.wrote(sentinel.outgoing().len());
        assert_eq!(receive(&mut sentinel, b"-NOPERM\r\n-NOPERM\r\n").unwrap(), None);
        sentinel.request_details();
        assert_eq!(sentinel.outgoing(), b"");
    }

    #[test]
    fn errors_and_unexpected_replies_end_the_connection() {
        let secret = crate::config::Secret::new(b"pw".to_vec());
        let known = Credentials { user: None, password: Some(secret) };
        let error_for = |credentials: &Credentials, replies: &[&[u8]]| {
            let result = receive(&mut queried(credentials.clone()), &replies.concat());
            result.unwrap_err().to_string()
        };
        let wrong = "wrong user or password (WRONGPASS)";
        assert_eq!(error_for(&known, &[b"-WRONGPASS pw\r\n"]), wrong);
        for (reply, expected) in [
            (
                &b"-ERR unknown command 'SENTINEL'\r\n"[..],
                "not a sentinel, or the user lacks +sentinel|get-master-addr-by-name",
            ),
            (b"-NOAUTH Authentication required.\r\n", "a password is required (NOAUTH)"),
            (b"*1\r\n$1\r\na\r\n", "protocol error: a reply does not match its command"),
            (b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", "protocol error: a reply does not match its command"),
            (b"+OK\r\n", "protocol error: a reply does not match its command"),
        ] {
            assert_eq!(error_for(&Credentials::default(), &[HELLO, reply]), expected);
        }
        let unsolicited = "protocol error: a reply arrived while no command was pending";
        let mut sentinel = queried(Credentials::default());
        assert!(receive(&mut sentinel, &[HELLO, MASTER, SUBSCRIBED, b"+OK\r\n"].concat()).is_ok());
        assert_eq!(sentinel.next_message().unwrap_err().to_string(), unsolicited);
    }
}
