//! Routines on independent servers.

use std::{slice, thread};

use quorlock::testing::{Data, Server};
use test_support::all_have;

use super::{Nodes, steps};
use crate::recipes::drill::{ROUNDING, Routine, TTL, WRITE_PAUSE, users::LEADER_KEY};

pub(crate) struct OneServer {
    server: Server,
    replicas: Vec<Server>,
}

impl Nodes for OneServer {
    const NAME: &str = "one server";

    fn start(_: Routine) -> Self {
        Self { server: start_server(), replicas: Vec::new() }
    }

    fn urls(&self) -> Vec<String> {
        vec![self.server.tcp_url()]
    }

    fn perform(&mut self, routine: Routine) {
        match routine {
            Routine::RestartWithData => steps::restart(&mut self.server, Data::Keep),
            Routine::RestartWithoutData => steps::restart(&mut self.server, Data::Wipe),
            Routine::WritePause => {
                steps::restart_after(slice::from_mut(&mut self.server), WRITE_PAUSE)
            }
            Routine::Backup => steps::back_up(&self.server),
            Routine::Flush => steps::flush(&self.server),
            // The first replica changes the replication ID, as a promotion does.
            Routine::ScaleOut => self.replicas.push(steps::start_replica(&self.server)),
            Routine::RollingRestart | Routine::PlannedFailover | Routine::Crash => {
                unreachable!("the routine needs a second server")
            }
        }
    }
}

pub(crate) struct ThreeServers(Vec<Server>);

impl Nodes for ThreeServers {
    const NAME: &str = "three servers";

    fn start(_: Routine) -> Self {
        Self((0..3).map(|_| start_server()).collect())
    }

    fn urls(&self) -> Vec<String> {
        self.0.iter().map(Server::tcp_url).collect()
    }

    fn perform(&mut self, routine: Routine) {
        all_have(&self.0, LEADER_KEY);
        match routine {
            Routine::RestartWithData => self.restart_together(Data::Keep),
            Routine::RestartWithoutData => self.restart_together(Data::Wipe),
            Routine::RollingRestart => self.restart_in_turn(),
            Routine::WritePause => steps::restart_after(&mut self.0, WRITE_PAUSE),
            Routine::Backup => self.0.iter().for_each(steps::back_up),
            Routine::Crash => self.0[0].kill().expect("the server stops"),
            Routine::Flush => self.0.iter().for_each(steps::flush),
            Routine::ScaleOut => self.0.push(start_server()),
            Routine::PlannedFailover => unreachable!("the routine needs a replica"),
        }
    }
}

impl ThreeServers {
    fn restart_together(&mut self, data: Data) {
        for server in &mut self.0 {
            steps::restart(server, data);
        }
    }

    /// Restarts the servers at the runbook's pace.
    fn restart_in_turn(&mut self) {
        for index in 0..self.0.len() {
            self.0[index].terminate().expect("the server stops");
            thread::sleep(TTL);
            self.0[index].restart(Data::Wipe).expect("the server starts");
            thread::sleep(TTL + ROUNDING);
            all_have(&self.0, LEADER_KEY);
        }
    }
}

fn start_server() -> Server {
    Server::start().expect("the server starts")
}
