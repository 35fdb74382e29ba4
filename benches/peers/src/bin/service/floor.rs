//! The floor: each request has one bare tokio socket per node to itself, and waits for a quorum.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::Mutex,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
};

use crate::Result;

/// The number of concurrent requests that find their sockets already connected.
const POOL_SIZE_MIN: usize = 64;

pub struct Floor {
    urls: Vec<String>,
    pool: Mutex<Vec<Sockets>>,
}

impl Floor {
    pub async fn connect(urls: &[String]) -> Result<Self> {
        let floor = Self { urls: urls.to_vec(), pool: Mutex::default() };
        for _ in 0..POOL_SIZE_MIN {
            floor.put(Sockets::connect(urls).await?);
        }
        Ok(floor)
    }

    pub async fn take(&self) -> Result<Sockets> {
        let pooled = self.pool.lock().expect("no request panics").pop();
        match pooled {
            Some(sockets) => Ok(sockets),
            None => Sockets::connect(&self.urls).await,
        }
    }

    pub fn put(&self, sockets: Sockets) {
        self.pool.lock().expect("no request panics").push(sockets);
    }
}

pub struct Sockets {
    nodes: Vec<Node>,
    quorum: usize,
}

impl Sockets {
    async fn connect(urls: &[String]) -> Result<Self> {
        let mut nodes = Vec::new();
        for url in urls {
            let stream = TcpStream::connect(url.trim_start_matches("redis://")).await?;
            stream.set_nodelay(true)?;
            nodes.push(Node { stream, expected: VecDeque::new() });
        }
        Ok(Self { nodes, quorum: urls.len() / 2 + 1 })
    }

    /// Sends `command`, and waits until a quorum has sent `reply`. Late replies are consumed by the
    /// next round. A socket is closed once it is full, as that of a stopped node eventually is.
    pub async fn round(&mut self, command: &[u8], reply: &[u8]) -> Result<()> {
        self.nodes.retain_mut(|node| {
            node.expected.extend(reply);
            node.stream.try_write(command).is_ok_and(|len| len == command.len())
        });
        if self.nodes.len() < self.quorum {
            return Err("too few sockets accepted the command".into());
        }
        poll_fn(|context| {
            let mut replies = 0;
            for node in &mut self.nodes {
                replies += usize::from(node.receive(context)?);
                if replies == self.quorum {
                    return Poll::Ready(Ok(()));
                }
            }
            Poll::Pending
        })
        .await
    }
}

struct Node {
    stream: TcpStream,
    /// The reply bytes that have not arrived yet.
    expected: VecDeque<u8>,
}

impl Node {
    /// Reads the available bytes, and returns `true` if no reply is outstanding.
    fn receive(&mut self, context: &mut Context<'_>) -> Result<bool> {
        while !self.expected.is_empty() {
            let mut bytes = [0; 256];
            let mut buffer = ReadBuf::new(&mut bytes);
            if Pin::new(&mut self.stream).poll_read(context, &mut buffer)?.is_pending() {
                return Ok(false);
            }
            let read = buffer.filled();
            if read.is_empty() || read.iter().any(|byte| self.expected.pop_front() != Some(*byte)) {
                return Err(format!("unexpected reply '{}'", read.escape_ascii()).into());
            }
        }
        Ok(true)
    }
}
