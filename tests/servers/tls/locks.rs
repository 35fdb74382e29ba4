//! Basic lock operations over TLS.

use std::{fs, sync::Arc};

use quorlock::{KeyState, Tls, testing::Servers};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use test_support::{
    all_vote, authority::Authority, block_on, eventually, secs, size, unhurried, values,
};

use super::tunnel::Tunnel;

#[test]
fn a_lock_is_taken_extended_and_released() {
    let authority = Authority::new();
    let servers = authority.servers(3);
    let locker = unhurried().nodes(authority.trusted_urls(&servers)).connect_local().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    guard.extend(secs(20)).unwrap();
    assert!(locker.lock("r").try_acquire().unwrap_err().is_contended());
    assert!(values(&servers, "r").iter().flatten().count() >= 2);
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(5)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn files_saved_on_windows_are_read() {
    let authority = Authority::new();
    let server = authority.server(&authority.issue(&["127.0.0.1"]));
    let server = server.config("tls-auth-clients", "yes").start().unwrap();
    let client = authority.issue(&["client"]);
    let encodings: [fn(&str) -> Vec<u8>; 2] =
        [|text| text.into(), |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    for encode in encodings {
        let [ca, cert, key] = [&authority.ca(), &client.cert, &client.key].map(|file| {
            let text = fs::read_to_string(file).unwrap().replace('\n', "\r\n");
            fs::write(file.with_extension("txt"), encode(&format!("\u{feff}{text}"))).unwrap();
            file.with_extension("txt")
        });
        crate::tls::pins::assert_locks(&server.tcp_url(), Tls::new().ca(ca).cert(cert, key));
    }
}

/// Uses a caller-built configuration with TLS 1.2 and with TLS 1.3.
#[test]
fn custom_rustls_config_is_used() {
    let authority = Authority::new();
    let issued = authority.issue(&["locks.example"]);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority.ca()).unwrap()).unwrap();
    #[allow(deprecated)]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let config = ClientConfig::builder_with_provider(provider.clone());
        let config = config.with_protocol_versions(&[version]).unwrap();
        let config = config.with_root_certificates(roots.clone()).with_no_client_auth();
        let tls = Tls::from(Arc::new(config)).server_name("locks.example");
        let servers = Servers::start_each(3, authority.server(&issued)).unwrap();
        let builder = unhurried().nodes(servers.tcp_urls()).tls(tls);
        let locker = all_vote(builder.clone().connect_local().unwrap(), &servers);
        let guard = locker.lock("r").try_acquire().unwrap();
        eventually("all say who has it", || {
            let status = builder.clone().status("r").unwrap();
            status.iter().all(|node| matches!(node.state(), KeyState::Held { .. }))
        });
        guard.release().unwrap();
    }
}

/// Transfers megabytes, so that single reads and writes contain many records.
#[test]
fn large_batches_span_many_records() {
    const LOCKS: usize = 5000;
    let authority = Authority::new();
    let servers = authority.servers(3);
    let builder = unhurried().ttl(secs(600)).timeout(secs(300));
    let locker = builder.nodes(authority.trusted_urls(&servers)).connect().unwrap();
    let long = "r".repeat(1000);
    let resources: Vec<_> = (0..LOCKS).map(|i| format!("{long}{i}")).collect();
    let begun: Vec<_> =
        resources.iter().map(|resource| locker.lock(resource).acquire_async()).collect();
    let guards: Vec<_> = begun.into_iter().map(|lock| block_on(lock).unwrap()).collect();
    assert_eq!(guards.len(), LOCKS);
    drop(guards);
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(servers.iter().all(|server| size(server) == 0));
    assert_eq!(locker.stats().unwrap().protocol_errors, 0);
}

#[test]
fn locks_work_through_stunnel() {
    let authority = Authority::new();
    let servers = Servers::start(3).unwrap();
    let Some(tunnel) = Tunnel::start(&authority, &servers) else { return };
    let locker = all_vote(unhurried().nodes(&tunnel.urls).connect_local().unwrap(), &servers);
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}
