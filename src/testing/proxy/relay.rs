//! The proxy's threads, which accept connections and forward their bytes according to each
//! connection's plan. In this module, direction 0 is towards the server and 1 is towards the
//! client.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

#[cfg(feature = "internals")]
use super::{super::random::Random, plan::Chaos};
use super::{
    Connection, Shared, lock,
    plan::{Accept, Cut, Flow},
};

impl Shared {
    pub(super) fn listen(&self, listener: TcpListener) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        *lock(&self.listener) = Some(listener);
        Ok(())
    }

    pub(super) fn accept(self: Arc<Self>) {
        while !self.stop.load(Ordering::SeqCst) {
            let accepted = lock(&self.listener).as_ref().map(TcpListener::accept);
            match accepted {
                Some(Ok((client, _))) => self.connect(client),
                _ => thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    fn connect(self: &Arc<Self>, client: TcpStream) {
        // Choose the plan and register the connection under one lock. A caller that sets a new plan
        // and then visits all connections thus cannot miss one with the old plan.
        let mut connections = lock(&self.connections);
        let plan = lock(&self.script)(connections.len());
        let accept = plan.accept;
        let connection = Arc::new(Connection { plan: Mutex::new(plan), ..Connection::default() });
        connections.push(connection.clone());
        drop(connections);
        match accept {
            Accept::Reset => {
                connection.dead.store(true, Ordering::SeqCst);
                return reset(&client);
            }
            Accept::Silent => {
                let shared = self.clone();
                let hold = move || {
                    while shared.is_active(&connection) {
                        thread::sleep(TICK);
                    }
                    drop(client);
                };
                return lock(&self.threads).push(thread::spawn(hold));
            }
            Accept::Connect => {}
        }
        if self.start_relay(&connection, client).is_err() {
            connection.dead.store(true, Ordering::SeqCst);
        }
    }

    /// Connects to the server and starts forwarding in both directions.
    fn start_relay(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        client: TcpStream,
    ) -> io::Result<()> {
        let server = TcpStream::connect(self.upstream)?;
        for stream in [&client, &server] {
            stream.set_nonblocking(false)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(TICK))?;
        }
        let relay =
            |direction| Relay { shared: self.clone(), connection: connection.clone(), direction };
        relay(0).spawn(client.try_clone()?, server.try_clone()?);
        relay(1).spawn(server, client);
        Ok(())
    }

    fn is_active(&self, connection: &Connection) -> bool {
        !self.stop.load(Ordering::SeqCst) && !connection.dead.load(Ordering::SeqCst)
    }
}

/// A forwarder for one direction of a proxied connection. Its reader thread and its writer thread
/// each have a clone.
#[derive(Clone)]
struct Relay {
    shared: Arc<Shared>,
    connection: Arc<Connection>,
    direction: usize,
}

impl Relay {
    /// Spawns the reader and writer threads.
    fn spawn(self, from: TcpStream, to: TcpStream) {
        let (chunks, due) = channel();
        let reader = self.clone();
        let writer = self.clone();
        let reader = thread::spawn(move || reader.read(from, &chunks));
        let writer = thread::spawn(move || writer.write(to, &due));
        lock(&self.shared.threads).extend([reader, writer]);
    }

    fn is_active(&self) -> bool {
        self.shared.is_active(&self.connection)
    }

    /// Returns the faults that currently apply to this direction.
    fn flow(&self) -> Flow {
        lock(&self.connection.plan).flow_mut(self.direction).clone()
    }

    /// Reads chunks of bytes from `from`, and queues each one for the writer thread with the time
    /// at which it should be forwarded.
    fn read(&self, mut from: TcpStream, chunks: &Sender<Chunk>) {
        let mut buffer = [0; 4096];
        #[cfg(feature = "internals")]
        let mut random = self.flow().chaos.map(|chaos| Random(chaos.seed ^ u64::MAX));
        while self.is_active() {
            let len = match from.read(&mut buffer) {
                Ok(0) => return,
                Ok(len) => len,
                Err(error) if is_retryable(&error) => continue,
                Err(_) => return,
            };
            self.connection.chunks.fetch_add(1, Ordering::SeqCst);
            let flow = self.flow();
            let bytes = buffer[..len].into();
            #[cfg(feature = "internals")]
            let bytes = if self.direction == 1 { self.rewrite(bytes) } else { bytes };
            let delay = flow.delay;
            let chunk = Chunk { bytes, due: Instant::now() + delay, delay, cut: None };
            #[cfg(feature = "internals")]
            let chunk = match flow.chaos {
                Some(chaos) => chaos.disturb(chunk, random.get_or_insert(Random(chaos.seed))),
                None => chunk,
            };
            if chunks.send(chunk).is_err() {
                return;
            }
        }
    }

    /// Applies the proxy's [rewrites](super::Proxy::rewrite) to `bytes`.
    #[cfg(feature = "internals")]
    fn rewrite(&self, bytes: Box<[u8]>) -> Box<[u8]> {
        let mut bytes = bytes.into_vec();
        for (text, replacement) in lock(&self.shared.rewrites).iter() {
            while let Some(at) = bytes.windows(text.len()).position(|it| it == text.as_bytes()) {
                bytes.splice(at..at + text.len(), replacement.bytes());
            }
        }
        bytes.into()
    }

    /// Writes the queued chunks to `to` when they are due.
    fn write(&self, mut to: TcpStream, chunks: &Receiver<Chunk>) {
        let mut offset = 0;
        while self.is_active() {
            let chunk = match chunks.recv_timeout(TICK) {
                Ok(chunk) => chunk,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            // Wait until the chunk is due, unless the connection closes or the delay is reduced.
            while self.is_active() && Instant::now() < chunk.due && self.flow().delay >= chunk.delay
            {
                thread::sleep(chunk.due.saturating_duration_since(Instant::now()).min(TICK));
            }
            if self.forward(&mut to, &mut offset, &chunk).is_err() {
                break;
            }
        }
        // When one direction ends, close both, as most middleboxes do.
        self.connection.dead.store(true, Ordering::SeqCst);
    }

    /// Writes a chunk to `to`. At the byte offsets that the connection's fault plan sets, this
    /// pauses, closes the connection or inserts extra bytes. `offset` counts the bytes handled so
    /// far in this direction.
    fn forward(&self, to: &mut TcpStream, offset: &mut usize, chunk: &Chunk) -> io::Result<()> {
        let mut rest = &chunk.bytes[..];
        if let Some((keep, _)) = chunk.cut {
            rest = &rest[..keep];
        }
        let mut flow = self.flow();
        loop {
            if !self.is_active() {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            match &flow {
                Flow { cut_after: Some((at, cut)), .. } if *offset >= *at => {
                    return close(to, *cut);
                }
                Flow { stall_after: Some(at), .. } if *offset >= *at => {
                    thread::sleep(Duration::from_millis(1));
                    flow = self.flow();
                    continue;
                }
                Flow { inject: Some((at, bytes)), .. } if *offset == *at => {
                    to.write_all(bytes)?;
                    lock(&self.connection.plan).flow_mut(self.direction).inject = None;
                    flow.inject = None;
                    continue;
                }
                _ if rest.is_empty() => break,
                _ => {}
            }
            let (piece, tail) = rest.split_at(flow.next_stop(*offset, rest.len()));
            if !flow.swallow {
                // Log before writing, so that a test that has received the bytes finds them in the
                // log.
                lock(&self.connection.log[self.direction]).extend_from_slice(piece);
                let written = to.write_all(piece);
                // Like a slow network, the proxy delivers what a client sent before it closed. The
                // other direction then ends the connection.
                if self.direction == 0 {
                    written?;
                }
            }
            *offset += piece.len();
            rest = tail;
            thread::sleep(flow.trickle.unwrap_or_default());
            // Do not reload the plan at the end of a chunk. A test that has just received the chunk
            // may already have set a plan that is meant for the next one.
            if !rest.is_empty() {
                flow = self.flow();
            }
        }
        match chunk.cut {
            Some((_, cut)) => close(to, cut),
            None => Ok(()),
        }
    }
}

/// The bytes from one read, waiting to be forwarded.
struct Chunk {
    bytes: Box<[u8]>,
    due: Instant,
    /// The latency that the proxy was set to add when this chunk was read. If a test later lowers
    /// the latency below this, the chunk is forwarded without waiting until `due`.
    delay: Duration,
    /// The number of bytes after which to close the connection, and how to close it.
    cut: Option<(usize, Cut)>,
}

#[cfg(feature = "internals")]
impl Chaos {
    /// Delays `chunk` by a random time. With the configured probabilities, also adds a longer
    /// stall, or marks the chunk so that the connection closes partway through it.
    fn disturb(&self, mut chunk: Chunk, random: &mut Random) -> Chunk {
        chunk.due += self.delay_max.mul_f64(f64::from(random.below(1000) as u32) / 1000.0);
        if random.below(1000) < self.stall.0 {
            chunk.due += self.stall.1;
        }
        if random.below(1000) < self.cut {
            let keep = random.below(chunk.bytes.len() as u64) as usize;
            chunk.cut = Some((keep, if random.below(2) == 0 { Cut::Fin } else { Cut::Rst }));
        }
        chunk
    }
}

/// Closes a connection with a FIN or a reset. Always returns an error, which stops the writer.
fn close(stream: &TcpStream, cut: Cut) -> io::Result<()> {
    match cut {
        Cut::Fin => stream.shutdown(std::net::Shutdown::Write)?,
        Cut::Rst => reset(stream),
    }
    Err(ErrorKind::ConnectionAborted.into())
}

/// Makes the socket send a reset instead of a FIN when its last handle is dropped.
fn reset(stream: &TcpStream) {
    // This fails only if the descriptor is not a socket.
    let _ = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

/// The interval at which blocked threads check whether they should stop.
const TICK: Duration = Duration::from_millis(10);
