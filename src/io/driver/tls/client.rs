//! The TLS client configuration of a node: trusted authorities, client certificate and session
//! cache.
//!
//! Each node has its own, because rustls caches sessions by server name, and nodes that share a
//! name reject each other's sessions. A resumed session skips certificate verification, so a cache
//! must also never outlive the authorities or pins with which it was filled.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use rustls::{
    ALL_VERSIONS, ClientConfig, ClientConnection, StreamOwned,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::{IpAddr, ServerName},
    sign::SingleCertAndKey,
    version::TLS13,
};

use super::{
    channel::Channel,
    failure::{closed_in_handshake, explained, failed, is_reset, timeout_error},
    pem::{FileVersion, authorities, identity, system_authorities},
    verifier::Verifier,
};
use crate::{
    config::{Address, Host, Tls},
    error::{ConfigError, NodeError},
};

/// A factory for TLS connections to one node, which can reload its certificate files.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    tls: Tls,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    /// Versions of the CA, certificate and key files from which `config` was built.
    file_versions: [Option<FileVersion>; 3],
    /// The reason why changed certificate or key files could not be loaded, if the last reload
    /// failed.
    stale: Option<Arc<str>>,
}

impl Client {
    /// Creates a client for the server at `address`. This reads the certificate files and can
    /// block.
    pub(crate) fn new(tls: &Tls, address: &Address) -> Result<Self, ConfigError> {
        let refused = |reason| ConfigError::setting("tls", reason);
        let name = server_name(tls, address).map_err(refused)?;
        let file_versions = file_versions(tls);
        let config = load(tls).map_err(refused)?;
        Ok(Self { tls: tls.clone(), name, config, file_versions, stale: None })
    }

    /// Updates the name expected in the server's certificate after the node's address has changed.
    pub(crate) fn set_address(&mut self, address: &Address) -> Result<(), ConfigError> {
        let name = server_name(&self.tls, address);
        self.name = name.map_err(|reason| ConfigError::setting("tls", reason))?;
        Ok(())
    }

    /// Creates the TLS layer for a new non-blocking connection.
    pub(crate) fn channel(&self) -> io::Result<Channel> {
        self.session().map(Channel::new)
    }

    /// Performs the TLS handshake on a blocking socket and returns the encrypted stream.
    pub(crate) fn stream<S: Read + Write>(
        &self,
        socket: S,
    ) -> Result<StreamOwned<ClientConnection, S>, NodeError> {
        let session = self.session().map_err(explained)?;
        let mut stream = StreamOwned::new(session, socket);
        while stream.conn.is_handshaking() {
            let Err(error) = stream.conn.complete_io(&mut stream.sock) else {
                continue;
            };
            let has_answered = stream.conn.protocol_version().is_some();
            return Err(match error.kind() {
                io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock if has_answered => {
                    NodeError::Timeout
                }
                io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => timeout_error().into(),
                io::ErrorKind::UnexpectedEof => closed_in_handshake().into(),
                _ if is_reset(&error) => {
                    // The server may have sent an alert before it closed the connection.
                    let _ = stream.conn.read_tls(&mut stream.sock);
                    let alert = stream.conn.process_new_packets().map_err(failed);
                    alert.map_or_else(explained, |_| closed_in_handshake().into())
                }
                _ => explained(error),
            });
        }
        Ok(stream)
    }

    /// Returns `true` if any certificate or key is read from a file.
    pub(crate) fn has_files(&self) -> bool {
        self.tls.has_files()
    }

    /// Returns the error from the last reload of changed certificate files, if that reload failed.
    /// The previous certificates are then still in use.
    pub(crate) fn stale(&self) -> Option<&Arc<str>> {
        self.stale.as_ref()
    }

    fn session(&self) -> io::Result<ClientConnection> {
        ClientConnection::new(self.config.clone(), self.name.clone()).map_err(failed)
    }

