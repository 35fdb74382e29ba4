//! Rows R1, R7, R9 and R10: matching replies to commands, and replies that arrive too late.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use quorlock::{
    AcquireError, ExtendError, Fencing, LocalGuard, LocalLocker,
    testing::{Server, Servers},
};
use test_support::{
    all_have, all_vote,
    asked::{EXTEND, EXTEND_IN_FULL, RELEASE, RELEASE_IN_FULL, SET, asked},
    behind_proxies, calls, connected_by, connections_to, deletes, eventually,
    fake::{Act, Command, Fake, is_release},
    features::own_release,
    labelled,
    model::NO_SCRIPT,
    ms, no_quorum,
    proxy::{Cut, Flow, Plan, Proxy},
    releases, reset_calls, said, secs, size, unhurried, values, with_ttl,
};

// R1: a reply to another command.

/// A lost reply shifts all later replies by one. The next reply does not fit its command and must
/// be rejected. That is the reply to a nudge, unless the locker has used up its budget for those.
#[test]
fn r1_lost_reply_is_detected_and_never_causes_a_grant() {
    let is_set: fn(&Command) -> bool = |command| command[0] == b"SET";
    let losses = [("a SET", is_set), ("a release", is_release)];
    for ((lost, is_it), has_nudges) in losses.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let server = Server::start().unwrap();
        let losing = Arc::new(AtomicBool::new(false));
        let loses = losing.clone();
        let nudged = Arc::new(AtomicBool::new(false));
        let sees_nudge = nudged.clone();
        let mut follows_loss = false;
        let fake = Fake::start(server.tcp_url(), move |command| {
            let is_lost = is_it(command) && loses.swap(false, Ordering::SeqCst);
            if std::mem::replace(&mut follows_loss, is_lost) && command[0] == b"TIME" {
                sees_nudge.store(true, Ordering::SeqCst);
            }
            // Drop the command, so that it gets no reply and changes no key.
            if is_lost { Act::Ignore } else { Act::Forward }
        });
        let fake = fake.unwrap();
        let builder = with_ttl().node(fake.url()).node_timeout(secs(1));
        let locker = builder.connect_timeout(secs(60)).connect_local().unwrap();
        test_support::await_marker(|key| locker.is_locked(key));
        // A script that follows the acquire would expose the loss by its own reply.
        locker.lock("warm-up").try_acquire().unwrap().release().unwrap();
        if !has_nudges {
            locker.set_nudges(false);
        }
        losing.store(true, Ordering::SeqCst);
        let result = locker.lock("r").try_acquire().map(LocalGuard::release);
        let is_nudged = nudged.load(Ordering::SeqCst);
        match result {
            Err(error) if is_nudged => {
                let vote =
                    "no reply after sending: protocol error: a reply does not match its command";
                assert_eq!(said(&no_quorum(error)), [vote]);
            }
            // The reply to the release arrives in place of the reply to the SET.
            Err(error) => assert_eq!(said(&no_quorum(error)), ["timed out after sending"]),
            Ok(released) if !is_nudged => drop(released.unwrap_err()),
            // The reply to a nudge exposes the loss at once, so the release is repeated in time.
            Ok(released) => {
                released.unwrap();
                assert_eq!((locker.reply_counts().1, server.get("r").unwrap()), (1, None));
            }
        }
        // The other lock is held, so any OK here would belong to another command.
        let holder = connected_alone(&server).lock("other").try_acquire().unwrap();
        let error = locker.lock("other").try_acquire().unwrap_err();
        assert!(error.is_contended() || error.attempt().unwrap().failed() == 1, "{error}");
        eventually("all is answered on the next connection", || locker.flush(ms(50)) == 0);
        assert_eq!(locker.reply_counts().1, 1, "{lost} is lost");
        eventually("it hears of the other lock", || {
            locker.lock("other").try_acquire().unwrap_err().is_contended()
        });
        assert_eq!(server.get("other").unwrap(), Some(labelled(holder.token())));
        assert_eq!(server.get("r").unwrap(), None);
    }
}

fn connected_alone(server: &Server) -> LocalLocker {
    unhurried().node(server.tcp_url()).connect_local().unwrap()
}

