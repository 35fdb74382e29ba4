//! The servers and network faults of `quorlock::testing`, and their cleanup.

use std::{
    fs,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use quorlock::{
    KeepAlive, LostReason,
    testing::{Answer, Data, Fault, Network, Server, Servers},
};
use rustix::process::{Pid, test_kill_process};
use test_support::{child::again, eager, eventually};

/// Returns `true` if the process exists, even as a zombie.
fn is_alive(pid: u32) -> bool {
    test_kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap()).is_ok()
}

#[test]
fn server_listens_on_tcp_and_a_unix_socket() {
    let server = Server::start().unwrap();
    assert_eq!(server.command(&["SET", "k", "v"]).unwrap(), Answer::Text("OK".into()));
    assert_eq!(server.get("k").unwrap(), Some("v".into()));
    assert_eq!(server.get("none").unwrap(), None);
    assert!(TcpStream::connect(("127.0.0.1", server.port())).is_ok());
    assert_eq!(server.tcp_url(), format!("redis://127.0.0.1:{}", server.port()));
    assert_eq!(server.unix_url(), format!("unix:{}", server.socket_path().display()));
}

#[test]
fn a_drop_leaves_neither_process_nor_directory() {
    let server = Server::start().unwrap();
    let pid = server.pid().unwrap();
    let dir = server.socket_path().parent().unwrap().to_owned();
    assert!(is_alive(pid) && dir.is_dir());
    server.pause().unwrap();
    drop(server);
    assert!(!is_alive(pid) && !dir.exists());
}

#[test]
fn paused_server_accepts_connections_and_replies_after_resume() {
    let server = Server::start().unwrap();
    server.pause().unwrap();
    assert!(server.is_running());
    let stream = std::os::unix::net::UnixStream::connect(server.socket_path());
    assert!(stream.is_ok());
    let resumed = std::thread::scope(|scope| {
        let answer = scope.spawn(|| server.command(&["PING"]).unwrap());
        std::thread::sleep(Duration::from_millis(50));
        assert!(!answer.is_finished());
        server.resume().unwrap();
        answer.join().unwrap()
    });
    assert_eq!(resumed, Answer::Text("PONG".into()));
}

#[test]
fn a_restart_keeps_or_wipes_the_data() {
    let mut server = Server::builder().persistent(true).start().unwrap();
    let port = server.port();
    server.command(&["SET", "k", "v"]).unwrap();
    server.restart(Data::Keep).unwrap();
    assert_eq!(server.get("k").unwrap(), Some("v".into()));
    server.kill().unwrap();
    assert!(!server.is_running());
    assert!(server.command(&["PING"]).is_err());
    server.restart(Data::Wipe).unwrap();
    assert_eq!(server.get("k").unwrap(), None);
    assert_eq!(server.port(), port);
}

#[test]
fn terminate_stops_the_server() {
    let mut server = Server::start().unwrap();
    server.terminate().unwrap();
    assert!(!server.is_running());
    assert!(server.pause().is_err());
}

#[test]
fn config_directives_reach_the_server() {
    let server = Server::builder().config("requirepass", "hunter2").start().unwrap();
    let Answer::Error(text) = server.command(&["GET", "k"]).unwrap() else { panic!() };
    assert!(text.starts_with("NOAUTH"), "{text}");
}

#[test]
fn startup_failure_reports_the_cause() {
    let error = Server::builder().config("no-such-directive", "1").start().unwrap_err();
    assert!(error.to_string().contains("failed to start"), "{error}");
    let error = Server::builder().binary("/no/such/server").start().unwrap_err();
    assert!(error.to_string().contains("/no/such/server"), "{error}");
}

