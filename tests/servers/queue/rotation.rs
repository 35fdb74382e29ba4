//! A password file that changes while a locker is connected.

use std::{fs, thread};

use test_support::{
    features::{ACL, lacks},
    ms, on_all,
};

use crate::queue::{
    client::connect,
    nodes::{Nodes, RESOURCE, TTL, wait_until},
};

on_nodes!(changed_password_file_logs_open_connections_in: plain; long: sentinel, cluster);
fn changed_password_file_logs_open_connections_in(nodes: &Nodes) {
    if lacks(&nodes.servers()[0], ACL) {
        return;
    }
    let path = nodes.servers()[0].socket_path().with_file_name("password");
    let write = |password: &str| {
        fs::write(path.with_extension("new"), password).unwrap();
        fs::rename(path.with_extension("new"), &path).unwrap();
    };
    let rotate = |password: &str| {
        let rule = format!(">{password}");
        on_all(
            nodes.servers(),
            &["ACL", "SETUSER", "locks", "on", "resetpass", &rule, "~*", "&*", "+@all"],
        );
        write(password);
    };
    rotate("first");
    let locker = connect(nodes.builder().user("locks").password_file(&path));
    let guard = locker.lock(RESOURCE).acquire().unwrap();
    let stats = || locker.stats().unwrap().nodes;
    let all_accept = || stats().iter().all(|node| node.login_error.is_none());
    for password in ["second", "third"] {
        // Only a login on an open connection sets and clears `login_error`.
        write("wrong");
        wait_until("all reject it", || stats().iter().all(|node| node.login_error.is_some()));
        guard.extend(TTL).unwrap();
        rotate(password);
        wait_until("all accept it", all_accept);
    }
    locker.set_credentials("locks", "third").unwrap();
    write("overridden");
    thread::sleep(ms(1500));
    assert!(all_accept());
    assert!(stats().iter().all(|node| node.last_error.is_none()), "{:?}", stats());
    guard.release().unwrap();
}
