//! The file with named groups of nodes and their settings.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use quorlock::Settings;
use serde::Deserialize;

use super::{
    environment::{text, value, wanted},
    nodes::Nodes,
};
use crate::{
    exit::Failure,
    say::{clipped, say},
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// The group that counts where none is named.
    default: Option<String>,
    #[serde(default)]
    group: BTreeMap<String, Settings>,
}

/// The settings of the group that is meant, if there is a file. Where the nodes are given already, it counts only if it is
/// asked for by its name.
pub(super) fn settings(
    nodes: &Nodes,
    has_nodes: bool,
) -> Result<Option<(String, Settings)>, Failure> {
    let named = match &nodes.group {
        Some(name) => Some(name.clone()),
        None => Some(text("QUORLOCK_GROUP")?).filter(|name| !name.is_empty()),
    };
    if has_nodes && named.is_none() {
        warn_of_ignored_file(nodes);
        return Ok(None);
    }
    let Some((path, text)) = find(nodes)? else {
        return match named {
            Some(name) => Err(Failure::usage(format_args!(
                "group {}: there is no file that could have it; name one by --config",
                clipped(&name)
            ))),
            None => Ok(None),
        };
    };
    let path = path.display();
    let File { default, mut group } = toml::from_str(&text).map_err(|error| {
        let line = 1 + error.span().map_or(0, |span| text[..span.start].matches('\n').count());
        Failure::usage(format_args!("{path}:{line}: {}", said(error.message())))
    })?;
    let only = || group.keys().next().filter(|_| group.len() == 1).cloned();
    let names = group.keys().cloned().collect::<Vec<_>>().join(", ");
    let name = named.or(default).or_else(only).ok_or_else(|| {
        Failure::usage(format_args!("{path}: which group is meant? --group takes one of {names}"))
    })?;
    let settings = group.remove(&name).ok_or_else(|| {
        Failure::usage(format_args!("{path}: there is no group {}, but {names}", clipped(&name)))
    })?;
    Ok(Some((format!("{path}, group {name}"), settings)))
}

fn explicit_path(nodes: &Nodes) -> Option<PathBuf> {
    nodes.config.clone().or_else(|| value("QUORLOCK_CONFIG").map(PathBuf::from))
}

/// Warns that an explicitly named file is not used. It may hold the key prefix.
fn warn_of_ignored_file(nodes: &Nodes) {
    let Some(path) = explicit_path(nodes) else {
        return;
    };
    let reason = match fs::metadata(&path) {
        Ok(_) => "the nodes are given elsewhere; add --group NAME to use its other settings".into(),
        Err(error) => error.to_string(),
    };
    say(format_args!("warning: {} is ignored: {reason}", path.display()));
}

/// The file that was named, or else the first that there is.
fn find(nodes: &Nodes) -> Result<Option<(PathBuf, String)>, Failure> {
    let named = explicit_path(nodes);
    let is_named = named.is_some();
    let home = || Some(PathBuf::from(value("HOME")?).join(".config"));
    let own = value("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let own = own.or_else(home).filter(|folder| folder.is_absolute());
    let own = own.map(|folder| folder.join("quorlock.toml"));
    let places = match named {
        Some(path) => vec![path],
        None => own.into_iter().chain([PathBuf::from("/etc/quorlock.toml")]).collect(),
    };
    for path in places {
        match fs::read_to_string(&path) {
            Ok(text) => return Ok(Some((path, text))),
            Err(error) if is_absent(&error) && !is_named => {}
            Err(error) => {
                return Err(Failure::usage(format_args!("{}: {error}", path.display())));
            }
        }
    }
    Ok(None)
}

/// A service's home may be `/dev/null`.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// What the parser says, with the nearest key in place of all that there are.
fn said(message: &str) -> String {
    let invalid = message.strip_prefix("invalid type: ");
    if let Some((given, expected)) = invalid.and_then(|it| it.rsplit_once(", expected ")) {
        // A text is not repeated: it may be a URL with a password.
        let given = if given.starts_with("string") { "a text" } else { given };
        return format!("{given} stands where there must be {}", wanted(expected));
    }
    let mut names = message.split('`').skip(1).step_by(2);
    let unknown = names.next().filter(|_| message.starts_with("unknown field"));
    let nearest = |unknown| names.min_by_key(|known| strsim::levenshtein(unknown, known));
    match unknown.and_then(|unknown| Some((unknown, nearest(unknown)?))) {
        Some((unknown, nearest)) => {
            format!("unknown key {unknown}; the nearest that there is is {nearest}")
        }
        None => message.into(),
    }
}
