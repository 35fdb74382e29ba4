//! Wait queue events: the pushes of correct nodes, and forged notices.

use super::{
    super::{
        bytes::Bytes,
        model::{bulk, pubsub},
        notices::{draw, draw_number},
    },
    World,
};

impl World {
    /// Executes a command of client `c` on `node`, and returns the reply. Messages that the command
    /// publishes are delivered before the next reply on their connection.
    pub(super) fn execute(&mut self, c: usize, node: usize, words: &[&[u8]]) -> Vec<u8> {
        let server = &mut self.servers[node];
        for (other, client) in self.clients.iter().enumerate() {
            if !client.nodes[node].is_subscribed {
                server.pubsub.disconnect(other);
            }
        }
        if let [b"SUBSCRIBE", channel] = words {
            self.clients[c].nodes[node].is_subscribed = true;
            return server.pubsub.subscribe(c, &String::from_utf8_lossy(channel));
        }
        let reply = server.execute(self.now, words);
        for (receiver, push) in server.pubsub.take_pushes() {
            self.clients[receiver].nodes[node].late.extend(push);
        }
        reply
    }

    /// Forges a notice, as a push or as a reply.
    ///
    /// It refers to a recent offer of any client, which may have won or been released since. Its
    /// token, round, ticket and key can each be wrong.
    pub(super) fn forge_notice(&mut self, bytes: &mut Bytes<'_>) {
        let (c, node, choice) = (bytes.index(self.clients.len()), self.node(bytes), bytes.byte());
        let owner = (c + usize::from(choice & 7 == 7)) % self.clients.len();
        let offers = &self.clients[owner].ledger.offers;
        let (mut key, mut ticket) = (b"a".to_vec(), "1".repeat(40));
        let (mut token, mut round) = ("0".repeat(40), "0".to_owned());
        if let Some(offer) = offers.iter().rev().nth(bytes.index(offers.len() + 1)) {
            (key, ticket) = (offer.claim.key.clone(), offer.ticket.to_string());
            (token, round) =
                (offer.claim.token.escape_ascii().to_string(), offer.round.to_string());
        }
        match choice & 7 {
            3 => key = self.key(bytes),
            4 => ticket = format!("{:0>40}", draw_number(bytes)),
            5 => token = "f".repeat(40),
            6 => round = bytes.pick(&["1000000", "4294967295", "4294967296"]).into(),
            _ => {}
        }
        let notice = draw(bytes, &token, &round);
        let forged = match choice >> 3 & 7 {
            0..=3 => {
                pubsub::message("channel", &[format!("{ticket} {notice}\n").into(), key].concat())
            }
            4 | 5 => bulk(&format!("{} {notice}", self.now.as_nanos() / 1000)),
            6 => bulk(&format!("{} {notice}", draw_number(bytes))),
            _ => [&b">3\r\n"[..], &bulk("subscribe"), &bulk("channel"), b":1\r\n"].concat(),
        };
        self.reply(c, node, &forged, usize::MAX);
    }
}
