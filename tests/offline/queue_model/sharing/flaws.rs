//! Removes a rule from the queue script, by changing what the script reads or what it has written.

use test_support::model::server::Server;

use crate::queue_model::sharing::{
    config::{Flaw, Model},
    node::{KEY, change_entries, entries, execute, holders, shorten_reservation},
};

impl Model {
    /// Runs the queue script with the model's flaw, and returns the encoded reply. `call` returns the
    /// command for a number of places.
    pub fn call_queue(&self, server: &mut Server, call: impl Fn(usize) -> String) -> Vec<u8> {
        let (holders, limit) = (holders(server), usize::from(self.limit));
        let (mut hidden, mut places) = (None, limit);
        match self.flaw {
            Some(Flaw::IgnoreHolders) if holders > 0 => hidden = server.keys.remove(KEY),
            Some(Flaw::CallOne) => {
                places = limit.min(holders + 1);
                change_entries(server, |all| {
                    let shared = all.iter_mut().filter(|entry| entry.mode.kind != 'x');
                    shared.for_each(|entry| entry.mode.limit = places as u64);
                });
            }
            Some(Flaw::NoLapse) => change_entries(server, |all| {
                all.iter_mut().for_each(|entry| (entry.is_called, entry.due) = (false, 0));
            }),
            _ => {}
        }
        let reply = execute(server, &call(places));
        if let Some(value) = hidden {
            server.keys.entry(KEY.into()).or_insert(value);
        }
        let called = entries(server).iter().take_while(|entry| entry.is_called).count();
        let has_room = called > 0 && holders + called < limit;
        match self.flaw {
            Some(Flaw::NoReservation) if holders > 0 => shorten_reservation(server, u64::MAX),
            Some(Flaw::SpareRoom) if holders > 0 && has_room => {
                shorten_reservation(server, u64::MAX);
            }
            Some(Flaw::NoRollCall) => change_entries(server, |all| {
                all.iter_mut().skip(called + 1).for_each(|entry| entry.due = 0);
            }),
            _ => {}
        }
        reply
    }
}
