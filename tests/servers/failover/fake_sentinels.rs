//! Scripted sentinels that disagree, stay silent, do not know the service or name the wrong server.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Builder, ConnectError, FindingKind, KeyState, LocalLocker, RestartGuard,
    testing::{Data, Server, Servers},
};
use test_support::{
    calls, durable, eager, eventually,
    fake::{Act, Command, Fake},
    features::{ACL, lacks},
    info, secs,
};

/// The response of a fake sentinel.
#[derive(Clone, Copy, Debug)]
enum Word {
    Names(u16),
    KnowsNone,
    Silence,
    Refuses(&'static str),
}

struct Sentinels {
    fakes: Vec<Fake>,
    words: Vec<Arc<Mutex<Word>>>,
}

impl Sentinels {
    /// Starts one fake sentinel per entry in `words`. Other commands are forwarded to `server`.
    fn start(server: &Server, words: &[Word]) -> Self {
        let words: Vec<_> = words.iter().map(|word| Arc::new(Mutex::new(*word))).collect();
        let start = |word: &Arc<Mutex<Word>>| {
            let word = word.clone();
            let decide = move |command: &Command| answer(*word.lock().unwrap(), command);
            Fake::start(server.tcp_url(), decide).unwrap()
        };
        Self { fakes: words.iter().map(start).collect(), words }
    }

    fn say(&self, words: &[Word]) {
        for (word, next) in self.words.iter().zip(words) {
            *word.lock().unwrap() = *next;
        }
    }

