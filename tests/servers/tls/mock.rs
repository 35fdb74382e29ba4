//! A TLS server that presents any certificate with any key, which a real server refuses to do.

use std::{io::Read, net::TcpListener, sync::Arc, thread};

use quorlock::{Builder, KeyState, Tls};
use rustls::{
    ServerConfig, ServerConnection, Stream, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use test_support::{authority::Issued, secs};

/// Connects once to a server that presents `identity`. Returns `Ok` if the client sent application
/// data, and otherwise the client's error.
pub(crate) fn handshake(
    identity: &Issued,
    version: &'static SupportedProtocolVersion,
    tls: &Tls,
) -> Result<(), String> {
    #[allow(deprecated)]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let chain =
        CertificateDer::pem_file_iter(&identity.cert).unwrap().map(Result::unwrap).collect();
    let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
    let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
    let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
    let config = config.unwrap().with_no_client_auth();
    let config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://:hunter2@{}", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        let mut session = ServerConnection::new(config.into()).unwrap();
        Stream::new(&mut session, &mut listener.accept().unwrap().0).read_exact(&mut [0]).is_ok()
    });
    let builder = Builder::new().node(url).tls(tls.clone()).connect_timeout(secs(20));
    let status = builder.status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    if server.join().unwrap() { Ok(()) } else { Err(error.to_string()) }
}
