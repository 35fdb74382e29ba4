//! Certificate pinning.

use std::{fs, sync::Arc};

use quorlock::{
    ConfigError, ConnectError, Tls,
    testing::{Answer, Server},
};
use rcgen::date_time_ymd;
use rustls::{
    ClientConfig, RootCertStore,
    version::{TLS12, TLS13},
};
use test_support::{
    authority::{Authority, Issued, has_tls},
    cluster::Cluster,
    eager, eventually, guarded, is_ready, proxies, secs, unhurried,
};

use crate::tls::{
    failures::{assert_refused, start},
    mock::handshake,
    openssl::{ED25519, IS_CA, LOOPBACK, Openssl, P256, P384, RSA, digits, fingerprint},
    renewal::hang_up,
};

#[track_caller]
pub(crate) fn assert_locks(url: &str, tls: Tls) {
    let locker = unhurried().node(url).tls(tls).connect_local().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

fn pinning<'a>(certificates: impl IntoIterator<Item = &'a Issued>) -> Tls {
    certificates.into_iter().map(fingerprint).fold(Tls::new(), Tls::pin)
}

fn not_pinned(issued: &Issued) -> String {
    format!(
        "the server certificate matches no `pin`; if it was replaced, confirm its SHA-256 \
         fingerprint on the server and add pin={}",
        digits(issued)
    )
}

/// Replaces the server's certificate with one that has the same key. Before Redis 7, `CONFIG SET`
/// cannot change both together.
fn present(server: &Server, issued: &Issued) {
    let set = ["CONFIG", "SET", "tls-cert-file", issued.cert.to_str().unwrap()];
    assert_eq!(server.command(&set).unwrap(), Answer::Text("OK".into()));
}

/// Issues different X.509 v1 certificates for one key.
fn renewals<const N: usize>(openssl: &Openssl) -> [Issued; N] {
    let key = format!("-key {}", openssl.issue(RSA, &[]).key.display());
    [(); N].map(|()| openssl.issue(&key, &[]))
}

#[test]
fn pins_work_with_every_key_type_and_version() {
    let Some(openssl) = Openssl::new() else { return };
    for key in [P256, P384, RSA, ED25519] {
        for extensions in [&[][..], &[IS_CA]] {
            let issued = openssl.create("localhost", key, extensions, None);
            for version in ["TLSv1.2", "TLSv1.3"] {
                let (_server, url) =
                    start(openssl.server(&issued).config("tls-protocols", version));
                assert_locks(&url, pinning([&issued]));
                let report = guarded().node(&url).tls(pinning([&issued])).inspect().unwrap();
                assert_eq!(&*report.nodes[0].tls.as_ref().unwrap().version, version);
            }
        }
    }
}

#[test]
fn pinned_certificate_without_its_key_is_refused() {
    let Some(openssl) = Openssl::new() else { return };
    let expected = "the server did not prove that it has the private key of its certificate; check \
                    its `tls-key-file`, and whether another host intercepts the connection";
    let others = [P256, P384, RSA, ED25519].map(|key| openssl.issue(key, &[]).key);
    for key in [P256, P384, RSA, ED25519] {
        for extensions in [&[][..], &[LOOPBACK]] {
            let issued = openssl.issue(key, extensions);
            let tls = pinning([&issued]);
            for version in [&TLS12, &TLS13] {
                assert_eq!(handshake(&issued, version, &tls), Ok(()), "{key} {version:?}");
                for other in &others {
                    let copy = Issued { key: other.clone(), ..issued.clone() };
                    let result = handshake(&copy, version, &tls);
                    assert_eq!(result, Err(expected.into()), "{key} {version:?}");
                }
            }
        }
    }
    // Standard verification checks the signature too.
    let copy = Issued { key: others[0].clone(), ..openssl.issue(P256, &[LOOPBACK]) };
    for version in [&TLS12, &TLS13] {
        assert_eq!(
            handshake(&copy, version, &Tls::new().ca(&openssl.ca.cert)),
            Err(expected.into())
        );
    }
}

#[test]
fn pin_replaces_the_checks_of_issuer_name_and_dates() {
    let Some(openssl) = Openssl::new() else { return };
    let authority = Authority::new();
    let expired = authority.issue_with(&["other.example"], |params| {
        params.not_after = date_time_ymd(2001, 1, 31);
    });
    let (_server, url) = start(authority.server(&expired));
    assert_locks(&url, pinning([&expired]).ca("/no/such/file"));

    // Neither a trusted issuer nor a pinned certificate further up the chain is enough.
    let valid = openssl.issue(P256, &[LOOPBACK]);
    let chain = [&valid.cert, &openssl.ca.cert].map(|file| fs::read(file).unwrap()).concat();
    fs::write(&valid.cert, chain).unwrap();
    let (_server, url) = start(openssl.server(&valid));
    assert_refused(&url, &pinning([&openssl.ca]).ca(&openssl.ca.cert), &not_pinned(&valid));
}

