//! Each kind of TLS connection failure has its own error message, which suggests a fix.

use std::{fs, io::Write, net::TcpListener, path::Path, thread};

use quorlock::{
    ConnectError, FindingKind, KeyState, Tls,
    testing::{Server, ServerBuilder},
};
use rcgen::date_time_ymd;
use test_support::{authority::Authority, eager, eventually, fake::Speaker, ms, said, secs};

pub(crate) const HANDSHAKE_FAILURE: &str = "the server rejected the TLS handshake; set `cert` and `key` if it requires a client \
     certificate, or check that it has an RSA, P-256, P-384 or Ed25519 key and allows an ECDHE \
     cipher suite with AES-GCM or ChaCha20";

/// Asserts that connecting and `status` both fail with the message `expected`, and that `inspect`
/// reports a TLS finding.
#[track_caller]
pub(crate) fn assert_refused(url: &str, tls: &Tls, expected: &str) {
    let builder = eager().node(url).tls(tls.clone()).connect_timeout(secs(20));
    let error = builder.clone().connect_local().map(drop).unwrap_err();
    let ConnectError::NoQuorum(attempt) = error else { panic!("{error:?}") };
    assert_eq!(said(&attempt), [expected]);
    let status = builder.clone().status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert_eq!(error.to_string(), expected);
    assert_eq!(builder.inspect().unwrap().findings[0].kind, FindingKind::Tls);
}

pub(crate) fn start(server: ServerBuilder) -> (Server, String) {
    let server = server.start().unwrap();
    let url = server.tcp_url();
    (server, url)
}

#[test]
fn invalid_server_certificates_are_explained() {
    let authority = Authority::new();
    let trusting = Tls::new().ca(authority.ca());
    let (_server, url) = start(authority.server(&authority.issue(&["127.0.0.1", "a.example"])));
    let builder = eager().node(&url).connect_timeout(secs(20));
    let error = builder.connect_local().map(drop).unwrap_err().to_string();
    assert!(error.contains("was issued by an untrusted CA \"quorlock-ca-"), "{error}");
    assert_refused(
        &url,
        &trusting.server_name("b.example"),
        "the server certificate is valid for 127.0.0.1, a.example, but not for b.example; set \
         `server_name` to a name that it covers, or reissue it",
    );
}

#[test]
fn expired_and_future_certificates_are_explained() {
    let authority = Authority::new();
    let of = |from, to| {
        let issued = authority.issue_with(&["127.0.0.1"], |params| {
            params.not_before = date_time_ymd(from, 1, 31);
            params.not_after = date_time_ymd(to, 1, 31);
        });
        start(authority.server(&issued))
    };
    for (from, to, expected) in [
        (
            2000,
            2001,
            "the server certificate expired on 2001-01-31 00:00 UTC; renew it, or correct the \
             local clock, which reads 20",
        ),
        (
            2900,
            2901,
            "the server certificate is not valid before 2900-01-31 00:00 UTC; reissue it, or \
             correct the local clock, which reads 20",
        ),
    ] {
        let (_server, url) = of(from, to);
        let builder = eager().node(url).tls(Tls::new().ca(authority.ca()));
        let error = builder.connect_timeout(secs(20)).connect_local().map(drop).unwrap_err();
        let ConnectError::NoQuorum(attempt) = error else { panic!("{error:?}") };
        assert!(said(&attempt)[0].starts_with(expected), "{attempt}");
    }
}

#[test]
fn missing_and_rejected_client_certificates_are_explained() {
    let (authority, other) = (Authority::new(), Authority::new());
    let trusting = Tls::new().ca(authority.ca());
    let issued = authority.issue(&["127.0.0.1"]);
    for (version, none) in [
        ("TLSv1.2", HANDSHAKE_FAILURE),
        ("TLSv1.3", "the server requires a client certificate; set `cert` and `key`"),
    ] {
        let server = authority.server(&issued).config("tls-protocols", version);
        let (_server, url) = start(server.config("tls-auth-clients", "yes"));
        assert_refused(&url, &trusting, none);
        let alien = other.issue(&["client"]);
        let shown = trusting.clone().cert(&alien.cert, &alien.key);
        let rejected = "the server rejected the client certificate";
        let unknown = "(UnknownCA); use one issued by a CA in the server's `tls-ca-cert-file`";
        assert_refused(&url, &shown, &format!("{rejected} {unknown}"));
        let old = authority.issue_with(&["client"], |it| it.not_after = date_time_ymd(2001, 1, 31));
        let expired = "(CertificateExpired); renew it, or correct the server's clock";
        let shown = trusting.clone().cert(&old.cert, &old.key);
        assert_refused(&url, &shown, &format!("{rejected} {expired}"));
        let ours = authority.issue(&["client"]);
        let shown = trusting.clone().cert(&ours.cert, &ours.key);
        eager().node(&url).tls(shown).connect_timeout(secs(20)).connect_local().unwrap();
    }
}

#[test]
fn protocol_version_mismatch_is_explained() {
    let authority = Authority::new();
    let issued = authority.issue(&["127.0.0.1"]);
    let (_server, url) = start(authority.server(&issued).config("tls-protocols", "TLSv1.2"));
    let modern = Tls::new().ca(authority.ca()).only_tls13();
    assert_refused(
        &url,
        &modern,
        "the server supports none of the offered TLS versions; add TLSv1.3 to its `tls-protocols`",
    );
    let any = Tls::new().ca(authority.ca());
    eager().node(&url).tls(any).connect_timeout(secs(20)).connect_local().unwrap();
}

