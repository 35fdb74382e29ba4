//! Servers whose `INFO` lacks `master_replid2`, the field that reveals a promotion.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use quorlock::{Builder, FindingKind, RestartGuard, Severity, testing::Server};
use test_support::{
    endpoint::{self, Restriction},
    eventually,
    fake::{Act, Fake},
    features::{ACL, lacks},
    model::bulk,
    ms, secs, size, unhurried,
};

use super::requests::assert_quarantined;

/// A proxy that answers `INFO` itself. Its keys outlast a change of identity, as replicated keys
/// do.
struct Service {
    proxy: Fake,
    server: Server,
    replication: Arc<Mutex<String>>,
    /// Whether to close the connection that sends the next command.
    must_close: Arc<AtomicBool>,
}

impl Service {
    /// Starts a service that has been up for a day. `run_id` is a line of `INFO server`, or empty.
    fn start(run_id: &str, fields: &str) -> Self {
        let server = endpoint::server(&[Restriction::NoInfoInScripts]).start().unwrap();
        let replication = Arc::new(Mutex::new(fields.to_owned()));
        let (fields, process) = (replication.clone(), format!("uptime_in_seconds:86400 {run_id}"));
        let must_close = Arc::new(AtomicBool::new(false));
        let closes = must_close.clone();
        let proxy = Fake::start(server.tcp_url(), move |command| {
            let words: Vec<_> = command.iter().map(Vec::as_slice).collect();
            let info = match words[..] {
                _ if closes.swap(false, SeqCst) => return Act::Close,
                [b"INFO", b"replication"] => fields.lock().unwrap().clone(),
                [b"INFO", _] => process.clone(),
                [b"INFO"] => format!("{process} {}", fields.lock().unwrap()),
                [b"CLIENT", ..] => return Act::Reply("-ERR unknown command\r\n".into()),
                _ => return Act::Forward,
            };
            Act::Reply(bulk(&info.replace(' ', "\r\n")))
        });
        Self { proxy: proxy.unwrap(), server, replication, must_close }
    }

    fn report(&self, fields: &str) {
        fields.clone_into(&mut self.replication.lock().unwrap());
    }

    fn builder(&self, guard: RestartGuard) -> Builder {
        unhurried().node(self.proxy.url()).restart_guard(guard).ttl(secs(60)).timeout(secs(20))
    }

    #[track_caller]
    fn assert_new_locker_acquires(&self, guard: RestartGuard) {
        let locker = self.builder(guard).connect_local().unwrap();
        locker.lock("r").try_acquire().unwrap().release().unwrap();
    }

    /// Returns the severity of the finding about failovers with `off`, the default and `always`.
    fn findings(&self) -> [Option<Severity>; 3] {
        [RestartGuard::Off, RestartGuard::AfterChange, RestartGuard::Always].map(|guard| {
            let report = self.builder(guard).inspect().unwrap();
            Some(report.findings.iter().find(|it| it.kind == FindingKind::Failover)?.severity)
        })
    }
}

fn master(id: &str, replicas: u8) -> String {
    format!("role:master connected_slaves:{replicas} master_replid:{}", id.repeat(40))
}

#[test]
fn open_connection_notices_a_new_id() {
    let service = Service::start("", &master("a", 1));
    let locker = service.builder(RestartGuard::AfterChange).connect_local().unwrap();
    service.report(&master("b", 0));
    assert_quarantined(|| locker.lock("r").try_acquire());
}

cases!(new_connection_notices_a_new_id: replicated = 1, replica_unseen = 0);
fn new_connection_notices_a_new_id(replicas: u8) {
    let service = Service::start("", &master("a", replicas));
    let locker = service.builder(RestartGuard::AfterChange).connect_local().unwrap();
    service.report(&master("b", 0));
    service.must_close.store(true, SeqCst);
    assert_quarantined(|| locker.lock("r").try_acquire());
}

