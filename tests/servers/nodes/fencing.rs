//! Fencing tokens on real servers, including restarts and corrupt counters.

use quorlock::{
    Fencing, FencingToken, InvalidRequest, LocalLocker, NodeError, RestartGuard,
    internal::script::Script,
    testing::{Answer, Data, Server, Servers},
};
use test_support::{
    calls, connected, connected_by, durable, eventually,
    fake::{Act, Fake},
    features::{REDIRECTION, lacks},
    ms, on_all, patient_shared, pttl, secs, unhurried, values,
};

const COUNTER: &str = "r:fencing-counter";

fn locked(locker: &LocalLocker, fencing: Fencing) -> FencingToken {
    let guard = locker.lock("r").fencing(fencing).timeout(secs(60)).acquire().unwrap();
    let token = guard.fencing_token().unwrap();
    guard.release().unwrap();
    token
}

fn counts(servers: &Servers) -> Vec<Option<String>> {
    let count = |server: &Server| match server.command(&["HGET", COUNTER, "count"]).unwrap() {
        Answer::Text(count) => Some(count),
        _ => None,
    };
    servers.iter().map(count).collect()
}

#[test]
fn each_holder_has_a_higher_token_than_the_one_before() {
    let servers = Servers::start(5).unwrap();
    let locker = connected(&servers);
    let mut tokens = Vec::new();
    for i in 0..200 {
        let fencing = if i % 2 == 0 { Fencing::Confirmed } else { Fencing::OneRoundTrip };
        tokens.push(locked(&locker, fencing));
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    locker.flush(secs(1));
    assert_eq!(values(&servers, "r"), vec![None; 5]);
}

#[test]
fn tokens_increase_in_acquisition_order_across_threads() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let order = std::sync::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..20 {
                    let request = locker.lock("r").fencing(Fencing::Confirmed).timeout(secs(120));
                    let guard = request.acquire().unwrap();
                    order.lock().unwrap().push(guard.fencing_token().unwrap());
                    guard.release().unwrap();
                }
            });
        }
    });
    let order = order.into_inner().unwrap();
    assert_eq!(order.len(), 160);
    assert!(order.is_sorted_by(|a, b| a < b), "{order:?}");
}

#[test]
fn lost_counter_restarts_from_the_server_clock() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connected_by(unhurried().restart_guard(RestartGuard::Off), &servers);
    let mut last = locked(&locker, Fencing::Confirmed);
    for i in 0..3 {
        servers[i].restart(Data::Wipe).unwrap();
        eventually("the restarted node counts again", || {
            let token = locked(&locker, Fencing::OneRoundTrip);
            assert!(token > last, "{token} after {last}");
            last = token;
            counts(&servers)[i].is_some()
        });
    }
}

/// A restart may roll back the counter, so the server could confirm a number that another client
/// already has.
#[test]
fn server_restarted_between_rounds_does_not_confirm() {
    let mut server = durable().start().unwrap();
    let locker = unhurried().nodes([server.tcp_url()]).connect_local().unwrap();
    let guard = locker.lock("r").ttl(secs(60)).fencing(Fencing::Confirmed).try_acquire().unwrap();
    let count = guard.fencing_token().unwrap().to_string();
    let script = Script::Confirm.source();
    let token = guard.token().as_str();
    let value = server.get("r").unwrap().unwrap();
    let confirm = ["EVAL", script, "2", "r", COUNTER, &value, &count, "60000", ""];
    let said = |answer| Answer::Text(format!("{answer} {}", &token[..8]));
    assert_eq!(server.command(&confirm).unwrap(), said(format!("count {count}")));
    server.restart(Data::Keep).unwrap();
    assert_eq!(server.get("r").unwrap().as_deref(), Some(&*value), "the lock is there");
    assert_eq!(server.command(&confirm).unwrap(), said("gone".into()));
}

#[test]
fn dedicated_connection_needs_no_info_call_per_token() {
    let servers = Servers::start(1).unwrap();
    if lacks(&servers[0], REDIRECTION) {
        return;
    }
    let locker = connected(&servers);
    let before = calls(&servers[0], "info");
    locked(&locker, Fencing::OneRoundTrip);
    locked(&locker, Fencing::Confirmed);
    assert_eq!(calls(&servers[0], "info"), before + 1, "but for this look");
}

/// The proxy keeps the client's connection open, which hides the restart.
#[test]
fn restart_behind_a_multiplexing_proxy_repeats_no_token() {
    let mut server = durable().start().unwrap();
    let proxy = Fake::start(server.tcp_url(), |command| match &**command {
        [_, question, ..] if question == b"GETREDIR" => Act::Reply(b"-ERR unsupported\r\n".into()),
        _ => Act::Share,
    });
    let proxy = proxy.unwrap();
    let locker = unhurried().node(proxy.url()).connect_local().unwrap();
    for fencing in [Fencing::OneRoundTrip, Fencing::Confirmed] {
        let last = locked(&locker, fencing);
        // Simulate that the last increment was not persisted.
        let before = (last.get() - 1).to_string();
        server.command(&["HSET", COUNTER, "count", &before]).unwrap();
        server.restart(Data::Keep).unwrap();
        assert!(locked(&locker, fencing) > last, "{fencing:?}");
    }
    assert_eq!(proxy.connections(), 1);
}

