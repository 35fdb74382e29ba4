//! Asks the sentinels of a node who its master is: at each connect, every few seconds, and when one says that it has changed.
//!
//! In a thread of its own, as a loop that nobody turns would hear of nothing. It sleeps but for that, and ends with the last one
//! who wants to know. All sentinels are asked at once, over connections that stay, so that one that is silent costs nobody time.

mod census;
mod standing;

use std::{borrow::Cow, io, thread, time::Duration};

pub(crate) use self::census::Census;
use self::standing::Report;
pub(super) use self::standing::{Known, Master, Standing};
use super::{
    clock,
    files::Login,
    link::Place,
    network::{Arrival, Network},
    tls::Client,
};
use crate::{
    config::{Address, NodeConfig},
    error::{NodeError, ProtocolError},
    redlock::{
        rules::{master::Words, restart::LEFT_WITHIN},
        util::nodes::NodeId,
        wire::failover::sentinel::{Details, Place as Told, Sentinel, Word},
    },
    types::time::Time,
};

/// Begins to ask who is the master of a node, if sentinels know that. Each is given so long to answer.
pub(super) fn watch(node: &NodeConfig, timeout: Duration) -> io::Result<Option<Standing>> {
    let sentinels = node.sentinels();
    if sentinels.is_empty() {
        return Ok(None);
    }
    let standing = Standing::new();
    let (report, node) = (standing.report(), node.clone());
    let ask = move || {
        while report.is_wanted().is_some() {
            match Scout::new(&node, &sentinels, timeout) {
                Ok(scout) => return scout.run(&report),
                Err(error) => report.found(Err(error)),
            }
            thread::sleep(EVERY);
        }
    };
    thread::Builder::new().name("quorlock-sentinel".into()).spawn(ask)?;
    Ok(Some(standing))
}

/// The node as it stands now, for a thread that may wait for it: with its master's address, if sentinels know that.
pub(super) fn led(node: &NodeConfig, timeout: Duration) -> Result<Cow<'_, NodeConfig>, NodeError> {
    let until = clock::now().after(timeout);
    let Some(standing) = watch(node, timeout)? else {
        return Ok(Cow::Borrowed(node));
    };
    let master = standing.wait(until)?;
    let mut node = node.led_by(master.address);
    node.tenure = master.tenure;
    Ok(Cow::Owned(node))
}

/// Starts a census of the node's sentinels and returns a function that waits for the result.
pub(crate) fn start_census(node: &NodeConfig, timeout: Duration) -> impl FnOnce() -> Census {
    let deadline = clock::now().after(timeout);
    let monitors: Vec<_> =
        (0..CENSUS_CONNECTIONS).filter_map(|_| watch(node, timeout).ok()?).collect();
    move || {
        let parts = monitors.iter().map(|monitor| monitor.wait_for_census(deadline));
        parts.fold(Census::default(), Census::merge)
    }
}

/// Connections per address. A random balancer sends all four to one of three sentinels 1 time in 27.
const CENSUS_CONNECTIONS: usize = 4;

struct Scout {
    service: Box<str>,
    network: Network,
    peers: Vec<Peer>,
    words: Words<Address>,
    /// How long each may take to answer, and to be connected to.
    timeout: Duration,
    /// When all are asked again.
    next_at: Time,
}

/// One sentinel.
struct Peer {
    name: Box<str>,
    node: NodeId,
    sentinel: Sentinel,
    is_connected: bool,
    /// Details from its last reply on this connection, if that reply named a master.
    details: Option<Details>,
    /// Until when it is to have answered, if it was asked.
    deadline: Option<Time>,
    /// Why it has not, the last time.
    error: Option<NodeError>,
}

impl Scout {
    fn new(
        node: &NodeConfig,
        sentinels: &[NodeConfig],
        timeout: Duration,
    ) -> Result<Self, NodeError> {
        let service = node.name().rsplit('/').next().unwrap_or_default();
        let ids = NodeId::all(u8::try_from(sentinels.len()).unwrap_or(u8::MAX));
        let mut places = Vec::new();
        for sentinel in sentinels {
            let client = |tls| Client::new(tls, sentinel.address());
            let client = sentinel.tls.as_ref().map(client).transpose();
            places.push(Place {
                address: sentinel.address().clone(),
                tls: client.map_err(|error| NodeError::Config(error.to_string().into()))?,
                login: Login::of(sentinel),
                standing: None,
            });
        }
        let peer = |(sentinel, node): (&NodeConfig, NodeId)| Peer {
            name: sentinel.name().into(),
            node,
            sentinel: Sentinel::new(service, sentinel.credentials.clone()),
            is_connected: false,
            details: None,
            deadline: None,
            error: None,
        };
        Ok(Self {
            service: service.into(),
            network: Network::new(ids.clone().zip(places), timeout)?,
            peers: sentinels.iter().zip(ids).map(peer).collect(),
            words: Words::of(sentinels.len()),
            timeout,
            next_at: clock::now(),
        })
    }

