//! Held locks of every kind under node loss, restarts, delays and full memory, with default
//! settings.

use quorlock::{
    Builder, Fencing, KeepAlive, LockGuard, Locker,
    testing::{Data, Fault, Server, Servers},
};
use test_support::{
    eventually, is_ready,
    kinds::{hold_every_kind, key_of},
    on_all, proxies, secs, size, unhurried,
};

fn connect(builder: Builder, urls: Vec<String>) -> Locker {
    let locker = builder.nodes(urls).connect().unwrap();
    eventually("all nodes are connected", || is_ready(&locker));
    locker
}

fn has(server: &Server, guard: &LockGuard) -> bool {
    server.get(key_of(guard)).unwrap().is_some_and(|value| value.contains(guard.token().as_str()))
}

fn await_votes(locker: &Locker) {
    eventually("the quarantine ends", || {
        locker.stats().unwrap().nodes.iter().all(|node| node.ready && node.stays_away.is_none())
    });
}

/// Restarts a server without its data, and waits until the locker lets it vote.
fn wipe(servers: &mut Servers, node: usize, locker: &Locker) {
    servers[node].restart(Data::Wipe).unwrap();
    eventually("the restart is seen", || locker.stats().unwrap().nodes[node].restarts == 1);
    await_votes(locker);
}

/// Covers fault L22.
#[test]
fn every_kind_survives_a_rolling_restart() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(unhurried().ttl(secs(3)), servers.tcp_urls());
    let guards = hold_every_kind(&locker);
    let extend_all = || {
        guards.iter().for_each(|guard| {
            _ = guard.extend(secs(3)).unwrap_or_else(|error| panic!("{guard:?}: {error}"))
        })
    };
    for node in 0..3 {
        eventually("every node has every lock", || {
            guards.iter().all(|guard| servers.iter().all(|server| has(server, guard)))
        });
        extend_all();
        wipe(&mut servers, node, &locker);
    }
    extend_all();
}

#[test]
fn fenced_lock_won_on_a_bare_quorum_survives_a_node_before_its_first_interval() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(unhurried().ttl(secs(3600)), servers.tcp_urls());
    servers[2].command(&["SET", "r", "contender"]).unwrap();
    let request = locker.lock("r").fencing(Fencing::Confirmed);
    let guard = request.keep_alive(KeepAlive::default()).acquire().unwrap();
    servers[2].command(&["DEL", "r"]).unwrap();
    eventually("the last node joins", || locker.stats().unwrap().extended == 1);
    servers[0].kill().unwrap();
    guard.extend(secs(60)).unwrap();
}

#[test]
fn every_kind_is_extended_and_released_when_memory_is_full() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(unhurried(), servers.tcp_urls());
    let mut guards = hold_every_kind(&locker);
    on_all(&servers, &["CONFIG", "SET", "maxmemory", "1"]);
    let refused = locker.lock("{k}shared").shared().try_acquire().unwrap_err();
    assert!(refused.to_string().contains("OOM"), "{refused}");
    guards[0].downgrade(secs(60)).unwrap();
    for guard in &guards {
        guard.extend(secs(60)).unwrap_or_else(|error| panic!("{guard:?}: {error}"));
    }
    guards.into_iter().for_each(|guard| guard.release().unwrap());
    assert_eq!(size(&servers[0]), 5, "only the fencing counters are left");
}

#[test]
fn fencing_tokens_rise_across_a_restart_however_many_handoffs_are_allowed() {
    let mut servers = Servers::start(1).unwrap();
    let locker = connect(unhurried().ttl(secs(1)).hand_overs(u32::MAX), servers.tcp_urls());
    let token = || locker.lock("r").fencing(Fencing::Confirmed).acquire().unwrap().fencing_token();
    let (_, before) = (token(), token());
    wipe(&mut servers, 0, &locker);
    assert!(token() > before);
}

#[test]
fn long_hold_does_not_reopen_a_finished_quarantine() {
    let mut servers = Servers::start(1).unwrap();
    let locker = connect(unhurried().ttl(secs(2)), servers.tcp_urls());
    drop(locker.lock("first").acquire().unwrap());
    wipe(&mut servers, 0, &locker);
    let mut guard = locker.lock("hourly").acquire().unwrap();
    guard.extend(secs(600)).unwrap();
    guard.at_least(secs(3600)).unwrap();
    guard.release().unwrap();
    drop(locker.lock("unrelated").try_acquire().unwrap());

    // A later restart does forget the extension, and for its own resource the long hold.
    servers[0].restart(Data::Wipe).unwrap();
    let stays_away = || locker.stats().unwrap().nodes[0].stays_away;
    eventually("the node is quarantined for the extension", || stays_away() > Some(secs(500)));
    assert!(stays_away() < Some(secs(700)));
    let error = locker.lock("hourly").try_acquire().unwrap_err();
    let (_, vote) = error.attempt().unwrap().votes().next().unwrap();
    let Some(quorlock::NodeError::Restarted { stays_away }) = vote.error() else {
        panic!("{error}")
    };
    assert!(*stays_away > secs(3500));
}

/// Two holders try to move off node 2, the only node that a slow third client shares with them.
///
/// Covers fault L21.
#[test]
fn late_entries_do_not_admit_a_third_holder_of_two_permits() {
    let servers = Servers::start(5).unwrap();
    let links = [(); 3].map(|()| proxies(&servers));
    let lockers =
        links.each_ref().map(|links| connect(unhurried().node_timeout(secs(20)), links.urls()));
    for (client, node) in [(0, 3), (0, 4), (1, 3), (1, 4), (2, 2)] {
        links[client][node].cause(Fault::Silence).unwrap();
    }
    let permit = |client: usize| lockers[client].semaphore("s", 2);
    let holders = [0, 1].map(|client| permit(client).ttl(secs(4)).try_acquire().unwrap());
    std::thread::scope(|scope| {
        let third = scope.spawn(|| permit(2).ttl(secs(600)).try_acquire());
        eventually("the third client is alone on two nodes", || {
            servers[3..].iter().all(|server| server.get("s").unwrap().is_some())
        });
        for (client, holder) in holders.iter().enumerate() {
            links[client][3 + client].heal().unwrap();
            links[client][2].cause(Fault::Silence).unwrap();
            eventually("the late entry arrives", || has(&servers[3 + client], holder));
            scope.spawn(|| holder.extend(secs(600)));
        }
        eventually("node 2 is empty", || servers[2].get("s").unwrap().is_none());
        links[2][2].heal().unwrap();
        let third = third.join().unwrap().unwrap();
        let valid = [&holders[0], &holders[1], &third].map(LockGuard::is_valid);
        assert_eq!(valid, [false, false, true]);
    });
}
