//! The permissions for the start-up quarantine, the watch, write-back and the release record.

use std::{fs, thread};

use quorlock::{
    Builder,
    testing::{Answer, Data, Server},
};
use test_support::{
    eventually,
    features::{ACL, SUBCOMMAND_RULES, can, lacks},
    guarded, ms, secs,
};

use crate::nodes::access::{PLAIN_RULE, documented_user};

/// Starts a server with a start-up quarantine and the documented user, changed by `rules`. The user
/// survives a restart.
fn start(rules: &str) -> Server {
    let user = documented_user(PLAIN_RULE)[2..].join(" ");
    let name = rules.replace([' ', '/'], "_");
    let file = format!("{}/users{name}.acl", env!("CARGO_TARGET_TMPDIR"));
    fs::write(&file, format!("user {user} {rules}").trim_end()).unwrap();
    Server::builder().config("aclfile", &file).start().unwrap()
}

fn builder(server: &Server) -> Builder {
    // This user cannot see that the server is private, so each start costs a whole TTL.
    let builder = guarded().ttl(secs(1)).node(server.tcp_url());
    builder.user("quorlock").password("PASSWORD").key_prefix("locks/")
}

/// Returns the commands, keys and channels that the server has denied, and how often.
fn denials(server: &Server) -> Vec<(String, i64)> {
    let Answer::Array(entries) = server.command(&["ACL", "LOG", "128"]).unwrap() else { panic!() };
    let parse = |entry: &Answer| {
        let Answer::Array(fields) = entry else { panic!("{entry:?}") };
        let field = |name: &str| {
            &fields.chunks(2).find(|pair| pair[0] == Answer::Text(name.into())).unwrap()[1]
        };
        match (field("object"), field("count")) {
            (Answer::Text(object), Answer::Integer(count)) => (object.clone(), *count),
            _ => panic!("{entry:?}"),
        }
    };
    entries.iter().map(parse).collect()
}

#[test]
fn documented_user_defends_a_lock_and_records_its_release() {
    let probed = Server::start().unwrap();
    if lacks(&probed, ACL) {
        return;
    }
    let setinfo = if can(&probed, SUBCOMMAND_RULES) { "client|setinfo" } else { "client" };
    let mut server = start("");
    let holder = builder(&server).connect().unwrap();
    let other = builder(&server).connect().unwrap();
    // The documented user lacks only the permissions for newer servers and the short quarantine.
    let optional = [setinfo, "delex", "delifeq", "client|info", "config|get", "config"];
    let is_expected = |it: &str| optional.contains(&it);
    let assert_allowed = |server: &Server| {
        let denied = denials(server);
        assert!(denied.iter().all(|(object, _)| is_expected(object)), "{denied:?}");
    };

    let deleted = holder.lock("deleted").ttl(secs(600)).acquire().unwrap();
    server.command(&["DEL", "locks/deleted"]).unwrap();
    eventually("the loss", || !deleted.is_valid());
    eventually("the write-back", || server.get("locks/deleted").unwrap().is_some());
    drop(deleted);

    let token = holder.lock("r").ttl(secs(600)).acquire().unwrap().into_token();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| other.lock("r").timeout(secs(120)).acquire());
        eventually("it waits", || server.get("locks/r:wait-queue").unwrap().is_some());
        // The reply to the join reaches the waiter before that of this query.
        assert_allowed(&server);
        server.restart(Data::Wipe).unwrap();
        // The quarantine for the waiter's own TTL ends in this time.
        thread::sleep(secs(3));
        assert!(!waiter.is_finished());
        builder(&server).connect().unwrap().lock("r").release(&token).unwrap_err();
        waiter.join().unwrap().unwrap().release().unwrap();
    });
    assert!(server.get("locks/r:wait-queue:released").unwrap().is_some());
    assert_allowed(&server);
}

/// Each user connects to a new server, and then holds a lock that is deleted.
#[test]
fn missing_permission_causes_no_stream_of_errors() {
    const RULES: [&str; 12] = [
        "-getrange",
        "-pttl",
        "-time",
        "-info",
        "-exists",
        "-eval",
        "-evalsha",
        "-client",
        "-client|caching",
        "-client|tracking",
        "resetkeys ~locks/r*",
        "resetkeys ~locks/r",
    ];
    let probed = Server::start().unwrap();
    if lacks(&probed, ACL) {
        return;
    }
    let has_subcommands = can(&probed, SUBCOMMAND_RULES);
    thread::scope(|scope| {
        for rules in RULES.into_iter().filter(|rules| has_subcommands || !rules.contains('|')) {
            scope.spawn(move || assert_few_errors(rules));
        }
    });
}

fn assert_few_errors(rules: &str) {
    let server = start(rules);
    let assert_at_most = |most: i64| {
        let denials = denials(&server);
        assert!(denials.iter().all(|(_, count)| *count <= most), "{rules}: {denials:?}");
        server.command(&["ACL", "LOG", "RESET"]).unwrap();
    };
    let locker = builder(&server).connect().unwrap();
    // One handshake probes each script and each permission.
    assert_at_most(25);
    let guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    thread::sleep(ms(500));
    server.command(&["DEL", "locks/r"]).unwrap();
    thread::sleep(secs(2));
    drop(guard);
    assert_eq!(locker.flush(secs(60)), 0);
    assert_at_most(3);
}
