//! The only code with I/O: it moves bytes between N sockets and the engine, and tells it the time.
//!
//! A turn of the loop does what the engine wants done (close, connect, write), sleeps until something comes
//! or is due, reads what came, and only then tells of the time: an answer that has come is not late.
//!
//! What comes in has one way into the engine, [`Driver::take_in`], and what goes out, [`Driver::flush`],
//! never feeds it. So events are made in one place only, and are looked at before anybody sleeps, or
//! writes what follows from them.

#[doc(hidden)]
pub mod clock;
mod clusters;
pub(crate) mod connect;
mod files;
pub(crate) mod inspect;
mod line;
mod link;
mod network;
mod race;
mod resolve;
pub(crate) mod sentinels;
mod socket;
mod tls;
mod watch;

use std::{io, mem, time::Duration};

pub use self::network::IoCounts;
#[cfg(feature = "testing")]
pub(crate) use self::socket::near;
#[cfg(feature = "tokio")]
pub(crate) use self::watch::Arrivals;
pub(crate) use self::watch::{Alarm, Watch};
use self::{
    clusters::Clusters,
    link::Place,
    network::{Arrival, Network},
};
use crate::{
    config::Credentials,
    redlock::{
        engine::{Engine, Event},
        util::nodes::NodeId,
    },
    telemetry::{self, Nodes},
    types::{stats::Stats, time::Time},
};

#[derive(Debug)]
pub(crate) struct Driver {
    engine: Engine,
    network: Network,
    /// What is behind nodes that are clusters.
    clusters: Clusters,
    /// As whoever watches is told of them.
    nodes: Nodes,
    /// How long to look for replies before sleeping.
    spin: Duration,
    looked_at: Time,
    process: u32,
}

impl Driver {
    /// `places` are those of the engine's nodes, in order.
    fn new(
        mut engine: Engine,
        places: Vec<Place>,
        clusters: Clusters,
        connect_timeout: Duration,
        spin: Duration,
    ) -> io::Result<Self> {
        let network = Network::new(engine.nodes().zip(places), connect_timeout)?;
        if telemetry::IS_BUILT_IN {
            engine.tell_attempts();
        }
        let nodes = Nodes::new(&engine.counts().nodes);
        let (looked_at, process) = (clock::now(), std::process::id());
        Ok(Self { engine, network, clusters, nodes, spin, looked_at, process })
    }

    /// From now on a node, or all of them, know us by these.
    pub(crate) fn set_credentials(&mut self, node: Option<usize>, credentials: &Credentials) {
        let is_meant = |id: &NodeId| node.is_none_or(|node| node == id.index());
        for id in self.engine.nodes().filter(is_meant) {
            match self.clusters.of(id) {
                Some(behind) => behind.set_credentials(credentials, &mut self.network),
                None => self.network.forget_login(id),
            }
            self.engine.set_credentials(clock::now(), id, credentials.clone());
        }
    }

    /// Replaces silent idle connections early enough to resend their releases before `deadline`.
    pub(crate) fn expedite_releases(&mut self, now: Time, deadline: Time) {
        if self.engine.releasing() == 0 {
            return;
        }
        self.engine.expedite_releases(now, deadline);
        for node in self.engine.nodes().filter(|node| !self.engine.has_claim(*node)) {
            if let Some(behind) = self.clusters.of(node) {
                behind.cluster.replace_if_idle(now, deadline);
            }
        }
    }

    /// Whether this is a copy in a forked child: its sockets are its parent's, and so would be its tokens.
    pub(crate) fn is_foreign(&self) -> bool {
        std::process::id() != self.process
    }

    /// In a forked child: there is nothing to tell of its parent's nodes, nor may anybody be called who was busy when it
    /// forked.
    pub(crate) fn keep_quiet(&mut self) {
        mem::forget(mem::take(&mut self.nodes));
    }

    /// A place to sleep until something comes, for those who turn the loop in turns and leave it alone meanwhile.
    pub(crate) fn watch(&self) -> io::Result<Watch> {
        self.network.watch()
    }

    /// The same for a task in a runtime.
    #[cfg(feature = "tokio")]
    pub(crate) fn arrivals(&self, runtime: &tokio::runtime::Handle) -> io::Result<Arrivals> {
        self.network.arrivals(runtime)
    }

    pub(crate) fn engine(&mut self) -> &mut Engine {
        &mut self.engine
    }

