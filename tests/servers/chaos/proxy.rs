//! Tests of the fault proxy itself.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Instant,
};

use quorlock::testing::Server;
use test_support::{
    eventually, ms,
    proxy::{Accept, Cut, Flow, Plan, Proxy},
    secs,
};

const PING: &[u8] = b"PING\r\n";
const PONG: &[u8] = b"+PONG\r\n";

struct Rig {
    proxy: Proxy,
    _server: Server,
}

impl Rig {
    fn with(plan: Plan) -> Self {
        let server = Server::start().unwrap();
        let proxy = Proxy::start(server.tcp_url()).unwrap();
        proxy.set(plan);
        Self { proxy, _server: server }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.proxy.port())).unwrap();
        stream.set_read_timeout(Some(secs(1))).unwrap();
        stream
    }
}

/// Reads until EOF, an error or a timeout. Returns the bytes and how the read ended.
fn read_all(stream: &mut TcpStream) -> (Vec<u8>, Result<(), ErrorKind>) {
    let mut all = Vec::new();
    let end = stream.read_to_end(&mut all).map(drop).map_err(|error| error.kind());
    (all, end)
}

fn silent() -> (Vec<u8>, Result<(), ErrorKind>) {
    (Vec::new(), Err(ErrorKind::WouldBlock))
}

#[test]
fn default_plan_forwards_unchanged() {
    let rig = Rig::with(Plan::default());
    let mut stream = rig.connect();
    stream.write_all(&PING.repeat(100)).unwrap();
    assert_eq!(read_all(&mut stream), (PONG.repeat(100), Err(ErrorKind::WouldBlock)));
    assert_eq!(rig.proxy.sent(), [PING.repeat(100)]);
}

#[test]
fn delays_do_not_accumulate() {
    let delay = ms(500);
    let rig = Rig::with(Plan::delay(delay));
    let mut stream = rig.connect();
    stream.set_read_timeout(Some(secs(60))).unwrap();
    let started = Instant::now();
    for _ in 0..10 {
        stream.write_all(PING).unwrap();
        std::thread::sleep(ms(2));
    }
    let mut replies = vec![0; 10 * PONG.len()];
    stream.read_exact(&mut replies).unwrap();
    assert!(started.elapsed() >= delay && started.elapsed() < 5 * delay, "half of all together");
}

#[test]
fn trickle_splits_a_reply() {
    let trickle = Some(ms(2));
    let rig = Rig::with(Plan::down(Flow { trickle, ..Flow::default() }));
    let mut stream = rig.connect();
    stream.write_all(PING).unwrap();
    let mut reads = 0;
    let mut got = Vec::new();
    while got.len() < PONG.len() {
        let mut buffer = [0; 64];
        let len = stream.read(&mut buffer).unwrap();
        got.extend_from_slice(&buffer[..len]);
        reads += 1;
    }
    assert_eq!(got, PONG);
    assert!(reads > 2, "{reads} reads");
}

#[test]
fn stall_holds_bytes_until_the_plan_changes() {
    let rig = Rig::with(Plan::down(Flow { stall_after: Some(3), ..Flow::default() }));
    let mut stream = rig.connect();
    stream.write_all(PING).unwrap();
    assert_eq!(read_all(&mut stream), (PONG[..3].to_vec(), Err(ErrorKind::WouldBlock)));
    rig.proxy.set_live(Plan::default());
    assert_eq!(read_all(&mut stream).0, &PONG[3..]);
}

#[test]
fn cut_truncates_replies_and_requests() {
    for (cut, end) in [(Cut::Fin, Ok(())), (Cut::Rst, Err(ErrorKind::ConnectionReset))] {
        let rig = Rig::with(Plan::down(Flow { cut_after: Some((4, cut)), ..Flow::default() }));
        let mut stream = rig.connect();
        stream.set_read_timeout(Some(secs(60))).unwrap();
        stream.write_all(PING).unwrap();
        let (got, ended) = read_all(&mut stream);
        assert_eq!(ended, end, "{cut:?}");
        assert!(got == PONG[..4] || cut == Cut::Rst, "a reset may overtake what came before it");

        let rig = Rig::with(Plan::up(Flow { cut_after: Some((4, cut)), ..Flow::default() }));
        let mut stream = rig.connect();
        stream.set_read_timeout(Some(secs(60))).unwrap();
        stream.write_all(PING).unwrap();
        assert_eq!(read_all(&mut stream).0, b"");
        assert_eq!(rig.proxy.sent(), [PING[..4].to_vec()]);
    }
}

