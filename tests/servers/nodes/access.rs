//! Passwords, users, databases and the documented ACL permissions.

use std::thread;

use quorlock::{
    Fencing, FindingKind, KeyState, LockRequest, Locker,
    testing::{Answer, Server, Servers},
};
use test_support::{
    cluster::Cluster,
    eventually,
    features::{ACL, can, lacks},
    kinds::hold_every_kind,
    no_quorum, on_all, said, secs, size, unhurried,
};

#[test]
fn urls_set_the_password_user_and_database() {
    let server = Server::builder().config("requirepass", "s3cret/&").start().unwrap();
    let at = format!("127.0.0.1:{}", server.port());
    let works = |url: String| {
        let locker = unhurried().node(url).connect_local().unwrap();
        locker.lock("r").try_acquire().unwrap()
    };
    works(format!("redis://:s3cret%2F%26@{at}")).release().unwrap();
    works(format!("redis://default:s3cret%2F%26@{at}")).release().unwrap();
    let in_three = works(format!("redis://:s3cret%2F%26@{at}/3"));
    let in_zero = works(format!("redis://:s3cret%2F%26@{at}"));
    drop((in_three, in_zero));

    let knows_users = can(&Server::start().unwrap(), ACL);
    let wrong = if knows_users {
        "wrong user or password (WRONGPASS)"
    } else {
        "the server refused AUTH; check that it expects this user and password"
    };
    for (url, expected) in [
        (format!("redis://{at}"), "a password is required (NOAUTH)"),
        (format!("redis://:wr0ng@{at}"), wrong),
        (format!("redis://ann:wr0ng@{at}"), wrong),
        (format!("redis://:s3cret%2F%26@{at}/99"), "refused SELECT 99"),
    ] {
        let error = unhurried().node(url).connect_local().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        let shown = format!("{error} {error:?}");
        assert!(!shown.contains("s3cret") && !shown.contains("wr0ng"), "{shown}");
    }
}

#[test]
fn readme_permissions_are_sufficient() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    let rights = "+set +get +del +pexpire +eval +evalsha";
    let mut rule = vec!["ACL", "SETUSER", "ann", "on", ">pw", "~lock:*"];
    rule.extend(rights.split(' '));
    assert_eq!(server.command(&rule).unwrap(), Answer::Text("OK".into()));
    let builder = unhurried().node(format!("redis://ann:pw@127.0.0.1:{}", server.port()));
    let locker = builder.key_prefix("lock:").connect_local().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    guard.extend(secs(5)).unwrap();
    guard.release().unwrap();

    let builder = unhurried().node(format!("redis://ann:pw@127.0.0.1:{}", server.port()));
    let locker = builder.key_prefix("other:").connect_local().unwrap();
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert!(said(&attempt)[0].starts_with("NOPERM"), "{attempt}");
}

// Each of these rules occurs in only one of the documented users.
pub(crate) const PLAIN_RULE: &str = "&quorlock:wake:*";
const SENTINEL_RULE: &str = "+sentinel|master";
const CLUSTER_RULE: &str = "+cluster|slots";

/// Returns the words of the `ACL SETUSER` line in `docs/acl.md` that has `rule`.
pub(crate) fn documented_user(rule: &str) -> Vec<&'static str> {
    let lines = include_str!("../../../docs/acl.md").lines();
    let users: Vec<_> =
        lines.filter(|line| line.starts_with("ACL SETUSER") && line.contains(rule)).collect();
    assert_eq!(users.len(), 1, "one user in docs/acl.md must have `{rule}`");
    users[0].split(' ').collect()
}

#[test]
fn documented_cluster_user_is_sufficient() {
    if lacks(&Server::start().unwrap(), ACL) {
        return;
    }
    let cluster = Cluster::start(2, &[]);
    // No master fails in this test, so a busy machine must not look like a failure.
    cluster.configure("cluster-node-timeout", "60000");
    on_all(&cluster.servers, &documented_user(CLUSTER_RULE));
    use_every_kind(&cluster.url());
}

