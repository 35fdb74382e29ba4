//! The label that identifies a locker's locks if none is configured.

use std::process;

/// Returns `HOST:PID` for this process, as a valid label.
pub(super) fn of_process() -> Box<str> {
    let host = gethostname::gethostname();
    let host = host.to_string_lossy();
    let graphic = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    let host: String = host.chars().take(HOST_LEN_MAX).map(graphic).collect();
    format!("{host}:{}", process::id()).into()
}

/// The longest host name in the default label, which keeps that label within 64 bytes.
const HOST_LEN_MAX: usize = 53;