#[test]
fn failback_to_the_same_id_is_noticed_after_a_handshake_with_the_replica() {
    let service = Service::start("", &master("a", 1));
    let locker = service.builder(RestartGuard::AfterChange).connect_local().unwrap();
    let connections = service.proxy.connections();
    service.report("role:slave slave_read_only:1");
    eventually("a handshake has found the replica", || {
        assert!(locker.lock("other").try_acquire().is_err());
        service.proxy.connections() > connections + 1
    });
    service.report(&master("a", 1));
    assert_quarantined(|| locker.lock("r").try_acquire());
}

#[test]
fn always_covers_a_new_id_before_connecting() {
    let service = Service::start("", &master("a", 1));
    service.assert_new_locker_acquires(RestartGuard::Always);
    service.report(&master("b", 0));
    let builder = service.builder(RestartGuard::Always);
    for _ in 0..2 {
        let locker = builder.clone().connect_local().unwrap();
        assert_quarantined(|| locker.lock("r").try_acquire());
    }
    service.assert_new_locker_acquires(RestartGuard::AfterChange);
    eventually("the quarantine ends for new lockers", || {
        std::thread::sleep(ms(100));
        builder.clone().ttl(secs(2)).connect_local().unwrap().lock("r").try_acquire().is_ok()
    });
}

#[test]
fn replicas_flushes_and_reconnects_start_no_quarantine() {
    let service = Service::start("", &master("a", 0));
    let locker = service.builder(RestartGuard::Always).connect_local().unwrap();
    for replicas in [1, 0, 2] {
        service.report(&master("a", replicas));
        service.assert_new_locker_acquires(RestartGuard::Always);
        service.server.command(&["FLUSHALL"]).unwrap();
        service.must_close.store(true, SeqCst);
        locker.lock("r").acquire().unwrap().release().unwrap();
    }
}

#[test]
fn server_without_replicas_gets_no_marker_and_is_dated_by_uptime() {
    let service = Service::start("", &master("a", 0));
    service.assert_new_locker_acquires(RestartGuard::Always);
    service.report(&master("b", 0));
    service.assert_new_locker_acquires(RestartGuard::Always);
    assert_eq!(size(&service.server), 0);
}

/// Redis changes its replication ID when it creates or frees its backlog.
#[test]
fn new_id_is_no_failover_if_the_server_has_another_id() {
    for (run_id, previous_id) in [("run_id:1", ""), ("", " master_replid2:0")] {
        let service = Service::start(run_id, &(master("a", 1) + previous_id));
        let locker = service.builder(RestartGuard::Always).connect_local().unwrap();
        for id in ["b", "c"] {
            service.report(&(master(id, 1) + previous_id));
            locker.lock("r").try_acquire().unwrap().release().unwrap();
            service.assert_new_locker_acquires(RestartGuard::Always);
        }
    }
}

#[test]
fn check_warns_only_if_the_guard_would_miss_the_promotion_of_a_known_replica() {
    let (remark, warning) = (Some(Severity::Remark), Some(Severity::Warning));
    for (run_id, fields, expected) in [
        ("run_id:1", "role:master", [remark; 3]),
        ("run_id:1", &master("a", 1), [remark, remark, warning]),
        ("run_id:1", &(master("a", 1) + " master_replid2:0"), [None; 3]),
        ("", "role:master connected_slaves:0", [remark; 3]),
        ("", "role:master connected_slaves:1", [remark, warning, warning]),
        ("", &master("a", 0), [None; 3]),
        ("", &master("a", 1), [None; 3]),
    ] {
        assert_eq!(Service::start(run_id, fields).findings(), expected, "{run_id} {fields}");
    }
}

#[test]
fn denied_marker_is_reported_and_stops_no_lock() {
    if lacks(&Server::start().unwrap(), ACL) {
        return;
    }
    let service = Service::start("", &master("a", 1));
    service.server.command(&["ACL", "SETUSER", "default", "-time"]).unwrap();
    service.assert_new_locker_acquires(RestartGuard::Always);
    let expected = [Severity::Remark, Severity::Remark, Severity::Warning];
    assert_eq!(service.findings(), expected.map(Some));
}
