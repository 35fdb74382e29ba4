//! Code that worked with an earlier release and must keep working.

use std::{
    net::TcpListener,
    panic::{RefUnwindSafe, UnwindSafe},
};

use quorlock::{
    testing::{Answer, Data, Server, ServerBuilder, Servers},
    *,
};
use test_support::{labelled, unhurried};

#[test]
fn unwind_safe_types_stay_unwind_safe() {
    fn check<T: RefUnwindSafe + UnwindSafe>() {}
    macro_rules! check {
        ($($type:ty),* $(,)?) => { $(check::<$type>();)* };
    }
    check!(
        Builder,
        CloseError,
        ConfigError,
        Drift,
        Fencing,
        FencingToken,
        Histogram,
        InvalidRequest,
        KeepAlive,
        LockRequest<'_, Locker>,
        Locker,
        Lost,
        LostReason,
        LostSignal,
        NodeConfig,
        ProtocolError,
        Release,
        RestartGuard,
        RetryPolicy,
        ShardedBuilder,
        ShardedLocker,
        Token
    );
    check!(Answer, Data, Server, ServerBuilder, Servers);
}

#[test]
fn failover_marker_name_is_an_ordinary_resource_on_plain_nodes() {
    let servers = Servers::start(1).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).connect().unwrap();
    for resource in ["quorlock:run", "my-quorlock:run"] {
        let guard = locker.lock(resource).try_acquire().unwrap();
        assert_eq!(servers[0].get(resource).unwrap(), Some(labelled(guard.token())));
        guard.release().unwrap();
    }
}

#[test]
fn failover_marker_name_is_reserved_if_any_node_fails_over() {
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [plain, other] = silent.each_ref().map(|listener| listener.local_addr().unwrap());
    for url in [format!("redis+sentinel://{other}/service"), format!("redis+cluster://{other}")] {
        let builder = unhurried().node(format!("redis://{plain}")).node(&url);
        let error = builder.connect_lazily().unwrap().lock("my-quorlock:run").try_acquire();
        let error = error.unwrap_err();
        assert!(
            matches!(error, AcquireError::InvalidRequest(InvalidRequest::ResourceReserved)),
            "{url}: {error}"
        );
    }
}
