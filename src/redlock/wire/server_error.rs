//! Classification of error replies, and their effect on votes, releases, connections and waiters.
//!
//! If an error starts with a specific code such as `READONLY`, the code determines its class,
//! because the rest of the text differs between versions and vendors. An error does not count as a
//! refusal of the lock, because it reveals nothing about the lock's holder. The exception is
//! `WRONGTYPE` for the lock's key, which shows that other data occupies it.

use std::sync::Arc;

use crate::error::NodeError;

/// The class of an error reply from a server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ServerError {
    /// The command's keys are in different hash slots of a cluster.
    CrossSlot,
    /// The server's cluster is temporarily unable to serve the slot, as during a migration or a
    /// failover.
    ClusterUnavailable,
    /// A script cannot advance the fencing counter, because its value is invalid.
    BadCounter,
    /// The ACL user may not use the selected database, and thus none of its keys.
    DatabaseDenied,
    /// The ACL user may not run the command, or a script may not call the command. Denials of
    /// `EVAL` and `EVALSHA` have their own variants.
    Denied,
    /// The server has reached its limit on client connections.
    TooManyClients,
    /// The user may not access this key, but may have access to others.
    KeyDenied,
    /// The server is temporarily unable to run the command. It is running a slow script, loading
    /// its data, short of replicas, or out of disk space or memory.
    Unavailable,
    /// Another server of the cluster is responsible for the key.
    Moved,
    /// The server rejects `EVALSHA`, but may accept `EVAL`.
    EvalshaRejected,
    /// The script is not in the server's cache, for example after a restart or `SCRIPT FLUSH`.
    NoScript,
    /// The server rejects `EVAL`. After a reconnect, the session loads missing scripts so that
    /// `EVALSHA` can run them, provided that `SCRIPT LOAD` is allowed.
    EvalRejected,
    /// The lock's key or its fencing counter has the wrong Redis type (`WRONGTYPE`).
    NotALock,
    /// The connection is not authenticated, or no longer is.
    NotLoggedIn,
    /// The server is in protected mode and accepts only local clients.
    Protected,
    /// The server is a replica, possibly a demoted master. The lock's keys may still exist, either
    /// on this server or on the master. A reconnect resolves the node's hostname again and may
    /// reach that master.
    Replica,
    /// An unrecognised error, which is assumed to affect only this command.
    Unknown,
    WrongPassword,
}

impl ServerError {
    /// Classifies the text of an error reply, either raw or as stored in a [`NodeError`].
    pub fn classify(text: &[u8]) -> Self {
        let known = lookup_code(text).map(|(_, error)| error);
        let phrase = text.trim_prefix(b"ERR ");
        let is_match = |(start, _): &&(&str, Self)| phrase.starts_with(start.as_bytes());
        let known = known.or_else(|| PHRASES.iter().find(is_match).map(|(_, error)| *error));
        match known {
            Some(Self::Denied) if is_about_database(text) => Self::DatabaseDenied,
            Some(Self::Denied) if is_about_keys(text) => Self::KeyDenied,
            Some(Self::Denied) | None if rejects_command(text, "EVALSHA") => Self::EvalshaRejected,
            Some(Self::Denied) | None if rejects_command(text, "EVAL") => Self::EvalRejected,
            known => known.unwrap_or(Self::Unknown),
        }
    }

    /// Classifies the message in `error`. Returns `None` for variants that never carry a server's
    /// error text.
    pub fn from_node_error(error: &NodeError) -> Option<Self> {
        match error {
            NodeError::Auth(text) | NodeError::Config(text) | NodeError::Server(text) => {
                Some(Self::classify(text.as_bytes()))
            }
            _ => None,
        }
    }

    /// Converts the error reply `text` into the error that is reported for the node. The
    /// [`NodeError`] variant determines whether the error is permanent, and thus whether a waiter
    /// keeps retrying.
    pub fn to_node_error(self, text: &[u8]) -> NodeError {
        match self {
            _ if text.starts_with(b"NOPERM") => NodeError::Auth(sanitize(text)),
            Self::DatabaseDenied | Self::Denied | Self::KeyDenied => {
                NodeError::Auth(sanitize(text))
            }
            Self::CrossSlot | Self::BadCounter => NodeError::Config(sanitize(text)),
            _ => NodeError::Server(sanitize(text)),
        }
    }