/// After an unsolicited reply, the next command uses a new connection.
#[test]
fn r1_unsolicited_ok_is_not_matched_to_the_next_command() {
    let (servers, proxies, locker) = behind_proxies(1, unhurried());
    let holder = connected_by(unhurried(), &servers).lock("r").try_acquire().unwrap();
    locker.await_nudges();
    // Inject the reply in the same packet as the reply to a harmless command.
    let place = proxies[0].replied() + b"+OK\r\n".len();
    let inject = Some((place, b"+OK\r\n".to_vec()));
    proxies[0].set_live(Plan::down(Flow { inject, ..Flow::default() }));
    proxies[0].set(Plan::default());
    std::mem::forget(locker.lock("harmless").try_acquire().unwrap());
    eventually("it has come", || {
        locker.flush(ms(1));
        locker.reply_counts() == (0, 1)
    });
    let error = locker.lock("r").try_acquire().unwrap_err();
    assert!(error.is_contended(), "{error}");
    assert_eq!(locker.reply_counts(), (0, 1));
    assert_eq!(proxies[0].connections(), 2);
    assert_eq!(servers[0].get("r").unwrap(), Some(labelled(holder.token())));
    holder.release().unwrap();
}

#[test]
fn r1_injected_bytes_cause_a_protocol_error() {
    for garbage in [&b"+OK\r\n"[..], b":1\r\n", b"\x16\x03\x01", b"HTTP/1.1 400 Bad Request\r\n"] {
        let servers = Servers::start(1).unwrap();
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let locker = unhurried().node(proxy.url()).connect_local().unwrap();
        let holder = connected_by(unhurried(), &servers).lock("r").try_acquire().unwrap();
        let place = proxy.replied();
        let inject = Some((place, garbage.to_vec()));
        proxy.set_live(Plan::down(Flow { inject, ..Flow::default() }));
        proxy.set(Plan::default());
        let result = locker.lock("r").try_acquire();
        if let Ok(guard) = result {
            // A forged OK looks real. Only the following reply exposes it.
            assert_eq!(garbage, b"+OK\r\n");
            assert!(guard.extend(secs(5)).is_err(), "the server's own reply does not fit");
        }
        let (_, protocol_errors) = locker.reply_counts();
        assert_eq!(protocol_errors, 1, "{garbage:?}");
        drop(holder);
    }
}

/// A fenced grant includes its token. If a reply is lost and the next grant takes its place, the
/// mismatch closes the connection.
#[test]
fn r1_fenced_grant_for_another_token_is_rejected() {
    lose_fenced_grant(true);
    // The reply to a nudge can expose the loss before the next grant does.
    lose_fenced_grant(false);
}

