//! The arguments that select the nodes, shared by every subcommand that connects to them.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Args;

use crate::{
    NodeConfig, Settings,
    cli::{exit::Failure, parse},
};

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// URL of a node; repeat the option for each node. Default: QUORLOCK_NODES.
    ///
    /// Use redis://[user:password@]host[:port][/db], rediss://... for TLS, unix:/path, redis+sentinel://host,host/service
    /// or redis+cluster://host,host. A TLS URL accepts ?ca=FILE, pin, cert, key and server_name. Use an odd number of nodes.
    ///
    /// QUORLOCK_NODES takes URLs separated by commas or spaces, and keeps passwords out of the process list. In that
    /// variable, write a comma in a password as %2C.
    #[arg(short = 'N', long = "node", value_name = "URL")]
    urls: Vec<String>,

    /// Prefix for all keys on the nodes. Clients with different prefixes do not exclude each other.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) key_prefix: Option<OsString>,

    /// Time limit for connecting to a node, including the DNS lookup and the handshake. Default: 1s.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    connect_timeout: Option<Duration>,

    /// Configuration file (see quorlock config --help). Default: QUORLOCK_CONFIG, then ~/.config/quorlock.toml, then
    /// /etc/quorlock.toml.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Group to use from the configuration file. Default: QUORLOCK_GROUP, then the file's default or only group.
    #[arg(short, long, value_name = "NAME")]
    pub(crate) group: Option<String>,
}

impl NodeArgs {
    pub(crate) fn settings(&self) -> Result<Settings, Failure> {
        let nodes: Result<Vec<NodeConfig>, _> = self.urls.iter().map(|url| url.parse()).collect();
        Ok(Settings {
            nodes: nodes.map_err(Failure::usage)?,
            key_prefix: self.key_prefix.as_ref().map(|prefix| prefix.to_string_lossy().into()),
            connect_timeout: self.connect_timeout,
            ..Settings::default()
        })
    }
}
