//! Whom to trust, who we are, and which name to expect. Files are named here and read by whoever connects.

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    panic::{RefUnwindSafe, UnwindSafe},
    path::PathBuf,
    sync::Arc,
};

use rustls::ClientConfig;

use crate::{config::credentials::Secret, error::ConfigError};

/// How nodes at `rediss://` URLs are known to be the right ones, and we to them.
///
/// By default a node's certificate must be from an authority that the system trusts and name the URL's host, and it is
/// shown none of ours. Where nodes differ, a node's URL says what is different: `?ca=/path`, `cert`, `key` and
/// `server_name`, each as the method that is called so.
///
/// Files are PEM. Each time a node is connected to, those that have changed are read again, so that renewing a
/// certificate takes no restart; connections that there are stay. What cannot be read in time, or not be used, leaves the
/// former in use, and [`NodeStats::stale_certificates`](crate::NodeStats::stale_certificates) says why.
///
/// The cryptography is rustls' default of the process (`CryptoProvider::install_default`), else ring's where the feature
/// `tls-ring` is on.
///
/// # Examples
///
/// ```no_run
/// use quorlock::{Builder, Tls};
///
/// let nodes = ["rediss://10.0.0.1", "rediss://10.0.0.2", "rediss://10.0.0.3"];
/// let tls = Tls::new().ca("/etc/redis/ca.pem").server_name("locks.internal");
/// let locker = Builder::new().nodes(nodes).tls(tls).connect()?;
/// # Ok::<(), quorlock::ConnectError>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "it does nothing until a builder has it"]
pub struct Tls {
    /// `None` is whom the system trusts.
    pub(crate) ca: Option<Pem>,
    /// Invariant, once parsed: there is a key for it, and none without.
    pub(crate) cert: Option<Pem>,
    pub(crate) key: Option<Pem>,
    /// `None` is the URL's host.
    pub(crate) server_name: Option<String>,
    pub(crate) is_modern: bool,
    /// Invariant, once parsed: in place of all but the name.
    pub(crate) config: Option<Arc<ClientConfig>>,
}

// `ClientConfig` lacks these traits because it holds trait objects. They are `Sync` and shared
// between connections, and this crate never modifies the configuration.
impl RefUnwindSafe for Tls {}
impl UnwindSafe for Tls {}

/// A PEM file, or what is in one.
#[derive(Clone, Debug)]
pub(crate) enum Pem {
    File(PathBuf),
    Text(Secret),
}

impl Tls {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the authorities in this file, and no others.
    ///
    /// They are the issuers of the nodes' certificates. A node's own certificate does not do.
    pub fn ca(mut self, file: impl Into<PathBuf>) -> Self {
        self.ca = Some(Pem::File(file.into()));
        self
    }

    /// The same with what would be in the file.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca = Some(Pem::Text(Secret::new(pem.into())));
        self
    }

    /// Shows the nodes the certificate in the first file, with those between it and its authority behind it, whose key
    /// is in the second.
    pub fn cert(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        (self.cert, self.key) = (Some(Pem::File(cert.into())), Some(Pem::File(key.into())));
        self
    }

    /// The same with what would be in the files.
    pub fn cert_pem(mut self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        let text = |pem| Some(Pem::Text(Secret::new(pem)));
        (self.cert, self.key) = (text(cert.into()), text(key.into()));
        self
    }

    /// The name or address that a node's certificate must have, in place of the URL's host.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Speaks TLS 1.3 alone. By default it may be 1.2.
    pub fn only_tls13(mut self) -> Self {
        self.is_modern = true;
        self
    }
}

impl Pem {
    fn file(&self) -> Option<&[u8]> {
        match self {
            Self::File(path) => Some(path.as_os_str().as_bytes()),
            Self::Text(_) => None,
        }
    }
}

/// A ready configuration of rustls 0.23, which replaces everything here but the [`server_name`](Tls::server_name). Only
/// how sessions are resumed is not taken from it: each node has a store of its own.
impl From<Arc<ClientConfig>> for Tls {
    fn from(config: Arc<ClientConfig>) -> Self {
        Self { config: Some(config), ..Self::default() }
    }
}

