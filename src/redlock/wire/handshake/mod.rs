//! The handshake that makes a new connection usable. It authenticates, selects the database, names
//! the client, probes permissions, finds the cached scripts and identifies the server.
//!
//! All commands are pipelined in one write. If the server does not support `HELLO` (Redis 5, some
//! proxies), the handshake is repeated in RESP2. The repeat starts only after every reply to the
//! first pass has been consumed, because a leftover reply could be matched to a lock command
//! (go-redis CVE-2025-29923).
//!
//! The peer may be a proxy that disconnects at commands it does not know, or never replies to them.
//! An optional command is then omitted, as `fallbacks.rs` describes, and a required one is named in
//! the error.
//!
//! Errors from this module never include the server's text, because Redis 5 echoes the password.

mod exposure;
mod fallbacks;
mod identity;
mod reach;
mod refusal;
mod steps;

use std::{collections::VecDeque, io, time::Duration};

use bytes::BytesMut;

pub(crate) use self::steps::hidden_probe;
pub use self::{
    exposure::Exposure,
    identity::Identity,
    reach::Reach,
    refusal::parse_auth_reply,
    steps::{HandshakeConfig, login},
};
use self::{
    exposure::{Answers, Question},
    fallbacks::Fallbacks,
    refusal::{Refusal, config, refusal, server},
    steps::Step,
};
use super::{
    acl::{self, Denied, FAILOVER, LACKS, LOCKS, Permission, rules},
    clock::parse_micros,
    cluster::{endpoint::Endpoint, map::parse_shards},
    command::Invocation,
    compare_commands::CompareDeleteSupport,
    failover::{marker::Marker, replication::Replication},
    resp::{
        decode::{Reply, ReplyKind},
        encode::command,
    },
    server_error::{ServerError, rejects_command, strip_script_wrapper},
};
use crate::{
    config::Credentials,
    error::{NodeError, ProtocolError},
    redlock::kind::script::Script,
};

/// The progress and results of the handshake with one server. It persists across reconnects to
/// remember which commands the peer seems to lack.
#[derive(Debug, Default)]
pub struct Handshake {
    config: HandshakeConfig,
    /// The scripts to look for in the server's cache.
    scripts: &'static [Script],
    /// Time for which sentinels have named this server as the master. Zero if unknown.
    tenure: Duration,
    /// The handshake commands that await a reply, in order. Each is paired with the number of bytes
    /// that follow it in the pipeline, to detect a reply that arrives before its command is
    /// written.
    steps: VecDeque<(Step, usize)>,
    /// Whether the server has replied to `HELLO` with an error during this handshake.
    is_hello_refused: bool,
    /// Whether a handshake has completed since the last time one was cut short, for example by a
    /// disconnect. If so, the same commands have worked before. The next handshake that is cut
    /// short then yields no guess about the command at which it ended.
    has_completed: bool,
    /// Whether any handshake with this server has completed. A disconnect before the first reply
    /// then means an outage, and not a wrong protocol.
    has_ever_completed: bool,
    /// Whether a RESP3 handshake with this server has ever completed. A timeout then means that the
    /// server is slow, and not that it lacks a command.
    has_used_resp3: bool,
    fallbacks: Fallbacks,
    /// Whether the server has ever reported its run ID or uptime.
    has_identified: bool,
    /// The pipeline with which the next `start` continues the handshake, or `None` if it begins a
    /// new one.
    next_pass: Option<Pass>,
    /// The pipeline in progress.
    pass: Pass,
    /// The client's address as a server would report it, if the connection's peer is on this
    /// machine.
    local_address: Option<Box<str>>,
    answers: Answers,
    /// Whether the peer has rejected a script with keys in two hash slots.
    is_sharded: bool,
    /// Whether the peer has replied `CLUSTERDOWN`. It is then a cluster's server and not a sharded
    /// database, even if it has rejected that script first, as newer servers do.
    is_cluster_down: bool,
    /// The `run_id` from the last completed handshake.
    known_process: Option<Box<str>>,
    lookup_error: Option<NodeError>,
    run: String,
    clock: Option<u64>,
    /// Whether the server has replied to `TIME` with a time, and has not denied it since.
    answers_time: bool,
    /// Number of replies received since the handshake started.
    replies: usize,
    /// Why the handshake must fail or be repeated, such as a wrong password or no support for
    /// `HELLO`. Only the first reason is kept. It is normally acted on after the pipeline's last
    /// reply has been read.
    refusal: Option<Refusal>,
    capabilities: NodeCapabilities,
    /// Whether the server accepted `CLIENT GETREDIR`. If it did, the client assumes that the peer
    /// is one server process and not a proxy that shares connections. Such a direct connection
    /// closes when the server process exits.
    is_direct: bool,
    /// The result of the latest test of the keys that a script can write.
    reach: Reach,
    /// Whether the ACL denied reading `config.probe_key`, an unused key for testing permissions.
    is_read_denied: bool,
    /// Whether the ACL allowed deleting `config.probe_key`, an unused key for testing permissions.
    is_write_allowed: bool,
}

