//! The settings of a handshake and the commands that it sends, in order.

use std::{ops::RangeInclusive, time::Duration};

use smallvec::SmallVec;

use super::{
    Identity,
    exposure::{self, Question},
};
use crate::{
    config::{Config, Credentials, NodeConfig},
    redlock::{
        kind::script::{PROBE, Script, probe_digest},
        util::hash_slot::key_in_slots,
        wire::{
            acl::Permission, cluster::map::SLOTS_COMMAND, failover::marker::MARKER_SCRIPT,
            first_write, resp::encode::Decimal,
        },
    },
};

/// The settings of the handshake with one node.
#[derive(Clone, Debug, Default)]
pub struct HandshakeConfig {
    pub credentials: Credentials,
    pub db: u32,
    pub client_name: Box<str>,
    /// Whether the connection uses TLS.
    pub uses_tls: bool,
    /// Whether to test if the server supports `CLIENT TRACKING`.
    pub tracking: bool,
    /// Whether to read the server's persistence settings.
    pub persistence: bool,
    /// The key prefix with which to ask a young server on this machine for its
    /// [`Exposure`](super::Exposure), or `None` to skip those questions.
    pub exposure_prefix: Option<Box<[u8]>>,
    /// Whether the server belongs to a Redis Cluster that as a whole acts as one Redlock node. If
    /// this is `false`, a server in cluster mode must be its cluster's only master.
    pub is_cluster_member: bool,
    /// An unused key on which to test the user's ACL permissions, or `None` to skip those tests.
    pub probe_key: Option<Box<[u8]>>,
    /// The name of the failover marker. `None` if the handshake must not update that key, for
    /// example because the node does not fail over.
    pub marker: Option<Box<[u8]>>,
    /// The name of the failover marker of a plain node. The handshake uses it only on a server
    /// that is promoted or has only a replication ID, and succeeds without it.
    pub plain_marker: Option<Box<[u8]>>,
}

impl HandshakeConfig {
    /// Returns the minimal settings for `node`. They turn off the optional steps of the handshake,
    /// such as testing `CLIENT TRACKING`, testing permissions on a key and recording failovers.
    pub(crate) fn for_node(node: &NodeConfig, config: &Config) -> Self {
        Self {
            credentials: node.credentials.clone(),
            db: node.db,
            client_name: config.client_name_of(node).into(),
            uses_tls: node.tls.is_some(),
            ..Self::default()
        }
    }
}

/// The purpose of one handshake command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// A question about who can use the server.
    Ask(Question),
    Auth,
    /// A no-op script with keys in two hash slots, which the proxy of a sharded database rejects.
    CrossSlot,
    /// A test for `DELEX`, with which a release needs no script.
    DelEx,
    /// A test for `DELIFEQ`, with which a release needs no script.
    DelIfEq,
    /// A test of the permission for `DEL`, which the scripts call on a lock's key.
    Delete,
    /// A test of the permission for `PEXPIRE`, which the scripts call on a lock's key.
    Expire,
    /// `EVALSHA` of a script without keys, which only tests whether the server has the script.
    Find(Script),
    Hello,
    /// The script that finds the commands that scripts cannot call, whatever the ACL allows.
    Hidden,
    Info,
    /// `CLIENT SETNAME` or `CLIENT SETINFO`, which are optional.
    ClientInfo,
    /// `SCRIPT LOAD` of a no-op script, to test whether scripts can be loaded.
    Load,
    /// The script that reads and updates the failover marker.
    Mark,
    /// A test of an ACL permission that only some features need.
    Probe(Permission),
    /// A test of the permission for `GET`, which the scripts call on a lock's key.
    Read,
    /// `CLIENT GETREDIR`, which detects whether the client is connected directly to the server. A
    /// proxy that shares connections between clients is expected to reject the command or to lack
    /// RESP3.
    GetRedir,
    /// `EVALSHA` of a no-op script, to test whether scripts can be run by digest.
    RunDigest,
    /// `EVAL` of a no-op script, to test whether scripts can be run from source.
    RunSource,
    Select,
    /// A request for the slot map, to count the masters of a server in cluster mode.
    Shards,
    /// A test for `CLIENT TRACKING`.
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

    /// Returns the name of the command that this step sends.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Ask(question) => question.command(),
            Self::Auth => "AUTH",
            Self::DelEx => "DELEX",
            Self::DelIfEq => "DELIFEQ",
            Self::Delete => "DEL",
            Self::Expire => "PEXPIRE",
            Self::Hello => "HELLO",
            Self::Info => "INFO",
            Self::ClientInfo | Self::GetRedir | Self::Track => "CLIENT",
            Self::Load => "SCRIPT",
            Self::CrossSlot | Self::Hidden | Self::Mark | Self::RunSource => "EVAL",
            Self::Probe(permission) => permission.command(),
            Self::Read => "GET",
            Self::Find(_) | Self::RunDigest => "EVALSHA",
            Self::Select => "SELECT",
            Self::Shards => "CLUSTER",
        }
    }
}