#[test]
fn session_resumption_does_not_skip_a_changed_pin() {
    let Some(openssl) = Openssl::new() else { return };
    let [old, new, other] = renewals(&openssl);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = openssl.server(&old).config("tls-protocols", version);
        let servers = [server.start().unwrap()];
        let (server, proxies) = (&servers[0], proxies(&servers));
        let (proxy, url) = (&proxies[0], proxies[0].url());
        let builder = unhurried().node(&url).tls(pinning([&old, &new]));
        let locker = builder.clone().connect().unwrap();
        let reconnect = || {
            let connections = proxy.connections();
            hang_up(server);
            eventually("it reconnects", || proxy.connections() > connections && is_ready(&locker));
        };
        let full = proxy.replied();
        reconnect();
        assert!(proxy.replied() + 400 < full, "{version}: the session was not resumed");

        // The process now has a resumable session for this server, under other pins.
        let error = builder.tls(pinning([&new])).connect().unwrap_err().to_string();
        assert!(error.contains(&not_pinned(&old)), "{version}: {error}");

        present(server, &new);
        reconnect();
        locker.lock("r").try_acquire().unwrap().release().unwrap();

        present(server, &other);
        hang_up(server);
        eventually("the certificate is refused", || {
            let error = locker.stats().unwrap().nodes[0].last_error.clone();
            error.is_some_and(|error| error.to_string() == not_pinned(&other))
        });
        assert!(!is_ready(&locker));
    }
}

#[test]
fn sentinel_node_needs_a_pin_for_each_server() {
    let Some(openssl) = Openssl::new() else { return };
    let [of_master, of_sentinel] = [(); 2].map(|()| openssl.issue(P256, &[]));
    // A sentinel always runs the server under test, so the system's server cannot stand in.
    if !has_tls(&of_master.cert, &of_master.key, &openssl.ca.cert) {
        return println!("skipped: this server was built without TLS");
    }
    let master = openssl.server(&of_master).start().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/sentinel.sh");
    let sentinel = openssl.server(&of_sentinel).config("tls-replication", "yes");
    let sentinel = sentinel.binary(script).start().unwrap();
    let monitor = ["SENTINEL", "MONITOR", "svc", "127.0.0.1", &master.port().to_string(), "1"];
    assert_eq!(sentinel.command(&monitor).unwrap(), Answer::Text("OK".into()));
    let url = format!("rediss+sentinel://127.0.0.1:{}/svc", sentinel.port());
    assert_locks(&url, pinning([&of_master, &of_sentinel]));
    for (pinned, missing) in [(&of_master, &of_sentinel), (&of_sentinel, &of_master)] {
        let builder = eager().node(&url).tls(pinning([pinned])).connect_timeout(secs(10));
        let error = builder.connect_local().map(drop).unwrap_err().to_string();
        assert!(error.contains(&not_pinned(missing)), "{error}");
    }
}

#[test]
fn cluster_node_needs_a_pin_for_each_server() {
    let Some(openssl) = Openssl::new() else { return };
    let [seed, second] = renewals(&openssl);
    let server = openssl.server(&seed).config("tls-cluster", "yes");
    let cluster = Cluster::patient(&server, 2);
    present(&cluster.servers[1], &second);
    let url = format!("rediss+cluster://127.0.0.1:{}", cluster.servers[0].port());
    let locker = unhurried().node(&url).tls(pinning([&seed, &second])).connect_local().unwrap();
    for master in 0..2 {
        locker.lock(cluster.name_at(master)).try_acquire().unwrap().release().unwrap();
    }
    let locker = unhurried().node(&url).tls(pinning([&seed])).connect_lazily().unwrap();
    eventually("the second master is refused", || {
        let error = locker.lock(cluster.name_at(1)).try_acquire().unwrap_err();
        error.to_string().contains(&not_pinned(&second))
    });
}

#[test]
fn invalid_pins_are_reported_before_connecting() {
    #[allow(deprecated)]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config =
        config.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let valid = "0".repeat(64);
    for (tls, reason) in [
        (Tls::new().pin(""), "64 hexadecimal digits"),
        (Tls::new().pin(&valid).pin("hunter2"), "64 hexadecimal digits"),
        (Tls::new().pin("0".repeat(40)), "SHA-1"),
        (Tls::from(Arc::new(config)).pin(&valid), "cannot be combined with `ca`, `pin`"),
    ] {
        let error = eager().node("rediss://127.0.0.1:1").tls(tls).connect_lazily().unwrap_err();
        assert!(matches!(error, ConnectError::Config(ConfigError::Node { .. })), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(reason) && !text.contains("hunter2"), "{text}");
    }
}