/// One pipeline of a handshake.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Pass {
    /// The commands for every server. They may be repeated in RESP2 or with a test of the fallbacks.
    #[default]
    Main,
    /// The extra commands for a server that is in cluster mode or may have been promoted.
    FollowUp,
    /// The questions for a young server that may be on this machine.
    Exposure,
}

/// The identity and features of a node, as found by the handshake.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NodeCapabilities {
    pub identity: Identity,
    /// Whether the node can send key invalidation notifications. `false` if that was not tested.
    pub supports_tracking: bool,
    /// The compare-and-delete command that the node supports, if any.
    pub compare_delete_support: CompareDeleteSupport,
    /// The permissions that the user was found to lack. Not all permissions are tested.
    pub denied: Denied,
    /// The scripts that the server is known to have, as a bit set.
    pub(crate) cached_scripts: u32,
}

/// The state of the handshake after a reply.
#[derive(Debug, Eq, PartialEq)]
pub enum Progress {
    /// Another pipeline of handshake commands must be sent, because the server lacks `HELLO`, is
    /// in cluster mode, young or promoted, or to test whether it still lacks the omitted commands.
    Again,
    /// Every reply has been consumed and the server has accepted the handshake.
    Done,
    /// More replies are outstanding.
    Waiting,
}

impl Handshake {
    pub fn new(config: HandshakeConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// Makes later handshakes find out which scripts the server has. Only a connection that
    /// carries lock commands needs that.
    pub(crate) fn find_scripts(&mut self) {
        self.scripts = &Script::ALL;
    }

    /// Forgets which commands the server supports, because the next handshake is with a different
    /// server.
    pub fn forget_server(&mut self) {
        self.has_completed = false;
        self.has_identified = false;
        self.has_used_resp3 = false;
        self.has_ever_completed = false;
        self.fallbacks = Fallbacks::default();
    }

    /// Sets how long sentinels have been reporting this server as the master. The next handshake
    /// passes this duration to the script that updates the failover marker.
    pub fn set_tenure(&mut self, tenure: Duration) {
        self.tenure = tenure;
    }

    /// Returns the time from [`set_tenure`](Self::set_tenure), if it is known.
    pub fn tenure(&self) -> Option<Duration> {
        (!self.tenure.is_zero()).then_some(self.tenure)
    }

    /// Sets the credentials for later handshakes and logins.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.config.credentials = credentials;
    }

    /// Returns `true` if the handshake in progress tests commands that the peer seemed to lack. A
    /// disconnect is then expected, and does not show that the server is down.
    pub fn is_testing_fallbacks(&self) -> bool {
        self.fallbacks.is_testing() && !matches!(self.refusal, Some(Refusal::Node(_)))
    }

    /// Returns `true` if the peer has replied since the handshake started.
    pub fn has_reply(&self) -> bool {
        self.replies > 0
    }

    /// Returns what the handshake has learned about the server.
    pub fn capabilities(&self) -> &NodeCapabilities {
        &self.capabilities
    }

