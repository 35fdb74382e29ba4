//! Receives the notices of wait queues over one shard channel per master.
//!
//! The router subscribes before it sends a master the first join, and names the channel in each join.
//! The channel has a slot of its own, so it serves every lock on that master and is never
//! unsubscribed. A published grant is judged like the reply to an acquire.

use super::{
    Cluster,
    commands::Route,
    ids::{CommandNumber, ServerId},
    parse::{Effect, ParsedCommand},
    server::Purpose,
    trust::Verdict,
};
use crate::{
    redlock::{
        rules::KeyTtl,
        util::hash_slot::slot_of,
        wire::{
            queue::{self, Message},
            resp::{
                decode::{Reply, ReplyKind},
                encode::Decimal,
            },
        },
    },
    types::Time,
};

/// The state of the shard channel on one connection.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Channel {
    #[default]
    None,
    /// `SSUBSCRIBE` was sent for the channel with this number. The script tests whether it works.
    Requested(u16),
    /// The channel with this number is no longer on the server, whatever the slot map says.
    Lost(u16),
    Refused,
}

/// A push message about a shard channel.
#[derive(Debug)]
pub(super) enum ShardPush {
    Subscribed,
    /// The server has ended the subscription, because the channel's slot has moved.
    Unsubscribed,
    /// A notice about a lock in `slot`, as it was received.
    Notice {
        slot: u16,
        raw: Vec<u8>,
    },
    /// A script's test of the subscription, or a message that no script has sent.
    Ignored,
}

impl ShardPush {
    /// Parses `push`, or returns `None` if it has nothing to do with pub/sub.
    pub(super) fn parse(push: Reply<'_>) -> Option<Self> {
        Some(match (push.children().next()?.kind(), queue::parse_message(push)) {
            (ReplyKind::Bulk(b"ssubscribe"), _) => Self::Subscribed,
            (ReplyKind::Bulk(b"sunsubscribe"), _) => Self::Unsubscribed,
            (_, Some(Message { key, is_trusted: false, .. })) => {
                Self::Notice { slot: slot_of(&key), raw: push.raw().into() }
            }
            (ReplyKind::Bulk(b"message" | b"smessage"), _) => Self::Ignored,
            _ => return None,
        })
    }
}

impl Cluster {
    /// Returns the number of the shard channel on the server `id`, for a join by `locker`.
    /// Subscribes to it if necessary.
    pub(super) fn subscribe(&mut self, now: Time, id: ServerId, locker: u64) -> Option<u16> {
        let server = &self.servers[id.index()];
        let lost = match server.channel {
            Channel::Requested(number) => return Some(number),
            Channel::Lost(number) => Some(number),
            Channel::None if server.connection.handshake().can_subscribe() => None,
            Channel::None | Channel::Refused => return None,
        };
        let mut numbers = queue::shard_numbers().filter(|(number, _)| Some(*number) != lost);
        let (number, _) = numbers.find(|(_, slot)| self.owner(*slot) == Some(id))?;
        let server = &mut self.servers[id.index()];
        let name = queue::shard_channel(locker, number);
        server.send(now, Purpose::Subscribe, &[b"SSUBSCRIBE", name.as_bytes()]);
        server.channel = Channel::Requested(number);
        self.is_timer_stale = true;
        Some(number)
    }

    /// Records that a server may publish a grant for a key in `slot` that has `key_ttl`.
    pub(super) fn record_join(&mut self, slot: u16, key_ttl: KeyTtl) {
        if key_ttl != KeyTtl::default() {
            let known = self.joined_ttls.entry(slot).or_default();
            *known = known.merge(key_ttl);
        }
    }

    /// Sends the join `number` to the server `id`, with `channel` as its `wake` argument.
    pub(super) fn send_join(
        &mut self,
        now: Time,
        id: ServerId,
        number: CommandNumber,
        channel: u16,
    ) {
        let channel = Decimal::new(channel.into());
        let join = ParsedCommand::read(self.commands.bytes(number));
        let args = join.expect("it was parsed before").with_wake(channel.as_bytes());
        self.servers[id.index()].send(now, Purpose::Command(number), &args);
    }

    /// Handles a refused or ended subscription. A later join tries again if the cause may pass.
    pub(super) fn subscription_failed(&mut self, now: Time, id: ServerId, is_lasting: bool) {
        let channel = &mut self.servers[id.index()].channel;
        if let Channel::Requested(number) = *channel {
            *channel = if is_lasting { Channel::Refused } else { Channel::Lost(number) };
        }
        if !is_lasting {
            self.mark_map_stale(now);
        }
    }

    pub(super) fn handle_shard_push(&mut self, now: Time, id: ServerId, push: ShardPush) {
        let server = &mut self.servers[id.index()];
        match push {
            ShardPush::Subscribed => {
                if server.connection.answerable().is_some_and(|it| it.purpose == Purpose::Subscribe)
                {
                    server.complete_oldest(now);
                }
            }
            ShardPush::Unsubscribed => {
                self.is_interrupted = true;
                self.subscription_failed(now, id, false);
            }
            ShardPush::Notice { slot, raw } => {
                let route = Route { slot, owner: id, importer: None, sent_at: now };
                let key_ttl = self.joined_ttls.get(&slot).copied().unwrap_or_default();
                let is_trusted = self.owner(slot) == Some(id)
                    && matches!(
                        self.verdict(route, Effect::Acquires, key_ttl, now),
                        Verdict::Counts
                    );
                let push = match raw.strip_prefix(UNTRUSTED) {
                    Some(rest) if is_trusted => [TRUSTED, rest].concat(),
                    _ => raw,
                };
                self.commands.forward_push(id, &push, &mut self.replies);
            }
            ShardPush::Ignored => {}
        }
    }
}

/// The start of a notice as a server sends it, and as the router passes it on if a grant in it counts.
const UNTRUSTED: &[u8] = b">3\r\n$8\r\nsmessage\r\n";
const TRUSTED: &[u8] = b">3\r\n$7\r\nmessage\r\n";
