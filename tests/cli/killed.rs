//! After `KILL` for quorlock, no process of the job remains, and all other processes do.
#![cfg(target_os = "linux")]

use crate::{
    descendants::write_worker,
    without_proc::{install, prepare_with_ps},
    *,
};

/// Records its PID in the file `$1`, and runs until the scratch directory is removed.
const IDLE: &str = "trap '' HUP; echo $$ >$1; while [ -e idle ]; do sleep 0.2; done";

/// Starts descendants of each kind. The parent of `orphan` exits when the test allows it.
const JOB: &str = "trap '' HUP; echo $$ >command
    setsid sh -c 'idle daemon-child & exec idle daemon' &
    env -i ./idle without-variables &
    timeout 300 idle other-group &
    (idle orphan & while [ -e idle ] && ! [ -e end ]; do sleep 0.05; done)
    idle foreground; true";

const MEMBERS: [&str; 5] = ["command", "without-variables", "other-group", "orphan", "foreground"];

/// Commands that run the program `launch` in a new session, without and with a terminal.
const SESSIONS: [&str; 2] = ["setsid launch", "script -qec launch /dev/null"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Process,
    Group,
}

/// Runs the job under `wrapper`, kills `target` and checks which processes remain. `settle` runs
/// while all descendants still have their parents.
fn check(scratch: &Scratch, session: &str, wrapper: &str, target: Target, settle: impl Fn()) {
    if Command::new("script").arg("--version").output().is_err() {
        return println!("skipped: there is no `script` to make a terminal");
    }
    println!("{session}: {wrapper}: {target:?}");
    let servers = servers(1);
    install(scratch, "idle", IDLE);
    install(scratch, "job", JOB);
    let launch = format!(
        "exec >/dev/null 2>&1; (idle earlier & exec {wrapper} job) & echo $! >wrapper
        (idle sibling &); exec idle parent"
    );
    install(scratch, "launch", &launch);
    let _running =
        start(shell(&servers, scratch, &format!("exec {session}")).stdin(Stdio::piped()));
    for name in ["without-variables", "other-group", "orphan"] {
        scratch.pid(name);
    }
    settle();
    scratch.end();
    let members = MEMBERS.map(|name| (name, scratch.pid(name)));
    let daemons = ["daemon", "daemon-child"].map(|name| scratch.pid(name));
    let callers = ["parent", "earlier", "sibling"].map(|name| scratch.pid(name));
    let wrapper = scratch.pid("wrapper");
    let killed = match target {
        Target::Process => kill_process(wrapper, Signal::KILL),
        Target::Group => kill_process_group(
            rustix::process::getpgid(Some(wrapper)).expect("a group"),
            Signal::KILL,
        ),
    };
    killed.expect("it runs");
    for (name, pid) in members {
        eventually(&format!("the end of {name}"), || !is_running(pid));
    }
    eventually("the end of the watchdog", || watchdogs(scratch).is_empty());
    let works = |pid| is_running(pid) && state(pid) != Some('T');
    assert_eq!(daemons.map(works), [true; 2]);
    if target == Target::Process {
        assert_eq!(callers.map(works), [true; 3]);
    }
}

/// Returns the watchdogs that run in `scratch`.
fn watchdogs(scratch: &Scratch) -> Vec<Pid> {
    let is_watchdog = |process: &PathBuf| {
        fs::read_link(process.join("cwd")).is_ok_and(|folder| folder == scratch.0)
            && fs::read_to_string(process.join("environ")).is_ok_and(|it| it.contains("__sweep"))
    };
    let processes = fs::read_dir("/proc").expect("a list").flatten();
    let pid = |path: PathBuf| Pid::from_raw(path.file_name()?.to_str()?.parse().ok()?);
    processes.map(|entry| entry.path()).filter(is_watchdog).filter_map(pid).collect()
}

/// The watchdog's deadline passes while it is stopped, but the later ones are waiting in its pipe.
#[test]
fn stopped_watchdog_spares_a_healthy_job() {
    let (servers, scratch) = (servers(1), Scratch::new("killed"));
    write_worker(&scratch);
    let running = start(&mut shell(&servers, &scratch, "exec quorlock run -t 3 r sh worker"));
    scratch.pid("pid");
    let signal = |signal| {
        let watchdogs = watchdogs(&scratch);
        assert_eq!(watchdogs.len(), 2);
        watchdogs.into_iter().for_each(|pid| kill_process(pid, signal).unwrap());
    };
    std::thread::sleep(Duration::from_millis(500));
    signal(Signal::STOP);
    std::thread::sleep(Duration::from_millis(3500));
    signal(Signal::CONT);
    std::thread::sleep(Duration::from_millis(500));
    scratch.end();
    assert_code(&running.output(), 0);
}