/// Reruns itself in a child process that starts servers, then kills the child.
#[test]
fn servers_do_not_outlive_a_process_that_is_killed() {
    const IN_CHILD: &str = "QUORLOCK_TEST_IN_CHILD";
    if let Some(report) = std::env::var_os(IN_CHILD) {
        let mut servers = Servers::start(3).unwrap();
        servers[1].pause().unwrap();
        // A server that was killed earlier still has a directory.
        let dead = servers[2].pid().unwrap();
        servers[2].kill().unwrap();
        let line = |server: &Server| {
            let dir = server.socket_path();
            format!("{} {}\n", server.pid().unwrap_or(dead), dir.parent().unwrap().display())
        };
        let lines: String = servers.iter().map(line).collect();
        fs::write(Path::new(&report).with_extension("new"), lines).unwrap();
        fs::rename(Path::new(&report).with_extension("new"), report).unwrap();
        loop {
            std::thread::park();
        }
    }
    let report = std::env::temp_dir().join(format!("quorlock-report-{}", std::process::id()));
    let mut child = again().env(IN_CHILD, &report).stdout(Stdio::null()).spawn().unwrap();
    eventually("the child reports", || report.exists());
    let lines = fs::read_to_string(&report).unwrap();
    let servers: Vec<(u32, &Path)> = lines
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(pid, dir)| (pid.parse().unwrap(), Path::new(dir)))
        .collect();
    assert_eq!(servers.len(), 3);
    assert!(servers.iter().all(|(_, dir)| dir.is_dir()));
    assert!(servers[..2].iter().all(|(pid, _)| is_alive(*pid)));
    child.kill().unwrap();
    child.wait().unwrap();
    eventually("the servers are gone", || servers.iter().all(|(pid, _)| !is_alive(*pid)));
    eventually("their directories are gone", || servers.iter().all(|(_, dir)| !dir.exists()));
    fs::remove_file(report).unwrap();
}

/// Each on one connection that is there, and on those that come.
#[test]
fn network_faults_affect_existing_and_new_connections() {
    let servers = Servers::start(1).unwrap();
    let network = Network::before(servers.tcp_urls()).unwrap();
    let address = format!("127.0.0.1:{}", network[0].port());
    let connect = || TcpStream::connect(&address);
    let ping = |stream: &mut TcpStream| {
        stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        stream.write_all(b"PING\r\n")?;
        stream.read(&mut [0; 7])
    };
    let later = |stream: &mut TcpStream| {
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream.read(&mut [0; 7]).unwrap()
    };
    let mut old = connect().unwrap();
    assert_eq!(ping(&mut old).unwrap(), 7);

    network.cause(Fault::Silence).unwrap();
    let mut new = connect().unwrap();
    assert!(ping(&mut old).is_err() && ping(&mut new).is_err());
    network.heal().unwrap();
    assert_eq!([later(&mut old), later(&mut new)], [7, 7]);

    let delay = Duration::from_millis(200);
    network.cause(Fault::Delay(delay)).unwrap();
    let started = Instant::now();
    assert!(ping(&mut old).is_err());
    assert_eq!(later(&mut old), 7);
    assert!(started.elapsed() >= delay);

    network.cause(Fault::Cut).unwrap();
    eventually("both have ended", || [&mut old, &mut new].map(ping).iter().all(is_end));
    new = connect().unwrap();
    new.write_all(b"PING\r\n").unwrap();
    assert_eq!(later(&mut new), 7);

    network.cause(Fault::Refuse).unwrap();
    eventually("it has ended", || is_end(&ping(&mut new)));
    assert_eq!(connect().unwrap_err().kind(), ErrorKind::ConnectionRefused);
    network.heal().unwrap();
    new = connect().unwrap();
    new.write_all(b"PING\r\n").unwrap();
    assert_eq!(later(&mut new), 7);
}

/// Returns `true` if the read shows a closed connection. A timeout does not count.
fn is_end(read: &io::Result<usize>) -> bool {
    match read {
        Ok(len) => *len == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

#[test]
fn lose_ends_only_the_named_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = eager().nodes(servers.tcp_urls()).key_prefix("a/").connect().unwrap();
    let guards = ["r", "s"].map(|name| {
        let request = locker.lock(name).keep_alive(KeepAlive::default());
        request.ttl(Duration::from_secs(600)).try_acquire().unwrap()
    });
    assert!(!locker.lose("a/r") && locker.lose("r") && !locker.lose("r"));
    assert_eq!(guards[0].lost_signal().reason(), Some(LostReason::Refused));
    assert!(guards[1].is_valid());
    // The keys remain until the guard releases them.
    assert!(locker.lock("r").try_acquire().is_err());
    drop(guards);
    assert!(!locker.lose("s"));
    assert!(locker.lock("r").acquire().is_ok());
}

#[test]
fn restart_and_take_away_apply_to_all_servers() {
    let mut servers = Servers::start_each(2, Server::builder().persistent(true)).unwrap();
    let set = |servers: &Servers| {
        servers.iter().for_each(|server| drop(server.command(&["SET", "k", "v"]).unwrap()));
    };
    let values =
        |servers: &Servers| servers.iter().filter_map(|server| server.get("k").unwrap()).count();
    set(&servers);
    servers.restart(Data::Keep).unwrap();
    assert_eq!(values(&servers), 2);
    servers.take_away("k").unwrap();
    assert_eq!(values(&servers), 0);
    set(&servers);
    servers.restart(Data::Wipe).unwrap();
    assert_eq!(values(&servers), 0);
}
