//! What other threads have found out for the loop: contents of files, addresses of names, and masters that sentinels name.

use std::time::Duration;

use super::{Arrival, Network};
use crate::{
    driver::{clock, files::Contents, link::State, sentinels::Known},
    redlock::util::nodes::NodeId,
};

impl Network {
    /// Returns how long sentinels have named the connected server as the master, or zero.
    pub(in crate::driver) fn tenure(&self, node: NodeId) -> Duration {
        let link = &self.links[node.index()];
        match link.standing.as_ref().map(|standing| standing.known()) {
            Some(Known::Master(master))
                if master.address == link.address && master.is_trusted() =>
            {
                master.tenure
            }
            _ => Duration::ZERO,
        }
    }

    /// Describes a mismatch between the node's sentinel addresses and its actual sentinels.
    pub(in crate::driver) fn sentinel_warning(&self, node: NodeId) -> Option<Box<str>> {
        self.links[node.index()].standing.as_ref()?.warning()
    }

    /// Files have been read, some perhaps too late for the connect that wanted them: then they are for the next.
    pub(super) fn take_contents(&mut self) {
        while let Some(Contents { node, credentials, tls }) = self.reader.poll() {
            let link = &mut self.links[node.index()];
            link.is_being_read = false;
            link.tls = tls;
            match credentials.filter(|_| link.login.is_some()).transpose() {
                Ok(credentials) => {
                    link.was_read = true;
                    self.arrivals.push_back(Arrival::Read(node, credentials));
                }
                Err(error) if link.is_reading() => self.disconnected(node, error),
                Err(_) => {}
            }
        }
    }

    /// Names have been looked up, some perhaps too late.
    pub(super) fn take_addresses(&mut self) {
        while let Some((host, addresses)) = self.resolver.poll() {
            for index in 0..self.links.len() {
                let link = &mut self.links[index];
                let node = link.node();
                if !link.is_resolving(&host) {
                    continue;
                }
                match addresses.clone() {
                    Ok(addresses) => {
                        self.arrivals.push_back(Arrival::Resolved(node));
                        link.resolved(addresses, clock::now(), self.connect_timeout);
                        self.connect(node);
                    }
                    Err(error) => self.disconnected(node, error),
                }
            }
        }
    }

    /// Sentinels have named another master, or none. Whoever is connected to the one before leaves it.
    pub(super) fn take_masters(&mut self) {
        for index in 0..self.links.len() {
            let link = &self.links[index];
            let node = link.node();
            match (&link.state, link.standing.as_ref().map(|standing| standing.known())) {
                (_, None) | (State::Closed | State::Reading, _) => {}
                (State::Asking, Some(Known::Nothing(_))) => {}
                (State::Asking, Some(Known::Nobody(error))) => self.disconnected(node, error),
                (State::Asking, Some(Known::Master(_))) => {
                    self.arrivals.push_back(Arrival::Resolved(node));
                    self.go_on(node);
                }
                _ => {
                    if let Some(why) = link.is_left() {
                        self.disconnected(node, why);
                    }
                }
            }
        }
    }
}
