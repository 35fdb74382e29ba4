//! Opens the connection to one server, and holds its sockets.
//!
//! A user gets connections that follow a changed password, certificate, address or master without a
//! restart. A hung mount, resolver or address delays no other node. An attempt reads the [`files`],
//! [`resolve`]s the host name, and lets its addresses [`race`]. [`Redial`] decides when a silent
//! server gets another connection.

pub(crate) mod files;
pub(super) mod race;
pub(crate) mod resolve;

use std::{io, mem, net::SocketAddr, sync::Arc, time::Duration};

use mio::{Registry, Token, Waker};

use self::{
    files::{PasswordFile, read_timeout_error},
    race::Race,
    resolve::{pending_lookup, timeout_error},
};
use super::{
    clock,
    sentinels::{Master, MasterState, MasterStatus},
    socket::{Socket, Target},
    tls::{Client, explained},
    transport::Transport,
};
use crate::{
    config::{Address, Host},
    error::NodeError,
    redlock::{
        connection::{
            Closing, Need,
            redial::{Kept, Redial, Stage},
        },
        util::NodeId,
    },
    types::Time,
};

/// The address of a server and everything else needed to connect to it.
#[derive(Clone, Debug)]
pub(super) struct LinkConfig {
    pub(super) address: Address,
    pub(super) connect_timeout: Duration,
    /// The TLS client, if connections are encrypted.
    pub(super) tls: Option<Client>,
    /// The password file, if the password is read from one.
    pub(super) password_file: Option<PasswordFile>,
    /// A handle for reading the master that the sentinels report, if the node is managed by
    /// Sentinel.
    pub(super) master_state: Option<MasterState>,
}

/// The connection to one server, or the attempt to establish it.
#[derive(Debug)]
pub(super) struct Link {
    /// The address to connect to. For a Sentinel node, this becomes the master's address once that
    /// is known.
    pub(super) address: Address,
    pub(super) master_state: Option<MasterState>,
    /// The master that the sentinels named for the latest connection attempt.
    master: Option<Master>,
    pub(super) state: State,
    pub(super) tls: Option<Client>,
    pub(super) redial: Redial<Transport>,
    connect_timeout: Duration,
    pub(super) password_file: Option<PasswordFile>,
    /// `true` while a thread is reading the password and certificate files, for the current
    /// connection attempt or an earlier one.
    pub(super) is_being_read: bool,
    /// `true` if the password file has been read before, or if there is no password file. A
    /// connection attempt can then log in even while a new read is blocked.
    pub(super) was_read: bool,
    pub(super) node: NodeId,
    /// Number of sockets created so far. It is part of each mio token, so that an event for an old
    /// socket is not applied to a new one.
    sockets: usize,
    /// Number of established connections that were closed before any Redis reply arrived. This
    /// count rotates the order in which a host's addresses are tried, so that an address that
    /// accepts connections but never replies cannot shut out the others.
    failures: usize,
    /// The address to which the host name led in the last successful connection attempt.
    last_target: Option<Target>,
    /// Set if the current connection goes to `last_target`, because the lookup has failed or hangs.
    pub(super) lookup_error: Option<NodeError>,
}

/// The stage of the connection to one server. Stages that do not apply to that server are skipped.
#[derive(Debug)]
#[repr(u8)] // An explicit tag is cheaper to test than a niche.
pub(super) enum State {
    Closed,
    /// Waiting for the password or certificate files to be read.
    ReadingFiles,
    /// Waiting for the sentinels to report a master.
    AwaitingMaster,
    /// Waiting for the host name to be resolved. The last known address is tried at `fallback_at`.
    Resolving {
        fallback_at: Time,
    },
    Connecting(Race),
    /// Waiting for the TLS handshakes of earlier attempts. The race starts if another becomes due.
    Resumed(Race),
    /// Waiting for this attempt's TLS handshake, or an earlier one, to finish.
    Handshaking,
    Open(Transport),
    /// Open, but neither read nor written until the sentinels confirm the master again. They are
    /// next asked to at `ask_at`.
    Suspended {
        transport: Transport,
        ask_at: Time,
    },
    /// No longer usable. The socket stays open until the link's owner has chosen how to close it.
    Failed(Transport),
}