fn lose_fenced_grant(has_nudges: bool) {
    let servers = Servers::start(3).unwrap();
    let losing = Arc::new(AtomicBool::new(false));
    let loses = losing.clone();
    let fake = Fake::start(servers[0].tcp_url(), move |command| {
        let is_first = command[0] == b"EVALSHA" && command.iter().any(|word| word == b"first");
        let is_lost = is_first && loses.swap(false, Ordering::SeqCst);
        if is_lost { Act::Ignore } else { Act::Forward }
    });
    let fake = fake.unwrap();
    let urls = [fake.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let builder = unhurried().nodes(urls);
    let locker = all_vote(builder.connect_local().unwrap(), &servers);
    if !has_nudges {
        locker.set_nudges(false);
    }
    let fenced = |resource| {
        let guard = locker.lock(resource).fencing(Fencing::OneRoundTrip).try_acquire().unwrap();
        assert!(guard.attempt().granted() >= 2 && guard.fencing_token().is_some());
        guard
    };
    losing.store(true, Ordering::SeqCst);
    let first = fenced("first");
    let second = fenced("second");
    eventually("the reply has come", || {
        locker.flush(ms(1));
        locker.lock("other").try_acquire().unwrap().release().unwrap();
        locker.reply_counts().1 == 1
    });
    assert_eq!(servers[0].get("first").unwrap(), None, "it was never taken there");
    first.extend(secs(10)).unwrap();
    first.release().unwrap();
    second.release().unwrap();
    eventually("all is answered", || locker.flush(ms(50)) == 0);
    assert_eq!(values(&servers, "first"), [None, None, None]);
    assert_eq!(values(&servers, "second"), [None, None, None]);
    assert_eq!(locker.reply_counts().1, 1);
}

/// Every reply arrives late and must still be matched to its own command.
#[test]
fn r1_late_replies_count_only_as_abandoned() {
    const ROUNDS: u64 = 20;
    let builder = with_ttl().node_timeout(ms(20)).connect_timeout(secs(60));
    let (servers, proxies, locker) = behind_proxies(3, builder);
    let before = locker.reply_counts().0;
    proxies.iter().for_each(|proxy| proxy.set_live(Plan::delay(secs(1))));
    for round in 0..ROUNDS {
        let attempt = no_quorum(locker.lock(format!("r{round}")).try_acquire().unwrap_err());
        assert_eq!(said(&attempt), ["timed out after sending"; 3]);
    }
    eventually("all of it is answered", || locker.flush(ms(100)) == 0);
    assert_eq!(locker.reply_counts(), (before + 3 * ROUNDS, 0));
    for server in servers.iter() {
        assert_eq!(size(server), 0);
    }
}

// R7: scripts that a server has forgotten.

/// The fallback keeps the token and the deadline. Each script is sent in full once, and the server
/// then caches it.
#[test]
fn r7_noscript_falls_back_to_eval_once() {
    let servers = Servers::start(1).unwrap();
    let fake = Fake::with_scripts(servers[0].tcp_url(), |_| Act::Forward).unwrap();
    let proxy = Proxy::start(fake.url()).unwrap();
    let locker = unhurried().node(proxy.url()).connect_local().unwrap();
    // The first calls load their scripts, which the server is to forget.
    let guard = locker.lock("warm-up").try_acquire().unwrap();
    guard.extend(secs(60)).unwrap();
    guard.release().unwrap();
    let before = locker.reply_counts();
    let guard = locker.lock("r").ttl(secs(10)).try_acquire().unwrap();
    let token = guard.token().to_string();
    servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
    let validity = guard.extend(secs(20)).unwrap();
    assert!(validity <= secs(20) - ms(202), "counted from before the first try");
    guard.extend(secs(30)).unwrap();
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(5)), 0);
    assert_eq!(values(&servers, "r"), [None]);
    let verbs = [SET, EXTEND, EXTEND_IN_FULL, EXTEND, RELEASE, RELEASE_IN_FULL];
    let expected = verbs.map(|verb| (verb, token.clone()));
    assert_eq!(asked(&proxy, "r"), [expected], "one connection all along");
    assert_eq!(locker.reply_counts().1, before.1);
}

/// Simulates a proxy that routes each command to a different server.
#[test]
fn r7_persistent_noscript_fails_without_retrying() {
    let servers = Servers::start(1).unwrap();
    let fake = Fake::with_scripts(servers[0].tcp_url(), |command| match &*command[0] {
        b"EVALSHA" | b"EVAL" => Act::Reply(NO_SCRIPT.into()),
        _ => Act::Forward,
    });
    let fake = fake.unwrap();
    let proxy = Proxy::start(fake.url()).unwrap();
    let locker = unhurried().node(proxy.url()).connect_local().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    let token = guard.token().to_string();
    let ExtendError::NoQuorum { attempt, validity } = guard.extend(secs(10)).unwrap_err() else {
        panic!()
    };
    assert_eq!(said(&attempt), ["NOSCRIPT, although the script was sent"]);
    assert!(validity > secs(5), "the lock is as valid as it was");
    let expected = [SET, EXTEND, EXTEND_IN_FULL].map(|verb| (verb, token.clone()));
    assert_eq!(asked(&proxy, "r"), [expected]);
    assert_eq!(locker.reply_counts(), (0, 0));
}

// R9: a success that arrives too late.