    /// Returns `true` if a release that failed with this error must be retried until the server, or
    /// the server that replaces it, runs the release.
    pub fn defers_release(self) -> bool {
        matches!(
            self,
            Self::ClusterUnavailable
                | Self::DatabaseDenied
                | Self::Denied
                | Self::Unavailable
                | Self::Moved
                | Self::EvalRejected
                | Self::NotLoggedIn
                | Self::Replica
        )
    }

    /// Returns `true` if the error contradicts what was established when the connection was set up.
    /// That is the case if the server is not the key's master, rejects `EVAL`, or has logged the
    /// connection out.
    ///
    /// Reconnecting may help, because it resolves the hostname again and repeats the handshake.
    pub fn is_stale(self) -> bool {
        matches!(self, Self::Moved | Self::EvalRejected | Self::NotLoggedIn | Self::Replica)
    }

    /// Returns `true` if the error may clear up by the next try without any intervention.
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Self::ClusterUnavailable
                | Self::TooManyClients
                | Self::Unavailable
                | Self::Moved
                | Self::Replica
        )
    }
}

/// Returns the code at the start of an error reply, such as `NOPERM`, if it is a known one.
pub fn error_code(text: &[u8]) -> Option<&'static str> {
    lookup_code(text).map(|(code, _)| code)
}

fn lookup_code(text: &[u8]) -> Option<(&'static str, ServerError)> {
    let first = text.split(|byte| *byte == b' ').next().unwrap_or_default();
    CODES.iter().find(|(code, _)| code.as_bytes() == first).copied()
}

/// The errors that are recognised by the code with which they start.
const CODES: [(&str, ServerError); 20] = [
    ("ASK", ServerError::Moved),
    ("BUSY", ServerError::Unavailable),
    ("CLUSTERDOWN", ServerError::ClusterUnavailable),
    ("CROSSSLOT", ServerError::CrossSlot),
    ("DENIED", ServerError::Protected),
    ("FENCING", ServerError::BadCounter), // Returned by quorlock's scripts.
    ("LOADING", ServerError::Unavailable),
    ("MASTERDOWN", ServerError::Replica),
    ("MISCONF", ServerError::Unavailable),
    ("MOVED", ServerError::Moved),
    ("NOAUTH", ServerError::NotLoggedIn),
    ("NOPERM", ServerError::Denied),
    ("NOREPLICAS", ServerError::Unavailable),
    ("NOSCRIPT", ServerError::NoScript),
    ("OOM", ServerError::Unavailable),
    ("READONLY", ServerError::Replica),
    ("REDIRECT", ServerError::Replica),
    ("TRYAGAIN", ServerError::ClusterUnavailable),
    ("WRONGPASS", ServerError::WrongPassword),
    ("WRONGTYPE", ServerError::NotALock),
];

/// The opening phrases that identify errors without a specific error code. A leading `ERR` is
/// skipped before the comparison.
const PHRASES: [(&str, ServerError); 10] = [
    // The ACL denies a command inside a script: first Redis 8 and Valkey, then Redis 6 and 7.
    ("ACL failure in script", ServerError::Denied),
    ("The user executing the script can", ServerError::Denied),
    // A command inside a script is renamed or not allowed in scripts, on Redis and on Valkey.
    ("Unknown Redis command called", ServerError::Denied),
    ("Unknown command called", ServerError::Denied),
    ("This Redis command is not allowed", ServerError::Denied),
    ("This Valkey command is not allowed", ServerError::Denied),
    // A script runs on a replica that serves no stale data. Redis 7 uses `MASTERDOWN` only outside
    // scripts.
    ("Can not execute the command on a stale replica", ServerError::Replica),
    // The proxy of Redis Software puts `ERR` before the code.
    ("CROSSSLOT", ServerError::CrossSlot),
    ("max number of clients", ServerError::TooManyClients),
    // Kvrocks puts the status of its storage engine before the code.
    ("Invalid argument: WRONGTYPE", ServerError::NotALock),
];

