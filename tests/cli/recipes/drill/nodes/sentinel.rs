//! Routines on a primary and its replica under three sentinels.

use std::{thread, time::Duration};

use quorlock::testing::{Data, Server};
use test_support::{fleet::Pair, ms, secs};

use super::{Nodes, Routine, steps};
use crate::recipes::drill::WRITE_PAUSE;

/// A timeout that keeps the sentinels from starting or abandoning a failover on a busy machine.
const PATIENCE: Duration = secs(60);

/// The usual time until the sentinels name the new primary.
const FAILOVER_TIME: Duration = ms(1200);

pub(crate) struct SentinelNode {
    /// The first server is the primary.
    pair: Pair,
    added: Vec<Server>,
}

impl Nodes for SentinelNode {
    const NAME: &str = "Sentinel";
    const FAILOVER_WINDOW: Duration = secs(5);

    fn start(routine: Routine) -> Self {
        let pair = Pair::start_some_with(1, PATIENCE).remove(0);
        let mut node = Self { pair, added: Vec::new() };
        if routine == Routine::Flush {
            node.fail_over();
        }
        node
    }

    fn urls(&self) -> Vec<String> {
        vec![self.pair.url()]
    }

    fn perform(&mut self, routine: Routine) {
        let primary = &mut self.pair.servers[0];
        match routine {
            Routine::RestartWithData => steps::restart(primary, Data::Keep),
            Routine::RestartWithoutData => steps::restart(primary, Data::Wipe),
            Routine::RollingRestart => {
                self.restart_replica();
                self.fail_over();
                self.restart_replica();
            }
            Routine::WritePause => {
                steps::pause_writes(primary);
                thread::sleep(WRITE_PAUSE - FAILOVER_TIME);
                self.fail_over();
            }
            Routine::Backup => steps::back_up(primary),
            Routine::PlannedFailover => self.fail_over(),
            Routine::Crash => {
                primary.kill().expect("the server stops");
                self.pair.configure("down-after-milliseconds", secs(2));
                self.await_promotion();
                self.pair.configure("down-after-milliseconds", PATIENCE);
            }
            Routine::Flush => steps::flush(primary),
            Routine::ScaleOut => self.added.push(steps::start_replica(primary)),
        }
    }
}

impl SentinelNode {
    fn restart_replica(&mut self) {
        let [primary, replica] = &mut self.pair.servers;
        steps::restart_as_replica(replica, primary);
    }

    fn fail_over(&mut self) {
        self.pair.configure("failover-timeout", PATIENCE);
        self.pair.switch();
        self.await_promotion();
    }

    fn await_promotion(&mut self) {
        steps::await_info(&self.pair.servers[1], "role:master");
        self.pair.wait_until_named(1);
        self.pair.servers.swap(0, 1);
    }
}
