//! Rows P1 to P14: the client process is stopped, crashes, lacks randomness or sees its clock jump.
//! `tests/cli` covers the same faults for the command.
//!
//! A test that needs a separate process reruns itself with a role in the environment. The two
//! processes exchange lines over stdin and stdout.

use std::{
    future::Future,
    io::{BufRead, BufReader, Write},
    pin::pin,
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Mutex},
    task::{Context, Wake, Waker},
    thread,
    time::{Duration, Instant, SystemTime},
};

use quorlock::{
    Builder, ConnectError, ExtendError, KeepAlive, LocalLocker, LockGuard, LostReason,
    ReleaseError,
    testing::{Server, Servers},
};
use rustix::process::{Pid, Signal, kill_process};
use test_support::{
    child, eventually, ms, patient, patient_shared, preload::Preload, pttl, secs, values, with_ttl,
};

/// The environment variable that holds the role of a child process.
const ROLE: &str = "QUORLOCK_TEST_ROLE";

/// The environment variable that holds the server URLs for a child process.
const NODES: &str = "QUORLOCK_TEST_NODES";

fn role() -> Option<String> {
    std::env::var(ROLE).ok()
}

fn nodes() -> Vec<String> {
    std::env::var(NODES).unwrap().split(',').map(String::from).collect()
}

/// Returns a command that reruns the calling test in a child process with `role`.
fn again(role: &str, servers: &Servers) -> Command {
    let mut command = child::again();
    command.env(ROLE, role).env(NODES, servers.tcp_urls().join(","));
    command
}

/// Sends one line from the child to the parent.
fn tell(line: &str) {
    println!("@{line}");
}