    /// Stores the capabilities of a Redis Cluster node. They come from separate handshakes with the
    /// cluster's individual servers, not from this handshake.
    pub fn set_capabilities(&mut self, capabilities: NodeCapabilities) {
        self.capabilities = capabilities;
        self.is_direct = false;
        self.capabilities.identity.marker = None;
    }

    /// Sets the keys that the next handshake uses. `probe_key` is for testing ACL permissions.
    /// `marker` names the failover marker. If a key is `None`, the handshake skips the commands
    /// that need it.
    pub fn set_keys(&mut self, probe_key: Option<Box<[u8]>>, marker: Option<Box<[u8]>>) {
        self.config.probe_key = probe_key;
        self.config.marker = marker;
    }

    /// Appends `AUTH` with the current credentials to `out`. Returns `false`, appending nothing, if
    /// there is no password.
    pub fn encode_login(&self, out: &mut BytesMut) -> bool {
        login(&self.config.credentials).inspect(|args| command(out, args)).is_some()
    }

    pub fn uses_tls(&self) -> bool {
        self.config.uses_tls
    }

    /// Returns `true` if the peer seems to be a server and not a proxy.
    pub fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Returns `true` if a script can write keys that its call does not declare, as it can on every
    /// server that accepts a direct connection.
    #[inline]
    pub(crate) fn reaches_undeclared_keys(&self) -> bool {
        self.is_direct || self.reach == Reach::All
    }

    /// Returns the key for [`hidden_probe`], if that test must be repeated to decide
    /// [`reaches_undeclared_keys`](Self::reaches_undeclared_keys).
    pub(crate) fn key_for_reach_test(&self) -> Option<&[u8]> {
        let is_open = !self.is_direct && self.reach == Reach::Unknown;
        if is_open { self.config.probe_key.as_deref() } else { None }
    }

    /// Records the result of a repeated [`hidden_probe`].
    pub(crate) fn set_reach(&mut self, reach: Reach) {
        self.reach = reach;
    }

    /// Returns `true` unless the peer denies `SCRIPT LOAD`, or seems to lack it.
    #[inline]
    pub fn can_load_scripts(&self) -> bool {
        !self.capabilities.denied.contains(Permission::ScriptLoad)
            && !self.fallbacks.in_use().contains(&Step::Load)
    }

    /// Returns `true` if a waiter may subscribe to its locker's channel on this connection.
    ///
    /// A proxy may not support that. In cluster mode it must be a shard channel, because the
    /// cluster would broadcast any other message to all its servers.
    pub fn can_subscribe(&self) -> bool {
        self.capabilities.supports_tracking && self.is_direct
    }

    /// Returns an ID that changes when the server restarts or fails over, for use by the fencing
    /// scripts. Returns an empty string if the ID is unknown or could change while the connection
    /// is open, as it can behind a proxy.
    ///
    /// For a Sentinel node, the ID comes from the failover marker. That ID stays valid for the
    /// whole connection, because sentinels close client connections when they change a server's
    /// role. On a plain node, the session closes the connection if it finds a promotion. For a
    /// cluster node, the ID is empty.
    pub fn run(&self) -> &str {
        &self.run
    }

    /// Takes the server's time in Unix microseconds, if the latest reply has reported it.
    pub fn take_clock(&mut self) -> Option<u64> {
        self.clock.take()
    }

    /// Returns `true` if `TIME` is known to work on this connection.
    #[inline]
    pub fn answers_time(&self) -> bool {
        self.answers_time
    }

    pub fn set_answers_time(&mut self, answers_time: bool) {
        self.answers_time = answers_time;
    }

    /// Derives [`run`](Self::run) from the server's identity, as `lua/parts/run.lua` does.
    fn name_run(&mut self) {
        let Identity { marker, run_id, replication, .. } = &self.capabilities.identity;
        self.run.clear();
        match (marker, run_id) {
            (Some(marker), _) => self.run.push_str(&marker.run),
            (None, Some(run_id)) if self.is_direct => {
                self.run.push_str(run_id);
                if let Some(id) = replication.id() {
                    self.run.push(if replication.is_promoted() { '+' } else { '=' });
                    self.run.extend(id.get(id.len().saturating_sub(12)..));
                }
            }
            _ => {}
        }
    }

