//! Jobs under `su -c` and `runuser -c`, which run their command in a new Unix session.
#![cfg(target_os = "linux")]

use std::os::unix::fs::PermissionsExt;

use crate::{
    descendants::{received, wait_until_kept, write_worker},
    without_proc::{install, prepare_with_ps},
    *,
};

pub(crate) const SU: &str = "su -s /bin/sh nobody -c";

/// Starts a daemon, an orphan and the worker. All of them outlast `TERM` and their parent.
const JOB: &str = "setsid ./idle daemon & (./idle orphan &); sh worker; true";

/// Records its PID in the file `$1`, and runs until the test ends it.
const IDLE: &str = "exec >/dev/null 2>&1; trap '' TERM HUP USR1; echo $$ >$1
    while [ -e idle ] && ! [ -e end-$1 ]; do sleep 0.1; done";

/// Starts `$2`, and then logs each exit request in `got-$1` with the status of its clean-up. It
/// never sleeps, so it handles a signal before the kernel can merge a second copy with it.
const COUNTER: &str = r#"for name in HUP INT TERM; do trap "sleep 0.2; echo $name \$? >>got-$1" $name; done
    $2 &
    echo $$ >$1; while [ -e counter ] && ! [ -e end ]; do :; done"#;

/// Opens `scratch` to other users and writes the scripts. Returns `false` if `su` cannot be used.
pub(crate) fn prepare(scratch: &Scratch) -> bool {
    if !rustix::process::getuid().is_root() {
        println!("skipped: only root can switch users without a password");
        return false;
    }
    if Command::new("runuser").arg("--version").output().is_err() {
        println!("skipped: there is no `runuser` and `su` from util-linux");
        return false;
    }
    write_worker(scratch);
    install(scratch, "idle", IDLE);
    install(scratch, "counter", COUNTER);
    for name in ["", "worker"] {
        fs::set_permissions(scratch.path(name), fs::Permissions::from_mode(0o777)).expect("a mode");
    }
    true
}

/// Starts `quorlock run r ARGS` without a terminal and calls `check`, with and without `/proc`.
fn on_both_back_ends(args: &str, check: impl Fn(&Servers, &Scratch, Running)) {
    run_on_both_back_ends(&format!("--kill-after 0.3 r {args}"), check);
}

fn run_on_both_back_ends(args: &str, check: impl Fn(&Servers, &Scratch, Running)) {
    for (wrapper, scratch) in [("", Some(Scratch::new("su"))), ("hidden", prepare_with_ps())] {
        let Some(scratch) = scratch.filter(prepare) else { continue };
        // A user namespace has no other user to switch to.
        let hide = r#"exec unshare -m sh -c 'mount -t tmpfs none /proc && exec "$@"' sh "$@""#;
        install(&scratch, "hidden", hide);
        let servers = servers(1);
        if !output(&mut shell(&servers, &scratch, &format!("{wrapper} true"))).status.success() {
            return println!("skipped: no right to hide /proc");
        }
        let line = format!("exec setsid {wrapper} quorlock run {args}");
        println!("{line}");
        let running = start_telling(&mut shell(&servers, &scratch, &line), &scratch);
        check(&servers, &scratch, running);
    }
}

fn group(running: &Running) -> Pid {
    Pid::from_child(running.child.as_ref().expect("it was not waited for"))
}

/// Waits until quorlock has looked at the job. It must do so to forward a signal.
fn wait_until_scanned(scratch: &Scratch, running: &Running) {
    for count in 1..=2 {
        running.signal(Signal::USR1);
        eventually("the signal", || received(scratch) == count);
    }
}

/// Returns `true` if `quorlock` has a thread that waits for the leader of a session to exit.
pub(crate) fn awaits_exit(quorlock: Pid) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", quorlock.as_raw_nonzero()));
    let name = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("comm")).ok();
    threads.expect("it runs").flatten().filter_map(name).any(|name| name == "quorlock-exit\n")
}

