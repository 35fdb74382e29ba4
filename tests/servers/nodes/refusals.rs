//! Servers that temporarily or permanently refuse the commands that locks need, and the effect on
//! locks, releases, connections and waiters.
//!
//! `make matrix` runs these tests against the error messages of every server version.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};

use quorlock::{
    Builder, ConnectError, Fencing, KeyState, Locker, ReleaseError, Vote,
    testing::{Answer, Server, Servers},
};
use test_support::{
    all_have, calls, eventually,
    fake::{Act, Fake, is_release, with_scripts},
    features::{ACL, can, lacks},
    info, is_ready, no_quorum, on_all, patient_shared, proxies,
    proxy::Proxy,
    said, secs, send, unhurried, values,
};

fn ask(server: &Server, words: &str) -> Answer {
    server.command(&words.split(' ').collect::<Vec<_>>()).unwrap()
}

// Releases that nodes refuse at first.

/// A server fault and the way to undo it.
struct Trouble {
    name: &'static str,
    begin: fn(&Server),
    end: fn(&Server),
    /// The start of the error for a new acquire.
    says: &'static str,
    /// Returns `true` if the fault also makes this server refuse releases.
    keeps: fn(&Server) -> bool,
}

fn set(server: &Server, setting: &str) {
    assert_eq!(ask(server, &format!("CONFIG SET {setting}")), Answer::Text("OK".into()));
}

fn begin_long_script(server: &Server) {
    set(server, "lua-time-limit 20");
    drop(send(server, &["EVAL", "while true do end", "0"]));
    eventually("it is busy", || matches!(ask(server, "PING"), Answer::Error(_)));
}

fn end_long_script(server: &Server) {
    eventually("it is not busy", || {
        ask(server, "SCRIPT KILL");
        !matches!(ask(server, "PING"), Answer::Error(_))
    });
}

/// Makes saves fail, even for root, by putting a directory in place of the dump file.
fn break_disk(server: &Server) {
    fs::create_dir(server.socket_path().with_file_name("dump.rdb")).unwrap();
    save(server, "rdb_last_bgsave_status:err");
}

fn mend_disk(server: &Server) {
    fs::remove_dir(server.socket_path().with_file_name("dump.rdb")).unwrap();
    save(server, "rdb_last_bgsave_status:ok");
}

fn save(server: &Server, status: &str) {
    server.command(&["CONFIG", "SET", "save", "3600 1"]).unwrap();
    on_all(std::slice::from_ref(server), &["BGSAVE"]);
    eventually("it has tried to save", || info(server, "persistence").contains(status));
}

const TROUBLES: &[Trouble] = &[
    Trouble {
        name: "min-replicas-to-write",
        begin: |server| set(server, "min-replicas-to-write 1"),
        end: |server| set(server, "min-replicas-to-write 0"),
        says: "NOREPLICAS",
        // Some versions, such as Redis 5.0 and 6.2.6, still let scripts write.
        keeps: |server| {
            !can(server, &["EVAL", "return redis.call('DEL', KEYS[1])", "1", "nobodys"])
        },
    },
    Trouble {
        name: "replica-serve-stale-data no",
        begin: |server| {
            set(server, "replica-serve-stale-data no");
            ask(server, "REPLICAOF 127.0.0.1 1");
        },
        end: |server| drop(ask(server, "REPLICAOF NO ONE")),
        says: "READONLY",
        keeps: |_| true,
    },
    Trouble {
        name: "REPLICAOF",
        begin: |server| drop(ask(server, "REPLICAOF 127.0.0.1 1")),
        end: |server| drop(ask(server, "REPLICAOF NO ONE")),
        says: "READONLY",
        keeps: |_| true,
    },
    Trouble {
        name: "maxmemory",
        begin: |server| set(server, "maxmemory 1"),
        end: |server| set(server, "maxmemory 0"),
        says: "OOM",
        keeps: |_| false,
    },
    Trouble {
        name: "MISCONF",
        begin: break_disk,
        end: mend_disk,
        says: "MISCONF",
        keeps: |_| true,
    },
    Trouble {
        name: "BUSY",
        begin: begin_long_script,
        end: end_long_script,
        says: "BUSY",
        keeps: |_| true,
    },
    Trouble {
        name: "rights taken away",
        begin: |server| {
            // Revoke each separately, because no server has all of these commands.
            for right in ["set", "del", "delex", "delifeq"] {
                ask(server, &format!("ACL SETUSER default -{right}"));
            }
        },
        end: |server| drop(ask(server, "ACL SETUSER default +@all")),
        says: "NOPERM",
        keeps: |_| true,
    },
    Trouble {
        name: "CLIENT PAUSE WRITE",
        begin: |server| drop(ask(server, "CLIENT PAUSE 60000 WRITE")),
        end: |server| drop(ask(server, "CLIENT UNPAUSE")),
        says: "timed out after sending",
        keeps: |_| true,
    },
];

