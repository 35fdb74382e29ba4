//! Certificate renewal in a running process, and session resumption.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use quorlock::{
    Builder, Locker, Tls,
    testing::{Answer, Data, Server, Servers},
};
use test_support::{
    authority::{Authority, Issued, speaking_tls},
    eventually, is_ready, ms, on_all, proxies,
    proxy::Proxy,
    secs, size, unhurried,
};

/// The certificate files of a server and a locker, which tests replace.
struct Files {
    dir: Authority,
}

impl Files {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.ca().with_file_name(name)
    }

    /// Replaces the file `name` atomically.
    fn put(&self, name: &str, from: &Path) {
        let new = self.path("new");
        fs::copy(from, &new).unwrap();
        fs::rename(new, self.path(name)).unwrap();
    }

    /// Installs the CA certificate of `authority` and a new server certificate.
    fn put_all(&self, authority: &Authority) {
        let server = authority.issue(&["127.0.0.1"]);
        self.put("ca", &authority.ca());
        self.put("server", &server.cert);
        self.put("server-key", &server.key);
    }

    fn put_client(&self, client: &Issued) {
        self.put("client", &client.cert);
        self.put("client-key", &client.key);
    }
}

pub(crate) fn hang_up(server: &Server) {
    let words = ["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"];
    assert!(matches!(server.command(&words).unwrap(), Answer::Integer(1..)));
}

fn stale(locker: &Locker) -> Option<String> {
    locker.stats().unwrap().nodes[0].stale_certificates.as_ref().map(ToString::to_string)
}

/// Every certificate switches to another authority at once.
#[test]
fn changed_files_are_reloaded_on_reconnect() {
    let (files, old, new) = (Files { dir: Authority::new() }, Authority::new(), Authority::new());
    files.put_all(&old);
    files.put_client(&old.issue(&["client"]));
    let [ca, cert, key] = ["ca", "client", "client-key"].map(|name| files.path(name));
    let server = speaking_tls(&files.path("server"), &files.path("server-key"), &ca);
    let mut server = server.config("tls-auth-clients", "yes").start().unwrap();
    let tls = Tls::new().ca(&ca).cert(&cert, &key);
    let locker = unhurried().node(server.tcp_url()).tls(tls).connect().unwrap();
    assert_eq!(stale(&locker), None);

    // The new certificate arrives before its key, and the server rejects the old pair.
    files.put_all(&new);
    let client = new.issue(&["client"]);
    files.put("client", &client.cert);
    server.restart(Data::Keep).unwrap();
    let unfit = format!("the `key` file {key:?} does not match");
    eventually("it is said", || stale(&locker).is_some_and(|why| why.starts_with(&unfit)));
    assert!(!is_ready(&locker));
    files.put("client-key", &client.key);
    eventually("it is connected", || is_ready(&locker));
    assert_eq!(stale(&locker), None);

    // If a file cannot be read, the previous certificates stay in use.
    fs::rename(&ca, files.path("gone")).unwrap();
    hang_up(&server);
    let gone =
        format!("the `ca` file {ca:?} cannot be read: No such file or directory (os error 2)");
    eventually("it is said", || stale(&locker).as_ref() == Some(&gone));
    eventually("it is connected all the same", || is_ready(&locker));
    fs::rename(files.path("gone"), &ca).unwrap();
    hang_up(&server);
    eventually("all is well", || is_ready(&locker) && stale(&locker).is_none());
}

