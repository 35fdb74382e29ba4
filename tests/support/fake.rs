//! Fake servers that intercept chosen commands or send fixed bytes.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use quorlock::{
    Token,
    internal::{
        resp::{
            decode::{Decoder, Limits},
            encode::command,
        },
        script::Script,
    },
    testing::Server,
};

use super::{acceptor::Acceptor, model::command::RawCommand};

pub type Command = Vec<Vec<u8>>;

/// The action that a [`Fake`] takes for one command.
pub enum Act {
    Close,
    /// Forward the command to the real server.
    Forward,
    /// Never reply.
    Ignore,
    Reply(Vec<u8>),
    /// Forward the command over a new connection, like a proxy that shares connections among its
    /// clients. The reply is an error while the server is down.
    Share,
}

type Decide = Arc<Mutex<dyn FnMut(&Command) -> Act + Send>>;

pub struct Fake {
    acceptor: Acceptor,
}

impl Fake {
    /// Starts a fake in front of `upstream`, a `redis://127.0.0.1:port` URL. `decide` chooses the
    /// action for each command.
    pub fn start(
        upstream: impl AsRef<str>,
        decide: impl FnMut(&Command) -> Act + Send + 'static,
    ) -> io::Result<Self> {
        let upstream: SocketAddr =
            crate::address_in(upstream.as_ref()).parse().map_err(io::Error::other)?;
        let decide: Decide = Arc::new(Mutex::new(decide));
        let take = move |client, stopped: Arc<AtomicBool>| {
            let decide = decide.clone();
            thread::spawn(move || drop(serve(client, upstream, &decide, &stopped)))
        };
        let acceptor = Acceptor::start(take, |thread| drop(thread.join()))?;
        Ok(Self { acceptor })
    }

    /// Starts a fake that also rejects `DELEX`, `DELIFEQ` and `IFEQ`, so that the client has to use
    /// scripts.
    pub fn with_scripts(
        upstream: impl AsRef<str>,
        mut decide: impl FnMut(&Command) -> Act + Send + 'static,
    ) -> io::Result<Self> {
        Self::start(upstream, move |command| match spares_a_script(command) {
            true => Act::Reply(b"-ERR unknown command\r\n".into()),
            false => decide(command),
        })
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.acceptor.address)
    }

    pub fn port(&self) -> u16 {
        self.acceptor.address.port()
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.acceptor.connections.load(Ordering::SeqCst)
    }
}

/// Starts a fake in front of each server that forces clients to use scripts.
pub fn with_scripts(servers: &[Server]) -> Vec<Fake> {
    let before = |server: &Server| Fake::with_scripts(server.tcp_url(), |_| Act::Forward).unwrap();
    servers.iter().map(before).collect()
}

fn spares_a_script(command: &Command) -> bool {
    matches!(&*command[0], b"DELEX" | b"DELIFEQ") || command.iter().any(|word| word == b"IFEQ")
}

/// Returns `true` if `command` releases a lock, by script or natively. Handshake probes have no
/// token and do not match.
pub fn is_release(command: &Command) -> bool {
    // A serving release may end with the server's run and its form.
    let is_batch = command.get(1).is_some_and(|word| **word == Script::Batch.digest()[..]);
    let mut last_words = command.iter().rev().take(if is_batch { 3 } else { 1 });
    let has_token = last_words.any(|word| word.len() == Token::NONE.as_str().len());
    has_token && matches!(&*command[0], b"EVALSHA" | b"DELEX" | b"DELIFEQ")
}

/// A peer that is not a Redis server. It sends fixed bytes on each connection and nothing more.
pub struct Speaker {
    acceptor: Acceptor,
}

impl Speaker {
    /// Starts a peer that sends `words` to each client, and then closes its side if `hangs_up` is
    /// set.
    pub fn start(words: &[u8], hangs_up: bool) -> io::Result<Self> {
        let words = words.to_vec();
        let take = move |mut client: TcpStream, _| {
            let _ = client.write_all(&words);
            if hangs_up {
                let _ = client.shutdown(std::net::Shutdown::Write);
            }
            client
        };
        Ok(Self { acceptor: Acceptor::start(take, drop)? })
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.acceptor.address)
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.acceptor.connections.load(Ordering::SeqCst)
    }
}

fn serve(
    mut client: TcpStream,
    upstream: SocketAddr,
    decide: &Decide,
    stop: &AtomicBool,
) -> io::Result<()> {
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(Duration::from_millis(10)))?;
    client.set_nodelay(true)?;
    let mut server = TcpStream::connect(upstream)?;
    server.set_nodelay(true)?;
    let (mut inbox, mut buffer) = (Vec::new(), [0; 4096]);
    while !stop.load(Ordering::SeqCst) {
        match client.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(len) => inbox.extend_from_slice(&buffer[..len]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        }
        let mut rest = inbox.as_slice();
        while let Some(words) = RawCommand::next(&mut rest) {
            let act = (decide.lock().unwrap())(&words.to_vecs());
            match act {
                Act::Close => return Ok(()),
                Act::Ignore => {}
                Act::Reply(bytes) => client.write_all(&bytes)?,
                Act::Share => {
                    let reply =
                        TcpStream::connect(upstream).and_then(|mut it| forward(&mut it, &words));
                    let reply = reply.ok().filter(|reply| !reply.is_empty());
                    client.write_all(reply.as_deref().unwrap_or(b"-ERR the server is down\r\n"))?;
                }
                Act::Forward => client.write_all(&forward(&mut server, &words)?)?,
            }
        }
        inbox = rest.to_vec();
    }
    Ok(())
}

/// Sends one command to the real server and returns its raw reply.
fn forward(server: &mut TcpStream, words: &[&[u8]]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    command(&mut bytes, words);
    server.write_all(&bytes)?;
    let mut decoder = Decoder::new(Limits::default());
    let mut answer = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let len = server.read(&mut buffer)?;
        answer.extend_from_slice(&buffer[..len]);
        decoder.feed(&buffer[..len]).map_err(io::Error::other)?;
        if len == 0 || decoder.decode().map_err(io::Error::other)?.is_some() {
            return Ok(answer);
        }
    }
}
