//! Routines on a primary and its replica behind one address.

use std::slice;

use quorlock::testing::{Data, Server};
use test_support::endpoint::Endpoint;

use super::{Nodes, Routine, steps};
use crate::recipes::drill::WRITE_PAUSE;

pub(crate) struct EndpointNode {
    endpoint: Endpoint,
    added: Vec<Server>,
}

impl Nodes for EndpointNode {
    const NAME: &str = "an endpoint";

    fn start(routine: Routine) -> Self {
        let mut endpoint = Endpoint::start();
        if routine == Routine::Flush {
            endpoint.fail_over();
        }
        Self { endpoint, added: Vec::new() }
    }

    fn urls(&self) -> Vec<String> {
        vec![self.endpoint.url()]
    }

    fn perform(&mut self, routine: Routine) {
        let endpoint = &mut self.endpoint;
        match routine {
            Routine::RestartWithData => steps::restart(&mut endpoint.primary, Data::Keep),
            Routine::RestartWithoutData => steps::restart(&mut endpoint.primary, Data::Wipe),
            Routine::RollingRestart => {
                steps::restart_as_replica(&mut endpoint.replica, &endpoint.primary);
                endpoint.fail_over();
                steps::restart_as_replica(&mut endpoint.replica, &endpoint.primary);
            }
            Routine::WritePause => {
                steps::restart_after(slice::from_mut(&mut endpoint.primary), WRITE_PAUSE)
            }
            Routine::Backup => steps::back_up(&endpoint.primary),
            Routine::PlannedFailover => endpoint.fail_over(),
            Routine::Crash => endpoint.crash(),
            Routine::Flush => steps::flush(&endpoint.primary),
            Routine::ScaleOut => self.added.push(steps::start_replica(&endpoint.primary)),
        }
    }
}