/// Blocks the child until the parent sends a line.
fn listen() {
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

/// A child process that is killed on drop.
struct Other {
    child: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl Other {
    fn start(command: &mut Command) -> Self {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    /// Returns the child's next message, skipping the output of its test harness.
    #[track_caller]
    fn hears(&mut self) -> String {
        let told = self.lines.by_ref().map(Result::unwrap);
        let mut told = told.filter_map(|line| Some(line.split_once('@')?.1.to_owned()));
        told.next().expect("it tells something")
    }

    fn go_on(&mut self) {
        self.child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    fn end(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }
}

impl Drop for Other {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The servers' clock is set back so that the keys outlive the stop. A late extension would
/// therefore succeed.
#[test]
fn p1_process_stopped_beyond_the_ttl_sees_the_expiry_immediately() {
    if role().is_some() {
        let locker = patient_shared(nodes());
        let request = |resource| locker.lock(resource).ttl(secs(2));
        let plain = request("plain").without_keep_alive().try_acquire().unwrap();
        // The extension falls due while the process is stopped.
        let kept = request("kept").keep_alive(KeepAlive::default().every(ms(1900)));
        let kept = kept.try_acquire().unwrap();
        let local = with_ttl().nodes(nodes()).node_timeout(secs(1)).connect_local().unwrap();
        let alone = local.lock("alone").ttl(secs(2)).try_acquire().unwrap();
        tell("held");
        listen();
        tell(&format!("{} {} {}", plain.is_valid(), kept.is_valid(), alone.is_valid()));
        let errors = [plain.extend(secs(2)), kept.extend(secs(2)), alone.extend(secs(2))];
        tell(&format!("{}", errors.iter().all(|e| matches!(e, Err(ExtendError::Expired)))));
        tell(&format!("{:?}", kept.lost_signal().reason()));
        tell(&format!("{}", locker.stats().unwrap().extended));
        listen();
        return;
    }
    let Some(preload) = Preload::new() else { return };
    let servers = Servers::start_each(3, preload.server()).unwrap();
    let mut other = Other::start(&mut again("hold", &servers));
    assert_eq!(other.hears(), "held");
    other.signal(Signal::STOP);
    preload.set_clock(-3600);
    thread::sleep(ms(2500));
    let there = |key: &str| servers.iter().filter(|server| pttl(server, key) > 0).count();
    assert!(["plain", "kept", "alone"].into_iter().all(|key| there(key) >= 2), "keys are left");
    other.go_on();
    other.signal(Signal::CONT);
    assert_eq!(other.hears(), "false false false");
    assert_eq!(other.hears(), "true", "each is over");
    assert_eq!(other.hears(), "Some(Expired)");
    assert_eq!(other.hears(), "0", "nothing was extended");
    for server in servers.iter() {
        // An extension would have reset the TTL according to the shifted clock.
        assert!(pttl(server, "kept") > 3_500_000 || pttl(server, "kept") == -2);
    }
    other.go_on();
    assert!(other.end().success());
}

/// `CLOCK_MONOTONIC` stops during suspend and `CLOCK_BOOTTIME` does not. A time namespace simulates
/// the difference.
#[test]
#[cfg(target_os = "linux")]
fn p3_validity_clock_counts_suspended_time() {
    use quorlock::internal::clock;
    use rustix::time::{ClockId, clock_gettime};

    const APART: u64 = 86_400;
    if role().is_some() {
        let at = |id| Duration::try_from(clock_gettime(id)).unwrap();
        let awake = at(ClockId::Monotonic);
        let ours = Duration::from_nanos(clock::now().as_nanos());
        let all = at(ClockId::Boottime);
        tell(&format!("{}", ours >= awake + secs(APART) && ours <= all));
        return;
    }
    let mut namespace = Command::new("unshare");
    namespace.args(["--time", "--boottime", &APART.to_string(), "--fork"]);
    let probe = Command::new("unshare").args(["--time", "--fork", "true"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        eprintln!("skipped: the system lets us make no time namespace");
        return;
    }
    assert_eq!(Other::start(child::again_under(namespace).env(ROLE, "look")).hears(), "true");
}

#[test]
fn p4_client_wall_clock_jumps_have_no_effect() {
    const JUMP: Duration = Duration::from_secs(7200);
    if role().is_some() {
        let began = SystemTime::now();
        let locker = patient_shared(nodes());
        let request = |resource| locker.lock(resource).ttl(secs(5));
        let plain = request("plain").without_keep_alive().try_acquire().unwrap();
        let kept = request("kept").keep_alive(KeepAlive::default().every(ms(50)));
        let kept = kept.try_acquire().unwrap();
        for _ in 0..2 {
            tell("held");
            listen();
            let jump = match SystemTime::now().duration_since(began) {
                Ok(ahead) if ahead > JUMP => "ahead",
                Err(behind) if behind.duration() > JUMP / 2 => "behind",
                _ => "as ever",
            };
            plain.extend(secs(5)).unwrap();
            let validity = plain.validity();
            let right = validity > secs(3) && validity < secs(5) && kept.is_valid();
            tell(&format!("{jump} {right}"));
        }
        locker.lock("more").timeout(secs(5)).acquire().unwrap().release().unwrap();
        plain.release().unwrap();
        kept.release().unwrap();
        return;
    }
    let Some(preload) = Preload::new() else { return };
    let servers = Servers::start(3).unwrap();
    let mut other = Other::start(preload.apply(&mut again("hold", &servers)));
    for (sign, seen) in [(1, "ahead true"), (-1, "behind true")] {
        assert_eq!(other.hears(), "held");
        preload.set_clock(sign * i64::try_from(JUMP.as_secs()).unwrap());
        other.go_on();
        assert_eq!(other.hears(), seen);
    }
    assert!(other.end().success());
}

#[test]
fn p7_unwinding_releases_the_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let _guard = locker.lock("r").ttl(secs(3600)).try_acquire().unwrap();
        std::panic::resume_unwind(Box::new("work failed"));
    }));
    assert!(result.is_err());
    eventually("the release arrives", || values(&servers, "r") == [None, None, None]);
}

/// A waker that drops a guard on the waking thread.
struct DropsWhenWoken(Mutex<Option<LockGuard>>);

impl Wake for DropsWhenWoken {
    fn wake(self: Arc<Self>) {
        drop(self.0.lock().unwrap().take());
    }
}

#[test]
fn p8_drop_in_an_event_loop_does_not_block() {
    let servers = Servers::start(3).unwrap();
    let builder = Builder::new().nodes(servers.tcp_urls()).node_timeout(ms(500));
    let locker = builder.connect().unwrap();
    let on_all = |act: fn(&Server) -> std::io::Result<()>| {
        servers.iter().for_each(|server| act(server).unwrap());
    };
    // Drop on the only thread of a runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let guard = locker.lock("r").try_acquire_async().await.unwrap();
        on_all(Server::pause);
        drop(guard);
        tokio::time::sleep(ms(10)).await;
        on_all(Server::resume);
    });
    eventually("the release arrives", || values(&servers, "r") == [None, None, None]);

    // Drop on the background thread, which calls the waker when another request completes.
    let held = locker.lock("held").try_acquire().unwrap();
    let dropper = Arc::new(DropsWhenWoken(Mutex::new(Some(held))));
    on_all(Server::pause);
    let mut other = pin!(locker.lock("other").try_acquire_async());
    let waker = Waker::from(dropper.clone());
    assert!(other.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    eventually("it is dropped", || dropper.0.try_lock().is_ok_and(|held| held.is_none()));
    on_all(Server::resume);
    eventually("the release arrives", || values(&servers, "held") == [None, None, None]);
    locker.lock("r").timeout(secs(10)).acquire().unwrap().release().unwrap();
}

/// Nothing is released, so the next client gets the lock after the TTL.
#[test]
fn p9_lock_of_a_crashed_process_expires_with_its_ttl() {
    if let Some(end) = role() {
        let locker = patient_shared(nodes());
        let kept = locker.lock(&end).ttl(secs(2)).keep_alive(KeepAlive::default().every(ms(100)));
        let _guard = kept.try_acquire().unwrap();
        thread::sleep(ms(300)); // Every node has it, and it was extended.
        tell("held");
        match &*end {
            "abort" => std::process::abort(),
            "exit" => std::process::exit(3),
            _ => listen(),
        }
        return;
    }
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers);
    let others = ["abort", "exit", "kill"].map(|end| {
        let mut other = Other::start(&mut again(end, &servers));
        assert_eq!(other.hears(), "held");
        if end == "kill" {
            other.signal(Signal::KILL);
        }
        assert!(!other.end().success());
        assert!(locker.lock(end).try_acquire().unwrap_err().is_contended(), "{end}");
        (end, other)
    });
    for (end, _) in &others {
        let left = servers.iter().map(|server| pttl(server, end)).max().unwrap();
        assert!(left <= 2000, "{end}: {left} ms");
        let asked = Instant::now();
        locker.lock(end).timeout(secs(30)).acquire().unwrap().release().unwrap();
        let waited = asked.elapsed() + ms(5); // Servers count in milliseconds.
        let least = u64::try_from(left).unwrap_or(0) / 2;
        assert!(waited >= ms(least), "{end}: {waited:?} of {left} ms");
    }
}

