//! The label that a locker with default settings stores after each token.

use std::{
    fmt::Display,
    process::{self, Command},
    sync::LazyLock,
};

/// Returns the default label of this process, `HOST:PID`.
pub fn default_label() -> String {
    static HOST: LazyLock<String> = LazyLock::new(|| {
        let output = Command::new("uname").arg("-n").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    });
    // A label has room for 53 bytes of the host name.
    format!("{:.53}:{}", HOST.trim_end(), process::id())
}

/// Returns the value that an exclusive lock with `token` and the default label stores in its key.
pub fn labelled(token: impl Display) -> String {
    format!("{token} {}", default_label())
}