    /// Replaces the server's role and replication IDs with a newer reading.
    pub fn set_replication(&mut self, replication: Replication) {
        self.capabilities.identity.replication = replication;
        self.name_run();
    }

    /// Records that the new connection goes to the host's last known address, because its lookup
    /// has failed with `lookup_error`. The handshake then fails with that error unless the same
    /// server process answers as before.
    pub fn set_lookup_error(&mut self, lookup_error: Option<NodeError>) {
        self.lookup_error = lookup_error;
    }

    /// Sets the client's end of the new connection in the format of `CLIENT INFO`, or `None` if
    /// the peer is on another machine.
    pub fn set_local_address(&mut self, address: Option<Box<str>>) {
        self.local_address = address;
    }

    /// Appends the next pipeline of handshake commands to `out`, and prepares to read their
    /// replies.
    pub fn start(&mut self, out: &mut BytesMut) {
        let pass = self.next_pass.take();
        if pass.is_none() {
            self.is_hello_refused = false;
            self.fallbacks.start_handshake();
        }
        let pass = pass.unwrap_or_default();
        let use_resp2 = self.uses_resp2();
        self.pass = pass;
        let Self { config, steps, fallbacks, capabilities, .. } = self;
        steps.clear();
        let mut emit = |step, args: &[&[u8]]| {
            if !fallbacks.omits(step) {
                command(out, args);
                steps.push_back((step, out.len()));
            }
        };
        match pass {
            Pass::Main => config.emit_steps(use_resp2, self.tenure, self.scripts, &mut emit),
            Pass::FollowUp => config.emit_follow_up(&capabilities.identity, &mut emit),
            Pass::Exposure => config.emit_questions(&capabilities.identity, &mut emit),
        }
        let end = out.len();
        steps.iter_mut().for_each(|(_, following)| *following = end - *following);
        if pass != Pass::Main {
            // The permissions that this pass probes again are unknown until it replies.
            for permission in steps.iter().filter_map(|(step, _)| step.permission()) {
                self.capabilities.denied.set(permission, false);
            }
            return;
        }
        if self.config.probe_key.is_some() {
            self.answers_time = false;
        }
        self.replies = 0;
        self.refusal = None;
        self.capabilities = NodeCapabilities::default();
        self.answers = Answers::default();
        self.is_direct = false;
        self.reach = Reach::Declared;
        self.is_sharded = false;
        self.is_cluster_down = false;
        self.is_read_denied = false;
        self.is_write_allowed = false;
    }

    /// Processes the next reply.
    ///
    /// `unwritten` is the number of handshake bytes not yet written to the transport. A reply to a
    /// command that is not fully written is an error.
    pub fn reply(&mut self, reply: Reply<'_>, unwritten: usize) -> Result<Progress, NodeError> {
        self.replies += 1;
        let (step, following) = *self.steps.front().ok_or(ProtocolError::Unasked)?;
        if unwritten > following {
            return Err(unsolicited_error(step, reply, self.config.db));
        }
        if let Step::Probe(permission) = step {
            self.set_denied(permission, acl::denies(permission, reply)? == Some(true));
            self.clock = if permission == Permission::Time { parse_micros(reply) } else { None };
            self.answers_time |= self.clock.is_some();
        }
        if step == Step::Hidden {
            self.reach = Reach::parse(reply.kind())?;
        }
        match reply.kind() {
            ReplyKind::Error(text) | ReplyKind::BulkError(text) => {
                self.refused(step, text);
                self.fail_if_client_rejected(text)?;
            }
            _ if step == Step::Shards => self.count_masters(reply)?,
            _ if let Step::Ask(question) = step => self.answers.read(question, reply)?,
            kind => self.accept(step, kind)?,
        }
        // An invalid reply returns early, so that `interrupted` still sees its step.
        self.steps.pop_front();
        if !self.steps.is_empty() {
            return Ok(Progress::Waiting);
        }
        self.next_pass = self.end_pass()?;
        Ok(if self.next_pass.is_some() { Progress::Again } else { Progress::Done })
    }

