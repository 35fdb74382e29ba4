//! What is in files: passwords and certificates. They are read at each connect, so that one that was changed there needs
//! no restart.
//!
//! Never by whoever drives: a file on a mount that has died blocks for as long as it likes, and cannot be given up.

use std::{
    fs, io,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
};

use mio::Waker;

use super::tls::Client;
use crate::{
    config::{Config, Credentials, NodeConfig, Secret, Tls},
    error::{ConfigError, ConnectError, NodeError},
    redlock::util::nodes::NodeId,
};

/// An event loop's way to the files.
#[derive(Debug)]
pub(super) struct Reader {
    waker: Arc<Waker>,
    answers: (Sender<Contents>, Receiver<Contents>),
}

/// What was in a node's files.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) node: NodeId,
    pub(super) credentials: Option<Result<Credentials, NodeError>>,
    pub(super) tls: Option<Client>,
}

impl Reader {
    /// `waker` is woken for each answer.
    pub(super) fn new(waker: Arc<Waker>) -> Self {
        Self { waker, answers: channel() }
    }

    /// Begins to read. What comes of it comes by [`poll`](Self::poll), perhaps never.
    pub(super) fn read(
        &self,
        node: NodeId,
        login: Option<Login>,
        mut tls: Option<Client>,
    ) -> io::Result<()> {
        let (answers, waker) = (self.answers.0.clone(), self.waker.clone());
        let read = move || {
            let credentials = login.map(|login| login.credentials());
            tls.iter_mut().for_each(Client::renew);
            // Neither fails but for a locker that is gone.
            let _ = answers.send(Contents { node, credentials, tls });
            let _ = waker.wake();
        };
        thread::Builder::new().name("quorlock-read".into()).spawn(read).map(drop)
    }

    pub(super) fn poll(&self) -> Option<Contents> {
        self.answers.1.try_recv().ok()
    }
}

/// Why there is no connection yet where they are still being read.
pub(super) fn unread() -> NodeError {
    let text = "the files with its password or certificates were not read in time";
    io::Error::new(io::ErrorKind::TimedOut, text).into()
}

/// What each node's connections are to be secured with, if they are. Waits for files no longer than for a connect.
pub(super) fn clients(config: &Config) -> Result<Vec<Option<Client>>, ConnectError> {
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
    let (answers, loaded) = channel();
    let nodes = config.nodes.clone();
    let read = move || drop(answers.send(load(&nodes)));
    let thread = thread::Builder::new().name("quorlock-read".into()).spawn(read);
    thread.map_err(|error| ConnectError::Io(error.into()))?;
    let late = |_| ConfigError::setting("tls", "its files were not read in time".into());
    Ok(loaded.recv_timeout(config.connect_timeout()).map_err(late)??)
}

/// What to log in to a node with, now. For a thread that may wait for it.
pub(super) fn credentials(node: &NodeConfig) -> Result<Credentials, NodeError> {
    let login = Login::of(node);
    login.map_or_else(|| Ok(node.credentials.clone()), |login| login.credentials())
}

/// Credentials whose password is in a file.
#[derive(Clone, Debug)]
pub(super) struct Login {
    user: Option<Secret>,
    file: PathBuf,
}

impl Login {
    pub(super) fn of(node: &NodeConfig) -> Option<Self> {
        let file = node.password_file.clone()?;
        Some(Self { user: node.credentials.user.clone(), file })
    }

    fn credentials(&self) -> Result<Credentials, NodeError> {
        let path = self.file.display();
        let fails = |error: io::Error| {
            io::Error::new(error.kind(), format!("the password file {path}: {error}"))
        };
        let mut password = fs::read(&self.file).map_err(fails)?;
        // Editors and `echo` put it there.
        while password.last().is_some_and(|byte| b"\r\n".contains(byte)) {
            password.pop();
        }
        if password.is_empty() {
            return Err(fails(io::Error::new(io::ErrorKind::InvalidData, "it is empty")).into());
        }
        Ok(Credentials { user: self.user.clone(), password: Some(Secret::new(password)) })
    }
}