impl HandshakeConfig {
    /// Adapts the settings to a cluster master that owns `slots`.
    ///
    /// Renames `probe_key` and `marker` so that each hashes to one of those slots. If no suitable
    /// name is found for a key, the handshake skips the commands that use it.
    pub fn for_slots(self, slots: &[RangeInclusive<u16>]) -> Self {
        let in_slots = |key: Option<Box<[u8]>>| key_in_slots(slots, &key?);
        let probe_key = in_slots(self.probe_key);
        let marker = in_slots(self.marker);
        Self { is_cluster_member: true, probe_key, marker, ..self }
    }

    /// Calls `emit` with each command of the handshake's main pipeline. If `use_resp2` is set, the
    /// pipeline omits `HELLO` and the commands that need RESP3. `tenure` is how long sentinels have
    /// named the server as the master, or zero if unknown. `scripts` are looked for in its cache.
    pub(super) fn emit_steps(
        &self,
        use_resp2: bool,
        tenure: Duration,
        scripts: &[Script],
        emit: &mut impl FnMut(Step, &[&[u8]]),
    ) {
        self.emit_login(use_resp2, emit);
        if let Some(key) = &self.probe_key {
            emit(Step::Read, &Permission::Get.probe(key));
            emit(Step::Expire, &Permission::Pexpire.probe(key));
            emit(Step::Delete, &Permission::Del.probe(key));
            emit(Step::DelEx, &[b"DELEX", key, b"IFEQ", b"0"]);
            emit(Step::DelIfEq, &[b"DELIFEQ", key, b"0"]);
        }
        emit(Step::RunSource, &[b"EVAL", PROBE.as_bytes(), b"0"]);
        emit(Step::RunDigest, &[b"EVALSHA", probe_digest(), b"0"]);
        for &script in scripts {
            emit(Step::Find(script), &[b"EVALSHA", script.digest(), b"0"]);
        }
        if !self.is_cluster_member
            && let Some(key) = self.probe_key.as_deref()
        {
            let [one, other] = [b"0", b"1"].map(|suffix| [key, suffix].concat());
            emit(Step::CrossSlot, &[b"EVAL", PROBE.as_bytes(), b"2", &one, &other]);
        }
        if let Some(key) = &self.probe_key {
            emit(Step::Hidden, &hidden_probe(key));
        }
        if use_resp2 {
            emit(Step::ClientInfo, &[b"CLIENT", b"SETNAME", self.client_name.as_bytes()]);
        }
        let version = env!("CARGO_PKG_VERSION").as_bytes();
        emit(Step::ClientInfo, &[b"CLIENT", b"SETINFO", b"LIB-NAME", b"quorlock"]);
        emit(Step::ClientInfo, &[b"CLIENT", b"SETINFO", b"LIB-VER", version]);
        if !use_resp2 {
            emit(Step::GetRedir, &[b"CLIENT", b"GETREDIR"]);
        }
        if self.tracking && !use_resp2 {
            // This only tests for support. Tracking costs the server work, so it stays off until a
            // waiter needs it.
            emit(Step::Track, &[b"CLIENT", b"TRACKING", b"OFF"]);
        }
        emit(Step::Load, &[b"SCRIPT", b"LOAD", PROBE.as_bytes()]);
        if let Some(key) = &self.probe_key {
            // `INFO` is sent below in any case.
            for permission in Permission::probed().filter(|it| *it != Permission::Info) {
                emit(Step::Probe(permission), &permission.probe(key));
            }
            if !use_resp2 {
                emit(Step::Probe(Permission::Hincrby), &Permission::Hincrby.probe(key));
            }
        }
        // `INFO` follows the optional commands. None of them has a similar reply, so an unanswered
        // one is detected immediately.
        emit(Step::Info, &[b"INFO", b"server"]);
        emit(Step::Info, &[b"INFO", b"memory"]);
        emit(Step::Info, &[b"INFO", b"replication"]);
        if self.persistence {
            emit(Step::Info, &[b"INFO", b"persistence"]);
        }
        if !self.is_cluster_member
            && let Some(key) = self.marker.as_ref()
        {
            let millis = Decimal::new(tenure.as_millis().try_into().unwrap_or(0));
            let args = [b"EVAL", MARKER_SCRIPT.as_bytes(), b"1", key, millis.as_bytes()];
            emit(Step::Mark, if tenure.is_zero() { &args[..4] } else { &args });
        }
    }

