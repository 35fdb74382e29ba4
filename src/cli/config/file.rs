//! The TOML configuration file, which holds named groups of nodes and their settings.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    bare_ttl,
    environment::{text, value},
    explain, invisible,
    nodes::NodeArgs,
    unused,
};
use crate::{
    FileKind, Settings,
    cli::{
        escape::{printable, printable_path},
        exit::Failure,
        output::log,
    },
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// The group to use if neither `--group` nor `QUORLOCK_GROUP` selects one.
    default: Option<String>,
    #[serde(default)]
    group: BTreeMap<String, Settings>,
}

impl File {
    fn parse(path: &Path, text: &str) -> Result<Self, Failure> {
        toml::from_str(text).map_err(|error| {
            let line = 1 + error.span().map_or(0, |span| text[..span.start].matches('\n').count());
            let reason = explain::file_error(text, &error);
            let hint = text.lines().nth(line - 1).and_then(invisible::in_line);
            let hint = hint.map_or_default(|hint| format!("\n  {hint}"));
            Failure::usage(format_args!("{}:{line}: {reason}{hint}", printable_path(path)))
        })
    }

    /// Returns the name of the group that applies if none is selected.
    fn default_name(&self) -> Option<&String> {
        if self.default.is_none() && self.group.len() == 1 {
            return self.group.keys().next();
        }
        self.default.as_ref()
    }
}

/// Reads the configuration file and returns the settings of the selected `[group.NAME]` table, with
/// a description of their source. Returns `None` if no file applies.
///
/// `given` holds the settings from the arguments and the environment. If it has nodes, the file is
/// used only if a group is selected by name, so that those nodes do not get the file's password.
pub(super) fn settings(
    nodes: &NodeArgs,
    given: Settings,
) -> Result<Option<(String, Settings)>, Failure> {
    let named = match &nodes.group {
        Some(name) => Some(name.clone()),
        None => Some(text("QUORLOCK_GROUP")?).filter(|name| !name.is_empty()),
    };
    if !given.nodes.is_empty() && named.is_none() {
        match explicit_path(nodes) {
            Some(path) => warn_that_file_is_ignored(&path),
            None => warn_about_default_files(None, &given),
        }
        return Ok(None);
    }
    let Some((path, text)) = find(nodes)? else {
        return match named {
            Some(name) => Err(Failure::usage(format_args!(
                "cannot use group {}: no configuration file was found; pass one with --config",
                explain::name(&name)
            ))),
            None => Ok(None),
        };
    };
    let file = File::parse(&path, &text)?;
    let name = named.or_else(|| file.default_name().cloned());
    let mut group = file.group;
    let used = &path;
    let path = printable_path(&path);
    if group.is_empty() {
        return Err(Failure::usage(format_args!(
            "{path}: the file defines no group; add a [group.NAME] table with nodes = [\"redis://HOST\"]"
        )));
    }
    let names = group.keys().map(|name| explain::name(name)).collect::<Vec<_>>().join(", ");
    let name = name.ok_or_else(|| {
        Failure::usage(format_args!(
            "{path}: the file defines several groups ({names}); select one with --group, or set default in the file"
        ))
    })?;
    let settings = group.remove(&name).ok_or_else(|| {
        let name = explain::name(&name);
        Failure::usage(format_args!("{path}: group {name} not found; the file defines {names}"))
    })?;
    let source = format!("{path}, group {}", printable(&name));
    // `Settings` does not show whether a duration had a unit.
    let written: toml::Table = text.parse().map_err(Failure::system)?;
    if let Some(group) = written.get("group").and_then(|groups| groups.get(&name)) {
        let overrides = toml::Table::try_from(&given).map_err(Failure::system)?;
        bare_ttl::warn_about_group(group, &overrides, &source);
    }
    if explicit_path(nodes).is_none() {
        warn_about_default_files(Some(used), &given.or(settings.clone()));
    }
    Ok(Some((source, settings)))
}

