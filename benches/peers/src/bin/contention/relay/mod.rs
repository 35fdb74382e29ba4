//! A TCP relay that delays data in both directions and counts Redis commands.
//!
//! One thread serves all connections. It sleeps on a `timerfd`, because the timeout of `epoll_wait`
//! has a resolution of one millisecond.

mod commands;
mod event_loop;
mod socket;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use mio::{Waker, net::TcpListener};

use self::event_loop::EventLoop;
use crate::support::samples::Samples;

/// A path to a server. Each direction takes half of the round trip, ±10 %.
pub struct Route {
    pub server: SocketAddr,
    pub round_trip: Duration,
    /// Whether clients send Redis commands, which the relay then counts.
    pub is_redis: bool,
}

/// A handle that stops the relay when it is dropped.
pub struct Relay {
    addresses: Vec<SocketAddr>,
    statistics: Arc<Statistics>,
    stop: Waker,
    thread: Option<JoinHandle<()>>,
}

struct Statistics {
    /// The number of commands on each route.
    commands: Vec<AtomicU64>,
    lateness: Mutex<Samples>,
}

impl Relay {
    pub fn start(routes: Vec<Route>) -> io::Result<Self> {
        let listen = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0).into());
        let listeners: Vec<_> = routes.iter().map(listen).collect::<io::Result<_>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<io::Result<_>>()?;
        let commands = routes.iter().map(|_| AtomicU64::new(0)).collect();
        let statistics = Arc::new(Statistics { commands, lateness: Mutex::default() });
        let (mut event_loop, stop) = EventLoop::new(routes, listeners, statistics.clone())?;
        let thread = thread::spawn(move || {
            // Without the relay, the clients would block until their timeouts.
            if let Err(error) = event_loop.run() {
                eprintln!("the relay failed: {error}");
                std::process::exit(1);
            }
        });
        Ok(Self { addresses, statistics, stop, thread: Some(thread) })
    }

    /// Returns the listening address of each route.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the number of commands that clients have sent on `route`.
    pub fn commands(&self, route: usize) -> u64 {
        self.statistics.commands[route].load(Relaxed)
    }

    /// Returns how late the relay forwarded each chunk since the previous call.
    pub fn take_lateness(&self) -> Samples {
        std::mem::take(&mut self.statistics.lateness.lock().expect("the relay panicked"))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let (Ok(()), Some(thread)) = (self.stop.wake(), self.thread.take()) {
            let _ = thread.join();
        }
    }
}
