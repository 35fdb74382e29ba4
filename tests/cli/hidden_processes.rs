//! Processes of a job that are easy to overlook: hidden entries of `/proc`, and reused PIDs. Each
//! test runs in its own PID namespace.
#![cfg(target_os = "linux")]

use crate::{without_proc::install, *};

/// Hides itself from its own user, because the kernel protects a program that may not be read.
const HIDDEN: &str = "./unreadable -c 'echo >begun; while ! [ -e end ]; do sleep 0.05; done'";

/// Starts `script` as root in a PID namespace, whose `/proc` is mounted with `options`. The
/// namespace lasts until the test ends.
fn start_in_namespace(
    servers: &Servers,
    scratch: &Scratch,
    options: &str,
    script: &str,
) -> Option<Running> {
    let unshare = "unshare --mount --pid --fork --kill-child";
    let mount = format!("mount -t proc -o {options} proc /proc");
    if !output(&mut shell(servers, scratch, &format!("{unshare} {mount}"))).status.success() {
        println!("skipped: there is no `unshare`, or no right to mount /proc");
        return None;
    }
    install(scratch, "init", &format!("{mount}; {script}\necho $? >code; sleep 600"));
    Some(start(&mut shell(servers, scratch, &format!("exec {unshare} init"))))
}

/// Runs `job` as an ordinary user under `hidepid`, in a session from outside the namespace and in
/// one from inside.
fn with_hidden_worker(job: &str, check: impl Fn(&Servers, &Scratch)) {
    for session in ["", "setsid"] {
        let (servers, scratch) = (servers(1), Scratch::new("hidden"));
        scratch.copy(env!("CARGO_BIN_EXE_quorlock"), "copy");
        scratch.copy("/bin/sh", "unreadable");
        install(&scratch, "job", job);
        let script = format!(
            "chmod 777 .; chmod 711 unreadable
            {session} setpriv --reuid 65534 --regid 65534 --clear-groups ./copy run r ./job"
        );
        let Some(_init) = start_in_namespace(&servers, &scratch, "hidepid=2", &script) else {
            return;
        };
        scratch.line("begun");
        check(&servers, &scratch);
    }
}

#[test]
fn hidden_worker_keeps_the_lock() {
    with_hidden_worker(&format!("{HIDDEN} &"), |servers, scratch| {
        std::thread::sleep(Duration::from_millis(1500));
        assert_eq!(keys(servers), 1);
        scratch.end();
        assert_eq!(scratch.line("code"), "0");
    });
}

#[test]
fn hidden_daemon_does_not_keep_the_lock() {
    with_hidden_worker(&format!("setsid {HIDDEN} &"), |_, scratch| {
        assert_eq!(scratch.line("code"), "0");
    });
}

#[test]
fn hidden_worker_ends_with_the_lock() {
    let worker = "./unreadable -c 'trap \"echo >term; exit\" TERM; echo >begun
        while :; do sleep 0.05; done'; true";
    with_hidden_worker(worker, |servers, scratch| {
        servers[0].command(&["DEL", "r"]).unwrap();
        assert_eq!(scratch.line("code"), "75");
        assert!(scratch.path("term").exists());
    });
}

/// Runs a job that exits with 3, and leaves a script whose `next` process gets the command's PID.
fn with_reused_pid(next: &str, check: impl Fn(&Servers, &Scratch)) {
    let (servers, scratch) = (servers(1), Scratch::new("reused"));
    install(&scratch, "worker", "echo $$ >begun; while ! [ -e end ]; do sleep 0.05; done");
    let reuse = "echo $(($$ - 1)) >/proc/sys/kernel/ns_last_pid";
    let job = format!(
        "echo $$ >command; (while kill -0 $$; do sleep 0.05; done; {reuse}; {next}) 2>&- & exit 3"
    );
    install(&scratch, "job", &job);
    let script = "quorlock run --kill-after 0.1 r job";
    let Some(_init) = start_in_namespace(&servers, &scratch, "rw", script) else { return };
    assert_eq!(scratch.line("begun"), scratch.line("command"));
    check(&servers, &scratch);
}

#[test]
fn worker_with_the_commands_pid_ends_with_the_lock() {
    with_reused_pid("worker & wait", |servers, scratch| {
        servers[0].command(&["DEL", "r"]).unwrap();
        assert_eq!(scratch.line("code"), "75");
    });
}

#[test]
fn worker_with_the_commands_pid_does_not_change_the_exit_code() {
    with_reused_pid("worker &", |_, scratch| {
        scratch.end();
        assert_eq!(scratch.line("code"), "3");
    });
}

#[test]
fn daemon_with_the_commands_pid_does_not_keep_the_lock() {
    with_reused_pid("setsid worker &", |_, scratch| assert_eq!(scratch.line("code"), "3"));
}