impl Link {
    /// Creates a connection in the closed state. For a Sentinel node, `waker` is woken whenever the
    /// master changes.
    pub(super) fn new(node: NodeId, link_config: LinkConfig, waker: &Arc<Waker>) -> Self {
        let LinkConfig { address, connect_timeout, tls, password_file, master_state } = link_config;
        master_state.iter().for_each(|state| state.subscribe(waker.clone()));
        Self {
            address,
            master_state,
            master: None,
            state: State::Closed,
            redial: Redial::new(connect_timeout, tls.is_some()),
            tls,
            connect_timeout,
            was_read: password_file.is_none(),
            password_file,
            is_being_read: false,
            node,
            sockets: 0,
            failures: 0,
            last_target: None,
            lookup_error: None,
        }
    }

    /// Returns what the sentinels report about the master, or `None` if the server is not managed
    /// by Sentinel.
    pub(super) fn master_status(&self) -> Option<MasterStatus> {
        self.master_state.as_ref().map(MasterState::status)
    }

    /// Returns the [local address](Socket::local_address) of the link, if it is open.
    pub(super) fn local_address(&self) -> Option<Box<str>> {
        let State::Open(transport) = &self.state else {
            return None;
        };
        transport.socket.local_address()
    }

    /// Sets the address, and the expected TLS server name, for future connections.
    pub(super) fn set_address(&mut self, address: Address) -> Result<(), NodeError> {
        if let Some(tls) = &mut self.tls {
            let expected = tls.set_address(&address);
            expected.map_err(|error| NodeError::Config(error.to_string().into()))?;
        }
        if mem::replace(&mut self.address, address) != self.address {
            self.last_target = None;
        }
        Ok(())
    }

    /// Adds the need of the `latest` calls to that of the current attempt. Returns `true` if that
    /// makes another TLS handshake due, for which the caller must [`connect`](Self::connect).
    #[cold]
    pub(super) fn hasten(&mut self, latest: Need) -> bool {
        let now = clock::now();
        // An open connection that has a time to be replaced needs nothing else.
        if !self.redial.hasten(now, latest)
            || matches!(self.state, State::Open(_) if self.redial.replace_at.is_some())
        {
            return false;
        }
        if let Some(master_state) = &self.master_state {
            master_state.refresh(self.redial.need);
        }
        match mem::replace(&mut self.state, State::Closed) {
            State::Resumed(race) if self.redial.is_socket_due(now) => {
                self.state = State::Connecting(race.starting_at(now));
                true
            }
            state => {
                self.state = state;
                false
            }
        }
    }

    /// Records the first reply on the open connection.
    #[cold]
    pub(super) fn record_reply(&mut self, registry: &Registry) {
        close_all(self.redial.end_outage(), registry);
    }

    /// Iterates over the mio tokens of the sockets that are silent at `stage`, oldest first.
    pub(super) fn tokens(&self, stage: Stage) -> impl Iterator<Item = Token> {
        self.redial.kept(stage).map(|it| it.stream.socket.token())
    }

    /// Reads from the canary with the mio `token`. Returns the server's delay if it has answered.
    pub(super) fn read_canary(&mut self, token: Token, registry: &Registry) -> Option<Duration> {
        let canary = self.redial.find(|it| it.socket.token() == token)?;
        let delay = clock::now().since(canary.opened_at);
        match canary.stream.has_reply(registry) {
            Ok(true) => {
                close_all(self.redial.end_silence(), registry);
                return Some(delay);
            }
            Ok(false) => {}
            Err(_) => close_all(self.redial.take(|it| it.stage == Stage::Canary), registry),
        }
        None
    }

    /// Closes all sockets without changing their registrations.
    pub(super) fn drop_sockets(&mut self) {
        self.state = State::Closed;
        self.redial.take(|_| true);
    }

    /// Returns `true` if a connection attempt should wait for the password and certificate files to
    /// be read.
    ///
    /// Returns `false` if an earlier read is still blocked and the files' previous contents are
    /// available. The attempt then uses those contents.
    pub(super) fn wants_files(&self) -> bool {
        let has_files =
            self.password_file.is_some() || self.tls.as_ref().is_some_and(Client::has_files);
        has_files && !(self.is_being_read && self.was_read)
    }

    /// Returns `true` if the connection attempt is waiting for the password or certificate files to
    /// be read.
    pub(super) fn is_reading(&self) -> bool {
        matches!(self.state, State::ReadingFiles)
    }

    /// Returns the reason why the TLS certificates in use may be out of date, if there is one:
    /// their files were not read in time, or have changed and could not be loaded.
    pub(super) fn stale_certificates(&self) -> Option<Arc<str>> {
        let tls = self.tls.as_ref()?;
        if tls.has_files() && self.is_being_read && !self.is_reading() {
            return Some("timed out reading the password or certificate files".into());
        }
        tls.stale().cloned()
    }

