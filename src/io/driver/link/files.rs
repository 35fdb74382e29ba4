//! Reads password and certificate files. They are read again for each connection attempt, so
//! changing them needs no restart.
//!
//! The event loop never reads them itself, because a read from a dead network mount can block
//! indefinitely and cannot be cancelled.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
};

use mio::Waker;

use crate::{
    config::{Builder, Config, Credentials, FileKind, NodeConfig, Secret, Tls},
    error::{ConfigError, ConnectError, NodeError},
    io::driver::{system::is_pipe, tls::Client},
    redlock::util::NodeId,
    text::printable_path,
};

/// Reads files on helper threads for an event loop.
#[derive(Debug)]
pub(crate) struct FileReader {
    waker: Arc<Waker>,
    results: (Sender<FileContents>, Receiver<FileContents>),
}

/// The result of reading one node's password and certificate files.
#[derive(Debug)]
pub(crate) struct FileContents {
    pub(crate) node: NodeId,
    pub(crate) credentials: Option<Result<Credentials, NodeError>>,
    pub(crate) tls: Option<Client>,
}

impl FileReader {
    /// Creates a reader that wakes `waker` whenever a read finishes.
    pub(crate) fn new(waker: Arc<Waker>) -> Self {
        Self { waker, results: channel() }
    }

    /// Starts to read a node's password and certificate files on a new thread. [`poll`](Self::poll)
    /// returns the result, unless the read blocks for ever.
    pub(crate) fn read(
        &self,
        node: NodeId,
        password_file: Option<PasswordFile>,
        mut tls: Option<Client>,
    ) -> io::Result<()> {
        let results = self.results.0.clone();
        let waker = self.waker.clone();
        let read = move || {
            let credentials = password_file.map(|password_file| password_file.credentials());
            tls.iter_mut().for_each(Client::reload);
            // These fail only if the event loop no longer exists.
            let _ = results.send(FileContents { node, credentials, tls });
            let _ = waker.wake();
        };
        thread::Builder::new().name("quorlock-read".into()).spawn(read).map(drop)
    }

    pub(crate) fn poll(&self) -> Option<FileContents> {
        self.results.1.try_recv().ok()
    }
}

/// Returns the error for a connection attempt that timed out while its password or certificate
/// files were being read.
pub(crate) fn read_timeout_error() -> NodeError {
    let text = "timed out reading the password or certificate files";
    io::Error::new(io::ErrorKind::TimedOut, text).into()
}

/// Builds the TLS client for each node that uses TLS. Blocks while the configured certificate files
/// are read. The time limit is the longest connect timeout of any node.
pub(crate) fn tls_clients(config: &Config) -> Result<Vec<Option<Client>>, ConnectError> {
    let load = |nodes: &[NodeConfig]| {
        let client = |node: &NodeConfig| {
            node.tls.as_ref().map(|tls| Client::new(tls, node.address())).transpose()
        };
        nodes.iter().map(client).collect::<Result<_, ConfigError>>()
    };
    let has_files = |node: &NodeConfig| node.tls.as_ref().is_some_and(Tls::has_files);
    if !config.nodes.iter().any(has_files) {
        return Ok(load(&config.nodes)?);
    }
    let nodes = config.nodes.clone();
    let late = || {
        ConfigError::setting("tls", format!("timed out reading the certificate files{SLOW_FILE}"))
    };
    Ok(read_in_time(config, move || load(&nodes))?.ok_or_else(late)??)
}

/// Runs `read` on a new thread. Returns `None` if it exceeds the longest connect timeout.
fn read_in_time<T: Send + 'static>(
    config: &Config,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<Option<T>, ConnectError> {
    let (sender, result) = channel();
    let read = move || drop(sender.send(read()));
    let thread = thread::Builder::new().name("quorlock-read".into()).spawn(read);
    thread.map_err(|error| ConnectError::Io(error.into()))?;
    Ok(result.recv_timeout(config.connect_timeout()).ok())
}

/// # Inspection
impl Builder {
    /// Checks the settings and the password and certificate files, without contacting any node.
    ///
    /// A password file that is a pipe is not checked, because that would consume the password.
    ///
    /// # Errors
    ///
    /// Returns [`ConnectError::Config`] for the first invalid setting or unusable file, and
    /// [`ConnectError::Io`] if no thread can be started to read the files.
    ///
    /// # Blocking
    ///
    /// Blocks while the files are read, for at most the [connect timeout](Self::connect_timeout)
    /// per file.
    ///
    /// # Examples
    ///
    /// ```
    /// let builder = quorlock::Builder::new().node("redis://10.0.0.1");
    /// assert!(builder.validate().is_ok());
    /// assert!(builder.password_file("/no/such/file").validate().is_err());
    /// ```
    pub fn validate(&self) -> Result<(), ConnectError> {
        let config = self.clone().parse()?;
        let sentinels: Vec<_> = config.nodes.iter().flat_map(NodeConfig::sentinels).collect();
        for file in config.nodes.iter().chain(&sentinels).filter_map(PasswordFile::of) {
            let late = format!("timed out reading {}{SLOW_FILE}", printable_path(&file.file));
            let check = move || match is_pipe(&file.file) {
                true => Ok(()),
                false => file.read().map(drop).map_err(|error| error.to_string()),
            };
            let checked = read_in_time(&config, check)?.unwrap_or(Err(late));
            checked.map_err(|reason| ConfigError::setting("password_file", reason))?;
        }
        tls_clients(&config).map(drop)
    }
}

/// Returns a node's current credentials, reading its password file if it has one. This can block
/// indefinitely.
pub(crate) fn credentials(node: &NodeConfig) -> Result<Credentials, NodeError> {
    PasswordFile::of(node).map_or_else(|| Ok(node.credentials.clone()), |file| file.credentials())
}

/// Credentials whose password is in a file.
#[derive(Clone, Debug)]
pub(crate) struct PasswordFile {
    user: Option<Secret>,
    pub(crate) file: PathBuf,
    /// The password that the connection was last given.
    pub(crate) current: Option<Secret>,
}

impl PasswordFile {
    pub(crate) fn of(node: &NodeConfig) -> Option<Self> {
        let file = node.password_file.clone()?;
        Some(Self { user: node.credentials.user.clone(), file, current: None })
    }

    /// Records that the file contains `password`. Returns the credentials if they have changed.
    pub(crate) fn rotate(&mut self, password: Secret) -> Option<Credentials> {
        let previous = self.current.replace(password);
        (previous != self.current)
            .then(|| Credentials { user: self.user.clone(), password: self.current.clone() })
    }

    fn credentials(&self) -> Result<Credentials, NodeError> {
        let password = self.read().map_err(|error| match error.kind() {
            // Unlike a missing or empty file, this one is not waiting to be written.
            io::ErrorKind::FileTooLarge | io::ErrorKind::InvalidInput => {
                NodeError::Config(error.to_string().into())
            }
            _ => error.into(),
        })?;
        Ok(Credentials { user: self.user.clone(), password: Some(Secret::new(password)) })
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        FileKind::Password.read(&self.file).map_err(|error| {
            let is_drained = error.kind() == io::ErrorKind::InvalidData && is_pipe(&self.file);
            let path = printable_path(&self.file);
            let hint = if is_drained { DRAINED_PIPE } else { "" };
            let message = format!("cannot read the password file {path}: {error}{hint}");
            io::Error::new(error.kind(), message)
        })
    }
}

const SLOW_FILE: &str = "; check the file system, or raise connect_timeout";
const DRAINED_PIPE: &str = "; a pipe delivers the password only once, but every connection reads \
                            it, so use a regular file or set the password directly";
