//! What is said to a node at each connect, command by command, in the order in which it has to be.

use std::{ops::RangeInclusive, time::Duration};

use smallvec::SmallVec;

use crate::{
    config::{Config, Credentials, NodeConfig},
    redlock::{
        util::hash_slot::name_in,
        wire::{
            acl::Permission,
            cluster::map::QUESTION,
            failover::marker::MARK,
            resp::encode::Decimal,
            script::{PROBE, Script, probe_digest},
        },
    },
};

/// What to say to one node.
#[derive(Clone, Debug)]
pub struct Greeting {
    pub credentials: Credentials,
    pub db: u32,
    pub client_name: Box<str>,
    /// Whether it goes out by TLS.
    pub is_secured: bool,
    /// Whether to ask if the server tells of keys that change.
    pub tracking: bool,
    /// Whether to ask how it keeps its data.
    pub persistence: bool,
    /// Whether it is one of several servers that are a node together, so that it need not be its cluster's only master.
    pub is_part: bool,
    /// A key that nobody has: what the user may do to a lock is tried on it, if there is one.
    pub nobodys_key: Option<Box<[u8]>>,
    /// Where the run is noted that is master, if the node fails over from one server to another.
    pub marker: Option<Box<[u8]>>,
}

impl Greeting {
    /// What is to be said to this node in any case.
    pub(crate) fn to(node: &NodeConfig, config: &Config) -> Self {
        Self {
            credentials: node.credentials.clone(),
            db: node.db,
            client_name: config.client_name_at(node).into(),
            is_secured: node.tls.is_some(),
            tracking: false,
            persistence: false,
            is_part: false,
            nobodys_key: None,
            marker: None,
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Auth,
    /// Commands that not all servers have, and that would spare us scripts.
    DelEx,
    DelIfEq,
    /// What the scripts do to a lock's key, like `Expire` and `Read`.
    Delete,
    Expire,
    Hello,
    Info,
    /// `CLIENT SETNAME` and `CLIENT SETINFO`: courtesies that a server may refuse.
    Introduce,
    Load,
    /// The script that keeps the marker.
    Mark,
    /// A probe for a permission that only some features need.
    Probe(Permission),
    Read,
    /// Which other connection is told of keys in place of this one. None is; but only a server can say so of a
    /// connection that is ours alone. A proxy whose clients share connections refuses the question, or speaks no RESP3.
    Redirection,
    /// A script that does nothing, by its digest or in full: a lock is given back by scripts alone.
    RunDigest,
    RunSource,
    Select,
    /// Which masters there are beside it, where it is in cluster mode.
    Shards,
    Track,
}

impl Step {
    /// Returns the permission that this step tests.
    pub(super) fn permission(self) -> Option<Permission> {
        Some(match self {
            Self::Delete => Permission::Del,
            Self::Expire => Permission::Pexpire,
            Self::Info => Permission::Info,
            Self::Load => Permission::ScriptLoad,
            Self::Probe(permission) => permission,
            Self::Read => Permission::Get,
            Self::RunDigest => Permission::Evalsha,
            Self::RunSource => Permission::Eval,
            _ => return None,
        })
    }

    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Auth => "AUTH",
            Self::DelEx => "DELEX",
            Self::DelIfEq => "DELIFEQ",
            Self::Delete => "DEL",
            Self::Expire => "PEXPIRE",
            Self::Hello => "HELLO",
            Self::Info => "INFO",
            Self::Introduce | Self::Redirection | Self::Track => "CLIENT",
            Self::Load => "SCRIPT",
            Self::Mark => "EVAL",
            Self::Probe(permission) => permission.command(),
            Self::Read => "GET",
            Self::RunDigest => "EVALSHA",
            Self::RunSource => "EVAL",
            Self::Select => "SELECT",
            Self::Shards => "CLUSTER",
        }
    }
}

impl Greeting {
    /// The same for a master of a cluster that has these slots, with keys that are there.
    pub fn within(self, slots: &[RangeInclusive<u16>]) -> Self {
        let own = |key: Option<Box<[u8]>>| name_in(slots, &key?);
        let (nobodys_key, marker) = (own(self.nobodys_key), own(self.marker));
        Self { is_part: true, nobodys_key, marker, ..self }
    }

