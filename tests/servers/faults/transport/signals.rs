//! Row T20: signals.

use std::{
    io::{BufRead, BufReader, Read},
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use quorlock::{
    RestartGuard,
    testing::{Data, Servers},
};
use rustix::process::{Pid, Signal, kill_process};
use test_support::{
    all_vote,
    child::{again, apart, is_child},
    eventually, ms, secs, unhurried, values, with_ttl,
};

/// A child test process that receives signals.
struct Signalled {
    child: Child,
}

impl Signalled {
    /// Starts the child and waits until it prints `ready`.
    fn start() -> Self {
        let mut again = again();
        let mut child = again.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.as_mut().unwrap());
        let ready = stdout.lines().any(|line| line.unwrap().contains("ready"));
        assert!(ready, "{:?}", child.wait());
        Self { child }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Closes the child's stdin and asserts that it exits successfully.
    fn end(mut self) {
        drop(self.child.stdin.take());
        let mut rest = String::new();
        self.child.stdout.as_mut().unwrap().read_to_string(&mut rest).unwrap();
        assert!(self.child.wait().unwrap().success(), "{rest}");
    }
}

/// Prints `ready`, then repeats `work` until stdin is closed. Runs in the child.
fn until_told(mut work: impl FnMut()) {
    println!("ready");
    let told = Arc::new(AtomicBool::new(false));
    let teller = told.clone();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        teller.store(true, Ordering::SeqCst);
    });
    while !told.load(Ordering::SeqCst) {
        work();
    }
}

/// Both stops and handled signals interrupt a blocking system call (see signal(7)).
#[test]
fn t20_signal_storm_fails_no_operation() {
    const STORM: u64 = 300;
    if !is_child() {
        let child = Signalled::start();
        for _ in 0..STORM {
            child.signal(Signal::USR1);
            child.signal(Signal::STOP);
            std::thread::sleep(ms(1));
            child.signal(Signal::CONT);
            std::thread::sleep(ms(2));
        }
        return child.end();
    }
    let signals = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    signal_hook::flag::register_usize(signal_hook::consts::SIGUSR1, signals.clone(), 1).unwrap();
    let servers = Servers::start(3).unwrap();
    let builder = || with_ttl().nodes(servers.unix_urls()).node_timeout(secs(30));
    let (local, shared) = (builder().connect_local().unwrap(), builder().connect().unwrap());
    let mut rounds = 0;
    until_told(|| {
        let guard = local.lock("r").ttl(secs(60)).try_acquire().unwrap();
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
        let guard = shared.lock("s").ttl(secs(60)).try_acquire().unwrap();
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
        rounds += 1;
    });
    assert_eq!(signals.load(Ordering::SeqCst), 1, "it was signalled");
    assert!(rounds > 0);
    assert_eq!(local.flush(secs(5)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    assert_eq!(local.reply_counts().1 + shared.stats().unwrap().protocol_errors, 0);
}

/// SIGPIPE kills a process that does not ignore it, so a library must not raise it.
#[test]
fn t20_write_to_a_dead_node_raises_no_sigpipe() {
    apart(|| {
        let raised = Arc::new(AtomicBool::new(false));
        let mut servers = Servers::start(2).unwrap();
        let urls = [servers[0].tcp_url(), servers[1].unix_url()];
        let locker = unhurried().nodes(urls).restart_guard(RestartGuard::Off).connect_local();
        let locker = all_vote(locker.unwrap(), &servers);
        for _ in 0..5 {
            let guard = locker.lock("r").try_acquire().unwrap();
            servers[0].kill().unwrap();
            servers[1].kill().unwrap();
            let handler = signal_hook::flag::register(signal_hook::consts::SIGPIPE, raised.clone());
            drop(guard); // Writes before the disconnect is seen.
            locker.lock("r").try_acquire().unwrap_err();
            signal_hook::low_level::unregister(handler.unwrap());
            for i in 0..2 {
                servers[i].restart(Data::Wipe).unwrap();
            }
            eventually("both are back", || locker.lock("r").try_acquire().is_ok());
            locker.flush(secs(5));
        }
        assert!(!raised.load(Ordering::SeqCst));
    });
}