    /// Points the next connection at the master that the sentinels last confirmed. Also requests a
    /// new report from them, without waiting for it.
    ///
    /// Returns `Some(true)` if the address changed, and `Some(false)` if it did not or the node has
    /// no sentinels. Returns `None` if no master has been confirmed recently.
    pub(super) fn follow_master(&mut self) -> Result<Option<bool>, NodeError> {
        let Some(master_state) = &self.master_state else {
            return Ok(Some(false));
        };
        let Some(master) = master_state.refresh(self.redial.need) else {
            return Ok(None);
        };
        let is_same = self.address == master.address;
        // Do this even if the address is unchanged: reading the files may have replaced the TLS
        // client with one that expects another server.
        self.set_address(master.address.clone())?;
        self.master = Some(master);
        Ok(Some(!is_same))
    }

    /// Returns an error if the sentinels have replaced this link's master, or have not confirmed it
    /// recently. The caller should then disconnect with that error.
    #[inline]
    pub(super) fn untrusted_master_error(&self) -> Option<NodeError> {
        let is_trusted = self.master.as_ref()?.is_trusted();
        let is_unused =
            || matches!(self.state, State::Closed | State::Suspended { .. } | State::Failed(_));
        (!is_trusted && !is_unused()).then(|| self.no_master_error())
    }

    /// Suspends a connection to an unconfirmed master, if it [may be](Redial::may_suspend). Returns
    /// `false` if the caller must disconnect instead.
    #[cold]
    pub(super) fn suspend(&mut self) -> bool {
        let master_state = self.master_state.as_ref().expect("the node has sentinels");
        match mem::replace(&mut self.state, State::Closed) {
            State::Open(transport)
                if self.redial.may_suspend()
                    && master_state.refresh(self.redial.need).is_none() =>
            {
                self.state = State::Suspended { transport, ask_at: clock::now() };
                true
            }
            state => {
                self.state = state;
                false
            }
        }
    }

    /// Returns why the connection is suspended, if it is, and schedules the next such report.
    pub(super) fn report_suspension(&mut self, now: Time) -> Option<NodeError> {
        let State::Suspended { ask_at, .. } = &mut self.state else {
            return None;
        };
        *ask_at = now.after(self.connect_timeout);
        Some(self.no_master_error())
    }

    /// Asks the sentinels for the master as urgently as a new connection attempt would.
    pub(super) fn ask_sentinels(&mut self, need: impl FnOnce(Option<Time>) -> Need) {
        self.redial.begin_attempt(clock::now(), true, need);
        self.master_state.as_ref().expect("the node has sentinels").refresh(self.redial.need);
    }

    /// Resumes the suspended connection, and returns its mio token. Fails if the `master` that the
    /// sentinels have confirmed is another server.
    pub(super) fn resume(&mut self, master: Master) -> Result<Token, NodeError> {
        if master.address != self.address {
            return Err(self.no_master_error());
        }
        let State::Suspended { transport, .. } = mem::replace(&mut self.state, State::Closed)
        else {
            unreachable!("the connection is suspended");
        };
        let token = transport.socket.token();
        self.master = Some(master);
        self.state = State::Open(transport);
        Ok(token)
    }

    /// Returns an error that explains why the server at `self.address` cannot be used as the
    /// master. The sentinels either report no master or report a different one.
    #[cold]
    fn no_master_error(&self) -> NodeError {
        let text = match self.master_status() {
            Some(MasterStatus::Unavailable(why) | MasterStatus::Pending(Some(why))) => return why,
            Some(MasterStatus::Master(Master { address, .. })) if address != self.address => {
                format!("the sentinels now report {address} as the master")
            }
            _ => "timed out waiting for the sentinels".into(),
        };
        io::Error::other(text).into()
    }

    /// Returns `true` if the link is waiting for `host` to be resolved.
    pub(super) fn is_resolving(&self, host: &str) -> bool {
        let Address::Tcp { host: Host::Name(name), .. } = &self.address else {
            return false;
        };
        let waits = match self.state {
            State::Connecting(_) => self.lookup_error.is_some(),
            ref state => matches!(state, State::Resolving { .. }),
        };
        waits && **name == *host
    }

    /// Prepares a connection attempt to the host's last known address, because its lookup has failed
    /// with `error`. Returns that error if no address is known.
    pub(super) fn fall_back(
        &mut self,
        error: NodeError,
        now: Time,
        registry: &Registry,
    ) -> Result<(), NodeError> {
        let Some(target) = self.last_target.clone() else {
            return Err(error);
        };
        if self.lookup_error.replace(error).is_none() {
            self.race(vec![target], now, Duration::ZERO, registry);
        }
        Ok(())
    }

