//! Basic lock operations on the additional servers that `make test` fetches, and on fake proxies.
//!
//! The servers are Valkey 9.1 and Redis 5.0. Redis 5.0 has no `HELLO`, ACLs or RESP3.

use std::path::PathBuf;

use quorlock::{
    Builder, ConnectError, NodeError, RestartGuard, Vote,
    testing::{Answer, Data, Server, ServerBuilder, Servers},
};
use test_support::{
    fake::{Act, Fake},
    ms, programs, secs, unhurried, values,
};

fn of(program: PathBuf) -> ServerBuilder {
    Server::builder().binary(program)
}

/// Covers fault S16.
#[test]
fn acquire_extend_release() {
    for program in programs() {
        let servers = Servers::start_each(3, of(program)).unwrap();
        for urls in [servers.tcp_urls(), servers.unix_urls()] {
            let locker = unhurried().nodes(urls).connect_local().unwrap();
            let guard = locker.lock("r").try_acquire().unwrap();
            assert!(locker.lock("r").try_acquire().unwrap_err().is_contended());
            assert!(guard.extend(secs(100)).unwrap() > secs(90));
            guard.release().unwrap();
            assert_eq!(locker.flush(secs(60)), 0);
            assert_eq!(values(&servers, "r"), [None, None, None]);
            let (_, protocol_errors) = locker.reply_counts();
            assert_eq!(protocol_errors, 0);
        }
    }
}

/// The handshake probes for the native command instead of relying on the version.
#[test]
fn without_the_queue_compare_and_delete_replaces_the_release_script() {
    for program in programs() {
        let server = of(program.clone()).start().unwrap();
        let compares = [&["DELIFEQ", "r", "x"][..], &["DELEX", "r", "IFEQ", "x"]]
            .iter()
            .any(|command| server.command(command).unwrap() == Answer::Integer(0));
        let builder = unhurried().node(server.tcp_url()).label("me@here").wait_queue(false);
        let locker = builder.connect_local().unwrap();
        server.command(&["CONFIG", "RESETSTAT"]).unwrap();
        for _ in 0..2 {
            let guard = locker.lock("r").try_acquire().unwrap();
            guard.release().unwrap();
            assert_eq!(server.get("r").unwrap(), None);
        }
        let Answer::Text(stats) = server.command(&["INFO", "commandstats"]).unwrap() else {
            panic!()
        };
        assert_eq!(!stats.contains("cmdstat_eval"), compares, "{}: {stats}", program.display());
        // Another client's key is neither extended nor deleted.
        let guard = locker.lock("r").try_acquire().unwrap();
        server.command(&["SET", "r", "another's"]).unwrap();
        assert!(guard.extend(secs(100)).is_err());
        assert!(guard.release().is_err());
        assert_eq!(server.get("r").unwrap().as_deref(), Some("another's"));
    }
}

#[test]
fn scripts_that_were_flushed_are_sent_again() {
    for program in programs() {
        let servers = Servers::start_each(3, of(program)).unwrap();
        let locker = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
        let guard = locker.lock("r").try_acquire().unwrap();
        for server in servers.iter() {
            server.command(&["SCRIPT", "FLUSH"]).unwrap();
        }
        guard.extend(secs(5)).unwrap();
        for server in servers.iter() {
            server.command(&["SCRIPT", "FLUSH"]).unwrap();
        }
        guard.release().unwrap();
        locker.flush(secs(60));
        assert_eq!(values(&servers, "r"), [None, None, None]);
    }
}

#[test]
fn a_restarted_server_votes_again() {
    for program in programs() {
        let mut servers = Servers::start_each(3, of(program)).unwrap();
        let builder = unhurried().nodes(servers.tcp_urls()).restart_guard(RestartGuard::Off);
        let locker = builder.connect_local().unwrap();
        for i in 0..3 {
            servers[i].restart(Data::Wipe).unwrap();
        }
        locker.lock("r").timeout(secs(60)).acquire().unwrap().release().unwrap();
    }
}

#[test]
fn passwords_and_databases_work_without_leaking_secrets() {
    for program in programs() {
        let server = of(program.clone()).config("requirepass", "s3cretpw").start().unwrap();
        let at = format!("127.0.0.1:{}", server.port());
        let in_three = unhurried().node(format!("redis://:s3cretpw@{at}/3"));
        let locker = in_three.connect_local().unwrap();
        locker.lock("r").try_acquire().unwrap().release().unwrap();
        let open = of(program).start().unwrap();
        let without_need = format!("redis://:s3cretpw@127.0.0.1:{}", open.port());
        for url in [format!("redis://:n0tthis@{at}"), format!("redis://{at}"), without_need] {
            let result = unhurried().node(url).connect_local();
            let shown = format!("{result:?}");
            assert!(!shown.contains("s3cretpw") && !shown.contains("n0tthis"), "{shown}");
            if let Err(error) = result {
                let shown = error.to_string();
                assert!(!shown.contains("s3cretpw") && !shown.contains("n0tthis"), "{shown}");
            }
        }
    }
}

#[test]
fn wrong_and_missing_passwords_have_different_errors() {
    for program in programs() {
        let server = of(program).config("requirepass", "s3cretpw").start().unwrap();
        let refused = |url: String| match unhurried().node(url).connect_local().unwrap_err() {
            ConnectError::NoQuorum(attempt) => attempt.votes().next().unwrap().1.to_string(),
            error => panic!("{error}"),
        };
        let port = server.port();
        assert_eq!(refused(format!("redis://127.0.0.1:{port}")), "a password is required (NOAUTH)");
        let wrong = refused(format!("redis://:wrong@127.0.0.1:{port}"));
        assert!(
            [
                "wrong user or password (WRONGPASS)",
                "the server refused AUTH; check that it expects this user and password"
            ]
            .contains(&wrong.as_str()),
            "{wrong}"
        );
    }
}

// Fake proxies.

#[test]
fn handshake_falls_back_if_a_proxy_rejects_hello() {
    for by_closing in [false, true] {
        let server = Server::start().unwrap();
        let fake = Fake::start(server.tcp_url(), move |command| match &*command[0] {
            b"HELLO" if by_closing => Act::Close,
            b"HELLO" => Act::Reply(b"-ERR unknown command 'HELLO'\r\n".into()),
            _ => Act::Forward,
        });
        let fake = fake.unwrap();
        let locker = unhurried().node(fake.url()).connect_local().unwrap();
        let guard = locker.lock("r").try_acquire().unwrap();
        guard.extend(secs(5)).unwrap();
        guard.release().unwrap();
        assert_eq!(server.get("r").unwrap(), None);
    }
}

#[test]
fn incomplete_handshake_times_out() {
    // Stall `INFO`, because the next handshake would skip an optional command.
    let server = Server::start().unwrap();
    let fake = Fake::start(server.tcp_url(), |command| {
        if command[0] == b"INFO" { Act::Ignore } else { Act::Forward }
    });
    let fake = fake.unwrap();
    let builder = Builder::new().node(fake.url()).connect_timeout(ms(200));
    let ConnectError::NoQuorum(attempt) = builder.connect_local().unwrap_err() else { panic!() };
    let (_, vote) = attempt.votes().next().unwrap();
    assert!(matches!(vote, Vote::Failed(NodeError::Timeout)), "{vote:?}");
}
