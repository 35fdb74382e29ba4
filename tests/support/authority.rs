//! A test certificate authority that writes server and client certificates to files.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use quorlock::testing::{Server, ServerBuilder, Servers};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

pub struct Authority {
    dir: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key.
#[derive(Clone)]
pub struct Issued {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Authority {
    pub fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name =
            format!("quorlock-ca-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let dir = std::env::temp_dir().join(&name);
        fs::create_dir(&dir).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = CertifiedIssuer::self_signed(params, new_key()).unwrap();
        fs::write(dir.join("ca.pem"), issuer.pem()).unwrap();
        Self { dir, issuer }
    }

    /// Returns the path of the CA certificate.
    pub fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Issues a certificate for the given host names and IP addresses.
    pub fn issue(&self, names: &[&str]) -> Issued {
        self.issue_with(names, |_| {})
    }

    pub fn issue_with(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Issued {
        let names: Vec<_> = names.iter().copied().map(String::from).collect();
        let mut params = CertificateParams::new(names).unwrap();
        change(&mut params);
        let key = new_key();
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        let number = fs::read_dir(&self.dir).unwrap().count();
        let file = |kind| self.dir.join(format!("{number}-{kind}.pem"));
        let issued = Issued { cert: file("cert"), key: file("key") };
        fs::write(&issued.cert, cert.pem()).unwrap();
        fs::write(&issued.key, key.serialize_pem()).unwrap();
        issued
    }

    /// Returns a builder for a server that presents `issued`.
    pub fn server(&self, issued: &Issued) -> ServerBuilder {
        speaking_tls(&issued.cert, &issued.key, &self.ca())
    }

    /// Starts `count` TLS servers that share one certificate.
    pub fn servers(&self, count: usize) -> Servers {
        let issued = self.issue(&["127.0.0.1", "localhost"]);
        Servers::start_each(count, self.server(&issued)).unwrap()
    }

    /// Appends a `ca` parameter to `url`, so that the client trusts this authority.
    pub fn trusted(&self, url: &str) -> String {
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}ca={}", self.ca().display())
    }

    pub fn trusted_urls(&self, servers: &[Server]) -> Vec<String> {
        servers.iter().map(|server| self.trusted(&crate::eager_url(server.tcp_url()))).collect()
    }
}

/// Returns a builder for a TLS server that uses these files.
///
/// Falls back to `redis-server` on the `PATH` if the server under test was built without TLS. The
/// server version makes no difference to a TLS client.
pub fn speaking_tls(cert: &Path, key: &Path, ca: &Path) -> ServerBuilder {
    let server = Server::builder().tls(cert, key, ca);
    if has_tls(cert, key, ca) { server } else { server.binary("redis-server") }
}

/// Returns `true` if the server under test was built with TLS.
pub fn has_tls(cert: &Path, key: &Path, ca: &Path) -> bool {
    static IS_BUILT_IN: OnceLock<bool> = OnceLock::new();
    *IS_BUILT_IN.get_or_init(|| Server::builder().tls(cert, key, ca).start().is_ok())
}

impl Drop for Authority {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Generates a P-256 key. The curve decides what a handshake costs a server, which tests and
/// benchmarks depend on.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}
