//! The address that a server on this machine reports for a client that is connected directly.

use std::{io, net::SocketAddr};

use crate::io::driver::system::{UnixStream, listener_path};

/// Returns the `local` end of a TCP connection, if its `peer` is on loopback.
pub(in crate::io::driver) fn of_tcp(
    local: io::Result<SocketAddr>,
    peer: io::Result<SocketAddr>,
) -> Option<Box<str>> {
    let local = local.ok()?;
    let address = SocketAddr::new(local.ip().to_canonical(), local.port());
    peer.ok()?.ip().to_canonical().is_loopback().then(|| address.to_string().into())
}

/// Returns the path that the peer of `stream` has bound, with port 0. Unlike the configured path,
/// it does not depend on links or mounts.
pub(in crate::io::driver) fn of_unix(stream: &UnixStream) -> Option<Box<str>> {
    Some(format!("{}:0", listener_path(stream)?.display()).into())
}