/// Returns `true` if the error `text` seems to reject `command` itself, as it does if the command
/// is renamed, unknown to a proxy, or denied to the user.
///
/// This only checks that the start of `text` quotes the command's name, in upper or lower case.
pub fn rejects_command(text: &[u8], command: &str) -> bool {
    let command = command.as_bytes();
    let quoted = |window: &[u8]| {
        let (open, rest) = window.split_at(1);
        let (name, close) = rest.split_at(command.len());
        b"'`".contains(&open[0])
            && b"'`\\".contains(&close[0])
            && name.eq_ignore_ascii_case(command)
    };
    // Search only the start of the text, because the rest may quote the command's arguments.
    let start = &text[..text.len().min(COMMAND_SEARCH_LEN)];
    start.windows(command.len() + 2).any(quoted)
}

/// Returns `true` if a permission error is about a database, as in "No permissions to access
/// database". Only the first phrase counts, because the name of a key can follow it.
fn is_about_database(text: &[u8]) -> bool {
    const PHRASE: &[u8] = b" to access ";
    let start = text.windows(PHRASE.len()).position(|window| window == PHRASE);
    start.is_some_and(|start| text[start + PHRASE.len()..].starts_with(b"database"))
}

/// Returns `true` if a permission error is about keys, as in "can't access at least one of the
/// keys" or "no permissions to access a key".
///
/// A user name in the text cannot cause a false match, because user names contain no spaces.
fn is_about_keys(text: &[u8]) -> bool {
    rfind(text, b" to access ").or_else(|| rfind(text, b" can't access ")).is_some()
}

/// Returns the index at which `phrase` last occurs in `text`.
fn rfind(text: &[u8], phrase: &[u8]) -> Option<usize> {
    text.windows(phrase.len()).rposition(|window| window == phrase)
}

/// Extracts the error of a command that failed inside a script. Returns other errors unchanged.
///
/// Up to version 6, Redis adds a prefix: `ERR Error running script (call to f_…): @user_script:4:
/// WRONGTYPE …` or `… @user_script:6: @user_script: 6: -MISCONF …`. Later versions append the
/// location: `WRONGTYPE … script: 71c8…, on @user_script:5.` Kvrocks has the prefix without `Error`.
pub fn strip_script_wrapper(text: &[u8]) -> &[u8] {
    const STARTS: [&[u8]; 2] = [b"ERR Error running script ", b"ERR running script "];
    const LOCATION: &[u8] = b"@user_script:";
    let location = rfind(text, LOCATION);
    if let Some(end) = rfind(text, b" script: ").filter(|end| Some(*end) <= location) {
        return &text[..end];
    }
    let Some(location) = location else {
        return text;
    };
    if !STARTS.iter().any(|start| text.starts_with(start)) {
        return text;
    }
    let line = &text[location + LOCATION.len()..];
    let end = line.windows(2).position(|window| window == b": ");
    let error = end.map_or(text, |end| &line[end + 2..]);
    error.trim_prefix(b"-")
}

/// Makes server text safe to store and print, by truncating it to 200 bytes and escaping it.
pub fn sanitize(text: &[u8]) -> Arc<str> {
    const LEN_MAX: usize = 200;
    let cut = &text[..text.len().min(LEN_MAX)];
    let ellipsis = if cut.len() < text.len() { "…" } else { "" };
    format!("{}{ellipsis}", crate::text::printable(cut)).into()
}

/// Number of bytes at the start of an error that are searched for a quoted command name. This
/// leaves room for a user name, which may come first.
const COMMAND_SEARCH_LEN: usize = 150;

#[cfg(test)]
mod tests {
    use super::*;