fn explicit_path(nodes: &NodeArgs) -> Option<PathBuf> {
    nodes.config.clone().or_else(|| value("QUORLOCK_CONFIG").map(PathBuf::from))
}

/// Returns the default locations of the configuration file, in order of precedence.
fn default_paths() -> Vec<PathBuf> {
    let home = || Some(PathBuf::from(value("HOME")?).join(".config"));
    let user_path = value("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let user_path = user_path.or_else(home).filter(|folder| folder.is_absolute());
    let user_path = user_path.map(|folder| folder.join("quorlock.toml"));
    user_path.into_iter().chain([PathBuf::from("/etc/quorlock.toml")]).collect()
}

/// Warns that the configuration file named by `--config` or `QUORLOCK_CONFIG` is ignored. The file
/// may set a key prefix, and without that prefix quorlock would lock different keys.
fn warn_that_file_is_ignored(path: &Path) {
    let reason = match fs::metadata(path) {
        Ok(_) => NODES_ARE_SET.into(),
        Err(error) => error.to_string(),
    };
    log(format_args!("warning: {} is ignored: {reason}", printable_path(path)));
}

/// Warns about each file in a default location, except the `used` one, that has settings which
/// matter for exclusion and which the `effective` settings lack.
fn warn_about_default_files(used: Option<&Path>, effective: &Settings) {
    // Reading a named pipe could block.
    let paths = default_paths().into_iter().filter(|path| path.is_file());
    for (index, path) in paths.enumerate().filter(|(_, path)| Some(&**path) != used) {
        // Only the first file would have applied. The others matter only if they name these nodes.
        let is_first = index == 0 && used.is_none();
        let text =
            FileKind::Config.read_to_string(&path).map_err(|error| unreadable(&path, &error));
        let file = match text.and_then(|text| File::parse(&path, &text)) {
            Ok(file) => file,
            Err(failure) if is_first => {
                log(format_args!("warning: {}; the file is ignored", failure.message));
                continue;
            }
            Err(_) => continue,
        };
        let default = file.default_name().and_then(|name| file.group.get(name));
        let default = if is_first { default } else { None };
        let keys = unused::missed_keys(file.group.values(), default, effective);
        if !keys.is_empty() {
            let reason = if is_first { NODES_ARE_SET } else { "the user's file takes precedence" };
            let hint = if keys.contains(&"key_prefix") { NO_PREFIX_HINT } else { "" };
            let path = printable_path(&path);
            let keys = keys.join(", ");
            log(format_args!("warning: {path} sets {keys}, but is ignored: {reason}{hint}"));
        }
    }
}

const NO_PREFIX_HINT: &str = "; if the keys have no prefix, pass --key-prefix ''";

const NODES_ARE_SET: &str = "the nodes are set by an argument or a variable; add --group NAME or set QUORLOCK_GROUP to use its other settings";

/// Returns the path and contents of the configuration file. That is the file named by `--config` or
/// `QUORLOCK_CONFIG`, or else the first one that exists in a default location.
fn find(nodes: &NodeArgs) -> Result<Option<(PathBuf, String)>, Failure> {
    let named = explicit_path(nodes);
    let is_named = named.is_some();
    for path in named.map_or_else(default_paths, |path| vec![path]) {
        match FileKind::Config.read_to_string(&path) {
            Ok(text) => return Ok(Some((path, text))),
            Err(error) if is_named || !is_absent(&error) => return Err(unreadable(&path, &error)),
            Err(_) if path.is_symlink() => {
                log(format_args!(
                    "warning: {} is ignored: it is a broken link",
                    printable_path(&path)
                ));
            }
            Err(_) => {}
        }
    }
    Ok(None)
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format_args!(
        "cannot read the configuration file {}: {error}",
        printable_path(path)
    ))
}

/// Returns `true` if the error means that the file does not exist. That includes `ENOTDIR`, because
/// a service's home directory may be `/dev/null`.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
