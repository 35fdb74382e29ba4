//! Rows S7 to S9 and S12: servers that reject a client because of credentials, permissions,
//! connection limits or cluster mode.

use std::{thread, time::Instant};

use quorlock::{
    Attempt, ConnectError, ExtendError, Fencing, LocalLocker, NodeError, ReleaseError, Vote,
    testing::{Answer, Server, Servers},
};
use test_support::{
    all_vote, eager, eventually,
    fake::{Act, Fake, with_scripts},
    features::{ACL, can, lacks},
    ms, no_quorum, on_all, patient,
    proxy::Proxy,
    said, secs, unhurried, values, with_ttl,
};

use super::server::{assert_two_say, held, started};

#[test]
fn s7_refused_login_costs_one_vote_and_backs_off() {
    let servers = Servers::start(3).unwrap();
    servers[0].command(&["CONFIG", "SET", "requirepass", "s3cret"]).unwrap();
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    let wrong = proxy.url().replace("redis://", "redis://:wr0ng@");
    let started = Instant::now();
    let locker =
        unhurried().nodes([wrong, servers[1].tcp_url(), servers[2].tcp_url()]).connect().unwrap();
    for _ in 0..50 {
        let guard = locker.lock("r").timeout(secs(10)).acquire().unwrap();
        let (_, vote) = guard.attempt().votes().next().unwrap();
        let refused = |vote: &Vote| matches!(vote, Vote::NotSent(NodeError::Auth(_)));
        assert!(refused(vote) || matches!(vote, Vote::Pending), "{vote:?}");
        guard.release().unwrap();
        thread::sleep(ms(5));
    }
    eventually("the refusal is in", || locker.stats().unwrap().nodes[0].last_error.is_some());
    let stats = locker.stats().unwrap();
    let error = stats.nodes[0].last_error.as_ref().unwrap();
    let words = if can(&servers[1], ACL) { "WRONGPASS" } else { "refused AUTH" };
    assert!(error.is_permanent() && error.to_string().contains(words), "{error}");
    // The first backoff is at least half a second.
    let most = 1 + started.elapsed().as_millis() / 500;
    let logins = proxy.connections();
    assert!(logins as u128 <= most, "{logins} logins, and no more than {most} were due");
}

/// A missing permission shows only when a command needs it, because key permissions cannot be
/// checked in advance.
#[test]
fn s8_missing_permission_fails_only_the_commands_that_need_it() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let fakes = with_scripts(&servers);
    let builder = with_ttl().nodes(fakes.iter().map(Fake::url)).node_timeout(secs(5));
    let locker = all_vote(builder.connect_local().unwrap(), &servers);
    // A permission that only fenced locks need fails the acquire, even one that may wait. The loop
    // below lists whether each rule fails an acquire, an extension and a release.
    on_all(&servers[..2], &["ACL", "SETUSER", "default", "-hmget"]);
    let fenced = locker.lock("fenced").fencing(Fencing::Confirmed).timeout(secs(60)).acquire();
    let attempt = no_quorum(fenced.unwrap_err());
    assert!(
        attempt.votes().take(2).all(|(_, vote)| matches!(vote.error(), Some(NodeError::Auth(_))))
    );
    on_all(&servers[..2], &["ACL", "SETUSER", "default", "+hmget"]);
    for (rule, refused) in [
        ("-set", [true, false, false]),
        ("resetkeys", [true, true, true]),
        ("-evalsha", [false, false, false]), // Falls back to `EVAL`.
        ("-get", [false, true, true]),
        ("-pexpire", [false, true, false]),
        ("-del", [false, false, true]),
    ] {
        let guard = held(&locker, &servers);
        let deny = ["ACL", "SETUSER", "default", rule];
        on_all(&servers[..2], &deny);
        let denied = |attempt: &Attempt| {
            // Inside a script the error is not NOPERM, and its text depends on the version.
            let words = ["The user executing the script can", "ERR ACL failure in script"];
            let said = said(attempt);
            let denied = |said: &String| {
                said.starts_with("NOPERM") || words.iter().any(|words| said.contains(words))
            };
            assert!(said[..2].iter().all(denied), "{rule}: {said:?}");
            assert_eq!((attempt.failed(), attempt.refused()), (2, 0), "{rule}: {attempt}");
        };
        let acquired = locker.lock(rule).timeout(secs(60)).acquire();
        // Shortening the lock would need `SET` too.
        let extended = guard.extend(guard.validity() * 2);
        let released = guard.release();
        let results = [acquired.is_err(), extended.is_err(), released.is_err()];
        assert_eq!(results, refused, "{rule}");
        match acquired {
            Err(error) => denied(&no_quorum(error)), // Fails without waiting.
            Ok(guard) => std::mem::forget(guard),
        }
        if let Err(error) = extended {
            let ExtendError::NoQuorum { attempt, .. } = error else { panic!("{error:?}") };
            denied(&attempt);
        }
        if let Err(error) = &released {
            let ReleaseError::NoQuorum(attempt) = error else { panic!("{error:?}") };
            denied(attempt);
        }
        let owed = usize::from(released.is_err());
        eventually("all that can be released is", || locker.flush(ms(50)) == owed);
        // The pending release completes once the permission is restored.
        on_all(&servers[..2], &["ACL", "SETUSER", "default", "+@all", "allkeys"]);
        eventually(&format!("the rest is released after {rule}"), || {
            locker.flush(ms(50)) == 0 && values(&servers, "held") == [None, None, None]
        });
        if refused[0] {
            assert_eq!(values(&servers, rule), [None, None, None], "{rule}");
        }
        on_all(&servers, &["FLUSHALL"]);
    }
}

