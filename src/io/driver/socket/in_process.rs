//! Connections to in-process test nodes, which reply before the write returns and need no system
//! call for it.
//!
//! Such a node is registered under a Unix socket path at which no real socket exists. Each
//! connection also has a real socket pair, which wakes the event loop for push messages.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mio::{Interest, Registry, Token, event::Source};

use crate::io::driver::system;

/// A callback that accepts a connection to an in-process node. It receives the buffer for replies
/// and returns the handler for the client's bytes.
pub(crate) type Connect = Box<dyn FnMut(Arc<ReplyBuffer>) -> InputHandler + Send>;

/// A callback that receives the bytes a client writes to an in-process node.
pub(crate) type InputHandler = Box<dyn FnMut(&[u8]) + Send>;

/// Registers an in-process node under `path`.
pub(crate) fn register(path: PathBuf, connect: Connect) {
    lock(&NODES).insert(path, connect);
}

/// Unregisters the in-process node under `path`. Existing connections stay open.
pub(crate) fn remove(path: &Path) {
    lock(&NODES).remove(path);
}

static NODES: Mutex<BTreeMap<PathBuf, Connect>> = Mutex::new(BTreeMap::new());

/// The bytes that an in-process node has sent on one connection and the client has not read yet.
#[derive(Debug)]
pub(crate) struct ReplyBuffer {
    bytes: Mutex<Vec<u8>>,
    wakeup: system::UnixStream,
}

impl ReplyBuffer {
    /// Appends the reply to a command that the client is currently writing. No wakeup is needed,
    /// because the client checks this buffer after each write.
    pub(crate) fn add(&self, bytes: &[u8]) {
        lock(&self.bytes).extend_from_slice(bytes);
    }

    /// Appends a push message and wakes the client's event loop.
    pub(crate) fn add_push(&self, bytes: &[u8]) {
        self.add(bytes);
        // This fails only if wakeups are already pending or the client has disconnected.
        let _ = (&self.wakeup).write(&[0]);
    }

    fn read(&self, buf: &mut [u8]) -> usize {
        let mut bytes = lock(&self.bytes);
        let len = bytes.len().min(buf.len());
        buf[..len].copy_from_slice(&bytes[..len]);
        bytes.drain(..len);
        len
    }
}

/// A Unix stream that connects to the in-process test node registered under its path. If no node is
/// registered there, it connects to the real socket at that path.
pub(super) struct UnixStream {
    pub(super) stream: system::UnixStream,
    in_process: Option<(Arc<ReplyBuffer>, InputHandler)>,
}

pub(super) fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    let mut nodes = lock(&NODES);
    let Some(connect) = nodes.get_mut(path) else {
        return Ok(UnixStream { stream: system::connect_unix(path)?, in_process: None });
    };
    let (stream, wakeup) = system::socket_pair()?;
    let replies = Arc::new(ReplyBuffer { bytes: Mutex::default(), wakeup });
    let handler = connect(replies.clone());
    Ok(UnixStream { stream, in_process: Some((replies, handler)) })
}

impl UnixStream {
    /// Returns `true` if an in-process node has sent bytes that have not been read.
    pub(super) fn has_replies(&self) -> bool {
        self.in_process.as_ref().is_some_and(|(replies, _)| !lock(&replies.bytes).is_empty())
    }

    pub(super) fn take_error(&self) -> io::Result<Option<io::Error>> {
        self.stream.take_error()
    }

    pub(super) fn peer_addr(&self) -> io::Result<impl Sized> {
        self.stream.peer_addr()
    }
}

impl Read for UnixStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let Some((replies, _)) = &self.in_process else {
            return self.stream.read(buf);
        };
        loop {
            let len = replies.read(buf);
            if len > 0 {
                return Ok(len);
            }
            // Discard wakeup bytes, then check the buffer again. A later push writes a new wakeup
            // byte.
            if self.stream.read(buf)? == 0 {
                return Ok(0);
            }
        }
    }
}

impl Write for UnixStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some((_, handler)) = &mut self.in_process else {
            return self.stream.write(bytes);
        };
        handler(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl Source for UnixStream {
    fn register(&mut self, to: &Registry, token: Token, interests: Interest) -> io::Result<()> {
        self.stream.register(to, token, interests)
    }

    fn reregister(&mut self, to: &Registry, token: Token, interests: Interest) -> io::Result<()> {
        self.stream.reregister(to, token, interests)
    }

    fn deregister(&mut self, from: &Registry) -> io::Result<()> {
        self.stream.deregister(from)
    }
}

impl fmt::Debug for UnixStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stream.fmt(f)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
