//! What is said to a sentinel, and what it says: which server is the master of a service, and that this has changed.
//!
//! A word that comes unasked is no answer, but a reason to ask: it may be about another service, or come late.

use std::{collections::VecDeque, time::Duration};

use bytes::{Buf, BytesMut};

use crate::{
    config::Credentials,
    error::{NodeError, ProtocolError},
    redlock::wire::{
        handshake::{logged_in, login},
        resp::{
            decode::{Decoder, Kind, Limits, Reply},
            encode::command,
        },
        server_error::{ServerError, refuses},
    },
    types::time::Time,
};

/// One connection to a sentinel, as bytes.
#[derive(Debug)]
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

/// Results of the optional commands. A field is `None` if the sentinel did not report it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Details {
    /// Identifier of the sentinel's process.
    pub run_id: Option<Box<str>>,
    /// Number of sentinels that it knows for the service, including itself.
    pub sentinels: Option<usize>,
    /// Address of the master, and the time since that address or its role last changed.
    tenure: Option<(Place, Duration)>,
}

impl Details {
    /// Returns how long the sentinel has named `master` without interruption, or zero.
    ///
    /// The leader of a failover names the new master while it still describes the old one.
    pub fn tenure_of(&self, master: &Place) -> Duration {
        let tenure = self.tenure.as_ref().filter(|(place, _)| place == master);
        tenure.map_or(Duration::ZERO, |(_, tenure)| *tenure)
    }

    fn read_identity(&mut self, reply: Reply<'_>) {
        let info = text(reply).filter(|info| info.contains("_mode:sentinel")).unwrap_or_default();
        self.run_id = info.lines().find_map(|line| line.strip_prefix("run_id:")).map(Into::into);
    }

    fn read_state(&mut self, reply: Reply<'_>) {
        let parts: Vec<_> = reply.children().map(text).collect();
        let field = |name| parts.chunks_exact(2).find(|pair| pair[0] == Some(name))?[1];
        let others = field("num-other-sentinels").and_then(|count| count.parse::<usize>().ok());
        self.sentinels = others.map(|others| others.saturating_add(1));
        self.tenure = field("role-reported").filter(|role| *role == "master").and_then(|_| {
            let place = (field("ip")?.into(), field("port")?.parse().ok()?);
            Some((place, Duration::from_millis(field("role-reported-time")?.parse().ok()?)))
        });
    }
}

/// What a reply answers.
#[derive(Debug)]
enum Expected {
    Login,
    Hello,
    Identity,
    State,
    Master {
        asked_at: Time,
    },
    /// Which a push answers, and an error where it is refused.
    Subscription,
}

/// What a sentinel says.
#[derive(Debug, Eq, PartialEq)]
pub enum Word {
    /// Who the master was at some time since it was asked. `None` is that it knows no such service.
    Master { master: Option<Place>, asked_at: Time },
    /// Some service has another master.
    Switched,
}

/// A host, an IPv6 address without brackets, and a port.
pub type Place = (Box<str>, u16);

impl Sentinel {
    pub fn new(service: &str, credentials: Credentials) -> Self {
        Self {
            service: service.into(),
            credentials,
            decoder: Decoder::new(Limits::default()),
            outgoing: BytesMut::new(),
            expected: VecDeque::new(),
            details: Details::default(),
            is_identity_requested: false,
            is_state_denied: false,
        }
    }

