//! The removal of passwords from the job's environment, and the hint for a nested quorlock that
//! then lacks them.

use std::env;

use crate::{
    NodeConfig,
    cli::{
        config::{NODES, PASSWORD},
        exit::{self, Exit, Failure},
        job::Variable,
        output::log,
    },
};

/// Returns the changes to the environment that keep its passwords from the job.
pub(super) fn withhold() -> Vec<Variable> {
    let mut variables = Vec::new();
    if env::var_os(PASSWORD).is_some_and(|password| !password.is_empty()) {
        variables.push((PASSWORD, None));
    }
    if let Some(list) = env::var_os(NODES) {
        match list.to_str().map(NodeConfig::parse_list) {
            // Without the variable, a nested quorlock could lock on the nodes of a configuration
            // file instead. A node is formatted without its credentials.
            Some(Ok(nodes)) if nodes.iter().any(NodeConfig::has_password) => {
                let urls: Vec<_> = nodes.iter().map(NodeConfig::to_string).collect();
                variables.push((NODES, Some(urls.join(",").into())));
            }
            Some(Ok(_)) => {}
            // An argument has overridden this list, and any part of it may be a password.
            _ => variables.push((NODES, None)),
        }
    }
    if !variables.is_empty() {
        variables.push((WITHHELD, Some("1".into())));
    }
    variables
}

/// Adds a hint to `failure` if it may be due to a password that an enclosing run has withheld.
pub(crate) fn explain_failure(mut failure: Failure) -> Failure {
    let may_lack_password = match failure.end {
        Exit::Code(exit::NO_QUORUM) => true,
        Exit::Code(exit::USAGE) => failure.message.contains("password"),
        _ => false,
    };
    if may_lack_password && is_withheld() {
        failure.message = format!("{}\n{HINT}", failure.message.trim_end()).trim_start().into();
    }
    failure
}

/// Logs the hint if a subcommand that has printed the errors of the nodes exits with `code` for
/// lack of a quorum. Returns that exit.
pub(crate) fn explain_code(code: u8) -> Exit {
    if code == exit::NO_QUORUM && is_withheld() {
        log(HINT);
    }
    Exit::Code(code)
}

fn is_withheld() -> bool {
    env::var_os(WITHHELD).is_some()
}

/// The variable that tells a nested quorlock that passwords were removed from its environment.
const WITHHELD: &str = "QUORLOCK_PASSWORDS_WITHHELD";

const HINT: &str = "an enclosing `quorlock run` has withheld its passwords; if this command needs \
    them, add --inherit-passwords to that run";
