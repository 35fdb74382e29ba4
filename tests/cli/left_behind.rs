//! A service that `su -c` has left in the background just before its job ends.
#![cfg(target_os = "linux")]

use crate::{
    switched_user::{SU, awaits_exit, is_asleep, prepare, wait_until_session_is_known},
    without_proc::{install, prepare_with_ps},
    *,
};

/// Starts the service under `su`, which returns once the file `return` exists. The service
/// inherits no handler, so `TERM` ends it, but it ignores `HUP`.
const DEPLOY: &str = r#"trap : HUP; echo $PPID >quorlock-pid; echo $$ >script-pid
    $1 'nohup sh service >/dev/null 2>&1 & until [ -e return ] || ! [ -e service ]; do sleep 0.01; done'
    echo >returned; while [ -e service ] && ! [ -e end ]; do sleep 0.05; done"#;

const SERVICE: &str = "echo $$ >pid; while [ -e service ]; do sleep 0.1; done";

/// Calls `end` with quorlock's PID just after `su` has returned, with and without `/proc`. Asserts
/// that quorlock exits and that the service survives.
fn assert_service_survives(end: impl Fn(&Scratch, Pid)) {
    assert_service_survives_after(let_return, end);
}

fn let_return(scratch: &Scratch) {
    fs::write(scratch.path("return"), "").expect("a file");
}

/// Like [`assert_service_survives`], but `finish` makes the command of `su` exit.
fn assert_service_survives_after(finish: impl Fn(&Scratch), end: impl Fn(&Scratch, Pid)) {
    for (wrapper, scratch) in [("", Some(Scratch::new("left"))), ("hidden", prepare_with_ps())] {
        let Some(scratch) = scratch.filter(prepare) else { continue };
        if Command::new("script").arg("--version").output().is_err() {
            return println!("skipped: there is no `script` to make a terminal");
        }
        // A user namespace has no other user to switch to.
        let hide = r#"exec unshare -m sh -c 'mount -t tmpfs none /proc && exec "$@"' sh "$@""#;
        install(&scratch, "hidden", hide);
        install(&scratch, "deploy", DEPLOY);
        install(&scratch, "service", SERVICE);
        let servers = servers(1);
        if !output(&mut shell(&servers, &scratch, &format!("{wrapper} true"))).status.success() {
            return println!("skipped: no right to hide /proc");
        }
        // Without `/proc`, quorlock scans periodically only on a terminal. `set -m` gives it a
        // process group of its own.
        let run = format!("{wrapper} quorlock run r deploy '{SU}'");
        let stay = "while [ -e service ]; do sleep 0.1; done";
        install(&scratch, "session", &format!("set -m; {run}; echo $? >code; {stay}"));
        let mut script = shell(&servers, &scratch, "exec script -qec session /dev/null");
        let _terminal = start(script.stdin(Stdio::piped()));
        let [quorlock, command, service] =
            ["quorlock-pid", "script-pid", "pid"].map(|name| scratch.pid(name));
        wait_until_session_is_known(quorlock);
        finish(&scratch);
        scratch.line("returned");
        eventually("the end of the session", || !awaits_exit(quorlock) && is_asleep(quorlock));
        end(&scratch, quorlock);
        scratch.line("code");
        eventually("the end of the command", || !is_running(command));
        // The service would get a signal together with the command, but may take longer to exit.
        std::thread::sleep(Duration::from_millis(200));
        assert!(is_running(service), "{run}");
    }
}

#[test]
fn service_survives_a_signal_for_quorlock() {
    assert_service_survives(|_, quorlock| kill_process(quorlock, Signal::TERM).unwrap());
}

#[test]
fn service_survives_a_signal_for_the_group() {
    assert_service_survives(|_, quorlock| kill_process_group(quorlock, Signal::TERM).unwrap());
}

/// On a busy machine, a scan can find the command of `su` before `su` has reaped it.
#[test]
fn service_survives_if_su_is_slow_to_reap() {
    let only_child = |pid: Pid| {
        let path = format!("/proc/{0}/task/{0}/children", pid.as_raw_nonzero());
        Pid::from_raw(fs::read_to_string(path).unwrap().trim().parse().unwrap()).unwrap()
    };
    let finish_late = |scratch: &Scratch| {
        let su = only_child(scratch.pid("script-pid"));
        let leader = only_child(su);
        kill_process(su, Signal::STOP).unwrap();
        eventually("su has stopped", || state(su) == Some('T'));
        let_return(scratch);
        eventually("the leader has exited", || state(leader) == Some('Z'));
        std::thread::sleep(Duration::from_millis(1500)); // Longer than the interval of the scans.
        kill_process(su, Signal::CONT).unwrap();
    };
    assert_service_survives_after(finish_late, |_, quorlock| {
        kill_process_group(quorlock, Signal::TERM).unwrap();
    });
}

#[test]
fn service_survives_the_death_of_quorlock() {
    assert_service_survives(|_, quorlock| kill_process(quorlock, Signal::KILL).unwrap());
}

#[test]
fn service_does_not_keep_the_lock_after_a_trapped_signal() {
    assert_service_survives(|scratch, quorlock| {
        kill_process(quorlock, Signal::HUP).unwrap();
        scratch.end();
        assert_eq!(scratch.line("code"), "0");
    });
}

#[test]
fn service_does_not_keep_the_lock_after_a_signal_for_the_command() {
    assert_service_survives(|scratch, _| {
        kill_process(scratch.pid("script-pid"), Signal::TERM).unwrap();
    });
}