    /// For the next connection.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.credentials = credentials;
    }

    /// There is a connection on which nothing was said.
    pub fn greet(&mut self) {
        self.decoder.reset();
        self.outgoing.clear();
        self.expected.clear();
        self.details = Details::default();
        (self.is_identity_requested, self.is_state_denied) = (false, false);
        let login = login(&self.credentials);
        if !login.is_empty() {
            command(&mut self.outgoing, &login);
            self.expected.push_back(Expected::Login);
        }
        // By which it may tell of a change while it is asked other things. Redis 5 refuses, and is asked alone.
        command(&mut self.outgoing, &[b"HELLO", b"3"]);
        self.expected.push_back(Expected::Hello);
    }

    /// Sends the optional commands that update [`details`](Self::details).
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

    pub fn ask(&mut self, now: Time) {
        let words = [b"SENTINEL", &b"GET-MASTER-ADDR-BY-NAME"[..], self.service.as_bytes()];
        command(&mut self.outgoing, &words);
        self.expected.push_back(Expected::Master { asked_at: now });
    }

    pub fn outgoing(&self) -> &[u8] {
        &self.outgoing
    }

    pub fn wrote(&mut self, bytes: usize) {
        self.outgoing.advance(bytes);
    }

    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        Ok(self.decoder.feed(bytes)?)
    }

    /// What the bytes fed so far amount to, one thing at a time. After an error the connection is of no use.
    pub fn hear(&mut self) -> Result<Option<Word>, NodeError> {
        while let Some(reply) = self.decoder.decode()? {
            if let Kind::Push(_) = reply.kind() {
                let kind = reply.children().next().map(|kind| kind.kind());
                if kind == Some(Kind::Bulk(b"message")) {
                    return Ok(Some(Word::Switched));
                }
                if matches!(self.expected.front(), Some(Expected::Subscription)) {
                    self.expected.pop_front();
                }
                continue;
            }
            match self.expected.pop_front().ok_or(ProtocolError::Unasked)? {
                Expected::Login => logged_in(reply)??,
                Expected::Hello => {
                    if let Kind::Map(_) = reply.kind() {
                        command(&mut self.outgoing, &[b"SUBSCRIBE", b"+switch-master"]);
                        self.expected.push_back(Expected::Subscription);
                    }
                }
                Expected::Identity => self.details.read_identity(reply),
                Expected::State => {
                    self.details.read_state(reply);
                    self.is_state_denied =
                        matches!(reply.kind(), Kind::Error(text) if text.starts_with(b"NOPERM"));
                }
                Expected::Subscription => {
                    if !matches!(reply.kind(), Kind::Error(_)) {
                        return Err(ProtocolError::UnexpectedReply.into());
                    }
                }
                Expected::Master { asked_at } => {
                    return Ok(Some(Word::Master { master: master(reply)?, asked_at }));
                }
            }
        }
        Ok(None)
    }
}

fn text(reply: Reply<'_>) -> Option<&str> {
    match reply.kind() {
        Kind::Bulk(text) | Kind::Verbatim(text) => std::str::from_utf8(text).ok(),
        _ => None,
    }
}

