//! Standard verification reports the true cause of each rejection, and the suggested pin works.

use std::fs;

use quorlock::{Builder, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use rustls::version::{TLS12, TLS13};
use test_support::authority::{Authority, Issued};

use crate::tls::{
    failures::{assert_refused, start},
    mock::handshake,
    openssl::{IS_CA, LOOPBACK, Openssl, P256, P521, RSA, digits, run},
    pins::assert_locks,
};

fn with_pin(problem: &str, issued: &Issued) -> String {
    let pin = digits(issued);
    format!(
        "the server certificate {problem}, or confirm its SHA-256 fingerprint on the server and \
         set pin={pin}"
    )
}

/// Appends the certificate of `issuer` to the file of `issued`.
fn chained(issued: Issued, issuer: &Issued) -> Issued {
    let chain = [&issued.cert, &issuer.cert].map(|file| fs::read(file).unwrap()).concat();
    fs::write(&issued.cert, chain).unwrap();
    issued
}

/// Asserts that a server with `issued` is rejected under `ca` and accepted with a pin.
#[track_caller]
fn assert_needs_pin(openssl: &Openssl, issued: &Issued, ca: &Issued, problem: &str) {
    let (_server, url) = start(openssl.server(issued));
    let tls = Tls::new().ca(&ca.cert);
    assert_refused(&url, &tls, &with_pin(problem, issued));
    assert_locks(&url, tls.pin(digits(issued)));
}

#[test]
fn self_signed_certificates_are_explained() {
    let Some(openssl) = Openssl::new() else { return };
    let marked = openssl.create("localhost", P256, &[IS_CA, LOOPBACK], None);
    let problem = "is self-signed and marked as a CA; use a certificate that a CA issued";
    assert_needs_pin(&openssl, &marked, &marked, problem);
    let plain = openssl.create("localhost", RSA, &[LOOPBACK], None);
    let problem = "is self-signed; use a certificate that a CA issued";
    assert_needs_pin(&openssl, &plain, &openssl.ca, problem);
    // Without the CA mark, the certificate can be its own trust anchor.
    let (_server, url) = start(openssl.server(&plain));
    assert_locks(&url, Tls::new().ca(&plain.cert));
}

#[test]
fn unsuitable_certificates_from_a_trusted_ca_are_explained() {
    let Some(openssl) = Openssl::new() else { return };
    for (extensions, problem) in [
        (
            &[][..],
            "is not X.509 v3 (v1 has no subjectAltName); reissue it with a subjectAltName extension",
        ),
        (
            &["keyUsage=digitalSignature"],
            "has no subjectAltName, and its common name \"localhost\" is ignored; reissue it with \
             a subjectAltName extension",
        ),
        (&[IS_CA, LOOPBACK], "is a CA certificate; reissue it with basicConstraints=CA:FALSE"),
        (
            &[LOOPBACK, "extendedKeyUsage=clientAuth"],
            "does not allow server authentication; reissue it with extendedKeyUsage=serverAuth",
        ),
        (
            &[LOOPBACK, "1.2.3.4=critical,ASN1:NULL"],
            "has an unsupported critical extension; reissue it without that extension",
        ),
    ] {
        assert_needs_pin(&openssl, &openssl.issue(P256, extensions), &openssl.ca, problem);
    }
}

#[test]
fn unsuitable_issuers_are_explained() {
    let Some(openssl) = Openssl::new() else { return };
    let issued_by = |issuer| openssl.create("localhost", P256, &[LOOPBACK], Some(issuer));
    // The certificate has the name of its issuer but is not self-signed.
    let namesake = openssl.create("localhost", P256, &[IS_CA], None);
    let problem = "was issued by an untrusted CA \"localhost\"; set `ca` to a file with that CA's certificate";
    assert_needs_pin(&openssl, &issued_by(&namesake), &openssl.ca, problem);

    let recreated = openssl.create("Test CA", P256, &[IS_CA], None);
    let problem = "has a signature that the trusted CA of the same name does not verify; set `ca` \
                   to the CA that issued it (an RSA key needs at least 2048 bits)";
    assert_needs_pin(&openssl, &issued_by(&openssl.ca), &recreated, problem);

    let leaf = openssl.create("leaf", P256, &[LOOPBACK], Some(&openssl.ca));
    let problem = "was issued by a certificate that is not a CA; reissue its issuer with basicConstraints=CA:TRUE";
    assert_needs_pin(&openssl, &chained(issued_by(&leaf), &leaf), &openssl.ca, problem);

    let v1 = openssl.create("v1", P256, &[], None);
    let issued = chained(issued_by(&v1), &v1);
    let problem = "has an X.509 v1 CA in its chain, which is accepted only as a trusted root; add \
                   that CA's certificate to `ca`";
    assert_needs_pin(&openssl, &issued, &openssl.ca, problem);
    let (_server, url) = start(openssl.server(&issued));
    assert_locks(&url, Tls::new().ca(&v1.cert));
}

#[test]
fn expired_intermediate_is_not_blamed_on_the_server_certificate() {
    let ca = |name, year| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(year, 1, 31);
        params
    };
    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(ca("root", 2900), key()).unwrap();
    let expired = CertifiedIssuer::signed_by(ca("expired", 2001), key(), &root).unwrap();
    let (dir, key) = (Authority::new(), key());
    let leaf = CertificateParams::new(["127.0.0.1".into()]).unwrap().signed_by(&key, &expired);
    let issued = dir.issue(&[]);
    fs::write(&issued.cert, leaf.unwrap().pem() + &expired.pem()).unwrap();
    fs::write(&issued.key, key.serialize_pem()).unwrap();
    let error = handshake(&issued, &TLS13, &Tls::new().ca_pem(root.pem())).unwrap_err();
    let expected =
        "a CA certificate in the server's chain expired on 2001-01-31 00:00 UTC; renew it";
    assert!(error.starts_with(expected), "{error}");
}