    /// Acts on the last reply to a pipeline. Returns the next pipeline, or `None` if the handshake
    /// is complete.
    fn end_pass(&mut self) -> Result<Option<Pass>, NodeError> {
        let process = &self.capabilities.identity.run_id;
        let is_known = process.is_some() && *process == self.known_process;
        if !is_known
            && !matches!(self.refusal, Some(Refusal::NoHello))
            && let Some(error) = self.lookup_error.clone()
        {
            self.refusal = Some(Refusal::Node(error));
        }
        match self.refusal.take() {
            Some(Refusal::NoHello) => {
                self.is_hello_refused = true;
                Ok(Some(Pass::Main))
            }
            // Test the guesses before reporting an error, because a wrong guess can cause one: a
            // server without a password rejects `AUTH`, but accepts the same credentials in
            // `HELLO`.
            _ if self.fallbacks.start_test() => Ok(Some(Pass::Main)),
            Some(Refusal::Node(error)) => {
                self.fallbacks.pass_test();
                Err(error)
            }
            None if self.pass == Pass::Main
                && self.config.needs_follow_up(&self.capabilities.identity) =>
            {
                Ok(Some(Pass::FollowUp))
            }
            None if self.pass != Pass::Exposure && self.needs_exposure() => {
                Ok(Some(Pass::Exposure))
            }
            None => {
                if let Some(address) = &self.local_address {
                    let exposure = self.answers.exposure(address, &self.config.credentials);
                    self.capabilities.identity.exposure = exposure;
                }
                self.has_completed = true;
                self.has_ever_completed = true;
                self.has_used_resp3 |= !self.uses_resp2();
                self.has_identified |= self.capabilities.identity.can_detect_restart();
                self.fallbacks.complete();
                self.capabilities.identity.is_cluster_mode |=
                    self.is_sharded && !self.is_cluster_down;
                self.known_process.clone_from(&self.capabilities.identity.run_id);
                self.name_run();
                Ok(None)
            }
        }
    }

    /// Returns `true` if the server's exposure could shorten a start-up quarantine.
    fn needs_exposure(&self) -> bool {
        self.config.exposure_prefix.is_some()
            && self.local_address.is_some()
            && self.is_direct
            && self.capabilities.identity.is_young_master()
            && !self.fallbacks.omits(Step::Ask(Question::Client))
    }

    /// Returns `true` if the handshake in progress does without `HELLO`.
    fn uses_resp2(&self) -> bool {
        self.is_hello_refused || self.fallbacks.omits(Step::Hello)
    }

    /// Fails immediately if `text` is the error with which a server rejects a new client. That
    /// error answers no command, and no further replies follow it.
    fn fail_if_client_rejected(&mut self, text: &[u8]) -> Result<(), NodeError> {
        let is_final = matches!(
            ServerError::classify(text),
            ServerError::TooManyClients | ServerError::Protected
        );
        match self.refusal.take() {
            Some(Refusal::Node(error)) if is_final => Err(error),
            refusal => {
                self.refusal = refusal;
                Ok(())
            }
        }
    }

    /// Processes an error reply to the handshake command `step`. Records any missing ACL permission
    /// that the error reveals, and any reason to fail or repeat the handshake.
    fn refused(&mut self, step: Step, text: &[u8]) {
        let error = ServerError::classify(text);
        let is_missing = match step {
            Step::Delete | Step::Expire | Step::Read => rejects_command(text, step.command()),
            // The server checks the database first, so this error reveals nothing about the command.
            _ if error == ServerError::DatabaseDenied => false,
            // `NOSCRIPT` or a denied key shows that the user may call the command.
            Step::Load | Step::RunDigest | Step::RunSource => {
                !error.is_transient()
                    && !matches!(error, ServerError::NoScript | ServerError::KeyDenied)
            }
            Step::Info => error == ServerError::Denied,
            _ => false,
        };
        if is_missing && let Some(permission) = step.permission() {
            self.capabilities.denied.record_rejection(permission, text);
        }
        self.is_read_denied |= step == Step::Read && error == ServerError::KeyDenied;
        let text = if step == Step::Mark { strip_script_wrapper(text) } else { text };
        if step == Step::Hidden {
            return self.capabilities.denied.read_hidden(text);
        }
        self.is_cluster_down |= text.starts_with(b"CLUSTERDOWN");
        self.is_sharded |= step == Step::CrossSlot && error == ServerError::CrossSlot;
        if step == Step::Mark && self.config.marker.is_none() {
            // A server that cannot write for now may have been promoted a moment ago.
            let is_transient = ServerError::classify(text).is_transient();
            self.capabilities.identity.promotion_age = is_transient.then_some(Duration::ZERO);
            return;
        }
        let denial = if step == Step::Mark { self.marker_error(text) } else { None };
        let refusal = denial.map(Refusal::Node).or_else(|| refusal(step, text, self.config.db));
        self.refusal = self.refusal.take().or(refusal);
    }

