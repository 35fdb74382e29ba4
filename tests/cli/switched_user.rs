//! Jobs under `su -c` and `runuser -c`, which run their command in a new Unix session.
#![cfg(target_os = "linux")]

use std::os::unix::fs::PermissionsExt;

use crate::{
    descendants::{received, wait_until_kept, write_worker},
    without_proc::{install, prepare_with_ps, wait_for_scan},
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

/// Leaves a service and a daemon behind once the file `return` exists.
const DEPLOY: &str = "nohup ./idle service & setsid ./idle daemon &
    until [ -e return ] || ! [ -e idle ]; do sleep 0.05; done";

/// Runs [`DEPLOY`] under `switch` in a script that continues until the test ends it, and calls
/// `check` after `switch` has returned. `whom` is the value of `--forward-signals`.
fn after_deployment(whom: &str, switch: &str, check: impl Fn(&Servers, &Scratch, Running)) {
    let script = format!(
        "trap 'echo >trapped' USR1; {switch} '{DEPLOY}' >/dev/null 2>&1; echo >returned
        while [ -e idle ] && ! [ -e end ]; do sleep 0.05; done"
    );
    let args = format!("--forward-signals {whom} --kill-after 0.3 r -c \"{script}\"");
    run_on_both_back_ends(&args, |servers, scratch, running| {
        scratch.pid("service");
        scratch.pid("daemon");
        wait_for_scan(scratch);
        fs::write(scratch.path("return"), "").expect("a file");
        scratch.line("returned");
        check(servers, scratch, running);
    });
}

/// Asserts that the lock lasts exactly as long as the process of `./idle service`.
fn assert_service_keeps_lock(servers: &Servers, scratch: &Scratch, mut running: Running) {
    wait_until_kept(scratch, &mut running);
    assert_eq!(keys(servers), 1);
    let named = format!("{} \"idle\"", scratch.line("service"));
    assert!(scratch.told().contains(&named), "{}", scratch.told());
    fs::write(scratch.path("end-service"), "").expect("a file");
    running.output();
    assert_eq!(keys(servers), 0);
    assert_eq!(["service", "daemon"].map(|name| is_running(scratch.pid(name))), [false, true]);
}

#[test]
fn background_process_of_a_finished_su_keeps_the_lock() {
    for switch in [SU, "runuser -s /bin/sh nobody -c", "su -s /bin/sh root -c"] {
        after_deployment("all", switch, |servers, scratch, running| {
            scratch.end();
            assert_service_keeps_lock(servers, scratch, running);
        });
    }
}

#[test]
fn signal_does_not_change_which_processes_belong_to_the_job() {
    for signal in [Signal::USR1, Signal::TERM] {
        after_deployment("command", SU, |servers, scratch, running| {
            running.signal(signal);
            if signal == Signal::USR1 {
                scratch.line("trapped");
                scratch.end();
            }
            running.output();
            assert_eq!(keys(servers), 0);
            let running = ["service", "daemon"].map(|name| is_running(scratch.pid(name)));
            assert_eq!(running, [false, true]);
        });
    }
}

#[test]
fn background_process_of_a_finished_su_ends_with_the_lock() {
    for is_quorlock_killed in [false, true] {
        after_deployment("all", SU, |servers, scratch, running| {
            if is_quorlock_killed {
                running.signal(Signal::KILL);
            } else {
                servers[0].command(&["DEL", "r"]).unwrap();
                assert_code(&running.output(), 75);
            }
            eventually("the end of the service", || !is_running(scratch.pid("service")));
            assert!(is_running(scratch.pid("daemon")));
        });
    }
}

/// The scans are furthest apart after two seconds, so they miss such a short `su`. Only `/proc`
/// leads to its orphans.
#[test]
fn background_process_of_a_brief_su_keeps_the_lock() {
    let scratch = Scratch::new("brief-su");
    if !prepare(&scratch) {
        return;
    }
    let servers = servers(1);
    // The second daemon forks twice, so it does not lead its session either.
    let daemons = "setsid ./idle daemon &
        setsid sh -c \"(exec env --default-signal=INT ./idle forked) & until [ -s forked ]; do :; done\"";
    install(&scratch, "deploy", &format!("sleep 2.5; {SU} './idle service &'; {SU} '{daemons}'"));
    let running =
        start_telling(&mut shell(&servers, &scratch, "exec quorlock run r deploy"), &scratch);
    assert_service_keeps_lock(&servers, &scratch, running);
    assert!(is_running(scratch.pid("forked")));
}

/// The service then resembles the background process of a brief `su`.
#[test]
fn service_from_a_start_script_under_setsid_does_not_keep_the_lock() {
    for line in [
        format!("{SU} 'exec setsid -f ./start'"),
        format!("{SU} 'setsid ./start &'"),
        "runuser -u nobody -- setsid -f ./start".into(),
    ] {
        let scratch = Scratch::new("start-script");
        if !prepare(&scratch) {
            return;
        }
        let servers = servers(1);
        install(&scratch, "start", "./idle service & until [ -e switched ]; do sleep 0.01; done");
        let rest = "touch switched; until [ -s service ]; do sleep 0.01; done; sleep 0.3";
        install(&scratch, "deploy", &format!("{line}; {rest}"));
        let ran = output(&mut shell(&servers, &scratch, "quorlock run --max-hold 20s r deploy"));
        assert_code(&ran, 0);
        assert!(is_running(scratch.pid("service")), "{line}");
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
