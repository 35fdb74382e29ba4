//! The TOML configuration file, which holds named groups of nodes and their settings.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use quorlock::{FileKind, Settings};
use serde::Deserialize;

use super::{
    environment::{text, value},
    explain,
    nodes::NodeArgs,
};
use crate::{exit::Failure, output::log};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// The group to use if neither `--group` nor `QUORLOCK_GROUP` selects one.
    default: Option<String>,
    #[serde(default)]
    group: BTreeMap<String, Settings>,
}

/// Reads the configuration file and returns the settings of the selected `[group.NAME]` table, with
/// a description of their source. Returns `None` if no file applies.
///
/// If the arguments or the environment already list nodes (`has_nodes`), the file is used only if a
/// group is selected by name.
pub(super) fn settings(
    nodes: &NodeArgs,
    has_nodes: bool,
) -> Result<Option<(String, Settings)>, Failure> {
    let named = match &nodes.group {
        Some(name) => Some(name.clone()),
        None => Some(text("QUORLOCK_GROUP")?).filter(|name| !name.is_empty()),
    };
    if has_nodes && named.is_none() {
        warn_if_file_ignored(nodes);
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
    let path = path.display();
    let File { default, mut group } = toml::from_str(&text).map_err(|error| {
        let line = 1 + error.span().map_or(0, |span| text[..span.start].matches('\n').count());
        Failure::usage(format_args!("{path}:{line}: {}", explain::file_error(&text, &error)))
    })?;
    if group.is_empty() {
        return Err(Failure::usage(format_args!(
            "{path}: the file defines no group; add a [group.NAME] table with nodes = [\"redis://HOST\"]"
        )));
    }
    let only = || group.keys().next().filter(|_| group.len() == 1).cloned();
    let names = group.keys().map(|name| explain::name(name)).collect::<Vec<_>>().join(", ");
    let name = named.or(default).or_else(only).ok_or_else(|| {
        Failure::usage(format_args!(
            "{path}: the file defines several groups ({names}); select one with --group, or set default in the file"
        ))
    })?;
    let settings = group.remove(&name).ok_or_else(|| {
        let name = explain::name(&name);
        Failure::usage(format_args!("{path}: group {name} not found; the file defines {names}"))
    })?;
    Ok(Some((format!("{path}, group {name}"), settings)))
}

fn explicit_path(nodes: &NodeArgs) -> Option<PathBuf> {
    nodes.config.clone().or_else(|| value("QUORLOCK_CONFIG").map(PathBuf::from))
}

/// Warns that the configuration file named by `--config` or `QUORLOCK_CONFIG`, if any, is ignored.
/// The file may set a key prefix, and without that prefix quorlock would lock different keys.
fn warn_if_file_ignored(nodes: &NodeArgs) {
    let Some(path) = explicit_path(nodes) else {
        return;
    };
    let reason = match fs::metadata(&path) {
        Ok(_) => "the nodes are set by an argument or a variable; add --group NAME to use its other settings".into(),
        Err(error) => error.to_string(),
    };
    log(format_args!("warning: {} is ignored: {reason}", path.display()));
}

/// Returns the path and contents of the configuration file. That is the file named by `--config` or
/// `QUORLOCK_CONFIG`, or else the first one that exists in a default location.
fn find(nodes: &NodeArgs) -> Result<Option<(PathBuf, String)>, Failure> {
    let named = explicit_path(nodes);
    let is_named = named.is_some();
    let home = || Some(PathBuf::from(value("HOME")?).join(".config"));
    let user_path = value("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let user_path = user_path.or_else(home).filter(|folder| folder.is_absolute());
    let user_path = user_path.map(|folder| folder.join("quorlock.toml"));
    let candidates = match named {
        Some(path) => vec![path],
        None => user_path.into_iter().chain([PathBuf::from("/etc/quorlock.toml")]).collect(),
    };
    for path in candidates {
        match FileKind::Config.read_to_string(&path) {
            Ok(text) => return Ok(Some((path, text))),
            Err(error) if is_absent(&error) && !is_named => {}
            Err(error) => {
                return Err(Failure::usage(format_args!(
                    "cannot read the configuration file {}: {error}",
                    path.display()
                )));
            }
        }
    }
    Ok(None)
}

/// Returns `true` if the error means that the file does not exist. That includes `ENOTDIR`, because
/// a service's home directory may be `/dev/null`.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