    /// Reloads the certificate files if they have changed. If they are unusable, for example
    /// because a new certificate was written before its key, the old configuration stays in use and
    /// the next call tries again.
    pub(crate) fn reload(&mut self) {
        let file_versions = file_versions(&self.tls);
        if file_versions == self.file_versions {
            self.stale = None;
            return;
        }
        match load(&self.tls) {
            Ok(config) => {
                self.config = config;
                self.file_versions = file_versions;
                self.stale = None;
            }
            Err(why) => self.stale = Some(why.into()),
        }
    }
}

fn file_versions(tls: &Tls) -> [Option<FileVersion>; 3] {
    [&tls.ca, &tls.cert, &tls.key].map(|pem| pem.as_ref().and_then(FileVersion::of))
}

fn load(tls: &Tls) -> Result<Arc<ClientConfig>, String> {
    let mut config = match &tls.config {
        Some(config) => ClientConfig::clone(config),
        None => build(tls)?,
    };
    config.resumption = Resumption::in_memory_sessions(1);
    Ok(config.into())
}

fn build(tls: &Tls) -> Result<ClientConfig, String> {
    let provider = provider().ok_or(NO_PROVIDER)?;
    let versions = if tls.only_tls13 { &[&TLS13] } else { ALL_VERSIONS };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .map_err(|error| format!("cannot use the installed rustls CryptoProvider: {error}"))?;
    let pins = tls.pins()?;
    let verifier = if pins.is_empty() {
        let roots = tls.ca.as_ref().map_or_else(system_authorities, authorities)?;
        Verifier::with_authorities(roots, provider.clone())?
    } else {
        Verifier::with_pins(pins, provider.clone())?
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let (Some(cert), Some(key)) = (&tls.cert, &tls.key) else {
        return Ok(builder.with_no_client_auth());
    };
    let identity = SingleCertAndKey::from(identity(cert, key, &provider)?);
    Ok(builder.with_client_cert_resolver(Arc::new(identity)))
}

fn provider() -> Option<Arc<CryptoProvider>> {
    let installed = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls-ring")]
    let installed = installed.or_else(|| Some(ring().into()));
    installed
}

/// Returns the `ring` crypto provider with the fastest key exchange first, because TLS handshakes
/// run on the event loop that all locks share.
#[cfg(feature = "tls-ring")]
#[allow(deprecated)] // deprecated because it has no post-quantum key exchange
fn ring() -> CryptoProvider {
    use rustls::crypto::ring::{
        default_provider,
        kx_group::{SECP256R1, SECP384R1, X25519},
    };
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..default_provider() }
}

const NO_PROVIDER: &str = "no rustls CryptoProvider is installed; call \
                           `CryptoProvider::install_default`, or enable the `tls-ring` feature";

/// Returns the name for which the server's certificate must be valid.
fn server_name(tls: &Tls, address: &Address) -> Result<ServerName<'static>, String> {
    let name = match (&tls.server_name, address) {
        (Some(name), _) => name,
        (None, Address::Tcp { host: Host::Ip(ip), .. }) => {
            return Ok(ServerName::IpAddress(IpAddr::from(*ip)));
        }
        // An IPv6 zone and a trailing dot are only meaningful locally and do not appear in
        // certificates.
        (None, Address::Tcp { host: Host::Name(name), .. }) => {
            let name = name.split_once('%').map_or(&**name, |(ip, _)| ip);
            &name.trim_suffix('.').to_owned()
        }
        // A placeholder until the master is known.
        (None, Address::Service(service)) => return server_name(tls, &service.sentinels[0]),
        // A placeholder: each server's link sets its own name before it connects.
        (None, Address::Cluster(seeds)) => return server_name(tls, &seeds[0]),
        (None, Address::Unix(_)) => return Err("TLS is not supported on Unix sockets".into()),
    };
    ServerName::try_from(name.clone()).map_err(|_| {
        format!("{name:?} is not a valid DNS name or IP address; set `server_name` to a name in the server certificate")
    })
}