#[test]
fn refused_release_is_retried_until_it_succeeds() {
    for Trouble { name, begin, end, says, keeps } in TROUBLES {
        let servers = Servers::start(3).unwrap();
        let unknown = match *name {
            "rights taken away" => lacks(&servers[0], ACL),
            "CLIENT PAUSE WRITE" => lacks(&servers[0], &["CLIENT", "UNPAUSE"]),
            _ => false,
        };
        if unknown {
            continue;
        }
        // The node timeout must expire for paused nodes but not for busy ones.
        let builder = Builder::new().nodes(servers.tcp_urls()).connect_timeout(secs(30));
        // Ending a demotion is a promotion, whose quarantine would last for the whole TTL.
        let builder = builder.restart_guard(quorlock::RestartGuard::Off);
        let locker = builder.node_timeout(secs(2)).connect().unwrap();
        eventually("all are connected", || is_ready(&locker));
        let guard = locker.lock("held").ttl(secs(600)).try_acquire().unwrap();
        all_have(&servers, "held");
        servers[..2].iter().for_each(begin);

        let attempt = no_quorum(locker.lock("new").try_acquire().unwrap_err());
        assert!(said(&attempt)[..2].iter().all(|said| said.starts_with(says)), "{name}: {attempt}");
        assert_eq!(attempt.refused(), 0, "{name}: {attempt}");
        // The release fails or succeeds on the first two nodes before they recover.
        assert_eq!(guard.release().is_err(), keeps(&servers[0]), "{name}");
        eventually("the third has released it", || servers[2].get("held").unwrap().is_none());
        servers[..2].iter().for_each(end);
        eventually(&format!("{name}: what is owed is done"), || {
            values(&servers, "held") == [None, None, None]
        });
        // Every node votes again, and the failed attempt has left no key.
        eventually(&format!("{name}: all vote"), || {
            let guard = locker.lock("new").timeout(secs(10)).acquire().unwrap();
            let granted = guard.attempt().granted();
            guard.release().unwrap();
            granted >= 2 && is_ready(&locker)
        });
        locker.close(secs(10)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(values(&servers, "new"), [None, None, None], "{name}");
    }
}

// Scripts.

/// Starts `count` servers with `commands` disabled.
pub(super) fn without(commands: &[&str], count: usize) -> Servers {
    static FILES: AtomicUsize = AtomicUsize::new(0);
    let number = FILES.fetch_add(1, Ordering::Relaxed);
    let name = format!("quorlock-without-{}-{number}", std::process::id());
    let file = std::env::temp_dir().join(name);
    let lines = commands.iter().map(|command| format!("rename-command {command} \"\"\n"));
    fs::write(&file, lines.collect::<String>()).unwrap();
    let builder = Server::builder().config("include", file.to_str().unwrap());
    let servers = Servers::start_each(count, builder);
    fs::remove_file(file).unwrap();
    servers.unwrap()
}

#[test]
fn locks_work_without_one_of_eval_evalsha_and_script() {
    for gone in [&["EVALSHA"][..], &["EVAL"], &["SCRIPT"]] {
        let servers = without(gone, 3);
        let locker = patient_shared(servers.tcp_urls());
        for _ in 0..2 {
            let guard = locker.lock("r").try_acquire().unwrap();
            assert!(guard.extend(secs(60)).unwrap() > secs(58), "{gone:?}");
            guard.release().unwrap();
        }
        locker.close(secs(5)).unwrap();
        assert_eq!(values(&servers, "r"), [None, None, None], "{gone:?}");
    }
}

/// A lock must not be acquired on a node that could not release it.
#[test]
fn node_without_scripting_is_excluded_before_any_grant() {
    for gone in [&["EVAL", "EVALSHA"][..], &["EVAL", "SCRIPT"]] {
        let servers = without(gone, 3);
        let ConnectError::NoQuorum(attempt) = Locker::connect(servers.tcp_urls()).unwrap_err()
        else {
            panic!()
        };
        // Two failures already rule out a quorum.
        let errors = attempt.votes().filter_map(|(_, vote)| vote.error());
        let hopeless = errors.filter(|error| error.is_permanent());
        let hopeless: Vec<_> = hopeless.map(ToString::to_string).collect();
        assert!(hopeless.len() >= 2, "{gone:?}: {attempt}");
        assert!(hopeless.iter().all(|error| error.contains("rejects scripts")), "{hopeless:?}");
    }
    // One such node out of three is tolerated.
    let whole = Servers::start(2).unwrap();
    let lame = &without(&["EVAL", "EVALSHA"], 1)[0];
    let urls = [whole[0].tcp_url(), whole[1].tcp_url(), lame.tcp_url()];
    let locker = unhurried().nodes(urls).connect().unwrap();
    eventually("it is out", || locker.stats().unwrap().nodes[2].last_error.is_some());
    for _ in 0..10 {
        let guard = locker.lock("r").try_acquire().unwrap();
        assert_eq!(guard.attempt().granted(), 2);
        guard.extend(secs(5)).unwrap();
        guard.release().unwrap();
    }
    assert_eq!(calls(lame, "set"), 0);
}

#[test]
fn fencing_follows_the_clock_if_info_is_disabled() {
    let servers = without(&["INFO"], 3);
    let locker = patient_shared(servers.tcp_urls());
    let [first, second] = [(); 2].map(|()| {
        let guard = locker.lock("r").fencing(Fencing::Confirmed).acquire().unwrap();
        guard.fencing_token().unwrap().get()
    });
    assert!(second > first + 8, "{first}, {second}");
}

/// A user must not acquire a lock that it could not release.
#[test]
fn user_without_script_permissions_is_rejected_with_the_reason() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let knows_patterns = can(&servers[0], &["ACL", "SETUSER", "x", "%W~x"]);
    let mut ours = 0;
    let urls =
        servers.tcp_urls().iter().map(|url| url.replace("//", "//q:pw@")).collect::<Vec<_>>();
    for (rule, words) in [
        ("-del", "may not use DEL"),
        ("-get -pexpire", "may not use GET, PEXPIRE"),
        ("resetkeys %W~*", "may not read the keys"),
    ] {
        if rule.contains('%') && !knows_patterns {
            continue;
        }
        let user = format!("ACL SETUSER q reset on >pw ~* +@all {rule}");
        on_all(&servers, &user.split(' ').collect::<Vec<_>>());
        let connected = unhurried().nodes(&urls).connect();
        let ConnectError::NoQuorum(attempt) = connected.unwrap_err() else { panic!() };
        let said = said(&attempt);
        assert!(said.iter().filter(|said| said.contains(words)).count() >= 2, "{said:?}");
        assert!(!said.iter().any(|said| said.contains("timed out")), "{said:?}");
        // `status` still works if the user may read the keys.
        servers[0].command(&["SET", "r", "x", "PX", "60000"]).unwrap();
        ours += 1;
        let status = unhurried().nodes(&urls).status("r").unwrap();
        let is_told = !matches!(status[0].state(), KeyState::Unknown(_));
        assert_eq!(is_told, !rule.contains("get") && !rule.contains('%'), "{status:?}");
        if is_told {
            assert!(status[0].unfit().unwrap().to_string().contains(words), "{status:?}");
        }
        on_all(&servers, &["FLUSHALL"]);
    }
    assert_eq!(calls(&servers[0], "set"), ours);
}