    fn run(mut self, report: &Report) {
        report.set_scout(self.network.waker());
        while let Some(is_wanted) = report.is_wanted() {
            let now = clock::now();
            if is_wanted || now >= self.next_at {
                self.ask_all(now);
            }
            self.give_up_late(now);
            self.network.connect_on();
            for Peer { node, sentinel, .. } in &mut self.peers {
                sentinel.wrote(self.network.write(*node, sentinel.outgoing()));
            }
            report.set_census(self.census());
            if let Some(found) = self.found(now) {
                report.found(found);
            }
            let deadlines = self.peers.iter().filter_map(|peer| peer.deadline);
            let due = deadlines.chain(self.network.timeout()).fold(self.next_at, Time::min);
            self.network.wait(Some(clock::nap(due.since(clock::now()))));
            while let Some(arrival) = self.network.next() {
                self.take_in(arrival);
            }
        }
    }

    fn ask_all(&mut self, now: Time) {
        self.next_at = now.after(EVERY);
        for peer in self.peers.iter_mut().filter(|peer| peer.deadline.is_none()) {
            peer.deadline = Some(now.after(self.timeout));
            if peer.is_connected {
                peer.query(now);
            } else {
                self.network.open(peer.node);
            }
        }
    }

    fn give_up_late(&mut self, now: Time) {
        for peer in &mut self.peers {
            if peer.deadline.is_some_and(|deadline| deadline <= now) {
                let why = self.network.close(peer.node);
                peer.failed(why.unwrap_or(NodeError::Timeout));
            }
        }
    }

    fn take_in(&mut self, arrival: Arrival) {
        let now = clock::now();
        match arrival {
            Arrival::Read(node, credentials) => {
                let sentinel = &mut self.peers[node.index()].sentinel;
                credentials.into_iter().for_each(|it| sentinel.set_credentials(it));
                if self.network.is_reading(node) {
                    self.network.go_on(node);
                }
            }
            Arrival::Led(..) | Arrival::Resolved(_) | Arrival::Told(_) => {}
            Arrival::Connected(node) => {
                let peer = &mut self.peers[node.index()];
                peer.is_connected = true;
                peer.sentinel.greet();
                peer.query(now);
            }
            Arrival::Input(node, len) => {
                if let Err(error) = self.hear(now, node, len) {
                    self.network.close(node);
                    self.peers[node.index()].failed(error);
                }
            }
            Arrival::Disconnected(node, error) => self.peers[node.index()].failed(error),
        }
    }

    fn hear(&mut self, now: Time, node: NodeId, len: usize) -> Result<(), NodeError> {
        let peer = &mut self.peers[node.index()];
        peer.sentinel.feed(self.network.input(len))?;
        while let Some(word) = peer.sentinel.hear()? {
            match word {
                Word::Master { master, asked_at } => {
                    let address = |(host, port): Told| {
                        Address::told(&host, port).ok_or(ProtocolError::UnexpectedReply)
                    };
                    let details = peer.sentinel.details();
                    let tenure = master.as_ref().map_or(Duration::ZERO, |it| details.tenure_of(it));
                    peer.details = master.is_some().then(|| details.clone());
                    let master = master.map(address).transpose()?;
                    self.words.heard(node.index(), master, asked_at, tenure);
                    (peer.deadline, peer.error) = (None, None);
                }
                Word::Switched => self.next_at = now,
            }
        }
        Ok(())
    }

    fn census(&self) -> Census {
        let reply = |peer: &Peer| Some((peer.name.clone(), peer.details.clone()?));
        Census {
            listed: self.peers.len(),
            replies: self.peers.iter().filter_map(reply).collect(),
            is_complete: self.peers.iter().all(|peer| peer.deadline.is_none()),
        }
    }

    /// What they say together, once that is known.
    fn found(&self, now: Time) -> Option<Result<(&Address, Time, Duration), NodeError>> {
        let master = self.words.master(LEFT_WITHIN).filter(|(_, until)| now < *until);
        if let Some((master, until)) = master {
            return Some(Ok((master, until, self.words.tenure(master, now, LEFT_WITHIN))));
        }
        let open = self.peers.iter().filter(|peer| peer.deadline.is_some()).count();
        let said = self.peers.iter().filter(|peer| peer.has_said()).count();
        (open == 0 || open + said <= self.peers.len() / 2).then(|| Err(self.why()))
    }

    /// Why they name no master.
    fn why(&self) -> NodeError {
        let Self { service, peers, words, .. } = self;
        if words.is_unknown() {
            return NodeError::Config(format!("its sentinels know no {service}").into());
        }
        let errors = || peers.iter().filter_map(|peer| Some((&peer.name, peer.error.as_ref()?)));
        let permanent: Vec<_> = errors().filter(|(_, error)| error.is_permanent()).collect();
        if let Some((name, error)) = permanent.first().filter(|_| permanent.len() > peers.len() / 2)
        {
            return NodeError::Config(format!("its sentinel {name}: {error}").into());
        }
        let errors: String = errors().map(|(name, error)| format!("; {name}: {error}")).collect();
        io::Error::other(format!("no majority of its sentinels names a master{errors}")).into()
    }
}

impl Peer {
    /// Requests the details first, so that they are current when the master's address arrives.
    fn query(&mut self, now: Time) {
        self.sentinel.request_details();
        self.sentinel.ask(now);
    }

    fn has_said(&self) -> bool {
        self.deadline.is_none() && self.error.is_none()
    }

    fn failed(&mut self, error: NodeError) {
        self.details = None;
        (self.is_connected, self.deadline, self.error) = (false, None, Some(error));
    }
}

/// Two of three words may be lost before a master is no longer trusted.
const EVERY: Duration = Duration::from_secs(2);