    /// Says all of it: in `plain` RESP2 to a server that knows no `HELLO`.
    pub(super) fn say(&self, plain: bool, tenure: Duration, say: &mut impl FnMut(Step, &[&[u8]])) {
        if plain {
            self.authenticate(say);
        } else {
            self.hello(say);
        }
        if self.db > 0 {
            let db = Decimal::new(self.db.into());
            say(Step::Select, &[b"SELECT", db.as_bytes()]);
        }
        if let Some(key) = &self.nobodys_key {
            say(Step::Read, &Permission::Get.probe(key));
            say(Step::Expire, &Permission::Pexpire.probe(key));
            say(Step::Delete, &Permission::Del.probe(key));
            say(Step::DelEx, &[b"DELEX", key, b"IFEQ", b"0"]);
            say(Step::DelIfEq, &[b"DELIFEQ", key, b"0"]);
        }
        say(Step::RunSource, &[b"EVAL", PROBE.as_bytes(), b"0"]);
        say(Step::RunDigest, &[b"EVALSHA", probe_digest(), b"0"]);
        if plain {
            say(Step::Introduce, &[b"CLIENT", b"SETNAME", self.client_name.as_bytes()]);
        }
        let version = env!("CARGO_PKG_VERSION").as_bytes();
        say(Step::Introduce, &[b"CLIENT", b"SETINFO", b"LIB-NAME", b"quorlock"]);
        say(Step::Introduce, &[b"CLIENT", b"SETINFO", b"LIB-VER", version]);
        if !plain {
            say(Step::Redirection, &[b"CLIENT", b"GETREDIR"]);
        }
        if self.tracking && !plain {
            // It is there to be switched on, then. A server remembers reads for nobody who never waits.
            say(Step::Track, &[b"CLIENT", b"TRACKING", b"OFF"]);
        }
        for script in Script::LOADED {
            say(Step::Load, &[b"SCRIPT", b"LOAD", script.source().as_bytes()]);
        }
        if let Some(key) = &self.nobodys_key {
            // `INFO` is sent below in any case.
            for permission in Permission::kind_specific().filter(|it| *it != Permission::Info) {
                say(Step::Probe(permission), &permission.probe(key));
            }
        }
        // Last, as their replies are none to any courtesy: one that was not answered is noticed at once.
        say(Step::Info, &[b"INFO", b"server"]);
        say(Step::Info, &[b"INFO", b"memory"]);
        say(Step::Info, &[b"INFO", b"replication"]);
        if self.persistence {
            say(Step::Info, &[b"INFO", b"persistence"]);
        }
        if let Some(key) = &self.marker {
            let millis = Decimal::new(tenure.as_millis().try_into().unwrap_or(0));
            let argument = if self.is_part { b"part" } else { millis.as_bytes() };
            let words = [b"EVAL", MARK.as_bytes(), b"1", key, argument];
            say(Step::Mark, &words[..if self.is_part || !tenure.is_zero() { 5 } else { 4 }]);
        }
    }

    /// Who has named the server as a master, and does so no more if it is a replica.
    pub(super) fn late_word(&self) -> Option<&'static str> {
        self.marker.as_ref()?;
        Some(match self.is_part {
            false => "a replica, which its sentinels still name as the master",
            true => "a replica, which others of its cluster still name as a master",
        })
    }

    /// Whether there is anything to say to a server that is in cluster mode.
    pub(super) fn has_more(&self) -> bool {
        !self.is_part || self.nobodys_key.is_some()
    }

    /// Says what there is to say to a server that is in cluster mode, once that is known. Some run no scripts that are about no
    /// key (ElastiCache Serverless).
    pub(super) fn say_to_cluster(&self, say: &mut impl FnMut(Step, &[&[u8]])) {
        if !self.is_part {
            say(Step::Shards, QUESTION);
        }
        if let Some(key) = &self.nobodys_key {
            if self.is_part {
                // `ASKING` applies to the next command, so it must not end the handshake.
                say(Step::Probe(Permission::Asking), &Permission::Asking.probe(key));
            }
            say(Step::RunSource, &[b"EVAL", PROBE.as_bytes(), b"1", key]);
            say(Step::RunDigest, &[b"EVALSHA", probe_digest(), b"1", key]);
        }
    }

    fn hello(&self, say: &mut impl FnMut(Step, &[&[u8]])) {
        let name = self.client_name.as_bytes();
        let Credentials { user, password } = &self.credentials;
        let Some(password) = password else {
            return say(Step::Hello, &[b"HELLO", b"3", b"SETNAME", name]);
        };
        let user = user.as_ref().map_or(&b"default"[..], |user| user.as_bytes());
        let password = password.as_bytes();
        say(Step::Hello, &[b"HELLO", b"3", b"AUTH", user, password, b"SETNAME", name]);
    }

    pub(super) fn authenticate(&self, say: &mut impl FnMut(Step, &[&[u8]])) {
        let login = login(&self.credentials);
        if !login.is_empty() {
            say(Step::Auth, &login);
        }
    }
}

/// The command that logs in where no `HELLO` does; empty where there is nothing to log in with. Redis 5 knows no users: the
/// default user is spoken of by the password alone.
pub fn login(credentials: &Credentials) -> SmallVec<[&[u8]; 3]> {
    let Credentials { user, password } = credentials;
    let Some(password) = password else {
        return SmallVec::new();
    };
    let user = user.as_ref().map(|user| user.as_bytes()).filter(|user| *user != b"default");
    [Some(&b"AUTH"[..]), user, Some(password.as_bytes())].into_iter().flatten().collect()
}