    /// Checks the slot map of a server in cluster mode. The server can act as a standalone node
    /// only if its cluster has exactly one master.
    fn count_masters(&mut self, reply: Reply<'_>) -> Result<(), NodeError> {
        let masters = parse_shards(reply, &Endpoint::new("", 0))?.len();
        let refusal = match masters {
            0 => server("the server is in a cluster that has no slots assigned"),
            1 => return Ok(()),
            _ => config(&format!(
                "the server is one of {masters} masters of a cluster; use redis+cluster://"
            )),
        };
        self.refusal.get_or_insert(refusal);
        Ok(())
    }

    /// Validates a successful reply to `step` and records what it shows about the server.
    fn accept(&mut self, step: Step, kind: ReplyKind<'_>) -> Result<(), ProtocolError> {
        let found = &mut self.capabilities;
        let delete_command = &mut found.compare_delete_support.delete_command;
        match (step, kind) {
            (Step::Auth | Step::Select, ReplyKind::Simple(b"OK"))
            | (Step::Hello, ReplyKind::Map(_) | ReplyKind::Array(_))
            // Some proxies reply `OK` to every `CLIENT` subcommand.
            | (Step::ClientInfo | Step::GetRedir, ReplyKind::Simple(_))
            // `acl::denies` or `Reach::parse` has checked the reply type.
            | (Step::Probe(_) | Step::Hidden, _)
            | (Step::Read, ReplyKind::Null)
            | (Step::Expire, ReplyKind::Integer(0))
            | (Step::CrossSlot | Step::RunDigest | Step::RunSource, ReplyKind::Integer(1)) => {}
            (Step::Find(script), ReplyKind::Integer(1)) => found.cached_scripts |= script.bit(),
            (Step::Delete, ReplyKind::Integer(0)) => self.is_write_allowed = true,
            (Step::DelEx, ReplyKind::Integer(0)) => *delete_command = Some(Invocation::DelEx),
            (Step::DelIfEq, ReplyKind::Integer(0)) => *delete_command = Some(Invocation::DelIfEq),
            // The length check keeps a later `INFO` reply from being taken for a digest.
            (Step::Load, ReplyKind::Bulk(digest)) if digest.len() <= 40 => {}
            (Step::GetRedir, ReplyKind::Integer(_)) => self.is_direct = true,
            (Step::Track, ReplyKind::Simple(_)) => found.supports_tracking = true,
            (Step::Info, ReplyKind::Bulk(text) | ReplyKind::Verbatim(text)) => {
                let replica_error = self.config.replica_error();
                let info = String::from_utf8_lossy(text);
                let refusal = found.identity.read(&info, replica_error);
                self.answers.read_info(&info);
                self.refusal = self.refusal.take().or(refusal);
            }
            (Step::Mark, ReplyKind::Bulk(text)) => {
                let marker = Marker::parse(text).ok_or(ProtocolError::UnexpectedReply)?;
                match self.config.marker {
                    Some(_) => found.identity.marker = Some(marker),
                    None => found.identity.record_plain_marker(&marker),
                }
            }
            _ => return Err(ProtocolError::UnexpectedReply),
        }
        Ok(())
    }
}