#[test]
fn r9_grant_after_the_node_timeout_is_ignored_and_released() {
    let builder = with_ttl().node_timeout(ms(50)).connect_timeout(secs(60));
    let (servers, proxies, locker) = behind_proxies(3, builder);
    let before = locker.reply_counts().0;
    reset_calls(&servers);
    proxies.iter().for_each(|proxy| proxy.set_live(Plan::delay(ms(600))));
    let attempt = no_quorum(locker.lock("r").ttl(secs(3600)).try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending"; 3]);
    eventually("all is answered", || locker.flush(ms(50)) == 0);
    for server in servers.iter() {
        assert_eq!((calls(server, "set"), releases(server)), (1, 1));
        assert_eq!(deletes(server), 1, "it was granted, and was deleted");
    }
    assert_eq!(values(&servers, "r"), [None, None, None]);
    assert_eq!(locker.reply_counts(), (before + 3, 0), "one late grant of each");
}

/// The quorum arrives within the node timeout but after the caller's deadline.
#[test]
fn r9_a_quorum_after_the_callers_deadline_is_released() {
    let builder = unhurried();
    let (servers, proxies, locker) = behind_proxies(3, builder);
    reset_calls(&servers);
    proxies.iter().for_each(|proxy| proxy.set_live(Plan::delay(ms(600))));
    let error = locker.lock("r").ttl(secs(3600)).timeout(ms(100)).acquire().unwrap_err();
    assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
    assert!(!error.is_contended(), "{error}");
    eventually("all is answered", || locker.flush(ms(50)) == 0);
    assert_eq!(servers.iter().map(deletes).collect::<Vec<_>>(), [1, 1, 1]);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

// R10: duplicate commands.

/// The reply to a SET is lost with its connection. The next attempt uses a new token and follows
/// the release of the first, whose key would otherwise block it.
#[test]
fn r10_set_is_never_resent_and_does_not_block_the_next_attempt() {
    // With the queue, the next attempt would be an offer instead of a `SET`.
    let (servers, proxies, locker) = behind_proxies(1, unhurried().wait_queue(false));
    let before = locker.reply_counts();
    reset_calls(&servers);
    for cut in [Cut::Fin, Cut::Rst] {
        locker.await_nudges();
        let earlier = proxies[0].connections();
        let cut_after = Some((proxies[0].replied(), cut));
        proxies[0].set_live(Plan::down(Flow { cut_after, ..Flow::default() }));
        proxies[0].set(Plan::default());
        let guard = locker.lock("r").ttl(secs(3600)).timeout(secs(10)).acquire().unwrap();
        assert_eq!(guard.attempt().number(), 2, "its own key is not somebody else's");
        let second = guard.token().to_string();
        let sent = asked(&proxies[0], "r");
        assert_eq!(sent.len(), earlier + 1);
        let (verb, first) = sent[earlier - 1].last().unwrap().clone();
        assert_eq!(verb, SET);
        assert_ne!(first, second);
        assert_eq!(sent[earlier], [(RELEASE, first), (SET, second.clone())]);
        assert_eq!(servers[0].get("r").unwrap(), Some(labelled(second)));
        guard.release().unwrap();
    }
    assert_eq!(calls(&servers[0], "set"), 4);
    let probes = 2 * test_support::handshake_passes(&servers[0]);
    let expected = 4 + probes;
    let deletes = calls(&servers[0], own_release(&servers[0]).unwrap_or("del"));
    assert_eq!(deletes, expected, "two of attempts that failed, two of locks");
    assert_eq!(locker.reply_counts(), before);
}

/// Later commands use new connections and are sent once.
#[test]
fn r10_lock_survives_connections_killed_by_the_servers() {
    if crate::lacks_proc() {
        return;
    }
    let (servers, proxies, locker) = behind_proxies(3, unhurried());
    let guard = locker.lock("r").try_acquire().unwrap();
    all_have(&servers, "r");
    let cut = || {
        eventually("the system knows that all are cut", || {
            // Repeat the kill to catch connections that were still being established.
            for server in servers.iter() {
                server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).unwrap();
            }
            proxies.iter().all(|proxy| connections_to(proxy.port(), "01").is_empty())
        });
    };
    cut();
    guard.extend(secs(20)).unwrap();
    cut();
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(5)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    // An extension needs only a quorum of connections, and is not sent on those that reconnect
    // later.
    let mut extended = 0;
    for proxy in proxies.iter() {
        let connections: Vec<Vec<_>> = asked(proxy, "r")
            .into_iter()
            .map(|connection| connection.into_iter().map(|(verb, _)| verb).collect())
            .collect();
        let [first, second, third] = &connections[..] else { panic!("{connections:?}") };
        assert!(first[..] == [SET] && third[..] == [RELEASE], "{connections:?}");
        assert!(second[..] == [EXTEND] || second.is_empty(), "{connections:?}");
        extended += second.len();
    }
    assert!(extended >= 2);
    assert_eq!(locker.reply_counts().1, 0);
}