    pub(crate) fn is_spreading(&self) -> bool {
        self.engine.is_spreading()
    }

    pub(crate) fn counts(&self) -> IoCounts {
        self.network.counts()
    }

    pub(crate) fn stats(&self) -> Stats {
        let mut stats = self.engine.stats();
        let (now, nodes) = (clock::now(), self.engine.nodes());
        for (node, id) in stats.nodes.iter_mut().zip(nodes) {
            if let Some(behind) = self.clusters.get(id) {
                (node.stays_away, node.restarts) = behind.restarts(now, self.engine.forgotten());
                node.stale_certificates = behind.stale_certificates(&self.network);
            } else {
                node.stays_away = self.engine.stays_away(now, id);
                node.stale_certificates = self.network.stale_certificates(id);
                node.sentinel_warning = self.network.sentinel_warning(id);
            }
        }
        stats
    }

    /// Comes back to a loop that was not turned for a while. What happened meanwhile (a server that was
    /// restarted, or closed an idle connection) is taken in first, so that no command is lost to it.
    pub(crate) fn resume(&mut self) {
        let now = clock::now();
        if now.since(self.looked_at) > GLANCE {
            self.turn(Some(now));
        }
    }

    /// Turns until an event that is `wanted` comes, and sees to it that what follows from it is on its way.
    ///
    /// What else has come by then is left for the next turn: it is read while that one's replies are under way.
    pub(crate) fn run(&mut self, mut wanted: impl FnMut(&Event) -> bool) -> Event {
        loop {
            while let Some(event) = self.engine.poll_event() {
                if wanted(&event) {
                    self.flush();
                    return event;
                }
            }
            self.flush();
            if !self.advance() {
                self.wait(None);
            }
        }
    }

    /// Takes in one thing that has come, or what is due. There may be events then. Says whether there was anything.
    pub(crate) fn advance(&mut self) -> bool {
        match self.network.next() {
            Some(arrival) => {
                self.take_in(arrival);
                true
            }
            None if self.network.has_come() => {
                self.glance();
                true
            }
            None => self.look_at_the_clock(),
        }
    }

    /// Asks what has come. For whoever was woken by a [`Watch`].
    pub(crate) fn glance(&mut self) {
        self.network.wait(Some(Duration::ZERO));
    }

    /// When something is due, whether or not anything comes: long ago if something has.
    pub(crate) fn due(&self) -> Option<Time> {
        debug_assert!(!self.engine.has_events(), "an event is slept on");
        if self.network.has_come() {
            return Some(Time::from_nanos(0));
        }
        let others = self.network.timeout().into_iter().chain(self.clusters.timeout());
        self.engine.poll_timeout().into_iter().chain(others).min()
    }

    /// One turn. Sleeps until `until` at the latest. Whoever calls it looks at the events before the next one.
    pub(crate) fn turn(&mut self, until: Option<Time>) {
        self.flush();
        self.wait(until);
        self.take_in_all();
        self.look_at_the_clock();
    }

    /// Closes, connects and writes as the engine wants it, as far as that goes without waiting. What fails of it comes
    /// in like everything else.
    pub(crate) fn flush(&mut self) {
        self.close_given_up();
        if telemetry::IS_BUILT_IN {
            while let Some(node) = self.engine.poll_change() {
                self.nodes.changed(node.index(), &self.stats().nodes[node.index()]);
            }
        }
        while let Some(node) = self.engine.poll_connect() {
            match self.clusters.of(node) {
                Some(behind) => behind.cluster.open(clock::now()),
                None => self.network.open(node),
            }
        }
        for node in self.engine.nodes() {
            let outgoing = self.engine.outgoing(node);
            if !outgoing.is_empty() {
                let written = match self.clusters.of(node) {
                    Some(behind) => {
                        behind.cluster.write(clock::now(), outgoing, self.engine.forgotten())
                    }
                    None => self.network.write(node, outgoing),
                };
                self.engine.wrote(node, written);
            }
        }
        self.clusters.flush(self.looked_at, &mut self.network);
    }

    /// Drops the sockets of the nodes that the engine wants nothing more of.
    fn close_given_up(&mut self) {
        while let Some(node) = self.engine.poll_close() {
            let why = match self.clusters.of(node) {
                Some(behind) => behind.close(clock::now(), &mut self.network),
                None => self.network.close(node),
            };
            if let Some(why) = why {
                self.engine.explain_silence(node, why);
            }
        }
    }