// Permissions.
impl Handshake {
    /// Records whether the server's ACL denies `permission` to the user.
    pub fn set_denied(&mut self, permission: Permission, is_denied: bool) {
        self.capabilities.denied.set(permission, is_denied);
    }

    /// Returns a key on which to test `permission`. The key is otherwise unused.
    ///
    /// Returns `None` if no test key is configured. Also returns `None` if this test is skipped
    /// because the server or proxy does not support the command that it sends.
    pub fn probe_key(&self, permission: Permission) -> Option<&[u8]> {
        let is_skipped =
            self.fallbacks.in_use().iter().any(|step| step.permission() == Some(permission));
        if is_skipped { None } else { self.config.probe_key.as_deref() }
    }

    /// Returns an error if the ACL user lacks a command or permission that every lock on this
    /// server needs in order to be extended and released.
    ///
    /// The handshake tests permissions on one key. Having no access to that key is not an error,
    /// because the user may have access to other keys.
    pub fn unusable_reason(&self) -> Option<NodeError> {
        let denied = &self.capabilities.denied;
        let lacks = |permission| denied.contains(permission);
        if lacks(Permission::Eval) && (lacks(Permission::Evalsha) || !self.can_load_scripts()) {
            return Some(denied.scripts_error());
        }
        let refused: Vec<_> = denied.of(&LOCKS).map(Permission::command).collect();
        let what = match &refused[..] {
            [] if self.is_read_denied && self.is_write_allowed => {
                "read the keys that it may write".into()
            }
            [] => return None,
            refused => format!("use {} ({})", refused.join(", "), rules(denied.of(&LOCKS))),
        };
        let text = format!("the user may not {what}, which is needed to extend and release a lock");
        Some(NodeError::Auth((text + denied.untested_hint()).into()))
    }

    /// Returns an error that names the missing permissions, if the ACL caused the error reply
    /// `text`. Otherwise returns `None`.
    ///
    /// `text` must come from the script that updates the failover marker.
    pub fn marker_error(&self, text: &[u8]) -> Option<NodeError> {
        let denied = &self.capabilities.denied;
        let known = rules(denied.of(&LOCKS).chain(denied.of(&FAILOVER)));
        let cause = match ServerError::classify(text) {
            ServerError::DatabaseDenied => return Some(refusal::database_denied(self.config.db)),
            ServerError::KeyDenied => format!("{LACKS} a key pattern that covers it"),
            ServerError::Denied | ServerError::EvalRejected if !known.is_empty() => {
                format!("{LACKS} {known}")
            }
            // `SET` is the only command of the script that is not probed.
            ServerError::Denied => format!("{LACKS} +set, or scripts cannot call INFO or TIME"),
            // The script catches a denial of `INFO`, and then fails because it has no IDs.
            ServerError::Unknown if denied.contains(Permission::Info) => format!("{LACKS} {known}"),
            _ => return None,
        };
        let text = format!("cannot write the failover marker (quorlock:run): {cause}");
        Some(NodeError::Auth(text.into()))
    }
}

// Interrupted handshakes.
impl Handshake {
    /// Handles a disconnect during the handshake and returns its most specific cause.
    ///
    /// `observed` is the error with which the connection ended. If the server had already rejected
    /// the handshake, that rejection is returned instead. If the server seems not to support a
    /// command, the next handshake avoids that command if possible.
    pub fn interrupted(&mut self, observed: NodeError) -> NodeError {
        match self.refusal.take() {
            Some(Refusal::Node(error)) => return error,
            refusal if self.fallbacks.is_testing() => {
                return self.fail_test(refusal.is_some(), observed);
            }
            Some(Refusal::NoHello) => self.fallbacks.guess(&[Step::Hello]),
            None if self.has_used_resp3 && matches!(observed, NodeError::Timeout) => {
                return observed;
            }
            // The peer may be a proxy without `HELLO` (twemproxy), so try the other protocol next.
            None if self.replies == 0 && !observed.is_permanent() => {
                self.fallbacks.toggle(Step::Hello);
            }
            None => {}
        }
        let Some(&(step, _)) = self.steps.front() else {
            return observed;
        };
        if std::mem::take(&mut self.has_completed) {
            return observed; // The same commands worked before, so the server may just be down.
        }
        let was_closed = matches!(observed, NodeError::Closed | NodeError::Io(_));
        if self.replies == 0 {
            return if was_closed && !self.has_ever_completed {
                closed_without_reply(step, self.config.uses_tls)
            } else {
                observed
            };
        }
        let symptom = match &observed {
            _ if was_closed => Some("closed the connection at"),
            // A later command's reply arrived instead. If this was the first reply, the peer may
            // not be a Redis server at all.
            NodeError::Protocol(ProtocolError::UnexpectedReply) => {
                (self.replies > 1).then_some("did not reply to")
            }
            NodeError::Timeout => None, // The server may only be paused.
            _ => return observed,
        };
        self.fallbacks.guess(&self.omitted_with(step));
        symptom.map_or(observed, |symptom| lacks_command(symptom, step))
    }