#[test]
fn documented_sentinel_users_are_sufficient() {
    let servers = [Server::start().unwrap()];
    if lacks(&servers[0], ACL) {
        return;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/sentinel.sh");
    let sentinels = [Server::builder().binary(script).start().unwrap()];
    let port = servers[0].port().to_string();
    on_all(&sentinels, &["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]);
    on_all(&servers, &documented_user(PLAIN_RULE));
    on_all(&sentinels, &documented_user(SENTINEL_RULE));
    let login = "sentinel_user=quorlock&sentinel_pass=PASSWORD";
    use_every_kind(&format!("redis+sentinel://127.0.0.1:{}/svc?{login}", sentinels[0].port()));
}

/// Acquires, extends and releases every kind of lock as the documented user, and asserts that an
/// inspection finds no missing permission.
fn use_every_kind(url: &str) {
    let builder = unhurried().node(url).user("quorlock").password("PASSWORD").key_prefix("locks/");
    let locker = builder.clone().connect().unwrap();
    let mut guards = hold_every_kind(&locker);
    // In a cluster, the counter of a resource without a hash tag needs its own key pattern.
    guards.push(locker.lock("job").fencing(Fencing::Confirmed).try_acquire().unwrap());
    for guard in guards {
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
    }
    let mut findings = builder.inspect().unwrap().findings;
    findings.retain(|it| matches!(it.kind, FindingKind::Rights | FindingKind::SentinelAddresses));
    assert_eq!(findings, []);
}

#[test]
fn documented_plain_user_is_sufficient() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    assert_eq!(server.command(&documented_user(PLAIN_RULE)).unwrap(), Answer::Text("OK".into()));
    // Some servers do not have this subcommand.
    let _ = server.command(&["ACL", "SETUSER", "quorlock", "+client|setinfo"]).unwrap();
    let url = format!("redis://quorlock:PASSWORD@127.0.0.1:{}", server.port());
    let builder = || unhurried().nodes([&url]).key_prefix("locks/").repair(true);
    let locker: Locker = builder().connect().unwrap();
    let guard = locker.lock("r").fencing(Fencing::Confirmed).try_acquire().unwrap();
    assert!(guard.fencing_token().is_some());
    guard.extend(secs(60)).unwrap();
    let status = builder().status("r").unwrap();
    assert!(matches!(status[0].state(), KeyState::Held { .. }), "{status:?}");
    assert_eq!(builder().status_all("").unwrap().found.len(), 1);

    let mut writer = locker.lock("w").fencing(Fencing::Confirmed).try_acquire().unwrap();
    writer.downgrade(secs(60)).unwrap();
    let reader = locker.lock("w").shared().fencing(Fencing::Confirmed).try_acquire().unwrap();
    let both = locker.lock_all(["a", "b"]).try_acquire().unwrap();
    let permit = locker.semaphore("s", 2).try_acquire().unwrap();
    both.extend(secs(60)).unwrap();
    permit.extend(secs(60)).unwrap();
    assert_eq!(builder().status_all("").unwrap().found.len(), 5);
    drop((writer, reader, both, permit));

    // Notifications need permissions too. Without them the waiter would poll.
    let waiter = locker.lock("r").timeout(secs(30)).acquire_async();
    eventually("it waits", || locker.stats().unwrap().contended > 0);
    guard.release().unwrap();
    drop(waiter);
    // Handoffs between lockers must also be allowed.
    let lockers = [builder().connect().unwrap(), locker.clone()];
    thread::scope(|scope| {
        for locker in &lockers {
            scope.spawn(|| {
                for _ in 0..50 {
                    drop(locker.lock("r").timeout(secs(30)).acquire().unwrap());
                }
            });
        }
    });
    let node = &locker.stats().unwrap().nodes[0];
    assert!(node.ready && node.identified, "{node:?}");
    let Answer::Array(denied) = server.command(&["ACL", "LOG"]).unwrap() else { panic!() };
    // The native compare-and-delete commands are optional.
    let mut denied = denied.iter().map(|entry| format!("{entry:?}"));
    let missed = denied.find(|entry| !["delex", "delifeq"].iter().any(|name| entry.contains(name)));
    assert_eq!(missed, None, "nothing else was denied");
}

/// The counter of `orders` has a key of its own, which the pattern `~orders` does not cover.
#[test]
fn denied_keys_are_named_and_nothing_is_written() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let allow = |servers: &[Server], rules: &[&str]| {
        on_all(servers, &[&["ACL", "SETUSER", "q", "reset", "on", ">pw"], rules].concat());
    };
    let urls: Vec<_> = servers.tcp_urls().iter().map(|url| url.replace("//", "//q:pw@")).collect();
    let connect = || unhurried().nodes(&urls).connect().unwrap();
    let refused = |request: LockRequest<'_, Locker>, keys| {
        let attempt = no_quorum(request.timeout(secs(600)).acquire().unwrap_err());
        assert!(said(&attempt).iter().any(|said| said.ends_with(keys)), "{attempt}");
    };
    allow(&servers, &["~orders", "+@all"]);
    let locker = connect();
    locker.lock("orders").try_acquire().unwrap().release().unwrap();
    refused(locker.lock("bills"), r#": "bills""#);
    let fenced = locker.lock("orders").fencing(Fencing::Confirmed);
    refused(fenced.clone(), r#": "orders", "orders:fencing-counter""#);
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(servers.iter().all(|server| size(server) == 0));

    // A denial on one of three nodes costs only its vote.
    allow(&servers[1..], &["~orders*", "+@all"]);
    let guard = fenced.timeout(secs(60)).acquire().unwrap();
    assert_eq!(guard.attempt().granted(), 2);
    guard.release().unwrap();
    assert_eq!(size(&servers[0]), 0);

    let selector = "(+set +get +del +pexpire +eval +evalsha ~orders*)";
    if can(&servers[0], &["ACL", "SETUSER", "x", selector]) {
        allow(&servers, &["-@all", selector]);
        let locker = connect();
        let guard = locker.lock("orders").try_acquire().unwrap();
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
        refused(
            locker.lock("orders").fencing(Fencing::Confirmed),
            "+exists +hget +hmget +hset +time +info, which fencing tokens need",
        );
    }
}