/// Three of five nodes remain, and two of them missed the last token.
#[test]
fn removing_two_nodes_repeats_a_token_unless_the_rest_restart() {
    for restarts in [false, true] {
        let mut servers = Servers::start(5).unwrap();
        let last = locked(&connected(&servers), Fencing::Confirmed);
        let before = (last.get() - 1).to_string();
        on_all(&servers[..2], &["HSET", COUNTER, "count", &before]);
        if restarts {
            for server in &mut servers[..3] {
                server.restart(Data::Wipe).unwrap();
            }
        }
        servers[2].pause().unwrap();
        let fewer = unhurried().nodes(&servers.tcp_urls()[..3]).connect_local().unwrap();
        assert_eq!(locked(&fewer, Fencing::Confirmed) > last, restarts);
    }
}

#[test]
fn a_flushed_counter_repeats_no_token() {
    let servers = Servers::start(3).unwrap();
    let locker = connected(&servers);
    let mut last = locked(&locker, Fencing::Confirmed);
    for i in [0, 1, 2, 0] {
        servers[i].command(&["FLUSHALL"]).unwrap();
        let token = locked(&locker, Fencing::Confirmed);
        assert!(token > last, "{token} after {last}");
        last = token;
    }
}

/// Covers fault L11.
#[test]
fn counter_ttl_is_configurable_and_defaults_to_ten_minutes() {
    const HOUR: i64 = 60 * 60 * 1000;
    let servers = Servers::start(1).unwrap();
    let assert_stays = |ttl: i64| {
        let left = pttl(&servers[0], COUNTER);
        assert!((ttl - HOUR / 60..=ttl + 1).contains(&left), "{left} ms of {ttl}");
    };
    locked(&connected(&servers), Fencing::Confirmed);
    assert_stays(HOUR / 6);
    let locker = connected_by(unhurried().counter_ttl(secs(60 * 60)), &servers);
    locked(&locker, Fencing::Confirmed);
    assert_stays(HOUR);
}

/// The repair restores the counter from the lock's fencing token.
#[test]
fn repaired_counter_gets_the_counter_ttl() {
    let server = Server::start().unwrap();
    let repair = Script::Repair.source();
    let token = "a000000000000000000000000000000000000000";
    let words = ["EVAL", repair, "2", "r", COUNTER, token, "1000", "7", "3600000"];
    assert_eq!(server.command(&words).unwrap(), Answer::Integer(4));
    assert!((1_800_000..=3_600_000).contains(&pttl(&server, COUNTER)));
}

/// Lua scripts do not roll back, so every check must come before the first write.
///
/// Covers fault S14.
#[test]
fn corrupt_counter_is_reported_and_leaves_no_lock() {
    let servers = Servers::start(1).unwrap();
    let locker = connected(&servers);
    let broken: [&[&str]; 4] = [
        &["SET", COUNTER, "seven"],
        &["HSET", COUNTER, "count", "seven"],
        &["HSET", COUNTER, "count", "-7"],
        &["HSET", COUNTER, "count", "9007199254740991"],
    ];
    for command in broken {
        servers[0].command(&["DEL", COUNTER]).unwrap();
        locked(&locker, Fencing::Confirmed);
        servers[0].command(command).unwrap();
        // The error is permanent, so the request fails without waiting.
        let request = locker.lock("r").fencing(Fencing::Confirmed).timeout(secs(60));
        let error = request.acquire().unwrap_err();
        let vote = error.attempt().unwrap().votes().next().unwrap().1.error().cloned();
        let Some(NodeError::Config(text)) = vote else { panic!("{error}") };
        assert!(text.contains(COUNTER) && text.contains("delete it"), "{text}");
        assert_eq!(values(&servers, "r"), [None], "{command:?}");
    }
}

/// Covers fault S15.
#[test]
fn the_last_tokens_below_two_to_the_fifty_third_are_exact() {
    let servers = Servers::start(1).unwrap();
    let locker = connected(&servers);
    locked(&locker, Fencing::Confirmed);
    servers[0].command(&["HSET", COUNTER, "count", "9007199254740988"]).unwrap();
    assert_eq!(locked(&locker, Fencing::Confirmed).get(), 9_007_199_254_740_989);
    assert_eq!(locked(&locker, Fencing::OneRoundTrip).get(), 9_007_199_254_740_990);
    assert_eq!(locked(&locker, Fencing::Confirmed).get(), 9_007_199_254_740_991);
    locker.lock("r").fencing(Fencing::Confirmed).try_acquire().unwrap_err();
}

