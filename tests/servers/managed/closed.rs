//! The first operation on a connection that was closed without the locker noticing.

use quorlock::{
    ReleaseError,
    testing::{Proxy, Server},
};
use test_support::proxy::{Cut, Flow, Plan};

use super::node::{Node, TTL, builder};

on_each_node_type!(idle_local_locker_reconnects_within_the_operation);
fn idle_local_locker_reconnects_within_the_operation(node: &Node) {
    let locker = builder(node.url()).connect_local().unwrap();
    locker.lock("{k}warm-up").acquire().unwrap().release().unwrap();
    node.close_connections();
    let guard = locker.lock("{k}").try_acquire().unwrap();
    node.close_connections();
    guard.extend(TTL).unwrap();
    node.close_connections();
    guard.release().unwrap();
}

/// A gateway that has dropped an idle connection reveals that only when the client writes.
#[test]
fn connection_that_closes_at_the_next_write_fails_no_operation() {
    let server = Server::start().unwrap();
    let proxy = Proxy::start(server.tcp_url()).unwrap();
    let drop_connections = || {
        proxy.set_live(Plan::up(Flow { cut_after: Some((0, Cut::Rst)), ..Flow::default() }));
        proxy.set(Plan::default());
    };
    let locker = builder(proxy.url()).connect().unwrap();
    locker.lock("warm-up").acquire().unwrap().release().unwrap();
    drop_connections();
    let guard = locker.lock("r").try_acquire().unwrap();
    drop_connections();
    guard.extend(TTL).unwrap();
}

#[test]
fn release_whose_reply_is_lost_reports_no_lost_lock() {
    let server = Server::start().unwrap();
    let proxy = Proxy::start(server.tcp_url()).unwrap();
    let locker = builder(proxy.url()).connect().unwrap();
    locker.lock("warm-up").acquire().unwrap().release().unwrap();
    let guard = locker.lock("r").acquire().unwrap();
    proxy.set_live(Plan::down(Flow { cut_after: Some((0, Cut::Rst)), ..Flow::default() }));
    proxy.set(Plan::default());
    let result = guard.release();
    assert!(matches!(result, Ok(()) | Err(ReleaseError::NoQuorum(_))), "{result:?}");
}
