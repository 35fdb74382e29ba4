//! The async counterpart of `baseline.rs`: the same commands over tokio sockets.

use std::{
    error::Error,
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
};

use super::{
    baseline::{Baseline, DELETED, GRANTED},
    rounds::Task,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub struct TaskBaseline {
    nodes: Vec<Node>,
    acquire: Vec<u8>,
    release: Vec<u8>,
}

struct Node {
    stream: TcpStream,
    /// The number of reply bytes that have not arrived yet.
    outstanding_bytes: usize,
    /// Whether the reply to the latest command is still outstanding.
    awaits_reply: bool,
}

impl TaskBaseline {
    pub async fn connect(urls: &[String], resource: &str) -> Result<Self> {
        let mut nodes = Vec::new();
        for url in urls {
            let stream = TcpStream::connect(url.trim_start_matches("redis://")).await?;
            stream.set_nodelay(true)?;
            stream.writable().await?;
            nodes.push(Node { stream, outstanding_bytes: 0, awaits_reply: false });
        }
        let [acquire, release] = Baseline::commands(resource);
        Ok(Self { nodes, acquire, release })
    }

    /// Reads until a majority has replied `wanted`. Late replies are consumed by the next call.
    async fn majority(&mut self, wanted: &[u8]) -> Result<()> {
        let mut missing = self.nodes.len() / 2 + 1;
        poll_fn(|context| {
            for node in &mut self.nodes {
                while let Poll::Ready(answered) = node.receive(wanted, context) {
                    missing -= usize::from(answered?);
                    if missing == 0 {
                        return Poll::Ready(Ok(()));
                    }
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl Task for TaskBaseline {
    /// Sends the acquire and waits until a majority has granted it.
    async fn acquire(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.send(&self.acquire, GRANTED)?;
        }
        self.majority(GRANTED).await
    }

    /// Sends the release and waits until a majority has deleted the key.
    async fn release(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.send(&self.release, DELETED)?;
        }
        self.majority(DELETED).await
    }
}

impl Node {
    fn send(&mut self, bytes: &[u8], reply: &[u8]) -> io::Result<()> {
        let written = self.stream.try_write(bytes)?;
        assert_eq!(written, bytes.len(), "the system takes a small command whole");
        self.outstanding_bytes += reply.len();
        self.awaits_reply = true;
        Ok(())
    }

    /// Reads the available bytes, and returns `true` if they complete the reply to the latest
    /// command. Panics if that reply is not `wanted`.
    fn receive(&mut self, wanted: &[u8], context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.outstanding_bytes == 0 {
            return Poll::Pending;
        }
        let mut buffer = [0; 4096];
        let mut buffer = ReadBuf::new(&mut buffer);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
        let read = buffer.filled();
        assert!(
            !read.is_empty() && read.len() <= self.outstanding_bytes,
            "a reply that nothing was asked for"
        );
        self.outstanding_bytes -= read.len();
        let answered = self.awaits_reply && self.outstanding_bytes == 0;
        if answered {
            self.awaits_reply = false;
            assert!(read.ends_with(wanted), "not the reply that was wanted");
        }
        Poll::Ready(Ok(answered))
    }
}
