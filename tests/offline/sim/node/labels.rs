//! The labels of clients.

use quorlock::{Token, internal::script::Script};

use crate::sim::{model::command::Command, random::Random};

/// Returns `false` if the command of a client with `label` should carry exactly that label and does
/// not.
pub fn is_carried(command: &Command, words: &[&[u8]], label: &str) -> bool {
    if let Command::Queue(call) = command {
        return call.waiter().is_none_or(|waiter| waiter.label == label);
    }
    let Some(token) = token_in_value(command) else {
        return true;
    };
    let mut expected = if label.is_empty() { String::new() } else { format!(" {label}") };
    if let Command::ScriptCall(call) = command {
        expected.extend(call.limit.map(|limit| format!(" limit {limit}")));
    }
    if command.is_marking() {
        expected.insert_str(0, " was lost");
    }
    words.iter().find_map(|word| word.strip_prefix(token)) == Some(expected.as_bytes())
}

/// Returns the token of a command that stores or compares a holder's whole value.
fn token_in_value(command: &Command) -> Option<&[u8]> {
    use Script::{Acquire, AcquireShared, Confirm, Permit, Repair, RepairListed};
    match command {
        Command::ScriptCall(call) => {
            let scripts = [Acquire, AcquireShared, Confirm, Permit, Repair, RepairListed];
            scripts.contains(&call.script).then_some(call.token.as_bytes())
        }
        Command::Confirm { claim, .. }
        | Command::Repair { claim, .. }
        | Command::Set { claim, .. }
        | Command::SetFenced { claim, .. } => Some(&claim.token),
        _ => None,
    }
}

/// Draws a client's label, which is empty for half of the clients.
pub fn draw(random: &mut Random) -> &'static str {
    const LONGEST: &str = "a-label-of-the-greatest-length@a-host-with-a-long-name.test:4096";
    // `limit` and `stamp` also begin other fields of a value.
    if random.coin() { "" } else { random.pick(&["user@host:7", LONGEST, "limit", "stamp"]) }
}

/// Returns `true` if `token` has a date near `clock_secs`. The suffix alone occurs by chance.
pub fn is_dated(token: &Token, clock_secs: u64) -> bool {
    // A clock reading can be wrong by ten seconds, and an offer is replaced soon after ten more.
    const ERROR_SECS: u64 = 30;
    let digits = token.as_str()[26..].strip_suffix("da7ed0");
    digits.is_some_and(|it| u64::from_str_radix(it, 16).unwrap().abs_diff(clock_secs) <= ERROR_SECS)
}