/// Creates a FIFO, which blocks readers like a file on a dead network mount.
fn make_pipe(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

#[test]
fn blocking_files_fall_back_to_the_loaded_certificates() {
    let authority = Authority::new();
    let servers = authority.servers(3);
    let ca = authority.ca().with_file_name("pipe");
    fs::copy(authority.ca(), &ca).unwrap();
    let builder = unhurried().connect_timeout(secs(1)).tls(Tls::new().ca(&ca));
    let locker = builder.nodes(servers.tcp_urls()).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    fs::remove_file(&ca).unwrap();
    make_pipe(&ca);
    hang_up(&servers[0]);
    eventually("it is noticed", || !is_ready(&locker));
    eventually("it is connected again", || {
        locker.lock("r").try_acquire().unwrap().release().unwrap();
        is_ready(&locker)
    });
    assert_eq!(
        stale(&locker).as_deref(),
        Some("timed out reading the password or certificate files")
    );
}

#[test]
fn initial_file_read_is_limited_by_the_connect_timeout() {
    let authority = Authority::new();
    let ca = authority.ca().with_file_name("pipe");
    make_pipe(&ca);
    let builder = Builder::new().node("rediss://127.0.0.1:1").tls(Tls::new().ca(ca));
    let builder = builder.connect_timeout(ms(100));
    for error in [
        builder.clone().connect_local().map(drop).unwrap_err(),
        builder.connect_lazily().map(drop).unwrap_err(),
    ] {
        assert_eq!(
            error.to_string(),
            "tls: timed out reading the certificate files; check the file system, or raise \
             connect_timeout"
        );
    }
}

/// The thread that is stuck on the password file was also due to read the certificates.
#[test]
fn set_credentials_overrides_a_blocking_password_file() {
    let authority = Authority::new();
    let servers = authority.servers(1);
    on_all(&servers, &["ACL", "SETUSER", "locks", "on", ">secret", "~*", "+@all"]);
    let file = authority.ca().with_file_name("pipe");
    make_pipe(&file);
    let builder = unhurried().connect_timeout(secs(1)).tls(Tls::new().ca(authority.ca()));
    let builder = builder.nodes(servers.tcp_urls()).user("locks").password_file(file);
    let locker = builder.connect_lazily().unwrap();
    eventually("it is given up", || locker.stats().unwrap().nodes[0].last_error.is_some());
    locker.set_credentials("locks", "secret").unwrap();
    eventually("it is connected", || is_ready(&locker));
}

/// Files and passwords change continuously, and nodes disconnect one at a time. Set `PAIRS=100000`
/// for a longer run.
#[test]
#[ignore = "long: `make test-all`"]
fn long_locks_are_taken_while_certificates_and_passwords_are_renewed() {
    let pairs = std::env::var("PAIRS").ok().and_then(|pairs| pairs.parse().ok()).unwrap_or(2000);
    let (files, authority) = (Files { dir: Authority::new() }, Authority::new());
    files.put_all(&authority);
    files.put_client(&authority.issue(&["client"]));
    let [ca, cert, key] = ["ca", "client", "client-key"].map(|name| files.path(name));
    let server = speaking_tls(&files.path("server"), &files.path("server-key"), &ca);
    let servers = Servers::start_each(3, server.config("tls-auth-clients", "yes")).unwrap();
    let set_password = |password: &str| {
        let rule = format!(">{password}");
        on_all(&servers, &["ACL", "SETUSER", "locks", "on", "resetpass", &rule, "~*", "+@all"]);
    };
    set_password("first");
    let tls = Tls::new().ca(&ca).cert(&cert, &key);
    let builder = unhurried().nodes(servers.tcp_urls()).tls(tls);
    let locker = builder.user("locks").password("first").connect().unwrap();
    let is_over = AtomicBool::new(false);
    let renewals = thread::scope(|scope| {
        let renew = || {
            let mut renewals = 0;
            while !is_over.load(Ordering::SeqCst) {
                files.put_client(&authority.issue(&["client"]));
                eventually("all are connected", || is_ready(&locker));
                let password = format!("password-{renewals}");
                set_password(&password);
                hang_up(&servers[renewals % 3]);
                locker.set_credentials("locks", password).unwrap();
                renewals += 1;
            }
            renewals
        };
        let renewing = scope.spawn(renew);
        for i in 0..pairs {
            let guard = locker.lock("r").timeout(secs(60)).acquire().unwrap();
            if i % 10 == 0 {
                // The extension may fail if two nodes have disconnected. The lock then keeps its
                // validity.
                let _ = guard.extend(secs(20));
            }
            assert!(guard.is_valid());
            drop(guard);
        }
        is_over.store(true, Ordering::SeqCst);
        renewing.join().unwrap()
    });
    println!("{renewals} renewals");
    assert!(renewals > 3);
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(servers.iter().all(|server| size(server) == 0), "nothing is left");
    let stats = locker.stats().unwrap();
    assert_eq!((stats.lost, stats.protocol_errors), (0, 0));
}

/// A resumed handshake is shorter because it carries no certificate.
#[test]
fn nodes_with_one_server_name_resume_their_own_sessions() {
    let authority = Authority::new();
    let servers = authority.servers(3);
    let proxies = proxies(&servers);
    let tls = Tls::new().ca(authority.ca()).server_name("localhost");
    let locker = unhurried().nodes(proxies.iter().map(Proxy::url)).tls(tls).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    let full: Vec<_> = proxies.iter().map(Proxy::replied).collect();
    for (server, proxy) in servers.iter().zip(proxies.iter()) {
        hang_up(server);
        eventually("it is connected again", || proxy.connections() == 2 && is_ready(&locker));
    }
    for (proxy, full) in proxies.iter().zip(full) {
        let resumed = proxy.replied();
        assert!(resumed + 400 < full, "{resumed} bytes, and {full} before");
    }
}