/// Returns `true` if the main thread of `quorlock` waits for its next event, and not for `ps`.
pub(crate) fn is_asleep(quorlock: Pid) -> bool {
    let channel = fs::read_to_string(format!("/proc/{}/wchan", quorlock.as_raw_nonzero()));
    let channel = channel.unwrap_or_default();
    // The channel is 0 while the thread is on a run queue, even if it has begun to wait for `ps`.
    let is_known = channel != "0";
    is_known && state(quorlock) == Some('S') && !channel.contains("poll") && channel != "do_wait"
}

/// Waits until `quorlock` and its watchdog know the session of a `su` that a script has started.
pub(crate) fn wait_until_session_is_known(quorlock: Pid) {
    eventually("the scan", || awaits_exit(quorlock) && is_asleep(quorlock));
}

#[test]
fn lost_lock_ends_the_session_and_names_the_daemon() {
    for switch in [SU, "timeout 300 runuser -s /bin/sh nobody -c", "su -Ps /bin/sh nobody -c"] {
        on_both_back_ends(&format!("{switch} '{JOB}'"), |servers, scratch, running| {
            let pids = ["pid", "orphan", "daemon"].map(|name| scratch.pid(name));
            servers[0].command(&["DEL", "r"]).unwrap();
            assert_code(&running.output(), 75);
            assert_eq!(pids.map(is_running), [false, false, true]);
            let named = format!("without the lock: {} \"idle\"\n", scratch.line("daemon"));
            assert!(scratch.told().contains(&named), "{}", scratch.told());
        });
    }
}

#[test]
fn signalled_session_keeps_the_lock_after_su_has_exited() {
    for kill in [kill_process, kill_process_group] {
        on_both_back_ends(&format!("{SU} '{JOB}'"), |servers, scratch, mut running| {
            let pids = ["pid", "orphan", "daemon"].map(|name| scratch.pid(name));
            // A younger process group would count as the clean-up after a signal for the group.
            std::thread::sleep(Duration::from_millis(100));
            kill(group(&running), Signal::TERM).unwrap();
            wait_until_kept(scratch, &mut running);
            eventually("the signal", || received(scratch) == 1);
            assert_eq!(keys(servers), 1);
            scratch.end();
            fs::write(scratch.path("end-orphan"), "").unwrap();
            assert!(!running.output().status.success());
            assert_eq!(pids.map(is_running), [false, false, true]);
            assert_eq!(keys(servers), 0);
        });
    }
}

#[test]
fn session_dies_with_quorlock() {
    for kills_su in [false, true] {
        on_both_back_ends(&format!("{SU} 'trap : USR1; {JOB}'"), |_, scratch, running| {
            let [worker, orphan, daemon] =
                ["pid", "orphan", "daemon"].map(|name| scratch.pid(name));
            if kills_su {
                wait_until_scanned(scratch, &running);
                kill_process_group(group(&running), Signal::KILL).unwrap();
            } else {
                running.signal(Signal::KILL);
            }
            eventually("the end of the job", || !is_running(worker) && !is_running(orphan));
            assert!(is_running(daemon));
        });
    }
}

/// Init scripts start services in this way.
#[test]
fn background_process_of_a_finished_su_survives() {
    let args = format!("-c \"{SU} './idle daemon & sleep 1'; sh worker\"");
    on_both_back_ends(&args, |servers, scratch, running| {
        let pids = ["pid", "daemon"].map(|name| scratch.pid(name));
        servers[0].command(&["DEL", "r"]).unwrap();
        assert_code(&running.output(), 75);
        assert_eq!(pids.map(is_running), [false, true]);
    });
}

