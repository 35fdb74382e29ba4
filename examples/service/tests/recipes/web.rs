//! Tests client disconnects and graceful shutdown.

use std::{
    future::pending,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::Duration,
};

use quorlock::{
    Locker,
    testing::{Answer, Servers},
};
use rustix::process::{Pid, Signal, kill_process};
use service::web::serve;
use tokio::{net::TcpListener, runtime::Runtime, sync::oneshot};

use crate::eventually;

fn ship(address: &str) -> TcpStream {
    let mut client = TcpStream::connect(address).unwrap();
    let head = "HTTP/1.1\r\nHost: orders\r\nContent-Length: 0\r\nConnection: close";
    write!(client, "POST /orders/42/ship {head}\r\n\r\n").unwrap();
    client
}

fn listen(runtime: &Runtime) -> (TcpListener, String) {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[test]
fn client_disconnect_cancels_the_wait() {
    let servers = Servers::start(3).unwrap();
    let [ours, others] = [(); 2].map(|()| Locker::connect(servers.tcp_urls()).unwrap());
    let request = others.lock("orders/42").ttl(Duration::from_secs(600));
    let guard = request.clone().acquire().unwrap();

    let runtime = Runtime::new().unwrap();
    let (listener, address) = listen(&runtime);
    runtime.spawn(serve(listener, ours.clone(), Duration::MAX, pending::<()>()));
    let client = ship(&address);
    eventually(|| ours.stats().unwrap().contended > 0);
    drop(client);
    eventually(|| ours.stats().unwrap().cancelled == 1);

    drop(guard);
    request.timeout(Duration::from_secs(60)).acquire().unwrap().release().unwrap();
    assert_eq!(ours.stats().unwrap().acquired, 0);
}

#[test]
fn shutdown_releases_locks_after_the_grace_period() {
    let servers = Servers::start(3).unwrap();
    let locker = Locker::connect(servers.tcp_urls()).unwrap();
    let runtime = Runtime::new().unwrap();
    let (listener, address) = listen(&runtime);
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = runtime.spawn(serve(listener, locker.clone(), Duration::ZERO, stopped));
    let _client = ship(&address);
    eventually(|| locker.stats().unwrap().acquired == 1);
    drop(stop);
    runtime.block_on(serving).unwrap().unwrap();
    assert_eq!(keys(&servers), 0);
}

#[test]
fn shipments_finish_despite_disconnect_or_sigterm() {
    let servers = Servers::start(3).unwrap();
    let mut service = Command::new(env!("CARGO_BIN_EXE_service"));
    service.args(servers.tcp_urls()).env("ADDRESS", "127.0.0.1:0").stdout(Stdio::piped());
    let mut service = Service(service.spawn().unwrap());
    let mut lines = BufReader::new(service.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let address = lines.next().unwrap().replace("listening on ", "");

    let client = ship(&address);
    assert_eq!(lines.next().unwrap(), "order 42 is on its way");
    drop(client);
    // The second request waits for the same lock.
    let mut client = ship(&address);
    assert_eq!(lines.next().unwrap(), "order 42 is shipped");
    assert_eq!(lines.next().unwrap(), "order 42 is on its way");
    kill_process(Pid::from_child(&service.0), Signal::TERM).unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    assert!(answer.ends_with("order 42 is shipped\n"), "{answer}");
    assert!(service.0.wait().unwrap().success());
    assert_eq!(keys(&servers), 0);
}

/// Returns the total number of keys on all servers, apart from their flush markers.
fn keys(servers: &Servers) -> i64 {
    let count = |answer| match answer {
        Answer::Array(keys) => i64::try_from(keys.len()).unwrap(),
        answer => panic!("{answer:?}"),
    };
    let matching = |pattern| -> i64 {
        servers.iter().map(|server| count(server.command(&["KEYS", pattern]).unwrap())).sum()
    };
    matching("*") - matching("*quorlock:flush:*")
}

/// A child process that is killed on drop, so that it does not outlive a failed test.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
