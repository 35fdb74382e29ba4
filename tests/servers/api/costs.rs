//! The cost of a lock in writes, polls and bytes. `tests/isolated/counts.rs` covers allocations and system
//! calls.

use quorlock::{
    Builder,
    internal::{resp::encode::command, script::Script},
    testing::Servers,
};
use test_support::{
    NUDGE, block_on, connected, eventually,
    fake::{Act, Fake},
    labelled, ms, proxies,
    proxy::{Plan, Proxy},
    secs, size, unhurried,
};

#[test]
fn acquire_and_release_each_take_one_write_per_node() {
    for nodes in [1, 3, 5] {
        let servers = Servers::start(usize::try_from(nodes).unwrap()).unwrap();
        let locker = connected(&servers);
        locker.set_nudges(false);
        for _ in 0..10 {
            // Let late connections and replies finish.
            locker.lock("warm-up").try_acquire().unwrap().release().unwrap();
            locker.flush(secs(60));
        }
        let before = locker.io_counts();
        let guard = locker.lock("r").try_acquire().unwrap();
        let acquired = locker.io_counts();
        guard.release().unwrap();
        let released = locker.io_counts();
        assert_eq!(acquired.writes - before.writes, nodes);
        assert_eq!(released.writes - acquired.writes, nodes);
        assert_eq!(locker.flush(secs(60)), 0);
        let settled = locker.io_counts();
        assert_eq!(settled.writes, released.writes, "nothing else is ever sent");
        assert!(settled.reads - before.reads <= 2 * nodes, "a read for each reply, or fewer");
    }
}

/// The locker polls repeatedly while replies are outstanding, and not otherwise.
#[test]
fn locker_spins_only_while_replies_are_outstanding() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let nodes = proxies.iter().map(Proxy::url);
    let locker = unhurried().nodes(nodes).spin(ms(1)).connect_local().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    for proxy in proxies.iter() {
        proxy.set_live(Plan::delay(ms(3)));
    }
    // Other processes may occupy the core for the whole millisecond.
    eventually("more than ten looks in a millisecond, and a sleep", || {
        let before = locker.io_counts();
        let guard = locker.lock("r").try_acquire().unwrap();
        let polls = locker.io_counts().polls - before.polls;
        guard.release().unwrap();
        assert_eq!(locker.flush(secs(60)), 0);
        polls > 10
    });
    let before = locker.io_counts();
    std::thread::sleep(ms(20));
    assert_eq!(locker.flush(ms(20)), 0);
    let polls = locker.io_counts().polls - before.polls;
    assert!(polls <= 2, "{polls} looks with nothing to come");
}

/// Checks the exact bytes that one lock sends, once the first has loaded the release's script.
#[test]
fn acquire_sends_one_set_and_release_one_evalsha() {
    let servers = Servers::start(1).unwrap();
    let server = Fake::with_scripts(servers[0].tcp_url(), |_| Act::Forward).unwrap();
    for (wait_queue, script) in [(false, Script::Release), (true, Script::Batch)] {
        let proxy = Proxy::start(server.url()).unwrap();
        let locker = unhurried().node(proxy.url()).wait_queue(wait_queue).connect_local().unwrap();
        test_support::await_marker(|key| locker.is_locked(key));
        let mut load = Vec::new();
        command(&mut load, &[b"SCRIPT", b"LOAD", script.source().as_bytes()]);
        for load in [std::str::from_utf8(&load).unwrap(), ""] {
            let before = proxy.sent()[0].len();
            let guard = locker.lock("orders/42").ttl(secs(10)).try_acquire().unwrap();
            let token = guard.token().to_string();
            let value = labelled(&token);
            let len = value.len();
            guard.release().unwrap();
            let sent = String::from_utf8(proxy.sent()[0][before..].to_vec()).unwrap();
            let sent = sent.replace(NUDGE, "");
            let digest = std::str::from_utf8(script.digest()).unwrap();
            assert_eq!(
                sent,
                format!(
                    "*6\r\n$3\r\nSET\r\n$9\r\norders/42\r\n${len}\r\n{value}\r\n$2\r\nNX\r\n$2\r\nPX\r\n$5\r\n10000\r\n\
                     {load}\
                     *5\r\n$7\r\nEVALSHA\r\n$40\r\n{digest}\r\n$1\r\n1\r\n$9\r\norders/42\r\n$40\r\n{token}\r\n"
                )
            );
        }
    }
}

#[test]
fn concurrent_requests_share_writes() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    // A thousand concurrent requests are slow on a busy machine.
    let builder = Builder::new().nodes(proxies.iter().map(Proxy::url)).node_timeout(secs(10));
    let locker = builder.connect().unwrap();
    let before = proxies[0].chunks();
    let acquires: Vec<_> =
        (0..1000).map(|i| locker.lock(format!("r{i}")).try_acquire_async()).collect();
    let guards: Vec<_> = acquires.into_iter().map(|acquire| block_on(acquire).unwrap()).collect();
    let chunks = proxies[0].chunks() - before;
    assert!(chunks < 1000, "{chunks} chunks for 1000 commands and their replies");
    drop(guards);
    locker.close(secs(60)).unwrap();
    assert!(servers.iter().all(|server| size(server) == 0));
}