    /// Returns the error for a timeout now, if the connection attempt waits for the DNS lookup of
    /// the server or of a sentinel, or is suspended until the sentinels report.
    pub(super) fn pending_lookup(&self) -> Option<NodeError> {
        match self.state {
            State::Resolving { .. } | State::AwaitingMaster => pending_lookup(&self.address),
            State::Suspended { .. } => Some(self.no_master_error()),
            _ => None,
        }
    }

    /// Prepares a connection attempt to the `addresses` from a host name lookup, using the port of
    /// `self.address`.
    pub(super) fn resolved(
        &mut self,
        mut addresses: Vec<SocketAddr>,
        now: Time,
        timeout: Duration,
        registry: &Registry,
    ) {
        let Address::Tcp { port, .. } = self.address else {
            return;
        };
        self.lookup_error = None;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        if !addresses.is_empty() {
            let first = self.failures % addresses.len();
            addresses.rotate_left(first);
        }
        self.race(addresses.into_iter().map(Target::Tcp).collect(), now, timeout, registry);
    }

    /// Prepares a connection attempt that tries all `targets` within `timeout`, unless it only
    /// waits for earlier TLS handshakes with them.
    pub(super) fn race(
        &mut self,
        targets: Vec<Target>,
        now: Time,
        timeout: Duration,
        registry: &Registry,
    ) {
        close_all(self.redial.take_expired(now), registry);
        let is_astray = |Kept { stream, stage, .. }: &Kept<Transport>| {
            let leads_there = stream.address == self.address && targets.contains(&stream.target);
            *stage == Stage::TlsHandshake && !leads_there
        };
        close_all(self.redial.take(is_astray), registry);
        let race = Race::new(&self.address, targets, now, timeout);
        let is_due = self.redial.is_socket_due(now);
        self.state = if is_due { State::Connecting(race) } else { State::Resumed(race) };
    }

    /// Returns when to call [`connect`](Self::connect), to open or close a socket.
    pub(super) fn next_at(&self) -> Option<Time> {
        let next_socket = match &self.state {
            State::Open(_) => return self.redial.replace_at,
            State::Suspended { ask_at, .. } => return Some(*ask_at),
            State::Connecting(race) => race.next_at(self.redial.repeats_connects()),
            State::Resolving { fallback_at } => self.last_target.is_some().then_some(*fallback_at),
            _ => None,
        };
        Time::earliest(next_socket, self.redial.expires_at())
    }

    /// Opens sockets to those of the host's addresses that are due to be tried, and closes expired
    /// TLS handshakes. Fails if every address has failed.
    pub(super) fn connect(&mut self, now: Time, registry: &Registry) -> Result<(), NodeError> {
        close_all(self.redial.take_expired(now), registry);
        if let (State::Resolving { fallback_at }, Address::Tcp { host: Host::Name(name), .. }) =
            (&self.state, &self.address)
            && *fallback_at <= now
            && self.last_target.is_some()
        {
            self.fall_back(timeout_error(name), now, registry)?;
        }
        let State::Connecting(race) = &mut self.state else {
            return Ok(());
        };
        let result = race.connect(now, self.redial.repeats_connects(), |target| {
            self.sockets += 1;
            let token = Token((self.sockets << NODE_BITS) | self.node.index());
            Socket::connect(target, registry, token)
        });
        result.map_err(|error| self.lookup_error.clone().unwrap_or_else(|| error.into()))
    }

    /// Handles an event for a connecting socket. Returns `true` if that socket has connected and is
    /// now the link's transport, which may still need a TLS handshake.
    pub(super) fn finish_connect(&mut self, token: Token, registry: &Registry) -> bool {
        let State::Connecting(race) = &mut self.state else {
            return false;
        };
        let Some((target, socket)) = race.finish(token, registry) else {
            return false;
        };
        self.close(registry);
        self.record_reached(target.clone());
        let transport = Transport::new(socket, self.address.clone(), target);
        if self.tls.is_some() {
            close_all(self.redial.start_handshake(clock::now(), transport), registry);
            self.state = State::Handshaking;
        } else {
            self.open(transport, clock::now(), registry);
        }
        true
    }

    /// Ends the attempt with a `transport` that connected at `started_at`, and closes its other
    /// sockets.
    fn open(&mut self, transport: Transport, started_at: Time, registry: &Registry) {
        close_all(self.redial.record_open(clock::now(), started_at), registry);
        if let State::Connecting(race) = mem::replace(&mut self.state, State::Open(transport)) {
            race.close(registry);
        }
    }

