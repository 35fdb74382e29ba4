//! Routines on a cluster of three masters, of which the first has a replica and all the locks.

use std::time::Duration;

use quorlock::{
    internal::hash_slot::{SLOTS, slot_of},
    testing::{Data, Server},
};
use test_support::{cluster::Cluster, on_all, poll_slowly, secs};

use super::{Nodes, Routine, steps};
use crate::recipes::drill::{WRITE_PAUSE, users::KEYS};

const MASTER: usize = 0;
const REPLICA: usize = 3;

/// The time that a master takes to start, plus the two seconds for which it then rejects writes.
const WRITABLE_DELAY: Duration = Duration::from_millis(2300);

pub(crate) struct ClusterNode(Cluster);

impl Nodes for ClusterNode {
    const NAME: &str = "a cluster";
    const FAILOVER_WINDOW: Duration = secs(5);

    fn start(routine: Routine) -> Self {
        let (mut slots, used) = (vec![Vec::new(); 3], used_slots());
        for slot in 0..SLOTS {
            let share = usize::from(slot / SLOTS.div_ceil(3));
            slots[if used.contains(&slot) { MASTER } else { share }].push(slot);
        }
        let cluster = Cluster::patient_with_slots(slots, &[MASTER]);
        if routine == Routine::Flush {
            fail_over(&cluster);
        }
        Self(cluster)
    }

    fn urls(&self) -> Vec<String> {
        vec![self.0.url()]
    }

    fn perform(&mut self, routine: Routine) {
        match routine {
            Routine::RestartWithData => self.restart_together(Data::Keep),
            Routine::RestartWithoutData => self.restart_together(Data::Wipe),
            Routine::RollingRestart => {
                steps::restart(&mut self.0.servers[REPLICA], Data::Keep);
                fail_over(&self.0);
                steps::restart(&mut self.0.servers[MASTER], Data::Keep);
            }
            Routine::WritePause => {
                steps::restart_after(&mut self.0.servers[..=MASTER], WRITE_PAUSE - WRITABLE_DELAY)
            }
            Routine::Backup => self.0.servers.iter().for_each(steps::back_up),
            Routine::PlannedFailover => fail_over(&self.0),
            Routine::Crash => self.crash(),
            // The first server has become the replica.
            Routine::Flush => self.0.servers[1..].iter().for_each(steps::flush),
            Routine::ScaleOut => {
                let added = self.0.add_master();
                self.0.move_slots(&used_slots(), added);
            }
        }
        self.0.await_ok();
    }
}

impl ClusterNode {
    fn restart_together(&mut self, data: Data) {
        for server in &mut self.0.servers {
            steps::restart(server, data);
        }
    }

    /// Kills the master, and shortens the failure detection until its replica has taken over.
    fn crash(&mut self) {
        self.0.servers[MASTER].kill().expect("the server stops");
        let survivors = &self.0.servers[1..];
        on_all(survivors, &["CONFIG", "SET", "cluster-node-timeout", "2000"]);
        steps::await_info(&self.0.servers[REPLICA], "role:master");
        self.0.await_ok();
        on_all(survivors, &["CONFIG", "SET", "cluster-node-timeout", "60000"]);
    }
}

fn fail_over(cluster: &Cluster) {
    // A master that has not reconnected to the replica cannot send it a vote.
    let is_linked = |server: &Server| {
        let nodes = server.command(&["CLUSTER", "NODES"]).expect("an answer");
        !format!("{nodes:?}").contains("disconnected")
    };
    poll_slowly("all servers are linked", || cluster.servers.iter().all(is_linked));
    // A failed election is repeated only after four node timeouts.
    cluster.configure("cluster-node-timeout", "10000");
    cluster.promote(REPLICA);
}

fn used_slots() -> Vec<u16> {
    KEYS.iter().map(|key| slot_of(key.as_bytes())).collect()
}
