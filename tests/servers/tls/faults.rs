//! Transport faults on TLS connections: a proxy cuts and delays the records.

use quorlock::{
    Builder, LocalLocker,
    testing::{Network, Servers},
};
use test_support::{
    all_vote,
    authority::Authority,
    calls, eventually, ms, no_quorum, proxies,
    proxy::{Cut, Flow, Plan},
    reset_calls, said, secs, unhurried, values, with_ttl,
};

/// Three nodes behind proxies, and a locker.
struct Scene {
    authority: Authority,
    servers: Servers,
    proxies: Network,
}

impl Scene {
    fn start() -> Self {
        let authority = Authority::new();
        let servers = authority.servers(3);
        let proxies = proxies(&servers);
        Self { authority, servers, proxies }
    }

    fn connect(&self, builder: Builder) -> LocalLocker {
        let urls = self.proxies.iter().map(|proxy| self.authority.trusted(&proxy.url()));
        all_vote(builder.nodes(urls).connect_local().unwrap(), &self.servers)
    }

    fn comes_to_rest(&self, locker: &LocalLocker) {
        eventually("nothing is left", || {
            locker.flush(ms(50)) == 0 && values(&self.servers, "r").iter().all(Option::is_none)
        });
        assert_eq!(locker.reply_counts().1, 0);
    }
}

/// The size of `+OK` as a TLS record: 5 bytes of data, a 5-byte header and a 17-byte trailer.
const REPLY: usize = 27;

#[test]
fn truncated_reply_is_released_and_repeated_on_the_next_connection() {
    let scene = Scene::start();
    let locker = scene.connect(unhurried());
    for read in 0..=REPLY {
        locker.await_nudges();
        let cut = if read % 2 == 0 { Cut::Fin } else { Cut::Rst };
        for proxy in &scene.proxies[..2] {
            let cut_after = Some((proxy.replied() + read, cut));
            proxy.set_live(Plan::down(Flow { cut_after, ..Flow::default() }));
            proxy.set(Plan::default());
        }
        let result = locker.lock("r").ttl(secs(3600)).try_acquire();
        if read == REPLY {
            result.unwrap().release().unwrap();
            continue;
        }
        // The repeat can succeed only after the first attempt's keys are released.
        assert_eq!(result.unwrap().attempt().number(), 2, "{read} bytes");
        scene.comes_to_rest(&locker);
        eventually("all are back", || {
            locker.lock("r").try_acquire().is_ok_and(|guard| guard.attempt().failed() == 0)
        });
        scene.comes_to_rest(&locker);
    }
}

#[test]
fn truncated_request_is_repeated_and_not_executed() {
    let scene = Scene::start();
    let locker = scene.connect(unhurried());
    for sent in [1, 4, 5, 6, 60, 100] {
        locker.await_nudges();
        reset_calls(&scene.servers);
        for proxy in &scene.proxies[..2] {
            let cut_after = Some((proxy.sent().last().unwrap().len() + sent, Cut::Rst));
            proxy.set_live(Plan::up(Flow { cut_after, ..Flow::default() }));
            proxy.set(Plan::default());
        }
        let guard = locker.lock("r").ttl(secs(3600)).try_acquire().unwrap();
        assert_eq!(guard.attempt().number(), 2);
        drop(guard);
        scene.comes_to_rest(&locker);
        // Only the repeat has run, on at least one of the two.
        let sets = [0, 1].map(|node: usize| calls(&scene.servers[node], "set"));
        assert_eq!(sets.into_iter().max(), Some(1));
        eventually("all are back", || {
            locker.lock("r").try_acquire().is_ok_and(|guard| guard.attempt().failed() == 0)
        });
        scene.comes_to_rest(&locker);
    }
}

/// The connect succeeds regardless of where the first handshake was cut.
#[test]
fn interrupted_handshake_is_retried() {
    let scene = Scene::start();
    for place in (0..2000).step_by(97) {
        for proxy in scene.proxies.iter() {
            let before = proxy.connections();
            let flow = Flow { cut_after: Some((place, Cut::Fin)), ..Flow::default() };
            proxy.script(
                move |number| {
                    if number > before { Plan::default() } else { Plan::down(flow.clone()) }
                },
            );
        }
        let locker = scene.connect(unhurried());
        locker.lock("r").try_acquire().unwrap().release().unwrap();
        scene.comes_to_rest(&locker);
    }
}

#[test]
fn trickled_records_are_read_and_do_not_extend_the_deadline() {
    let scene = Scene::start();
    let slow = |pause| {
        let flow = Flow { trickle: Some(pause), ..Flow::default() };
        Plan { up: flow.clone(), down: flow, ..Plan::default() }
    };
    let locker = scene.connect(unhurried());
    scene.proxies.iter().for_each(|proxy| proxy.set_live(slow(ms(1))));
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    scene.comes_to_rest(&locker);
    scene.proxies.iter().for_each(|proxy| proxy.set_live(Plan::default()));

    let locker = scene.connect(with_ttl().node_timeout(ms(500)).connect_timeout(secs(60)));
    for proxy in &scene.proxies[..2] {
        proxy.set_live(Plan::down(Flow { trickle: Some(ms(50)), ..Flow::default() }));
    }
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    let unknown = "timed out after sending";
    assert_eq!(said(&attempt), [unknown, unknown, "granted"]);
    scene.comes_to_rest(&locker);
    assert!(locker.reply_counts().0 > 0, "it came late, and was nobody's");
}

/// The kernel accepts connections, but the server does not answer the TLS handshake.
#[test]
fn paused_node_does_not_block_the_others() {
    let scene = Scene::start();
    let locker = scene.connect(with_ttl().node_timeout(secs(5)).connect_timeout(secs(1)));
    scene.servers[0].pause().unwrap();
    scene.proxies[0].cut_all();
    let before = scene.proxies[0].connections();
    eventually("it is tried again and again", || {
        let guard = locker.lock("r").try_acquire().unwrap();
        assert_eq!(said(guard.attempt())[1..], ["granted", "granted"]);
        scene.proxies[0].connections() >= before + 3
    });
    scene.servers[0].resume().unwrap();
    all_vote(locker, &scene.servers);
}