    /// Handles a disconnect during the test of the guessed fallbacks, and returns its cause.
    fn fail_test(&mut self, is_hello_refused: bool, observed: NodeError) -> NodeError {
        // A peer that rejects `HELLO` may close the connection right after its error.
        let step = match self.steps.front() {
            Some((step, _)) if !is_hello_refused => *step,
            _ => Step::Hello,
        };
        self.fallbacks.fail_test(&self.omitted_with(step));
        match observed {
            NodeError::Closed | NodeError::Io(_) => lacks_command("closed the connection at", step),
            observed => observed,
        }
    }

    /// Returns the steps to omit if the peer lacks the command of `step`, or none if that command
    /// is required.
    fn omitted_with(&self, step: Step) -> Vec<Step> {
        match step {
            Step::ClientInfo | Step::GetRedir | Step::Track => {
                vec![Step::ClientInfo, Step::GetRedir, Step::Track]
            }
            // Their replies look alike, so the unanswered probe may be an earlier one.
            Step::Probe(_) => Permission::ALL.iter().copied().map(Step::Probe).collect(),
            Step::Ask(_) => Question::ALL.map(Step::Ask).into(),
            // Without `INFO` restarts go unnoticed, so a server that has answered it must do so.
            Step::Info if self.has_identified => Vec::new(),
            Step::CrossSlot
            | Step::DelEx
            | Step::DelIfEq
            | Step::Delete
            | Step::Expire
            | Step::Hello
            | Step::Hidden
            | Step::Info
            | Step::Load
            | Step::Read => vec![step],
            Step::Auth
            | Step::Find(_)
            | Step::Mark
            | Step::RunDigest
            | Step::RunSource
            | Step::Select
            | Step::Shards => Vec::new(),
        }
    }
}

/// Returns the error for a peer that disconnected at the command of `step` or did not reply to it.
fn lacks_command(symptom: &str, step: Step) -> NodeError {
    let command = step.command();
    aborted(format!(
        "{symptom} {command} in the handshake; it may be a proxy that lacks this command"
    ))
}

/// Returns the error for a peer that closed the connection without sending a reply.
fn closed_without_reply(step: Step, uses_tls: bool) -> NodeError {
    let command = step.command();
    let guess = if uses_tls { "it may" } else { "the port may expect TLS (rediss://), or" };
    aborted(format!(
        "closed the connection at {command} without a reply; {guess} be a proxy that lacks this \
         command or cannot reach its server"
    ))
}

fn aborted(text: String) -> NodeError {
    io::Error::new(io::ErrorKind::ConnectionAborted, text).into()
}

/// Returns the error for a reply that arrived before its command was written. This can happen when
/// a server rejects a new client, because it sends the reason without waiting for a command.
fn unsolicited_error(step: Step, reply: Reply<'_>, db: u32) -> NodeError {
    match reply.kind() {
        ReplyKind::Error(text) => match refusal(step, text, db) {
            Some(Refusal::Node(error)) => error,
            Some(Refusal::NoHello) | None => ProtocolError::Unasked.into(),
        },
        _ => ProtocolError::Unasked.into(),
    }
}
