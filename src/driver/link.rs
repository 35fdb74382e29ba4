//! The connection state of one server, from reading its password file to an open transport.

use std::{io, mem, net::SocketAddr, sync::Arc, time::Duration};

use mio::{Registry, Token, Waker};

use super::{
    files::{PasswordFile, read_timeout_error},
    race::Race,
    sentinels::{Master, MasterState, MasterStatus},
    socket::{Socket, Target},
    tls::Client,
    transport::Transport,
};
use crate::{
    config::{Address, Host},
    error::NodeError,
    redlock::util::NodeId,
    types::Time,
};

/// The address of a server and everything else needed to connect to it.
#[derive(Clone, Debug)]
pub(super) struct LinkConfig {
    pub(super) address: Address,
    /// The TLS client, if connections are encrypted.
    pub(super) tls: Option<Client>,
    /// The password file, if the password is read from one.
    pub(super) password_file: Option<PasswordFile>,
    /// The master that the sentinels report, if the node is managed by Sentinel.
    pub(super) master_state: Option<MasterState>,
}

/// The connection to one server, or the attempt to establish it.
#[derive(Debug)]
pub(super) struct Link {
    /// The address to connect to. For a Sentinel node, this becomes the master's address once that
    /// is known.
    pub(super) address: Address,
    pub(super) master_state: Option<MasterState>,
    /// The Sentinel master that the latest connection attempt chose.
    master: Option<Master>,
    pub(super) state: State,
    pub(super) tls: Option<Client>,
    pub(super) password_file: Option<PasswordFile>,
    /// `true` while a thread is reading this link's files, for the current connection attempt or an
    /// earlier one.
    pub(super) is_being_read: bool,
    /// `true` if credentials are available without waiting for a read: the password file was read
    /// before, or there is none.
    pub(super) was_read: bool,
    pub(super) node: NodeId,
    /// Number of sockets created so far. It is part of each mio token, so that an event for an old
    /// socket is not applied to a new one.
    sockets: usize,
    /// Number of connections that closed before any data arrived. It rotates the order of a host's
    /// addresses, so that one that accepts connections but never replies cannot shut out the
    /// others.
    failures: usize,
}

/// The stage of a link's connection. Stages that do not apply to a link are skipped.
#[derive(Debug)]
pub(super) enum State {
    Closed,
    /// Waiting for the password or certificate files to be read.
    ReadingFiles,
    /// Waiting for the sentinels to report a master.
    AwaitingMaster,
    /// Waiting for the host name to be resolved.
    Resolving,
    Connecting(Race),
    /// Connected, with the TLS handshake in progress.
    Handshaking(Transport),
    Open(Transport),
}

impl Link {
    /// Creates a closed link. For a Sentinel node, `waker` is woken whenever the master changes.
    pub(super) fn new(node: NodeId, link_config: LinkConfig, waker: &Arc<Waker>) -> Self {
        let LinkConfig { address, tls, password_file, master_state } = link_config;
        master_state.iter().for_each(|state| state.subscribe(waker.clone()));
        Self {
            address,
            master_state,
            master: None,
            state: State::Closed,
            tls,
            was_read: password_file.is_none(),
            password_file,
            is_being_read: false,
            node,
            sockets: 0,
            failures: 0,
        }
    }

    /// Returns what the sentinels report, or `None` if the link has no sentinels.
    pub(super) fn master_status(&self) -> Option<MasterStatus> {
        self.master_state.as_ref().map(MasterState::status)
    }

    /// Sets the address, and the expected TLS server name, for future connections.
    pub(super) fn set_address(&mut self, address: Address) -> Result<(), NodeError> {
        if let Some(tls) = &mut self.tls {
            let expected = tls.set_address(&address);
            expected.map_err(|error| NodeError::Config(error.to_string().into()))?;
        }
        self.address = address;
        Ok(())
    }

    /// Returns `true` if a connection attempt should wait for the link's files to be read. If an
    /// earlier read is still blocked, the attempt uses the previous contents instead, provided
    /// there are any.
    pub(super) fn wants_files(&self) -> bool {
        let has_files =
            self.password_file.is_some() || self.tls.as_ref().is_some_and(Client::has_files);
        has_files && !(self.is_being_read && self.was_read)
    }

    /// Returns `true` if the connection attempt is waiting for files to be read.
    pub(super) fn is_reading(&self) -> bool {
        matches!(self.state, State::ReadingFiles)
    }

    /// Returns the reason why possibly renewed certificates are not in use, if there is one.
    pub(super) fn stale_certificates(&self) -> Option<Arc<str>> {
        let tls = self.tls.as_ref()?;
        if tls.has_files() && self.is_being_read && !self.is_reading() {
            return Some("its files were not read in time".into());
        }
        tls.stale().cloned()
    }

    /// Points the link at the master that its sentinels report, and queries them again. Returns
    /// whether the address changed, or `None` if no master is known yet. Without sentinels it
    /// returns `Some(false)`.
    pub(super) fn follow_master(&mut self) -> Result<Option<bool>, NodeError> {
        let Some(master_state) = &self.master_state else {
            return Ok(Some(false));
        };
        let Some(master) = master_state.refresh() else {
            return Ok(None);
        };
        let is_same = self.address == master.address;
        // Do this even if the address is unchanged: reading the files may have replaced the TLS
        // client with one that expects another server.
        self.set_address(master.address.clone())?;
        self.master = Some(master);
        Ok(Some(!is_same))
    }