    fn take_in_all(&mut self) {
        while let Some(arrival) = self.network.next() {
            self.take_in(arrival);
        }
    }

    /// The only way into the engine for what comes from the nodes. There may be events then.
    fn take_in(&mut self, arrival: Arrival) {
        let now = clock::now();
        if let Some(node) = self.clusters.whose(arrival.node()) {
            self.clusters.take_in(now, arrival, &mut self.network, &mut self.engine);
            self.note_round_trip(node);
            return self.close_given_up();
        }
        match arrival {
            Arrival::Read(node, credentials) => {
                if let Some(credentials) = credentials {
                    self.engine.set_credentials(now, node, credentials);
                }
                // Else the connect that wanted them is over, and they are for the next.
                if self.network.is_reading(node) {
                    self.engine.handle_resolved(now, node);
                    self.network.go_on(node);
                }
            }
            Arrival::Led(node, master) => self.engine.led_by(node, &master),
            Arrival::Resolved(node) => self.engine.handle_resolved(now, node),
            Arrival::Connected(node) => {
                self.engine.set_tenure(node, self.network.tenure(node));
                self.engine.handle_connected(now, node);
            }
            Arrival::Input(node, len) => {
                self.engine.handle_input(now, node, self.network.input(len));
                self.note_round_trip(node);
            }
            Arrival::Disconnected(node, error) => self.engine.handle_disconnected(now, node, error),
            Arrival::Told(_) => {}
        }
        // Nothing more is read from them.
        self.close_given_up();
    }

    fn note_round_trip(&mut self, node: NodeId) {
        if let Some(time) = self.engine.round_trip(node) {
            self.nodes.answered(node.index(), time);
        }
    }

    /// Only when nothing that has come is unread: an answer in a buffer is not late. Says whether anything was due; if
    /// so there may be events.
    fn look_at_the_clock(&mut self) -> bool {
        self.network.connect_on();
        if !self.is_something_due() {
            return false;
        }
        // Reading the last answers may have taken so long that others have come.
        self.network.wait(Some(Duration::ZERO));
        self.network.hurry();
        self.take_in_all();
        if self.is_something_due() {
            self.engine.handle_timeout(self.looked_at);
            self.close_given_up();
        }
        true
    }

    fn is_something_due(&mut self) -> bool {
        self.looked_at = clock::now();
        self.engine.poll_timeout().is_some_and(|due| due <= self.looked_at)
    }

    /// Waits until something comes or is due.
    fn wait(&mut self, until: Option<Time>) {
        self.spin(until, || false);
        let due = self.due().into_iter().chain(until).min();
        self.network.wait(due.map(clock::nap_until));
    }

    /// Looks again and again before that, for as long as it is set to, if a reply is under way: whoever waits is then awake
    /// when it comes, or when `is_wanted`.
    pub(crate) fn spin(&mut self, until: Option<Time>, is_wanted: impl Fn() -> bool) {
        if self.spin.is_zero() || !self.engine.is_awaiting() {
            return;
        }
        let enough = clock::now().after(self.spin);
        let end = self.due().into_iter().chain(until).fold(enough, Time::min);
        while !self.network.has_come() && !is_wanted() && clock::now() < end {
            self.network.wait(Some(Duration::ZERO));
        }
    }
}

