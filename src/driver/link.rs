//! One node as sockets: the connection that there is, or the connects that may become it.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use mio::{Registry, Token, Waker};

use super::{
    files::{Login, unread},
    line::Line,
    race::Race,
    sentinels::{Known, Master, Standing},
    socket::{Socket, Target},
    tls::Client,
};
use crate::{
    config::{Address, Host},
    error::NodeError,
    redlock::util::nodes::NodeId,
    types::time::Time,
};

/// Where a node is, and what it takes to be connected to it.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) address: Address,
    /// What its connections are secured with, if they are.
    pub(super) tls: Option<Client>,
    /// Where its password is, if that is in a file.
    pub(super) login: Option<Login>,
    /// Which server that is, if sentinels know it.
    pub(super) standing: Option<Standing>,
}

#[derive(Debug)]
pub(super) struct Link {
    /// Of a node that fails over, its master's once that is known.
    pub(super) address: Address,
    pub(super) standing: Option<Standing>,
    /// The master that it leads to.
    master: Option<Master>,
    pub(super) state: State,
    pub(super) tls: Option<Client>,
    pub(super) login: Option<Login>,
    /// Whether its files are being read, for this connect or for one before.
    pub(super) is_being_read: bool,
    /// Whether there is anything to connect with but what is in the files now.
    pub(super) was_read: bool,
    node: NodeId,
    /// Counts the sockets, so that an event for an old one is not taken for a new one's.
    sockets: usize,
    /// How often a connection ended unheard: a name's addresses take turns to be the first. One that takes connections
    /// and says nothing must not keep the others from being tried.
    failures: usize,
}

#[derive(Debug)]
pub(super) enum State {
    Closed,
    /// Its files are being read.
    Reading,
    /// Its sentinels are being asked for its master.
    Asking,
    /// Its name is being looked up.
    Resolving,
    Connecting(Race),
    /// Connected, and shaking hands.
    Securing(Line),
    Open(Line),
}

