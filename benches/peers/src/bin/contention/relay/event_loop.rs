//! The relay's thread, which accepts connections and forwards each chunk when it is due.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, ErrorKind},
    os::fd::{AsRawFd, OwnedFd},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use mio::{
    Events, Interest, Poll, Token, Waker,
    net::{TcpListener, TcpStream},
    unix::SourceFd,
};
use quorlock::testing::random::Random;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::{Route, Statistics, commands::CommandCounter, socket::Socket};

const STOP: Token = Token(usize::MAX);
const TIMER: Token = Token(usize::MAX - 1);

pub struct EventLoop {
    poll: Poll,
    timer: OwnedFd,
    /// The time at which the timer was last set to expire.
    timer_due: Option<Instant>,
    routes: Vec<Route>,
    /// The listener of each route. Its index is its token.
    listeners: Vec<TcpListener>,
    /// The sockets by token. The tokens of a connection's two sockets differ in the lowest bit.
    sockets: HashMap<usize, Socket>,
    next_token: usize,
    /// Chunks with their destination tokens, by due time and sequence number. An empty chunk closes
    /// the connection.
    in_flight: BTreeMap<(Instant, u64), (usize, Vec<u8>)>,
    sequence: u64,
    random: Random,
    statistics: Arc<Statistics>,
}

impl EventLoop {
    /// Returns the loop and the waker that stops it.
    pub fn new(
        routes: Vec<Route>,
        mut listeners: Vec<TcpListener>,
        statistics: Arc<Statistics>,
    ) -> io::Result<(Self, Waker)> {
        let poll = Poll::new()?;
        let stop = Waker::new(poll.registry(), STOP)?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        poll.registry().register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        for (route, listener) in listeners.iter_mut().enumerate() {
            poll.registry().register(listener, Token(route), Interest::READABLE)?;
        }
        let event_loop = Self {
            poll,
            timer,
            timer_due: None,
            next_token: listeners.len().next_multiple_of(2),
            routes,
            listeners,
            sockets: HashMap::new(),
            in_flight: BTreeMap::new(),
            sequence: 0,
            random: Random(0),
            statistics,
        };
        Ok((event_loop, stop))
    }

    pub fn run(&mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(256);
        let mut buffer = vec![0; 64 * 1024];
        loop {
            match self.poll.poll(&mut events, None) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            for event in &events {
                match event.token() {
                    STOP => return Ok(()),
                    TIMER => {}
                    Token(route) if route < self.listeners.len() => self.accept(route)?,
                    Token(token) => self.receive(token, &mut buffer),
                }
            }
            self.forward_due_chunks();
            self.set_timer()?;
        }
    }

    fn accept(&mut self, route: usize) -> io::Result<()> {
        loop {
            let client = match self.listeners[route].accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                result => result?.0,
            };
            let server = TcpStream::connect(self.routes[route].server)?;
            let counter = self.routes[route].is_redis.then(CommandCounter::default);
            for (mut stream, counter) in [(client, counter), (server, None)] {
                stream.set_nodelay(true)?;
                let interest = Interest::READABLE | Interest::WRITABLE;
                self.poll.registry().register(&mut stream, Token(self.next_token), interest)?;
                self.sockets.insert(self.next_token, Socket::new(stream, route, counter));
                self.next_token += 1;
            }
        }
    }

    /// Handles an event of a socket: retries its pending write and schedules its incoming chunks.
    fn receive(&mut self, token: usize, buffer: &mut [u8]) {
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        socket.flush();
        while let Some(chunk) = socket.read(buffer) {
            if let Some(counter) = &mut socket.counter {
                self.statistics.commands[socket.route].fetch_add(counter.count(&chunk), Relaxed);
            }
            let jitter = self.random.between(900, 1100) as f64 / 1e3;
            let delay = (self.routes[socket.route].round_trip / 2).mul_f64(jitter);
            socket.last_due = socket.last_due.max(Instant::now() + delay);
            self.sequence += 1;
            self.in_flight.insert((socket.last_due, self.sequence), (token ^ 1, chunk));
        }
    }

    fn forward_due_chunks(&mut self) {
        while let Some(entry) = self.in_flight.first_entry()
            && let Some(lateness) = Instant::now().checked_duration_since(entry.key().0)
        {
            let (token, chunk) = entry.remove();
            if chunk.is_empty() {
                self.sockets.remove(&token);
                self.sockets.remove(&(token ^ 1));
            } else if let Some(socket) = self.sockets.get_mut(&token) {
                socket.write(&chunk);
                self.statistics.lateness.lock().expect("a reader panicked").add(lateness);
            }
        }
    }

    /// Sets the timer to the next due time. Setting a `timerfd` clears its earlier expirations, so
    /// the loop never reads it.
    fn set_timer(&mut self) -> io::Result<()> {
        let Some((&(due, _), _)) = self.in_flight.first_key_value() else { return Ok(()) };
        if self.timer_due.replace(due) != Some(due) {
            // A time of zero would disarm the timer.
            let time = due.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            let it_value = Timespec::try_from(time).map_err(io::Error::other)?;
            let setting = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &setting)?;
        }
        Ok(())
    }
}
