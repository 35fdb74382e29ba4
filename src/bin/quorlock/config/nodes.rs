//! The arguments that select the nodes, shared by every subcommand that connects to them.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Args;
use quorlock::{NodeConfig, Settings};

use crate::{exit::Failure, parse};

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// A node: redis://[user:password@]host[:port][/db], by TLS rediss://… (with ?ca=FILE for an authority that the
    /// system does not know, and cert, key and server_name alike), unix:/path, redis+sentinel://host,host,host/service for
    /// the master that these sentinels name, or redis+cluster://host,host for a whole cluster. Give each of them, an odd number in all.
    /// Default: the environment variable QUORLOCK_NODES, URLs with commas or spaces between them (which keeps
    /// passwords out of the process list; a comma in a password is %2C there).
    #[arg(short = 'N', long = "node", value_name = "URL")]
    urls: Vec<String>,

    /// What the keys on the nodes start with.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) key_prefix: Option<OsString>,

    /// How long connecting to a node may take, from looking up its name to its first answer. For nodes that are far
    /// away. Default: 1s.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::duration)]
    connect_timeout: Option<Duration>,

    /// A file with groups of nodes and their settings. Default: QUORLOCK_CONFIG, ~/.config/quorlock.toml,
    /// /etc/quorlock.toml. See quorlock config --help.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// The group of that file that is meant. Default: QUORLOCK_GROUP, what the file says, or the only one.
    #[arg(short, long, value_name = "NAME")]
    pub(crate) group: Option<String>,
}

impl NodeArgs {
    pub(crate) fn settings(&self) -> Result<Settings, Failure> {
        let nodes: Result<Vec<NodeConfig>, _> = self.urls.iter().map(|url| url.parse()).collect();
        let mut settings = Settings::default();
        settings.nodes = nodes.map_err(Failure::usage)?;
        settings.key_prefix = self.key_prefix.as_ref().map(|it| it.to_string_lossy().into());
        settings.connect_timeout = self.connect_timeout;
        Ok(settings)
    }
}
