//! Commands that are unanswered when their connection is closed.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    process::Stdio,
    slice, thread,
    time::Duration,
};

use quorlock::testing::Servers;
use test_support::{
    calls,
    child::{again, in_namespace},
    connections_to, eager, eventually, is_ready, ms, pttl, reset_calls, secs, send,
};

use super::{
    firewall::{Fault, await_retransmissions, with_firewall},
    in_parallel,
    node::{NODE_TYPES, Node, NodeType, RESOURCE, use_lock, warmed_up},
};

/// The rest of an outage. The kernel's next retransmission then usually follows the reconnect.
const OUTAGE: Duration = secs(3);

/// A `WATCH` of the lock's key, which also detects a late acquire whose release has arrived too.
struct KeyWatch(BufReader<UnixStream>);

impl KeyWatch {
    fn start(node: &Node) -> Self {
        let mut reader = BufReader::new(send(node.master(), &["WATCH", RESOURCE]));
        reader.read_line(&mut String::new()).unwrap();
        Self(reader)
    }

    /// Waits out the retransmissions, and checks that the key has stayed free.
    fn assert_unused(mut self, node: &Node) {
        await_retransmissions(&node.ports());
        assert_eq!(node.holder(), None);
        self.0.get_mut().write_all(b"MULTI\r\nEXEC\r\n").unwrap();
        assert_eq!(self.0.lines().nth(1).unwrap().unwrap(), "*0", "the key was written");
    }
}

/// Covers fault T13.
#[test]
#[ignore = "long: `make test-all`"]
fn long_failed_acquire_leaves_no_lock_after_an_outage() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            in_parallel(&[Fault::Blackhole, Fault::RequestsCut, Fault::RepliesCut], |fault| {
                let node = Node::start(node_type);
                let locker = warmed_up(node.builder().ttl(secs(15)));
                let outage = firewall.inject(fault, &node.ports());
                locker.lock(RESOURCE).try_acquire().unwrap_err();
                thread::sleep(OUTAGE);
                outage.end();
                use_lock(&locker);
                let watch = KeyWatch::start(&node);
                watch.assert_unused(&node);
            });
        });
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_packet_loss_leaves_no_lock() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            let node = Node::start(node_type);
            let locker = warmed_up(node.builder());
            let loss = firewall.inject(Fault::Loss, &node.ports());
            for _ in 0..30 {
                drop(locker.lock(RESOURCE).try_acquire());
            }
            loss.end();
            use_lock(&locker);
            await_retransmissions(&node.ports());
            assert_eq!(node.holder(), None);
        });
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_failed_extension_does_not_run_after_an_outage() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            let node = Node::start(node_type);
            let locker = warmed_up(node.builder());
            let guard = locker.lock(RESOURCE).acquire().unwrap();
            let outage = firewall.inject(Fault::Blackhole, &node.ports());
            guard.extend(secs(6000)).unwrap_err();
            eventually("the connection is closed", || !is_ready(&locker));
            thread::sleep(OUTAGE);
            outage.end();
            await_retransmissions(&node.ports());
            assert!((1..=600_000).contains(&pttl(node.master(), RESOURCE)));
        });
    });
}

