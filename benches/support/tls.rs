//! A minimal rustls stream for the TLS baseline, and a measurement of handshake CPU time.

use std::{
    error::Error,
    io::{self, Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use mio::{Interest, Registry, Token, event::Source};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore,
    crypto::{
        CryptoProvider,
        ring::{self, kx_group},
    },
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};

use super::{baseline::Stream, samples::Samples};

pub struct TlsStream {
    session: ClientConnection,
    socket: mio::net::TcpStream,
}

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Connects to a `rediss://` URL, trusting the CA certificate in the file `ca`.
pub fn connect(url: &str, ca: &Path) -> Result<Box<dyn Stream>> {
    let mut session = session(&config(ca)?)?;
    let mut socket = TcpStream::connect(url.trim_start_matches("rediss://"))?;
    session.complete_io(&mut socket)?;
    socket.set_nodelay(true)?;
    socket.set_nonblocking(true)?;
    Ok(Box::new(TlsStream { session, socket: mio::net::TcpStream::from_std(socket) }))
}

/// Returns the client's median computation time for a full handshake and for a resumed one.
pub fn handshake_cpu(url: &str, ca: &Path) -> Result<[Duration; 2]> {
    let mut samples = [Samples::default(), Samples::default()];
    for _ in 0..HANDSHAKES {
        let config = config(ca)?;
        for samples in &mut samples {
            samples.add(handshake(&config, url)?);
        }
    }
    Ok(samples.map(|samples| samples.sorted().median()))
}

pub const HANDSHAKES: usize = 200;

fn handshake(config: &Arc<ClientConfig>, url: &str) -> Result<Duration> {
    let mut socket = TcpStream::connect(url.trim_start_matches("rediss://"))?;
    let mut started = Instant::now();
    let mut session = session(config)?;
    let mut computed = Duration::ZERO;
    let mut out = Vec::new();
    while session.is_handshaking() {
        while session.wants_write() {
            session.write_tls(&mut out)?;
        }
        computed += started.elapsed();
        socket.write_all(&out)?;
        out.clear();
        session.read_tls(&mut socket)?;
        started = Instant::now();
        session.process_new_packets()?;
    }
    computed += started.elapsed();
    // The session ticket for the next handshake arrives with the first reply.
    let mut stream = rustls::Stream::new(&mut session, &mut socket);
    stream.write_all(b"PING\r\n")?;
    stream.read_exact(&mut [0; 7])?;
    Ok(computed)
}

fn session(config: &Arc<ClientConfig>) -> Result<ClientConnection> {
    Ok(ClientConnection::new(config.clone(), ServerName::try_from("localhost")?)?)
}

fn config(ca: &Path) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    let kx_groups = vec![kx_group::X25519];
    #[allow(deprecated)] // This provider has no post-quantum key exchange.
    let provider = CryptoProvider { kx_groups, ..ring::default_provider() };
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(Arc::new(builder.with_no_client_auth()))
}

impl Read for TlsStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.session.read_tls(&mut self.socket)?;
        self.session.process_new_packets().map_err(io::Error::other)?;
        self.session.reader().read(buf)
    }
}

impl Write for TlsStream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.session.writer().write_all(buf)?;
        self.flush()?;
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.write_tls(&mut self.socket).map(drop)
    }
}

impl Source for TlsStream {
    fn register(&mut self, to: &Registry, token: Token, interest: Interest) -> io::Result<()> {
        self.socket.register(to, token, interest)
    }

    fn reregister(&mut self, to: &Registry, token: Token, interest: Interest) -> io::Result<()> {
        self.socket.reregister(to, token, interest)
    }

    fn deregister(&mut self, from: &Registry) -> io::Result<()> {
        self.socket.deregister(from)
    }
}

impl Stream for TlsStream {
    fn acknowledge(&self) -> io::Result<()> {
        Stream::acknowledge(&self.socket)
    }
}