/// Retries connecting until the node fails with the message `expected`, and asserts that `status`
/// reports the same.
#[track_caller]
fn eventually_said(url: &str, expected: &str) {
    let other = Server::start().unwrap();
    let nodes = [url.into(), other.tcp_url()];
    let builder = eager().nodes(nodes).connect_timeout(secs(1));
    let mut last = String::new();
    eventually(expected, || {
        let error = builder.clone().connect_local().map(drop).unwrap_err();
        let ConnectError::NoQuorum(attempt) = error else { panic!("{error:?}") };
        last = said(&attempt).remove(0);
        last == expected
    });
    let status = builder.status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert_eq!(error.to_string(), expected);
}

#[test]
fn tls_and_plaintext_mismatches_are_explained() {
    let authority = Authority::new();
    let clear = Server::start().unwrap();
    let secured = |url: &str| url.replace("redis://", "rediss://");
    eventually_said(
        &authority.trusted(&secured(&clear.tcp_url())),
        "the TLS handshake timed out; if the port does not use TLS, use redis://",
    );
    let (_server, url) = start(authority.server(&authority.issue(&["127.0.0.1"])));
    eventually_said(
        &url.replace("rediss://", "redis://"),
        "closed the connection at HELLO without a reply; the port may expect TLS (rediss://), or be a proxy that lacks this command or cannot reach its server",
    );
    let speaker = Speaker::start(b"HTTP/1.1 400 Bad Request\r\n\r\n", false).unwrap();
    eventually_said(
        &authority.trusted(&secured(&speaker.url())),
        "the server's reply is not valid TLS; check the port, or use redis:// for plain text",
    );
    // Send only a record header.
    let speaker = Speaker::start(b"\x16\x03\x03\x3f\xff", false).unwrap();
    eventually_said(
        &authority.trusted(&secured(&speaker.url())),
        "the TLS handshake timed out; if the port does not use TLS, use redis://",
    );
}

/// A server at its limit closes a TLS connection before the handshake, so it cannot send a reason.
#[test]
fn client_limit_is_named_as_a_cause_of_a_closed_handshake() {
    let authority = Authority::new();
    let server = authority.server(&authority.issue(&["127.0.0.1"]));
    let (_server, url) = start(server.config("maxclients", "1"));
    let builder = eager().node(authority.trusted(&url));
    let _only_client = builder.clone().connect_timeout(secs(20)).connect().unwrap();
    let builder = builder.connect_timeout(secs(1));
    eventually("a locker names the limit", || {
        let error = builder.clone().connect_local().map(drop).unwrap_err();
        error.to_string().contains("maxclients")
    });
    let builder = builder.connect_timeout(secs(20));
    let status = builder.clone().status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert!(error.to_string().contains("maxclients"), "{error}");
    let finding = builder.inspect().unwrap().findings.remove(0);
    assert_eq!(finding.kind, FindingKind::Tls);
    assert!(finding.remedy.contains("maxclients"), "{finding:?}");
    assert!(!finding.remedy.contains("`cert`"), "{finding:?}");
}

/// The querying thread must also close its connection.
#[test]
fn status_times_out_on_a_trickling_peer() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://{}", listener.local_addr().unwrap());
    let peer = thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        // Send a record header, then trickle the body over five minutes.
        client.write_all(b"\x16\x03\x03\x3f\xff").unwrap();
        while client.write_all(&[2]).is_ok() {
            thread::sleep(ms(20));
        }
    });
    let authority = Authority::new();
    let builder = eager().node(authority.trusted(&url)).connect_timeout(ms(500));
    let status = builder.status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert_eq!(
        error.to_string(),
        "the TLS handshake timed out; if the port does not use TLS, use redis://"
    );
    eventually("we have hung up", || peer.is_finished());
}

#[test]
fn unusable_files_are_reported_before_connecting() {
    let authority = Authority::new();
    let [one, two] = [(); 2].map(|()| authority.issue(&["client"]));
    let ca = authority.ca();
    let huge = ca.with_file_name("huge");
    fs::File::create(&huge).unwrap().set_len(300 << 20).unwrap();
    let file = |setting, path: &Path| format!("the `{setting}` file {path:?}");
    let too_large = "cannot be read: ";
    for (tls, source, fault) in [
        (
            Tls::new().ca("/no/such/file"),
            file("ca", Path::new("/no/such/file")),
            "cannot be read: No such file",
        ),
        (Tls::new().ca(&one.key), file("ca", &one.key), "contains no certificate"),
        (Tls::new().ca(&ca).cert(&one.cert, &ca), file("key", &ca), "contains no private key"),
        (Tls::new().ca(&ca).cert(&one.cert, &two.key), file("key", &two.key), "does not match"),
        (Tls::new().ca_pem(""), "the `ca` data".into(), "contains no certificate"),
        (
            Tls::new().ca_pem("-----BEGIN CERTIFICATE-----\nAAAA"),
            "the `ca` data".into(),
            "is not valid PEM",
        ),
        (Tls::new().ca(&huge), file("ca", &huge), too_large),
        (Tls::new().ca(&ca).cert(&huge, &one.key), file("cert", &huge), too_large),
        (Tls::new().ca(&ca).cert(&one.cert, &huge), file("key", &huge), too_large),
    ] {
        let error = eager().node("rediss://127.0.0.1:1").tls(tls).connect_local();
        let error = error.map(drop).unwrap_err();
        assert!(matches!(error, ConnectError::Config(_)), "{error:?}");
        let text = error.to_string();
        assert!(text.starts_with(&format!("tls: {source} {fault}")), "{text}");
        assert_eq!(text.contains("4 MiB"), fault == too_large, "{text}");
    }
}
