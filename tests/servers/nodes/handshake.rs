//! Servers and proxies that reject, ignore or disconnect at a handshake command.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Instant,
};

use quorlock::{
    ConnectError, KeyState,
    testing::{Answer, Server},
};
use test_support::{
    eventually,
    fake::{Act, Command, Fake, Speaker},
    features::{ACL, lacks},
    info, no_quorum, secs, unhurried,
};

/// Starts a fake in front of `server` that handles commands with `instead`.
fn before(server: &Server, instead: impl FnMut(&Command) -> Act + Send + 'static) -> Fake {
    Fake::start(server.tcp_url(), instead).unwrap()
}

fn words(command: &Command) -> String {
    let words: Vec<_> = command.iter().map(|word| String::from_utf8_lossy(word)).collect();
    words.join(" ")
}

/// Redis 6.0 rejects `HELLO` if the default user may not run it, even with valid credentials.
#[test]
fn login_works_if_the_default_user_is_denied_hello() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    let user = ["ACL", "SETUSER", "q", "on", ">pw", "~locks/*", "+@all"];
    assert_eq!(server.command(&user).unwrap(), Answer::Text("OK".into()));
    let fake = before(&server, |command| {
        match &*command[0] {
        b"HELLO" => Act::Reply(
            b"-NOPERM this user has no permissions to run the 'hello' command or its subcommand\r\n"
                .into(),
        ),
        _ => Act::Forward,
    }
    });
    // The fake's upstream connections start as the default user.
    let url = |password: &str| fake.url().replace("redis://", &format!("redis://q:{password}@"));
    let builder = unhurried().key_prefix("locks/").connect_timeout(secs(5));
    let locker = builder.clone().node(url("pw")).connect().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    let error = builder.node(url("wrong")).connect().unwrap_err();
    let ConnectError::NoQuorum(attempt) = error else { panic!("{error:?}") };
    assert!(attempt.votes().all(|(_, vote)| vote.error().unwrap().is_permanent()), "{attempt}");
}

#[test]
fn busy_reply_to_select_is_retried() {
    let server = Server::start().unwrap();
    let mut busy = 2;
    let fake = before(&server, move |command| match &*command[0] {
        b"SELECT" if busy > 0 => {
            busy -= 1;
            Act::Reply(b"-BUSY Redis is busy running a script.\r\n".into())
        }
        _ => Act::Forward,
    });
    let builder = unhurried().node(format!("{}/3", fake.url())).connect_timeout(secs(10));
    let guard = builder.connect().unwrap().lock("r").try_acquire().unwrap();
    eventually("the lock and the flush marker are in database 3", || {
        info(&server, "keyspace").contains("db3:keys=2,")
    });
    let keyspace = info(&server, "keyspace");
    assert!(!keyspace.contains("db0:"), "{keyspace}");
    guard.release().unwrap();
}

/// Starts a proxy that disconnects at any command that starts with an entry of `refused`.
fn proxy_without(server: &Server, refused: &'static [&'static str]) -> Fake {
    before(server, move |command| {
        let command = words(command);
        match refused.iter().any(|refused| command.starts_with(refused)) {
            true => Act::Close,
            false => Act::Forward,
        }
    })
}

#[test]
fn optional_command_is_skipped_after_a_proxy_disconnects() {
    let server = Server::start().unwrap();
    for refused in [
        &["CLIENT"][..],
        &["SCRIPT"],
        &["TIME"],
        &["CLIENT GETREDIR"],
        &["CLIENT TRACKING"],
        &["HELLO", "CLIENT"],
        &["INFO"],
        &["HELLO", "CLIENT", "INFO", "SCRIPT"],
    ] {
        let proxy = proxy_without(&server, refused);
        let builder = unhurried().node(proxy.url()).connect_timeout(secs(10));
        let locker = builder.connect().unwrap();
        let guard = locker.lock("r").try_acquire().unwrap();
        guard.extend(secs(60)).unwrap();
        let is_identified = locker.stats().unwrap().nodes[0].identified;
        assert_eq!(is_identified, !refused.contains(&"INFO"), "{refused:?}");
        let states = unhurried().node(proxy.url()).connect_timeout(secs(10)).status("r");
        let state = states.unwrap()[0].state().clone();
        assert!(matches!(state, KeyState::Held { .. }), "{refused:?}: {state:?}");
        guard.release().unwrap();
        locker.close(secs(5)).unwrap();
        assert_eq!(server.get("r").unwrap(), None, "{refused:?}");
    }
}

