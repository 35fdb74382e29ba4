//! The labels of clients and of the holders on a node.
//!
//! The model stores tokens without their labels, so this adds them to the values that clients read.

use std::collections::BTreeMap;

use quorlock::{
    Token,
    internal::{script::Script, time::Time},
};

use crate::sim::{
    model::{bulk, command::Command, server::Server},
    random::Random,
};

/// The label with which each token was last sent to one node.
#[derive(Debug, Default)]
pub struct Labels(BTreeMap<Vec<u8>, &'static str>);

impl Labels {
    /// Records a command of a client with `label`. Returns `false` if the command should carry
    /// exactly that label and does not.
    pub fn record(&mut self, command: &Command, words: &[&[u8]], label: &'static str) -> bool {
        if let Command::Queue(call) = command {
            let Some(waiter) = call.waiter() else {
                return true;
            };
            if let Some(offer) = waiter.offer {
                self.set(offer.token.as_bytes(), label);
            }
            return waiter.label == label;
        }
        let Some(token) = token_in_value(command) else {
            return true;
        };
        self.set(token, label);
        let mut expected = if label.is_empty() { String::new() } else { format!(" {label}") };
        if let Command::ScriptCall(call) = command {
            expected.extend(call.limit.map(|limit| format!(" limit {limit}")));
        }
        if command.is_marking() {
            expected.insert_str(0, " was lost");
        }
        words.iter().find_map(|word| word.strip_prefix(token)) == Some(expected.as_bytes())
    }

    fn set(&mut self, token: &[u8], label: &'static str) {
        if label.is_empty() {
            self.0.remove(token);
        } else {
            self.0.insert(token.into(), label);
        }
    }

    /// Returns the reply to `command` if it reads a lock that has a labelled holder.
    pub fn read(&self, server: &Server, now: Time, command: &Command) -> Option<Vec<u8>> {
        match command {
            Command::Read { key } => self.value(server, now, key),
            Command::Watch { key, queue } => {
                let value = self.value(server, now, key)?;
                Some([&b"*2\r\n"[..], &value, &server.read(now, queue)].concat())
            }
            _ => None,
        }
    }

    fn value(&self, server: &Server, now: Time, key: &[u8]) -> Option<Vec<u8>> {
        let bare = std::str::from_utf8(&server.live(now, key)?.0).unwrap();
        let mut value = bare.to_owned();
        for word in bare.split_ascii_whitespace() {
            if let Some(label) = self.0.get(word.as_bytes()) {
                value = value.replace(word, &format!("{word} {label}"));
            }
        }
        (value != bare).then(|| bulk(&value))
    }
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
