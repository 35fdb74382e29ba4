//! Loads certificates and keys from PEM, and detects changes to their files.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    sync::{Arc, OnceLock},
};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use crate::config::Pem;

/// File metadata that changes when a file is modified or replaced.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct FileVersion {
    inode: (u64, u64),
    size: u64,
    changed: (i64, i64),
}

impl FileVersion {
    /// Returns the current version of a PEM file, or `None` for inline PEM or if the file's
    /// metadata cannot be read.
    pub(super) fn of(pem: &Pem) -> Option<Self> {
        let Pem::File(path) = pem else {
            return None;
        };
        let file = fs::metadata(path).ok()?;
        Some(Self {
            inode: (file.dev(), file.ino()),
            size: file.size(),
            changed: (file.ctime(), file.ctime_nsec()),
        })
    }
}

/// Loads the certificates in `pem` as trusted authorities.
pub(super) fn authorities(pem: &Pem) -> Result<Arc<RootCertStore>, String> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(pem)? {
        store.add(certificate).map_err(|error| fault(pem, &error.to_string()))?;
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
            let why = found.errors.first().map(|error| format!(": {error}")).unwrap_or_default();
            return Err(format!("the system trusts no authority{why}; say whom to trust by `ca`"));
        }
        Ok(store.into())
    };
    STORE.get_or_init(load).clone()
}

/// Loads the certificates in `pem`. Fails if there are none.
pub(super) fn certificates(pem: &Pem) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read(pem)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match found {
        Ok(found) if found.is_empty() => Err(fault(pem, "there is no certificate in it")),
        Ok(found) => Ok(found),
        Err(error) => Err(fault(pem, &error.to_string())),
    }
}

pub(super) fn key(pem: &Pem) -> Result<PrivateKeyDer<'static>, String> {
    let none = |_| fault(pem, "there is no private key in it that is not encrypted");
    PrivateKeyDer::from_pem_slice(&read(pem)?).map_err(none)
}

fn read(pem: &Pem) -> Result<Vec<u8>, String> {
    match pem {
        Pem::File(path) => fs::read(path).map_err(|error| fault(pem, &error.to_string())),
        Pem::Text(text) => Ok(text.as_bytes().into()),
    }
}

pub(super) fn fault(pem: &Pem, what: &str) -> String {
    match pem {
        Pem::File(path) => format!("{}: {what}", path.display()),
        Pem::Text(_) => format!("the given PEM: {what}"),
    }
}