/// Selecting the database and running scripts are required.
#[test]
fn disconnect_at_a_required_command_names_the_command() {
    let server = Server::start().unwrap();
    for refused in [&["SELECT"][..], &["EVAL"], &["EVALSHA"]] {
        let proxy = proxy_without(&server, refused);
        let url = format!("{}/3", proxy.url());
        let error = unhurried().node(&url).connect_timeout(secs(2)).connect().unwrap_err();
        let error = error.to_string();
        assert!(error.contains(refused[0]) && error.contains("proxy"), "{refused:?}: {error}");
    }
}

/// Otherwise the node's next restart would go undetected.
#[test]
fn identified_node_has_no_vote_until_it_answers_info_again() {
    let server = Server::start().unwrap();
    let (refuses, cuts) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (refusing, count) = (refuses.clone(), cuts.clone());
    let fake = before(&server, move |command| {
        // The first connection breaks at `SET`, and later ones at `INFO`.
        let breaks = matches!(&*command[0], b"INFO" | b"SET") && refusing.load(Ordering::SeqCst);
        count.fetch_add(usize::from(breaks), Ordering::SeqCst);
        if breaks { Act::Close } else { Act::Forward }
    });
    let locker = unhurried().node(fake.url()).connect_timeout(secs(10)).connect().unwrap();
    refuses.store(true, Ordering::SeqCst);
    no_quorum(locker.lock("r").try_acquire().unwrap_err());
    let node = || locker.stats().unwrap().nodes.remove(0);
    eventually("it is cut off again and again", || {
        assert!(!node().ready);
        cuts.load(Ordering::SeqCst) >= 6
    });
    refuses.store(false, Ordering::SeqCst);
    locker.lock("r").timeout(secs(120)).acquire().unwrap().release().unwrap();
    assert!(node().identified);
}

/// An OpenSSL server sends an alert, while Redis just disconnects.
#[test]
fn plaintext_connection_to_a_tls_port_suggests_tls() {
    for (words, hangs_up) in [(&b"\x15\x03\x01\x00\x02\x02\x46"[..], true), (b"", true)] {
        let speaker = Speaker::start(words, hangs_up).unwrap();
        let builder = unhurried().node(speaker.url()).connect_timeout(secs(1));
        let error = builder.clone().connect().unwrap_err().to_string();
        assert!(error.contains("TLS"), "{error}");
        let status = builder.status("r").unwrap();
        let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
        assert!(error.to_string().contains("TLS"), "{error}");
    }
}

#[test]
fn unanswered_optional_command_does_not_exclude_the_node() {
    let server = Server::start().unwrap();
    for silent in
        ["CLIENT GETREDIR", "CLIENT TRACKING", "CLIENT SETINFO LIB-VER", "SCRIPT LOAD", "HGET"]
    {
        let fake = before(&server, move |command| {
            if words(command).starts_with(silent) { Act::Ignore } else { Act::Forward }
        });
        let urls = [fake.url()];
        let started = Instant::now();
        let locker = loop {
            match unhurried().nodes(&urls).connect_timeout(secs(3)).connect() {
                Ok(locker) => break locker,
                Err(error) => assert!(started.elapsed() < secs(30), "{silent}: {error}"),
            }
        };
        locker.lock("r").try_acquire().unwrap().release().unwrap();
    }
}
