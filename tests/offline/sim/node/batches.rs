//! Runs a batch as the extensions and serving releases that it replaces, in one step.

use quorlock::internal::script::Script;

use crate::sim::{
    link::{Reply, Said, Sent},
    model::{NO_SCRIPT, batch},
    world::{World, trace},
};

impl World {
    /// Runs the batch that begins with `first`. Its other members are next in the link's queue.
    pub(super) fn run_batch(&mut self, l: usize, first: Sent) {
        let n = self.links[l].node;
        let others = self.links[l].queue.drain(..first.batch_len - 1);
        let members: Vec<_> = [first].into_iter().chain(others).collect();
        if let Some(error) = self.batch_error(n, &members) {
            trace!(self, "n{n} rejects a batch: {}", error.escape_ascii());
            self.tally.rejected_batches += 1;
            // The client sends each member again, as it decided to before any denial since.
            let link = &mut self.links[l];
            link.queued_before_denial.extend(members.iter().map(|sent| (sent.token, u64::MAX)));
            return link.say(error, Said::Courtesy);
        }
        self.tally.batches += 1;
        let cached = self.nodes[n].scripts;
        self.nodes[n].scripts |= Script::Extend.bit();
        let mut replies = Vec::new();
        for sent in members {
            let (start, count) = (self.links[l].down.len(), self.links[l].replies.len());
            self.execute(l, sent);
            let link = &mut self.links[l];
            assert_eq!(link.replies.len(), count + 1, "pushes wait until the batch has ended");
            replies.push((link.down.split_off(start), link.replies.pop_back().unwrap().said));
        }
        self.nodes[n].scripts = cached;
        let link = &mut self.links[l];
        link.down.extend(batch::reply(replies.iter().map(|(bytes, _)| bytes)));
        for (index, (_, said)) in replies.into_iter().enumerate() {
            // Only one of the entries answers the command.
            link.replies.push_back(Reply { end: link.down.len(), said, is_push: index > 0 });
        }
    }

    fn batch_error(&mut self, n: usize, members: &[Sent]) -> Option<&'static [u8]> {
        let refusal = self.nodes[n]
            .refusing
            .filter(|by| members.iter().any(|sent| by.applies(sent.command, self.does(n, *sent))));
        match refusal {
            Some(refusal) => Some(refusal.text()),
            None if std::mem::take(&mut self.nodes[n].error_next) => {
                Some(b"-ERR something went wrong\r\n")
            }
            None => (self.nodes[n].scripts & Script::Batch.bit() == 0).then_some(NO_SCRIPT),
        }
    }
}