#[test]
fn s9_first_acquire_succeeds_after_idle_connections_close() {
    let servers = Servers::start_each(3, Server::builder().config("timeout", "1")).unwrap();
    let locker = patient(&servers);
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    eventually("the servers hang up", || {
        servers.iter().all(|server| {
            let Answer::Text(list) = server.command(&["CLIENT", "LIST"]).unwrap() else { panic!() };
            !list.contains("name=quorlock")
        })
    });
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

#[test]
fn s9_max_clients_error_is_reported() {
    let server = Server::builder().config("maxclients", "1").start().unwrap();
    let first = unhurried().node(server.tcp_url()).connect_local().unwrap();
    let builder = eager().node(server.tcp_url()).connect_timeout(secs(1));
    let error = builder.connect_local().unwrap_err();
    assert!(error.to_string().contains("ERR max number of clients reached"), "{error}");
    first.lock("r").try_acquire().unwrap().release().unwrap();
}

#[test]
fn s12_cluster_server_without_slots_is_rejected() {
    let Some(servers) = started(1, Server::builder().config("cluster-enabled", "yes")) else {
        return;
    };
    let server = &servers[0];
    let error = LocalLocker::connect([server.tcp_url()]).unwrap_err();
    let ConnectError::NoQuorum(attempt) = &error else { panic!("{error:?}") };
    assert_eq!(said(attempt), ["the server is in a cluster that has no slots assigned"]);
    if lacks(server, ACL) {
        return;
    }
    // If `INFO` is denied, the first error reply reveals cluster mode.
    server.command(&["ACL", "SETUSER", "default", "-info"]).unwrap();
    let locker = with_ttl().nodes([server.tcp_url()]).connect_local().unwrap();
    let error = locker.lock("r").timeout(secs(60)).acquire().unwrap_err();
    assert_eq!(said(&no_quorum(error)), [of_cluster("CLUSTERDOWN Hash slot not served")]);
}

fn of_cluster(words: &str) -> String {
    format!("{words}: the server is part of a cluster; use redis+cluster://")
}

#[test]
fn s12_redirections_are_neither_followed_nor_retried() {
    let servers = Servers::start(3).unwrap();
    let apart = "CROSSSLOT Keys in request don't hash to the same slot";
    for (words, expected) in [
        ("MOVED 3999 127.0.0.1:6381", of_cluster("MOVED 3999 127.0.0.1:6381")),
        ("ASK 3999 127.0.0.1:6381", of_cluster("ASK 3999 127.0.0.1:6381")),
        ("CLUSTERDOWN The cluster is down", of_cluster("CLUSTERDOWN The cluster is down")),
        (apart, format!("{apart}: \"r\"")),
    ] {
        let fake = |server: &Server| {
            Fake::start(server.tcp_url(), move |command| match &*command[0] {
                b"SET" => Act::Reply(format!("-{words}\r\n").into()),
                _ => Act::Forward,
            })
        };
        let (first, second) = (fake(&servers[0]).unwrap(), fake(&servers[1]).unwrap());
        let urls = [first.url(), second.url(), servers[2].tcp_url()];
        let builder = with_ttl().nodes(urls).node_timeout(secs(5));
        let locker = builder.connect_local().unwrap();
        let attempt = no_quorum(locker.lock("r").timeout(secs(60)).acquire().unwrap_err());
        assert_eq!(attempt.number(), 1);
        assert_two_say(&attempt, &expected);
        assert!(matches!(attempt.votes().next().unwrap().1, Vote::Failed(NodeError::Config(_))));
        assert_eq!(locker.flush(secs(5)), 0);
        assert_eq!(values(&servers, "r"), [None, None, None]);
    }
}