/// A backup script restarts the service that it has stopped, even if it is interrupted.
#[test]
fn service_that_the_clean_up_starts_with_su_survives() {
    let restart = format!("{SU} './idle daemon & sleep 1.5'");
    let args = format!(
        r#"--kill-after 10 r -c "trap : TERM; sh -c 'echo >on; exec sleep 300'; {restart}""#
    );
    for loses_lock in [true, false] {
        run_on_both_back_ends(&args, |servers, scratch, running| {
            scratch.line("on");
            if loses_lock {
                servers[0].command(&["DEL", "r"]).unwrap();
            } else {
                running.signal(Signal::TERM);
            }
            assert_code(&running.output(), if loses_lock { 75 } else { 0 });
            assert!(is_running(scratch.pid("daemon")));
        });
    }
}

/// `su` passes on `INT` as `TERM`, so the kernel cannot merge it with a copy from quorlock.
#[test]
fn lone_program_gets_an_exit_request_only_from_su() {
    let job = r#"trap "echo INT >>got" INT; trap "echo TERM >>got; exit" TERM
        mkfifo pipe; echo $$ >pid; while [ -e worker ]; do read line <>pipe; done"#;
    on_both_back_ends(&format!("{SU} '{job}'"), |_, scratch, running| {
        scratch.pid("pid");
        running.signal(Signal::INT);
        running.output();
        assert_eq!(scratch.line("got"), "TERM");
    });
}

/// A reason for quorlock to end its job.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Signal(Signal),
    GroupSignal,
    LostLock,
}

const CAUSES: [Cause; 4] =
    [Cause::Signal(Signal::TERM), Cause::Signal(Signal::INT), Cause::GroupSignal, Cause::LostLock];

/// Ends `job` for `cause`, and asserts that each of its `counters` gets one `TERM`, that their
/// clean-up gets none, and that the job does not create the file `next`.
fn assert_terminated_once(job: &str, counters: &[&str], cause: Cause) {
    run_on_both_back_ends(&format!("--kill-after 60 r {job}"), |servers, scratch, running| {
        for name in counters {
            scratch.pid(name);
        }
        // A younger process would count as the clean-up after a signal for the group.
        std::thread::sleep(Duration::from_millis(100));
        match cause {
            Cause::Signal(signal) => running.signal(signal),
            Cause::GroupSignal => kill_process_group(group(&running), Signal::TERM).expect("a job"),
            Cause::LostLock => drop(servers[0].command(&["DEL", "r"]).expect("a reply")),
        }
        for name in counters {
            scratch.line(&format!("got-{name}"));
        }
        scratch.end();
        let ended = running.output();
        for name in counters {
            assert_eq!(scratch.line(&format!("got-{name}")), "TERM 0", "{name}, {cause:?}");
        }
        assert!(!scratch.path("next").exists(), "{cause:?}");
        match cause {
            Cause::Signal(signal) => assert_ended_by(&ended, signal),
            Cause::GroupSignal => assert_ended_by(&ended, Signal::TERM),
            Cause::LostLock => assert_code(&ended, 75),
        }
    });
}

#[test]
fn command_and_its_child_get_one_exit_request_each() {
    let job = format!("{SU} 'exec ./counter parent \"./counter child\"'");
    for cause in CAUSES {
        assert_terminated_once(&job, &["parent", "child"], cause);
    }
}

#[test]
fn script_does_not_start_its_next_step() {
    let job = "runuser -s /bin/sh nobody -c './counter child & sleep 300; : >next'";
    for cause in CAUSES {
        assert_terminated_once(job, &["child"], cause);
    }
}

#[test]
fn nested_run_and_su_do_not_repeat_an_exit_request() {
    // Another user may lack access to the build directory.
    let programs = Scratch::new("su-programs");
    let program = programs.copy(env!("CARGO_BIN_EXE_quorlock"), "quorlock");
    let inside = format!("{SU} 'exec {program} run inner ./counter child'");
    let outside = format!("quorlock run inner {SU} './counter child; : >next'");
    for job in [inside, outside] {
        for cause in [Cause::Signal(Signal::TERM), Cause::GroupSignal] {
            assert_terminated_once(&job, &["child"], cause);
        }
    }
}