    fn url(&self) -> String {
        let places: Vec<_> =
            self.fakes.iter().map(|it| format!("127.0.0.1:{}", it.port())).collect();
        format!("redis+sentinel://{}/svc", places.join(","))
    }
}

fn answer(word: Word, command: &Command) -> Act {
    match (&*command[0], word) {
        (_, Word::Silence) => Act::Ignore,
        (b"SENTINEL", Word::Names(port)) => {
            let port = port.to_string();
            let reply = format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{port}\r\n", port.len());
            Act::Reply(reply.into())
        }
        (b"SENTINEL", Word::KnowsNone) => Act::Reply(b"*-1\r\n".to_vec()),
        (b"SENTINEL", Word::Refuses(text)) => Act::Reply(format!("-{text}\r\n").into()),
        (b"SUBSCRIBE", _) => Act::Reply(b"-NOPERM no channel for you\r\n".to_vec()),
        _ => Act::Forward,
    }
}

fn builder(sentinels: &Sentinels) -> Builder {
    eager().node(sentinels.url()).ttl(secs(1)).ttl_max(secs(1)).node_timeout(secs(1))
}

fn locker(sentinels: &Sentinels) -> LocalLocker {
    builder(sentinels).connect_timeout(secs(3)).connect_local().unwrap()
}

/// Tries to acquire a lock, and returns the attempt as text if there was no quorum.
fn refusal(locker: &LocalLocker) -> Option<String> {
    match locker.lock("r").try_acquire() {
        Err(AcquireError::NoQuorum(attempt)) => Some(attempt.to_string()),
        result => result.map(|_| None).unwrap(),
    }
}

/// Both servers accept writes, but the node has only one vote.
///
/// Covers fault S19.
#[test]
fn client_follows_the_master_named_by_a_majority() {
    let servers = Servers::start(2).unwrap();
    let [first, second] = [0, 1].map(|place| Word::Names(servers[place].port()));
    let sentinels = Sentinels::start(&servers[0], &[second, first, first]);
    let locker = locker(&sentinels);
    let taken = || [0, 1].map(|place| calls(&servers[place], "set"));
    assert_eq!(refusal(&locker), None);
    assert_eq!(taken()[1], 0);
    sentinels.say(&[second, second, first]);
    let told = Instant::now();
    eventually("the first one is left", || refusal(&locker).is_some());
    assert!(told.elapsed() < secs(4), "{:?}", told.elapsed());
    let before = taken()[0];
    eventually("the second one votes", || refusal(&locker).is_none());
    assert_eq!(taken()[0], before, "there is one vote");
    // The new master is quarantined, because it may lack locks that the old one granted.
    assert!(told.elapsed() > secs(6), "{:?}", told.elapsed());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_master_is_dropped_without_a_sentinel_majority() {
    let server = Server::start().unwrap();
    let named = Word::Names(server.port());
    let sentinels = Sentinels::start(&server, &[named; 3]);
    let locker = locker(&sentinels);
    // One silent sentinel is tolerated.
    sentinels.say(&[Word::Silence, named, named]);
    let pause = Instant::now() + secs(7);
    while Instant::now() < pause {
        assert_eq!(refusal(&locker), None);
    }
    sentinels.say(&[Word::Silence, Word::Silence, named]);
    let silent = Instant::now();
    let mut why = None;
    eventually("it is left", || {
        why = refusal(&locker);
        why.is_some()
    });
    let elapsed = silent.elapsed();
    assert!(elapsed > secs(2) && elapsed < secs(8), "{elapsed:?}");
    eventually("the reason is said", || {
        let why = refusal(&locker).unwrap();
        why.contains("no majority of the sentinels reports a master; 127.0.0.1:")
    });
    sentinels.say(&[Word::Silence, named, named]);
    // The server has not restarted, so there is no quarantine.
    let heard = Instant::now();
    eventually("it votes again", || refusal(&locker).is_none());
    assert!(heard.elapsed() < secs(4), "{:?}", heard.elapsed());
}

#[test]
fn named_replica_is_rejected_until_it_is_promoted() {
    let servers = Servers::start(2).unwrap();
    servers[1].command(&["REPLICAOF", "127.0.0.1", &servers[0].port().to_string()]).unwrap();
    let sentinels = Sentinels::start(&servers[0], &[Word::Names(servers[1].port())]);
    let ConnectError::NoQuorum(attempt) = builder(&sentinels).connect_local().unwrap_err() else {
        panic!("a replica is no node");
    };
    let said = attempt.to_string();
    let named = format!(
        "/svc (master 127.0.0.1:{}): the server is a replica, but the sentinels",
        servers[1].port()
    );
    assert!(said.contains(&named), "{said}");
    servers[1].command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    let guard = locker(&sentinels).lock("r").try_acquire();
    assert!(guard.unwrap_err().to_string().contains("quarantined"), "it may have forgotten locks");
}

#[test]
fn misconfiguration_is_reported_immediately() {
    let server = Server::start().unwrap();
    let why = |words: &[Word]| {
        let sentinels = Sentinels::start(&server, words);
        let begun = Instant::now();
        let error = builder(&sentinels).connect_timeout(secs(60)).connect_local().unwrap_err();
        assert!(begun.elapsed() < secs(10), "{error}");
        error.to_string()
    };
    let unknown = why(&[Word::KnowsNone; 3]);
    assert!(
        unknown.ends_with("/svc: the sentinels do not monitor a service named svc"),
        "{unknown}"
    );
    let denied = why(&[Word::Refuses("NOPERM no"), Word::Refuses("NOPERM no"), Word::Silence]);
    assert!(denied.contains("/svc: sentinel 127.0.0.1:"), "{denied}");
    let no_sentinel = why(&[Word::Refuses("ERR unknown command 'SENTINEL'")]);
    assert!(no_sentinel.contains("not a sentinel, or the user lacks"), "{no_sentinel}");
}

#[test]
fn inspect_and_status_report_the_master() {
    let servers = Servers::start_each(2, Server::builder().persistent(true)).unwrap();
    servers[1].command(&["REPLICAOF", "127.0.0.1", &servers[0].port().to_string()]).unwrap();
    eventually("it copies", || info(&servers[0], "replication").contains("state=online"));
    let sentinels = Sentinels::start(&servers[0], &[Word::Names(servers[0].port()); 3]);
    let address = format!("127.0.0.1:{}", servers[0].port());
    let found = |builder: Builder| {
        let report = builder.connect_timeout(secs(3)).inspect().unwrap();
        let kinds: Vec<_> =
            test_support::features::findings(&report).map(|finding| finding.kind).collect();
        (report.votes, report.nodes[0].master.as_deref().map(String::from), kinds)
    };
    // The fake sentinels do not implement the optional commands.
    let unverified = FindingKind::SentinelAddresses;
    assert_eq!(
        found(builder(&sentinels)),
        (1, Some(address.clone()), vec![unverified, FindingKind::ShortTtl])
    );
    servers[0].command(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    let unguarded = found(builder(&sentinels).restart_guard(RestartGuard::Off));
    let kinds = vec![FindingKind::Failover, FindingKind::LoneReplica, unverified];
    assert_eq!(unguarded, (1, Some(address.clone()), kinds));
    let status = builder(&sentinels).status("r").unwrap();
    assert_eq!(status[0].master(), Some(&*address));
    assert!(matches!(status[0].state(), KeyState::Free));
    sentinels.say(&[Word::Silence, Word::KnowsNone, Word::KnowsNone]);
    assert_eq!(
        found(builder(&sentinels)),
        (0, None, vec![FindingKind::Sentinels, FindingKind::ShortTtl])
    );
}

/// The first client that sees a new server run records it in the marker for later clients.
#[test]
fn failover_marker_is_shared_by_all_clients() {
    let mut server = durable().start().unwrap();
    let sentinels = Sentinels::start(&server, &[Word::Names(server.port())]);
    let away = |guard| {
        let locker = builder(&sentinels).restart_guard(guard).connect_local().unwrap();
        let error = locker.lock("r").try_acquire().err();
        error.is_some_and(|error| error.to_string().contains("quarantined"))
    };
    let marker = || server.get("quorlock:run").unwrap();
    // A new node has no locks to lose.
    assert!(!away(RestartGuard::AfterChange));
    let first = marker().unwrap();
    assert!(first.ends_with(" first") && away(RestartGuard::Always), "{first}");
    server.take_away("quorlock:run").unwrap();
    assert!(!away(RestartGuard::AfterChange));
    assert!(marker().is_some_and(|again| again.ends_with(" first")));
    // Only the old marker reveals this restart to a new client.
    server.restart(Data::Keep).unwrap();
    assert!(away(RestartGuard::AfterChange) && !away(RestartGuard::Off));
    let noted = server.get("quorlock:run").unwrap().unwrap();
    assert!(noted.ends_with(" again"), "{noted}");
    // The same process becomes a replica briefly.
    for master in [["127.0.0.1", "1"], ["NO", "ONE"]] {
        server.command(&[&["REPLICAOF"], &master[..]].concat()).unwrap();
    }
    assert!(away(RestartGuard::AfterChange));
    let again = server.get("quorlock:run").unwrap().unwrap();
    assert_ne!(again.split(' ').nth(1), noted.split(' ').nth(1));
    let noted = again;
    // A clock that was set back does not prolong the quarantine.
    let since = noted.split(' ').nth(2).unwrap();
    let later = noted.replace(since, "99999999999999");
    server.command(&["SET", "quorlock:run", &later]).unwrap();
    assert!(away(RestartGuard::AfterChange));
    assert!(!server.get("quorlock:run").unwrap().unwrap().contains("99999999999999"));
    std::thread::sleep(Duration::from_millis(6200));
    assert!(!away(RestartGuard::AfterChange));
}

#[test]
fn dropping_the_locker_closes_sentinel_connections() {
    let server = Server::start().unwrap();
    let sentinels = Sentinels::start(&server, &[Word::Names(server.port()); 3]);
    // Each fake sentinel connection has one upstream connection, and this query adds one more.
    let connections = || {
        let clients = info(&server, "clients");
        let count = clients.lines().find_map(|line| line.strip_prefix("connected_clients:"));
        count.unwrap().parse::<u32>().unwrap()
    };
    let locker = locker(&sentinels);
    eventually("all are asked", || connections() == 5);
    drop(locker);
    eventually("all are left", || connections() == 1);
}

#[test]
fn connect_fails_without_permission_for_the_failover_marker() {
    let server = Server::start().unwrap();
    let sentinels = Sentinels::start(&server, &[Word::Names(server.port())]);
    if lacks(&server, ACL) {
        return;
    }
    let user = ["ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~locks/*"];
    server.command(&user).unwrap();
    let builder = || builder(&sentinels).user("ann").password("pw");
    let error = builder().connect_local().unwrap_err().to_string();
    assert!(error.contains("cannot write the failover marker (quorlock:run)"), "{error}");
    let locker = builder().key_prefix("locks/").connect_local().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    assert!(server.get("locks/quorlock:run").unwrap().is_some());
}
