//! Signals end a wait. While the lock is held, they are forwarded to the command.

use crate::*;

/// Covers fault P10.
#[test]
fn a_signal_ends_the_wait_at_once() {
    let servers = servers(3);
    let holder = start(&mut run(&servers, &["r", "--", "sleep", "600"]));
    wait_until_held(&servers);
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        // Without the signal, this would wait forever.
        let waiter = start_waiting(&servers, &["r", "--", "echo", "never"]);
        waiter.signal(signal);
        let output = waiter.output();
        assert_ended_by(&output, signal);
        assert!(output.stdout.is_empty(), "{output:?}");
    }
    holder.signal(Signal::TERM);
    holder.output();
    assert_eq!(keys(&servers), 0, "something was left behind");
}

#[test]
fn signal_ends_the_wait_for_a_quorum() {
    let mut servers = servers(3);
    servers[0].pause().unwrap();
    servers[1].kill().unwrap();
    let scratch = Scratch::new("no-nodes");
    let waiter = start_telling(&mut run(&servers, &["r", "--", "echo", "never"]), &scratch);
    scratch.wait_until_told("trying again");
    waiter.signal(Signal::INT);
    assert_ended_by(&waiter.output(), Signal::INT);
}

/// The signal takes effect regardless of the connect timeout.
#[test]
fn signal_interrupts_connecting() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = format!("redis://{}", silent.local_addr().unwrap());
    let args = ["run", "--connect-timeout", "60s", "-N", &node, "r", "--", "true"];
    let waiter = start(&mut quorlock(&args));
    let _connection = silent.accept().unwrap();
    let signalled = Instant::now();
    waiter.signal(Signal::TERM);
    assert_ended_by(&waiter.output(), Signal::TERM);
    assert!(signalled.elapsed() < Duration::from_secs(30), "{:?}", signalled.elapsed());
}

#[test]
fn the_whole_group_gets_the_signal() {
    let servers = servers(1);
    let scratch = Scratch::new("group");
    let line = format!(
        "sh -c 'trap \"echo inner >> {got}; exit\" TERM; echo $$ > {inner}; while :; do sleep 0.05; done' & \
         trap 'wait; echo outer >> {got}; exit 7' TERM; echo $$ > {outer}; wait",
        got = scratch.text("got"),
        inner = scratch.text("inner"),
        outer = scratch.text("outer"),
    );
    let running = start(&mut run(&servers, &["r", "-c", &line]));
    let (inner, _) = (scratch.pid("inner"), scratch.pid("outer"));
    running.signal(Signal::TERM);
    assert_code(&running.output(), 7);
    assert_eq!(fs::read_to_string(scratch.path("got")).unwrap(), "inner\nouter\n");
    assert!(!is_running(inner));
    assert_eq!(keys(&servers), 0);
}

/// After a forwarded signal, the lock is held until the command exits.
#[test]
fn the_lock_is_kept_until_the_command_has_ended() {
    let servers = servers(1);
    let scratch = Scratch::new("kept");
    let line = format!(
        "trap 'echo asked > {}; {}; exit 5' INT; echo ready > {}; while :; do sleep 0.05; done",
        scratch.text("asked"),
        scratch.until_end(),
        scratch.text("ready")
    );
    let running = start(&mut run(&servers, &["-t", "6", "r", "-c", &line]));
    scratch.line("ready");
    running.signal(Signal::INT);
    scratch.line("asked");
    wait_until_extended(&servers, 1);
    assert_eq!(keys(&servers), 1, "released while the command ran");
    scratch.end();
    assert_code(&running.output(), 5);
    assert_eq!(keys(&servers), 0);
}

/// None of these signals may kill quorlock and leave the lock to expire.
#[test]
fn other_signals_are_forwarded() {
    let servers = servers(1);
    let scratch = Scratch::new("usr");
    for signal in [
        Signal::HUP,
        Signal::QUIT,
        Signal::ABORT,
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::PROF,
        Signal::XCPU,
        Signal::XFSZ,
        Signal::IO,
        #[cfg(target_os = "linux")]
        Signal::POWER,
    ] {
        let line = format!(
            "trap 'exit 99' {}; echo ready > {}; while :; do sleep 0.05; done",
            signal.as_raw(),
            scratch.text("ready")
        );
        let running = start(&mut run(&servers, &["r", "-c", &line]));
        scratch.line("ready");
        running.signal(signal);
        let output = running.output();
        assert_eq!(output.status.code(), Some(99), "{signal:?}: {output:?}");
        assert_eq!(keys(&servers), 0, "{signal:?}");
        fs::remove_file(scratch.path("ready")).unwrap();
    }
}

/// As with `nohup`, a signal that was ignored at startup stays ignored for quorlock and the
/// command. Pending signals are delivered in numeric order, so `SIGHUP` would take effect before
/// `SIGUSR1`.
#[test]
#[cfg(target_os = "linux")]
fn an_ignored_signal_stays_ignored() {
    let servers = servers(1);
    let scratch = Scratch::new("nohup");
    let line = format!(
        "trap 'exit 3' USR1; echo ready > {}; while :; do sleep 0.05; done",
        scratch.text("ready")
    );
    let mut command = Command::new("sh");
    command.args(["-c", "trap '' HUP; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_quorlock"), "run"]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(["r", "-c", &line]);
    let running = start(&mut command);
    scratch.line("ready");
    running.signal(Signal::HUP);
    running.signal(Signal::USR1);
    assert_code(&running.output(), 3);
}