/// `su` does not pass on `HUP`, but both runs see its session.
#[test]
fn nested_run_does_not_repeat_a_hangup_under_su() {
    let job = format!("quorlock run inner {SU} 'exec ./counter child'");
    on_both_back_ends(&job, |_, scratch, running| {
        scratch.pid("child");
        // A younger process group would count as the clean-up after a signal for the group.
        std::thread::sleep(Duration::from_millis(100));
        running.signal(Signal::HUP);
        scratch.line("got-child");
        scratch.end();
        assert_code(&running.output(), 0);
        assert_eq!(scratch.line("got-child"), "HUP 0");
    });
}

/// `su` stops when its command does, and then drops an exit request.
#[test]
fn stopped_command_gets_an_exit_request() {
    let job = format!("{SU} 'echo $PPID >switcher; kill -STOP $$; : >next'");
    on_both_back_ends(&job, |_, scratch, running| {
        let switcher = scratch.pid("switcher");
        eventually("the stop", || state(switcher) == Some('T'));
        running.signal(Signal::TERM);
        running.output();
        assert!(!scratch.path("next").exists());
    });
}

/// Starts a service once the file `start` exists, and exits once the file `end-leader` does.
const DEPLOY: &str = "until ! [ -e idle ] || [ -e start ]; do sleep 0.05; done; ./idle service &
    while [ -e idle ] && ! [ -e end-leader ]; do sleep 0.05; done";

/// Runs a script that traps signals with `handler`, and waits while `switch` runs `job`.
fn with_trapping_script(
    switch: &str,
    job: &str,
    handler: &str,
    check: impl Fn(&Servers, &Scratch, Running),
) {
    let args =
        "--forward-signals command r sh -c 'until [ -e deploy ]; do sleep 0.01; done; . ./deploy'";
    run_on_both_back_ends(args, |servers, scratch, running| {
        let script = format!(
            "trap 'echo >trapped; {handler}' HUP TERM USR1; echo $$ >script
            {switch} 'echo $$ >leader; {job}' &
            su=$!; while kill -0 $su; do wait $su; done; echo >returned
            while [ -e idle ] && ! [ -e end ]; do sleep 0.05; done"
        );
        fs::write(scratch.path("draft"), script).expect("a file");
        fs::rename(scratch.path("draft"), scratch.path("deploy")).expect("a file");
        scratch.pid("leader");
        // Otherwise quorlock scans only when it forwards a signal.
        if shares_group(scratch, &running) {
            wait_until_session_is_known(group(&running));
        }
        check(servers, scratch, running);
    });
}

/// Returns `true` if the script of [`with_trapping_script`] is in quorlock's process group. Without
/// `/proc` and a terminal, it has its own.
fn shares_group(scratch: &Scratch, running: &Running) -> bool {
    rustix::process::getpgid(Some(scratch.pid("script"))) == Ok(group(running))
}

/// Ends the script of [`with_trapping_script`] after its `su` has returned.
fn end_script(scratch: &Scratch, running: &Running) {
    scratch.line("returned");
    let quorlock = group(running);
    eventually("the end of the leader", || !awaits_exit(quorlock) && is_asleep(quorlock));
    scratch.end();
}

/// Lets [`DEPLOY`] start its service after the script has trapped a signal.
fn start_service(scratch: &Scratch) {
    scratch.line("trapped");
    fs::write(scratch.path("start"), "").expect("a file");
    scratch.pid("service");
}

/// Ends the script of [`with_trapping_script`], and asserts that the lock lasts exactly as long as
/// the process that `./idle service` has started.
fn assert_service_keeps_lock(servers: &Servers, scratch: &Scratch, mut running: Running) {
    end_script(scratch, &running);
    wait_until_kept(scratch, &mut running);
    assert_eq!(keys(servers), 1);
    assert!(is_running(scratch.pid("service")));
    fs::write(scratch.path("end-service"), "").expect("a file");
    assert_code(&running.output(), 0);
    assert_eq!(keys(servers), 0);
}

