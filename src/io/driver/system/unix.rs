//! The clock, sockets and files on Unix.

use std::{
    fs, io,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use mio::net::TcpStream;
use rustix::{
    net::SendFlags,
    time::{ClockId, clock_gettime},
};

use crate::{redlock::connection::Closing, types::Time};

pub(crate) type UnixStream = mio::net::UnixStream;

pub(crate) type BlockingUnixStream = std::os::unix::net::UnixStream;

/// Reads the monotonic clock.
#[inline]
pub(crate) fn now() -> Time {
    let now = clock_gettime(CLOCK);
    // The clock starts near zero, so this cannot overflow for centuries.
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    Time::from_nanos(now.tv_sec.unsigned_abs() * 1_000_000_000 + nanos)
}

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;

/// The clock for systems other than Linux and Android. On macOS it keeps counting while the machine
/// is suspended. The other systems offer no better clock.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Connects to a Unix socket without blocking.
pub(crate) fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path)
}

/// Returns the path that the peer of `stream` has bound.
pub(crate) fn listener_path(stream: &UnixStream) -> Option<PathBuf> {
    Some(stream.peer_addr().ok()?.as_pathname()?.into())
}

/// Returns two non-blocking sockets that are connected to each other.
#[cfg(feature = "testing")]
pub(crate) fn socket_pair() -> io::Result<(UnixStream, UnixStream)> {
    UnixStream::pair()
}

/// Makes the kernel drop the connection instead of repeating a retransmission, unless `closing` is
/// graceful.
#[cfg(any(target_os = "android", target_os = "linux"))]
pub(crate) fn limit_retransmissions(stream: &TcpStream, closing: Closing) -> io::Result<()> {
    // Zero selects the default. The kernel checks the limit only once it has had to
    // retransmit, so the shortest value suits a peer at any distance.
    let millis = if closing == Closing::Graceful { 0 } else { 1 };
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, millis)?)
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
pub(crate) fn limit_retransmissions(_: &TcpStream, _: Closing) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The flags that keep a write to a closed connection from raising `SIGPIPE`. On Apple's systems,
/// mio sets a socket option instead.
#[cfg(not(target_vendor = "apple"))]
pub(crate) const SEND_FLAGS: SendFlags = SendFlags::NOSIGNAL;
#[cfg(target_vendor = "apple")]
pub(crate) const SEND_FLAGS: SendFlags = SendFlags::empty();

/// Returns `true` if `path` is a named pipe.
pub(crate) fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo())
}

/// File metadata that changes when a file is modified or replaced.
#[cfg(feature = "tls")]
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct FileStamp {
    inode: (u64, u64),
    size: u64,
    changed: (i64, i64),
}

#[cfg(feature = "tls")]
impl FileStamp {
    pub(crate) fn new(file: &fs::Metadata) -> Self {
        use std::os::unix::fs::MetadataExt;
        let changed = (file.ctime(), file.ctime_nsec());
        Self { inode: (file.dev(), file.ino()), size: file.size(), changed }
    }
}
