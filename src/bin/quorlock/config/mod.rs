//! What holds for a command: of each setting what the arguments say, else the environment, else the file, else the
//! default. `quorlock config` shows all of it, and where it comes from.

mod environment;
mod file;
mod nodes;

use std::{
    ffi::OsString,
    fs,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    thread,
    time::Duration,
};

use quorlock::{Builder, ConfigError, InvalidRequest, Settings, ShardedBuilder};

pub(crate) use self::{
    environment::{NODES, SECRETS, normalize_variable},
    nodes::Nodes,
};
use crate::{
    exit::{End, Failure},
    say::{answer, say},
    system::identity,
};

/// Settings, and where they come from: what is first counts.
#[derive(Debug)]
pub(crate) struct Config {
    layers: Vec<(String, Settings)>,
    /// As it is: a file and the environment have none but text.
    key_prefix: Option<Vec<u8>>,
    password: Option<Vec<u8>>,
}

impl Config {
    /// Adds to what the arguments say; `nodes` are those of them that every command has.
    pub(crate) fn gather(nodes: &Nodes, args: Settings) -> Result<Self, Failure> {
        let args = nodes.settings()?.or(args);
        let selects_nodes =
            !args.nodes.is_empty() || nodes.group.is_some() || nodes.config.is_some();
        let environment = environment::settings(&args, selects_nodes)?;
        if nodes.key_prefix.is_none() {
            environment::warn_of_stripped_prefix();
        }
        let mut layers = vec![(String::from("argument"), args)];
        layers.extend(environment);
        // Who names other nodes does not mean the file's, nor is their password for others.
        let has_nodes = layers.iter().any(|(_, settings)| !settings.nodes.is_empty());
        layers.extend(file::settings(nodes, has_nodes)?);
        let mut defaults = Settings::defaults();
        defaults.ttl = Some(TTL);
        defaults.label = None; // Each process has its own.
        defaults.timeout = None; // Who runs a command waits for ever.
        layers.push((String::from("default"), defaults));
        let key_prefix = nodes.key_prefix.as_ref().map(|prefix| prefix.as_bytes().to_vec());
        Ok(Self { layers, key_prefix, password: environment::password() })
    }

    /// What holds where nothing else says anything.
    pub(crate) fn or(mut self, default: Settings) -> Self {
        self.layers.push((String::from("default"), default));
        self
    }

    /// All settings as they hold.
    pub(crate) fn settings(&self) -> Settings {
        let layers = self.layers.iter().map(|(_, settings)| settings.clone());
        let mut settings = layers.fold(Settings::default(), Settings::or);
        if self.password.is_some() {
            settings.password_file = None;
        }
        settings
    }

    /// For the nodes that have this resource.
    pub(crate) fn builder(&self, resource: &[u8]) -> Result<Builder, Failure> {
        let settings = self.settings();
        let builder = self.common(&settings)?;
        if settings.groups.is_empty() {
            return Ok(builder);
        }
        ShardedBuilder::from(settings)
            .settings(builder)
            .builder_of(resource)
            .map_err(Failure::usage)
    }

    /// For the nodes that have all of these, which are those of one group.
    pub(crate) fn builder_of_all(&self, resources: &[OsString]) -> Result<Builder, Failure> {
        let builder =
            self.builder(resources.first().map(|it| it.as_bytes()).unwrap_or_default())?;
        let groups = ShardedBuilder::from(self.settings());
        let mut names = resources.iter().filter_map(|it| groups.group_of(it.as_bytes()));
        let first = names.next().unwrap_or_default();
        match names.find(|other| *other != first) {
            Some(other) => {
                let names = [first, other].map(Into::into).into();
                Err(Failure::usage(InvalidRequest::SeveralGroups(names)))
            }
            None => Ok(builder),
        }
    }

    /// Asks about the nodes of each group, all at once, and gives the answers with the groups' names; about all nodes where there
    /// are no groups.
    pub(crate) fn ask_each<T: Send>(
        &self,
        ask: impl Fn(Builder) -> Result<T, ConfigError> + Copy + Send,
    ) -> Result<Vec<(Option<String>, T)>, Failure> {
        let groups = self.builders()?;
        thread::scope(|scope| {
            let asked = groups.into_iter().map(|(name, group)| {
                (name, thread::Builder::new().spawn_scoped(scope, move || ask(group)))
            });
            let answers = asked.collect::<Vec<_>>().into_iter().map(|(name, thread)| {
                let thread = thread.map_err(|error| {
                    Failure::system(format_args!("cannot start a thread: {error}"))
                })?;
                let answer = thread.join().map_err(|_| Failure::system("a thread has panicked"))?;
                Ok((name, answer.map_err(Failure::usage)?))
            });
            answers.collect()
        })
    }

    fn builders(&self) -> Result<Vec<(Option<String>, Builder)>, Failure> {
        let settings = self.settings();
        let builder = self.common(&settings)?;
        if settings.groups.is_empty() {
            return Ok(vec![(None, builder)]);
        }
        drop(self.builder(b"")?); // which finds the mistakes of any group
        let groups = settings.groups.into_iter().map(|(name, nodes)| {
            (Some(name), nodes.into_iter().fold(builder.clone(), Builder::node_config))
        });
        Ok(groups.collect())
    }

    /// What holds for all nodes, and the nodes that are in no group.
    fn common(&self, settings: &Settings) -> Result<Builder, Failure> {
        if settings.nodes.is_empty() && settings.groups.is_empty() {
            let message = format!(
                "no node is given: use --node URL, or set {NODES}, or write a file (quorlock config --help)"
            );
            return Err(Failure::usage(message));
        }
        let mut builder = Builder::from(settings.clone());
        if settings.label.is_none() {
            builder = builder.label(identity::label());
        }
        if let Some(prefix) = &self.key_prefix {
            builder = builder.key_prefix(&**prefix);
        }
        if let Some(password) = &self.password {
            builder = builder.password(&**password);
        }
        Ok(builder)
    }

    /// The numbers of nodes of which a lock may need a quorum.
    pub(crate) fn sizes(&self) -> Vec<usize> {
        let settings = self.settings();
        match settings.groups.len() {
            0 => vec![settings.nodes.len()],
            _ => settings.groups.values().map(Vec::len).collect(),
        }
    }
}

/// Says so if others can read the password.
pub(crate) fn warn_of_open_secrets(settings: &Settings) {
    let Some(path) = &settings.password_file else {
        return;
    };
    if fs::metadata(path).is_ok_and(|file| file.permissions().mode() & OTHERS_READ != 0) {
        say(format_args!("warning: everybody on this machine can read {}", path.display()));
    }
}

const OTHERS_READ: u32 = 0o004;

/// `quorlock config`: as a file could have it, with the source of each setting behind it.
pub(crate) fn main(nodes: &Nodes) -> Result<End, Failure> {
    let config = Config::gather(nodes, Settings::default())?;
    let mut text = String::new();
    let settings = toml::Table::try_from(config.settings()).map_err(Failure::system)?;
    for (key, value) in &settings {
        let has_it = |settings: &Settings| {
            toml::Table::try_from(settings).is_ok_and(|table| table.contains_key(key))
        };
        let source = config.layers.iter().find(|(_, settings)| has_it(settings));
        let source = source.map_or("", |(source, _)| source);
        text += &format!("{key} = {value} # {source}\n");
    }
    if config.password.is_some() {
        text += "# The password is hidden. It comes from QUORLOCK_PASSWORD\n";
    }
    answer(text)?;
    Ok(End::Code(0))
}

/// Longer than the library's: whoever waits for a machine that died is a script.
const TTL: Duration = Duration::from_secs(30);
