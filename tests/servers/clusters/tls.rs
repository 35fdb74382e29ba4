//! A cluster with TLS and ACL users.

use quorlock::testing::Server;
use test_support::{
    authority::Authority,
    cluster::Cluster,
    features::{ACL, lacks},
    unhurried,
};

#[test]
fn every_master_uses_tls_and_authentication() {
    // ACLs and TLS both arrived in Redis 6.
    if lacks(&Server::start().unwrap(), ACL) {
        return;
    }
    let authority = Authority::new();
    let server = authority.server(&authority.issue(&["127.0.0.1"])).config("tls-cluster", "yes");
    let cluster = Cluster::patient(&server, 3);
    let names: Vec<_> = (0..3).map(|master| cluster.name_at(master)).collect();
    for server in &cluster.servers {
        let ann = ["ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all"];
        server.command(&ann).unwrap();
        server.command(&["ACL", "SETUSER", "bob", "on", ">pw", "~*", "+@all", "-cluster"]).unwrap();
        server.command(&["ACL", "SETUSER", "default", "off"]).unwrap();
    }
    let connect = |login: &str| {
        let seed = cluster.servers[0].port();
        let ca = authority.ca();
        let url = format!("rediss+cluster://{login}127.0.0.1:{seed}?ca={}", ca.display());
        unhurried().node(url).connect_local()
    };
    let locker = connect("ann:pw@").unwrap();
    for name in &names {
        locker.lock(name).try_acquire().unwrap().release().unwrap();
    }
    for (login, expected) in [("ann:wrong@", "WRONGPASS"), ("", "NOAUTH"), ("bob:pw@", "'cluster")]
    {
        let error = connect(login).unwrap_err().to_string();
        let place = format!("127.0.0.1:{}: ", cluster.servers[0].port());
        assert!(error.contains(&place) && error.contains(expected), "{error}");
    }
}
