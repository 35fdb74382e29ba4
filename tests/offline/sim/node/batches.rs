//! Runs a batch, and shows it to the oracle as the extensions and releases that it replaces.

use quorlock::internal::script::Script;

use super::Holder;
use crate::sim::{
    link::{Reply, Said, Sent},
    model::NO_SCRIPT,
    wire::Command,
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
        self.check_process(n, first.process);
        self.run_on_locks(l, first, true, |world, effect| {
            let marks = effect.reply.split(|byte| *byte == b' ').nth(1);
            world.links[l].down.extend(&effect.reply);
            for (index, sent) in members.into_iter().enumerate() {
                let Command::Run { script, key, .. } = sent.command else { unreachable!() };
                let said = match (script, marks.is_none_or(|marks| marks[index] == b'1')) {
                    (Script::Extend, true) => Said::Extended(sent.token),
                    (Script::Extend, false) => Said::Denied(sent.token),
                    (_, true) => Said::Deleted(sent.token),
                    (_, false) => Said::Absent(sent.token),
                };
                let of_key = |holders: &[Holder]| -> Vec<_> {
                    holders.iter().filter(|holder| holder.key == key).copied().collect()
                };
                world.report_effect(l, sent, said, &of_key(&effect.before), &of_key(&effect.after));
                // Only one of the entries answers the command.
                let link = &mut world.links[l];
                link.replies.push_back(Reply { end: link.down.len(), said, is_push: index > 0 });
            }
        });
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
