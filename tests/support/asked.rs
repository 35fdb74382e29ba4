//! Parses the lock commands that a locker sent from the bytes recorded by a proxy.

use super::{
    model::command::{Command, RawCommand},
    proxy::Proxy,
};

/// A lock command: its operation and its token.
pub type Asked = (&'static str, String);

pub const SET: &str = "set";
pub const EXTEND: &str = "extend";
pub const EXTEND_IN_FULL: &str = "extend, in full";
pub const RELEASE: &str = "release";
pub const RELEASE_IN_FULL: &str = "release, in full";

/// Returns the lock commands for `resource` that were sent on each connection. Skips handshake
/// commands and an incomplete last command.
pub fn asked(proxy: &Proxy, resource: &str) -> Vec<Vec<Asked>> {
    proxy.sent().iter().map(|bytes| read(bytes, resource)).collect()
}

/// Returns the length of the first command in `bytes`, without a nudge that follows it.
pub fn command_len(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    RawCommand::next(&mut rest).expect("a whole command");
    bytes.len() - rest.len()
}

fn read(mut bytes: &[u8], resource: &str) -> Vec<Asked> {
    let commands =
        std::iter::from_fn(|| RawCommand::next(&mut bytes)).map(|words| Command::parse(&words));
    let asked = commands.filter_map(|command| {
        let claim = match &command {
            Command::DeleteIf(claim) => Some(claim),
            _ => command.claim(),
        };
        let claim = claim.filter(|claim| claim.key == resource.as_bytes())?;
        let what = match command {
            Command::Set { .. } => SET,
            Command::Extend { by_source: false, .. } => EXTEND,
            Command::Extend { .. } => EXTEND_IN_FULL,
            Command::Release { by_source: false, .. } | Command::DeleteIf(_) => RELEASE,
            Command::Release { .. } => RELEASE_IN_FULL,
            _ => panic!("no plain lock's: {command:?}"),
        };
        Some((what, String::from_utf8(claim.token.clone()).unwrap()))
    });
    asked.collect()
}
