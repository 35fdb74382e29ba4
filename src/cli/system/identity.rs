//! The default label that identifies a lock's holder to other clients.

use std::{env, os::unix::process::parent_id, process};

use rustix::{process::getuid, system::uname};

/// Returns `USER@HOST:PID` for this process, shortened and sanitized to be a valid label.
pub(crate) fn label() -> String {
    label_of(process::id())
}

/// Returns the holder label `USER@HOST:PID` with the parent process's PID, for a lock that outlives
/// this process.
pub(crate) fn parent_label() -> String {
    label_of(parent_id())
}

fn label_of(process: u32) -> String {
    // Cron implementations differ in which of these variables they set.
    let user = env::var("USER").or_else(|_| env::var("LOGNAME"));
    let user = user.unwrap_or_else(|_| getuid().as_raw().to_string());
    let system = uname();
    let host = system.nodename().to_string_lossy();
    let process = format!(":{process}");
    let graphic = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    let mut label: String = user.chars().chain(['@']).chain(host.chars()).map(graphic).collect();
    label.truncate(LABEL_LEN_MAX - process.len()); // The label is ASCII, so any index is valid.
    label + &process
}

const LABEL_LEN_MAX: usize = 64;