fn check_with_proc(wrapper: &str, target: Target) {
    for session in SESSIONS {
        check(&Scratch::new("killed"), session, wrapper, target, || ());
    }
}

/// Covers fault P12.
#[test]
fn job_dies_with_quorlock() {
    check_with_proc("quorlock run r", Target::Process);
}

#[test]
fn job_dies_with_the_process_group() {
    check_with_proc("quorlock run r", Target::Group);
}

#[test]
fn job_in_a_session_of_its_own_dies() {
    check_with_proc("quorlock run r setsid", Target::Group);
}

/// Only the inner run knows that the session belongs to the job.
#[test]
fn nested_job_dies() {
    for target in [Target::Process, Target::Group] {
        check_with_proc("quorlock run a timeout 300 quorlock run b setsid", target);
    }
}

#[test]
fn job_dies_after_the_program_was_removed() {
    let scratch = Scratch::new("killed");
    let program = scratch.copy(env!("CARGO_BIN_EXE_quorlock"), "copy");
    let remove = || fs::remove_file(&program).unwrap();
    check(&scratch, SESSIONS[0], "copy run r", Target::Process, remove);
}

#[test]
fn background_process_of_a_finished_nested_run_dies() {
    let (servers, scratch) = (servers(1), Scratch::new("killed"));
    install(&scratch, "idle", &format!("trap 'echo >>got-$1' USR1; {IDLE}"));
    install(&scratch, "job", "quorlock run -o b -c 'idle left &'; exec idle command");
    let running = start(&mut shell(&servers, &scratch, "exec quorlock run a job"));
    let [left, _] = ["left", "command"].map(|name| scratch.pid(name));
    // A forwarded signal shows that quorlock has woken since it adopted the process.
    running.signal(Signal::USR1);
    scratch.line("got-left");
    running.signal(Signal::KILL);
    eventually("its end", || !is_running(left));
}

/// `runuser` and other users of `pam_limits` reset the limit that marks the job.
#[test]
fn descendant_without_the_mark_dies() {
    let (servers, scratch) = (servers(1), Scratch::new("killed"));
    install(&scratch, "idle", IDLE);
    let line = "exec quorlock run r bash -c 'ulimit -Sx hard; idle child; true'";
    let running = start(&mut shell(&servers, &scratch, line));
    let child = scratch.pid("child");
    running.signal(Signal::KILL);
    eventually("its end", || !is_running(child));
}

#[test]
fn killed_watchdog_is_replaced() {
    let (servers, scratch) = (servers(1), Scratch::new("killed"));
    install(&scratch, "idle", &format!("trap 'echo >>got' USR1; {IDLE}"));
    let running = start(&mut shell(&servers, &scratch, "exec quorlock run r idle command"));
    let command = scratch.pid("command");
    let first = watchdogs(&scratch)[0];
    kill_process(first, Signal::KILL).unwrap();
    eventually("another watchdog", || watchdogs(&scratch).iter().any(|pid| *pid != first));
    // A forwarded signal shows that quorlock has finished the replacement.
    running.signal(Signal::USR1);
    scratch.line("got");
    running.signal(Signal::KILL);
    eventually("its end", || !is_running(command));
}

#[test]
fn job_dies_without_proc() {
    for wrapper in ["hidden quorlock run r", "hidden quorlock run a quorlock run b"] {
        for target in [Target::Process, Target::Group] {
            let Some(scratch) = prepare_with_ps() else { return };
            check(&scratch, SESSIONS[0], wrapper, target, || ());
        }
    }
}

#[test]
fn job_on_a_terminal_dies_without_proc() {
    for target in [Target::Process, Target::Group] {
        let Some(scratch) = prepare_with_ps() else { return };
        fs::rename(scratch.path("ps"), scratch.path("real-ps")).unwrap();
        install(&scratch, "ps", r#"echo >>scans; exec real-ps "$@""#);
        let scans = || fs::read(scratch.path("scans")).unwrap_or_default().len();
        // An orphan is known only from an earlier scan.
        check(&scratch, SESSIONS[1], "hidden quorlock run -t 10 r", target, || {
            let before = scans();
            eventually("a whole scan", || scans() >= before + 2);
        });
    }
}