/// The handshake cannot test `SET` without writing a key.
#[test]
fn hint_for_a_user_without_commands_names_every_rule_that_a_lock_needs() {
    let servers = Servers::start(1).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let url = servers[0].tcp_url().replace("//", "//q:pw@");
    for granted in ["", " +@scripting"] {
        let user = format!("ACL SETUSER q reset on >pw ~* -@all{granted}");
        on_all(&servers, &user.split(' ').collect::<Vec<_>>());
        let error = unhurried().node(&url).connect().unwrap_err().to_string();
        let words = error.split([' ', '(', ')', ';']);
        for rule in words.filter(|word| word.starts_with('+')) {
            on_all(&servers, &["ACL", "SETUSER", "q", rule]);
        }
        let locker = unhurried().node(&url).connect().expect(&error);
        locker.lock("r").try_acquire().expect(&error).release().expect(&error);
    }
}

/// The permission is revoked after the lock was acquired.
#[test]
fn node_that_denies_a_release_has_no_vote_until_permission_returns() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let fakes = with_scripts(&servers);
    let locker = patient_shared(fakes.iter().map(Fake::url));
    for (right, words) in [("@scripting", "rejects scripts"), ("del", "may not use DEL")] {
        let guard = locker.lock("held").ttl(secs(600)).timeout(secs(60)).acquire().unwrap();
        all_have(&servers, "held");
        on_all(&servers, &["ACL", "SETUSER", "default", &format!("-{right}")]);
        let ReleaseError::NoQuorum(attempt) = guard.release().unwrap_err() else { panic!() };
        let expected =
            if right == "del" { "the script needs +del +get +pexpire" } else { "NOPERM" };
        let said = said(&attempt);
        assert!(said.iter().any(|said| said.contains(expected)), "{said:?}");
        eventually("they are out, with the reason", || {
            let nodes = locker.stats().unwrap().nodes;
            let errors = nodes.iter().filter_map(|node| node.last_error.as_ref());
            errors.filter(|error| error.to_string().contains(words)).count() == 3
        });
        let attempt = no_quorum(locker.lock("new").timeout(secs(60)).acquire().unwrap_err());
        assert!(attempt.votes().all(|(_, vote)| matches!(vote, Vote::NotSent(_))), "{attempt}");
        assert!(values(&servers, "held").iter().all(Option::is_some));
        on_all(&servers, &["ACL", "SETUSER", "default", "+@all"]);
        eventually("it is released", || values(&servers, "held") == [None, None, None]);
    }
}

