//! TCP keepalive.

use std::io;

use mio::net::TcpStream;
use rustix::net::sockopt;

/// Enables TCP keepalive. It detects a vanished peer on an idle connection after about 45 seconds,
/// and helps to stop firewalls and NATs from dropping idle connections, which would make the next
/// acquire fail on every node.
pub(crate) fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    // OpenBSD sets the times only for the whole system.
    #[cfg(not(target_os = "openbsd"))]
    {
        use std::time::Duration;
        // Firewalls and NATs typically drop idle connections after minutes.
        sockopt::set_tcp_keepidle(stream, Duration::from_secs(30))?;
        sockopt::set_tcp_keepintvl(stream, Duration::from_secs(5))?;
        sockopt::set_tcp_keepcnt(stream, 3)?;
    }
    Ok(())
}