fn master(reply: Reply<'_>) -> Result<Option<Place>, NodeError> {
    match reply.kind() {
        Kind::Null => Ok(None),
        Kind::Array(2) => {
            let mut parts = reply.children().map(text);
            let (host, port) = (parts.next().flatten(), parts.next().flatten());
            let port = port.and_then(|port| port.parse().ok());
            let place = host.zip(port).map(|(host, port)| (host.into(), port));
            place.map(Some).ok_or_else(|| ProtocolError::UnexpectedReply.into())
        }
        Kind::Error(text) if refuses(text, "SENTINEL") => {
            let text = "no sentinel, or none that we may ask (+sentinel|get-master-addr-by-name)";
            Err(NodeError::Config(text.into()))
        }
        Kind::Error(text) => Err(ServerError::of(text).to_node_error(text)),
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

    fn asked(credentials: Credentials) -> Sentinel {
        let mut sentinel = Sentinel::new("svc", credentials);
        sentinel.greet();
        sentinel.ask(NOW);
        sentinel
    }

    fn told(sentinel: &mut Sentinel, bytes: &[u8]) -> Result<Option<Word>, NodeError> {
        sentinel.feed(bytes)?;
        sentinel.hear()
    }

    fn master(host: &str, port: u16) -> Word {
        Word::Master { master: Some((host.into(), port)), asked_at: NOW }
    }

    #[test]
    fn who_is_master_is_asked_behind_the_greeting_and_told_when_it_changes() {
        let mut sentinel = asked(Credentials::default());
        assert_eq!(told(&mut sentinel, HELLO).unwrap(), None);
        assert!(sentinel.outgoing().ends_with(b"+switch-master\r\n"));
        assert_eq!(told(&mut sentinel, MASTER).unwrap(), Some(master("10.0.0.7", 6380)));
        sentinel.ask(NOW);
        assert_eq!(told(&mut sentinel, SUBSCRIBED).unwrap(), None);
        let switched = b">3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n$1\r\nx\r\n";
        assert_eq!(told(&mut sentinel, switched).unwrap(), Some(Word::Switched));
        let named = b"*2\r\n$4\r\ndb-1\r\n$4\r\n6379\r\n";
        assert_eq!(told(&mut sentinel, named).unwrap(), Some(master("db-1", 6379)));
        sentinel.ask(NOW);
        let unknown = Word::Master { master: None, asked_at: NOW };
        assert_eq!(told(&mut sentinel, b"_\r\n").unwrap(), Some(unknown));
    }

    #[test]
    fn one_that_does_not_tell_of_changes_is_asked_all_the_same() {
        // Redis 5 knows no HELLO, and its null is an array; and the channel may be denied.
        let mut old = asked(Credentials::default());
        let replies = b"-ERR unknown command `HELLO`\r\n*-1\r\n";
        let unknown = Word::Master { master: None, asked_at: NOW };
        assert_eq!(told(&mut old, replies).unwrap(), Some(unknown));
        let mut sentinel = asked(Credentials::default());
        let denied = [HELLO, MASTER, b"-NOPERM No permissions to access a channel\r\n"].concat();
        assert!(told(&mut sentinel, &denied).unwrap().is_some());
        assert_eq!(sentinel.hear().unwrap(), None);
        sentinel.ask(NOW);
        assert_eq!(told(&mut sentinel, MASTER).unwrap(), Some(master("10.0.0.7", 6380)));
    }

    #[test]
    fn tenure_applies_only_to_the_described_master() {
        for (role, port, millis) in [("master", 1, 900), ("master", 2, 0), ("slave", 1, 0)] {
            let mut sentinel = Sentinel::new("svc", Credentials::default());
            sentinel.request_details();
            let state = format!("ip a port 1 role-reported {role} role-reported-time 900");
            let mut replies = BytesMut::from("-NOPERM\r\n");
            command(&mut replies, &state.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(told(&mut sentinel, &replies).unwrap(), None);
            assert_eq!(sentinel.details().tenure_of(&("a".into(), port)).as_millis(), millis);
        }
    }

    #[test]
    fn denied_commands_are_not_repeated() {
        let mut sentinel = Sentinel::new("svc", Credentials::default());
        sentinel.request_details();
        sentinel.wrote(sentinel.outgoing().len());
        assert_eq!(told(&mut sentinel, b"-NOPERM\r\n-NOPERM\r\n").unwrap(), None);
        sentinel.request_details();
        assert_eq!(sentinel.outgoing(), b"");
    }

    #[test]
    fn what_is_no_answer_ends_the_connection() {
        let secret = crate::config::Secret::new(b"pw".to_vec());
        let known = Credentials { user: None, password: Some(secret) };
        let ended = |credentials: &Credentials, replies: &[&[u8]]| {
            let result = told(&mut asked(credentials.clone()), &replies.concat());
            result.unwrap_err().to_string()
        };
        let wrong = "wrong user or password (WRONGPASS)";
        assert_eq!(ended(&known, &[b"-WRONGPASS pw\r\n"]), wrong);
        for (reply, expected) in [
            (
                &b"-ERR unknown command 'SENTINEL'\r\n"[..],
                "no sentinel, or none that we may ask (+sentinel|get-master-addr-by-name)",
            ),
            (b"-NOAUTH Authentication required.\r\n", "NOAUTH Authentication required."),
            (b"*1\r\n$1\r\na\r\n", "protocol error: a reply does not fit its command"),
            (b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", "protocol error: a reply does not fit its command"),
            (b"+OK\r\n", "protocol error: a reply does not fit its command"),
        ] {
            assert_eq!(ended(&Credentials::default(), &[HELLO, reply]), expected);
        }
        let unasked = "protocol error: a reply came that nothing was asked for";
        let mut sentinel = asked(Credentials::default());
        assert!(told(&mut sentinel, &[HELLO, MASTER, SUBSCRIBED, b"+OK\r\n"].concat()).is_ok());
        assert_eq!(sentinel.hear().unwrap_err().to_string(), unasked);
    }
}