    /// Calls `emit` with the commands that depend on the `identity` from the main pipeline.
    pub(super) fn emit_follow_up(
        &self,
        identity: &Identity,
        emit: &mut impl FnMut(Step, &[&[u8]]),
    ) {
        if identity.is_cluster_mode {
            self.emit_cluster_steps(emit);
        }
        let replication = &identity.replication;
        let (key, mode): (_, &[u8]) = match self.is_cluster_member {
            true => (self.marker.as_ref(), b"part"),
            false if replication.is_promoted() => (self.plain_marker.as_ref(), b"plain"),
            false if replication.is_replica || replication.sole_id().is_none() => return,
            false if replication.has_replicas => (self.plain_marker.as_ref(), b"replicated"),
            false => (self.plain_marker.as_ref(), b"alone"),
        };
        if let Some(key) = key {
            let ids = replication.describe(identity.run_id.as_deref());
            emit(Step::Mark, &[b"EVAL", MARKER_SCRIPT.as_bytes(), b"1", key, mode, &ids]);
        }
    }

    /// Calls `emit` with the questions for a young server with this `identity`.
    pub(super) fn emit_questions(
        &self,
        identity: &Identity,
        emit: &mut impl FnMut(Step, &[&[u8]]),
    ) {
        // In a cluster, the failover marker dates the first write.
        let prefix = self.exposure_prefix.as_ref().filter(|_| !self.is_cluster_member);
        let record = prefix.map(|prefix| first_write::key(prefix, identity.run_id.as_deref()));
        exposure::emit_questions(record.as_deref(), emit);
    }

    /// Returns the error text for a server that turns out to be a replica, although its sentinels
    /// or its cluster name it as a master.
    ///
    /// Returns `None` if `self.marker` is unset, for example because the node does not fail over.
    pub(super) fn replica_error(&self) -> Option<&'static str> {
        self.marker.as_ref()?;
        Some(match self.is_cluster_member {
            false => "the server is a replica, but the sentinels still report it as the master",
            true => "the server is a replica, but its cluster still reports it as a master",
        })
    }

    /// Returns `true` if a server with this `identity` needs a second pipeline.
    pub(super) fn needs_follow_up(&self, identity: &Identity) -> bool {
        let mut has_step = false;
        self.emit_follow_up(identity, &mut |_, _| has_step = true);
        has_step
    }

    /// Calls `emit` with each command of the extra handshake pipeline for a server in cluster mode.
    ///
    /// The main pipeline tests `EVAL` and `EVALSHA` with a script that has no key. Some servers,
    /// such as ElastiCache Serverless, reject those scripts, so this pipeline tests both again with
    /// a key.
    fn emit_cluster_steps(&self, emit: &mut impl FnMut(Step, &[&[u8]])) {
        if !self.is_cluster_member {
            emit(Step::Shards, SLOTS_COMMAND);
        }
        if let Some(key) = &self.probe_key {
            if self.is_cluster_member {
                // `ASKING` applies to the next command, so it must not end the handshake.
                emit(Step::Probe(Permission::Asking), &Permission::Asking.probe(key));
            }
            emit(Step::RunSource, &[b"EVAL", PROBE.as_bytes(), b"1", key]);
            emit(Step::RunDigest, &[b"EVALSHA", probe_digest(), b"1", key]);
        }
    }

    /// Calls `emit` with the commands that authenticate and select the database.
    fn emit_login(&self, use_resp2: bool, emit: &mut impl FnMut(Step, &[&[u8]])) {
        if !use_resp2 {
            self.hello(emit);
        } else if let Some(login) = login(&self.credentials) {
            emit(Step::Auth, &login);
        }
        if self.db > 0 {
            let db = Decimal::new(self.db.into());
            emit(Step::Select, &[b"SELECT", db.as_bytes()]);
        }
    }

    /// Passes `HELLO 3` to `emit`, with the client name and any credentials.
    fn hello(&self, emit: &mut impl FnMut(Step, &[&[u8]])) {
        let name = self.client_name.as_bytes();
        let Credentials { user, password } = &self.credentials;
        let Some(password) = password else {
            return emit(Step::Hello, &[b"HELLO", b"3", b"SETNAME", name]);
        };
        let user = user.as_ref().map_or(&b"default"[..], |user| user.as_bytes());
        let password = password.as_bytes();
        emit(Step::Hello, &[b"HELLO", b"3", b"AUTH", user, password, b"SETNAME", name]);
    }
}

/// Returns the `AUTH` command for `credentials`, or `None` if they have no password.
///
/// The user name `default` is omitted, because Redis 5 accepts only a password.
pub fn login(credentials: &Credentials) -> Option<SmallVec<&[u8], 3>> {
    let password = credentials.password.as_ref()?.as_bytes();
    let user = credentials.user.as_ref().map(|user| user.as_bytes());
    let user = user.filter(|user| *user != b"default");
    Some([Some(&b"AUTH"[..]), user, Some(password)].into_iter().flatten().collect())
}

/// Returns the call of `lua/hidden.lua` for the unused `key`.
pub(crate) fn hidden_probe(key: &[u8]) -> [&[u8]; 4] {
    [b"EVAL", HIDDEN_SCRIPT.as_bytes(), b"1", key]
}

const HIDDEN_SCRIPT: &str = include_str!(concat!(env!("OUT_DIR"), "/hidden.lua"));