    fn record_reached(&mut self, target: Target) {
        self.redial.is_unreachable = false;
        self.last_target = Some(target);
    }

    /// Returns `true` if the mio `token` belongs to a TLS handshake that the current connection
    /// attempt can finish.
    pub(super) fn is_in_tls_handshake(&self, token: Token) -> bool {
        let knows_targets =
            matches!(self.state, State::Connecting(_) | State::Resumed(_) | State::Handshaking);
        knows_targets && self.tokens(Stage::TlsHandshake).any(|it| it == token)
    }

    /// Advances the TLS handshake with the mio `token`. Returns `true` if it has finished and the
    /// link is open. Ignores a passing error if the attempt has a newer socket to wait for.
    pub(super) fn advance_tls(
        &mut self,
        token: Token,
        registry: &Registry,
    ) -> Result<bool, NodeError> {
        let client = self.tls.as_ref().expect("only a link with TLS has handshakes");
        let is_newest = matches!(self.state, State::Resumed(_) | State::Handshaking)
            && self.tokens(Stage::TlsHandshake).last() == Some(token);
        let has_token = |it: &Transport| it.socket.token() == token;
        let handshake = self.redial.find(has_token).expect("the handshake is open");
        let result = handshake.stream.handshake(client, registry);
        if let Ok(false) = result {
            return Ok(false);
        }
        let ended = self.redial.take(|it| has_token(&it.stream)).remove(0);
        if let Err(error) = result.map_err(explained) {
            ended.stream.socket.close(registry);
            return if is_newest || error.is_permanent() { Err(error) } else { Ok(false) };
        }
        self.record_reached(ended.stream.target.clone());
        self.open(ended.stream, ended.opened_at, registry);
        Ok(true)
    }

    /// Returns the open connection's byte stream if the mio `token` belongs to its socket.
    pub(super) fn transport(&mut self, token: Token) -> Option<&mut Transport> {
        match &mut self.state {
            State::Open(transport) if transport.socket.token() == token => Some(transport),
            _ => None,
        }
    }

    /// Sets how the established connection, if there is one, will be closed.
    pub(super) fn set_closing(&mut self, closing: Closing) {
        if let State::Open(transport) | State::Failed(transport) = &mut self.state {
            transport.socket.set_closing(closing);
        }
    }

    /// Stops using the connection, or ends the attempt to establish it.
    pub(super) fn fail(&mut self, registry: &Registry) {
        match mem::replace(&mut self.state, State::Closed) {
            State::Open(transport) => self.state = State::Failed(transport),
            state => {
                self.state = state;
                self.close(registry);
            }
        }
    }

    /// Closes the connection, or ends the attempt. Unfinished TLS handshakes stay open, and so
    /// does one connection that has received nothing.
    ///
    /// If the connection attempt was stalled, returns an error that names the cause, for use in
    /// place of a generic timeout. The causes covered are a wait for the password or certificate
    /// files, for the sentinels, for a DNS lookup, and for the first TLS reply.
    pub(super) fn close(&mut self, registry: &Registry) -> Option<NodeError> {
        match mem::replace(&mut self.state, State::Closed) {
            State::Closed => {}
            State::Resolving { .. } => return pending_lookup(&self.address),
            State::AwaitingMaster => return Some(self.no_master_error()),
            State::Suspended { transport, .. } => {
                transport.socket.close(registry);
                return Some(self.no_master_error());
            }
            State::ReadingFiles => return Some(read_timeout_error()),
            State::Connecting(race) => {
                self.redial.is_unreachable = true;
                race.close(registry);
                return self.lookup_error.clone();
            }
            state @ (State::Resumed(_) | State::Handshaking) => {
                self.failures += usize::from(matches!(state, State::Handshaking));
                let newest = self.redial.kept(Stage::TlsHandshake).last()?;
                return newest.stream.tls.as_ref()?.timeout_error();
            }
            State::Open(transport) if !transport.has_received => {
                self.failures += 1;
                close_all(self.redial.abandon(transport, |a, b| a.target == b.target), registry);
            }
            State::Open(transport) | State::Failed(transport) => {
                self.failures += usize::from(!transport.has_received);
                transport.socket.close(registry);
            }
        }
        None
    }
}

fn close_all(kept: impl IntoIterator<Item = Kept<Transport>>, registry: &Registry) {
    kept.into_iter().for_each(|it| it.stream.socket.close(registry));
}

/// Number of low bits of a mio token that hold the index of the server connection. The higher bits
/// hold the socket's sequence number.
pub(super) const NODE_BITS: u32 = 12;