#[test]
fn signal_for_the_script_alone_keeps_no_later_service_in_the_job() {
    with_trapping_script(SU, DEPLOY, ":", |servers, scratch, running| {
        running.signal(Signal::USR1);
        start_service(scratch);
        fs::write(scratch.path("end-leader"), "").unwrap();
        end_script(scratch, &running);
        let is_kept = || scratch.told().contains("keeping the lock");
        eventually("the end of the script", || keys(servers) == 0 || is_kept());
        assert!(!is_kept());
        assert_code(&running.output(), 0);
        assert!(is_running(scratch.pid("service")));
    });
}

/// `su` reaps its command and exits as usual, so nothing shows that the command was signalled.
#[test]
fn worker_keeps_the_lock_if_the_script_signals_the_command_of_su() {
    let foreground = "./idle service; true";
    let background = "trap \"exit 0\" TERM; ./idle service & wait";
    for (switch, job, signal) in [
        (SU, foreground, Signal::TERM),
        (SU, foreground, Signal::USR1),
        (SU, background, Signal::USR1),
        ("runuser -s /bin/sh nobody -c", background, Signal::HUP),
    ] {
        with_trapping_script(switch, job, "kill $(cat leader)", |servers, scratch, running| {
            scratch.pid("service");
            running.signal(signal);
            assert_service_keeps_lock(servers, scratch, running);
        });
    }
}

/// The script grants a period of grace, in which the command of `su` starts its next step.
#[test]
fn worker_that_starts_after_an_exit_request_keeps_the_lock() {
    let handler = format!("{AWAIT_SERVICE}; kill $(cat leader)");
    for signal in [Signal::TERM, Signal::HUP] {
        with_trapping_script(SU, DEPLOY, &handler, |servers, scratch, running| {
            running.signal(signal);
            start_service(scratch);
            assert_service_keeps_lock(servers, scratch, running);
        });
    }
}

const AWAIT_SERVICE: &str = "until ! [ -e idle ] || [ -s service ]; do sleep 0.01; done";

#[test]
fn session_stays_in_the_job_if_the_script_passes_its_signal_to_su() {
    let handler = format!("{AWAIT_SERVICE}; kill $su");
    for signal in [Signal::TERM, Signal::USR1] {
        with_trapping_script(SU, DEPLOY, &handler, |servers, scratch, running| {
            running.signal(signal);
            start_service(scratch);
            assert_service_keeps_lock(servers, scratch, running);
        });
    }
}

/// A backup script restarts the service that it has stopped, even if it is interrupted.
#[test]
fn service_that_a_trap_starts_with_su_keeps_no_lock() {
    let handler = format!("{SU} \"./idle daemon & sleep 1.5\"; kill $(cat leader)");
    with_trapping_script(SU, DEPLOY, &handler, |servers, scratch, running| {
        running.signal(Signal::TERM);
        end_script(scratch, &running);
        assert_code(&running.output(), 0);
        assert_eq!(keys(servers), 0);
        assert!(is_running(scratch.pid("daemon")));
    });
}

#[test]
fn signal_for_the_script_alone_does_not_cancel_one_for_the_group() {
    with_trapping_script(SU, DEPLOY, ":", |servers, scratch, running| {
        if !shares_group(scratch, &running) {
            return println!("skipped: without /proc, the script is not in quorlock's group");
        }
        kill_process_group(group(&running), Signal::USR1).unwrap();
        scratch.line("trapped");
        // The relay merges a second signal that arrives while it waits for its witness.
        std::thread::sleep(Duration::from_millis(1200));
        fs::remove_file(scratch.path("trapped")).unwrap();
        running.signal(Signal::USR1);
        start_service(scratch);
        fs::write(scratch.path("end-leader"), "").unwrap();
        assert_service_keeps_lock(servers, scratch, running);
    });
}
