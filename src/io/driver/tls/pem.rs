//! Loads certificates and keys from PEM, and detects changes to their files.

use std::{
    fs,
    sync::{Arc, OnceLock},
};

use rustls::{
    RootCertStore,
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::CertifiedKey,
};

use super::certificate::Certificate;
use crate::{
    config::{FileKind, Pem},
    io::driver::system::FileStamp,
};

/// Identifies the contents of a PEM file without reading it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct FileVersion(FileStamp);

impl FileVersion {
    /// Returns the current version of a PEM file, or `None` for inline PEM or if the file's
    /// metadata cannot be read.
    pub(super) fn of(pem: &Pem) -> Option<Self> {
        let Pem::File(path) = pem else {
            return None;
        };
        Some(Self(FileStamp::new(&fs::metadata(path).ok()?)))
    }
}

/// Loads the certificates in `pem` as trusted authorities.
pub(super) fn authorities(pem: &Pem) -> Result<Arc<RootCertStore>, String> {
    let mut store = RootCertStore::empty();
    for certificate in certificates("ca", pem)? {
        store.add(certificate).map_err(|_| fault("ca", pem, NOT_X509))?;
    }
    Ok(store.into())
}

/// Returns the system's trusted authorities. There are hundreds, so they are loaded once per
/// process. A failure is cached too.
pub(super) fn system_authorities() -> Result<Arc<RootCertStore>, String> {
    static STORE: OnceLock<Result<Arc<RootCertStore>, String>> = OnceLock::new();
    let load = || {
        let found = rustls_native_certs::load_native_certs();
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(found.certs);
        if store.is_empty() {
            let why = found.errors.first().map_or_default(|error| format!(" ({error})"));
            return Err(format!(
                "no system root certificates were found{why}; install them, or set `ca` or `pin`"
            ));
        }
        Ok(store.into())
    };
    STORE.get_or_init(load).clone()
}

/// Loads the client certificate chain and its private key.
///
/// The server decides which certificates it accepts. This function therefore compares the keys
/// itself, because the check in rustls rejects X.509 v1 certificates.
pub(super) fn identity(
    cert: &Pem,
    key: &Pem,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let chain = certificates("cert", cert)?;
    let certificate = Certificate::parse(&chain[0]).ok_or_else(|| fault("cert", cert, NOT_X509))?;
    let signer = provider.key_provider.load_private_key(private_key(key)?);
    let signer = signer.map_err(|_| fault("key", key, UNSUPPORTED_KEY))?;
    if signer.public_key().is_some_and(|public| *public != *certificate.key_info) {
        return Err(fault("key", key, WRONG_KEY));
    }
    Ok(CertifiedKey::new(chain, signer))
}

/// Loads the certificates of the given setting. Fails if there are none.
fn certificates(setting: &str, pem: &Pem) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read(setting, pem)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) if Certificate::parse(&text).is_some() => Err(fault(setting, pem, DER)),
        Ok(_) => Err(fault(setting, pem, NO_CERTIFICATE)),
        Err(_) => Err(fault(setting, pem, NOT_PEM)),
    }
}

fn private_key(pem: &Pem) -> Result<PrivateKeyDer<'static>, String> {
    let text = read("key", pem)?;
    // The PEM error is not shown, because it can quote a line of the key.
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| {
        let problem = match error {
            // Both PKCS #8 and the older OpenSSL format have this word in their header.
            _ if String::from_utf8_lossy(&text).contains("ENCRYPTED") => ENCRYPTED_KEY,
            pem::Error::NoItemsFound => NO_KEY,
            _ => NOT_PEM,
        };
        fault("key", pem, problem)
    })
}

fn read(setting: &str, pem: &Pem) -> Result<Vec<u8>, String> {
    match pem {
        Pem::File(path) => FileKind::Certificate
            .read(path)
            .map_err(|error| fault(setting, pem, &format!("cannot be read: {error}"))),
        Pem::Text(text) => Ok(text.as_bytes().into()),
    }
}

/// Formats a problem with the file or in-memory data of the given setting.
fn fault(setting: &str, pem: &Pem, problem: &str) -> String {
    match pem {
        Pem::File(path) => format!("the `{setting}` file {path:?} {problem}"),
        Pem::Text(_) => format!("the `{setting}` data {problem}"),
    }
}

const DER: &str = "is DER, not PEM; convert it with `openssl x509 -inform der -in FILE`";
const ENCRYPTED_KEY: &str = "is encrypted; decrypt it with `openssl pkey -in FILE`";
const NO_CERTIFICATE: &str = "contains no certificate; expected PEM with a BEGIN CERTIFICATE line";
const NO_KEY: &str = "contains no private key; expected PEM with a BEGIN PRIVATE KEY line";
const NOT_PEM: &str = "is not valid PEM; check that it is complete and has its line breaks";
const NOT_X509: &str = "contains a malformed certificate; check it with `openssl x509 -in FILE`";
const UNSUPPORTED_KEY: &str =
    "contains an unsupported key; use RSA (2048 to 4096 bits), P-256, P-384 or Ed25519";
const WRONG_KEY: &str = "does not match the first certificate in `cert`; use that certificate's key, and put any CA certificates after it";