/// After this long without looking, look before writing. A look costs a fraction of a microsecond.
const GLANCE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::connect;
    use super::*;
    use crate::{
        config::{Builder, RetryPolicy},
        redlock::wire::kind::Kind,
        redlock::{request::Spec, rules::keep_alive::Care},
        testing::{Server, Servers},
        types::{fencing::Fencing, ttl::Ttl},
    };

    const TTL: Duration = Duration::from_secs(60);

    fn driver(urls: impl IntoIterator<Item: AsRef<str>>) -> Driver {
        let config = Builder::new().nodes(urls).parse().unwrap();
        connect::driver(&config, clock::now()).unwrap().0
    }

    fn ttl(ttl: Duration) -> Ttl {
        Builder::new().node("redis://a").parse().unwrap().parse_ttl(ttl).unwrap()
    }

    /// Begins an attempt, as the thread of a `Locker` does.
    fn acquire(driver: &mut Driver) {
        let spec = Spec {
            kind: Kind::Exclusive,
            most: 0,
            resource: b"r",
            token: None,
            ttl: ttl(TTL),
            deadline: None,
            rest: Duration::ZERO,
            retry: RetryPolicy::default(),
            min_validity: Duration::ZERO,
            node_timeout: TTL,
            care: Care::Engine { keep_alive: None },
            fencing: Fencing::Off,
        };
        driver.engine().acquire(clock::now(), spec);
    }

    /// From a file that says it once, and blocks whoever reads it again.
    #[test]
    fn a_password_that_is_read_late_is_for_the_next_connect() {
        let server = Server::start().unwrap();
        server.command(&["CONFIG", "SET", "requirepass", "secret"]).unwrap();
        let pipe = server.socket_path().with_file_name("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let builder = Builder::new().node(server.tcp_url()).password_file(&pipe);
        let config = builder.connect_timeout(Duration::from_millis(200)).parse().unwrap();
        let mut driver = connect::driver(&config, clock::now()).unwrap().0;
        while driver.engine().stats().nodes[0].last_error.is_none() {
            driver.turn(None);
        }
        fs::write(&pipe, "secret").unwrap();
        while !driver.network.has_come() {
            driver.glance();
        }
        // Before the next connect begins.
        driver.take_in_all();
        let now = clock::now();
        driver.await_quorum(now, now.after(TTL)).unwrap();
    }

    /// Until the system has closed its sockets too, which may be a little later.
    fn kill(server: &mut Server) {
        server.kill().unwrap();
        let path = server.socket_path().display().to_string();
        while fs::read_to_string("/proc/net/unix").unwrap().contains(&path) {
            std::thread::yield_now();
        }
    }

    fn next_event(driver: &mut Driver) -> Event {
        loop {
            match driver.engine().poll_event() {
                Some(event) => return event,
                None => driver.turn(None),
            }
        }
    }

    #[test]
    fn a_connect_that_fails_at_once_is_told_before_anybody_sleeps() {
        let mut driver = driver(["unix:/no/such/socket"]);
        // Once, and from then on there is a pause before the next try.
        while driver.engine().stats().nodes[0].last_error.is_none() {
            driver.turn(None);
        }
        acquire(&mut driver);
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::NotAcquired { .. }), "{event:?}");
        assert_eq!(driver.counts().sleeps, 0);
    }

    #[test]
    fn a_write_that_fails_at_once_is_told_before_anybody_sleeps() {
        let mut servers = Servers::start(1).unwrap();
        let link = std::env::temp_dir().join(format!("quorlock-driver-{}", std::process::id()));
        let mut driver = driver([format!("unix:{}", link.display())]);
        // A node that was out of reach is not connected to again at once.
        while driver.engine().stats().nodes[0].last_error.is_none() {
            driver.turn(None);
        }
        symlink(servers[0].socket_path(), &link).unwrap();
        let now = clock::now();
        driver.await_quorum(now, now.after(TTL)).unwrap();
        fs::remove_file(link).unwrap();
        kill(&mut servers[0]);
        acquire(&mut driver);
        let before = driver.counts().sleeps;
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::NotAcquired { .. }), "{event:?}");
        assert_eq!(driver.counts().sleeps, before);
    }

    /// Two extensions, of which the first one fails as it is written, and the next one shortens the lock.
    #[test]
    fn an_earlier_end_is_told_before_it_is_written() {
        let mut servers = Servers::start(3).unwrap();
        let mut driver = driver(servers.unix_urls());
        let now = clock::now();
        driver.await_quorum(now, now.after(TTL)).unwrap();
        while !driver.engine().stats().nodes.iter().all(|node| node.ready) {
            driver.turn(None);
        }
        acquire(&mut driver);
        let Event::Acquired { grant, .. } = next_event(&mut driver) else { panic!() };
        while driver.engine().is_awaiting() {
            driver.turn(None);
        }
        servers[..2].iter_mut().for_each(kill);
        for ttl in [ttl(TTL), ttl(TTL / 2)] {
            driver.engine().extend(clock::now(), grant.lease, ttl, TTL).unwrap();
        }
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::Extended { result: Err(_), .. }), "{event:?}");
        let event = next_event(&mut driver);
        assert!(matches!(event, Event::Shortened { .. }), "{event:?}");
        assert!(driver.engine().is_sending(), "not a byte of it is written");
    }
}
