//! The clock, sockets and files on Windows. `unix.rs` describes each item.

use std::{
    io,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::{Duration, Instant},
};

use mio::net::TcpStream;
use rustix::net::SendFlags;

use crate::{redlock::connection::Closing, types::Time};

/// mio has no Unix sockets here, so only an in-process test node has such a stream.
pub(crate) type UnixStream = TcpStream;

pub(crate) type BlockingUnixStream = std::net::TcpStream;

pub(crate) const SEND_FLAGS: SendFlags = SendFlags::empty();

/// Reads the performance counter, which includes standby and hibernation.
pub(crate) fn now() -> Time {
    static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);
    // Time zero stands for the past, so the clock starts a day later.
    Time::default().after(Duration::from_secs(86_400) + FIRST_READING.elapsed())
}

pub(crate) fn connect_unix(_: &Path) -> io::Result<UnixStream> {
    let text = "Unix sockets are not supported on Windows; use redis://HOST:PORT";
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}

pub(crate) fn listener_path(_: &UnixStream) -> Option<PathBuf> {
    None
}

/// Returns the two ends of a loopback connection.
#[cfg(feature = "testing")]
pub(crate) fn socket_pair() -> io::Result<(UnixStream, UnixStream)> {
    let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0))?;
    let near = std::net::TcpStream::connect(listener.local_addr()?)?;
    let far = loop {
        // Another program may have connected first.
        let (stream, peer) = listener.accept()?;
        if peer == near.local_addr()? {
            break stream;
        }
    };
    for stream in [&near, &far] {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
    }
    Ok((TcpStream::from_std(near), TcpStream::from_std(far)))
}

pub(crate) fn limit_retransmissions(_: &TcpStream, _: Closing) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn is_pipe(path: &Path) -> bool {
    path.starts_with(r"\\.\pipe")
}

#[cfg(feature = "tls")]
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct FileStamp {
    size: u64,
    created: u64,
    written: u64,
}

#[cfg(feature = "tls")]
impl FileStamp {
    pub(crate) fn new(file: &std::fs::Metadata) -> Self {
        use std::os::windows::fs::MetadataExt;
        Self { size: file.len(), created: file.creation_time(), written: file.last_write_time() }
    }
}
