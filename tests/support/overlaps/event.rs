//! Causes the events that happen on the servers or on the way to them.

use std::{
    io::{BufRead, BufReader, Write},
    mem,
    os::unix::net::UnixStream,
    thread,
};

use quorlock::testing::{Answer, Data, Server};

use super::{
    act::{Act, Event},
    route::Route,
};
use crate::{
    deployment::{Deployment, Nodes, SERVICE, run},
    eventually, info, on_all,
};

/// Takes the snapshot or stops the replication, so that the event loses all later writes.
pub(super) fn prepare(act: &Act, stage: &Deployment) {
    if act.event == Event::SnapshotRestart {
        on_all(&stage.masters, &["SAVE"]);
    }
    if let Some(replica) = &stage.replica {
        // A cluster's replica refuses `REPLICAOF`, but a wrong password stops any replica.
        run(replica, &["CONFIG", "SET", "masterauth", "wrong"]);
        run(replica, &["CLIENT", "KILL", "TYPE", "master"]);
    }
}

/// Causes the event of `act`. `keys` are those of the held locks.
pub(super) fn cause(act: &Act, stage: &mut Deployment, route: Option<&Route>, keys: &[&str]) {
    if let Some(route) = route {
        route.cut();
    }
    match act.event {
        Event::SlowWork | Event::CutOff => {}
        // Each scene causes these by itself.
        Event::Close | Event::LongClose | Event::DroppedLeader | Event::PanickedLeader => {}
        // The event lasts until each scene has forced its own lock.
        Event::Force => thread::sleep(act.event_end() - act.event_at),
        Event::EmptyRestart | Event::SnapshotRestart | Event::CutOffRestart => {
            for master in &mut stage.masters {
                master.kill().expect("the server stops");
            }
            stage.masters.iter_mut().for_each(restart);
        }
        Event::RollingRestart => {
            let masters = stage.other_masters.iter_mut().chain(&mut stage.masters);
            for (index, master) in masters.enumerate() {
                if index > 0 {
                    thread::sleep(act.interval);
                }
                restart(master);
            }
        }
        Event::Promotion => promote(act.nodes, stage),
        Event::Flush | Event::LongFlush => stage.on_all_masters(&["FLUSHALL"]),
        Event::Delete => on_all(&stage.masters, &[&["DEL"], keys].concat()),
        Event::Eviction => stage.masters.iter().for_each(evict),
    }
}

/// Restarts a server with only its snapshot, if it has one, and its cluster configuration.
pub(super) fn restart(server: &mut Server) {
    server.restart(Data::Keep).expect("the server restarts");
}

fn promote(nodes: Nodes, stage: &mut Deployment) {
    let replica = stage.replica.take().expect("a promotion has a replica");
    let mut old = mem::replace(&mut stage.masters[0], replica);
    old.kill().expect("the server stops");
    let new = &stage.masters[0];
    if let Some(sentinel) = &stage.sentinel {
        eventually("the failover begins", || {
            let answer = sentinel.command(&["SENTINEL", "FAILOVER", SERVICE]);
            matches!(answer, Ok(Answer::Text(_)))
        });
        let address = format!(":{},", new.port());
        eventually("the sentinel names it", || info(sentinel, "sentinel").contains(&address));
    } else if nodes == Nodes::Cluster {
        run(new, &["CLUSTER", "FAILOVER", "TAKEOVER"]);
    } else {
        // The address moves to the new master, as with a managed service.
        run(new, &["REPLICAOF", "NO", "ONE"]);
        run(new, &["CONFIG", "SET", "port", &old.port().to_string()]);
    }
}

/// Makes the server evict every key that its policy allows.
fn evict(server: &Server) {
    // The server evicts before it runs the second command. As both arrive together, no other client
    // finds it full, which would keep a holder from writing back.
    let mut stream = UnixStream::connect(server.socket_path()).expect("the server runs");
    stream.write_all(b"CONFIG SET maxmemory 1\r\nCONFIG SET maxmemory 0\r\n").unwrap();
    for reply in BufReader::new(stream).lines().take(2) {
        assert_eq!(reply.unwrap(), "+OK");
    }
    assert!(!info(server, "stats").contains("evicted_keys:0"), "nothing was evicted");
}
