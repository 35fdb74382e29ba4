//! Removes a rule from the queue script, by changing what the script reads or what it has written.

use quorlock::testing::model::{
    queue::{Operation, QueueCall, waiters::Mode},
    server::Server,
};

use crate::queue_model::sharing::{
    config::{Flaw, Model},
    node::{entries, holders, now, shorten_reservation},
};

impl Model {
    /// Runs the queue script with the model's flaw, and returns the encoded reply.
    pub fn call_queue(&self, server: &mut Server, mut call: QueueCall) -> Vec<u8> {
        let (holders, limit) = (holders(server), usize::from(self.limit));
        let mut hidden = None;
        match self.flaw {
            Some(Flaw::IgnoreHolders) if holders > 0 => hidden = server.keys.pop_first(),
            Some(Flaw::CallOne) => {
                let narrow = |mode: &mut Mode| mode.limit = limit.min(holders + 1) as u64;
                entries(server).iter_mut().for_each(|entry| narrow(&mut entry.mode));
                if let Operation::Join(waiter) | Operation::Claim(waiter) = &mut call.operation {
                    narrow(&mut waiter.mode);
                }
            }
            Some(Flaw::NoLapse) => {
                entries(server).iter_mut().for_each(|it| (it.is_called, it.due) = (false, 0));
            }
            _ => {}
        }
        let reply = call.run(now(), server);
        if let Some((key, value)) = hidden {
            server.keys.entry(key).or_insert(value);
        }
        let called = entries(server).iter().take_while(|entry| entry.is_called).count();
        let has_room = called > 0 && holders + called < limit;
        match self.flaw {
            Some(Flaw::NoReservation) if holders > 0 => shorten_reservation(server, u64::MAX),
            Some(Flaw::SpareRoom) if holders > 0 && has_room => {
                shorten_reservation(server, u64::MAX);
            }
            Some(Flaw::NoRollCall) => {
                entries(server).iter_mut().skip(called + 1).for_each(|entry| entry.due = 0);
            }
            _ => {}
        }
        reply
    }
}