#[test]
fn counter_key_name_is_a_reserved_resource() {
    let servers = Servers::start(1).unwrap();
    let locker = connected(&servers);
    let error = locker.lock("r:fencing-counter").try_acquire().unwrap_err();
    let invalid = quorlock::AcquireError::InvalidRequest(InvalidRequest::ResourceReserved);
    assert_eq!(error.to_string(), invalid.to_string());
}

#[test]
fn denied_time_command_fails_and_leaves_no_lock() {
    let servers = Servers::start(1).unwrap();
    let user = ["ACL", "SETUSER", "default", "-time"];
    if let Answer::Error(error) = servers[0].command(&user).unwrap() {
        return println!("skipped: no users on this server: {error}");
    }
    let locker = connected(&servers);
    let error = locker.lock("r").fencing(Fencing::Confirmed).try_acquire().unwrap_err();
    assert!(error.to_string().contains("0 of 1"), "{error}");
    assert_eq!(values(&servers, "r"), [None]);
}

#[test]
fn repair_restores_a_fenced_lock_on_a_restarted_node() {
    let mut servers = Servers::start(3).unwrap();
    let builder = unhurried().repair(true).restart_guard(RestartGuard::Off);
    let locker = connected_by(builder, &servers);
    let request = locker.lock("r").ttl(secs(60)).fencing(Fencing::Confirmed);
    let guard = request.try_acquire().unwrap();
    // A late node counts after two extensions: the first reads its grant and the second confirms
    // it.
    let let_join = || {
        for _ in 0..2 {
            std::thread::sleep(ms(20));
            guard.extend(secs(60)).unwrap();
        }
    };
    let_join();
    for i in 0..3 {
        servers[i].restart(Data::Wipe).unwrap();
        eventually("the lock is back", || {
            guard.extend(secs(60)).unwrap();
            std::thread::sleep(ms(5));
            servers[i].get("r").unwrap().is_some()
        });
        let_join();
    }
    assert!(guard.is_valid(), "though every node has forgotten it once");
    guard.release().unwrap();
    locker.flush(secs(1));
    assert_eq!(values(&servers, "r"), vec![None; 3]);
}

/// Runs `script` with `INFO` stubbed to return `info`.
fn run_where(server: &Server, info: &str, script: Script, args: &[&str]) -> Answer {
    let source = format!(
        "local real = redis\n\
         local redis = {{ error_reply = real.error_reply, call = function(name, ...)\n\
           if name == 'INFO' then return '{info}' end return real.call(name, ...)\n\
         end }}\nredis.pcall = redis.call\n{}",
        script.source()
    );
    server.command(&[&["EVAL", &source, "2", "r", COUNTER], args].concat()).unwrap()
}

/// Returns the result of a run of `work` during which the server's clock stayed in one second. With
/// a stubbed uptime, the server's identity changes every second.
fn within_one_second(server: &Server, work: impl Fn() -> bool) -> bool {
    let second = || match server.command(&["TIME"]).unwrap() {
        Answer::Array(mut time) => time.remove(0),
        answer => panic!("{answer:?}"),
    };
    let mut result = false;
    eventually("a run fits into one second", || {
        let before = second();
        result = work();
        second() == before
    });
    result
}

#[test]
fn server_without_a_run_id_is_identified_by_uptime_or_replication_id() {
    let server = Server::start().unwrap();
    let token = "a000000000000000000000000000000000000000";
    let acquire = |info: &str| {
        server.command(&["DEL", "r"]).unwrap();
        match run_where(
            &server,
            info,
            Script::Acquire,
            &[token, "60000", "60000", "1", "0", "1", ""],
        ) {
            Answer::Text(text) => text.split(' ').nth(1).unwrap().parse::<u64>().unwrap(),
            answer => panic!("{answer:?}"),
        }
    };
    let confirm = |info: &str, count: u64| {
        let answer =
            run_where(&server, info, Script::Confirm, &[token, &count.to_string(), "60000", ""]);
        let Answer::Text(text) = answer else { panic!("{answer:?}") };
        text.split(' ').next().unwrap() == "count"
    };
    for [before, after] in [
        ["master_replid:abc", "master_replid:abd"],
        // The uptimes differ so much that the exact second of the query does not matter.
        ["uptime_in_seconds:1000000", "uptime_in_seconds:0"],
    ] {
        // The counter increments by one while the identity is unchanged.
        let is_steady = within_one_second(&server, || acquire(before) + 1 == acquire(before));
        assert!(is_steady, "{before}");
        assert!(within_one_second(&server, || confirm(before, acquire(before))), "{before}");
        let count = acquire(before);
        assert!(!confirm(after, count), "{after} confirms what {before} has counted");
        assert!(acquire(after) > count + 1, "{after} does not go on from the clock");
    }
    // Without any identity, every grant follows the clock.
    let count = acquire("redis_version:7");
    assert!(confirm("redis_version:7", count) && acquire("redis_version:7") > count + 1);
}