impl Link {
    /// `waker` is woken when its sentinels name another master.
    pub(super) fn new(node: NodeId, place: Place, waker: &Arc<Waker>) -> Self {
        let Place { address, tls, login, standing } = place;
        standing.iter().for_each(|standing| standing.tell(waker.clone()));
        Self {
            address,
            standing,
            master: None,
            state: State::Closed,
            tls,
            was_read: login.is_none(),
            login,
            is_being_read: false,
            node,
            sockets: 0,
            failures: 0,
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// From the next connect on it leads there.
    pub(super) fn lead_to(&mut self, address: Address) -> Result<(), NodeError> {
        if let Some(tls) = &mut self.tls {
            let expected = tls.expect(&address);
            expected.map_err(|error| NodeError::Config(error.to_string().into()))?;
        }
        self.address = address;
        Ok(())
    }

    /// Whether to connect with what is in its files now. Those that an earlier connect has waited for in vain are as good as
    /// gone: what was in them before has to do.
    pub(super) fn wants_files(&self) -> bool {
        let has_files = self.login.is_some() || self.tls.as_ref().is_some_and(Client::has_files);
        has_files && !(self.is_being_read && self.was_read)
    }

    /// Whether connecting waits for what is in its files.
    pub(super) fn is_reading(&self) -> bool {
        matches!(self.state, State::Reading)
    }

    /// Why certificates that may have been renewed are not in use, if they are not.
    pub(super) fn stale_certificates(&self) -> Option<Arc<str>> {
        let tls = self.tls.as_ref()?;
        if tls.has_files() && self.is_being_read && !self.is_reading() {
            return Some("its files were not read in time".into());
        }
        tls.stale().cloned()
    }

    /// Turns to the server that its sentinels name, if it has any. Says whether that is another one than before; `None` if
    /// they have not named one yet.
    pub(super) fn follow(&mut self) -> Result<Option<bool>, NodeError> {
        let Some(standing) = &self.standing else {
            return Ok(Some(false));
        };
        let Some(master) = standing.ask() else {
            return Ok(None);
        };
        let is_known = self.address == master.address;
        // Also where it is the one before: what was in files may have come since, for another one.
        if let Some(tls) = &mut self.tls {
            let expected = tls.expect(&master.address);
            expected.map_err(|error| NodeError::Config(error.to_string().into()))?;
        }
        self.address.clone_from(&master.address);
        self.master = Some(master);
        Ok(Some(!is_known))
    }

    /// Why the server that it leads to is not to be used any more, if so.
    pub(super) fn is_left(&self) -> Option<NodeError> {
        let is_trusted = self.master.as_ref()?.is_trusted();
        (!is_trusted && !matches!(self.state, State::Closed)).then(|| self.unled())
    }

    /// Why there is no server to connect to, or another one.
    fn unled(&self) -> NodeError {
        let text = match self.standing.as_ref().map(Standing::known) {
            Some(Known::Nobody(why) | Known::Nothing(Some(why))) => return why,
            Some(Known::Master(Master { address, .. })) if address != self.address => {
                format!("its sentinels name {address} as the master now")
            }
            _ => "its sentinels have not answered in time".into(),
        };
        io::Error::other(text).into()
    }

    /// Whether it waits for this host's addresses.
    pub(super) fn is_resolving(&self, host: &str) -> bool {
        let Address::Tcp { host: Host::Name(name), .. } = &self.address else {
            return false;
        };
        matches!(self.state, State::Resolving) && **name == *host
    }

    /// Has these addresses tried, whose port is the node's.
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

    /// Has these tried, all of them within `timeout`.
    pub(super) fn race(&mut self, targets: Vec<Target>, now: Time, timeout: Duration) {
        self.state = State::Connecting(Race::new(&self.address, targets, now, timeout));
    }

    /// When the next address is to be tried, if there is one.
    pub(super) fn next_at(&self) -> Option<Time> {
        match &self.state {
            State::Connecting(race) => race.next_at(),
            _ => None,
        }
    }

    /// Tries the addresses that are due. Fails if that was the last of them.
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

    /// After an event for a socket that was connecting: whether it is the connection from now on, open or to be secured.
    pub(super) fn finish_connect(&mut self, token: Token, registry: &Registry) -> bool {
        let State::Connecting(race) = &mut self.state else {
            return false;
        };
        let Some(socket) = race.finish(token, registry) else {
            return false;
        };
        self.close(registry);
        let line = Line::new(socket);
        self.state = if self.tls.is_some() { State::Securing(line) } else { State::Open(line) };
        true
    }

    /// Whether the event is for a connection that is being secured.
    pub(super) fn is_securing(&self, token: Token) -> bool {
        matches!(&self.state, State::Securing(line) if line.socket.token() == token)
    }

    /// Goes on with the handshake, and says whether the connection is open now.
    pub(super) fn secure(&mut self, registry: &Registry) -> io::Result<bool> {
        let (State::Securing(line), Some(client)) = (&mut self.state, &mut self.tls) else {
            return Ok(false);
        };
        line.socket.drained();
        let channel = match &mut line.tls {
            Some(channel) => channel,
            none => none.insert(client.channel()?),
        };
        let is_through = channel.shake_hands(&mut line.socket, registry)?;
        if is_through {
            if let State::Securing(line) = std::mem::replace(&mut self.state, State::Closed) {
                self.state = State::Open(line);
            }
        }
        Ok(is_through)
    }

    /// The connection, if the event is for that.
    pub(super) fn line(&mut self, token: Token) -> Option<&mut Line> {
        match &mut self.state {
            State::Open(line) if line.socket.token() == token => Some(line),
            _ => None,
        }
    }

    /// Says what it may mean that nothing has come, if that means more than that.
    pub(super) fn close(&mut self, registry: &Registry) -> Option<NodeError> {
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Closed | State::Resolving => {}
            State::Asking => return Some(self.unled()),
            State::Reading => return Some(unread()),
            State::Connecting(race) => race.close(registry),
            State::Securing(line) => {
                self.failures += 1;
                line.socket.close(registry);
                return line.tls.and_then(|tls| tls.silence());
            }
            State::Open(line) => {
                self.failures += usize::from(!line.heard);
                line.socket.close(registry);
            }
        }
        None
    }
}

/// Tokens hold a node in the low bits and the number of its socket above.
pub(super) const NODE_BITS: u32 = 12;