/// A reason for closing a connection before it times out.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Close,
    Drop,
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_acquire_does_not_outlive_its_locker() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            in_parallel(&[Ending::Close, Ending::Drop], |ending| {
                let node = Node::start(node_type);
                let builder = node.builder().connect_timeout(secs(60));
                let locker = warmed_up(builder.clone());
                let local = builder.connect_local().unwrap();
                let outage = firewall.inject(Fault::Blackhole, &node.ports());
                match ending {
                    Ending::Close => {
                        locker.lock(RESOURCE).try_acquire().unwrap_err();
                        let _ = locker.close(ms(100));
                    }
                    Ending::Drop => {
                        local.lock(RESOURCE).try_acquire().unwrap_err();
                        drop(local);
                    }
                }
                let watch = KeyWatch::start(&node);
                thread::sleep(OUTAGE);
                outage.end();
                watch.assert_unused(&node);
            });
        });
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_acquire_does_not_outlive_a_process_that_never_drops_its_locker() {
    const URL: &str = "QUORLOCK_TEST_URL";
    if let Ok(url) = std::env::var(URL) {
        let builder = eager().node(url).ttl(secs(600)).connect_timeout(secs(60));
        let user = thread::spawn(|| {
            let locker = Box::leak(Box::new(warmed_up(builder)));
            eprintln!();
            std::io::stdin().read_line(&mut String::new()).unwrap();
            locker.lock(RESOURCE).try_acquire().unwrap_err();
        });
        return user.join().unwrap();
    }
    with_firewall(|firewall| {
        let node = Node::start(NodeType::Plain);
        let mut command = again();
        command.env(URL, &node.url).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The child prints a line once it is connected, and continues when its input is closed.
        child.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let outage = firewall.inject(Fault::Blackhole, &node.ports());
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let watch = KeyWatch::start(&node);
        thread::sleep(OUTAGE);
        outage.end();
        watch.assert_unused(&node);
    });
}

/// The driver closes this connection itself, long before a reply is overdue.
#[test]
#[ignore = "long: `make test-all`"]
fn long_acquire_does_not_reach_a_master_after_its_sentinels_are_lost() {
    with_firewall(|firewall| {
        let node = Node::start(NodeType::Sentinel);
        let locker = warmed_up(node.builder().node_timeout(secs(60)));
        let outage = firewall.inject(Fault::Blackhole, &node.ports());
        locker.lock(RESOURCE).try_acquire().unwrap_err();
        drop(locker);
        outage.end();
        await_retransmissions(&node.ports());
        assert_eq!(node.holder(), None);
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_release_outlives_its_locker() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            let node = Node::start(node_type);
            let locker = warmed_up(node.builder());
            let guard = locker.lock(RESOURCE).acquire().unwrap();
            let outage = firewall.inject(Fault::Blackhole, &node.ports());
            drop((guard, locker));
            thread::sleep(secs(2));
            outage.end();
            eventually("the release arrives", || node.holder().is_none());
        });
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_detached_lock_reaches_a_node_after_its_locker_is_dropped() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            let (node, others) = (Node::start(node_type), Servers::start(2).unwrap());
            let locker = warmed_up(node.builder().nodes(others.tcp_urls()).node_timeout(secs(10)));
            eventually("every node has voted", || {
                reset_calls(slice::from_ref(node.master()));
                let was_ready = is_ready(&locker);
                use_lock(&locker);
                was_ready && calls(node.master(), "del") > 0
            });
            let outage = firewall.inject(Fault::Blackhole, &node.ports());
            let _token = locker.lock(RESOURCE).acquire().unwrap().into_token();
            drop(locker);
            thread::sleep(secs(2));
            outage.end();
            eventually("the acquire arrives", || node.holder().is_some());
        });
    });
}

/// After a reset, a server would run only as many commands as it gets in one read.
#[test]
#[ignore = "long: `make test-all`"]
fn long_slow_server_is_not_reset_if_a_release_follows_an_acquire() {
    const ESTABLISHED: &str = "01";
    const FIN_WAIT_2: &str = "05";
    in_namespace(|| {
        let node = Node::start(NodeType::Plain);
        let locker = warmed_up(node.builder().node_timeout(ms(200)).connect_timeout(secs(3)));
        let (server, port) = (node.master(), node.master().port());
        reset_calls(slice::from_ref(server));
        let sockets = connections_to(port, ESTABLISHED);
        server.pause().unwrap();
        locker.lock(RESOURCE).try_acquire().unwrap_err();
        eventually("the connection is half closed", || {
            !connections_to(port, FIN_WAIT_2).is_disjoint(&sockets)
        });
        drop(locker);
        server.resume().unwrap();
        eventually("both commands run", || calls(server, "set") > 0 && node.holder().is_none());
    });
}