#[test]
fn swallow_discards_one_direction() {
    let swallow = || Flow { swallow: true, ..Flow::default() };
    for (plan, sent) in [(Plan::up(swallow()), &b""[..]), (Plan::down(swallow()), PING)] {
        let rig = Rig::with(plan);
        let mut stream = rig.connect();
        stream.write_all(PING).unwrap();
        assert_eq!(read_all(&mut stream), silent());
        assert_eq!(rig.proxy.sent(), [sent.to_vec()]);
    }
}

#[test]
fn inject_inserts_bytes() {
    let rig = Rig::with(Plan::down(Flow { inject: Some((1, b"x".into())), ..Flow::default() }));
    let mut stream = rig.connect();
    stream.write_all(PING).unwrap();
    assert_eq!(read_all(&mut stream).0, b"+xPONG\r\n");
}

#[test]
fn accepted_connections_can_be_silent_or_reset() {
    let rig = Rig::with(Plan::silent());
    let mut stream = rig.connect();
    stream.write_all(PING).unwrap();
    assert_eq!(read_all(&mut stream), silent());

    rig.proxy.set(Plan { accept: Accept::Reset, ..Plan::default() });
    let mut stream = rig.connect();
    assert_eq!(read_all(&mut stream).1, Err(ErrorKind::ConnectionReset));
}

#[test]
fn refuse_and_admit_keep_the_same_port() {
    let rig = Rig::with(Plan::default());
    let address = format!("127.0.0.1:{}", rig.proxy.port());
    rig.proxy.refuse();
    eventually("it refuses", || {
        TcpStream::connect(&address)
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    });
    rig.proxy.admit().unwrap();
    let mut stream = rig.connect();
    stream.write_all(PING).unwrap();
    assert_eq!(read_all(&mut stream).0, PONG);
}

#[test]
fn cut_all_closes_connections_and_script_plans_new_ones() {
    let rig = Rig::with(Plan::default());
    let mut first = rig.connect();
    first.write_all(PING).unwrap();
    assert_eq!(read_all(&mut first).0, PONG);
    rig.proxy.cut_all();
    first.set_read_timeout(Some(secs(60))).unwrap();
    assert_eq!(read_all(&mut first).0, b"");
    assert_eq!(rig.proxy.ended(), 1);

    rig.proxy.script(|number| match number {
        1 => Plan::silent(),
        _ => Plan::default(),
    });
    let (mut second, mut third) = (rig.connect(), rig.connect());
    for stream in [&mut second, &mut third] {
        stream.write_all(PING).unwrap();
    }
    assert_eq!(read_all(&mut second), silent());
    assert_eq!(read_all(&mut third).0, PONG);
    assert_eq!(rig.proxy.connections(), 3);
}

#[test]
#[cfg(target_os = "linux")]
fn threads_end_with_the_proxy() {
    // The proxy's threads inherit this thread's name, which separates them from those of other
    // tests.
    let name = || std::fs::read_to_string("/proc/thread-self/comm").unwrap();
    let name_of = |task: std::io::Result<std::fs::DirEntry>| {
        std::fs::read_to_string(task.ok()?.path().join("comm")).ok()
    };
    let threads = || {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        tasks.filter_map(name_of).filter(|of| *of == name()).count()
    };
    let rig = Rig::with(Plan::silent());
    let _streams = [rig.connect(), rig.connect()];
    eventually("both are taken", || rig.proxy.connections() == 2);
    assert!(threads() > 1);
    drop(rig);
    assert_eq!(threads(), 1, "this one");
}