    /// Error replies from Redis 5.0, 6.2, 7.0 and 8.2, Valkey 8.1 and 9.1, and proxies.
    ///
    /// Each row has three flags for the expected effects: the node's error is permanent, a failed
    /// release is retried, and the connection is replaced.
    const KNOWN: [(ServerError, [bool; 3], &[&str]); 20] = [
        (
            ServerError::Unavailable,
            [false, true, false],
            &[
                "BUSY Redis is busy running a script.",
                "BUSY Valkey is busy running a script.",
                "LOADING Redis is loading the dataset in memory",
                "MISCONF Redis is configured to save RDB snapshots",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: -MISCONF Redis is configured to save RDB snapshots",
                "NOREPLICAS Not enough good replicas to write.",
                "NOREPLICAS Not enough good replicas to write. script: 71c8, on @user_script:5.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: -NOREPLICAS Not enough good replicas to write.",
                "OOM command not allowed when used memory > 'maxmemory'.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: -OOM command not allowed when used memory > 'maxmemory'.",
            ],
        ),
        (
            ServerError::Replica,
            [false, true, true],
            &[
                "READONLY You can't write against a read only replica.",
                "READONLY You can't write against a read only replica. script: on @user_script:5.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: -READONLY You can't write against a read only replica.",
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
                "ERR Can not execute the command on a stale replica",
                "ERR Can not execute the command on a stale replica script: 71c8, on @user_script:5.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: Can not execute the command on a stale replica",
                "REDIRECT 10.0.0.1:6379",
            ],
        ),
        (ServerError::NotLoggedIn, [false, true, true], &["NOAUTH Authentication required."]),
        (
            ServerError::Denied,
            [true, true, false],
            &[
                "NOPERM this user has no permissions to run the 'set' command or its subcommand",
                "NOPERM User eval has no permissions to run the 'set' command",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: The user executing the script can't run this command or subcommand",
                "ERR The user executing the script can't run this command or subcommand script: 71c8",
                "ERR ACL failure in script: User u has no permissions to run the 'del' command script: 71c8, on @user_script:5.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: Unknown Redis command called from Lua script",
                "ERR Unknown Redis command called from script script: 71c8, on @user_script:5.",
                "ERR Unknown command called from script script: on @user_script:5.",
                "ERR This Redis command is not allowed from script script: 71c8, on @user_script:5.",
                "ERR This Valkey command is not allowed from script script: on @user_script:5.",
            ],
        ),
        (
            ServerError::DatabaseDenied,
            [true, true, false],
            &[
                "NOPERM No permissions to access database",
                "ERR ACL failure in script: No permissions to access database script: on @user_script:1.",
            ],
        ),
        (
            ServerError::KeyDenied,
            [true, false, false],
            &[
                "NOPERM No permissions to access a key: \"how to access database\"",
                "NOPERM this user has no permissions to access one of the keys used as arguments",
                "NOPERM No permissions to access a key",
                "NOPERM No permissions to access a key: \"'eval'\"",
                "ERR ACL failure in script: No permissions to access a key script: on @user_script:1.",
                "ERR Error running script (call to f_71c8): @user_script:5: @user_script: 5: The user executing the script can't access at least one of the keys mentioned in the command arguments",
            ],
        ),
        (
            ServerError::EvalshaRejected,
            [false, false, false],
            &[
                "ERR unknown command `EVALSHA`, with args beginning with: `41c9`, ",
                "ERR unknown command 'EVALSHA', with args beginning with: '41c9' ",
                "ERR unsupported command 'evalsha'",
            ],
        ),
        (
            ServerError::EvalshaRejected,
            [true, false, false],
            &["NOPERM this user has no permissions to run the 'evalsha' command"],
        ),
        (
            ServerError::EvalRejected,
            [false, true, true],
            &["ERR unknown command 'EVAL', with args beginning with: '-- Deletes' "],
        ),
        (
            ServerError::EvalRejected,
            [true, true, true],
            &["NOPERM User u has no permissions to run the 'eval' command"],
        ),
        (
            ServerError::ClusterUnavailable,
            [false, true, false],
            &[
                "CLUSTERDOWN Hash slot not served",
                "TRYAGAIN Multiple keys request during rehashing of slot",
            ],
        ),
        (
            ServerError::Moved,
            [false, true, true],
            &["MOVED 3999 127.0.0.1:6381", "ASK 3999 127.0.0.1:6381"],
        ),
        (
            ServerError::CrossSlot,
            [true, false, false],
            &["CROSSSLOT Keys in request don't hash to the same slot"],
        ),
        (
            ServerError::BadCounter,
            [true, false, false],
            &["FENCING the counter of this lock is no number that can go up"],
        ),
        (
            ServerError::NoScript,
            [false, false, false],
            &["NOSCRIPT No matching script. Please use EVAL."],
        ),
        (
            ServerError::NotALock,
            [false, false, false],
            &[
                "WRONGTYPE Operation against a key",
                "ERR Invalid argument: WRONGTYPE Operation against a key",
                "ERR running script (call to f_620c): @user_script:1: Invalid argument: WRONGTYPE Operation",
            ],
        ),
        (
            ServerError::TooManyClients,
            [false, false, false],
            &["ERR max number of clients reached"],
        ),
        (
            ServerError::Protected,
            [false, false, false],
            &["DENIED Redis is running in protected mode"],
        ),
        (
            ServerError::WrongPassword,
            [false, false, false],
            &["WRONGPASS invalid username-password pair or user is disabled."],
        ),
        (
            ServerError::Unknown,
            [false, false, false],
            &["", "ERR value is not an integer or out of range", "BUSYKEY x"],
        ),
    ];

