//! The router vouches for a published grant only if it would count the reply to an acquire.

use std::{collections::BTreeMap, time::Duration};

use quorlock::internal::{
    cluster::{Cluster, IoAction, ServerId},
    command::Invocation,
    key_ttls::KeyTtls,
    kind::Sharing,
    quarantine::QuarantinePolicy,
    queue::{self, Call, Entry, Offer, Operation, Peer, Ticket},
    time::Time,
    token::Token,
    ttl::Ttl,
};

use super::{
    SERVERS, START,
    client::Client,
    server::{PORT, Server, block_of},
};
use crate::sim::{model::pubsub, random::Random};

/// A router whose servers answer at once.
struct Scene {
    router: Cluster,
    servers: Vec<Server>,
    /// The router's ID of each connected server.
    ids: BTreeMap<usize, ServerId>,
    /// The master of [`KEY`].
    owner: usize,
    now: Time,
    /// Everything that the router has sent.
    sent: String,
}

impl Scene {
    fn new(is_promoted: bool) -> Self {
        let mut servers: Vec<_> = (0..SERVERS).map(|place| Server::new(place, true)).collect();
        let owner = servers[0].owners[block_of(KEY)];
        if is_promoted {
            servers[owner] = servers[owner].promoted_copy(owner, 1, &mut Random(0));
        }
        let (router, now) = (Client::new(0, &mut Random(0)).cluster, Time::from_nanos(START));
        let mut scene =
            Self { router, servers, ids: BTreeMap::new(), owner, now, sent: String::new() };
        scene.router.open(now);
        scene.exchange();
        scene
    }

    /// Moves bytes until there are none, and returns the router's output.
    fn exchange(&mut self) -> String {
        loop {
            while let Some(action) = self.router.poll_action() {
                if let IoAction::Open(id, endpoint) = action {
                    self.ids.insert(usize::from(endpoint.port) - PORT, id);
                    self.router.handle_connected(id);
                }
            }
            let busy = self.ids.iter().find(|(_, id)| !self.router.outgoing(**id).is_empty());
            let Some((&place, &id)) = busy else { break };
            let bytes = self.router.outgoing(id).to_vec();
            self.sent += &String::from_utf8_lossy(&bytes);
            self.router.wrote(self.now, id, bytes.len());
            let replies = self.servers[place].run(self.now, &bytes, false);
            self.router.handle_input(self.now, id, &replies);
        }
        let output = String::from_utf8_lossy(self.router.replies()).into();
        self.router.clear_replies();
        output
    }

    fn offer(&mut self) -> String {
        self.offer_with(&KeyTtls::default())
    }

    fn offer_with(&mut self, key_ttls: &KeyTtls) -> String {
        let (time, mut bytes) = (Duration::from_secs(5), Vec::new());
        let (ttl, token) = (Ttl::round_up(time), Token::NONE);
        let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: time, label: "" };
        let offer = Offer {
            token,
            round: 0,
            ttl,
            fresh_for: time,
            fencing_block_len: 0,
            counter_ttl: time,
            is_new: true,
        };
        let call =
            Call { key: KEY, ticket: TICKET, operation: Operation::Join(entry, Some(offer)) };
        let peer = Peer {
            by: Invocation::Digest,
            is_cluster_mode: true,
            is_subscribed: false,
            run_id: "",
        };
        queue::encode(&mut bytes, call, &queue::queue_key(KEY, true).unwrap(), peer);
        let policy = QuarantinePolicy { longest_ttl: ttl, ..QuarantinePolicy::default() };
        assert!(self.router.write(self.now, &bytes, policy, key_ttls) > 0);
        self.exchange()
    }

    fn trusts_grant_from(&mut self, place: usize) -> bool {
        let notice = [format!("{TICKET} grant {} 0 0\n", "a".repeat(40)).as_bytes(), KEY].concat();
        self.router.handle_input(self.now, self.ids[&place], &pubsub::message("c{1}", &notice));
        let output = self.exchange();
        assert!(output.contains(" grant "), "{output}");
        !output.contains("smessage")
    }
}

#[test]
fn grant_counts_only_from_the_owner_and_after_a_recent_probe() {
    let mut scene = Scene::new(false);
    assert!(scene.offer().contains(" grant "));
    assert!(scene.trusts_grant_from(scene.owner));
    assert!(!scene.trusts_grant_from((scene.owner + 1) % 3));
    scene.now = scene.now.after(Duration::from_millis(500));
    assert!(!scene.trusts_grant_from(scene.owner));
    // The reply reports a subscription and a stored offer.
    let reply = scene.offer();
    assert!(reply.ends_with(" 6\r\n"), "{reply}");
    assert!(scene.trusts_grant_from(scene.owner));
}

#[test]
fn quarantined_master_grants_nothing() {
    let mut scene = Scene::new(true);
    let reply = scene.offer();
    assert!(reply.contains(" restarted "), "{reply}");
    assert!(!scene.trusts_grant_from(scene.owner));
}

#[test]
fn published_grant_is_quarantined_for_the_ttl_of_its_key() {
    let (mut scene, mut key_ttls) = (Scene::new(true), KeyTtls::default());
    for _ in 0..12 {
        scene.now = scene.now.after(Duration::from_secs(1));
        scene.offer();
    }
    assert!(scene.trusts_grant_from(scene.owner));
    key_ttls.record_request(scene.now, KEY, Ttl::round_up(Duration::from_secs(3600)));
    assert!(scene.offer_with(&key_ttls).contains(" restarted "));
    assert!(!scene.trusts_grant_from(scene.owner));
}

#[test]
fn offer_follows_two_redirections() {
    let mut scene = Scene::new(false);
    let [first, second, third] = [0, 1, 2].map(|step| (scene.owner + step) % 3);
    for (server, owner) in [(first, second), (second, third), (third, third)] {
        scene.servers[server].owners[block_of(KEY)] = owner;
    }
    scene.now = scene.now.after(Duration::from_millis(1));
    let reply = scene.offer();
    assert!(reply.contains(" grant "), "{reply}");
}

#[test]
fn lost_subscription_is_reported_and_replaced_before_the_map_changes() {
    let mut scene = Scene::new(false);
    scene.offer();
    scene.router.take_interruption();
    let push = b">3\r\n$12\r\nsunsubscribe\r\n$1\r\nc\r\n:0\r\n";
    scene.router.handle_input(scene.now, scene.ids[&scene.owner], push);
    assert!(scene.router.take_interruption());
    scene.offer();
    let channels: Vec<_> =
        scene.sent.lines().filter(|it| it.starts_with("quorlock:wake:")).collect();
    assert!(matches!(channels[..], [old, new] if old != new), "{channels:?}");
}

const KEY: &[u8] = b"job";
const TICKET: Ticket = Ticket { micros: 1, locker: 1, serial: 0 };
