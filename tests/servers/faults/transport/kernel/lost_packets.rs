//! Single lost packets, which a nudge makes the kernel resend without a timeout.
//!
//! The tests run alone, because late replies on a busy machine use up the budget for nudges.

use quorlock::{Builder, Fencing, testing::Answer};
use test_support::{block_on, eventually, secs};

use super::{
    firewall::{Fault, Firewall, fast_retransmissions, retransmission_timeouts, with_firewall},
    node::{NODE_TYPES, Node, NodeType, RESOURCE, warmed_up},
};

/// Covers fault T21.
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_locker_recovers_a_lost_packet() {
    for_each_loss(NODE_TYPES, |loss| {
        let locker = warmed_up(loss.builder());
        let request = || locker.lock(RESOURCE);
        earn_nudges(|| request().acquire().unwrap().release().unwrap());
        let guard = loss.during(|| request().acquire().unwrap());
        loss.during(|| guard.extend(secs(600)).unwrap());
        loss.during(|| guard.release().unwrap());
        earn_nudges(|| request().acquire().unwrap().release().unwrap());
        let guard = loss.during(|| block_on(request().acquire_async()).unwrap());
        loss.during(|| drop(guard));
    });
}

#[cfg(feature = "tokio")]
#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_runtime_recovers_a_lost_packet() {
    for_each_loss(NODE_TYPES, |loss| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let locker = warmed_up(loss.builder().runtime(runtime.handle().clone()));
        let acquire = || runtime.block_on(locker.lock(RESOURCE).acquire_async()).unwrap();
        earn_nudges(|| runtime.block_on(acquire().release_async()).unwrap());
        let guard = loss.during(acquire);
        loss.during(|| drop(guard));
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_local_locker_recovers_a_lost_packet() {
    for_each_loss(NODE_TYPES, |loss| {
        let locker = loss.builder().connect_local().unwrap();
        let acquire = || locker.lock(RESOURCE).acquire().unwrap();
        earn_nudges(|| acquire().release().unwrap());
        let guard = loss.during(acquire);
        loss.during(|| {
            drop(guard);
            assert_eq!(locker.flush(secs(10)), 0);
        });
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_every_lock_kind_recovers_a_lost_packet() {
    for_each_loss(&[NodeType::Plain], |loss| {
        let locker = warmed_up(loss.builder());
        for request in [
            locker.lock("fenced").fencing(Fencing::Confirmed),
            locker.lock("shared").shared(),
            locker.lock_all(["one", "other"]),
            locker.semaphore("permits", 2),
            locker.slots("slots", 2),
        ] {
            earn_nudges(|| request.clone().acquire().unwrap().release().unwrap());
            let guard = loss.during(|| request.acquire().unwrap());
            loss.during(|| guard.release().unwrap());
        }
    });
}

/// Runs `scenario` with lost requests and with lost replies. The kernel's counters cover the whole
/// namespace, so the scenarios run one at a time.
fn for_each_loss(node_types: &[NodeType], scenario: impl Fn(&Loss<'_>)) {
    with_firewall(|firewall| {
        for &node_type in node_types {
            let node = &Node::start(node_type);
            println!("{node_type:?}");
            scenario(&Loss { firewall, node, client: "requests", fault: Fault::LostRequest });
            scenario(&Loss { firewall, node, client: "replies", fault: Fault::LostReply });
        }
    });
}

/// Runs enough pairs of an acquire and a release to fill the budget.
fn earn_nudges(pair: impl Fn()) {
    for _ in 0..30 {
        pair();
    }
}

/// One direction of the connection between a named client and a node's master.
struct Loss<'a> {
    firewall: &'a Firewall,
    node: &'a Node,
    client: &'static str,
    fault: fn(u16) -> Fault,
}

impl Loss<'_> {
    fn builder(&self) -> Builder {
        self.node.builder().client_name(self.client)
    }

    /// Drops one packet of `operation`, and checks that no timer was needed to resend it.
    #[track_caller]
    fn during<T>(&self, operation: impl FnOnce() -> T) -> T {
        let fault = (self.fault)(self.client_port());
        let active = self.firewall.inject(fault, &[self.node.master().port()]);
        let resent = fast_retransmissions();
        let timeouts = retransmission_timeouts();
        let result = operation();
        eventually(&format!("{fault:?} causes a fast retransmission"), || {
            fast_retransmissions() > resent
        });
        assert_eq!(active.dropped(), 1, "{fault:?}");
        assert_eq!(retransmission_timeouts(), timeouts, "{fault:?}");
        active.end();
        result
    }

    fn client_port(&self) -> u16 {
        let Answer::Text(list) = self.node.master().command(&["CLIENT", "LIST"]).unwrap() else {
            panic!("the server does not list its clients");
        };
        let name = format!(" name={} ", self.client);
        let line = list.lines().find(|line| line.contains(&name)).unwrap();
        let address = line.split(' ').find(|field| field.starts_with("addr=")).unwrap();
        address.rsplit(':').next().unwrap().parse().unwrap()
    }
}