    #[test]
    fn every_known_error_has_its_consequences() {
        for (known, expected, texts) in KNOWN {
            for text in texts {
                let text = strip_script_wrapper(text.as_bytes());
                let error = known.to_node_error(text);
                let effects = [error.is_permanent(), known.defers_release(), known.is_stale()];
                let shown = text.escape_ascii();
                assert_eq!((ServerError::classify(text), effects), (known, expected), "{shown}");
                assert_eq!(
                    ServerError::from_node_error(&error),
                    Some(known),
                    "classified from the stored error: {shown}"
                );
            }
        }
        let transient: Vec<_> =
            KNOWN.iter().map(|known| known.0).filter(|it| it.is_transient()).collect();
        let expected = [
            ServerError::Unavailable,
            ServerError::Replica,
            ServerError::ClusterUnavailable,
            ServerError::Moved,
            ServerError::TooManyClients,
        ];
        assert_eq!(transient, expected);
    }

    #[test]
    fn every_code_and_phrase_has_an_example() {
        let examples: Vec<_> = KNOWN.iter().flat_map(|known| known.2).collect();
        for (start, _) in CODES.iter().chain(&PHRASES) {
            let is_shown = examples.iter().any(|text| text.contains(start));
            assert!(is_shown, "{start} is in no example of `KNOWN`");
        }
    }

    #[test]
    fn codes_match_whole_words_and_text_is_sanitized() {
        assert_eq!(&*sanitize(b"ERR 'a' \"b\"\r"), r#"ERR 'a' "b"\r"#);
        assert_eq!([&b"BUSY x"[..], b"BUSYKEY x"].map(error_code), [Some("BUSY"), None]);
        assert_eq!([200, 201].map(|len| sanitize(&vec![b'x'; len]).ends_with('…')), [false, true]);
    }

    #[test]
    fn script_wrapper_is_stripped_from_errors() {
        let start = "ERR Error running script (call to f_41c9): @user_script:6: ";
        for (rest, expected) in [
            ("WRONGTYPE Operation", "WRONGTYPE Operation"),
            ("@user_script: 6: -READONLY You can't: no", "READONLY You can't: no"),
            ("@user_script: 6: The user may not", "The user may not"),
            ("@user_script: 6: -", ""),
        ] {
            let text = format!("{start}{rest}");
            assert_eq!(strip_script_wrapper(text.as_bytes()), expected.as_bytes(), "{text}");
        }
        for location in ["71c8, on @user_script:5.", "on @user_script:5."] {
            let text = format!("READONLY No script: 1 script: {location}");
            assert_eq!(strip_script_wrapper(text.as_bytes()), b"READONLY No script: 1", "{text}");
        }
        for text in
            ["", "MISCONF @user_script: 6: -x", "ERR Error running script (x): @user_script:6"]
        {
            assert_eq!(strip_script_wrapper(text.as_bytes()), text.as_bytes());
        }
    }
}
