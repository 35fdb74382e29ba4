//! A sentinel and a master with TLS and separate passwords.

use quorlock::testing::{Answer, Server};
use test_support::{
    authority::{Authority, has_tls},
    features::{ACL, lacks},
    secs, with_ttl,
};

use crate::failover::fleet::sentinel;

const NAME_MASTER: &str = "+sentinel|get-master-addr-by-name";

#[test]
fn sentinel_and_master_use_tls_and_separate_credentials() {
    if lacks(&Server::start().unwrap(), ACL) {
        return;
    }
    let authority = Authority::new();
    let issued = authority.issue(&["127.0.0.1"]);
    // A sentinel always runs the server under test, so the system's server cannot stand in.
    if !has_tls(&issued.cert, &issued.key, &authority.ca()) {
        return println!("skipped: this server was built without TLS");
    }
    let server = || authority.server(&issued).config("tls-replication", "yes");
    let master = server().config("requirepass", "secret").start().unwrap();
    let sentinel = sentinel(server()).start().unwrap();
    let port = master.port().to_string();
    for words in [
        &["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"][..],
        &["SENTINEL", "SET", "svc", "auth-pass", "secret"],
        &["ACL", "SETUSER", "ann", "on", ">pw", "-@all", "resetchannels", "&+switch-master"],
        &["ACL", "SETUSER", "ann", "+auth", "+hello", "+subscribe", NAME_MASTER],
        &["ACL", "SETUSER", "default", "resetpass", ">hush"],
    ] {
        assert_eq!(sentinel.command(words).unwrap(), Answer::Text("OK".into()), "{words:?}");
    }
    let url = |login: &str, hush: &str| {
        let (port, ca) = (sentinel.port(), authority.ca());
        format!("rediss+sentinel://{login}127.0.0.1:{port}/svc?ca={}{hush}", ca.display())
    };
    let connect = |login, hush| {
        let builder = with_ttl().node(url(login, hush)).connect_timeout(secs(10));
        builder.node_timeout(secs(1)).connect_local()
    };
    let locker = connect(":secret@", "&sentinel_pass=hush").unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    connect(":secret@", "&sentinel_user=ann&sentinel_pass=pw").unwrap();
    let error = connect(":secret@", "&sentinel_pass=wrong").unwrap_err().to_string();
    assert!(error.contains("sentinel 127.0.0.1:") && error.contains("WRONGPASS"), "{error}");
    let error = connect(":wrong@", "&sentinel_pass=hush").unwrap_err().to_string();
    assert!(error.contains("(master 127.0.0.1:") && error.contains("WRONGPASS"), "{error}");
}
