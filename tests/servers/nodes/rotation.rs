//! Changing the credentials of a running locker.

use std::{
    fs,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use quorlock::{ConfigError, KeepAlive, KeyState, Locker, testing::Servers};
use test_support::{
    all_have, connected_by, eventually,
    extending::{disconnection_or_login, extend_despite},
    features::{ACL, lacks},
    is_ready, ms,
    occupancy::Occupancy,
    on_all, secs, size, unhurried, values,
};

/// Starts three servers whose user `locks` has this password. Returns `None` without ACL support.
fn servers(password: &str) -> Option<Servers> {
    let servers = Servers::start(3).unwrap();
    (!lacks(&servers[0], ACL)).then(|| {
        rotate(&servers, password);
        servers
    })
}

/// Asserts the errors for an empty password and for an unknown node.
fn assert_refusals(
    servers: &Servers,
    empty: Result<(), ConfigError>,
    unknown: Result<(), ConfigError>,
) {
    assert_eq!(empty.unwrap_err().to_string(), "password: must not be empty");
    let names = [0, 1, 2].map(|node| format!("127.0.0.1:{}", servers[node].port())).join(", ");
    assert_eq!(
        unknown.unwrap_err().to_string(),
        format!("node: a is not configured; the nodes are {names}")
    );
}

/// Replaces the password of the user `locks` on every server.
fn rotate(servers: &Servers, password: &str) {
    let rule = format!(">{password}");
    on_all(servers, &["ACL", "SETUSER", "locks", "on", "resetpass", &rule, "~*", "&*", "+@all"]);
}

fn connected(servers: &Servers, password: &str) -> Locker {
    let builder = unhurried().nodes(servers.tcp_urls()).user("locks").password(password);
    let locker = builder.connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

/// Set `ROTATIONS=60` to run for a minute.
#[test]
fn rotating_the_password_every_second_loses_no_lock() {
    let Some(servers) = servers("first") else {
        return;
    };
    let locker = connected(&servers, "first");
    let request = locker.lock("held").ttl(secs(10)).keep_alive(KeepAlive::default().every(ms(100)));
    let held = request.try_acquire().unwrap();
    let rotations = std::env::var("ROTATIONS").map_or(5, |count| count.parse().unwrap());
    let (is_over, occupancy) = (AtomicBool::new(false), Occupancy::default());
    let pairs = thread::scope(|scope| {
        let workers = [(); 2].map(|()| {
            scope.spawn(|| {
                let mut pairs = 0;
                while !is_over.load(Ordering::SeqCst) {
                    let guard = locker.lock("r").timeout(secs(60)).acquire().unwrap();
                    // The queue can grant a bare quorum, which may include the reconnecting node.
                    extend_despite(disconnection_or_login, || guard.extend(secs(60)));
                    occupancy.hold();
                    guard.release().unwrap();
                    pairs += 1;
                }
                pairs
            })
        });
        for i in 0..rotations {
            let password = format!("password-{i}");
            rotate(&servers, &password);
            // Force one node to reconnect, first with the old password and then with the new one.
            servers[i % 3].command(&["CLIENT", "KILL", "USER", "locks"]).unwrap();
            locker.set_credentials("locks", password).unwrap();
            thread::sleep(secs(1));
            eventually("all are connected again", || is_ready(&locker));
        }
        is_over.store(true, Ordering::SeqCst);
        workers.map(|worker| worker.join().unwrap())
    });
    assert!(pairs.iter().all(|count| *count > 0), "{pairs:?} pairs");
    assert!(held.is_valid());
    assert!(locker.stats().unwrap().nodes.iter().all(|node| node.login_error.is_none()));
    held.release().unwrap();
    locker.close(secs(60)).unwrap();
    assert!(servers.iter().all(|server| size(server) == 0));
}

#[test]
fn rejected_credentials_are_reported_and_keep_the_connection() {
    let Some(servers) = servers("right") else {
        return;
    };
    let locker = connected(&servers, "right");
    let guard = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    let refused = || {
        let nodes = locker.stats().unwrap().nodes;
        let errors = nodes.iter().map(|node| node.login_error.as_ref().map(ToString::to_string));
        errors.collect::<Vec<_>>()
    };
    let name = format!("127.0.0.1:{}", servers[1].port());
    locker.set_node_credentials(&name, "locks", "wrong").unwrap();
    let said = Some(String::from("wrong user or password (WRONGPASS)"));
    eventually("it is said", || refused() == [None, said.clone(), None]);
    guard.extend(secs(60)).unwrap();
    assert!(is_ready(&locker));
    locker.set_credentials("locks", "right").unwrap();
    eventually("all is well again", || refused() == [None, None, None]);
    guard.release().unwrap();

    assert_refusals(
        &servers,
        locker.set_credentials("locks", ""),
        locker.set_node_credentials("a", "", "x"),
    );
}

#[test]
fn local_locker_accepts_new_credentials() {
    let Some(servers) = servers("first") else {
        return;
    };
    let builder = unhurried().user("locks").password("first");
    let locker = connected_by(builder, &servers);
    let guard = locker.lock("r").ttl(secs(600)).try_acquire().unwrap();
    rotate(&servers, "second");
    locker.set_credentials("locks", "second").unwrap();
    on_all(&servers, &["CLIENT", "KILL", "USER", "locks"]);
    extend_despite(disconnection_or_login, || guard.extend(secs(600)));
    guard.release().unwrap();
    assert_refusals(
        &servers,
        locker.set_credentials("locks", ""),
        locker.set_node_credentials("a", "", "x"),
    );
}

/// Simulates a file on a dead network mount.
///
/// Covers fault P16.
#[test]
fn blocking_password_file_affects_only_its_node() {
    let Some(servers) = servers("secret") else {
        return;
    };
    let pipe = std::env::temp_dir().join(format!("quorlock-pipe-{}", std::process::id()));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut urls = servers.tcp_urls();
    urls[0] += &format!("&user=locks&password_file={}", pipe.display());
    let locker = unhurried().nodes(urls).connect().unwrap();
    for _ in 0..100 {
        locker.lock("r").try_acquire().unwrap().release().unwrap();
    }
    assert!(!locker.stats().unwrap().nodes[0].ready);
    fs::write(&pipe, "secret").unwrap();
    eventually("it is connected", || is_ready(&locker));
    fs::remove_file(pipe).unwrap();
}

#[test]
fn a_password_in_a_file_is_read_at_each_login() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let path = std::env::temp_dir().join(format!("quorlock-password-{}", std::process::id()));
    let builder = unhurried().connect_timeout(ms(500)).user("locks").password_file(&path);
    let builder = builder.nodes(servers.tcp_urls());
    rotate(&servers, "first");
    let error = builder.clone().connect().unwrap_err().to_string();
    let missing = format!("the password file {}: No such file", path.display());
    assert!(error.contains(&missing), "{error}");
    fs::write(&path, "first\n").unwrap();
    let locker = builder.clone().connect_timeout(secs(10)).connect().unwrap();
    // Connecting and acquiring both return with a quorum.
    eventually("all are connected", || is_ready(&locker));
    let guard = locker.lock("r").ttl(secs(600)).try_acquire().unwrap();
    all_have(&servers, "r");

    rotate(&servers, "second");
    fs::write(&path, "second").unwrap();
    on_all(&servers, &["CLIENT", "KILL", "USER", "locks"]);
    extend_despite(disconnection_or_login, || guard.extend(secs(600)));
    let status = builder.connect_timeout(secs(10)).status("r").unwrap();
    assert!(status.iter().all(|node| matches!(node.state(), KeyState::Held { .. })), "{status:?}");
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    fs::remove_file(path).unwrap();
}
