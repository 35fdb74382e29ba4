//! The states of a lock, and the nodes that bring them about.

use std::{
    io::{BufRead, BufReader, Write},
    os::unix::net::UnixStream,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use quorlock::{
    Builder, RestartGuard,
    testing::{Cluster, Outcome},
};

/// The lifetime of a lock that is meant to expire. A few round trips must fit on a busy machine.
pub const LIFETIME: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    Held,
    Deleted,
    /// The keys were deleted, and another client has locked them exclusively.
    Replaced,
    Expired,
    /// The nodes reject every command with a key. Dead nodes would cost each operation the node
    /// timeout, which has to be long.
    NoQuorum,
    Simulated(Outcome),
}

impl State {
    pub const ALL: [Self; 10] = [
        Self::Held,
        Self::Deleted,
        Self::Replaced,
        Self::Expired,
        Self::NoQuorum,
        Self::Simulated(Outcome::Contended),
        Self::Simulated(Outcome::Exclusive),
        Self::Simulated(Outcome::Granted),
        Self::Simulated(Outcome::LostAfter(LIFETIME)),
        Self::Simulated(Outcome::NoQuorum),
    ];

    /// Returns `true` if a lock reaches this state at the end of its [`LIFETIME`].
    pub fn expires(self) -> bool {
        matches!(self, Self::Expired | Self::Simulated(Outcome::LostAfter(_)))
    }

    /// Returns `true` if the keys of a valid guard can disappear or be overwritten in this state.
    pub fn loses_keys(self) -> bool {
        use Outcome::{Granted, LostAfter};
        matches!(self, Self::Deleted | Self::Replaced | Self::Simulated(Granted | LostAfter(_)))
    }

    /// Returns the settings with which a lock can reach this state.
    pub fn builder(self) -> Builder {
        if self == Self::Expired { Builder::new().without_keep_alive() } else { Builder::new() }
    }

    pub fn name(self) -> String {
        match self {
            Self::Simulated(outcome) => format!("Outcome{}", super::operations::variant(&outcome)),
            _ => format!("{self:?}"),
        }
    }
}

pub enum Nodes {
    /// Servers that all scenes share, each as its own ACL user.
    Real {
        sockets: Vec<String>,
        user: String,
    },
    Simulated(Cluster),
}

impl Nodes {
    /// Returns nodes that grant locks now, and can enter `state` later.
    pub fn new(sockets: &[String], state: State) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        if let State::Simulated(outcome) = state {
            let cluster = Cluster::new(sockets.len());
            if state.expires() {
                cluster.set(outcome);
            }
            return Self::Simulated(cluster);
        }
        let user = NEXT.fetch_add(1, Ordering::Relaxed).to_string();
        execute(sockets, &format!("ACL SETUSER {user} on nopass ~* &* +@all"), "+OK");
        Self::Real { sockets: sockets.to_vec(), user }
    }

    /// Adds these nodes to `builder`.
    pub fn configure(&self, builder: Builder) -> Builder {
        match self {
            Self::Real { sockets, user } => {
                let urls = sockets.iter().map(|socket| format!("unix:{socket}"));
                let builder = builder.restart_guard(RestartGuard::AfterChange);
                builder.nodes(urls).user(&**user).password("unchecked")
            }
            Self::Simulated(cluster) => builder.nodes(cluster.urls()),
        }
    }

    /// Changes all nodes alike, so that no result depends on which of them replies first.
    pub fn enter(&self, state: State, keys: &[&str]) {
        match (self, state) {
            (Self::Real { sockets, .. }, State::Deleted | State::Replaced) => {
                execute(sockets, &format!("DEL {}", keys.join(" ")), &format!(":{}", keys.len()));
            }
            (Self::Real { sockets, user }, State::NoQuorum) => {
                execute(sockets, &format!("ACL SETUSER {user} resetkeys"), "+OK");
            }
            (Self::Simulated(cluster), State::Simulated(outcome)) => cluster.set(outcome),
            _ => {}
        }
    }
}

/// Sends an inline command to each server, and checks the reply.
fn execute(sockets: &[String], command: &str, expected: &str) {
    for socket in sockets {
        let mut stream = UnixStream::connect(socket).unwrap();
        stream.write_all(format!("{command}\r\n").as_bytes()).unwrap();
        let reply = BufReader::new(stream).lines().next().unwrap().unwrap();
        assert_eq!(reply, expected, "{command}");
    }
}
