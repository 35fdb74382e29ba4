//! How a server is to be started, and which program it is.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

use super::server::Server;

/// How a server is started.
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until the server is started"]
pub struct ServerBuilder {
    binary: Option<PathBuf>,
    args: Vec<OsString>,
    persistent: bool,
    tls: bool,
}

impl ServerBuilder {
    /// Starts this program instead of the one that would be found.
    pub fn binary(mut self, binary: impl Into<PathBuf>) -> Self {
        self.binary = Some(binary.into());
        self
    }

    /// Sets a directive of the server's configuration: `config("maxclients", "1")`.
    pub fn config(mut self, directive: &str, value: &str) -> Self {
        self.args.extend([format!("--{directive}").into(), value.into()]);
        self
    }

    /// Has its port speak TLS, and nothing else, with what is in these PEM files: its certificate, the certificate's
    /// key, and the authorities for clients' certificates.
    ///
    /// Clients need none; `config("tls-auth-clients", "yes")` has them need one. Not every build of a server can do it.
    pub fn tls(mut self, cert: &Path, key: &Path, ca: &Path) -> Self {
        self.tls = true;
        for (what, file) in [("cert-file", cert), ("key-file", key), ("ca-cert-file", ca)] {
            self.args.extend([format!("--tls-{what}").into(), file.into()]);
        }
        self.config("tls-auth-clients", "no")
    }

    /// Whether it writes what it is told to disk (append-only file, once a second), so that a
    /// [`restart`](Server::restart) can keep it. By default it does not.
    pub fn persistent(mut self, persistent: bool) -> Self {
        self.persistent = persistent;
        self
    }

    /// Starts it, and waits until it answers and has loaded what data there is.
    ///
    /// # Errors
    ///
    /// If no server program is found, or it does not answer within 10 s: then with the end of its log.
    pub fn start(self) -> io::Result<Server> {
        let binary = self.binary.map_or_else(find_binary, Ok)?;
        let append_only = if self.persistent { "yes" } else { "no" };
        let mut args: Vec<OsString> = Vec::new();
        args.extend(["--appendonly", append_only, "--appendfsync", "everysec"].map(Into::into));
        args.extend(["--save", ""].map(Into::into));
        // Last, as the last of two counts.
        args.extend(self.args);
        Server::launch(binary, args, self.tls)
    }
}

impl Server {
    /// Starts a server without persistence.
    ///
    /// # Errors
    ///
    /// As [`ServerBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// The server is the program in the environment's `QUORLOCK_SERVER`, or else the `redis-server` or
    /// `valkey-server` on the `PATH`.
    pub fn builder() -> ServerBuilder {
        ServerBuilder { binary: None, args: Vec::new(), persistent: false, tls: false }
    }
}

fn find_binary() -> io::Result<PathBuf> {
    if let Some(binary) = std::env::var_os("QUORLOCK_SERVER").filter(|path| !path.is_empty()) {
        return Ok(binary.into());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let names = ["redis-server", "valkey-server"];
    let candidates = names.iter().flat_map(|name| {
        std::env::split_paths(&path).map(move |dir| dir.join(name)).collect::<Vec<_>>()
    });
    candidates.into_iter().find(|candidate| candidate.is_file()).ok_or_else(|| {
        let text = "neither redis-server nor valkey-server is on the PATH: install one (for example \
                    `apt install redis-server` or `brew install valkey`), or set QUORLOCK_SERVER \
                    to its path";
        io::Error::new(io::ErrorKind::NotFound, text)
    })
}
