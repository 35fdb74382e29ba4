//! Certificates made with the `openssl` command, including kinds that rcgen cannot produce.

use std::{fs, path::Path, process::Command};

use quorlock::testing::ServerBuilder;
use test_support::authority::{Authority, Issued, speaking_tls};

pub(crate) const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
pub(crate) const P384: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-384";
pub(crate) const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";
pub(crate) const RSA: &str = "-newkey rsa:2048";
pub(crate) const ED25519: &str = "-newkey ed25519";

pub(crate) const IS_CA: &str = "basicConstraints=critical,CA:TRUE";
pub(crate) const LOOPBACK: &str = "subjectAltName=IP:127.0.0.1";

/// A temporary directory of certificates, with one CA whose common name is `Test CA`.
pub(crate) struct Openssl {
    pub(crate) ca: Issued,
    dir: Authority,
}

impl Openssl {
    /// Returns `None`, and reports the test as skipped, if OpenSSL 3 is not installed.
    pub(crate) fn new() -> Option<Self> {
        let version = Command::new("openssl").arg("version").output();
        if !version.is_ok_and(|output| output.stdout.starts_with(b"OpenSSL 3")) {
            println!("skipped: there is no `openssl` 3");
            return None;
        }
        let dir = Authority::new();
        Some(Self { ca: create(&dir, "Test CA", P256, &[IS_CA], None), dir })
    }

    /// Creates a certificate for `localhost` that the CA signed. Without extensions, it is X.509 v1.
    pub(crate) fn issue(&self, options: &str, extensions: &[&str]) -> Issued {
        self.create("localhost", options, extensions, Some(&self.ca))
    }

    /// Creates a certificate, which is self-signed if there is no `issuer`.
    pub(crate) fn create(
        &self,
        name: &str,
        options: &str,
        extensions: &[&str],
        issuer: Option<&Issued>,
    ) -> Issued {
        create(&self.dir, name, options, extensions, issuer)
    }

    /// Returns a builder for a server that presents `issued` and trusts the CA.
    pub(crate) fn server(&self, issued: &Issued) -> ServerBuilder {
        speaking_tls(&issued.cert, &issued.key, &self.ca.cert)
    }
}

/// Returns a certificate's fingerprint exactly as OpenSSL prints it.
pub(crate) fn fingerprint(issued: &Issued) -> String {
    run("x509 -noout -fingerprint -sha256", &issued.cert)
}

/// Returns a certificate's fingerprint as error messages show it.
pub(crate) fn digits(issued: &Issued) -> String {
    fingerprint(issued).split_once('=').unwrap().1.trim().replace(':', "")
}

/// Runs an OpenSSL command on a file and returns its output.
pub(crate) fn run(command: &str, input: &Path) -> String {
    let output =
        Command::new("openssl").args(command.split(' ')).arg("-in").arg(input).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn create(
    dir: &Authority,
    name: &str,
    options: &str,
    extensions: &[&str],
    issuer: Option<&Issued>,
) -> Issued {
    let number = fs::read_dir(dir.ca().parent().unwrap()).unwrap().count();
    let file = |kind| dir.ca().with_file_name(format!("{number}-{kind}.pem"));
    let issued = Issued { cert: file("cert"), key: file("key") };
    let succeeds = |format| {
        let mut command = Command::new("openssl");
        command.args(["req", format, "-config", "/dev/null", "-nodes", "-days", "30"]);
        command.args(options.split(' ')).args(["-subj", &format!("/CN={name}")]);
        command.args(extensions.iter().flat_map(|extension| ["-addext", extension]));
        command.arg("-out").arg(&issued.cert).arg("-keyout").arg(&issued.key);
        if let Some(issuer) = issuer {
            command.arg("-CA").arg(&issuer.cert).arg("-CAkey").arg(&issuer.key);
        }
        command.output().unwrap().status.success()
    };
    // OpenSSL 3.2 added `-x509v1`. Before that, `-x509` without extensions produces v1.
    assert!(extensions.is_empty() && succeeds("-x509v1") || succeeds("-x509"), "{options}");
    if extensions.is_empty() {
        assert!(run("x509 -noout -text", &issued.cert).contains("Version: 1 "));
    }
    issued
}
