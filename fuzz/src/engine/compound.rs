//! Compound events that lead to batches and offers, which single events rarely do.

use std::time::Duration;

use super::{
    super::{
        bytes::Bytes,
        model::{batch, bulk, command::Command},
    },
    Cause, RESOURCES, World, ms,
};

impl World {
    pub(super) fn compound_step(&mut self, step: u8, bytes: &mut Bytes<'_>) {
        let c = usize::from(step / COMPOUND_STEPS) % self.clients.len();
        match step % COMPOUND_STEPS {
            0 => self.acquire_all(c, bytes),
            1 | 2 => self.burst(c, bytes),
            3 => self.answer_batch(c, bytes),
            4 | 5 => self.wait(c, bytes),
            _ => self.run_healthy(ms(u64::from(bytes.byte()) * 4)),
        }
    }

    /// Requests every resource with the same options, so that the keep-alive extensions of the
    /// locks are due together.
    fn acquire_all(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let options = (bytes.byte(), bytes.byte());
        self.is_corked = true;
        for resource in RESOURCES {
            self.request(c, resource.to_vec(), options, None);
        }
        self.uncork(c);
        self.reply_to_all(c);
    }

    /// Runs several events before the next write, as one iteration of a busy event loop does.
    fn burst(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        self.is_corked = true;
        for _ in 0..2 + bytes.below(6) {
            match bytes.below(8) {
                0..=2 => self.extend(c, bytes),
                3 | 4 => self.release(c, bytes),
                5 => self.acquire(c, bytes),
                6 => self.cancel(c, bytes),
                _ => self.reply_to_all(c),
            }
        }
        self.uncork(c);
    }

    fn uncork(&mut self, c: usize) {
        self.is_corked = false;
        self.process_output(c, Cause::Caller);
    }

    /// Replies correctly up to the oldest batch on one connection, and then answers that batch.
    /// The reply is either forged, or that of a server on which some members fail.
    fn answer_batch(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let (node, choice) = (self.node(bytes), bytes.byte());
        let members = loop {
            let link = &self.clients[c].nodes[node];
            let mut unanswered = link.wire.sent.iter().map(|sent| &sent.asked);
            match link.wire.front().map(|sent| &sent.asked) {
                Some(Command::Batch(members)) if link.late.is_empty() => break members.clone(),
                _ if unanswered.any(|asked| matches!(asked, Command::Batch(_))) => {
                    self.reply_correctly(c, node);
                }
                _ => return,
            }
        };
        if choice & 1 == 0 {
            let replies = members.iter().map(|member| match bytes.chance() {
                true => b"-WRONGTYPE the key holds another type\r\n".into(),
                false => {
                    let words = batch::single_call(member);
                    self.execute(c, node, &Vec::from_iter(words.iter().map(Vec::as_slice)))
                }
            });
            let reply = batch::reply(replies);
            return self.feed(c, node, &reply);
        }
        let mut marks = |len| (0..len).map(|_| bytes.pick(MARKS)).collect::<String>();
        let reply = match choice >> 1 & 7 {
            0 => b":6\r\n".into(),
            1 => b"-NOSCRIPT No matching script.\r\n".into(),
            2 => bulk(&format!("batch {}", marks(members.len() - 1))),
            3 => bulk(&format!("batch {}", marks(members.len() + 1))),
            _ => bulk(&format!("batch {}", marks(members.len()))),
        };
        self.reply(c, node, &reply, bytes.byte().into());
    }

    /// Starts a request that waits long enough to refresh its offer, and lets it join the queues.
    fn wait(&mut self, c: usize, bytes: &mut Bytes<'_>) {
        let (resource, options) = (self.key(bytes), (bytes.byte(), bytes.byte()));
        let patience = ms(u64::from(bytes.byte()) * 8);
        self.request(c, resource, options, Some(patience));
        self.run_healthy(Duration::from_micros(u64::from(bytes.byte()) * 100));
    }
}

/// The number of compound event types. A third of `STEPS`, so that each client has every type.
const COMPOUND_STEPS: u8 = 7;

/// The characters for the members in the reply to a batch, including an invalid one.
const MARKS: &[char] = &['1', '1', '1', '0', '0', '?', '?', '2'];
