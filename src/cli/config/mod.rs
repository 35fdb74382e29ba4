//! Layered configuration.
//!
//! In order of precedence, a setting comes from the arguments, the environment, the configuration
//! file or the defaults.

mod bare_ttl;
mod environment;
mod explain;
mod file;
mod invisible;
mod nodes;
mod scope;
mod show;
mod unused;

use std::{
    ffi::OsString,
    fmt, fs,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    thread,
    time::Duration,
};

pub(crate) use self::{
    bare_ttl::warn_about_bare_ttl_options,
    environment::{NODES, PASSWORD, SECRETS, fencing_parser, flag_parser, normalize_variable},
    nodes::NodeArgs,
    scope::Scope,
    show::main,
    unused::warn_about_option_variables,
};
use crate::{
    Builder, ConfigError, FileKind, InvalidRequest, KeyState, LockState, NodeStatus, Settings,
    ShardedBuilder,
    cli::{
        escape::{printable_path, quoted},
        exit::Failure,
        output::log,
        system::identity,
    },
    types::DEFAULT_TTL,
};

/// The settings from the arguments, the environment, the configuration file and the defaults.
///
/// Each source is stored as a separate layer, together with its name. Each environment variable
/// counts as its own source. If several layers set a value, the first one wins.
#[derive(Debug)]
pub(crate) struct Config {
    layers: Vec<(String, Settings)>,
    /// The raw bytes of `--key-prefix`. `Settings` can only hold a UTF-8 prefix.
    key_prefix: Option<Vec<u8>>,
    password: Option<Vec<u8>>,
    scope: Scope,
}

impl Config {
    /// Loads the settings from the arguments, the environment, the configuration file and the
    /// defaults. `nodes` holds the arguments that select the nodes, and `args` holds the settings
    /// from the subcommand's other arguments.
    pub(crate) fn load(nodes: &NodeArgs, args: Settings, scope: Scope) -> Result<Self, Failure> {
        let args = nodes.settings()?.or(args);
        let selects_nodes =
            !args.nodes.is_empty() || nodes.group.is_some() || nodes.config.is_some();
        let environment = environment::settings(&args, selects_nodes, scope)?;
        if nodes.key_prefix.is_none() {
            environment::warn_about_prefix();
        }
        let mut layers = vec![(String::from("argument"), args)];
        layers.extend(environment);
        let given = layers.iter().map(|(_, settings)| settings.clone());
        let given = given.fold(Settings::default(), Settings::or);
        layers.extend(file::settings(nodes, given)?);
        let mut defaults = Settings::defaults();
        let ttl_max = layers.iter().find_map(|(_, settings)| settings.ttl_max);
        defaults.ttl = Some(ttl_max.unwrap_or(DEFAULT_TTL).clamp(TTL_MIN, DEFAULT_TTL));
        defaults.timeout = None; // The command waits indefinitely by default.
        defaults.keep_alive = Some(true); // Only a `LocalLocker` has another default.
        layers.push((String::from("default"), defaults));
        let key_prefix = nodes.key_prefix.as_ref().map(|prefix| prefix.as_bytes().to_vec());
        Ok(Self { layers, key_prefix, password: environment::password(), scope })
    }

    /// Adds fallback settings, which apply only if no other source sets a value.
    pub(crate) fn or(mut self, default: Settings) -> Self {
        self.layers.push((String::from("default"), default));
        self
    }

    /// Returns the effective settings, merged from all sources in order of precedence.
    pub(crate) fn settings(&self) -> Settings {
        let layers = self.layers.iter().map(|(_, settings)| settings.clone());
        let mut settings = layers.fold(Settings::default(), Settings::or);
        if self.password.is_some() {
            settings.password_file = None;
        }
        settings
    }

    /// Returns `true` if an argument, a variable or the file sets the TTL.
    pub(crate) fn has_explicit_ttl(&self) -> bool {
        self.layers.iter().any(|(source, settings)| source != "default" && settings.ttl.is_some())
    }

    /// Returns the key of `resource` on the nodes, including the key prefix.
    pub(crate) fn key(&self, resource: &[u8]) -> Vec<u8> {
        let configured = self.settings().key_prefix.unwrap_or_default();
        [self.key_prefix.as_deref().unwrap_or(configured.as_bytes()), resource].concat()
    }

    /// Returns a builder for the nodes that are responsible for `resource`.
    pub(crate) fn builder(&self, resource: &[u8]) -> Result<Builder, Failure> {
        self.builder_of(&self.settings(), resource)
    }

    fn builder_of(&self, settings: &Settings, resource: &[u8]) -> Result<Builder, Failure> {
        let builder = self.base_builder(settings)?;
        if settings.groups.is_empty() {
            return Ok(builder);
        }
        ShardedBuilder::from(settings.clone())
            .settings(builder)
            .builder_of(resource)
            .map_err(Failure::usage)
    }

