//! Each kind of TLS connection failure has its own error message, which suggests a fix.

use std::{io::Write, net::TcpListener, thread};

use quorlock::{
    Builder, ConnectError, FindingKind, KeyState, Tls,
    testing::{Server, ServerBuilder},
};
use rcgen::date_time_ymd;

use crate::support::{
    authority::{Authority, Issued},
    eventually,
    fake::Speaker,
    ms, said, secs,
};

/// Asserts that connecting and `status` both fail with the message `expected`, and that `inspect`
/// reports a TLS finding.
#[track_caller]
fn assert_refused(url: &str, tls: &Tls, expected: &str) {
    let builder = Builder::new().node(url).tls(tls.clone()).connect_timeout(secs(20));
    let error = builder.clone().connect_local().map(drop).unwrap_err();
    let ConnectError::NoQuorum(attempt) = error else { panic!("{error:?}") };
    assert_eq!(said(&attempt), [expected]);
    let status = builder.clone().status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert_eq!(error.to_string(), expected);
    assert_eq!(builder.inspect().unwrap().findings[0].kind, FindingKind::Tls);
}

fn start(server: ServerBuilder) -> (Server, String) {
    let server = server.start().unwrap();
    let url = server.tcp_url();
    (server, url)
}

#[test]
fn invalid_server_certificates_are_explained() {
    let authority = Authority::new();
    let trusting = Tls::new().ca(authority.ca());
    let (_server, url) = start(authority.server(&authority.issue(&["127.0.0.1", "a.example"])));
    let stranger = "the node's certificate is from an authority that is not trusted: \
                    `ca` is to name that authority's own";
    assert_refused(&url, &Tls::new(), stranger);
    assert_refused(&url, &Tls::new().ca(Authority::new().ca()), stranger);
    assert_refused(
        &url,
        &trusting.clone().server_name("b.example"),
        "the node's certificate is for 127.0.0.1, a.example, and not for b.example: `server_name` says what to expect",
    );
    let itself = Issued { cert: authority.ca(), key: authority.own_key() };
    let (_server, url) = start(authority.server(&itself));
    assert_refused(
        &url,
        &trusting,
        "the node's certificate is an authority's, or its own: it takes one that an authority has issued, \
         which is then what `ca` names",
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
        (2000, 2001, "the node's certificate expired on 2001-01-31 00:00 UTC; our clock says 20"),
        (
            2900,
            2901,
            "the node's certificate is not valid before 2900-01-31 00:00 UTC; our clock says 20",
        ),
    ] {
        let (_server, url) = of(from, to);
        let builder = Builder::new().node(url).tls(Tls::new().ca(authority.ca()));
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
        (
            "TLSv1.2",
            "the node refuses the handshake: it may want a certificate of ours (`cert`, `key`), or have no cipher in \
             common with us",
        ),
        ("TLSv1.3", "the node wants a certificate of ours: `cert` and `key` say which"),
    ] {
        let server = authority.server(&issued).config("tls-protocols", version);
        let (_server, url) = start(server.config("tls-auth-clients", "yes"));
        assert_refused(&url, &trusting, none);
        let alien = other.issue(&["client"]);
        let shown = trusting.clone().cert(&alien.cert, &alien.key);
        assert_refused(&url, &shown, "the node refuses our certificate: UnknownCA");
        let ours = authority.issue(&["client"]);
        let shown = trusting.clone().cert(&ours.cert, &ours.key);
        Builder::new().node(&url).tls(shown).connect_timeout(secs(20)).connect_local().unwrap();
    }
}

#[test]
fn protocol_version_mismatch_is_explained() {
    let authority = Authority::new();
    let issued = authority.issue(&["127.0.0.1"]);
    let (_server, url) = start(authority.server(&issued).config("tls-protocols", "TLSv1.2"));
    let modern = Tls::new().ca(authority.ca()).only_tls13();
    assert_refused(&url, &modern, "the node and we have no version of TLS in common");
    let any = Tls::new().ca(authority.ca());
    Builder::new().node(&url).tls(any).connect_timeout(secs(20)).connect_local().unwrap();
}

/// Retries connecting until the node fails with the message `expected`, and asserts that `status`
/// reports the same.
#[track_caller]
fn eventually_said(url: &str, expected: &str) {
    let other = Server::start().unwrap();
    let nodes = [url.into(), other.tcp_url()];
    let builder = Builder::new().nodes(nodes).connect_timeout(secs(1));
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
        "no whole answer to the TLS greeting in time: does this port speak TLS?",
    );
    let (_server, url) = start(authority.server(&authority.issue(&["127.0.0.1"])));
    eventually_said(
        &url.replace("rediss://", "redis://"),
        "hung up at HELLO and said nothing: the port may want TLS (rediss://), or a proxy not know that command",
    );
    let speaker = Speaker::start(b"HTTP/1.1 400 Bad Request\r\n\r\n", false).unwrap();
    eventually_said(
        &authority.trusted(&secured(&speaker.url())),
        "it answers the TLS greeting with something else: does this port speak TLS?",
    );
    // Send only a record header.
    let speaker = Speaker::start(b"\x16\x03\x03\x3f\xff", false).unwrap();
    eventually_said(
        &authority.trusted(&secured(&speaker.url())),
        "no whole answer to the TLS greeting in time: does this port speak TLS?",
    );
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
    let builder = Builder::new().node(authority.trusted(&url)).connect_timeout(ms(500));
    let status = builder.status("r").unwrap();
    let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
    assert_eq!(
        error.to_string(),
        "no whole answer to the TLS greeting in time: does this port speak TLS?"
    );
    eventually("we have hung up", || peer.is_finished());
}

#[test]
fn unusable_files_are_reported_before_connecting() {
    let authority = Authority::new();
    let [one, two] = [(); 2].map(|()| authority.issue(&["client"]));
    let ca = authority.ca();
    let path = |path: &std::path::Path| path.display().to_string();
    for (tls, file, fault) in [
        (Tls::new().ca("/no/such/file"), "/no/such/file".into(), "No such file or directory"),
        (Tls::new().ca(&one.key), path(&one.key), "there is no certificate in it"),
        (Tls::new().ca(&ca).cert(&one.cert, &ca), path(&ca), "there is no private key in it"),
        (Tls::new().ca(&ca).cert(&one.cert, &two.key), path(&two.key), "not the certificate's key"),
        (Tls::new().ca_pem(""), "the given PEM".into(), "there is no certificate in it"),
    ] {
        let error = Builder::new().node("rediss://127.0.0.1:1").tls(tls).connect_local();
        let error = error.map(drop).unwrap_err();
        assert!(matches!(error, ConnectError::Config(_)), "{error:?}");
        let text = error.to_string();
        assert!(text.starts_with(&format!("tls: {file}: {fault}")), "{text}");
    }
}