#[test]
fn p13_connect_fails_without_randomness() {
    if role().is_some() {
        let io = |error: Result<(), ConnectError>| match error {
            Err(ConnectError::Io(error)) => error.raw_os_error() == Some(5),
            _ => false,
        };
        let local = io(LocalLocker::connect(nodes()).map(drop));
        let shared = io(Builder::new().nodes(nodes()).connect().map(drop));
        tell(&format!("{local} {shared}"));
        return;
    }
    let Some(preload) = Preload::new() else { return };
    let servers = Servers::start(3).unwrap();
    let mut command = again("connect", &servers);
    let mut other = Other::start(preload.apply(&mut command).env("PRELOAD_NO_SEED", "1"));
    assert_eq!(other.hears(), "true true");
}

/// Double release and use after release are compile errors.
#[test]
fn p14_threads_share_a_guard_and_a_late_release_fails() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("r").ttl(secs(10)).try_acquire().unwrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..25 {
                    assert!(guard.extend(secs(10)).unwrap() > secs(5));
                }
            });
        }
    });
    assert_eq!(locker.stats().unwrap().extended, 100);
    let signal = guard.lost_signal();
    guard.release().unwrap();
    assert_eq!(signal.reason(), Some(LostReason::Released));

    let guard =
        locker.lock("r").ttl(ms(500)).without_keep_alive().timeout(secs(60)).acquire().unwrap();
    let signal = guard.lost_signal();
    assert_eq!(signal.wait(), LostReason::Expired);
    eventually("the keys are over", || values(&servers, "r") == [None, None, None]);
    let error = guard.release().unwrap_err();
    assert!(matches!(error, ReleaseError::NotHeld(_)), "{error}");
    assert_eq!(signal.reason(), Some(LostReason::Expired), "what it was lost by stays");
}
