//! `SUBSCRIBE` and `PUBLISH` for RESP3 connections. A channel with a hash tag is a shard
//! channel.

use super::resp::bulk;

/// The subscriptions of one server, and the messages that it has yet to send.
///
/// The code that owns the server numbers its connections, reports when one closes, and delivers
/// the pushes after each command.
#[derive(Clone, Debug, Default)]
pub struct PubSub {
    /// Whether the ACL denies access to all channels.
    pub is_denied: bool,
    /// The number of clients that subscribe to a pattern which matches every channel.
    pub patterns: usize,
    subscriptions: Vec<(usize, String)>,
    pushes: Vec<(usize, Vec<u8>)>,
}

impl PubSub {
    /// Subscribes `connection` to `channel`, and returns the push that takes the place of a reply.
    pub fn subscribe(&mut self, connection: usize, channel: &str) -> Vec<u8> {
        if self.is_denied {
            return b"-NOPERM No permissions to access a channel\r\n".into();
        }
        let subscription = (connection, channel.to_owned());
        if !self.subscriptions.contains(&subscription) {
            self.subscriptions.push(subscription);
        }
        let count = self.subscriptions.iter().filter(|(owner, _)| *owner == connection).count();
        let count = format!(":{count}\r\n");
        [&b">3\r\n"[..], &kind(channel, "subscribe"), &bulk(channel), count.as_bytes()].concat()
    }

    /// Ends the subscriptions of a connection that has closed.
    pub fn disconnect(&mut self, connection: usize) {
        self.subscriptions.retain(|(owner, _)| *owner != connection);
    }

    /// Queues a `message` push for each subscriber of `channel`. Returns the number of receivers,
    /// or `None` if the ACL denies the command.
    pub fn publish(&mut self, channel: &str, payload: &[u8]) -> Option<usize> {
        if self.is_denied {
            return None;
        }
        let before = self.pushes.len();
        for (connection, _) in self.subscriptions.iter().filter(|(_, name)| name == channel) {
            self.pushes.push((*connection, message(channel, payload)));
        }
        Some(self.pushes.len() - before + if is_shard(channel) { 0 } else { self.patterns })
    }

    /// Removes and returns the queued pushes in order, each with the connection that receives it.
    pub fn take_pushes(&mut self) -> Vec<(usize, Vec<u8>)> {
        std::mem::take(&mut self.pushes)
    }
}

fn is_shard(channel: &str) -> bool {
    channel.ends_with('}')
}

/// Encodes the first element of a push about `channel`.
fn kind(channel: &str, name: &str) -> Vec<u8> {
    if is_shard(channel) { bulk(format!("s{name}")) } else { bulk(name) }
}

/// Encodes the push that a subscriber of `channel` receives for a published `payload`.
pub fn message(channel: &str, payload: &[u8]) -> Vec<u8> {
    [&b">3\r\n"[..], &kind(channel, "message"), &bulk(channel), &bulk(payload)].concat()
}