    /// Returns the error with which to disconnect if the link is using a Sentinel master that is no
    /// longer trusted.
    pub(super) fn untrusted_master_error(&self) -> Option<NodeError> {
        let is_trusted = self.master.as_ref()?.is_trusted();
        (!is_trusted && !matches!(self.state, State::Closed)).then(|| self.no_master_error())
    }

    /// Returns an error that explains why the sentinels provide no master, or a different one.
    fn no_master_error(&self) -> NodeError {
        let text = match self.master_status() {
            Some(MasterStatus::Unavailable(why) | MasterStatus::Pending(Some(why))) => return why,
            Some(MasterStatus::Master(Master { address, .. })) if address != self.address => {
                format!("its sentinels name {address} as the master now")
            }
            _ => "its sentinels have not answered in time".into(),
        };
        io::Error::other(text).into()
    }

    /// Returns `true` if the link is waiting for `host` to be resolved.
    pub(super) fn is_resolving(&self, host: &str) -> bool {
        let Address::Tcp { host: Host::Name(name), .. } = &self.address else {
            return false;
        };
        matches!(self.state, State::Resolving) && **name == *host
    }

    /// Starts a connection attempt to the resolved `addresses`, using the link's port.
    pub(super) fn resolved(
        &mut self,
        mut addresses: Vec<SocketAddr>,
        now: Time,
        timeout: Duration,
    ) {
        let Address::Tcp { port, .. } = self.address else {
            return;
        };
        addresses.iter_mut().for_each(|address| address.set_port(port));
        if !addresses.is_empty() {
            let first = self.failures % addresses.len();
            addresses.rotate_left(first);
        }
        self.race(addresses.into_iter().map(Target::Tcp).collect(), now, timeout);
    }

    /// Prepares a connection attempt that tries all `targets` within `timeout`.
    pub(super) fn race(&mut self, targets: Vec<Target>, now: Time, timeout: Duration) {
        self.state = State::Connecting(Race::new(&self.address, targets, now, timeout));
    }

    /// Returns the time at which to try the next address, if any is left.
    pub(super) fn next_at(&self) -> Option<Time> {
        match &self.state {
            State::Connecting(race) => race.next_at(),
            _ => None,
        }
    }

    /// Starts to connect to the addresses that are due. Fails if every address has failed.
    pub(super) fn connect(&mut self, now: Time, registry: &Registry) -> io::Result<()> {
        let State::Connecting(race) = &mut self.state else {
            return Ok(());
        };
        race.connect(now, |target| {
            self.sockets += 1;
            let token = Token((self.sockets << NODE_BITS) | self.node.index());
            Socket::connect(target, registry, token)
        })
    }

    /// Handles an event for a connecting socket. Returns `true` if that socket has connected and is
    /// now the link's transport, which may still need a TLS handshake.
    pub(super) fn finish_connect(&mut self, token: Token, registry: &Registry) -> bool {
        let State::Connecting(race) = &mut self.state else {
            return false;
        };
        let Some(socket) = race.finish(token, registry) else {
            return false;
        };
        self.close(registry);
        let transport = Transport::new(socket);
        self.state =
            if self.tls.is_some() { State::Handshaking(transport) } else { State::Open(transport) };
        true
    }

    /// Returns `true` if `token` belongs to a connection whose TLS handshake is in progress.
    pub(super) fn is_in_tls_handshake(&self, token: Token) -> bool {
        matches!(&self.state, State::Handshaking(transport) if transport.socket.token() == token)
    }

    /// Advances the TLS handshake. Returns `true` if it has finished and the link is open.
    pub(super) fn advance_tls(&mut self, registry: &Registry) -> io::Result<bool> {
        let (State::Handshaking(transport), Some(client)) = (&mut self.state, &mut self.tls) else {
            return Ok(false);
        };
        transport.socket.on_writable();
        let channel = match &mut transport.tls {
            Some(channel) => channel,
            none => none.insert(client.channel()?),
        };
        let is_done = channel.handshake(&mut transport.socket, registry)?;
        if is_done {
            if let State::Handshaking(transport) = mem::replace(&mut self.state, State::Closed) {
                self.state = State::Open(transport);
            }
        }
        Ok(is_done)
    }

    /// Returns the open transport if `token` belongs to it.
    pub(super) fn transport(&mut self, token: Token) -> Option<&mut Transport> {
        match &mut self.state {
            State::Open(transport) if transport.socket.token() == token => Some(transport),
            _ => None,
        }
    }

    /// Closes the link. If it was waiting for files, sentinels or the first TLS reply, returns an
    /// error that explains this better than a plain timeout.
    pub(super) fn close(&mut self, registry: &Registry) -> Option<NodeError> {
        match mem::replace(&mut self.state, State::Closed) {
            State::Closed | State::Resolving => {}
            State::AwaitingMaster => return Some(self.no_master_error()),
            State::ReadingFiles => return Some(read_timeout_error()),
            State::Connecting(race) => race.close(registry),
            State::Handshaking(transport) => {
                self.failures += 1;
                transport.socket.close(registry);
                return transport.tls.and_then(|tls| tls.timeout_error());
            }
            State::Open(transport) => {
                self.failures += usize::from(!transport.has_received);
                transport.socket.close(registry);
            }
        }
        None
    }
}

/// Number of low bits of a mio token that hold the link's index. The higher bits hold the socket's
/// sequence number.
pub(super) const NODE_BITS: u32 = 12;