impl Tls {
    /// What a URL says where it says no more than that there is to be TLS.
    pub(crate) fn for_url() -> Result<Self, &'static str> {
        Ok(Self::default())
    }

    /// What settings say, if they say anything.
    #[cfg(feature = "serde")]
    pub(crate) fn of_files(
        ca: Option<PathBuf>,
        cert: Option<PathBuf>,
        key: Option<PathBuf>,
        server_name: Option<String>,
    ) -> Option<Self> {
        let [ca, cert, key] = [ca, cert, key].map(|file| file.map(Pem::File));
        let is_said = ca.is_some() || cert.is_some() || key.is_some() || server_name.is_some();
        is_said.then_some(Self { ca, cert, key, server_name, ..Self::default() })
    }

    /// Whether any of it is in a file.
    pub(crate) fn has_files(&self) -> bool {
        let pems = [&self.ca, &self.cert, &self.key];
        pems.into_iter().any(|pem| matches!(pem, Some(Pem::File(_))))
    }

    /// What a URL says of it, by name.
    pub(crate) fn parameters(&self) -> [(&'static str, Option<&[u8]>); 4] {
        let [ca, cert, key] =
            [&self.ca, &self.cert, &self.key].map(|pem| pem.as_ref().and_then(Pem::file));
        let server_name = self.server_name.as_deref().map(str::as_bytes);
        [("ca", ca), ("cert", cert), ("key", key), ("server_name", server_name)]
    }

    /// Takes a parameter of a URL.
    pub(crate) fn set(&mut self, name: &str, value: Vec<u8>) -> Result<(), &'static str> {
        if value.is_empty() {
            return Err(BAD_EMPTY);
        }
        let slot = match name {
            "ca" => &mut self.ca,
            "cert" => &mut self.cert,
            "key" => &mut self.key,
            _ => {
                self.server_name = Some(String::from_utf8(value).map_err(|_| BAD_NAME)?);
                return Ok(());
            }
        };
        *slot = Some(Pem::File(OsString::from_vec(value).into()));
        Ok(())
    }

    /// What a node's URL says, and for the rest what is said of all nodes.
    pub(crate) fn parse(self, common: Option<&Self>) -> Result<Self, ConfigError> {
        let common = common.cloned().unwrap_or_default();
        let (cert, key) = match (self.cert, self.key) {
            (None, None) => (common.cert, common.key),
            own => own,
        };
        let tls = Self {
            ca: self.ca.or(common.ca),
            cert,
            key,
            server_name: self.server_name.or(common.server_name),
            is_modern: common.is_modern,
            config: common.config,
        };
        let fault = if tls.cert.is_some() != tls.key.is_some() {
            "a certificate (cert) and its key (key) are given together"
        } else if tls.config.is_some() && (tls.ca.is_some() || tls.cert.is_some() || tls.is_modern)
        {
            "a ready configuration has its own ca, cert, key and versions: there can be no others"
        } else {
            return Ok(tls);
        };
        Err(ConfigError::setting("tls", fault.into()))
    }
}

const BAD_EMPTY: &str = "a parameter has no value";
const BAD_NAME: &str = "server_name is neither a host's name nor an address";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::Builder, error::ConfigError};

    fn parsed(url: &str, common: Option<Tls>) -> Result<Tls, ConfigError> {
        let builder = Builder::new().node(url);
        let builder = common.into_iter().fold(builder, Builder::tls);
        Ok(builder.parse()?.nodes[0].tls.as_ref().unwrap().clone())
    }

    fn shown(tls: &Tls) -> [String; 4] {
        let pem = |pem: &Option<Pem>| match pem {
            Some(Pem::File(path)) => path.display().to_string(),
            Some(Pem::Text(_)) => "text".into(),
            None => String::new(),
        };
        [pem(&tls.ca), pem(&tls.cert), pem(&tls.key), tls.server_name.clone().unwrap_or_default()]
    }

    #[test]
    fn a_nodes_url_comes_before_what_is_said_of_all() {
        let common = || Some(Tls::new().ca("/ca").cert_pem("c", "k").server_name("n"));
        for (url, of_one, of_all) in [
            ("rediss://a", ["", "", "", ""], ["/ca", "text", "text", "n"]),
            ("valkeys://a/2?ca=/o%26wn", ["/o&wn", "", "", ""], ["/o&wn", "text", "text", "n"]),
            ("rediss://:p@a?cert=c&key=k", ["", "c", "k", ""], ["/ca", "c", "k", "n"]),
            ("rediss://a/?server_name=m", ["", "", "", "m"], ["/ca", "text", "text", "m"]),
        ] {
            assert_eq!(shown(&parsed(url, None).unwrap()), of_one, "{url}");
            assert_eq!(shown(&parsed(url, common()).unwrap()), of_all, "{url}");
        }
        let clear = Builder::new().node("redis://a").tls(Tls::new()).parse().unwrap();
        assert!(clear.nodes[0].tls.is_none());
    }

    #[test]
    fn what_does_not_go_together_is_refused() {
        for (url, common, reason) in [
            ("rediss://a?cert=c", None, "given together"),
            ("rediss://a?key=k", Some(Tls::new().cert("c", "k")), "given together"),
        ] {
            let error = parsed(url, common).unwrap_err().to_string();
            assert!(error.starts_with("a:6379: tls: ") && error.contains(reason), "{url}: {error}");
        }
    }

    #[test]
    fn unknown_parameters_are_refused_by_the_name_that_there_is() {
        for (query, reason) in [
            ("ssl_ca_certs=/ca", "called ca"),
            ("tls-key=k", "called key"),
            ("ssl_certfile=c", "called cert"),
            ("sni=a", "called server_name"),
            ("ssl_cert_reqs=none", "always checked"),
            ("ca=", "no value"),
            ("ca=a&ca=b", "ca is given twice"),
            ("server_name=a&server_name=b", "server_name is given twice"),
        ] {
            let error = parsed(&format!("rediss://a?{query}"), None).unwrap_err().to_string();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }

    #[test]
    fn a_key_is_never_shown() {
        let text = format!("{:?}", Tls::new().cert_pem("hunter1", "hunter2"));
        assert!(!text.contains("hunter") && text.contains("***"), "{text}");
        // As numbers, neither.
        assert!(!text.contains("104, 117"), "{text}");
    }
}