// Reconnects.

/// Asserts that there were at most eight connections plus two per second.
#[track_caller]
fn assert_spaced(started: Instant, made: usize) {
    let most = 8 + 2 * started.elapsed().as_secs() as usize;
    assert!(made <= most, "{made} connections, {most} were due");
}

#[test]
fn reconnects_to_replicas_back_off() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let locker = patient_shared(proxies.iter().map(Proxy::url));
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    let started = Instant::now();
    on_all(&servers, &["REPLICAOF", "127.0.0.1", "1"]);
    thread::scope(|scope| {
        for i in 0..20 {
            let (locker, resource) = (&locker, format!("r{i}"));
            scope.spawn(move || locker.lock(&resource).timeout(secs(60)).acquire().unwrap());
        }
        eventually("all are tried again", || proxies.iter().all(|of| of.connections() >= 10));
        for proxy in proxies.iter() {
            assert_spaced(started, proxy.connections());
        }
        on_all(&servers, &["REPLICAOF", "NO", "ONE"]);
    });
}

#[test]
fn reconnects_back_off_if_a_node_refuses_a_release_and_disconnects() {
    let server = Server::start().unwrap();
    let refuses = Arc::new(AtomicBool::new(false));
    let (connects, refusing) = (Arc::new(AtomicUsize::new(0)), refuses.clone());
    let (counter, mut hangs_up) = (connects.clone(), false);
    let fake = Fake::start(server.tcp_url(), move |command| match &*command[0] {
        b"HELLO" => {
            hangs_up = false;
            counter.fetch_add(1, Ordering::SeqCst);
            Act::Forward
        }
        _ if hangs_up => Act::Close,
        _ if is_release(command) && refusing.load(Ordering::SeqCst) => {
            hangs_up = true;
            Act::Reply(b"-BUSY Redis is busy running a script.\r\n".into())
        }
        _ => Act::Forward,
    })
    .unwrap();
    let locker = patient_shared([fake.url()]);
    // Two locks, so that a second release triggers the disconnect.
    let guards = ["a", "b"].map(|resource| locker.lock(resource).ttl(secs(600)).try_acquire());
    let started = Instant::now();
    refuses.store(true, Ordering::SeqCst);
    drop(guards);
    let made = || connects.load(Ordering::SeqCst);
    eventually("it is tried again and again", || made() >= 10);
    assert_spaced(started, made());
    refuses.store(false, Ordering::SeqCst);
    eventually("both are released", || {
        ["a", "b"].iter().all(|resource| server.get(resource).unwrap().is_none())
    });
}

/// The first reader needs no `TIME` to acquire, but could not extend its lock.
#[test]
fn lock_that_needs_a_hidden_command_fails_at_the_acquire_with_its_name() {
    for (command, refused) in [("HSET", 1), ("TIME", 3)] {
        let servers = without(&[command], 1);
        let locker = patient_shared(servers.tcp_urls());
        let fenced = locker.lock("r").fencing(Fencing::Confirmed);
        let requests =
            [fenced, locker.lock("r").shared(), locker.semaphore("r", 2), locker.lock("r")];
        for (index, request) in requests.into_iter().enumerate() {
            let result = request.timeout(secs(600)).acquire();
            if index < refused {
                let error = no_quorum(result.unwrap_err()).to_string();
                assert!(error.contains(&format!("not let scripts call {command},")), "{error}");
            } else {
                result.unwrap().release().unwrap();
            }
        }
        assert_eq!(locker.stats().unwrap().nodes[0].missing_rights, []);
    }
}