    /// Returns a builder for the nodes that are responsible for all of `resources`. Fails if
    /// sharding assigns the resources to different groups of nodes.
    pub(crate) fn builder_for_all(&self, resources: &[OsString]) -> Result<Builder, Failure> {
        let builder = self.builder(resources.first().map_or_default(|it| it.as_bytes()))?;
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

    /// Returns the state of `resource` on each node that is responsible for it.
    pub(crate) fn status(&self, resource: &[u8]) -> Result<Vec<NodeStatus>, Failure> {
        let nodes = self.builder(resource)?.status(resource).map_err(Failure::usage)?;
        let states = || nodes.iter().map(NodeStatus::state);
        if LockState::of(states()) == LockState::Unknown {
            self.explain_rejected_password(states().filter_map(|state| match state {
                KeyState::Unknown(error) => Some(error),
                _ => None,
            }));
        }
        Ok(nodes)
    }

    /// Warns about invisible characters in the password if one of `errors` is its rejection. They
    /// are valid in a password, so only a subcommand that fails should call this.
    pub(crate) fn explain_rejected_password(
        &self,
        errors: impl IntoIterator<Item = impl fmt::Display>,
    ) {
        // Redis 5 has no `WRONGPASS`.
        let is_rejection =
            |text: &str| text.contains("(WRONGPASS)") || text.contains("refused AUTH");
        if !errors.into_iter().any(|error| is_rejection(&error.to_string())) {
            return;
        }
        // Reading a pipe again could block.
        let (source, password) = match self.settings().password_file.filter(|path| path.is_file()) {
            Some(path) => (quoted(path.as_os_str().as_bytes()), FileKind::Password.read(path).ok()),
            None => (PASSWORD.into(), self.password.clone()),
        };
        let password = password.and_then(|bytes| String::from_utf8(bytes).ok());
        if let Some(flaw) = password.as_deref().and_then(invisible::in_password) {
            log(format_args!("warning: the password in {source} {flaw}"));
        }
    }

    /// Runs `query` on every group of nodes in parallel and returns each result with its group's
    /// name. If no groups are configured, returns one unnamed result for all nodes.
    pub(crate) fn query_groups<T: Send>(
        &self,
        query: impl Fn(Builder) -> Result<T, ConfigError> + Copy + Send,
    ) -> Result<Vec<(Option<String>, T)>, Failure> {
        let groups = self.builders()?;
        thread::scope(|scope| {
            let threads = groups.into_iter().map(|(name, group)| {
                (name, thread::Builder::new().spawn_scoped(scope, move || query(group)))
            });
            let results = threads.collect::<Vec<_>>().into_iter().map(|(name, thread)| {
                let thread = thread.map_err(|error| {
                    Failure::system(format_args!("cannot start a thread: {error}"))
                })?;
                let result = thread
                    .join()
                    .map_err(|_| Failure::system("internal error: a query thread panicked"))?;
                Ok((name, result.map_err(Failure::usage)?))
            });
            results.collect()
        })
    }

    /// Validates the groups of nodes, and returns a builder for each with the group's name.
    fn builders(&self) -> Result<Vec<(Option<String>, Builder)>, Failure> {
        let settings = self.settings();
        drop(self.builder_of(&settings, b"")?);
        Ok(group_builders(self.base_builder(&settings)?, &settings))
    }

    /// Returns a builder with the settings that are common to all groups of nodes. The builder also
    /// has the nodes that are configured outside any group.
    fn base_builder(&self, settings: &Settings) -> Result<Builder, Failure> {
        if settings.nodes.is_empty() && settings.groups.is_empty() {
            let message = format!(
                "no nodes are configured; pass --node URL, set {NODES}, or create a configuration file (see quorlock config --help)"
            );
            return Err(Failure::usage(message));
        }
        let mut own = settings.clone();
        self.scope.clear_unused(&mut own);
        let mut builder = Builder::from(own);
        if self.scope == Scope::Observe {
            // These settings decide whether a node is shown as quarantined. They must not be rejected.
            let longest = settings.ttl_max.or(settings.ttl).unwrap_or(DEFAULT_TTL);
            builder = builder.ttl(longest.clamp(TTL_MIN, TTL_MAX));
            builder = builder.restart_guard(settings.restart_guard.unwrap_or_default());
        }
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

    /// Returns the number of nodes in each group, or the total if no groups are configured.
    pub(crate) fn group_sizes(&self) -> Vec<usize> {
        let settings = self.settings();
        match settings.groups.len() {
            0 => vec![settings.nodes.len()],
            _ => settings.groups.values().map(Vec::len).collect(),
        }
    }
}

/// Returns a copy of `common` for each group of nodes, with the group's name and nodes. If there
/// are no groups, returns `common` itself without a name.
fn group_builders(common: Builder, settings: &Settings) -> Vec<(Option<String>, Builder)> {
    if settings.groups.is_empty() {
        return vec![(None, common)];
    }
    let groups = settings.groups.clone().into_iter().map(|(name, nodes)| {
        (Some(name), nodes.into_iter().fold(common.clone(), Builder::node_config))
    });
    groups.collect()
}

/// Warns if the password file is world-readable.
pub(crate) fn warn_if_password_readable(settings: &Settings) {
    let Some(path) = &settings.password_file else {
        return;
    };
    let is_exposed =
        |file: fs::Metadata| file.is_file() && file.permissions().mode() & OTHERS_READ != 0;
    if fs::metadata(path).is_ok_and(is_exposed) {
        log(format_args!(
            "warning: the password file {} is readable by all users; restrict it with chmod o-r",
            printable_path(path)
        ));
    }
}

const OTHERS_READ: u32 = 0o004;

/// The library's lower limit for a TTL. An invalid `ttl_max` must not make the default invalid too.
const TTL_MIN: Duration = Duration::from_millis(10);

/// The library's upper limit for a TTL.
const TTL_MAX: Duration = Duration::from_hours(24);