/// Uses the mock for SHA-1 and small RSA keys, which a real server may refuse to load.
#[test]
fn unsupported_algorithms_are_explained() {
    let Some(openssl) = Openssl::new() else { return };
    let trusting = Tls::new().ca(&openssl.ca.cert);
    let problem = "or its chain is signed with an unsupported algorithm, such as SHA-1 or ECDSA \
                   P-521; reissue it with SHA-256 and a CA key of type RSA, P-256, P-384 or Ed25519";
    let sha1 = openssl.issue(&format!("{P256} -sha1"), &[LOOPBACK]);
    assert_eq!(handshake(&sha1, &TLS13, &trusting), Err(with_pin(problem, &sha1)));
    assert_eq!(handshake(&sha1, &TLS13, &Tls::new().pin(digits(&sha1))), Ok(()));
    let ca = openssl.create("P-521", P521, &[IS_CA], None);
    let issued = openssl.create("localhost", P256, &[LOOPBACK], Some(&ca));
    assert_needs_pin(&openssl, &issued, &ca, problem);

    // The mock cannot sign with so small a key either, so it signs with another.
    let small = openssl.issue("-newkey rsa:1024", &[LOOPBACK]);
    let small = Issued { key: openssl.issue(RSA, &[]).key, ..small };
    let expected = "the server certificate has an unsupported 1024-bit RSA key; reissue it with an \
                    RSA key of 2048 to 8192 bits or an ECDSA P-256 key";
    for version in [&TLS12, &TLS13] {
        for tls in [&trusting, &Tls::new().pin(digits(&small))] {
            assert_eq!(handshake(&small, version, tls), Err(expected.into()));
        }
    }

    let (_server, url) = start(openssl.server(&openssl.issue(P521, &[LOOPBACK])));
    assert_refused(&url, &trusting, crate::tls::failures::HANDSHAKE_FAILURE);
}

#[test]
fn version_1_client_certificates_are_accepted() {
    let Some(openssl) = Openssl::new() else { return };
    let server =
        openssl.server(&openssl.issue(P256, &[LOOPBACK])).config("tls-auth-clients", "yes");
    let clients = [P256, RSA].map(|key| openssl.issue(key, &[]));
    for version in ["TLSv1.2", "TLSv1.3"] {
        let (_server, url) = start(server.clone().config("tls-protocols", version));
        for client in &clients {
            assert_locks(&url, Tls::new().ca(&openssl.ca.cert).cert(&client.cert, &client.key));
        }
    }
}

#[test]
fn unusable_client_certificates_and_keys_are_explained() {
    let Some(openssl) = Openssl::new() else { return };
    let (client, p521) = (openssl.issue(P256, &[]), openssl.issue(P521, &[]));
    let converted = |name: &str, command: &str, input| {
        let file = client.cert.with_file_name(name);
        run(&format!("{command} -out {}", file.display()), input);
        file
    };
    let der = converted("der", "x509 -outform der", &client.cert);
    let pkcs8 = converted("pkcs8", "pkey -aes128 -passout pass:hunter2", &client.key);
    let legacy = converted("legacy", "ec -aes128 -passout pass:hunter2", &client.key);
    for (cert, key, problem) in [
        (&client.cert, &openssl.ca.key, "does not match the first certificate in `cert`"),
        (&p521.cert, &p521.key, "contains an unsupported key"),
        (&der, &client.key, "is DER, not PEM"),
        (&client.cert, &pkcs8, "is encrypted"),
        (&client.cert, &legacy, "is encrypted"),
    ] {
        let tls = Tls::new().ca(&openssl.ca.cert).cert(cert, key);
        let error = Builder::new().node("rediss://127.0.0.1:1").tls(tls).connect_lazily();
        let error = error.map(drop).unwrap_err().to_string();
        assert!(error.contains(problem), "{problem}: {error}");
    }
}
